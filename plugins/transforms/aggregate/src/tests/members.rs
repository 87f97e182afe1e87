//! Tests distinct counts, top lists, and first and last values.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;

const VALUES: &str = r#""values":{"n":{"distinct":"x"},"top":{"top":3,"of":"x"},"heavy":{"top":2,"of":"x","sum":"w"},
    "first":{"first":"x"},"last":{"last":"x"}}"#;

/// Returns the values for records of a time, an `x` and a `w`, by a plain computation.
fn computed(records: &[(i64, i64, i64)]) -> Value {
    let top = |length: usize, name: &str, weight: fn(i64) -> i64| {
        let mut sums = BTreeMap::new();
        records.iter().for_each(|(_, x, w)| *sums.entry(*x).or_insert(0) += weight(*w));
        let mut sums = Vec::from_iter(sums);
        sums.sort_by_key(|(x, sum)| (-sum, *x));
        Vec::from_iter(sums.iter().take(length).map(|(x, sum)| json!({"value": x, name: sum})))
    };
    let mut by_time = records.to_vec();
    by_time.sort_by_key(|(time, ..)| *time);
    json!({"n": top(usize::MAX, "", |_| 1).len(), "top": top(3, "count", |_| 1), "heavy": top(2, "sum", |w| w),
        "first": by_time[0].1, "last": by_time.last().unwrap().1})
}

#[test]
fn all_kinds_of_windows_agree_with_a_plain_computation_and_leave_no_members() {
    // The times with a remainder of 5 come last, and join the sessions on both sides.
    let mut records =
        Vec::from_iter((0..1500).map(|at: i64| (at * 7919 % 60 * 5, at * at % 997 % 300, at % 11)));
    records.retain(|(time, ..)| !(140..160).contains(time));
    records.sort_by_key(|(time, ..)| time % 10);
    for (window, windows) in
        [("\"100ms\"", 3), (r#"{"hopping":"100ms","every":"50ms"}"#, 6), (r#"{"session":"7ms"}"#, 2)]
    {
        let mut harness = harness(&format!(r#"{{"window":{window},{VALUES}}}"#));
        harness.hold_event_time();
        for batch in records.chunks(200) {
            let input =
                |(time, x, w): &(i64, i64, i64)| record(*time, "k", &format!(r#"{{"x":{x}.0,"w":{w}}}"#));
            check(&mut harness, batch.iter().map(input), &[]);
        }
        assert!(harness.state("windows").values().all(|totals| totals.len() < 2000));
        let outputs = harness.advance_event_time(1000).unwrap().outputs;
        assert_eq!(outputs.len(), windows, "{window}");
        for mut result in outputs.iter().map(|output| output.json()) {
            let [start, end] =
                ["start", "end"].map(|name| result.as_object_mut().unwrap().remove(name).unwrap());
            let times = start.as_i64().unwrap()..end.as_i64().unwrap();
            let inside = Vec::from_iter(records.iter().copied().filter(|(time, ..)| times.contains(time)));
            assert_eq!(result, computed(&inside), "{window} {times:?}");
        }
        assert_eq!((harness.state("members").len(), harness.state("members.sets").len()), (0, 1));
    }
}

#[test]
fn equal_values_are_one_and_ties_have_a_fixed_order() {
    let long = format!(r#"{{"x":"{}"}}"#, "é".repeat(500));
    let values =
        [r#"{"x":"a b"}"#, r#"{"x":{"b":1, "a":2}}"#, r#"{"x":"\u0061"}"#, r#"{"x":10}"#, r#"{"x":9}"#, "{}"];
    let more = [r#"{"x":null}"#, r#"{"x":{"a":2.0,"b":1}}"#, &long, &long, r#"{"x":"10"}"#];
    check_value(r#"{"distinct":"x"}"#, &[&values[..], &more].concat(), "7");
    let top = ["9", "10", r#""a""#, r#""a b""#, r#"{"a":2,"b":1}"#]
        .map(|x| format!(r#"{{"value":{x},"count":1}}"#));
    check_value(r#"{"top":9,"of":"x"}"#, &values, &format!("[{}]", top.join(",")));
    check_value(r#"{"first":"x"}"#, &values, r#""a b""#);
    check_value(r#"{"last":"x"}"#, &values, "9");
    for (function, none) in
        [(r#"{"distinct":"x"}"#, "0"), (r#"{"top":1,"of":"x"}"#, "[]"), (r#"{"last":"x"}"#, "null")]
    {
        check_value(function, &["{}"], none);
    }
}

#[test]
fn a_record_that_would_make_a_top_list_wrong_is_rejected() {
    let mut harness = harness(r#"{"values":{"v":{"top":1000,"of":"x","sum":"w"}}}"#);
    let values = [r#"{"x":1,"w":-1}"#.to_owned(), format!(r#"{{"x":"{}"}}"#, "a".repeat(1000))];
    let rejected = harness.run(values.map(|value| record(0, "k", &value))).unwrap().rejected;
    assert!(
        rejected[0].reason.contains("is negative") && rejected[1].reason.contains("1002 bytes"),
        "{rejected:?}"
    );
    check_refused(r#"{"values":{"v":{"top":1001,"of":"x"}}}"#, "use 1 to 1000");
    check_refused(r#"{"values":{"v":{"top":10}}}"#, "{top: 10, of: FIELD}");
}

#[test]
fn the_members_of_a_value_that_is_removed_are_deleted() {
    let mut before = harness(r#"{"values":{"v":{"distinct":"x"},"n":"count"}}"#);
    before.run((0..5000).map(|x| record(0, "k", &format!(r#"{{"x":{x}}}"#)))).unwrap();
    assert_eq!(before.state("members").len(), 5000);
    let mut after =
        before.upgrade::<Aggregate>(r#"{"values":{"v":{"top":1,"of":"x"},"n":"count"}}"#).unwrap();
    check(&mut after, [record(0, "k", r#"{"x":1}"#)], &[r#"k {"n":5001,"v":[{"value":1,"count":1}]}"#]);
    assert_eq!(after.state("members").len(), 0);
}

#[test]
fn first_and_last_can_take_a_record_without_a_value() {
    let records = ["{}", r#"{"x":1}"#, r#"{"x":null}"#];
    for end in ["first", "last"] {
        check_value(&format!(r#"{{"{end}":"x"}}"#), &records, "1");
        check_value(&format!(r#"{{"{end}":"x","nulls":"keep"}}"#), &records, "null");
    }
}

#[test]
fn equal_times_go_by_number_within_an_origin_and_else_by_arrival() {
    const CONFIG: &str = r#"{"values":{"f":{"first":"x"},"l":{"last":"x"}}}"#;
    let mut harness = harness(CONFIG);
    let steps = [
        ("b 5", 0, 0),
        ("b 4", 1, 0),
        ("a 1", 1, 2),
        ("b 3", 3, 2),
        ("", 3, 4),
        ("a 0", 3, 4),
        ("b 5", 3, 6),
    ];
    for (x, (number, first, last)) in steps.into_iter().enumerate() {
        let input = record(0, "k", &format!(r#"{{"x":{x}}}"#)).header("__order", number);
        check(&mut harness, [input], &[&format!(r#"k {{"f":{first},"l":{last}}}"#)]);
        harness = harness.upgrade::<Aggregate>(CONFIG).unwrap();
    }
}

#[test]
fn the_last_of_very_many_origins_is_the_last_of_its_own() {
    let mut harness = harness(r#"{"values": {"l": {"last": "x"}}}"#);
    for origin in 0..200 {
        for (x, place) in [(2, "B1.B1.B1.B1"), (1, "A")] {
            let input =
                record(0, "k", &format!(r#"{{"x":{x}}}"#)).header("__order", format!("{origin} {place}"));
            check(&mut harness, [input], &[r#"k {"l":2}"#]);
        }
    }
}
