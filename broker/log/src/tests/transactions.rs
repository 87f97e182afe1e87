//! Tests of open and aborted transactions in several segments, through crashes, truncations and reclaiming.

use millstream_base::ids::{ProducerEpoch, ProducerId};
use millstream_record::EndTransactionMarker;

use super::*;
use crate::aborted::AbortedTransaction;
use crate::disk::Disk;
use crate::inspect::verify;
use crate::testing::transactional_batch;

/// Appends a batch of one record to the producer's transaction. Returns its offset.
pub(super) fn write(log: &Arc<Log>, producer: i64) -> i64 {
    let offset = log.next_offset();
    let producer =
        ProducerBatch { id: ProducerId(producer), epoch: ProducerEpoch(0), base_sequence: offset.0 as i32 };
    append_batch(0, log, transactional_batch(1, 1_000, producer, &payload(offset, 900))).unwrap();
    offset.0
}

/// Appends the marker that ends the producer's transaction. Returns its offset.
pub(super) fn end(log: &Arc<Log>, producer: i64, committed: bool) -> i64 {
    let offset = log.next_offset().0;
    let marker = EndTransactionMarker { committed, coordinator_epoch: 1 };
    append_batch(0, log, marker.to_batch(1_000, producer, 0).into()).unwrap();
    offset
}

/// First offset, marker and producer of an aborted transaction.
type Aborted = (i64, i64, i64);

/// Writes until several segments are full. Returns the aborted transactions. That of producer 1 is still open, and
/// began at offset 0.
fn fill(dir: &LogDir, log: &Arc<Log>) -> Vec<Aborted> {
    let mut aborted = Vec::new();
    write(log, 1);
    for round in 0..60 {
        let producer = 2 + round % 3;
        let first = write(log, producer);
        append(log, 1, 300, None);
        write(log, if round % 4 == 0 { 1 } else { producer });
        let marker = end(log, producer, round % 2 == 0);
        if round % 2 == 1 {
            aborted.push((first, marker, producer));
        }
        dir.flush().unwrap();
    }
    aborted
}

/// Reads from many offsets, and compares the lists of aborted transactions.
#[track_caller]
fn check_reads(log: &Log, aborted: &[Aborted]) {
    let mut aborted = aborted.to_vec();
    aborted.sort_unstable();
    for from in (log.log_start_offset().0..log.log_end_offset().0).step_by(5) {
        for bytes_max in [1, 5_000, usize::MAX] {
            let request = request(from, bytes_max);
            let cached = log.read_committed_cached(&request).unwrap();
            let blocking = log.read_committed_blocking(&request, false).unwrap();
            let blocking = (blocking.0.in_memory(), blocking.1);
            for (outcome, found) in cached.into_iter().chain([blocking]) {
                let offsets = outcome.offset_range();
                assert!(offsets.contains(&from));
                let overlaps = |(first, last, _): &&Aborted| *first < offsets.end && *last >= offsets.start;
                let expected: Vec<Aborted> = aborted.iter().filter(overlaps).copied().collect();
                let found = found.iter().map(|found| {
                    let AbortedTransaction { producer_id, first_offset, last_offset, .. } = found;
                    (first_offset.0, last_offset.0, producer_id.0)
                });
                assert_eq!(found.collect::<Vec<Aborted>>(), expected, "{offsets:?}");
            }
        }
    }
}

pub(super) fn check_verified(disk: &FaultyDisk) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let verification = verify(&dir_path(), &disk, Arc::new(ManualClock::default())).unwrap();
    assert_eq!(verification.findings, []);
}

#[test]
fn each_read_has_the_aborted_transactions_of_its_batches() {
    for crashes in [false, true] {
        let disk = FaultyDisk::new(1);
        let mut dir = open(&disk, &small_segments()).unwrap();
        let mut aborted = fill(&dir, &dir.create_log(tp(0)).unwrap());
        let reopen = |dir: LogDir| {
            if crashes {
                disk.restart();
            } else {
                dir.close().unwrap();
            }
            drop(dir);
            check_verified(&disk);
            open(&disk, &small_segments()).unwrap()
        };
        let log = dir.log(&tp(0)).unwrap();
        assert!(log.inner().spans.len() >= 3);
        check_reads(&log, &aborted);
        let state = log.state();
        assert_eq!(state.producer_states.first_open_offset(), Some(Offset(0)));
        drop(log);

        // The marker is far away from the first records.
        dir = reopen(dir);
        let log = dir.log(&tp(0)).unwrap();
        assert_eq!(log.state(), state);
        aborted.push((0, end(&log, 1, false), 1));
        dir.flush().unwrap();
        check_reads(&log, &aborted);
        assert_eq!(log.state().producer_states.first_open_offset(), None);
        drop(log);

        dir = reopen(dir);
        let log = dir.log(&tp(0)).unwrap();
        check_reads(&log, &aborted);
        // The segment that has the log start is rewritten.
        let start = log.inner().spans[1].end_offset - 4;
        log.advance_log_start_offset(Offset(start)).unwrap();
        dir.flush().unwrap();
        let reclaimed = dir.reclaim().unwrap();
        assert_eq!((reclaimed.removed_segments, reclaimed.rewritten_segments), (1, 1));
        check_reads(&log, &aborted);
        drop(log);
        dir = reopen(dir);
        check_reads(&dir.log(&tp(0)).unwrap(), &aborted);
    }
}

/// A follower removes a marker that the new leader doesn't have.
#[test]
fn a_transaction_is_open_again_without_its_marker() {
    let disk = FaultyDisk::new(1);
    let mut dir = open(&disk, &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    fill(&dir, &log);
    let first = write(&log, 9);
    let marker = end(&log, 9, false);
    // The next segment's checkpoint has the marker.
    for _ in 0..50 {
        append(&log, 1, 1_000, None);
        dir.flush().unwrap();
    }
    end(&log, 1, true);
    dir.flush().unwrap();
    log.truncate_to(Offset(marker)).unwrap();
    dir.flush().unwrap();
    for is_restarted in [false, true] {
        if is_restarted {
            disk.restart();
            drop(dir);
            dir = open(&disk, &small_segments()).unwrap();
        }
        let producers = dir.log(&tp(0)).unwrap().producer_states();
        let start_of = |id| producers.get(ProducerId(id)).and_then(|state| state.transaction_start);
        assert_eq!((start_of(1), start_of(9)), (Some(Offset(0)), Some(Offset(first))));
        assert_eq!(producers.first_open_offset(), Some(Offset(0)));
    }
    let log = dir.log(&tp(0)).unwrap();
    end(&log, 9, true);
    dir.flush().unwrap();
    let aborted = log.aborted_transactions(first..i64::MAX).unwrap().unwrap();
    assert_eq!(aborted, [], "this time, it was committed");
}

/// If a reader gets the batches before such a change and the list after it, it has to read again.
#[test]
fn changes_that_remove_aborted_transactions_are_counted() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    fill(&dir, &log);
    let mut before = log.inner().removals;
    let changes: [&dyn Fn(); 4] = [
        &|| log.advance_log_start_offset(Offset(10)).unwrap(),
        &|| log.truncate_to(Offset(20)).unwrap(),
        &|| log.truncate_fully_and_start_at(Offset(5)).unwrap(),
        &|| dir.delete_log(&tp(0)).unwrap(),
    ];
    for change in changes {
        change();
        dir.flush().unwrap();
        let after = log.inner().removals;
        assert!(after > before);
        before = after;
    }
}
