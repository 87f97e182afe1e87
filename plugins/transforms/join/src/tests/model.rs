//! Compares each step of a join with a loop over a list of waiting records: pairs, unmatched records and late ones.

use millstream_sdk::testing::Input;

use super::nested_loop::{Dice, TOPICS};
use super::{Test, outputs};

#[derive(Clone, Copy)]
struct Sent {
    id: usize,
    side: usize,
    key: usize,
    at: i64,
    matched: bool,
}

#[derive(Default)]
struct Model {
    within: i64,
    grace: i64,
    /// So many of the topics are in `unmatched`.
    unmatched: usize,
    now: i64,
    waiting: Vec<Sent>,
    deleted_before: [i64; 2],
    late: u64,
}

fn output(one: &Sent, other: Option<&Sent>) -> String {
    let mut ids = [one.id.to_string(), other.map_or("null".to_owned(), |other| other.id.to_string())];
    ids.rotate_left(one.side);
    format!(r#"{} {{"orders":{},"payments":{}}}"#, one.at.max(other.unwrap_or(one).at), ids[0], ids[1])
}

impl Model {
    fn config(&self) -> String {
        let Self { within, grace, .. } = self;
        let names = &TOPICS[..self.unmatched];
        format!(
            r#"{{"topics": {TOPICS:?}, "within": "{within}ms", "grace": "{grace}ms", "unmatched": {names:?}}}"#
        )
    }

    fn waits_from(&self) -> i64 {
        self.now - self.within - self.grace
    }

    fn record(&mut self, mut new: Sent) -> Vec<String> {
        new.matched = new.at < self.waits_from().max(self.deleted_before[new.side])
            || new.at - self.within < self.deleted_before[1 - new.side];
        self.late += u64::from(new.matched);
        let mut pairs = Vec::new();
        for other in &mut self.waiting {
            if other.side != new.side && other.key == new.key && (other.at - new.at).abs() <= self.within {
                new.matched = true;
                other.matched = true;
                pairs.push(output(&new, Some(other)));
            }
        }
        // A longer wait does not move this time back.
        self.waiting.extend((new.at >= self.deleted_before[new.side]).then_some(new));
        pairs
    }

    /// Returns the unmatched records key by key, beginning with the key of the earliest one.
    fn expire(&mut self) -> Vec<String> {
        let waits_from = self.waits_from();
        let mut alone = Vec::new();
        for sent in self.waiting.extract_if(.., |sent| sent.at < waits_from) {
            self.deleted_before[sent.side] = self.deleted_before[sent.side].max(sent.at + 1);
            alone.extend((!sent.matched && sent.side < self.unmatched).then_some(sent));
        }
        let earliest = |key| alone.iter().filter(|sent| sent.key == key).map(|sent| sent.at).min();
        let mut sorted = alone.clone();
        sorted.sort_by_cached_key(|sent| (earliest(sent.key), sent.key.to_string(), sent.side));
        sorted.iter().map(|sent| output(sent, None)).collect()
    }
}

#[test]
fn each_step_has_the_outputs_of_a_loop_in_their_order() {
    for seed in 0..90 {
        let mut dice = Dice(seed);
        let within = 1 + dice.time(400);
        let mut model =
            Model { within, grace: dice.time(2) * 50, unmatched: dice.below(3), ..Model::default() };
        let mut test = Test::new(&model.config());
        let keys = [4, 30, 500][dice.below(3)];
        let disorder = [1, 100, 900][dice.below(3)];
        let mut clock = 10_000;
        for step in 0..60 {
            let side = dice.below(2);
            let count = 1 + dice.below(if step % 8 == 0 { 30 } else { 3 });
            let sent = |index| {
                clock += dice.time(12);
                Sent {
                    id: step * 100 + index,
                    side,
                    key: dice.below(keys),
                    at: clock - dice.time(disorder),
                    matched: false,
                }
            };
            let batch: Vec<Sent> = (0..count).map(sent).collect();
            let input =
                |sent: &Sent| Input::value(sent.id.to_string()).key(sent.key.to_string()).timestamp(sent.at);
            let pairs = outputs(&test.0.topic(TOPICS[side]).run(batch.iter().map(input)).unwrap());
            let expected: Vec<String> = batch.into_iter().flat_map(|sent| model.record(sent)).collect();
            assert_eq!(
                (pairs, test.0.counter("late_records")),
                (expected, model.late),
                "seed {seed}, step {step}"
            );
            model.now = model.now.max(clock - dice.time(3) * 40);
            assert_eq!(test.advance(model.now), model.expire(), "seed {seed}, step {step}");
            if dice.below(6) == 0 {
                test = Test(test.0.upgrade(&model.config()).unwrap());
            }
        }
        // A flush goes no further.
        model.now = clock + within + model.grace + 1;
        assert_eq!(test.advance(model.now), model.expire(), "seed {seed}");
        assert!(test.is_empty(), "seed {seed}");
    }
}

#[test]
fn a_backlog_of_many_pages_writes_its_unmatched_records_in_the_order_of_their_times() {
    let mut dice = Dice(1);
    let mut model = Model { within: 100, ..Model::default() };
    let mut test = Test::new(&model.config());
    for id in 0..400 {
        let sent =
            Sent { id, side: id % 2, key: dice.below(300), at: 1000 + dice.time(1000), matched: false };
        let input = Input::value(id.to_string()).key(sent.key.to_string()).timestamp(sent.at);
        assert_eq!(outputs(&test.0.topic(TOPICS[sent.side]).run([input]).unwrap()), model.record(sent));
    }
    // All settings change while the records wait.
    let mut model = Model { within: 300, grace: 50, unmatched: 2, ..model };
    let mut test = Test(test.0.upgrade(&model.config()).unwrap());
    for now in [1360, 1361, 2200, 2351] {
        model.now = now;
        assert_eq!(test.advance(now), model.expire(), "at {now}");
    }
    assert!(test.is_empty());
}

/// Records share pages, of which only a part has expired when the settings change.
#[test]
fn changed_settings_apply_to_exactly_the_records_that_still_wait() {
    for seed in 0..40 {
        let mut dice = Dice(seed);
        let mut model = Model { within: 100, ..Model::default() };
        let mut test = Test::new(&model.config());
        for step in 0..60 {
            let side = dice.below(2);
            let count = if step == 0 || dice.below(2) == 0 { 1 + dice.below(12) } else { 0 };
            let from = model.now.max(10_000) - dice.time(300);
            let sent = |index| {
                let at = from + 4 * index as i64 + dice.time(3);
                Sent { id: step * 100 + index, side, key: dice.below(20), at, matched: false }
            };
            let batch: Vec<Sent> = (0..count).map(sent).collect();
            let input =
                |sent: &Sent| Input::value(sent.id.to_string()).key(sent.key.to_string()).timestamp(sent.at);
            let mut written = outputs(&test.0.topic(TOPICS[side]).run(batch.iter().map(input)).unwrap());
            let mut expected: Vec<String> = batch.into_iter().flat_map(|sent| model.record(sent)).collect();
            model.now = model.now.max(10_000) + dice.time(30);
            written.extend(test.advance(model.now));
            expected.extend(model.expire());
            written.sort_unstable();
            expected.sort_unstable();
            let late = test.0.counter("late_records");
            assert_eq!((written, late), (expected, model.late), "seed {seed}, step {step}");
            if dice.below(5) == 0 {
                model.within += dice.time(1) * 20;
                model.grace += dice.time(1) * 20;
                model.unmatched = dice.below(3);
                test = Test(test.0.upgrade(&model.config()).unwrap());
            }
        }
        model.now += 10_000;
        assert_eq!(test.advance(model.now).len(), model.expire().len(), "seed {seed}");
        assert!(test.is_empty(), "seed {seed}");
    }
}
