//! Tests configurations with records.

use millstream_sdk::testing::{Emitted, Harness, Input};

use super::{Dedupe, Passed};

fn harness(config: &str) -> Harness<Dedupe> {
    Harness::new(config).unwrap()
}

fn at(time: i64, value: &str) -> Input {
    Input::value(value).key("k").timestamp(time)
}

/// Returns the times of the records that pass.
fn passed(harness: &mut Harness<Dedupe>, records: impl IntoIterator<Item = Input>) -> Vec<i64> {
    harness.run(records).unwrap().outputs.iter().map(|output| output.timestamp).collect()
}

#[test]
fn the_time_counts_from_the_record_that_has_passed() {
    let mut harness = harness(r#"{"within":"60ms","grace":"none"}"#);
    assert_eq!(passed(&mut harness, [50, 50, 109, 110, 169, 300].map(|time| at(time, "v"))), [50, 110, 300]);
    assert_eq!((harness.counter("dropped_records"), harness.counter("late_records")), (3, 0));
    // The older entries have expired, so nobody knows whether this is a duplicate.
    assert_eq!(harness.state("passed").len(), 1);
    assert_eq!((passed(&mut harness, [at(51, "v")]), harness.counter("late_records")), (vec![51], 1));
}

#[test]
fn entries_expire_also_behind_a_record_that_is_far_ahead() {
    let mut harness = harness(r#"{"within":"10ms","grace":"none"}"#);
    harness.hold_event_time().run([at(1_000_000, "v")]).unwrap();
    for time in (0..1000).step_by(10) {
        assert_eq!(passed(&mut harness, [at(time, "v")]), [time]);
        harness.advance_event_time(time).unwrap();
    }
    assert!(harness.state("passed").len() <= 6, "{:?}", harness.state("passed"));
}

#[test]
fn a_duplicate_within_the_grace_is_found_after_idle_inputs_have_ended_the_waits() {
    let mut harness = harness(r#"{"within":"10ms","grace":"1s"}"#);
    harness.hold_event_time().run([at(5000, "v"), at(5900, "v")]).unwrap();
    assert_eq!(harness.advance_event_time(6901).unwrap().outputs.len(), 2);
    assert_eq!(passed(&mut harness, [at(5001, "v"), at(5500, "v")]), [5500]);
    assert_eq!(harness.counter("late_records"), 0);
}

#[test]
fn values_are_equal_however_they_are_spelt() {
    let ids = ["1", "1.0", "\"1\"", r#""\u0031""#, r#"{"a":1,"b":[2]}"#, r#"{"b": [2e0], "a": 1}"#];
    for by in ["id", "$value"] {
        let records = (0..).zip(ids).map(|(time, id)| at(time, &format!(r#"{{"id":{id}}}"#)));
        assert_eq!(
            passed(&mut harness(&format!(r#"{{"within":"1h","grace":"none","by":"{by}"}}"#)), records),
            [0, 2, 4]
        );
    }
}

#[test]
fn records_without_the_field_are_merged_only_on_request() {
    for (missing, expect) in [("reject", (0, 2)), ("keep", (2, 0)), ("group", (1, 0))] {
        let mut harness =
            harness(&format!(r#"{{"within":"1h","grace":"none","by":"id","missing":"{missing}"}}"#));
        let outcome = harness.run(["{}", r#"{"id":null}"#]).unwrap();
        assert_eq!((outcome.outputs.len(), outcome.rejected.len()), expect, "{missing}");
    }
}

#[test]
fn without_a_wait_a_record_is_late_only_if_the_order_has_changed_the_answer() {
    let late = |records: &[(i64, &str)]| {
        let mut harness = harness(r#"{"within":"60ms","grace":"none"}"#);
        let passed = passed(&mut harness, records.iter().map(|(time, value)| at(*time, value)));
        (passed, harness.counter("late_records"))
    };
    assert_eq!(late(&[(200, "a"), (0, "b"), (59, "c")]), (vec![200, 0], 0));
    assert_eq!(late(&[(50, "a"), (0, "a"), (100, "b")]), (vec![50, 100], 0));
    assert_eq!(late(&[(50, "a"), (100, "b"), (0, "a")]), (vec![50], 1));
    assert_eq!(late(&[(50, "a"), (0, "b")]), (vec![50], 1));
}

#[test]
fn an_entry_of_release_0_3_still_recognises_its_value() {
    let entry: Passed = serde_json::from_str(r#"{"at":50,"hash":14598278634844962250,"last":50}"#).unwrap();
    assert!(entry.has_value(b"a") && !entry.has_value(b"b"));
}

#[test]
fn records_with_equal_times_keep_their_order() {
    let mut harness = harness(r#"{"within":"1h","by":"id","missing":"keep"}"#);
    let values = [r#"{"id":4}"#, r#"{"id":3}"#, "{}", r#"{"id":2}"#, r#"{"id":1}"#, r#"{"id":3,"again":1}"#];
    assert!(passed(&mut harness, values.map(|value| at(5, value))).is_empty());
    let outputs = harness.advance_event_time(6).unwrap().outputs.into_iter();
    assert_eq!(
        outputs.map(|of| String::from_utf8(of.value.unwrap()).unwrap()).collect::<Vec<_>>(),
        values[..5]
    );
    assert!(harness.state("millstream.waiting").is_empty());
}

#[test]
fn by_default_the_answer_does_not_depend_on_the_order_of_different_times() {
    let record = |number: i64| {
        let record = Input::value(number.to_string()).timestamp(number / 9).null_header("n").header("h", "x");
        record.key((number % 7).to_string())
    };
    let run = |step: i64| -> Vec<Emitted> {
        let mut harness = harness(r#"{"within":"10ms"}"#);
        harness.hold_event_time();
        let mut numbers: Vec<i64> = (0..6002).map(|number| number % 3001).collect();
        numbers.sort_by_key(|number| number / 9 * step % 3001);
        assert!(passed(&mut harness, numbers.into_iter().map(record)).is_empty());
        let outputs = harness.advance_event_time(1000).unwrap().outputs;
        assert_eq!((harness.state("held").len(), harness.state("passed").len()), (0, 0));
        assert_eq!((harness.counter("dropped_records"), harness.counter("late_records")), (6002 - 7 * 34, 0));
        outputs.into_iter().map(|output| Emitted { input: 0, ..output }).collect()
    };
    let outputs = run(1);
    assert!(outputs.iter().all(|output| output.timestamp % 10 == 0 && output.headers.len() == 2));
    assert_eq!(run(1234), outputs);
}

#[test]
fn records_are_remembered_after_a_change_of_the_time() {
    let mut before = harness(r#"{"within":"1s","grace":"none"}"#);
    assert_eq!(passed(&mut before, [at(5000, "v")]), [5000]);
    let mut after =
        before.upgrade::<Dedupe>(r#"{"within":"1h","grace":"none","duplicates":"reject"}"#).unwrap();
    assert!(after.run([at(5999, "v")]).unwrap().rejected[0].reason.contains("duplicate"));
}

#[test]
fn waiting_records_follow_a_change_of_the_grace() {
    let mut before = harness(r#"{"within":"1s","grace":"10ms"}"#);
    assert!(passed(&mut before, [at(0, "v")]).is_empty());
    let mut after = before.upgrade::<Dedupe>(r#"{"within":"1s","grace":"50ms"}"#).unwrap();
    let released = [50, 51].map(|time| after.advance_event_time(time).unwrap().outputs.len());
    assert_eq!(released, [0, 1]);
}

#[test]
fn prefetched_values_keep_their_identities_among_null_and_large_ones() {
    let mut harness = harness(r#"{"within":"1h","grace":"none","by":"$value","missing":"keep"}"#);
    let id_at = |time: i64| (time % 50 != 49).then_some(time * time % 401);
    let record = |time| match id_at(time) {
        Some(id) => {
            let blanks = " ".repeat(if time % 70 == 69 { 5000 } else { 0 });
            at(time, &format!(r#"{{"id":{blanks}{id}}}"#))
        }
        None => Input::null().timestamp(time),
    };
    let mut seen = std::collections::HashSet::new();
    for batch in [0..10, 10..150, 150..500] {
        let first = batch.clone().filter(|time| id_at(*time).is_none_or(|id| seen.insert(id)));
        assert_eq!(passed(&mut harness, batch.map(record)), Vec::from_iter(first));
    }
}
