//! The tracker, with readings that a test writes.

use super::*;

const WALL_MS: i64 = 1_800_000_000_000;

/// Stages in a row. Each reads one topic with two partitions.
struct Row {
    flow: Flow,
    readings: Readings,
    tracker: Tracker,
    settings: StageTime,
    seconds: u64,
}

impl Row {
    fn new(timings: &[Timing]) -> Self {
        let stage = |(at, timing): (usize, &Timing)| FlowStage {
            pipeline: "p".to_owned(),
            name: format!("s{at}"),
            group: format!("p.s{at}"),
            inputs: vec![FlowInput {
                topic: format!("t{at}").into(),
                writers: at.checked_sub(1).into_iter().collect(),
                has_source: false,
            }],
            timing: *timing,
            delay_ms: 0,
            wait_ms: 0,
            is_paused: false,
            is_transactional: true,
            awaits_producers: false,
        };
        let flow = Flow { stages: timings.iter().enumerate().map(stage).collect() };
        let readings = vec![vec![vec![Reading::default(); 2]]; timings.len()];
        Self { flow, readings, tracker: Tracker::default(), settings: StageTime::default(), seconds: 0 }
    }

    fn at(&mut self, stage: usize, partition: usize) -> &mut Reading {
        &mut self.readings[stage][0][partition]
    }

    /// Lets a stage read one more record of a partition, and all before it.
    fn process(&mut self, stage: usize, partition: usize, basis: Basis, clock: i64) -> &mut TimeNote {
        let reading = self.at(stage, partition);
        reading.end += 1;
        reading.committed = Some(reading.end);
        reading.note.insert(TimeNote { basis, clock: Some(clock), ..TimeNote::default() })
    }

    /// Reads once a second, and returns the event time.
    fn after(&mut self, seconds: u64) -> Option<i64> {
        for _ in 0..seconds {
            self.seconds += 1;
            let wall_ms = WALL_MS + i64::try_from(self.seconds).unwrap() * 1000;
            let now = Now { monotonic: Duration::from_secs(self.seconds), wall_ms };
            self.tracker.read(&self.flow, &self.readings, &self.settings, now);
        }
        self.tracker.time
    }

    fn held_by(&self) -> &str {
        self.tracker.held_by.as_deref().unwrap_or_default()
    }
}

#[test]
fn the_last_records_of_idle_inputs_pass_if_they_wait_only_for_their_order() {
    for (waits_only_for_order, latest, expected) in
        [(true, WALL_MS, WALL_MS + 1), (false, WALL_MS, 900), (true, 5000, 5001), (true, i64::MAX, 901)]
    {
        let mut row = Row::new(&[Timing::Keeps]);
        row.settings.waits_only_for_order = waits_only_for_order;
        row.process(0, 0, Basis::Kept, 900).latest = Some(latest);
        assert_eq!(row.after(5), None);
        assert_eq!(row.after(40), Some(expected));
    }
}

#[test]
fn the_slowest_origin_counts_when_its_records_have_arrived() {
    let mut row = Row::new(&[Timing::Keeps; 2]);
    row.process(0, 0, Basis::Kept, 900);
    assert_eq!((row.after(1), row.held_by()), (None, "t0-1"));
    row.process(0, 1, Basis::Kept, 100);
    row.at(1, 1).end = 5;
    assert_eq!((row.after(3), row.held_by()), (None, "t1-1, in which p/s1 lags"));
    row.process(0, 1, Basis::Kept, 200);
    row.at(1, 1).end = 9;
    assert_eq!(row.after(100), None, "a stage that lags is not idle");
    row.at(1, 1).committed = Some(5);
    assert_eq!(row.after(1), Some(100));
    row.at(1, 1).committed = Some(9);
    assert_eq!(row.after(1), Some(900), "both origins are idle");
}

#[test]
fn only_an_origin_that_is_read_and_quiet_is_idle() {
    let mut row = Row::new(&[Timing::Keeps; 2]);
    row.process(0, 0, Basis::Kept, 900);
    row.process(0, 1, Basis::Kept, 100);
    row.flow.stages[0].is_paused = true;
    assert_eq!((row.after(100), row.held_by()), (Some(100), "stage p/s0, which is paused"));
    row.flow.stages[0].is_paused = false;
    // A transaction is open.
    row.at(0, 1).end += 1;
    assert_eq!(row.after(100), Some(100));
    row.process(0, 1, Basis::Kept, 150);
    assert_eq!((row.after(30), row.after(1)), (Some(150), Some(900)));
    // The first partition that wakes up does not run ahead of the other one.
    row.process(0, 0, Basis::Kept, 5000);
    assert!(row.after(20) <= Some(900));
    row.process(0, 1, Basis::Kept, 1000);
    assert_eq!(row.after(1), Some(1000));
}

#[test]
fn time_goes_on_without_records_only_if_they_carried_the_present_time() {
    let mut row = Row::new(&[Timing::Keeps]);
    row.process(0, 0, Basis::Kept, WALL_MS - 2000).live = Some(-2000);
    assert_eq!(row.after(100), Some(WALL_MS + 100_000 - 30_000 - 2000));
    let mut row = Row::new(&[Timing::Keeps]);
    row.process(0, 0, Basis::Kept, WALL_MS - 2000);
    assert_eq!((row.after(100), row.held_by()), (Some(WALL_MS - 2000), ""));
}

#[test]
fn a_mixed_partition_has_a_clock_only_for_producers_that_write_to_it() {
    let mut row = Row::new(&[Timing::Keeps; 2]);
    row.process(0, 0, Basis::Kept, 100);
    // The records of a fast clock follow each other there.
    row.process(1, 0, Basis::Kept, 9000);
    assert_eq!(row.after(100), Some(100));
    row.process(1, 0, Basis::Kept, 9500);
    assert_eq!(row.after(100), Some(9500));
}

#[test]
fn a_plugin_must_show_that_it_keeps_timestamps() {
    let mut row = Row::new(&[Timing::Unknown, Timing::Keeps]);
    // It has rejected the first lines, whose timestamps are those of their producer.
    row.process(0, 0, Basis::Input, WALL_MS);
    row.process(0, 1, Basis::Input, WALL_MS);
    assert_eq!(row.after(1), None);
    row.process(0, 0, Basis::Set, 300);
    assert_eq!(row.after(1), None);
    row.process(0, 1, Basis::Set, 200);
    assert_eq!(row.after(1), Some(200));
}

#[test]
fn a_time_that_a_later_stage_sets_waits_for_all_that_the_origins_had() {
    let mut row = Row::new(&[Timing::Keeps, Timing::Sets]);
    row.process(0, 0, Basis::Kept, WALL_MS);
    row.at(0, 1).end = 7;
    row.process(1, 0, Basis::Set, 500);
    row.process(1, 1, Basis::Set, 400);
    assert_eq!(row.after(5), None);
    row.at(0, 1).committed = Some(7);
    row.at(1, 0).end += 3;
    assert_eq!(row.after(1), None);
    row.process(1, 0, Basis::Set, 500);
    assert_eq!(row.after(1), Some(400));
}

#[test]
fn timers_upstream_hold_time_back() {
    let mut row = Row::new(&[Timing::Keeps; 2]);
    row.flow.stages[0].delay_ms = 50;
    row.process(0, 0, Basis::Kept, 900).timer = Some(600);
    row.process(0, 1, Basis::Kept, 800);
    assert_eq!(row.after(1), Some(549));
    row.process(0, 0, Basis::Kept, 900).delay = Some(70);
    assert_eq!(row.after(1), Some(730));
}

#[test]
fn a_long_backlog_keeps_few_cuts_and_moves_in_steps() {
    let mut row = Row::new(&[Timing::Keeps; 2]);
    for time in 1..=5000 {
        row.process(0, 0, Basis::Kept, time);
        row.process(0, 1, Basis::Kept, time);
        row.at(1, 0).end = time;
        row.after(1);
    }
    row.at(1, 0).committed = Some(4500);
    assert!(row.after(1).is_some_and(|time| (4400..=4500).contains(&time)));
}

#[test]
fn readings_can_wait_while_nothing_changes_but_not_beyond_the_idle_time() {
    let mut row = Row::new(&[Timing::Keeps]);
    let patience = |row: &mut Row, seconds| {
        row.after(seconds);
        row.tracker.patience(IDLE).as_secs()
    };
    assert_eq!([1, 10, 18, 2].map(|seconds| patience(&mut row, seconds)), [0, 5, 2, 15]);
    row.process(0, 0, Basis::Kept, 1);
    assert_eq!([1, 4].map(|seconds| patience(&mut row, seconds)), [0, 2]);
    row.tracker.miss("no answer".to_owned(), Duration::ZERO);
    assert_eq!(patience(&mut row, 0), 0);
}

#[test]
fn a_fault_stops_the_time_and_no_partition_is_idle_after_it() {
    let mut row = Row::new(&[Timing::Keeps]);
    row.process(0, 0, Basis::Kept, 900);
    row.process(0, 1, Basis::Kept, 100);
    assert_eq!(row.after(29), Some(100));
    row.tracker.hold("a fault".to_owned(), Duration::from_secs(29));
    assert_eq!((row.after(30), row.after(1)), (Some(100), Some(900)));
}

#[test]
fn the_first_producer_after_failed_readings_closes_no_window() {
    let mut row = Row::new(&[Timing::Keeps]);
    row.tracker.miss("no answer".to_owned(), Duration::ZERO);
    row.tracker.miss("no answer".to_owned(), Duration::from_secs(5));
    row.seconds = 9;
    row.process(0, 0, Basis::Kept, 900);
    row.process(0, 1, Basis::Kept, 900);
    assert_eq!((row.after(20), row.after(1)), (None, Some(900)));
}
