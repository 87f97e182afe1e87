//! Tests configurations with lines.

use millstream_sdk::testing::{Harness, Input};
use serde_json::{Value, json};

use super::Parse;

/// 2026-01-02T00:00:00Z
const NOW: i64 = 1_767_312_000_000;

/// Returns the output for a line, or the reason of its rejection.
fn parsed(config: &Value, line: &str) -> String {
    let mut harness = Harness::<Parse>::new(&config.to_string()).unwrap();
    let outcome = harness.run([Input::value(line).timestamp(NOW)]).unwrap();
    outcome.outputs.iter().for_each(|output| assert!(output.json().is_object()));
    let outputs = outcome.outputs.iter().map(|output| output.key_text() + &output.text());
    outputs.chain(outcome.rejected.into_iter().map(|rejected| rejected.reason)).collect()
}

#[test]
fn logfmt_has_quotes_escapes_and_flags() {
    for (line, expect) in [
        ("\u{feff}a=1  b= c url=/?x=y a=2\r\n", r#"{"a":"2","b":"","c":true,"url":"/?x=y"}"#),
        (r#"m="é \"q\" \\ \n\u00e9\ud83d\ude00 C:\dir" e="""#, r#"{"m":"é \"q\" \\ \né😀 C:\\dir","e":""}"#),
        ("  ", ""),
        ("just words", r#"the line is not logfmt: there is no NAME=VALUE in "just words""#),
        (r#"m="open"#, "the line is not logfmt: the value of m does not end with a quote"),
        ("a=1 =2", r#"the line is not logfmt: a name is expected at "=2""#),
    ] {
        assert_eq!(parsed(&json!({"format": "logfmt"}), line), expect);
    }
}

#[test]
fn fields_get_types_and_keep_their_digits() {
    let config =
        json!({"format": "logfmt", "types": {"i": "integer", "n": "number", "b": "boolean", "j": "json"}});
    for (line, expect) in [
        ("i=007 n=.50 b=Yes j=[1]", r#"{"i":7,"n":0.5,"b":true,"j":[1]}"#),
        ("i=653247040368672768123 n=-1e3 b=-", r#"{"i":653247040368672768123,"n":-1000,"b":null}"#),
    ] {
        assert_eq!(parsed(&config, line), expect);
    }
    for line in ["i=1.5", "n=NaN", "n=e5", "n=.", "n=--1", "n=1..", "b=2", "j={"] {
        assert!(parsed(&config, line).ends_with("change its entry in `types`"), "{line}");
    }
}

#[test]
fn syslog_has_several_forms() {
    let check = |line: &str, expect: Value| {
        let text = parsed(&json!({"format": "syslog"}), line);
        let mut fields: Value = serde_json::from_str(&text).expect(&text);
        fields.as_object_mut().unwrap().retain(|_, value| !value.is_null());
        assert_eq!(fields, expect);
    };
    check(
        "<165>1 2026-03-01T10:00:00.003Z web shop - M7 [o ip=\"a\" ip=\"b\\]\\\"\"][e] \u{feff}hi [x]",
        json!({"time": "2026-03-01T10:00:00.003Z", "host": "web", "app": "shop", "priority": 165, "facility": "local4",
            "severity": "notice", "msgid": "M7", "data": {"o": {"ip": ["a", "b]\""]}, "e": {}}, "message": "hi [x]"}),
    );
    check("<0>1 - - - - - -", json!({"priority": 0, "facility": "kern", "severity": "emerg", "message": ""}));
    check(
        "<34>Dec 31 23:59:59 su: a: b",
        json!({"time": "2025-12-31T23:59:59", "app": "su", "priority": 34, "facility": "auth", "severity": "crit",
            "message": "a: b"}),
    );
    check(
        "Jan  2 09:00:00 web postfix/smtpd[7]: hi",
        json!({"time": "2026-01-02T09:00:00", "host": "web", "app": "postfix/smtpd", "pid": "7", "message": "hi"}),
    );
    check(
        "Feb 29 09:00:00 web -- MARK --",
        json!({"time": "2024-02-29T09:00:00", "host": "web", "message": "-- MARK --"}),
    );
    check(
        "2026-03-01T10:00:00.123456+01:00 web kernel: [ 1.5] up",
        json!({"time": "2026-03-01T10:00:00.123456+01:00", "host": "web", "app": "kernel", "message": "[ 1.5] up"}),
    );
    for line in [
        "hello",
        "<192>Jan 2 09:00:00 a b",
        "Feb 30 09:00:00 a b",
        "<1>1 - a b",
        "<1>1 - a b c d [x y=\"",
        "<",
    ] {
        assert!(parsed(&json!({"format": "syslog"}), line).starts_with("the line is not syslog: "), "{line}");
    }
}

#[test]
fn the_first_pattern_that_matches_a_field_adds_its_groups() {
    let config = json!({"pattern": [r"^(?<user>\w+) paid (?P<sum>\d+)$", r"^(?<user>\w+) left"], "field": "log.m",
        "types": {"sum": "integer"}, "key": "user"});
    for (line, expect) in [
        (
            r#"{"log":{"m":"eve paid 5"},"n":1.50}"#,
            r#"eve{"log":{"m":"eve paid 5"},"n":1.50,"user":"eve","sum":5}"#,
        ),
        (r#"{"user":1,"log":{"m":"eve left"}}"#, r#"eve{"user":"eve","log":{"m":"eve left"},"sum":null}"#),
        (r#"{"log":{"m":"eve"}}"#, r#"the line does not match `pattern`: "eve""#),
        ("{}", "the field log.m is missing"),
    ] {
        assert_eq!(parsed(&config, line), expect);
    }
}

#[test]
fn mistakes_refuse_the_configuration() {
    for (config, expect) in [
        (json!({}), "write `format: logfmt`"),
        (json!({"pattern": "(?<a>"}), "`pattern` is not a regular expression"),
        (json!({"pattern": ["(?<a>.)", "(.)"]}), "`pattern` 2 has no named group"),
        (json!({"pattern": "%{IP:client}"}), "looks like Grok"),
        (
            json!({"pattern": "(?<a>.)", "types": {"b": "number"}}),
            "`types` names \"b\", which is not a field: use a",
        ),
        (json!({"format": "syslog", "key": "hostname"}), "`key` names \"hostname\""),
    ] {
        let refused = Harness::<Parse>::new(&config.to_string()).err().unwrap();
        assert!(refused.reason().contains(expect), "{refused:?}");
    }
}

#[test]
fn json_lacks_the_row_that_was_taken_for_a_header_line() {
    let mut harness = Harness::<Parse>::new(r#"{"pattern": ",(?<city>.*)"}"#).unwrap();
    let outputs = harness.run([Input::value("Bo,Oslo").header("csv-header", "Al,Rome")]).unwrap().outputs;
    assert_eq!(outputs[0].text(), r#"{"city":"Oslo"}"#);
    assert!(outputs[0].headers.is_empty());
}
