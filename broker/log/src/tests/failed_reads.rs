//! Tests of pages that can't be read, once or permanently.

use super::*;
use crate::scrub::Scrub;
use crate::testing::Faults;

const FIRST_SEGMENT: &str = "0000000001.redb";

/// Returns a log dir, its two logs, and the batches of both. Every segment has batches of both logs. Nothing is
/// cached.
fn two_logs(disk: &FaultyDisk, config: &LogDirConfig) -> (LogDir, [Arc<Log>; 2], [Vec<Bytes>; 2]) {
    let dir = open(disk, config).unwrap();
    let logs = [0, 1].map(|partition| dir.create_log(tp(partition)).unwrap());
    let mut batches = [Vec::new(), Vec::new()];
    for _ in 0..12 {
        // Each batch has pages of its own.
        for (log, (batches, bytes)) in logs.iter().zip(batches.iter_mut().zip([5_000, 6_000])) {
            batches.push(append(log, 1, bytes, None));
            dir.flush().unwrap();
        }
    }
    drop(logs);
    dir.close().unwrap();
    let dir = open(disk, config).unwrap();
    let logs = [0, 1].map(|partition| dir.log(&tp(partition)).unwrap());
    (dir, logs, batches)
}

/// Makes the pages of a batch unreadable.
fn lose(disk: &FaultyDisk, batch: &Bytes) {
    let path = dir_path().join(FIRST_SEGMENT);
    let contents = disk.contents(&path).unwrap();
    let copies = (0..contents.len()).filter(|at| contents[*at..].starts_with(&batch[..21]));
    copies.for_each(|at| disk.lose_byte(&path, at + 500));
}

/// Regression: after one failed read, redb refused all others. All partitions lost the segment, or the log dir
/// failed.
#[test]
fn a_read_that_fails_once_is_retried() {
    let disk = FaultyDisk::new(1);
    let (dir, logs, batches) = two_logs(&disk, &small_segments());
    for (log, batches) in logs.iter().zip(&batches) {
        disk.set_faults(Faults { failing_reads: 1, ..Faults::default() });
        assert_eq!(read_all(log, 8_000), batches.concat());
        assert_eq!(disk.faults().failing_reads, 0, "the disk was read");
        assert!(!log.is_damaged());
    }
    disk.set_faults(Faults { failing_reads: 1, ..Faults::default() });
    append(&logs[0], 1, 100, None);
    dir.close().unwrap();
}

#[test]
fn a_lost_page_affects_only_its_own_partition() {
    let disk = FaultyDisk::new(1);
    let (dir, [log, other], [batches, others]) = two_logs(&disk, &small_segments());
    lose(&disk, &batches[1]);
    assert_eq!(read(&log, 0, usize::MAX).data.concat(), batches[0], "what comes before can be read");
    assert!(!log.is_damaged());
    for _ in 0..2 {
        let error = log.read_blocking(&request(1, usize::MAX)).unwrap_err();
        assert!(matches!(error, ReadError::Storage(StorageError::Segment { .. })), "{error}");
        assert_eq!(read_all(&other, usize::MAX), others.concat());
        assert_eq!(read(&log, 2, 1).data.concat(), batches[2]);
    }
    assert!(log.is_damaged() && !other.is_damaged());
    for log in [&log, &other] {
        append(log, 1, 100, None);
    }
    dir.flush().unwrap();
    assert_eq!(other.log_end_offset(), Offset(13));
    drop((log, other));
    dir.close().unwrap();
}

#[test]
fn a_scrub_finds_a_lost_page_and_continues_after_it() {
    let disk = FaultyDisk::new(1);
    let (dir, [log, other], [batches, _]) = two_logs(&disk, &small_segments());
    lose(&disk, &batches[1]);
    let all = dir.scrub(&mut Scrub::default(), u64::MAX);
    assert_eq!((all.batches, all.damaged), (24, 1));
    assert!(log.is_damaged() && !other.is_damaged());
}
