//! Tests of commits that are prepared during the sync of the commit before.
//!
//! All commands are queued before the writer runs, so the same commits overlap in each run.

use redb::StorageBackend;

use super::*;
use crate::backend::AnyBackend;
use crate::disk::{Access, Disk};
use crate::testing::Faults;

const BATCHES: usize = 6;

#[derive(Debug, PartialEq, Eq)]
enum Event {
    InFlight(i64),
    Flushed { end: i64, is_overlapped: bool },
    Failed,
}

#[derive(Default)]
struct Events(Mutex<Vec<Event>>);

impl LogListener for Events {
    fn in_flight(&self, end: Offset) {
        self.0.lock().unwrap().push(Event::InFlight(end.0));
    }

    fn flushed(&self, end: Offset) {
        let is_overlapped = std::thread::current().name() == Some("log-sync");
        self.0.lock().unwrap().push(Event::Flushed { end: end.0, is_overlapped });
    }

    fn failed(&self, _: &Arc<StorageError>) {
        self.0.lock().unwrap().push(Event::Failed);
    }
}

/// A commit has one batch, and a segment has four.
fn config(overlap_bytes_min: usize) -> LogDirConfig {
    LogDirConfig { commit_bytes_max: 8_000, overlap_bytes_min, ..small_segments() }
}

/// Writes the batches, each with a barrier, and returns the events. Checks that nothing was shown or acknowledged
/// that a power cut loses.
fn write_and_check(seed: u64, config: &LogDirConfig, faults: Faults) -> Vec<Event> {
    let disk = FaultyDisk::new(seed);
    let (dir, writer) = LogDir::open_without_thread(&dir_path(), config.clone(), context(&disk)).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let listener = Arc::new(Events::default());
    log.set_listener(listener.clone());
    log.set_replicated(true);
    let mut batches = Vec::new();
    let mut barriers = Vec::new();
    for _ in 0..BATCHES {
        batches.push(append(&log, 1, 5_000, None));
        barriers.push(log.start_flush().unwrap());
    }
    dir.shared.queue.close(StorageError::Closed { path: dir_path() });
    disk.set_faults(faults);
    writer.run();

    let shown = log.log_end_offset();
    assert_eq!(log.in_flight_end(), shown, "{faults:?}");
    let answers: Vec<bool> = barriers.iter().map(|barrier| barrier.try_recv().unwrap().is_ok()).collect();
    let acknowledged = answers.iter().take_while(|is_ok| **is_ok).count();
    assert!(!answers[acknowledged..].contains(&true), "{faults:?}: {answers:?}");
    assert!(acknowledged as i64 <= shown.0, "{faults:?}");
    assert!(acknowledged == BATCHES || dir.failure().is_some(), "{faults:?}");

    disk.restart();
    drop((log, dir));
    let dir = open(&disk, config).unwrap();
    let found = dir.log(&tp(0)).map(|log| read_all(&log, usize::MAX)).unwrap_or_default();
    assert!(found.starts_with(&batches[..shown.0 as usize].concat()), "{faults:?}");
    assert!(batches.concat().starts_with(&found), "{faults:?}");
    std::mem::take(&mut *listener.0.lock().unwrap())
}

/// Returns the events of a run in which the commits with these end offsets overlap with the next one.
fn expected(overlapped: &[i64]) -> Vec<Event> {
    let events =
        |end: i64| [Event::InFlight(end), Event::Flushed { end, is_overlapped: overlapped.contains(&end) }];
    (1..=BATCHES as i64).flat_map(events).collect()
}

#[test]
fn large_commits_overlap_unless_a_roll_or_nothing_follows() {
    assert_eq!(write_and_check(1, &config(5_000), Faults::default()), expected(&[1, 2, 3, 5]));
}

#[test]
fn small_commits_stay_on_the_writer_thread() {
    assert_eq!(write_and_check(1, &config(6_000), Faults::default()), expected(&[]));
}

/// Injects a fault after each number of operations, until the run needs fewer.
fn check_each_operation(faults: impl Fn(u64) -> Faults) {
    for after in 0..1_000 {
        let mut events = write_and_check(after, &config(5_000), faults(after));
        let has_failed = events.pop() == Some(Event::Failed);
        assert!(expected(&[1, 2, 3, 5]).starts_with(&events), "after {after} operations: {events:?}");
        if !has_failed {
            assert!(after > 3 * BATCHES as u64, "each commit writes pages and syncs");
            return;
        }
    }
    panic!("no run ended without a failure");
}

#[test]
fn published_commits_survive_a_power_cut_at_any_operation() {
    check_each_operation(|after| Faults { crash_after: Some(after), ..Faults::default() });
}

#[test]
fn a_failed_sync_fails_the_prepared_commit_too() {
    check_each_operation(|after| Faults { fail_syncs_after: Some(after), ..Faults::default() });
}

#[test]
fn no_write_or_resize_passes_a_deferred_sync() {
    for resizes in [false, true] {
        let disk = FaultyDisk::new(1);
        let path = dir_path().join("file");
        let file = disk.open(&path, Access::Create).unwrap();
        let backend = AnyBackend::writable(file);
        let change = || if resizes { backend.set_len(0) } else { backend.write(0, b"new") };
        backend.write(0, b"old").unwrap();
        disk.set_faults(Faults { fail_syncs_after: Some(0), ..Faults::default() });
        backend.sync.deferring(|| backend.sync_data()).unwrap();
        assert_eq!(disk.operations(), 0);
        change().unwrap_err();

        // Another sync would succeed, without the data of the failed one.
        disk.set_faults(Faults::default());
        backend.sync.complete().unwrap_err();
        backend.sync_data().unwrap_err();
        change().unwrap_err();
        assert_eq!(disk.operations(), 0);
        assert_eq!(disk.contents(&path).unwrap(), b"old");
    }
}
