//! Tests configurations with records.

use millstream_sdk::testing::{Harness, Input};

use super::Filter;

/// Checks whether a record with this value is kept.
#[track_caller]
fn check_field(config: &str, value: &str, kept: bool) {
    check(config, Input::value(value), kept);
}

/// Checks whether a record with this header `h` is kept.
#[track_caller]
fn check_header(config: &str, header: &str, kept: bool) {
    check(config, Input::value("not JSON").header("h", "earlier").header("h", header), kept);
}

#[track_caller]
fn check(config: &str, input: Input, kept: bool) {
    for (action, kept) in [("keep", kept), ("drop", !kept)] {
        let config = config.replacen('{', &format!(r#"{{"action":"{action}","#), 1);
        let outcome = Harness::<Filter>::new(&config).unwrap().run([input.clone()]).unwrap();
        assert_eq!(outcome.rejected, []);
        assert_eq!(
            outcome.outputs.iter().filter(|output| output.unchanged).count(),
            usize::from(kept),
            "{config}"
        );
    }
}

#[track_caller]
fn check_refused(config: &str, expect: &str) {
    let refused = Harness::<Filter>::new(config).err().expect("the configuration is refused");
    assert!(refused.reason().contains(expect), "{refused:?}");
}

#[test]
fn a_field_equals() {
    check_field(r#"{"field":"a.b","equals":"x"}"#, r#"{"a":{"b":"x"}}"#, true);
    check_field(r#"{"field":"a.b","equals":"x"}"#, r#"{"a":{"b":"y"}}"#, false);
    check_field(r#"{"field":"a.b","equals":"x"}"#, r#"{"a":"x"}"#, false);
    check_field(r#"{"field":"n","equals":404}"#, r#"{"n":404}"#, true);
    check_field(r#"{"field":"n","equals":404}"#, r#"{"n":404.0}"#, true);
    check_field(r#"{"field":"n","equals":404}"#, r#"{"n":"404"}"#, true);
    // Floating point can't distinguish these two numbers.
    check_field(r#"{"field":"n","equals":9007199254740993}"#, r#"{"n":9007199254740992}"#, false);
    let long = r#"{"field":"n","equals":"653247040368672768123"}"#;
    check_field(long, r#"{"n":653247040368672768123}"#, true);
    check_field(long, r#"{"n":653247040368672768124}"#, false);
    check_field(r#"{"field":"n","equals":18446744073709551615}"#, r#"{"n":18446744073709551616}"#, false);
    check_field(r#"{"field":"n","equals":"404"}"#, r#"{"n":404}"#, true);
    check_field(r#"{"field":"n","equals":0.5}"#, r#"{"n":5e-1}"#, true);
    check_field(r#"{"field":"n","gt":5}"#, r#"{"n":1E400}"#, true);
    check_field(r#"{"field":"n","equals":null}"#, r#"{"n":null}"#, true);
    check_field(r#"{"field":"n","equals":null}"#, "{}", false);
    check_field(r#"{"field":"n","not_equals":1}"#, r#"{"n":2}"#, true);
    check_field(r#"{"field":"n","not_equals":1}"#, r#"{"n":1}"#, false);
    check_field(r#"{"field":"n","not_equals":1}"#, "{}", true);
    check_field(r#"{"field":"n","in":[1,"x",true]}"#, r#"{"n":true}"#, true);
    check_field(r#"{"field":"n","in":[1,"x",true]}"#, r#"{"n":false}"#, false);
    check_field(r#"{"field":"n","in":[]}"#, r#"{"n":false}"#, false);
}

#[test]
fn a_field_is_compared_with_limits_and_prefixes() {
    check_field(r#"{"field":"n","gt":399,"lt":500}"#, r#"{"n":404}"#, true);
    check_field(r#"{"field":"n","gt":399,"lt":500}"#, r#"{"n":500}"#, false);
    check_field(r#"{"field":"n","gt":399,"lt":500}"#, r#"{"n":399}"#, false);
    check_field(r#"{"field":"n","gte":399,"lte":500}"#, r#"{"n":500}"#, true);
    check_field(r#"{"field":"n","gte":399,"lte":500}"#, r#"{"n":398.9}"#, false);
    check_field(r#"{"field":"n","gt":0}"#, r#"{"n":"seven"}"#, false);
    check_field(r#"{"field":"n","lt":0}"#, "{}", false);
    check_field(r#"{"field":"path","matches":"/api/"}"#, r#"{"path":"/api/x"}"#, true);
    check_field(r#"{"field":"path","matches":"/api/"}"#, r#"{"path":"/x/api/"}"#, false);
    check_field(r#"{"field":"0","exists":true}"#, "[null]", true);
    check_field(r#"{"field":"0","exists":false}"#, "[]", true);
    check_field(r#"{"field":"0","exists":false}"#, "[1]", false);
    check(r#"{"field":"a","exists":false}"#, Input::null(), true);
}

#[test]
fn numbers_in_quotes_are_numbers() {
    for (amount, kept) in
        [("1250.00", true), (" +1e3 ", true), ("999.99", false), ("Infinity", false), ("", false)]
    {
        let record = format!(r#"{{"n":"{amount}"}}"#);
        check_field(r#"{"field":"n","gte":1000}"#, &record, kept);
        check_field(r#"{"field":"n","gte":"1000"}"#, &record, kept);
    }
    check_field(r#"{"field":"n","lt":0}"#, r#"{"n":"-2.5"}"#, true);
    check_field(r#"{"field":"n","in":[1250]}"#, r#"{"n":"1250.00"}"#, true);
    check_field(r#"{"field":"n","not_equals":2.5}"#, r#"{"n":"2.50"}"#, false);
    check_field(r#"{"field":"n","equals":9007199254740993}"#, r#"{"n":"9007199254740992"}"#, false);
    check_field(r#"{"field":"version","equals":"1.10"}"#, r#"{"version":"1.1"}"#, false);
}

#[test]
fn text_is_compared_with_a_prefix_or_a_regular_expression() {
    let path = r#"{"path":"/api/v2/users"}"#;
    for (condition, kept) in [
        (r#""starts_with":"/api/""#, true),
        (r#""starts_with":"/v2""#, false),
        (r#""regex":"^/api/.*""#, true),
        (r#""regex":"v\\d+/(users|orders)$""#, true),
        (r#""regex":"^/v2""#, false),
        (r#""matches":"^/api/.*""#, false),
    ] {
        check_field(&format!(r#"{{"field":"path",{condition}}}"#), path, kept);
    }
    check_header(r#"{"header":"h","regex":"(?i)^AB"}"#, "abc", true);
    // A search that backtracks would not end.
    check_header(r#"{"header":"h","regex":"^(a+)+$"}"#, &format!("{}b", "a".repeat(1000)), false);
}

#[test]
fn what_no_record_has_had_is_reported() {
    let check = |config: &str, values: &[&str], expected: &[&str]| {
        let mut harness = Harness::<Filter>::new(config).unwrap();
        harness.run(values.iter().copied()).unwrap();
        assert_eq!(harness.missing(), expected);
    };
    check(r#"{"field":"amout","gte":1}"#, &[r#"{"amount":1}"#], &[r#"the field "amout""#]);
    check(r#"{"field":"n","gte":1}"#, &["{}", r#"{"n":"0"}"#, r#"{"n":null}"#, "{}"], &[]);
    check(r#"{"field":"n","gte":1}"#, &[r#"{"n":"1,250"}"#], &[r#"a number in the field "n""#]);
    check(r#"{"field":"n","regex":"^4"}"#, &[r#"{"n":404}"#], &[r#"text in the field "n""#]);
    check(r#"{"header":"h","equals":1}"#, &["{}"], &[r#"the header "h""#]);
}

#[test]
fn a_header_is_text() {
    check_header(r#"{"header":"h","equals":"x"}"#, "x", true);
    check_header(r#"{"header":"h","equals":"earlier"}"#, "x", false);
    check_header(r#"{"header":"h","equals":404}"#, "404", true);
    check_header(r#"{"header":"h","in":[true]}"#, "true", true);
    check_header(r#"{"header":"h","matches":"ab"}"#, "abc", true);
    check_header(r#"{"header":"h","gt":1.5}"#, " 2", true);
    check_header(r#"{"header":"h","gt":1.5}"#, "two", false);
    check_header(r#"{"header":"x","exists":false}"#, "", true);
    check_header(r#"{"header":"h","equals":null}"#, "null", false);
    check(r#"{"header":"h","equals":null}"#, Input::null().null_header("h"), true);
}

#[test]
fn a_value_that_is_not_json_is_rejected() {
    let mut harness = Harness::<Filter>::new(r#"{"field":"a","exists":false}"#).unwrap();
    let outcome = harness.run(["plain text"]).unwrap();
    assert_eq!(outcome.outputs, []);
    assert!(outcome.rejected[0].reason.starts_with("the value is not JSON: "), "{:?}", outcome.rejected);
}

#[test]
fn an_invalid_configuration_is_refused() {
    check_refused("null", "neither `header` nor `field` is given");
    check_refused(r#"{"header":"h","field":"f","exists":true}"#, "both `header` and `field` are given");
    check_refused(r#"{"header":"h"}"#, "there is no condition");
    check_refused(r#"{"field":"a..b","exists":true}"#, "`field`: \"a..b\" is not a field");
    check_refused(r#"{"field":"a","equals":{}}"#, "can't compare with {}");
    check_refused(r#"{"field":"a","in":[[1]]}"#, "can't compare with [1]");
    check_refused(r#"{"field":"a","greater":1}"#, "unknown field `greater`");
    check_refused(r#"{"field":"a","action":"hide","exists":true}"#, "unknown variant `hide`");
    check_refused(
        r#"{"field":"a","regex":"(a"}"#,
        "`regex` is \"(a\", which is not a valid regular expression",
    );
    check_refused(r#"{"field":"a","gte":"many"}"#, "`gte` is \"many\": use a number");
    let deep = ["a"; 33].join(".");
    check_refused(&format!(r#"{{"field":"{deep}","exists":true}}"#), "`field`: a field has 33 names");
}

#[test]
fn one_element_must_match_and_none_may_be_the_denied_value() {
    let order = r#"{"items":[{"n":1},{"n":9},{}],"http.status":404}"#;
    check_field(r#"{"field":"items.n","equals":9}"#, order, true);
    check_field(r#"{"field":"items.n","not_equals":9}"#, order, false);
    check_field(r#"{"field":"items.n","gt":2,"lt":8}"#, order, false);
    check_field(r#"{"field":"items.n","exists":false}"#, order, false);
    check_field(r#"{"field":"http.status","gte":400}"#, order, true);
}

#[test]
fn limits_are_compared_with_all_digits() {
    check_field(r#"{"field":"id","gt":9007199254740992}"#, r#"{"id":9007199254740993}"#, true);
    check_field(r#"{"field":"id","lte":"0.1"}"#, r#"{"id":"0.10000000000000000001"}"#, false);
}
