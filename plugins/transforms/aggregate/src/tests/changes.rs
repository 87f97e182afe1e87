//! Tests changes of the configuration under a stage with state.

use millstream_sdk::prelude::*;
use millstream_sdk::testing::{Harness, Input};

use super::{check, harness, record};
use crate::Aggregate;

/// Writes the value of each record to the store that the configuration names, in format 0.
struct FormatZero(State<serde_json::Value>);

impl Transform for FormatZero {
    type Config = String;

    fn new(store: String) -> Result<Self> {
        State::open(&store).map(Self)
    }

    fn record(&mut self, record: Record<'_>, _: &mut Output<'_>) -> Result<()> {
        self.0.put(record.key(), serde_json::from_slice(record.bytes()?)?)
    }
}

fn changed(harness: Harness<Aggregate>, config: &str) -> Harness<Aggregate> {
    harness.upgrade(config).unwrap()
}

fn upgraded(store: &str, key: &str, value: &str, config: &str) -> Harness<Aggregate> {
    let mut old = Harness::<FormatZero>::new(&format!("{store:?}")).unwrap();
    old.run([record(0, key, value)]).unwrap();
    old.upgrade(config).unwrap()
}

fn sale(time: i64) -> Input {
    record(time, "a", r#"{"x":3,"y":100}"#)
}

#[track_caller]
fn check_stopped(harness: &mut Harness<Aggregate>, expect: &str) {
    let error = harness.run([sale(0)]).expect_err("the stage stops");
    assert!(matches!(&error, Error::Stop(reason) if reason.contains(expect)), "{error:?}");
}

#[test]
fn values_can_be_renamed_and_removed() {
    let mut harness = harness(r#"{"values":{"n":"count","sum":{"sum":"x"},"max":{"max":"y"}}}"#);
    check(&mut harness, [sale(0)], &[r#"a {"max":100,"n":1,"sum":3}"#]);
    assert_eq!(harness.state("totals")["a"], r#"{"max(y)":100,"count":1,"sum(x)":{"sum":3,"count":1}}"#);
    let mut harness = changed(harness, r#"{"values":{"average":{"average":"x"},"count":"count"}}"#);
    check(&mut harness, [sale(0)], &[r#"a {"average":3,"count":2}"#]);
    // It has missed a record, and begins again.
    let mut harness = changed(harness, r#"{"values":{"max":{"max":"y"}}}"#);
    check(&mut harness, [sale(0), sale(0).key("b")], &[r#"a {"max":100}"#, r#"b {"max":100}"#]);
}

#[test]
fn a_value_that_is_added_to_running_totals_counts_later_records() {
    let config = |added: &str| format!(r#"{{"values":{{{added}"s":{{"sum":"x"}}}}}}"#);
    let sales = |xs: std::ops::Range<i64>| xs.map(|x| record(x, "a", &format!(r#"{{"x":{x},"y":{x}}}"#)));
    for (function, expect) in [
        (r#""count""#, "3"),
        (r#"{"count":"x"}"#, "3"),
        (r#"{"sum":"y"}"#, "153"),
        (r#"{"average":"y"}"#, "51"),
        (r#"{"min":"x"}"#, "50"),
        (r#"{"max":"x"}"#, "52"),
        (r#"{"distinct":"x"}"#, "3"),
        // An estimate of 50.
        (r#"{"percentile":0,"of":"x"}"#, "50.25"),
        (r#"{"top":1,"of":"x"}"#, r#"[{"value":50,"count":1}]"#),
        (r#"{"first":"x"}"#, "50"),
        (r#"{"last":"x"}"#, "52"),
        // It has the totals of the sum.
        (r#"{"average":"x"}"#, "26"),
    ] {
        // It is added, removed as by a rollback, and added again.
        let (without, with) = (config(""), config(&format!(r#""v":{function},"#)));
        let (mut harness, mut last) = (harness(&without), String::new());
        for (config, xs) in [(&without, 0..10), (&with, 10..40), (&without, 40..50), (&with, 50..53)] {
            harness = changed(harness, config);
            last = harness.run(sales(xs)).unwrap().outputs.last().unwrap().text().to_owned();
        }
        assert_eq!(last, format!(r#"{{"s":{},"v":{expect}}}"#, (0..53).sum::<i64>()), "{function}");
        assert_eq!(harness.state("members").len(), 0);
    }
}

#[test]
fn a_value_that_has_missed_records_of_a_window_is_null() {
    for window in [r#""10s""#, r#"{"session":"10s"}"#] {
        let config =
            |field| format!(r#"{{"window":{window},"values":{{"n":"count","sum":{{"sum":"{field}"}}}}}}"#);
        let mut harness = harness(&config("x"));
        check(&mut harness, [sale(0)], &[]);
        let mut harness = changed(harness, &config("y"));
        check(&mut harness, [sale(0)], &[]);
        let expect = [
            r#"a {"start":0,"end":10000,"n":2,"sum":null}"#,
            r#"a {"start":20000,"end":30000,"n":1,"sum":100}"#,
        ];
        check(&mut harness, [sale(20_000), sale(60_000)], &expect);
    }
}

#[test]
fn a_session_that_joins_an_older_one_has_missed_records_too() {
    let mut harness = harness(r#"{"window":{"session":"10s"},"values":{"sum":{"sum":"x"}}}"#);
    check(&mut harness, [sale(0)], &[]);
    let mut harness = changed(harness, r#"{"window":{"session":"10s"},"values":{"sum":{"sum":"y"}}}"#);
    check(&mut harness, [15_000, 8000, 60_000].map(sale), &[r#"a {"start":0,"end":25000,"sum":null}"#]);
}

#[test]
fn windows_that_were_held_back_are_written_after_a_change_of_emit() {
    let config = |emit| format!(r#"{{"window":"10s","emit":"{emit}","values":{{"n":"count"}}}}"#);
    let mut harness = harness(&config("close"));
    check(&mut harness, [sale(0), sale(0).key("b")], &[]);
    let mut harness = changed(harness, &config("change"));
    check(&mut harness, [sale(1)], &[r#"a {"start":0,"end":10000,"n":2}"#]);
    let expect = [r#"a {"start":10000,"end":20000,"n":1}"#, r#"b {"start":0,"end":10000,"n":1}"#];
    check(&mut harness, [sale(10_000)], &expect);
    let mut harness = changed(harness, &config("close"));
    check(&mut harness, [sale(10_001), sale(20_000)], &[r#"a {"start":10000,"end":20000,"n":2}"#]);
}

#[test]
fn a_change_that_would_miss_records_stops_the_stage() {
    let before = r#"{"by":["x"],"window":"10s","values":{"n":"count"}}"#;
    let mut harness = harness(before);
    check(&mut harness, [sale(0)], &[]);
    for (config, expect) in [
        (r#"{"by":["x","y"],"window":"10s","values":{"n":"count"}}"#, "made with another `by`"),
        (r#"{"by":[{"first":1,"of":"x"}],"window":"10s","values":{"n":"count"}}"#, "made with another `by`"),
        (r#"{"window":"10s","values":{"n":"count"}}"#, "made with another `by`"),
        (r#"{"by":"x","values":{"n":"count"}}"#, "made with a `window`"),
    ] {
        harness = changed(harness, config);
        check_stopped(&mut harness, expect);
    }
    check(&mut changed(harness, before), [sale(10_000)], &[r#"3 {"x":3,"start":0,"end":10000,"n":1}"#]);
}

#[test]
fn state_of_format_0_goes_on() {
    let totals = r#""2884eb99>2.5 53c7c35c#2 ffda7c91~0,65472,80 d1c67777<1 a103e940+3.5/2""#;
    let values =
        r#""values":{"max":{"max":"x"},"n":"count","p":{"percentile":0,"of":"x"},"sum":{"sum":"x"}}"#;
    let results = r#""max":3,"n":3,"p":1.008,"sum":6.5}"#;

    let mut always = upgraded("totals", "a", totals, &format!("{{{values}}}"));
    check(&mut always, [sale(0)], &[&format!("a {{{results}")]);
    assert!(always.upgrade::<FormatZero>(r#""totals""#).is_err());

    let window = format!(r#"[{{"start":0,"end":10000,"value":{totals}}}]"#);
    let config = format!(r#"{{"by":["y"],"window":"10s",{values}}}"#);
    let mut windows = upgraded("windows", r#"{"y":100}"#, &window, &config);
    check(&mut windows, [sale(0)], &[]);
    check(&mut windows, [sale(10_000)], &[&format!(r#"100 {{"y":100,"start":0,"end":10000,{results}"#)]);
    assert!(windows.upgrade::<FormatZero>(r#""windows""#).is_err());

    check_stopped(&mut upgraded("totals", "a", totals, &config), "made with no `window`");
}
