//! Changes the configuration and the release while records wait.

use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::testing::{Harness, Input};

use super::{INNER, LEFT, Test};

fn changed(test: Test, config: &str) -> Test {
    Test(test.0.upgrade(config).unwrap())
}

/// Stores a record's value as the waiting records of its key, with a timer of the node's clock, as version 0.2.0 did.
#[transform]
fn earlier_release(
    record: Record,
    _out: &mut Output,
    waiting: &mut State<Bytes>,
    timers: &mut Timers,
) -> Result<()> {
    waiting.put(record.key(), Bytes::from(record.text()?))?;
    timers.set(Clock::Wall, record.key(), 30_000)
}

#[test]
fn the_records_and_timers_of_an_earlier_release_go_on() {
    // An inner join did not note that the first order has had a partner.
    let stored = r#"{"orders":{"newest":[{"at":1,"value":1},{"at":50,"value":2},{"at":70,"value":3}]},
        "payments":{"newest":[{"at":2,"value":4,"matched":true}]}}"#;
    let mut harness = Harness::<earlier_release>::new("null").unwrap();
    harness.hold_event_time().run([Input::value(stored).key("k"), Input::value(stored).key("l")]).unwrap();
    let mut test = Test(harness.upgrade(LEFT).unwrap());
    assert_eq!(test.payments([(71, "5")]), [r#"71 {"orders":3,"payments":5}"#]);
    let mut written = [test.wait(30), test.advance(100)].concat();
    written.sort_unstable();
    let unmatched = |at, id| format!(r#"{at} {{"orders":{id},"payments":null}}"#);
    assert_eq!(written, [unmatched(50, 2), unmatched(50, 2), unmatched(70, 3)]);
    assert!(test.is_empty());
}

/// Stores a record's value in the store that its topic names, with a timer at its time for the key `k`.
struct Release03([State<Bytes>; 3], Timers);

const STORES: [&str; 3] = ["waiting", "waiting-parts", "unfinished"];

impl Transform for Release03 {
    type Config = ();

    fn new((): ()) -> Result<Self> {
        Ok(Self(STORES.map(|name| State::open(name).unwrap()), Timers::open()?))
    }

    fn record(&mut self, record: Record<'_>, _: &mut Output<'_>) -> Result<()> {
        let store = STORES.iter().position(|name| *name == record.topic()).unwrap();
        self.0[store].put(record.key(), Bytes::from(record.text()?))?;
        self.1.set(Clock::Event, "k", record.timestamp())
    }
}

#[test]
fn the_parts_and_unfinished_records_of_release_0_3_are_joined_and_expire() {
    let queues = r#"{"orders":{"parts":[{"number":0,"from":1,"to":30}],"newest":[{"at":50,"value":null}],
        "notes_partners":true},"payments":{"newest":[],"unfinished":{"start":0,"end":1},"notes_partners":true}}"#;
    let part = r#"[{"at":1,"value":1,"matched":true},{"at":2,"value":2},{"at":30,"value":3}]"#;
    let unfinished = r#"{"held":{"at":3,"value":4,"matched":true},"next":{"part":0,"index":1}}"#;
    let entries = [("k", queues, 12), ("k/orders/0", part, 12), ("k/payments/0", unfinished, 0)];
    for (config, unmatched) in [(INNER, &[][..]), (LEFT, &[r#"30 {"orders":3,"payments":null}"#])] {
        let mut harness = Harness::<Release03>::new("null").unwrap();
        for (store, (key, value, at)) in STORES.into_iter().zip(entries) {
            harness.hold_event_time().topic(store).run([Input::value(value).key(key).timestamp(at)]).unwrap();
        }
        let mut test = Test(harness.upgrade(config).unwrap());
        assert!(test.orders([(45, "5")]).is_empty());
        assert_eq!(test.advance(40), [r#"3 {"orders":2,"payments":4}"#]);
        assert_eq!(test.advance(41), unmatched);
        let pairs = [r#"50 {"orders":null,"payments":6}"#, r#"46 {"orders":5,"payments":6}"#];
        assert_eq!(test.payments([(46, "6")]), pairs);
        assert!(test.advance(61).is_empty() && test.is_empty());
    }
}

#[test]
fn a_new_name_in_unmatched_writes_only_records_without_a_partner() {
    let mut test = Test::new(INNER);
    test.orders([(10, "1"), (50, "2")]);
    test.payments([(1, "3")]);
    test.advance(12);
    assert_eq!(changed(test, LEFT).advance(100), [r#"50 {"orders":2,"payments":null}"#]);
}

#[test]
fn after_a_longer_wait_records_whose_partners_are_deleted_are_late() {
    for longer in [r#""100ms""#, r#""10ms", "grace": "100ms""#] {
        let mut test = Test::new(INNER);
        test.orders([(1, "1"), (15, "2")]);
        test.advance(20);
        let mut test = changed(test, &LEFT.replace(r#""10ms""#, longer));
        assert!(test.advance(100).is_empty(), "{longer}");
        assert_eq!(test.payments([(10, "3")]), [r#"15 {"orders":2,"payments":3}"#], "{longer}");
        assert_eq!(test.0.counter("late_records"), 1, "{longer}");
        assert!(test.advance(1000).is_empty() && test.is_empty(), "{longer}");
    }
}

#[test]
fn after_a_shorter_wait_unmatched_records_are_still_written() {
    let mut test = Test::new(&LEFT.replace("10ms", "100ms"));
    test.orders([(1, "1")]);
    assert_eq!(changed(test, LEFT).advance(102), [r#"1 {"orders":1,"payments":null}"#]);
}

#[test]
fn after_a_shorter_wait_the_checked_keys_get_their_timers_together() {
    let mut test = Test::new(&LEFT.replace("10ms", "100s"));
    let order = |at: i64| Input::value("1").key(at.to_string()).timestamp(at);
    test.0.topic("orders").run((0..3000).map(order)).unwrap();
    assert!(test.advance(100_000).is_empty());
    // The harness fails if each key needs a call.
    assert_eq!(changed(test, LEFT).orders([(100_000, "2")]).len(), 3000);
}

#[test]
fn the_records_of_a_removed_topic_are_counted_when_they_are_deleted() {
    let mut test = Test::new(LEFT);
    test.orders([(1, "1")]);
    test.payments([(50, "2"), (51, "3")]);
    let mut test = changed(test, &LEFT.replace("payments", "refunds"));
    assert_eq!(test.records("refunds", [(2, "4")]), [r#"2 {"orders":1,"refunds":4}"#]);
    let outcome = test.0.advance_event_time(100).unwrap();
    assert!(outcome.log[0].1.contains("2 waiting records of topic \"payments\""), "{:?}", outcome.log);
    assert_eq!(test.0.counter("abandoned_records"), 2);
    assert!(test.is_empty());
}
