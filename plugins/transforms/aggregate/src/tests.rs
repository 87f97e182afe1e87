//! Tests configurations with records.

mod changes;
mod members;
mod partials;
mod table;

use millstream_sdk::testing::{Harness, Input, Outcome};

use super::Aggregate;

fn harness(config: &str) -> Harness<Aggregate> {
    Harness::new(config).unwrap()
}

/// Returns a record with this time, key and value.
fn record(timestamp: i64, key: &str, value: &str) -> Input {
    Input::value(value).key(key).timestamp(timestamp)
}

/// Returns the keys and values of the outputs, and the reasons of rejected records.
fn lines(outcome: &Outcome) -> Vec<String> {
    let outputs = outcome.outputs.iter().map(|output| format!("{} {}", output.key_text(), output.text()));
    outputs.chain(outcome.rejected.iter().map(|rejected| format!("rejected: {}", rejected.reason))).collect()
}

/// Runs one batch, and compares the outputs.
#[track_caller]
fn check(harness: &mut Harness<Aggregate>, records: impl IntoIterator<Item = Input>, expect: &[&str]) {
    assert_eq!(lines(&harness.run(records).unwrap()), expect);
}

#[test]
fn an_update_of_a_captured_row_is_only_counted_on_purpose() {
    let update = || record(0, "k", r#"{"op":"u"}"#).header("cdc.op", "u");
    let error = harness(r#"{"values":{"n":"count"}}"#).run([update()]).expect_err("the stage stops");
    assert!(
        matches!(&error, millstream_sdk::Error::Stop(why) if why.contains("`changes: count`")),
        "{error:?}"
    );
    let insert = record(0, "k", "{}").header("cdc.op", "c");
    check(&mut harness(r#"{"values":{"n":"count"}}"#), [insert], &[r#"k {"n":1}"#]);
    check(&mut harness(r#"{"changes":"count","values":{"n":"count"}}"#), [update()], &[r#"k {"n":1}"#]);
    check(&mut harness(r#"{"by":"op","values":{"n":"count"}}"#), [update()], &[r#"u {"op":"u","n":1}"#]);
}

/// Compares the last value of a group whose records have these values.
#[track_caller]
fn check_value(function: &str, records: &[&str], expect: &str) {
    let mut harness = harness(&format!(r#"{{"values":{{"v":{function}}}}}"#));
    let outcome = harness.run(records.iter().map(|value| record(0, "k", value))).unwrap();
    assert_eq!(outcome.rejected, []);
    assert_eq!(outcome.outputs.last().unwrap().text(), format!(r#"{{"v":{expect}}}"#), "{function}");
}

#[track_caller]
fn check_refused(config: &str, expect: &str) {
    let refused = Harness::<Aggregate>::new(config).err().expect("the configuration is refused");
    assert!(refused.reason().contains(expect), "{refused:?}");
}

#[test]
fn records_are_counted_in_windows_by_their_key() {
    let mut harness = harness(r#"{"window":"10s","grace":"1s","values":{"requests":"count"}}"#);
    check(&mut harness, [record(1000, "a", "no JSON"), record(10_500, "b", ""), record(9999, "a", "")], &[]);
    let outcome = harness.run([Input::null().key("b").timestamp(11_000).header("h", "x")]).unwrap();
    assert_eq!(lines(&outcome), [r#"a {"start":0,"end":10000,"requests":2}"#]);
    let output = &outcome.outputs[0];
    assert_eq!((output.timestamp, output.headers.len()), (9999, 0));
    // Nothing is left of a closed window.
    let open = r#"[{"start":10000,"end":20000,"value":{"count":2}}]"#;
    assert_eq!(harness.state("windows"), [("b ..20000".to_owned(), open.to_owned())].into());
    check(&mut harness, [record(30_000, "c", "")], &[r#"b {"start":10000,"end":20000,"requests":2}"#]);
}

#[test]
fn records_are_grouped_by_fields() {
    let mut one = harness(r#"{"by":["status"],"values":{"n":"count"}}"#);
    let values = [
        r#"{"status":404}"#,
        r#"{"status":404.0}"#,
        r#"{"status":"not \u0066ound"}"#,
        r#"{"status":"not found"}"#,
        r#"{"status":null}"#,
        "{}",
        r#"{"status":"404"}"#,
        r#"{"status":[404]}"#,
        "404 not found",
    ];
    check(
        &mut one,
        values.map(Input::value).into_iter().chain([Input::null()]),
        &[
            r#"404 {"status":404,"n":1}"#,
            r#"404 {"status":404,"n":2}"#,
            r#"not found {"status":"not found","n":1}"#,
            r#"not found {"status":"not found","n":2}"#,
            r#"null {"status":null,"n":1}"#,
            r#"null {"status":null,"n":2}"#,
            r#"["404"] {"status":"404","n":1}"#,
            r#"404 {"status":404,"n":2}"#,
            r#"null {"status":null,"n":3}"#,
            "rejected: status is an array or an object, which can't be a group",
            "rejected: the value is not JSON: trailing characters at line 1 column 5",
        ],
    );
    let mut two = harness(r#"{"by":["user.name","/path"],"window":"1s","values":{"n":"count"}}"#);
    let value = r#"{"path":"/a,\"b\"}","user":{"name":-1}}"#;
    check(
        &mut two,
        [0, 1, 2000].map(|time| Input::value(value).timestamp(time)),
        &[r#"[-1,"/a,\"b\"}"] {"user.name":-1,"/path":"/a,\"b\"}","start":0,"end":1000,"n":2}"#],
    );
    let mut all = harness(r#"{"by":[],"window":"1s","emit":"change","values":{"n":"count"}}"#);
    check(&mut all, [Input::null()], &[r#"[] {"start":0,"end":1000,"n":1}"#]);
}

#[test]
fn records_are_grouped_by_the_beginning_of_a_text() {
    let mut minutes = harness(r#"{"by":[{"first":16,"of":"time"}],"values":{"n":"count"}}"#);
    let values = [
        r#"{"time":"2015-05-17T10:05:03Z"}"#,
        r#"{"time":"2015-05-17T10:06:00Z"}"#,
        r#"{"time":"2015\u002d05-17T10:05:59Z"}"#,
        r#"{"time":"2015"}"#,
        r#"{"time":12345678901234567890}"#,
        "{}",
    ];
    check(
        &mut minutes,
        values.map(Input::value),
        &[
            r#"2015-05-17T10:05 {"time":"2015-05-17T10:05","n":1}"#,
            r#"2015-05-17T10:06 {"time":"2015-05-17T10:06","n":1}"#,
            r#"2015-05-17T10:05 {"time":"2015-05-17T10:05","n":2}"#,
            r#"2015 {"time":"2015","n":1}"#,
            r#"12345678901234567890 {"time":12345678901234567890,"n":1}"#,
            r#"null {"time":null,"n":1}"#,
        ],
    );
    let mut two = harness(r#"{"by":["id",{"first":1,"of":"name"}],"values":{"n":"count"}}"#);
    check(&mut two, [Input::value(r#"{"id":7,"name":"élan"}"#)], &[r#"[7,"é"] {"id":7,"name":"é","n":1}"#]);
}

#[test]
fn values_are_made_of_fields() {
    let sizes = [r#"{"size":0.1}"#, r#"{"other":"big"}"#, r#"{"size":"0.2"}"#, r#"{"size":null}"#, "{}"];
    check_value(r#""count""#, &sizes, "5");
    check_value(r#"{"count":"size"}"#, &sizes, "2");
    check_value(r#"{"count":"other"}"#, &sizes, "1");
    check_value(r#"{"sum":"size"}"#, &[r#"{"size":null}"#, "{}"], "0");
    check_value(r#"{"sum":"size"}"#, &sizes, "0.3");
    check_value(r#"{"min":"size"}"#, &sizes, "0.1");
    check_value(r#"{"max":"size"}"#, &sizes, "0.2");
    check_value(r#"{"average":"size"}"#, &sizes, "0.15");
    check_value(r#"{"percentile":100,"of":"size"}"#, &sizes, "0.2");
    for (function, nothing) in
        [("sum", "null"), ("count", "0"), ("min", "null"), ("max", "null"), ("average", "null")]
    {
        check_value(&format!(r#"{{"{function}":"size"}}"#), &["{}"], nothing);
    }
    check_value(r#"{"percentile":50,"of":"size"}"#, &["{}"], "null");
}

#[test]
fn fields_that_no_record_has_had_are_reported() {
    let mut harness =
        harness(r#"{"by":["shop","tll"],"values":{"a":{"sum":"amount"},"b":{"sum":"amuont"}}}"#);
    harness.run([r#"{"shop":"nara","till":1}"#, r#"{"amount":2}"#]).unwrap();
    assert_eq!(harness.missing(), [r#"the field "amuont""#, r#"the field "tll""#]);
}

#[test]
fn numbers_in_quotes_are_numbers() {
    let amounts =
        [r#""1250.00""#, "45", r#"" 2.5 ""#, r#""+1e1""#, r#""-010""#].map(|x| format!(r#"{{"x":{x}}}"#));
    let amounts = amounts.each_ref().map(String::as_str);
    check_value(r#"{"sum":"x"}"#, &amounts, "1297.5");
    check_value(r#"{"min":"x"}"#, &amounts, "-10");
    check_value(r#"{"max":"x"}"#, &amounts, "1250");
    check_value(r#"{"average":"x"}"#, &amounts, "259.5");
    check_value(r#"{"percentile":50,"of":"x"}"#, &amounts[..1], "1250");
}

#[test]
fn other_values_than_numbers_are_rejected() {
    let mut harness = harness(r#"{"values":{"n":"count","sum":{"sum":"x"}}}"#);
    for x in [r#""big""#, r#""1,250""#, r#""""#, r#"".""#, r#""+-1""#, r#""NaN""#, "true", "[1]", "{}"] {
        let advice = "write a number or null, or leave the field out";
        let reason = format!("rejected: x is {x}, which is not a number: {advice}");
        check(&mut harness, [record(0, "k", &format!(r#"{{"x":{x}}}"#))], &[&reason]);
    }
    check(&mut harness, [record(0, "k", r#"{"x":1}"#)], &[r#"k {"n":1,"sum":1}"#]);
}

#[test]
fn days_and_months_begin_in_the_zone() {
    // 1 March 2026, 23:59:59.999 in Tokyo, and the next millisecond.
    let records =
        || [1_772_377_199_999, 1_772_377_200_000, 1_800_000_000_000].map(|time| record(time, "a", ""));
    for zone in ["Asia/Tokyo", "+09:00"] {
        let config = |window| format!(r#"{{"window":"{window}","zone":"{zone}","values":{{"n":"count"}}}}"#);
        let days = [
            r#"a {"start":1772290800000,"end":1772377200000,"n":1}"#,
            r#"a {"start":1772377200000,"end":1772463600000,"n":1}"#,
        ];
        check(&mut harness(&config("1d")), records(), &days);
        check(
            &mut harness(&config("month")),
            records(),
            &[r#"a {"start":1772290800000,"end":1774969200000,"n":2}"#],
        );
    }
}

#[test]
fn numbers_keep_their_digits() {
    let ids = [r#"{"id":653247040368672768123}"#, r#"{"id":653247040368672768124}"#, r#"{"id":1}"#];
    check_value(r#"{"max":"id"}"#, &ids, "653247040368672768124");
    check_value(r#"{"sum":"id"}"#, &ids, "1306494080737345536248");
    check_value(r#"{"sum":"n"}"#, &[r#"{"n":1E400}"#, r#"{"n":-1e400}"#, r#"{"n":2.50}"#], "2.5");
    check_value(r#"{"percentile":50,"of":"n"}"#, &[r#"{"n":1e4000}"#], "1e4000");
}

#[test]
fn percentiles_are_estimates() {
    let mut harness = harness(
        r#"{"values":{"p0":{"percentile":0,"of":"ms"},"p50":{"percentile":50,"of":"ms"},
            "p99":{"percentile":99,"of":"ms"},"p100":{"percentile":100,"of":"ms"}}}"#,
    );
    let outcome = harness.run((1..=1000).map(|ms| record(0, "k", &format!(r#"{{"ms":{ms}}}"#)))).unwrap();
    let last = outcome.outputs.last().unwrap().json();
    for (name, exact) in [("p0", 1.0), ("p50", 500.0), ("p99", 990.0), ("p100", 1000.0)] {
        let estimate = last[name].as_f64().unwrap();
        assert!((estimate - exact).abs() <= exact / 100.0, "{name}: {estimate}");
    }
    // All four share one histogram.
    assert_eq!(harness.state("totals")["k"].matches("histogram").count(), 1);
}

#[test]
fn windows_can_hop() {
    let mut harness = harness(r#"{"window":{"hopping":"10s","every":"5s"},"values":{"n":"count"}}"#);
    check(
        &mut harness,
        [record(7000, "a", ""), record(12_000, "a", ""), record(15_000, "b", "")],
        &[r#"a {"start":0,"end":10000,"n":1}"#, r#"a {"start":5000,"end":15000,"n":2}"#],
    );
}

#[test]
fn sessions_are_joined() {
    let mut harness = harness(
        r#"{"window":{"session":"10s"},"values":{"n":"count","sum":{"sum":"x"},"min":{"min":"x"},
            "p":{"percentile":100,"of":"x"}}}"#,
    );
    let x = |time, x| record(time, "a", &format!(r#"{{"x":{x}}}"#));
    check(
        &mut harness,
        [x(0, 1), x(15_000, 4), x(8000, 2), record(30_000, "b", "{}")],
        &[r#"a {"start":0,"end":25000,"min":1,"n":3,"p":4,"sum":7}"#],
    );
}

#[test]
fn each_change_can_be_written() {
    let mut harness = harness(r#"{"window":"10s","emit":"change","values":{"n":"count"}}"#);
    let outcome =
        harness.run([record(1000, "a", ""), record(2000, "a", ""), record(20_000, "b", "")]).unwrap();
    let expect = [
        r#"a {"start":0,"end":10000,"n":1}"#,
        r#"a {"start":0,"end":10000,"n":2}"#,
        r#"b {"start":20000,"end":30000,"n":1}"#,
    ];
    assert_eq!(lines(&outcome), expect);
    assert_eq!(outcome.outputs[1].timestamp, 2000);
}

#[test]
fn late_records_are_dropped_or_rejected() {
    let late = [record(20_000, "a", ""), record(1000, "a", "")];
    for (config, dropped) in [(r#""grace":"1ms""#, 1), (r#""late":"drop""#, 1), (r#""late":"reject""#, 0)] {
        let mut harness = harness(&format!(r#"{{"window":"10s",{config},"values":{{"n":"count"}}}}"#));
        // The times of a batch count when it is complete.
        check(&mut harness, late.clone(), &[r#"a {"start":0,"end":10000,"n":1}"#]);
        let outcome = harness.run([record(1000, "a", "")]).unwrap();
        assert_eq!((harness.counter("late_records"), outcome.rejected.len()), (1, 1 - dropped));
    }
}

#[test]
fn odd_records_harm_nothing() {
    let mut windows = harness(r#"{"window":"10s","values":{"n":"count"}}"#);
    check(
        &mut windows,
        [Input::null().key("a").timestamp(-1), Input::null().timestamp(5)],
        &[
            "rejected: it has no timestamp, so it belongs to no window",
            "rejected: its key is null: write records with a key, or name fields in `by`",
        ],
    );
    let outcome = windows.run([Input::null().key("").timestamp(i64::MAX)]).unwrap();
    assert_eq!(
        lines(&outcome),
        [format!(r#" {{"start":{},"end":{},"n":1}}"#, i64::MAX / 10_000 * 10_000, i64::MAX)]
    );
    let mut always = harness(r#"{"values":{"n":"count"}}"#);
    let outcome = always.run([Input::null().key(b"\xff").timestamp(-1)]).unwrap();
    assert_eq!((outcome.outputs[0].key.as_deref(), outcome.outputs[0].timestamp), (Some(&b"\xff"[..]), -1));
}

#[test]
fn groups_are_independent() {
    let mut harness = harness(r#"{"by":["id"],"window":"10s","values":{"n":"count","sum":{"sum":"id"}}}"#);
    let records = |time| (0..5000).map(move |id| Input::value(format!(r#"{{"id":{id}}}"#)).timestamp(time));
    assert_eq!(harness.run(records(0).chain(records(9999))).unwrap().outputs.len(), 0);
    let outcome = harness.run([Input::value("{}").timestamp(10_000)]).unwrap();
    assert_eq!(outcome.outputs.len(), 5000);
    for output in outcome.outputs {
        let value = output.json();
        assert_eq!(
            (value["n"].as_u64(), value["sum"].as_u64()),
            (Some(2), value["id"].as_u64().map(|id| 2 * id))
        );
    }
    assert_eq!(harness.state("windows").len(), 1);
}

#[test]
fn an_invalid_configuration_is_refused() {
    check_refused("null", "there are no `values`");
    check_refused(
        r#"{"values":{"n":"count"},"windw":"1m"}"#,
        "unknown field `windw`, expected one of `by`, `window`",
    );
    check_refused(
        r#"{"values":{"n":"cuont"}}"#,
        r#"`values`, "n": it is "cuont": use count, or one of {sum: FIELD}"#,
    );
    check_refused(r#"{"values":{"n":{"avg":"x"}}}"#, "unknown field `avg`, expected one of");
    check_refused(r#"{"values":{"n":{"sum":"x","min":"x"}}}"#, "use count, or one of");
    check_refused(r#"{"values":{"n":{"percentile":99}}}"#, "a percentile needs a field");
    check_refused(r#"{"values":{"n":{"percentile":101,"of":"x"}}}"#, "`percentile` is 101: use 0 to 100");
    check_refused(r#"{"values":{"n":{"sum":"a..b"}}}"#, r#""a..b" is not a field"#);
    check_refused(r#"{"by":7,"values":{"n":"count"}}"#, "`by` is 7: use a list of fields");
    check_refused(r#"{"by":[{"first":0,"of":"x"}],"values":{"n":"count"}}"#, "use a list of fields");
    for names in [r#""by":["n"]"#, r#""by":["a","a"]"#, r#""by":["end"],"window":"1s""#] {
        check_refused(
            &format!(r#"{{{names},"values":{{"n":"count"}}}}"#),
            "the output would have two fields",
        );
    }
    let window =
        |rest: &str, expect: &str| check_refused(&format!(r#"{{"values":{{"n":"count"}},{rest}}}"#), expect);
    window(r#""window":60"#, "`window` is 60: write a time like 500ms, 30s, 5m, 12h, 1d, 1w or 1mo");
    window(r#""window":"1 minute""#, "write a time like");
    window(r#""window":"0s""#, "at least a millisecond");
    window(r#""window":{"hoping":"1m"}"#, "`window`: unknown field `hoping`, expected one of");
    window(r#""window":{"hopping":"1m"}"#, "use 1m, {hopping: 5m, every: 1m} or {session: 30s}");
    window(r#""window":{"hopping":"1m","every":"2m"}"#, "use a shorter `every`");
    window(r#""window":{"hopping":"1mo","every":"1d"}"#, "months differ in length");
    window(r#""window":"1d","zone":"Tokyo""#, r#"`zone`: "Tokyo" is not a time zone: use a name like"#);
    window(r#""window":"1d","zone":9"#, "`zone` is 9: use a name like");
    window(r#""window":{"session":"1m"},"zone":"UTC""#, "remove the `zone`");
    window(r#""zone":"UTC""#, "`zone` needs a `window`");
    window(r#""grace":"1s""#, "`grace` needs a `window`");
    window(r#""late":"drop""#, "`late` needs a `window`");
    window(r#""emit":"close""#, "there is no `window` that closes");
    window(r#""emit":"never""#, "unknown variant `never`, expected one of `close`, `change`, `batch`");
}

/// Symptom: the median of 1, 1e400 and 1e500 was 1.79e308. Cause: histograms count floating point numbers.
#[test]
fn numbers_beyond_floating_point_are_right_or_rejected() {
    let records = [r#"{"n":1e2000}"#, r#"{"n":3e2000}"#];
    for (function, expect) in [("sum", "4e2000"), ("average", "2e2000"), ("min", "1e2000"), ("max", "3e2000")]
    {
        check_value(&format!(r#"{{"{function}":"n"}}"#), &records, expect);
    }
    let first = |function: &str, number: &str| {
        let mut harness = harness(&format!(r#"{{"values":{{"v":{function}}}}}"#));
        lines(&harness.run([record(0, "k", &format!(r#"{{"n":{number}}}"#))]).unwrap()).remove(0)
    };
    let median = r#"{"percentile":50,"of":"n"}"#;
    for number in ["1e100000", "1e-400", "\"-1e-309\""] {
        assert!(first(median, number).contains("out of range for a percentile"), "{number}");
    }
    for number in ["1.7976931348623157e308", "-1e308", "1e-308", "0e400"] {
        assert!(first(median, number).starts_with("k "), "{number}");
    }
    for middle in ["1.797e308", "1.8e308", "-2e308", "3e400", "-9.99e5000", "7e99000"] {
        let records =
            ["-1e99999", middle, "1e99999"].map(|number| record(0, "k", &format!(r#"{{"n":{number}}}"#)));
        let text =
            harness(&format!(r#"{{"values":{{"v":{median}}}}}"#)).run(records).unwrap().outputs[2].text();
        let number = |json: &str| crate::number::Number::parse(json).unwrap();
        let found = number(&text[5..text.len() - 1]);
        let (digits, power) = middle.split_once('e').unwrap();
        let times = |factor: f64| number(&format!("{}e{power}", digits.parse::<f64>().unwrap() * factor));
        assert!((found > times(0.99)) != (found > times(1.01)), "{middle}: {text}");
    }
    for number in ["9e2147483647", "1e99999999999", "1e-2147483640"] {
        assert!(first(r#"{"sum":"n"}"#, number).contains("is out of range"), "{number}");
    }
}
