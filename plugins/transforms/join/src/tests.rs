//! Joins records of two topics, `orders` and `payments`.

mod changes;
mod keys;
mod model;
mod nested_loop;

use std::time::Duration;

use millstream_sdk::testing::{Harness, Input, Outcome};

use super::Join;

const INNER: &str = r#"{"topics": ["orders", "payments"], "within": "10ms"}"#;
const LEFT: &str = r#"{"topics": ["orders", "payments"], "within": "10ms", "unmatched": "orders"}"#;
const OUTER: &str =
    r#"{"topics": ["orders", "payments"], "within": "10ms", "unmatched": ["orders", "payments"]}"#;

struct Test(Harness<Join>);

impl Test {
    fn new(config: &str) -> Self {
        let mut harness = Harness::new(config).unwrap();
        harness.hold_event_time();
        Self(harness)
    }

    /// Passes records with the key `k`, and returns the outputs as `TIMESTAMP VALUE`.
    fn orders<const N: usize>(&mut self, records: [(i64, &str); N]) -> Vec<String> {
        self.records("orders", records)
    }

    fn payments<const N: usize>(&mut self, records: [(i64, &str); N]) -> Vec<String> {
        self.records("payments", records)
    }

    fn records<const N: usize>(&mut self, topic: &str, records: [(i64, &str); N]) -> Vec<String> {
        let inputs = records.map(|(at, value)| Input::value(value).key("k").timestamp(at));
        outputs(&self.0.topic(topic).run(inputs).unwrap())
    }

    /// Moves event time, and returns the outputs of the timers.
    fn advance(&mut self, at: i64) -> Vec<String> {
        outputs(&self.0.advance_event_time(at).unwrap())
    }

    fn is_empty(&self) -> bool {
        ["pages", "waiting", "waiting-parts", "unfinished"].iter().all(|store| self.0.state(store).is_empty())
    }

    fn wait(&mut self, seconds: u64) -> Vec<String> {
        outputs(&self.0.advance_clock(Duration::from_secs(seconds)).unwrap())
    }
}

fn outputs(outcome: &Outcome) -> Vec<String> {
    assert_eq!(outcome.rejected, []);
    outcome.outputs.iter().map(|output| format!("{} {}", output.timestamp, output.text())).collect()
}

#[test]
fn records_with_the_same_key_and_nearly_the_same_time_are_joined() {
    let mut test = Test::new(INNER);
    assert!(test.orders([(100, r#"{"id": 1.50}"#)]).is_empty());
    assert_eq!(test.payments([(110, "paid")]), [r#"110 {"orders":{"id": 1.50},"payments":"paid"}"#]);
    assert!(test.payments([(111, "too late")]).is_empty());
    let outcome = test.0.topic("payments").run([Input::value("7").key("another").timestamp(111)]).unwrap();
    assert!(outcome.outputs.is_empty());
}

#[test]
fn each_pair_of_records_is_joined_once_in_either_order() {
    let mut test = Test::new(INNER);
    assert!(test.orders([(1, "1"), (2, "2")]).is_empty());
    assert_eq!(
        test.payments([(3, "3"), (0, "4")]),
        [
            r#"3 {"orders":1,"payments":3}"#,
            r#"3 {"orders":2,"payments":3}"#,
            r#"1 {"orders":1,"payments":4}"#,
            r#"2 {"orders":2,"payments":4}"#,
        ]
    );
    assert_eq!(test.orders([(13, "5")]), [r#"13 {"orders":5,"payments":3}"#]);
}

#[test]
fn an_unmatched_record_is_written_when_its_time_has_passed() {
    let pair = r#"25 {"orders":2,"payments":3}"#;
    let (order, payment) = (r#"1 {"orders":1,"payments":null}"#, r#"31 {"orders":null,"payments":4}"#);
    for (config, expected) in
        [(INNER, &[pair][..]), (LEFT, &[pair, order][..]), (OUTER, &[pair, order, payment][..])]
    {
        let mut test = Test::new(config);
        assert!(test.orders([(1, "1"), (20, "2")]).is_empty());
        let mut written = test.payments([(25, "3"), (31, "4")]);
        written.extend(test.advance(41));
        written.extend(test.wait(30));
        assert!(test.0.state("waiting").contains_key("k"), "the last payment still waits: {config}");
        written.extend(test.advance(42));
        assert_eq!(written, expected, "{config}");
        assert!(test.is_empty(), "{config}");
    }
}

#[test]
fn a_grace_time_lets_records_wait_for_late_ones() {
    let config = LEFT.replace("10ms\"", "10ms\", \"grace\": \"5ms\"");
    let mut test = Test::new(&config);
    test.orders([(1, "1")]);
    assert!(test.advance(16).is_empty());
    assert_eq!(test.payments([(11, "2"), (12, "3")]), [r#"11 {"orders":1,"payments":2}"#]);
    assert_eq!(test.0.counter("late_records"), 0);
    assert!(test.advance(17).is_empty());
    assert!(test.payments([(11, "4")]).is_empty());
    assert_eq!(test.0.counter("late_records"), 1);
}

#[test]
fn a_late_record_is_counted_and_never_unmatched() {
    let pair = r#"100 {"orders":2,"payments":3}"#;
    let unmatched = r#"100 {"orders":2,"payments":null}"#;
    for (late, expected, rejected) in [("join", pair, 0), ("drop", unmatched, 0), ("reject", unmatched, 3)] {
        let mut test = Test::new(&OUTER.replace('}', &format!(r#", "late": "{late}"}}"#)));
        test.orders([(85, "1"), (100, "2")]);
        assert_eq!(test.advance(100), [r#"85 {"orders":1,"payments":null}"#]);
        let payment = |at, key| Input::value("3").key(key).timestamp(at);
        let mut outcome =
            test.0.topic("payments").run([payment(5, "k"), payment(95, "k"), payment(95, "l")]).unwrap();
        assert_eq!(std::mem::take(&mut outcome.rejected).len(), rejected, "{late}");
        assert_eq!([outputs(&outcome), test.advance(1000)].concat(), [expected], "{late}");
        assert_eq!(test.0.counter("late_records"), 3, "{late}");
        assert!(test.is_empty());
    }
}

#[test]
fn a_record_behind_event_time_is_not_late_if_it_cannot_have_missed_a_partner() {
    let mut test = Test::new(OUTER);
    test.orders([(85, "1")]);
    test.advance(100);
    assert!(test.payments([(96, "2")]).is_empty());
    assert_eq!(test.advance(107), [r#"96 {"orders":null,"payments":2}"#]);
    assert_eq!(test.0.counter("late_records"), 0);
}

#[test]
fn an_expired_record_behind_many_pages_is_not_a_partner() {
    let mut test = Test::new(&INNER.replace("10ms", "800ms"));
    for _ in 0..250 {
        test.0.topic("payments").run([0, 99].map(|at| Input::value("1").key("l").timestamp(at))).unwrap();
    }
    test.orders([(10, "2")]);
    test.advance(801);
    test.advance(811);
    assert!(test.payments([(500, "3")]).is_empty());
    assert_eq!(test.0.counter("late_records"), 1);
    assert!(test.advance(1301).is_empty() && test.is_empty());
}

/// A new pipeline reads old topics, one after the other.
#[test]
fn records_wait_for_event_time_however_long_that_takes() {
    let mut test = Test::new(LEFT);
    assert!(test.orders([(0, "1"), (1000, "1"), (2000, "1"), (9000, "1")]).is_empty());
    assert!(test.wait(3600).is_empty());
    assert_eq!(test.payments([(1000, "2")]), [r#"1000 {"orders":1,"payments":2}"#]);
    let unmatched = |at| format!(r#"{at} {{"orders":1,"payments":null}}"#);
    assert_eq!(test.advance(9010), [unmatched(0), unmatched(2000)]);
    assert_eq!(test.advance(9011), [unmatched(9000)]);
}

#[test]
fn the_pairs_of_a_record_with_many_partners_are_spread_over_calls() {
    let mut test = Test::new(&OUTER.replace("10ms", "10s"));
    let record = |at: i64| Input::value(at.to_string()).key("k").timestamp(at);
    test.0.topic("orders").run((0..5000).map(record)).unwrap();
    let outcome = test.0.topic("payments").run([record(1), record(2)]).unwrap();
    let of_records = outcome.outputs.iter().filter(|output| output.input < 2).count();
    assert_eq!(of_records, 1024 + 64);
    assert!(outcome.outputs.chunk_by(|a, b| a.input == b.input).all(|outputs| outputs.len() <= 1024));
    let pairs: std::collections::BTreeSet<String> = outputs(&outcome).into_iter().collect();
    assert_eq!((pairs.len(), outcome.outputs.len()), (10_000, 10_000));
    assert!(test.advance(100_000).is_empty());
    assert!(test.is_empty());
}

#[test]
fn null_keys_and_values_have_no_partner() {
    let mut test = Test::new(LEFT);
    let records = || [Input::value("1").timestamp(5), Input::null().key("k").timestamp(5), Input::null()];
    assert_eq!(
        outputs(&test.0.topic("orders").run(records()).unwrap()),
        [r#"5 {"orders":1,"payments":null}"#]
    );
    assert!(outputs(&test.0.topic("payments").run(records()).unwrap()).is_empty());
    assert_eq!(test.0.counter("ignored_records"), 5);
    assert!(test.advance(100).is_empty());
}

#[test]
fn a_key_can_have_any_number_of_waiting_records() {
    const COUNT: i64 = 2000;
    let mut test = Test::new(&LEFT.replace("10ms", "10s"));
    let order = |at: i64| Input::value(at.to_string()).key("k").timestamp(at);
    let large = Input::value(format!("\"{}\"", "x".repeat(800_000))).key("k").timestamp(COUNT);
    test.0.topic("orders").run((0..COUNT).map(order).chain([large])).unwrap();
    assert!(test.0.state("waiting")["k"].len() < 100_000);

    let written = [test.payments([(11_900, "true")]), test.advance(11_900)].concat();
    let (pairs, unmatched) = written.split_at(101);
    assert_eq!(pairs[0], r#"11900 {"orders":1900,"payments":true}"#);
    assert_eq!(unmatched.len(), 1900);
    assert_eq!(unmatched[1899], r#"1899 {"orders":1899,"payments":null}"#);
    assert!(test.advance(22_000).is_empty());
    assert!(test.is_empty());
}

#[test]
fn each_value_is_stored_once_and_records_share_pages_and_timers() {
    let mut test = Test::new(&LEFT.replace("10ms", "10s"));
    let record = |at: i64| Input::value("\"text\"").key(at.to_string()).timestamp(at);
    test.0.topic("orders").run((0..6400).map(record)).unwrap();
    let pages = test.0.state("pages");
    assert_eq!(pages.len(), 100);
    assert_eq!(test.0.topic("payments").run((0..6399).map(record)).unwrap().outputs.len(), 6399);
    let later = test.0.state("pages");
    assert!(pages.iter().all(|(id, page)| later[id] == *page));
    assert_eq!(test.0.state("waiting")["0"], "orders: 0@0.0.13+;payments: 0@0.100.15+;");
    let unmatched = test.0.advance_event_time(20_000).unwrap().outputs;
    assert_eq!(unmatched.len(), 1);
    assert!(unmatched[0].input < 20, "{} timers came before it", unmatched[0].input);
    assert!(test.is_empty());
}

#[test]
fn records_that_cannot_stand_in_json_or_in_a_store_are_rejected() {
    let mut test = Test::new(INNER);
    let inputs = [
        Input::value(b"\xff").key("k"),
        Input::value("x".repeat(900_001)).key("k"),
        Input::value("no time").key("k").timestamp(-1),
        Input::value("1").key("k"),
    ];
    let outcome = test.0.topic("orders").run(inputs).unwrap();
    assert_eq!(outcome.rejected.len(), 3);
    assert_eq!(test.payments([(0, "2")]), [r#"0 {"orders":1,"payments":2}"#]);
}

#[test]
fn values_can_have_other_names_than_their_topics() {
    let config =
        r#"{"topics": {"order": "orders", "a \"b\"": "payments"}, "within": "1s", "unmatched": "order"}"#;
    let mut test = Test::new(config);
    test.orders([(0, "1")]);
    assert_eq!(test.payments([(0, "2")]), [r#"0 {"a \"b\"":2,"order":1}"#]);
    assert!(test.0.topic("refunds").run(["1"]).unwrap_err().reason().contains("\"refunds\""));
}

#[test]
fn mistakes_in_the_configuration_are_explained() {
    let check = |config: &str, expected: &str| {
        let refused = Harness::<Join>::new(config).err().expect("the configuration is refused");
        assert!(refused.reason().contains(expected), "{refused:?}");
    };
    check(r#"{"topics": ["a"], "within": "1s"}"#, "use two topics");
    check(r#"{"topics": ["a", "a"], "within": "1s"}"#, "twice");
    check(r#"{"topics": ["a", "b"], "grace": "1s"}"#, "`within`");
    check(r#"{"topics": ["a", "b"], "by": {"a": "x", "b": "y"}}"#, "fields of one table");
    check(r#"{"topics": ["a", "b"], "as_of": "b", "unmatched": "b"}"#, "can only be \"a\"");
    check(r#"{"topics": ["a", "b"], "within": 10}"#, "write a time like");
    check(
        r#"{"topics": {"x": "a", "y": "b"}, "within": "1s", "unmatched": "a"}"#,
        "use \"x\", \"y\" or both",
    );
}

#[test]
fn all_pairs_of_a_record_have_its_headers() {
    let mut test = Test::new(INNER);
    test.0.topic("orders").run((0..2000).map(|_| Input::value("1").key("k").timestamp(1))).unwrap();
    let payment = Input::value("2").key("k").timestamp(1).header("trace", "7");
    let mut pairs = test.0.topic("payments").run([payment]).unwrap().outputs;
    pairs.extend(test.0.advance_event_time(2).unwrap().outputs);
    assert_eq!((pairs.len(), pairs[0].headers.len()), (2000, 1));
    assert!(pairs.iter().all(|pair| pair.headers == pairs[0].headers));
}

#[test]
fn tables_are_not_joined_by_keys_with_schema_ids() {
    let mut test = Test::new(r#"{"topics": ["orders", "payments"]}"#);
    let row = |key: &str| [Input::value("{}").key(key).header("millstream.row", "")];
    test.0.topic("orders").run(row("\0\0\0\0\0\0\0\x07")).unwrap();
    assert!(test.0.run(row("\0\0\0\0\x01\x0e")).unwrap_err().reason().contains("decode the keys"));
}
