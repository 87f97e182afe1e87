//! Tests of compaction with transactions.

use millstream_record::EndTransactionMarker;

use super::*;
use crate::disk::Disk;
use crate::inspect::verify;

/// Appends one record to the producer's transaction.
fn put_in(producer: i64, log: &Arc<Log>, key: &str, value: &str) {
    let sequence = log.next_offset().0 as i32;
    let mut builder = BatchBuilder::new(10_000).producer(producer, 0, sequence).transactional(true);
    builder.append(NOW, Some(key.as_bytes()), Some(value.as_bytes()), []).unwrap();
    append_batch(0, log, builder.finish().unwrap().into()).unwrap();
}

fn end(producer: i64, log: &Arc<Log>, committed: bool) {
    let marker = EndTransactionMarker { committed, coordinator_epoch: 1 };
    append_batch(0, log, marker.to_batch(NOW, producer, 0).into()).unwrap();
}

/// Returns the offsets of the markers.
fn markers(log: &Log) -> Vec<i64> {
    let bytes = read_all(log, 10_000);
    let batches = RecordBatch::batches(&bytes).map(Result::unwrap);
    batches.filter(|batch| batch.is_control()).map(|batch| batch.base_offset()).collect()
}

/// Returns first offset and marker of the aborted transactions.
fn aborted(log: &Log) -> Vec<(i64, i64)> {
    let aborted = log.aborted_transactions(0..i64::MAX).unwrap().unwrap();
    aborted.iter().map(|aborted| (aborted.first_offset.0, aborted.last_offset.0)).collect()
}

#[track_caller]
fn check_records(log: &Log, expected: &[(i64, &str, &str)]) {
    let owned =
        |(offset, key, value): &(i64, &str, &str)| (*offset, (*key).to_owned(), Some((*value).to_owned()));
    assert_eq!(records(log), expected.iter().map(owned).collect::<Vec<_>>());
}

#[test]
fn aborted_records_are_removed_and_supersede_nothing() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    put_in(1, &log, "a", "committed");
    end(1, &log, true);
    put_in(2, &log, "a", "aborted");
    put_in(2, &log, "b", "aborted");
    end(2, &log, false);
    put_in(2, &log, "c", "committed");
    end(2, &log, true);
    put(&log, "d", Some("last"));
    drop(log);
    let dir = seal(&disk, dir, &config);
    assert_eq!(aborted(&dir.log(&tp(0)).unwrap()), [(2, 4)]);
    let before = dir.log(&tp(0)).unwrap().inner().removals;
    compact(&dir, 0, KEYS_BYTES, &policy());
    let log = dir.log(&tp(0)).unwrap();
    assert!(log.inner().removals > before);
    check_records(&log, &[(0, "a", "committed"), (5, "c", "committed"), (7, "d", "last")]);
    assert_eq!(aborted(&log), []);
    // The marker of the aborted transaction gets its delete horizon now, and is removed the next time.
    assert_eq!(markers(&log), [1, 4, 6]);
    put(&log, "e", Some("last"));
    drop(log);
    let dir = seal(&disk, dir, &config);
    compact(&dir, 0, KEYS_BYTES, &policy());
    assert_eq!(markers(&dir.log(&tp(0)).unwrap()), [1, 6]);
}

#[test]
fn an_open_transaction_is_compacted_after_its_end() {
    for committed in [false, true] {
        let disk = FaultyDisk::new(1);
        let config = small_segments();
        let dir = open(&disk, &config).unwrap();
        let log = dir.create_log(tp(0)).unwrap();
        put(&log, "a", Some("old"));
        put_in(1, &log, "a", "new");
        drop(log);
        let dir = seal(&disk, dir, &config);
        compact(&dir, 0, KEYS_BYTES, &policy());
        let log = dir.log(&tp(0)).unwrap();
        check_records(&log, &[(0, "a", "old"), (1, "a", "new")]);
        end(1, &log, committed);
        put(&log, "b", Some("last"));
        drop(log);
        let dir = seal(&disk, dir, &config);
        compact(&dir, 0, KEYS_BYTES, &policy());
        let left = if committed { (1, "a", "new") } else { (0, "a", "old") };
        check_records(&dir.log(&tp(0)).unwrap(), &[left, (3, "b", "last")]);
    }
}

/// Another transaction is open, so compaction ends within the aborted one.
#[test]
fn aborted_records_after_the_end_of_a_compaction_stay_aborted() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    put_in(1, &log, "a", "aborted");
    put_in(2, &log, "b", "open");
    put_in(1, &log, "c", "aborted");
    end(1, &log, false);
    drop(log);
    let mut dir = seal(&disk, dir, &config);
    compact(&dir, 0, KEYS_BYTES, &policy());
    for is_restarted in [false, true] {
        if is_restarted {
            dir.close().unwrap();
            drop(dir);
            let closed: Arc<dyn Disk> = Arc::new(disk.clone());
            let verification = verify(&dir_path(), &closed, Arc::new(ManualClock::default())).unwrap();
            assert_eq!(verification.findings, []);
            dir = open(&disk, &config).unwrap();
        }
        let log = dir.log(&tp(0)).unwrap();
        check_records(&log, &[(1, "b", "open"), (2, "c", "aborted")]);
        assert_eq!(aborted(&log), [(0, 3)]);
    }
    let log = dir.log(&tp(0)).unwrap();
    end(2, &log, true);
    put(&log, "d", Some("last"));
    drop(log);
    let dir = seal(&disk, dir, &config);
    compact(&dir, 0, KEYS_BYTES, &policy());
    let log = dir.log(&tp(0)).unwrap();
    check_records(&log, &[(1, "b", "open"), (5, "d", "last")]);
    assert_eq!(aborted(&log), []);
}

/// Followers read a producer's epoch from the log. Since transactions v2, a marker may be the only batch that has it.
#[test]
fn the_last_marker_of_a_producer_stays() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let mut dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    put_in(1, &log, "a", "aborted");
    let marker = EndTransactionMarker { committed: false, coordinator_epoch: 1 };
    append_batch(0, &log, marker.to_batch(NOW, 1, 1).into()).unwrap();
    drop(log);
    for _ in 0..3 {
        put(&dir.log(&tp(0)).unwrap(), "b", Some("last"));
        dir = seal(&disk, dir, &config);
        compact(&dir, 0, KEYS_BYTES, &policy());
        assert_eq!(markers(&dir.log(&tp(0)).unwrap()), [1]);
    }
}
