//! Tests of compaction with damaged batches, full disks, malformed batches, and logs that change meanwhile.

use std::cell::Cell;

use super::*;
use crate::compaction::CompactionPolicy;

/// Appends a batch that the caller has built.
fn append(log: &Arc<Log>, bytes: Vec<u8>) {
    let batch = Bytes::from(bytes);
    let meta = batch_meta(&batch, log.next_offset(), LeaderEpoch(3));
    log.append(batch, vec![meta]).unwrap();
}

fn batch(timestamp: i64, key: &str, value: Option<&str>, compression: Compression) -> Vec<u8> {
    let mut builder = BatchBuilder::new(10_000).compression(compression);
    builder.append(timestamp, Some(key.as_bytes()), value.map(str::as_bytes), []).unwrap();
    builder.finish().unwrap()
}

/// Returns a log dir with `count` partitions, each with two values of one key. All of them are sealed.
fn pairs(disk: &FaultyDisk, config: &LogDirConfig, count: i32) -> LogDir {
    let dir = open(disk, config).unwrap();
    for partition in 0..count {
        let log = dir.create_log(tp(partition)).unwrap();
        put(&log, "key", Some("old"));
        put(&log, "key", Some("new"));
    }
    seal(disk, dir, config)
}

fn compact_all(dir: &LogDir, stop: &dyn Fn() -> bool) -> Result<Compacted, Arc<StorageError>> {
    dir.compact(NOW, KEYS_BYTES, |_| Some(policy()), stop)
}

/// Symptom: compaction turned a damaged batch into a valid batch of wrong records, so nothing could find the damage
/// any more. When it did find the damage, it compacted no other log of the log dir. Cause: it didn't verify
/// checksums, and one error ended every run. Fix: it verifies them, and skips a log that can't be read.
#[test]
fn a_damaged_batch_is_not_rewritten_and_blocks_no_other_log() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { tail_cache_bytes: 0, block_cache_bytes: 0, ..small_segments() };
    let dir = pairs(&disk, &config, 2);
    let segment = dir.log(&tp(0)).unwrap().inner().spans[0].segment.path.clone();
    drop(dir);
    // The value of the last record of partition 0. Its bytes give its position in the file.
    let bytes = disk.contents(&segment).unwrap();
    let at = bytes.windows(3).position(|window| window == b"new").expect("values are not compressed away");
    disk.flip_bit(&segment, at, 0);
    let dir = open(&disk, &config).unwrap();
    let error = compact_all(&dir, &|| false).unwrap_err().to_string();
    assert!(error.contains("is damaged"), "{error}");
    assert_eq!(compact_all(&dir, &|| false).unwrap().logs, 1);
    assert_eq!(records(&dir.log(&tp(1)).unwrap()).len(), 1);
    let damaged = dir.log(&tp(0)).unwrap();
    let request =
        ReadRequest { from: Offset(1), upper_bound: Offset(10), bytes_max: 10_000, min_one_batch: true };
    let error = damaged.read_blocking(&request).unwrap_err();
    assert!(matches!(error, ReadError::Storage(_)), "what is damaged is not read: {error}");
    assert!(damaged.is_damaged(), "the damage is still to be seen");
}

/// Symptom: compaction filled the disk, and the log dir failed. Cause: it checked the free space only at its start.
/// Fix: it checks the space regularly. If there is too little, the run ends, and the log dir stays usable.
#[test]
fn a_disk_that_fills_during_compaction_does_not_fail_the_log_dir() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { tail_cache_bytes: 0, segment_bytes: 64 << 20, ..small_segments() };
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let value = "v".repeat(1 << 20);
    for key in 0..12 {
        let mut builder = BatchBuilder::new(2 << 20);
        builder.append(NOW, Some(format!("k{key}").as_bytes()), Some(value.as_bytes()), []).unwrap();
        append(&log, builder.finish().unwrap());
        dir.flush().unwrap();
    }
    drop(log);
    let dir = seal(&disk, dir, &config);
    let steps = Cell::new(0);
    let fill = || {
        steps.set(steps.get() + 1);
        // The keys have been read, and some of the batches are written.
        if steps.get() == 14 {
            disk.set_faults(Faults {
                capacity_bytes: Some(disk.used_bytes() + (8 << 20)),
                ..Faults::default()
            });
        }
        false
    };
    let error = compact_all(&dir, &fill).unwrap_err().to_string();
    assert!(error.contains("the disk is nearly full"), "{error}");
    assert_eq!(compact_all(&dir, &|| false).unwrap().logs, 0, "there is no room for it at all");
    disk.set_faults(Faults::default());
    assert_eq!(compact_all(&dir, &|| false).unwrap().logs, 1, "the log is not to blame");
    put(&dir.log(&tp(0)).unwrap(), "key", Some("newer"));
    dir.flush().expect("the log dir has not failed");
}

/// Symptom: one empty batch was kept forever for each former producer. Cause: filtering didn't change a batch without
/// records, and unchanged batches were kept. Fix: an empty batch is removed when it isn't needed.
#[test]
fn an_empty_batch_is_removed_when_it_is_no_longer_the_last() {
    for compression in Compression::ALL {
        let disk = FaultyDisk::new(1);
        let config = small_segments();
        let dir = open(&disk, &config).unwrap();
        let log = dir.create_log(tp(0)).unwrap();
        append(&log, batch(NOW, "key", None, compression));
        drop(log);
        let mut dir = seal(&disk, dir, &config);
        // The tombstone gets its delete horizon, and is removed the next time. Its batch is the last one, so it is
        // kept without records.
        for value in ["a", "b", "c"] {
            compact(&dir, 0, KEYS_BYTES, &policy());
            put(&dir.log(&tp(0)).unwrap(), "other", Some(value));
            dir = seal(&disk, dir, &config);
        }
        compact(&dir, 0, KEYS_BYTES, &policy());
        let bytes = read_all(&dir.log(&tp(0)).unwrap(), 10_000);
        assert_eq!(RecordBatch::batches(&bytes).count(), 1, "{compression}");
    }
}

/// Symptom: with `compact,delete`, records without a timestamp were deleted as soon as they were compacted. Cause:
/// the time of the rewritten batch came from its records, which had none. Fix: the batch keeps the time of its
/// append.
#[test]
fn records_without_a_timestamp_survive_compaction() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    for value in ["old", "new"] {
        let mut builder = BatchBuilder::new(10_000);
        for key in ["same", value] {
            builder.append(-1, Some(key.as_bytes()), Some(b"value"), []).unwrap();
        }
        let batch = Bytes::from(builder.finish().unwrap());
        let meta = batch_meta(&batch, log.next_offset(), LeaderEpoch(3));
        log.append(batch, vec![crate::batch::BatchMeta { max_timestamp: NOW, ..meta }]).unwrap();
    }
    drop(log);
    let dir = seal(&disk, dir, &config);
    let policy = CompactionPolicy { retention_ms: Some(1000), ..policy() };
    assert_eq!(compact(&dir, 0, KEYS_BYTES, &policy).logs, 1);
    let log = dir.log(&tp(0)).unwrap();
    assert_eq!(records(&log).len(), 3);
    assert!(log.inner().spans.iter().all(|span| span.max_timestamp == NOW));
}

/// Records that are older than the topic's retention time are removed anywhere in the log.
#[test]
fn compaction_also_removes_expired_records() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    for (age_ms, key) in [(0, "a"), (5000, "b"), (0, "c"), (5000, "d"), (0, "e")] {
        append(&log, batch(NOW - age_ms, key, Some("value"), Compression::None));
    }
    drop(log);
    let dir = seal(&disk, dir, &config);
    let policy = CompactionPolicy { retention_ms: Some(1000), ..policy() };
    compact(&dir, 0, KEYS_BYTES, &policy);
    let keys: Vec<_> = records(&dir.log(&tp(0)).unwrap()).into_iter().map(|(_, key, _)| key).collect();
    assert_eq!(keys, ["a", "c", "e"]);
}

/// Symptom: compaction panicked, and no partition was compacted any more. Or it removed records that nothing
/// superseded. Cause: it trusted the offsets in compressed batches. If the topic wasn't always compacted, nobody had
/// opened these batches before. Fix: an inconsistent batch is kept unchanged, and its keys are ignored.
#[test]
fn a_malformed_compressed_batch_is_kept_unchanged() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let crafted = |deltas: &[i32], last_offset_delta: i32, count: i32| {
        let mut builder = BatchBuilder::new(10_000).last_offset_delta(100);
        for delta in deltas {
            let body = millstream_record::RecordBody::parse(&[6, b'k', b'e', b'y', 1, 0]).unwrap();
            builder.append_body_at(*delta, NOW, body).unwrap();
        }
        let mut bytes = builder.finish().unwrap();
        bytes[23..27].copy_from_slice(&last_offset_delta.to_be_bytes());
        bytes[57..61].copy_from_slice(&count.to_be_bytes());
        let crc = millstream_record::crc32c(&bytes[21..]);
        bytes[17..21].copy_from_slice(&crc.to_be_bytes());
        bytes
    };
    // An offset after the batch's end, then fewer and more records than the header says. The valid batch comes last.
    let odd = [crafted(&[0, 5], 1, 2), crafted(&[0, 1], 1, 3), crafted(&[0, 1], 1, 1)];
    for bytes in &odd {
        append(&log, bytes.clone());
    }
    put(&log, "key", Some("before"));
    put(&log, "key", Some("last"));
    drop(log);
    let dir = seal(&disk, dir, &config);
    assert_eq!(compact(&dir, 0, KEYS_BYTES, &policy()).logs, 1);
    let bytes = read_all(&dir.log(&tp(0)).unwrap(), 10_000);
    let batches: Vec<_> = RecordBatch::batches(&bytes).map(Result::unwrap).collect();
    assert_eq!(batches.len(), odd.len() + 1);
    for (found, odd) in batches.iter().zip(&odd) {
        let odd = RecordBatch::new(odd).unwrap();
        assert_eq!(found.records_section(), odd.records_section());
    }
}

#[test]
fn a_quiet_log_is_sealed_after_its_lag_whatever_its_timestamps() {
    let config = small_segments();
    // Timestamps from long ago, from just now, and from the future. After a restart, a node knows no other times.
    for (time, segment_ms, max_compaction_lag_ms, is_sealed) in [
        (NOW - 5000, 1000, i64::MAX, true),
        (NOW - 5000, i64::MAX, 1000, true),
        (NOW - 500, 1000, i64::MAX, false),
        (NOW + 5000, 1000, i64::MAX, true),
    ] {
        let disk = FaultyDisk::new(1);
        let dir = open(&disk, &config).unwrap();
        let log = dir.create_log(tp(0)).unwrap();
        append(&log, batch(time, "key", Some("value"), Compression::None));
        drop(log);
        dir.close().unwrap();
        drop(dir);
        let dir = open(&disk, &config).unwrap();
        let before = dir.shared.segments().len();
        let policy = CompactionPolicy {
            segment_ms,
            max_compaction_lag_ms,
            min_cleanable_dirty_ratio: 2.0,
            ..policy()
        };
        dir.compact(NOW, KEYS_BYTES, |_| Some(policy.clone()), &|| false).unwrap();
        dir.close().unwrap();
        drop(dir);
        let dir = open(&disk, &config).unwrap();
        assert_eq!(dir.shared.segments().len() > before, is_sealed, "{time} {segment_ms}");
        dir.close().unwrap();
    }
}

#[test]
fn a_record_is_compacted_after_its_maximum_lag() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    append(&log, batch(NOW - 5000, "key", Some("old"), Compression::None));
    // Years in the future, as if a client wrote microseconds.
    append(&log, batch(NOW * 1000, "key", Some("new"), Compression::None));
    drop(log);
    let dir = seal(&disk, dir, &config);
    let never = CompactionPolicy { min_cleanable_dirty_ratio: 2.0, ..policy() };
    assert_eq!(compact(&dir, 0, KEYS_BYTES, &never).logs, 0);
    let lag = CompactionPolicy { max_compaction_lag_ms: 10_000, ..never.clone() };
    assert_eq!(compact(&dir, 0, KEYS_BYTES, &lag).logs, 0);
    let lag = CompactionPolicy { max_compaction_lag_ms: 1000, ..never };
    assert_eq!(compact(&dir, 0, KEYS_BYTES, &lag).logs, 1);
    assert_eq!(records(&dir.log(&tp(0)).unwrap()).len(), 1);
}

/// During a run, the log start of one log moves, another log is deleted, and two logs get more records.
#[test]
fn logs_change_while_compaction_runs() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { tail_cache_bytes: 0, ..small_segments() };
    let dir = pairs(&disk, &config, 3);
    let steps = Cell::new(0);
    let change_logs = || {
        steps.set(steps.get() + 1);
        if steps.get() == 3 {
            dir.log(&tp(0)).unwrap().advance_log_start_offset(Offset(2)).unwrap();
            put(&dir.log(&tp(0)).unwrap(), "key", Some("newest"));
            put(&dir.log(&tp(2)).unwrap(), "key", Some("newest"));
            dir.delete_log(&tp(1)).unwrap();
            dir.flush().unwrap();
        }
        false
    };
    assert!(compact_all(&dir, &change_logs).unwrap().logs > 0);
    assert!(steps.get() > 3, "the logs changed during the run");
    let check = |dir: &LogDir| {
        let newest = |offset| (offset, "key".to_owned(), Some("newest".to_owned()));
        assert_eq!(records(&dir.log(&tp(0)).unwrap()), [newest(2)]);
        assert_eq!(dir.log(&tp(0)).unwrap().log_start_offset(), Offset(2));
        assert!(dir.log(&tp(1)).is_none());
        assert_eq!(records(&dir.log(&tp(2)).unwrap()).last(), Some(&newest(2)));
    };
    check(&dir);
    dir.reclaim().unwrap();
    check(&dir);
    disk.restart();
    drop(dir);
    check(&open(&disk, &config).unwrap());
}
