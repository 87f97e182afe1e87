//! Compares the join of seeded records with a nested loop over them.

use millstream_sdk::testing::Input;

use super::{Test, outputs};

pub(super) const TOPICS: [&str; 2] = ["orders", "payments"];

pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    pub(super) fn time(&mut self, max: usize) -> i64 {
        self.below(max + 1) as i64
    }
}

#[derive(Clone, Copy)]
struct Sent {
    id: usize,
    side: usize,
    key: usize,
    at: i64,
}

/// A partition that a producer has written, and its clock.
struct Origin {
    unread: Vec<Sent>,
    clock: Option<i64>,
}

#[test]
fn any_order_of_reading_gives_the_result_of_a_nested_loop() {
    for seed in 0..100 {
        let mut dice = Dice(seed);
        let (within, grace) = (1 + dice.time(50), dice.below(3) * 10);
        // Each tenth case has one key with so many pairs that timers write most of them.
        let (keys, count, step) = if seed % 10 == 0 { (1, 200, 1) } else { (1 + dice.below(8), 40, 30) };
        let mut origins = Vec::new();
        for number in 0..2 + dice.below(4) {
            let mut clock = 1000;
            let sent = |index| {
                clock += dice.time(step);
                let (key, at) = (dice.below(keys), clock - dice.time(grace));
                Sent { id: number * count + index, side: number % 2, key, at }
            };
            origins.push(Origin { unread: (0..count).map(sent).collect(), clock: None });
        }
        let all: Vec<Sent> = origins.iter().flat_map(|origin| origin.unread.clone()).collect();
        let config = format!(
            r#"{{"topics": {TOPICS:?}, "within": "{within}ms", "grace": "{grace}ms", "unmatched": {TOPICS:?}}}"#
        );
        let mut written = joined(&config, origins, &mut dice);
        let mut expected = nested_loop(&all, within);
        written.sort_unstable();
        expected.sort_unstable();
        assert!(written == expected, "seed {seed}: {} outputs, not {}", written.len(), expected.len());
    }
}

/// Reads the origins in any order. Event time is the minimum of their clocks, and often lags.
fn joined(config: &str, mut origins: Vec<Origin>, dice: &mut Dice) -> Vec<String> {
    let mut test = Test::new(config);
    let mut written = Vec::new();
    while origins.iter().any(|origin| !origin.unread.is_empty()) {
        let number = dice.below(origins.len());
        let origin = &mut origins[number];
        let count = dice.below(origin.unread.len() + 1);
        let batch: Vec<Sent> = origin.unread.drain(..count).collect();
        origin.clock = origin.clock.max(batch.iter().map(|sent| sent.at).max());
        let input =
            |sent: &Sent| Input::value(sent.id.to_string()).key(sent.key.to_string()).timestamp(sent.at);
        written.extend(outputs(&test.0.topic(TOPICS[number % 2]).run(batch.iter().map(input)).unwrap()));
        if let Some(time) = origins.iter().map(|origin| origin.clock).min().flatten()
            && dice.below(3) > 0
        {
            written.extend(test.advance(time));
        }
        if dice.below(5) == 0 {
            test = Test(test.0.upgrade(config).unwrap());
        }
    }
    written.extend(test.advance(1_000_000));
    assert_eq!(test.0.counter("late_records"), 0);
    assert!(test.is_empty());
    written
}

fn nested_loop(all: &[Sent], within: i64) -> Vec<String> {
    let mut outputs = Vec::new();
    for one in all {
        let belongs = |other: &&Sent| {
            other.side != one.side && other.key == one.key && (other.at - one.at).abs() <= within
        };
        let partners: Vec<&Sent> = all.iter().filter(belongs).collect();
        let Sent { id, at, .. } = one;
        match (one.side, partners.is_empty()) {
            (0, true) => outputs.push(format!(r#"{at} {{"orders":{id},"payments":null}}"#)),
            (_, true) => outputs.push(format!(r#"{at} {{"orders":null,"payments":{id}}}"#)),
            (0, false) => {
                outputs.extend(partners.iter().map(|other| {
                    format!(r#"{} {{"orders":{id},"payments":{}}}"#, other.at.max(*at), other.id)
                }))
            }
            (_, false) => {}
        }
    }
    outputs
}
