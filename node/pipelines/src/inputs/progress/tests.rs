//! Tests of the marks and the losses of a group.

use super::*;

const DAY: i64 = 86_400_000;

fn input(retention: Retention) -> Input {
    let needs_deletes = retention.tombstones_ms.is_some();
    let key = ("group".to_owned(), "in".to_owned());
    Input {
        key,
        source: "in".to_owned(),
        source_id: Uuid::nil(),
        retention,
        needs_deletes,
        needs_versions: false,
        ignores_deletes: false,
        is_table: needs_deletes,
        keepers: Vec::new(),
    }
}

fn table(tombstones_ms: i64, hold_ms: i64) -> Input {
    input(Retention { tombstones_ms: Some(tombstones_ms), hold_ms, ..Retention::default() })
}

fn at(start: i64, committed: impl Into<Option<i64>>, end: i64) -> [Bounds; 1] {
    [Bounds { start, end, committed: committed.into() }]
}

/// Returns the progress of a group that has read 2 of 2 records at the time 0.
fn caught_up(input: &Input) -> Progress {
    let mut progress = Progress::of(input, None);
    progress.observe(0, &at(0, 2, 2), input, Halted::Nowhere);
    progress
}

fn stops_at_gap(progress: &Progress, input: &Input, now_ms: i64, offset: i64) -> bool {
    let mut progress = progress.clone();
    progress.note_skipped(now_ms, 0, &Skipped::Gaps(offset..offset + 1), input);
    progress.loss.may_lack_deletes
}

#[test]
fn a_gap_stops_a_reader_only_after_tombstones_can_have_expired() {
    let input = table(DAY, 30 * DAY);
    let mut progress = caught_up(&input);
    for day in 1..40 {
        progress.observe(day * DAY, &at(0, 2, 9), &input, Halted::Everywhere);
    }
    assert_eq!(progress.passed.offsets, [2], "the brokers keep the tombstones from here on");
    assert!(!stops_at_gap(&progress, &input, 31 * DAY - 1, 2));
    assert!(stops_at_gap(&progress, &input, 31 * DAY, 2));
    assert!(!stops_at_gap(&progress, &input, 99 * DAY, 1), "it has read this offset");
}

#[test]
fn the_time_without_lag_does_not_count() {
    let input = table(DAY, 0);
    let mut progress = caught_up(&input);
    progress.observe(100 * DAY, &at(0, 2, 2), &input, Halted::Everywhere);
    assert!(!stops_at_gap(&progress, &input, 101 * DAY - 1, 2));
}

#[test]
fn a_reader_that_always_lags_a_little_never_stops() {
    let input = table(DAY, 0);
    let mut progress = caught_up(&input);
    for hour in 1..100 {
        progress.observe(hour * DAY / 24, &at(0, hour * 10, hour * 10 + 5), &input, Halted::Nowhere);
        assert!(!stops_at_gap(&progress, &input, hour * DAY / 24, hour * 10));
    }
}

#[test]
fn the_shortest_retention_of_a_pause_counts() {
    let input = table(DAY, 30 * DAY);
    let mut lowered = caught_up(&input);
    lowered.observe(1000, &at(0, 2, 9), &table(0, 0), Halted::Everywhere);
    lowered.observe(2000, &at(0, 2, 9), &input, Halted::Everywhere);
    assert!(stops_at_gap(&lowered, &input, 2000, 2));

    let mut deleted = caught_up(&input);
    deleted.release(Some(DAY));
    assert!(!deleted.holds_tombstones());
    deleted.observe(2 * DAY, &at(0, 2, 9), &input, Halted::Nowhere);
    assert!(deleted.holds_tombstones() && stops_at_gap(&deleted, &input, 2 * DAY, 2));
}

#[test]
fn a_new_reader_has_time_to_load_the_gaps_that_it_finds() {
    let input = table(0, 0);
    let mut progress = Progress::of(&input, None);
    progress.observe(0, &at(0, None, 9), &input, Halted::WithoutCommit);
    progress.observe(DAY, &at(0, None, 9), &input, Halted::Everywhere);
    assert!(!stops_at_gap(&progress, &input, DAY + LOAD_TIME_MIN_MS - 1, 3));
    assert!(stops_at_gap(&progress, &input, DAY + LOAD_TIME_MIN_MS, 3));
    assert!(stops_at_gap(&progress, &input, DAY + 1, 9), "this one was written later");
}

#[test]
fn a_lost_offset_counts_once_and_stays_until_it_is_acknowledged() {
    let input = input(Retention { records_ms: Some(DAY), ..Retention::default() });
    let mut progress = caught_up(&input);
    progress.observe(1, &at(102, 2, 900), &input, Halted::Nowhere);
    assert_eq!(progress.loss.records, 0, "a task may have fetched them");
    progress.observe(2, &at(102, 2, 900), &input, Halted::Everywhere);
    progress.note_skipped(3, 0, &Skipped::Deleted(2..302), &input);
    progress.observe(DAY, &at(302, 900, 900), &input, Halted::Nowhere);
    assert_eq!((progress.loss.records, progress.loss.may_lack_deletes), (300, false));
    progress.acknowledge(DAY, &at(302, 900, 900), &input);
    progress.note_skipped(DAY, 0, &Skipped::Deleted(2..302), &input);
    assert_eq!(progress.loss.records, 0);
}

#[test]
fn a_partition_without_a_commit_loses_only_records_since_the_group_began() {
    let input = table(DAY, 0);
    let mut progress = Progress::of(&input, None);
    progress.observe(0, &at(50, None, 50), &input, Halted::WithoutCommit);
    assert_eq!(progress.loss.records, 0);
    progress.observe(1, &at(70, None, 90), &input, Halted::WithoutCommit);
    assert_eq!((progress.loss.records, progress.loss.may_lack_deletes), (20, false));
}

#[test]
fn a_copy_that_goes_back_still_needs_its_unread_tombstones() {
    let input = table(DAY, 0);
    let mut progress = caught_up(&input);
    assert_eq!(progress.unread_deletes(9 * DAY, &at(0, 2, 2)), UnreadDeletes::None);
    assert_eq!(progress.unread_deletes(DAY - 1, &at(0, 2, 9)), UnreadDeletes::Kept);
    assert_eq!(progress.unread_deletes(DAY, &at(0, 2, 9)), UnreadDeletes::MayHaveExpired);
    let shorter = Retention { tombstones_ms: Some(DAY / 2), ..Retention::default() };
    assert_eq!(progress.unheld_expiry_ms(&at(0, 2, 2), &shorter), None);
    assert_eq!(progress.unheld_expiry_ms(&at(0, 2, 9), &shorter), Some(DAY / 2));
    progress.observe(DAY / 2, &at(0, 0, 9), &input, Halted::Everywhere);
    progress.observe(DAY, &at(0, 0, 9), &input, Halted::Everywhere);
    assert!(stops_at_gap(&progress, &input, DAY, 2));
}

#[test]
fn a_stage_that_now_reads_events_holds_no_tombstone_and_runs() {
    let input = table(0, 0);
    let mut progress = caught_up(&input);
    progress.note_skipped(DAY, 0, &Skipped::Gaps(2..3), &input);
    let events = Input { needs_deletes: false, ignores_deletes: true, ..input };
    progress.observe(DAY, &at(0, 2, 9), &events, Halted::Everywhere);
    assert_eq!((progress.holds_tombstones(), progress.loss.may_lack_deletes), (false, false));
}

#[test]
fn an_acknowledged_gap_stops_no_reader() {
    let input = table(0, 0);
    let mut progress = caught_up(&input);
    progress.note_skipped(DAY, 0, &Skipped::Gaps(2..3), &input);
    assert_eq!((progress.loss.records, progress.loss.may_lack_deletes), (1, true));
    progress.acknowledge(DAY, &at(0, 2, 9), &input);
    assert!(!stops_at_gap(&progress, &input, DAY + 5000, 2));
}

/// Returns the progress of a group that begins to load 9 records at the time 0.
fn loading(input: &Input) -> Progress {
    let mut progress = Progress::of(input, None);
    progress.observe(0, &at(0, None, 9), input, Halted::WithoutCommit);
    progress
}

#[test]
fn an_old_gap_in_the_same_fetch_hides_no_new_one() {
    let input = table(1000, 0);
    let mut progress = loading(&input);
    progress.note_skipped(1000, 0, &Skipped::Gaps(3..9), &input);
    assert!(!progress.loss.stops_stage());
    progress.note_skipped(1000, 0, &Skipped::Gaps(3..10), &input);
    assert!(progress.loss.stops_stage());
}

#[test]
fn an_interruption_ends_the_time_to_load_unless_nothing_was_read() {
    let input = table(1000, 0);
    for (committed, stops) in [(Some(2), true), (None, false)] {
        let mut progress = loading(&input);
        progress.interrupt(&loading(&input));
        progress.observe(5000, &at(0, committed, 9), &input, Halted::Everywhere);
        assert_eq!(stops_at_gap(&progress, &input, 9000, 3), stops);
    }
}

#[test]
fn a_task_needs_tombstones_from_its_first_fetch_on() {
    let input = table(DAY, 0);
    let mut progress = loading(&input);
    progress.observe(2 * DAY, &at(0, None, 20), &input, Halted::Nowhere);
    progress.load_since(&loading(&input));
    assert!(stops_at_gap(&progress, &input, 2 * DAY, 12));
}

#[test]
fn a_retention_that_was_lowered_after_the_last_look_counts() {
    assert!(stops_at_gap(&caught_up(&table(DAY, 0)), &table(1000, 0), 1000, 2));
}

#[test]
fn a_deleted_topic_costs_its_unread_records_unless_it_is_a_shuffle() {
    let input = table(DAY, 0);
    let lost = |progress: &Progress| progress.clone().in_topic(Uuid::max()).loss.records;
    let mut progress = caught_up(&input);
    progress.note_unread(0, &at(0, 2, 9), &input);
    assert_eq!(lost(&progress), 7);
    assert_eq!(lost(&Progress { topic: format!("{REPARTITION_PREFIX}p.s"), ..progress.clone() }), 0);
    progress.note_read(0, 9);
    assert_eq!(lost(&progress), 0);
}

#[test]
fn a_deleted_table_stops_a_group_that_has_read_any_of_its_rows() {
    let input = table(DAY, 0);
    let stops = |progress: Progress| progress.in_topic(Uuid::max()).loss.stops_stage();
    let mut progress = Progress::of(&input, None);
    progress.observe(0, &at(0, None, 0), &input, Halted::Nowhere);
    assert!(!stops(progress));

    let mut progress = caught_up(&input);
    assert!(stops(progress.clone()));
    progress.observe(1, &at(0, None, 2), &input, Halted::Nowhere);
    assert!(stops(progress), "the offsets may go before the topic");
    assert!(!stops(caught_up(&Input { is_table: false, ..input.clone() })));

    for keepers in [vec![], vec![Keeper::Topic(Uuid::max())], vec![Keeper::Outside]] {
        let mut deleted = caught_up(&Input { keepers: keepers.clone(), ..input.clone() });
        deleted.release(Some(DAY));
        assert_eq!(stops(deleted), !keepers.is_empty(), "a deleted pipeline stops only if its rows are kept");
    }
}

#[test]
fn a_reset_to_the_end_ends_a_stop_until_the_next_loss() {
    let input = table(0, 0);
    let mut progress = caught_up(&input);
    progress.note_skipped(DAY, 0, &Skipped::Gaps(2..3), &input);
    progress.skip_to_end(DAY, &at(0, 9, 9), &input);
    assert_eq!((progress.loss.records, progress.loss.stops_stage()), (1, false));
    progress.note_skipped(DAY, 0, &Skipped::Gaps(9..10), &input);
    assert!(progress.loss.stops_stage());
}
