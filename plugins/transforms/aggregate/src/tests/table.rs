//! Tests the totals of rows that change.

use std::collections::BTreeMap;

use millstream_sdk::description::{ORDER_HEADER, ROW_HEADER};
use millstream_sdk::state::Bytes;
use millstream_sdk::{Output, Record, Result, State};

use super::*;

const ALL: &str = r#"{"by": "g", "values": {"n": "count", "c": {"count": "x"}, "sum": {"sum": "x"},
    "min": {"min": "x"}, "max": {"max": "x"}, "avg": {"average": "x"}, "p": {"percentile": 50, "of": "x"},
    "d": {"distinct": "v"}, "top": {"top": 2, "of": "v"}, "heavy": {"top": 3, "of": "v", "sum": "w"},
    "first": {"first": "v"}, "last": {"last": "x"}, "end": {"last": "x", "nulls": "keep"}}}"#;

fn row(input: Input) -> Input {
    input.header(ROW_HEADER, "")
}

fn run_into(results: &mut BTreeMap<Vec<u8>, String>, harness: &mut Harness<Aggregate>, records: Vec<Input>) {
    let outcome = harness.run(records).unwrap();
    assert_eq!(outcome.rejected, []);
    for output in outcome.outputs {
        match output.value {
            Some(value) => results.insert(output.key.unwrap(), String::from_utf8(value).unwrap()),
            None => results.remove(&output.key.unwrap()),
        };
    }
}

#[test]
fn all_values_equal_those_of_the_present_rows_as_events() {
    let numbers = ["null", "0", "-0.5", "-12", "-1.25", "3", "3.0", "0.001", "1e3", "\"7.5\""];
    let values = ["null", "1", "-2", "10", r#""a""#, r#""ab""#, r#""""#, "true", "[1]"];
    for seed in 0..20_u64 {
        let mut state = seed;
        let mut below = |limit: usize| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(state >> 33).unwrap() % limit
        };
        let mut table = harness(ALL);
        let mut rows: Vec<(String, Input)> = Vec::new();
        let mut results = BTreeMap::new();
        for _ in 0..40 {
            let mut batch = Vec::new();
            for _ in 0..=below(6) {
                let key = below(3 + usize::try_from(seed).unwrap() * 2).to_string();
                rows.retain(|(other, _)| *other != key);
                let x = numbers.get(below(12)).map_or(String::new(), |x| format!(r#","x":{x}"#));
                let group = ["0", "1", r#""1""#][below(3)];
                let value = format!(r#"{{"g":{},"v":{},"w":{}{x}}}"#, group, values[below(9)], below(3));
                let new = (below(4) > 0).then(|| record(below(3).try_into().unwrap(), &key, &value));
                let numbers = if seed % 2 == 0 { [""; 4] } else { ["a 1", "a 1.0", "a 1.1", "a 2"] };
                let new = new.map(|new| new.header(ORDER_HEADER, numbers[below(4)]));
                batch.push(row(new.clone().unwrap_or(Input::null().key(&key))));
                rows.extend(new.map(|new| (key, new)));
            }
            run_into(&mut results, &mut table, batch);
            let mut expected = BTreeMap::new();
            if !rows.is_empty() {
                run_into(&mut expected, &mut harness(ALL), rows.iter().map(|(_, row)| row.clone()).collect());
            }
            assert_eq!(results, expected, "seed {seed}");
        }
        run_into(
            &mut results,
            &mut table,
            (0..50).map(|key| row(Input::null().key(key.to_string()))).collect(),
        );
        assert!(results.is_empty());
        for store in ["", ".rows", ".groups", ".numbers", ".times", ".leaders", ".members"] {
            assert!(table.state(&format!("table{store}")).is_empty(), "{store}");
        }
    }
}

#[test]
fn an_update_has_one_result_and_the_group_of_all_rows_stays() {
    let mut harness = harness(r#"{"by":[],"values":{"n":"count","sum":{"sum":"x"}}}"#);
    let changes = [record(0, "k", r#"{"x":1}"#), record(0, "k", r#"{"x":5}"#), Input::null().key("k")];
    let results = [r#"[] {"n":1,"sum":1}"#, r#"[] {"n":1,"sum":5}"#, r#"[] {"n":0,"sum":null}"#];
    check(&mut harness, changes.map(row), &results);
    let rounded = [record(0, "a", r#"{"x":1}"#), record(0, "b", r#"{"x":1e40}"#)].map(row);
    assert!(harness.run(rounded).unwrap().rejected[0].reason.contains("36 digits"));
}

#[test]
fn state_of_other_settings_stops_the_stage() {
    const COUNT: &str = r#"{"by":[],"values":{"n":"count"}}"#;
    let event = || record(0, "k", "{}");
    for (first, config, second) in [
        (event(), COUNT, row(event())),
        (row(event()), COUNT, event()),
        (row(event()), r#"{"by":[],"values":{"n":{"sum":"x"}}}"#, row(event())),
    ] {
        let mut harness = harness(COUNT);
        harness.run([first]).unwrap();
        let error = harness.upgrade::<Aggregate>(config).unwrap().run([second]).unwrap_err();
        assert!(error.reason().contains("pipeline rebuild"), "{error:?}");
    }
}

#[test]
fn an_envelope_that_changes_a_row_is_no_event() {
    let update = r#"{"before":null,"after":{},"source":{},"op":"u"}"#;
    for value in [update.to_owned(), format!(r#"{{"schema":{{}},"payload":{update}}}"#)] {
        let error = harness(r#"{"by":[],"values":{"n":"count"}}"#).run([Input::value(value)]).unwrap_err();
        assert!(error.reason().contains("`read: table`"), "{error:?}");
    }
}

/// Stores totals without settings, as an earlier release did.
#[millstream_sdk::transform]
fn earlier_totals(record: Record, _out: &mut Output, totals: &mut State<Bytes>) -> Result<()> {
    totals.put(record.key(), Bytes::from(record.text()?))
}

#[test]
fn stored_groups_that_shared_a_key_continue_with_two() {
    let mut earlier = Harness::<earlier_totals>::new("null").unwrap();
    earlier.run([r#"{"g":7}"#, r#"{"g":"7"}"#].map(|group| record(0, group, r#"{"count":5}"#))).unwrap();
    let mut harness = earlier.upgrade(r#"{"by":"g","values":{"n":"count"}}"#).unwrap();
    check(&mut harness, [record(0, "k", r#"{"g":7}"#)], &[r#"["7"] {"g":"7","n":5}"#, r#"7 {"g":7,"n":6}"#]);
}
