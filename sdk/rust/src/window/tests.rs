//! Tests of windows.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::prelude::*;
use crate::testing::{Harness, Input};
use crate::window::{Window, Windows};

/// Counts records in the windows that its configuration names. Emits changes with a `~`, and closed windows without.
struct Counts(Windows<u64>);

impl Transform for Counts {
    type Config = String;

    fn new(config: String) -> Result<Self> {
        let ms = Duration::from_millis;
        let windows = match config.as_str() {
            "tumbling" => Windows::tumbling(ms(10)),
            "grace" => Windows::tumbling(ms(10)).grace(ms(5)),
            "hopping" => Windows::hopping(ms(10), ms(5)),
            "sessions" => Windows::sessions(ms(10), |a, b| a + b),
            "long" => Windows::tumbling(ms(50)),
            "odd" => Windows::tumbling(ms(7)),
            "patient" => Windows::tumbling(ms(10)).grace(ms(1_000_000)),
            "patient sessions" => Windows::sessions(ms(10), |a, b| a + b).grace(ms(1_000_000)),
            "long sessions" => Windows::sessions(ms(50), |a, b| a + b),
            "counted" => Windows::tumbling(ms(10)).count_late(),
            "empty" => Windows::tumbling(ms(0)),
            _ => Windows::hopping(ms(5), ms(10)),
        };
        windows.open("windows").map(Self)
    }

    fn record(&mut self, record: Record, out: &mut Output) -> Result<()> {
        let mut emit = |prefix: &str, windows: Vec<Window<u64>>| {
            windows.into_iter().try_for_each(|window| {
                let text = format!("{prefix}{}-{}:{}", window.start, window.end, window.value);
                out.record(&record).value(text).emit()
            })
        };
        emit("", self.0.closed(&record)?)?;
        if record.timer().is_some() {
            return Ok(());
        }
        emit("~", self.0.update(record.key(), record.timestamp(), |count| count.unwrap_or(0) + 1)?)
    }
}

/// Writes the state of format 0: each record's value is all windows of its key.
struct FormatZero(State<Vec<Window<u64>>>, Timers);

impl Transform for FormatZero {
    type Config = NoConfig;

    fn new(_: NoConfig) -> Result<Self> {
        Ok(Self(State::open("windows")?, Timers::open()?))
    }

    fn record(&mut self, record: Record, _: &mut Output) -> Result<()> {
        let windows: Vec<Window<u64>> = serde_json::from_slice(record.bytes()?)?;
        for window in &windows {
            self.1.set(Clock::Event, record.key(), window.end)?;
        }
        self.0.put(record.key(), windows)
    }
}

/// Returns a harness whose keys have these windows in format 0.
fn upgraded(keys: impl IntoIterator<Item = String>, windows: &str, config: &str) -> Harness<Counts> {
    let mut old = Harness::<FormatZero>::new("null").unwrap();
    old.run(keys.into_iter().map(|key| Input::value(windows).key(key))).unwrap();
    old.upgrade(&format!("{config:?}")).unwrap()
}

fn changed(harness: Harness<Counts>, config: &str) -> Harness<Counts> {
    harness.upgrade(&format!("{config:?}")).unwrap()
}

/// Returns the windows that a record of another key closes.
fn closed_at(harness: &mut Harness<Counts>, time: i64) -> Vec<String> {
    let outcome = harness.run([Input::null().key("clock").timestamp(time)]).unwrap();
    let outputs = outcome.outputs.iter().filter(|output| output.key_text() != "clock");
    outputs.map(crate::testing::Emitted::text).collect()
}

fn harness(config: &str) -> Harness<Counts> {
    Harness::new(&format!("{config:?}")).unwrap()
}

/// Runs a batch of records with these times, and compares the outputs.
#[track_caller]
fn check(harness: &mut Harness<Counts>, times: &[i64], expected: &str) {
    let outcome = harness.run(times.iter().map(|time| Input::null().key("a").timestamp(*time))).unwrap();
    let outputs: Vec<String> = outcome.outputs.iter().map(crate::testing::Emitted::text).collect();
    let rejected = outcome.rejected.iter().map(|rejected| format!("{}!", rejected.input));
    assert_eq!(outputs.into_iter().chain(rejected).collect::<Vec<_>>().join(" "), expected);
}

#[test]
fn tumbling_windows_follow_each_other() {
    let mut harness = harness("tumbling");
    check(&mut harness, &[0, 9, 3], "~0-10:1 ~0-10:2 ~0-10:3");
    check(&mut harness, &[10, 8], "~10-20:1 ~0-10:4 0-10:4");
    assert_eq!(harness.state("windows")["a ..20"], r#"[{"start":10,"end":20,"value":1}]"#);
    check(&mut harness, &[9, 11], "~10-20:2 0!");
    check(&mut harness, &[40], "~40-50:1 10-20:2");
    check(&mut harness, &[100, 110], "~100-110:1 ~110-120:1 40-50:1 100-110:1");
}

#[test]
fn grace_keeps_windows_open() {
    let mut harness = harness("grace");
    check(&mut harness, &[0, 14], "~0-10:1 ~10-20:1");
    check(&mut harness, &[9], "~0-10:2");
    check(&mut harness, &[15], "~10-20:2 0-10:2");
    check(&mut harness, &[9], "0!");
}

#[test]
fn hopping_windows_overlap() {
    let mut harness = harness("hopping");
    check(&mut harness, &[2, 7], "~0-10:1 ~0-10:2 ~5-15:1");
    check(&mut harness, &[11], "~5-15:2 ~10-20:1 0-10:2");
    // One of its two windows is closed.
    check(&mut harness, &[8], "~5-15:3");
    assert_eq!(harness.counter("late_records"), 1);
}

#[test]
fn sessions_grow_and_are_joined() {
    let mut harness = harness("sessions");
    check(&mut harness, &[0, 15, 7], "~0-10:1 ~15-25:1 ~0-25:3");
    check(&mut harness, &[24], "~0-34:4");
    check(&mut harness, &[34], "~34-44:1 0-34:4");
    check(&mut harness, &[23], "0!");
    // It would have been a part of the closed session.
    check(&mut harness, &[25], "0!");
    check(&mut harness, &[60], "~60-70:1 34-44:1");
    // It ends in the gap of the open session, so it joins it.
    check(&mut harness, &[51], "~51-70:2");
    assert_eq!((harness.state("windows").len(), harness.counter("late_records")), (1, 2));
}

#[test]
fn late_records_can_be_counted() {
    let mut harness = harness("counted");
    check(&mut harness, &[20], "~20-30:1");
    check(&mut harness, &[1, 2], "");
    assert_eq!(harness.counter("late_records"), 2);
}

#[test]
fn useless_windows_are_refused() {
    for (config, expected) in [("empty", "at least a millisecond"), ("gaps", "shorter `every`")] {
        let error = Harness::<Counts>::new(&format!("{config:?}")).err().unwrap();
        assert!(error.reason().contains(expected), "{error:?}");
    }
}

#[test]
fn the_windows_of_a_batch_are_read_together() {
    let mut harness = harness("patient");
    check(&mut harness, &[0], "~0-10:1");
    harness.state_calls();
    harness
        .run((0..90).map(|index| Input::null().key(format!("{}", index % 3)).timestamp(index * 7)))
        .unwrap();
    // The settings and the windows.
    assert_eq!(harness.state_calls(), (2, 2));
}

#[test]
fn a_key_can_have_very_many_open_windows() {
    for config in ["patient", "patient sessions"] {
        let mut harness = harness(config);
        // Pairs of records, in no order, of which some join sessions.
        let times: Vec<i64> = (0..20_000)
            .map(|index| index * 7919 % 20_000)
            .map(|at| at / 2 * 23 + at % 2 * (at % 17))
            .collect();
        for batch in times.chunks(5000) {
            let outcome =
                harness.run(batch.iter().map(|time| Input::null().key("a").timestamp(*time))).unwrap();
            assert_eq!(outcome.rejected, []);
        }
        let values =
            harness.state("windows").into_values().chain(harness.state("windows.pages").into_values());
        assert!(values.map(|value| value.len()).max() < Some(1000), "{config}");

        let mut sorted = times;
        sorted.sort_unstable();
        let show = |times: &[i64], start: i64, end: i64| format!("{start}-{end}:{}", times.len());
        let expected: Vec<String> = if config == "patient" {
            let windows = sorted.chunk_by(|a, b| a / 10 == b / 10);
            windows.map(|times| show(times, times[0] / 10 * 10, times[0] / 10 * 10 + 10)).collect()
        } else {
            let sessions = sorted.chunk_by(|a, b| b - a < 10);
            sessions.map(|times| show(times, times[0], times[times.len() - 1] + 10)).collect()
        };
        assert_eq!(closed_at(&mut harness, 9_000_000), expected, "{config}");
        assert_eq!((harness.state("windows").len(), harness.state("windows.pages")), (1, BTreeMap::new()));
    }
}

#[test]
fn windows_of_format_0_go_on() {
    let windows = r#"[{"start":0,"end":10,"value":4},{"start":20,"end":30,"value":2}]"#;
    for (config, first) in [("tumbling", "~20-30:3 0-10:4"), ("sessions", "~20-30:3 0-10:4")] {
        let mut harness = upgraded(["a".to_owned()], windows, config);
        check(&mut harness, &[20], first);
        assert_eq!(closed_at(&mut harness, 30), ["20-30:3"]);
        let refused = harness.upgrade::<FormatZero>("null").err().unwrap();
        assert!(refused.reason().contains("has values of format 1"), "{refused:?}");

        // More keys than one call reviews.
        let mut harness = upgraded((0..5000).map(|key| key.to_string()), windows, config);
        let closed = closed_at(&mut harness, 30);
        let count = |window: &str| closed.iter().filter(|closed| *closed == window).count();
        assert_eq!((count("0-10:4"), count("20-30:2"), closed.len()), (5000, 5000, 10_000));
    }
    let error = upgraded(["a".to_owned()], windows, "long").run([Input::null().key("b")]).err().unwrap();
    assert!(error.reason().contains("the window from 0 to 10 with other settings"), "{error:?}");
}

#[test]
fn a_longer_grace_opens_no_closed_window() {
    let mut harness = harness("tumbling");
    check(&mut harness, &[1, 2, 12], "~0-10:1 ~0-10:2 ~10-20:1 0-10:2");
    let mut harness = changed(harness, "grace");
    check(&mut harness, &[3, 24], "~20-30:1 0!");
    check(&mut harness, &[13, 25], "~10-20:2 ~20-30:2 10-20:2");
}

#[test]
fn a_shorter_grace_closes_open_windows() {
    for (before, after) in [("patient", "tumbling"), ("patient sessions", "sessions")] {
        let mut harness = harness(before);
        check(&mut harness, &[0, 20, 40], "~0-10:1 ~20-30:1 ~40-50:1");
        let mut harness = changed(harness, after);
        assert_eq!(closed_at(&mut harness, 41), ["0-10:1", "20-30:1"]);
        assert_eq!(closed_at(&mut harness, 9_000_000), ["40-50:1"]);
    }
}

#[test]
fn old_windows_go_on_until_new_ones_are_whole() {
    let mut harness = harness("tumbling");
    check(&mut harness, &[1, 12], "~0-10:1 ~10-20:1 0-10:1");
    let mut harness = changed(harness, "long");
    check(&mut harness, &[13, 45, 50, 70], "~10-20:2 ~40-50:1 ~50-100:1 ~50-100:2 10-20:2 40-50:1");
    let mut harness = changed(harness, "odd");
    // The last old window ends where the first new one begins, also if the change is undone then.
    check(&mut harness, &[99, 103], "~50-100:3 ~100-105:1 50-100:3");
    let mut harness = changed(harness, "long");
    check(&mut harness, &[104, 105], "~100-105:2 ~105-112:1 100-105:2");
    check(&mut harness, &[149, 150], "~147-150:1 ~150-200:1 105-112:1 147-150:1");
}

#[test]
fn a_change_that_has_not_taken_effect_can_be_undone() {
    let mut harness = harness("tumbling");
    check(&mut harness, &[1], "~0-10:1");
    let mut harness = changed(harness, "long");
    check(&mut harness, &[2], "~0-10:2");
    check(&mut changed(harness, "tumbling"), &[55], "~50-60:1 0-10:2");
}

#[test]
fn sessions_and_other_windows_follow_each_other() {
    let mut harness = harness("tumbling");
    check(&mut harness, &[1], "~0-10:1");
    let mut harness = changed(harness, "sessions");
    check(&mut harness, &[9, 11], "~0-10:2 ~11-21:1 0-10:2");
    let mut harness = changed(harness, "long sessions");
    check(&mut harness, &[12], "~11-62:2");
    let mut harness = changed(harness, "tumbling");
    check(&mut harness, &[61, 70], "~11-70:3 ~70-80:1 11-70:3");
}
