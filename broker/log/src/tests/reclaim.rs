//! Tests of retention, and of reclaiming its disk space.

use super::*;
use crate::reclaim::Reclaimed;
use crate::retention::RetentionPolicy;
use crate::testing::Faults;
use crate::testing::misdated_batch;

fn files(disk: &FaultyDisk) -> Vec<String> {
    use crate::disk::Disk;
    disk.list(&dir_path()).unwrap()
}

/// Returns a log dir with a log of 60 batches of 1,000 bytes, whose timestamps are 0, 100, 200 and so on.
fn filled(disk: &FaultyDisk, config: &LogDirConfig) -> (LogDir, Arc<Log>, Vec<Bytes>) {
    let dir = open(disk, config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let mut batches = Vec::new();
    for batch in 0..60 {
        batches.push(append_at(&log, 1, 1_000, None, batch * 100).unwrap());
        dir.flush().unwrap();
        // While a seal runs, the next segment may grow to twice its size.
        wait_for_seals(&dir);
    }
    (dir, log, batches)
}

fn wait_for_seals(dir: &LogDir) {
    let is_unsealed = || dir.shared.segments().values().rev().skip(1).any(|segment| !segment.is_sealed());
    while dir.failure().is_none() && is_unsealed() {
        std::thread::yield_now();
    }
}

fn check_retention(config: &LogDirConfig, policy: RetentionPolicy, upper_bound: i64, expected: i64) {
    let disk = FaultyDisk::new(1);
    let (dir, log, batches) = filled(&disk, config);
    let start = log.enforce_retention(&policy, 6_000, Offset(upper_bound), &|| false).unwrap();
    assert_eq!(start.map_or(0, |start| start.0), expected, "{policy:?}");
    dir.flush().unwrap();
    assert_eq!(read_all(&log, 10_000), batches[expected as usize..].concat());
    let again = log.enforce_retention(&policy, 6_000, Offset(upper_bound), &|| false).unwrap();
    assert_eq!(again, None, "enforcing it twice changes nothing");
}

#[test]
fn retention_deletes_by_age_and_by_size() {
    let by_age = |ms| RetentionPolicy { retention_ms: Some(ms), ..RetentionPolicy::default() };
    let by_size = |bytes| RetentionPolicy { retention_bytes: Some(bytes), ..RetentionPolicy::default() };
    let one_segment = LogDirConfig::default();
    check_retention(&one_segment, RetentionPolicy::default(), 60, 0);
    check_retention(&one_segment, by_age(2_000), 60, 40);
    check_retention(&one_segment, by_age(2_000), 30, 30);
    check_retention(&one_segment, by_size(10 * 1_061), 60, 50);
    check_retention(&one_segment, by_size(10 * 1_061 - 1), 60, 50);
    check_retention(&one_segment, by_size(10 * 1_061 + 1), 60, 49);
    check_retention(&one_segment, by_age(-1), 60, 60);
}

#[test]
fn a_sealed_segment_with_a_copy_is_cut_between_batches_if_it_is_far_too_large() {
    let dir = open(&FaultyDisk::new(1), &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    for _ in 0..60 {
        append(&log, 10, 1_000, None);
        dir.flush().unwrap();
        wait_for_seals(&dir);
    }
    // A segment has 19 batches.
    for (limit, kept) in [(45, 60), (30, 41), (25, 25), (16, 22), (9, 9), (8, 9), (4, 4), (2, 2)] {
        let policy = RetentionPolicy { retention_bytes: Some(limit * 1_061 - 500), ..Default::default() };
        let start = log.batch_start(log.due_before(&policy, 0));
        assert_eq!(start, Offset(600 - 10 * kept));
        log.advance_log_start_offset(start).unwrap();
        dir.flush().unwrap();
    }
}

#[test]
fn sealed_segments_are_deleted_as_a_whole() {
    let disk = FaultyDisk::new(1);
    let (dir, log, batches) = filled(&disk, &small_segments());
    dir.close().unwrap();
    let dir = open(&disk, &small_segments()).unwrap();
    drop(log);
    let log = dir.log(&tp(0)).unwrap();
    let policy = RetentionPolicy { retention_ms: Some(2_500), ..RetentionPolicy::default() };
    let start = log.enforce_retention(&policy, 6_000, Offset(60), &|| false).unwrap().unwrap().0;
    // A segment has 19 batches. Those from offset 35 on are too young.
    assert_eq!(start, 19);
    dir.flush().unwrap();
    assert_eq!(read_all(&log, 10_000), batches[19..].concat());
}

/// Symptom: a record was deleted a second after it was written. Cause: retention trusted the batch's header, and some
/// clients write the time of an older record there. Fix: a batch is opened before it is deleted for its age.
#[test]
fn a_batch_is_kept_as_long_as_its_youngest_record() {
    const HOUR: i64 = 3_600_000;
    const NOW: i64 = 1_000 * HOUR;
    let policy = RetentionPolicy {
        retention_ms: Some(HOUR),
        timestamp_after_max_ms: HOUR,
        ..RetentionPolicy::default()
    };
    for is_sealed in [false, true] {
        let disk = FaultyDisk::new(1);
        let dir = open(&disk, &small_segments()).unwrap();
        let log = dir.create_log(tp(0)).unwrap();
        let beyond = NOW + HOUR + 1;
        for timestamps in [[0, 5], [0, beyond], [0, NOW], [5, 0], [0, NOW - HOUR / 2]] {
            let batch = misdated_batch(&timestamps, 5);
            log.append(batch.clone(), vec![batch_meta(&batch, log.next_offset(), LeaderEpoch(3))]).unwrap();
        }
        dir.flush().unwrap();
        drop(log);
        let dir = if is_sealed { seal(&disk, dir) } else { dir };
        let log = dir.log(&tp(0)).unwrap();
        let start_at = |now, stop: &dyn Fn() -> bool| {
            log.enforce_retention(&policy, now, Offset(10), stop).unwrap();
            dir.flush().unwrap();
            log.log_start_offset().0
        };
        assert_eq!(start_at(NOW, &|| true), 0, "nothing goes that was not looked at");
        assert_eq!(start_at(NOW, &|| false), 4);
        assert_eq!(start_at(NOW + HOUR, &|| false), 4);
        assert_eq!(start_at(NOW + HOUR + 1, &|| false), 10);
        let by_size = RetentionPolicy { retention_bytes: Some(0), ..policy };
        assert_eq!(log.enforce_retention(&by_size, NOW, Offset(10), &|| false).unwrap(), None);
    }
}

#[test]
fn old_records_can_stay_for_the_retention_after_they_were_written() {
    const HOUR: i64 = 3_600_000;
    let policy = RetentionPolicy {
        retention_ms: Some(2 * HOUR),
        counts_from_write: true,
        ..RetentionPolicy::default()
    };
    let (dir, log, _) = filled(&FaultyDisk::new(1), &small_segments());
    let start_at = |hour: i64, end: i64, policy: &RetentionPolicy| {
        log.note_end(Offset(end), hour * HOUR, 2 * HOUR);
        log.enforce_retention(policy, hour * HOUR, Offset(end), &|| false).unwrap();
        dir.flush().unwrap();
        log.log_start_offset().0
    };
    let starts = [(100, 10), (101, 30), (102, 60), (103, 60), (104, 60)]
        .map(|(hour, end)| start_at(hour, end, &policy));
    assert_eq!(starts, [0, 0, 0, 10, 30]);
    assert_eq!(start_at(104, 60, &RetentionPolicy { retention_bytes: Some(0), ..policy }), 60);
}

/// `retention.bytes` deletes records whatever their age.
#[test]
fn young_records_are_deleted_if_the_log_is_too_large() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let batch = misdated_batch(&[0, 5_000], 5);
    for _ in 0..3 {
        log.append(batch.clone(), vec![batch_meta(&batch, log.next_offset(), LeaderEpoch(3))]).unwrap();
    }
    dir.flush().unwrap();
    let policy = RetentionPolicy {
        retention_ms: Some(1_000),
        retention_bytes: Some(batch.len() as u64 * 2),
        ..RetentionPolicy::default()
    };
    let start = log.enforce_retention(&policy, 5_000, Offset(6), &|| false).unwrap();
    assert_eq!(start, Some(Offset(2)));
}

/// Fills the newest segment and opens the log dir again, so that all earlier batches are in sealed segments.
fn seal(disk: &FaultyDisk, dir: LogDir) -> LogDir {
    let filler = dir.create_log(tp(1)).unwrap();
    for _ in 0..40 {
        append(&filler, 1, 1_000, None);
        dir.flush().unwrap();
    }
    drop(filler);
    dir.close().unwrap();
    open(disk, &small_segments()).unwrap()
}

#[test]
fn dead_segments_are_removed_permanently() {
    let disk = FaultyDisk::new(1);
    let (dir, log, batches) = filled(&disk, &small_segments());
    let before = files(&disk).len();
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    log.advance_log_start_offset(Offset(45)).unwrap();
    dir.flush().unwrap();
    let reclaimed = dir.reclaim().unwrap();
    assert_eq!((reclaimed.removed_segments, reclaimed.rewritten_segments), (2, 0));
    assert!(reclaimed.bytes > 2 * 19_000);
    assert_eq!(files(&disk).len(), before - 2);
    assert_eq!(read_all(&log, 10_000), batches[45..].concat());
    disk.restart();
    drop(dir);
    let dir = open(&disk, &small_segments()).unwrap();
    assert_eq!(read_all(&dir.log(&tp(0)).unwrap(), 10_000), batches[45..].concat());
    assert_eq!(files(&disk).len(), before - 2);
}

#[test]
fn a_lost_segment_is_not_taken_for_a_removed_one() {
    use crate::disk::Disk;
    let disk = FaultyDisk::new(1);
    let (dir, _log, _) = filled(&disk, &small_segments());
    dir.close().unwrap();
    disk.remove(&dir_path().join("0000000065.redb")).unwrap();
    let error = open(&disk, &small_segments()).err().unwrap();
    assert_eq!(error.to_string(), "can't open log dir: segment /logs/0000000065.redb is missing");
}

#[test]
fn mostly_dead_segments_are_rewritten() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { segment_bytes: 400_000, tail_cache_bytes: 0, ..small_segments() };
    let dir = open(&disk, &config).unwrap();
    let logs: Vec<_> = (0..10).map(|partition| dir.create_log(tp(partition)).unwrap()).collect();
    let mut expected = vec![Vec::new(); 10];
    for _ in 0..130 {
        for (log, expected) in logs.iter().zip(&mut expected) {
            expected.push(append(log, 1, 1_000, None));
        }
        dir.flush().unwrap();
    }
    // Closing waits for the last seal, so that it is known which segments are sealed.
    drop(logs);
    dir.close().unwrap();
    let dir = open(&disk, &config).unwrap();
    for partition in 3..10 {
        dir.delete_log(&tp(partition)).unwrap();
    }
    dir.log(&tp(1)).unwrap().advance_log_start_offset(Offset(20)).unwrap();
    dir.flush().unwrap();
    let mut bytes = 0;
    for _ in 0..3 {
        let reclaimed = dir.reclaim().unwrap();
        assert_eq!((reclaimed.removed_segments, reclaimed.rewritten_segments), (0, 1));
        bytes += reclaimed.bytes;
    }
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    assert!(bytes > 400_000, "{bytes} bytes came free");
    let check = |dir: &LogDir| {
        for (partition, from) in [(0, 0), (1, 20), (2, 0)] {
            let log = dir.log(&tp(partition)).unwrap();
            assert_eq!(read_all(&log, 5_000), expected[partition as usize][from..].concat());
        }
    };
    check(&dir);
    disk.restart();
    drop(dir);
    check(&open(&disk, &config).unwrap());
}

/// Regression: a log dir without new appends kept its expired bytes until its newest segment was full, which might
/// never happen. The segment must be sealed when it is mostly dead.
#[test]
fn a_quiet_log_dir_reclaims_its_newest_segment() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    let (expired, kept) = (dir.create_log(tp(0)).unwrap(), dir.create_log(tp(1)).unwrap());
    for _ in 0..9 {
        append(&expired, 1, 600_000, None);
    }
    let expected = append(&kept, 1, 600_000, None);
    expired.advance_log_start_offset(Offset(4)).unwrap();
    dir.flush().unwrap();
    let before = files(&disk);
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    assert_eq!(files(&disk), before, "more than half of it is live");

    expired.advance_log_start_offset(Offset(9)).unwrap();
    dir.flush().unwrap();
    dir.reclaim().unwrap();
    // The seal is written on its own thread; closing waits for it.
    drop((expired, kept));
    dir.close().unwrap();
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    let reclaimed = dir.reclaim().unwrap();
    assert_eq!((reclaimed.removed_segments, reclaimed.rewritten_segments), (0, 1));
    assert!(reclaimed.bytes > 9 * 600_000);
    assert_eq!(read_all(&dir.log(&tp(1)).unwrap(), usize::MAX), expected);
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default(), "the newest segment holds nothing");
}

/// Symptom: now and then, the space of a deleted topic was freed only minutes later. Cause: the newest segment was
/// sealed after a call of `reclaim` had begun, and before its caller checked whether one was being sealed. So there was
/// no second call. Fix: the first call records that it has skipped the segment.
#[test]
fn a_segment_that_is_sealed_during_a_reclaim_needs_another_one() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    for _ in 0..9 {
        append(&log, 1, 600_000, None);
    }
    drop(log);
    dir.delete_log(&tp(0)).unwrap();
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    wait_for_seals(&dir);
    assert!(dir.is_sealing());
    assert_eq!(dir.reclaim().unwrap().removed_segments, 1);
    assert!(!dir.is_sealing());
}

/// Regression: a rewritten segment kept the offsets of removed batches. So its live bytes were underestimated, and
/// every call rewrote it again.
#[test]
fn a_segment_is_not_rewritten_again_without_more_dead_bytes() {
    let disk = FaultyDisk::new(1);
    let (dir, log, batches) = filled(&disk, &small_segments());
    drop(log);
    dir.close().unwrap();
    let dir = open(&disk, &small_segments()).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    let start = log.inner().spans[0].end_offset - 4;
    log.advance_log_start_offset(Offset(start)).unwrap();
    dir.flush().unwrap();
    assert_eq!(dir.reclaim().unwrap().rewritten_segments, 1);
    for _ in 0..3 {
        assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    }
    let expected = batches[start as usize..].concat();
    assert_eq!(read_all(&log, 10_000), expected);
    disk.restart();
    drop((log, dir));
    let dir = open(&disk, &small_segments()).unwrap();
    assert_eq!(dir.reclaim().unwrap(), Reclaimed::default());
    assert_eq!(read_all(&dir.log(&tp(0)).unwrap(), 10_000), expected);
}

/// The estimate of the live bytes is wrong if the log start is in a batch with most of the offsets.
#[test]
fn a_wrong_estimate_causes_one_rewrite() {
    let disk = FaultyDisk::new(1);
    let config = small_segments();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let mut expected = Vec::new();
    for records in [1, 1, 1, 1, 1, 1, 1, 1, 1, 1_000, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1] {
        expected.push(append(&log, records, 1_000, None));
        dir.flush().unwrap();
    }
    drop(log);
    dir.close().unwrap();
    let dir = open(&disk, &config).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    // One offset of the batch of 1,000 is live.
    log.advance_log_start_offset(Offset(1_008)).unwrap();
    dir.flush().unwrap();
    let rewrites: usize = (0..5).map(|_| dir.reclaim().unwrap().rewritten_segments).sum();
    assert_eq!(rewrites, 1);
    assert_eq!(read_all(&log, 10_000), expected[9..].concat());
}

/// Regression: if every segment had a few records of another topic, deletions freed nothing on a full disk.
#[test]
fn a_deleted_log_frees_space_on_a_full_disk() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { segment_bytes: 1 << 20, tail_cache_bytes: 0, ..small_segments() };
    let dir = open(&disk, &config).unwrap();
    let [large, small] = [0, 1].map(|partition| dir.create_log(tp(partition)).unwrap());
    disk.set_faults(Faults { capacity_bytes: Some(32 << 20), ..Faults::default() });
    let mut kept = Vec::new();
    while append_at(&large, 1, 100_000, None, 0).is_ok() {
        kept.extend(append_at(&small, 1, 5_000, None, 0));
        dir.flush().unwrap();
    }
    assert!(dir.is_full());
    drop(large);
    dir.delete_log(&tp(0)).unwrap();
    while dir.reclaim().unwrap() != Reclaimed::default() || dir.is_sealing() {}
    dir.check_space();
    assert!(!dir.is_full());
    assert!(disk.used_bytes() < 8 << 20, "{} bytes are used", disk.used_bytes());
    assert_eq!(read_all(&small, usize::MAX), kept.concat());
}
