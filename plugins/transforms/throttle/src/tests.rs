//! Tests configurations with records.

use millstream_sdk::testing::{Harness, Input};

use super::Throttle;

fn records<const N: usize>(records: [(i64, &str); N]) -> [Input; N] {
    records.map(|(time, key)| Input::value(format!("{key}{time}")).key(key).timestamp(time))
}

#[test]
fn the_limit_holds_for_all_records_or_for_each_group() {
    for (by, expect, dropped) in [("[]", "a1 b2 a10", 3), ("\"$key\"", "a1 b2 a3 b9 a10", 1)] {
        let mut harness =
            Harness::<Throttle>::new(&format!(r#"{{"limit":2,"per":"10ms","grace":"none","by":{by}}}"#))
                .unwrap();
        let outcome =
            harness.run(records([(1, "a"), (2, "b"), (3, "a"), (4, "a"), (9, "b"), (10, "a")])).unwrap();
        assert_eq!(outcome.outputs.iter().map(|output| output.text()).collect::<Vec<_>>().join(" "), expect);
        assert_eq!((harness.counter("dropped_records"), harness.counter("late_records")), (dropped, 0));
    }
}

#[test]
fn an_overtaken_record_and_one_of_a_forgotten_window_are_late() {
    let mut harness =
        Harness::<Throttle>::new(r#"{"limit":1,"per":"10ms","grace":"none","excess":"reject"}"#).unwrap();
    let outcome = harness.run(records([(5, "a"), (6, "a"), (4, "a"), (100, "a")])).unwrap();
    assert_eq!((outcome.outputs.len(), outcome.rejected.len(), harness.counter("late_records")), (2, 2, 1));
    assert_eq!(harness.run(records([(7, "a")])).unwrap().outputs, []);
    assert_eq!((harness.counter("late_records"), harness.state("passed").len()), (2, 1));
}

#[test]
fn with_a_grace_the_earliest_records_pass() {
    let config = r#"{"limit":2,"per":"10ms","grace":"5ms","excess":{"to":"rest"}}"#;
    let mut harness = Harness::<Throttle>::new(config).unwrap();
    assert_eq!(harness.run(records([(5, "a"), (4, "b")])).unwrap().outputs, []);
    let outputs = harness.run(records([(0, "c"), (11, "d")])).unwrap().outputs;
    let shown: Vec<_> = outputs.iter().map(|output| (output.key_text(), output.topic.as_deref())).collect();
    assert_eq!(shown, [("c".into(), None), ("b".into(), None), ("a".into(), Some("rest"))]);
    let refused = Harness::<Throttle>::new(&config.replace(r#"{"to":"rest"}"#, "\"reject\"")).err().unwrap();
    assert!(refused.reason().contains("{to: TOPIC}"), "{refused:?}");
}

#[test]
fn by_default_the_earliest_record_passes_whichever_arrives_first() {
    let mut harness = Harness::<Throttle>::new(r#"{"limit":1,"per":"10ms"}"#).unwrap();
    assert_eq!(harness.hold_event_time().run(records([(5, "a"), (4, "b")])).unwrap().outputs, []);
    let outputs = harness.advance_event_time(6).unwrap().outputs;
    assert_eq!(outputs.iter().map(|output| output.timestamp).collect::<Vec<_>>(), [4]);
    assert_eq!((harness.counter("dropped_records"), harness.counter("late_records")), (1, 0));
}
