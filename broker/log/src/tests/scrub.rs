//! Tests of scrubbing.

use super::*;
use crate::scrub::{Scrub, Scrubbed};

/// Scrubs until the pass is complete, in steps.
fn scrub_all(dir: &LogDir, step_bytes: u64) -> Scrubbed {
    let mut pass = Scrub::default();
    let mut all = Scrubbed::default();
    while !all.is_done {
        let step = dir.scrub(&mut pass, step_bytes);
        assert!(step.is_done || step.bytes >= step_bytes, "each step makes progress");
        all.batches += step.batches;
        all.bytes += step.bytes;
        all.damaged += step.damaged;
        all.is_done = step.is_done;
    }
    all
}

/// Returns a log of 60 batches in several segments, with its log dir and its batches. All segments but the last are
/// sealed.
fn sealed(disk: &FaultyDisk) -> (LogDir, Arc<Log>, Vec<Bytes>) {
    let dir = open(disk, &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let batches = (0..60).map(|_| append(&log, 1, 1_000, None)).inspect(|_| dir.flush().unwrap()).collect();
    drop(log);
    dir.close().unwrap();
    let dir = open(disk, &small_segments()).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    (dir, log, batches)
}

/// Returns the end offset of the first segment. Each batch has one offset.
fn first_end(log: &Log) -> i64 {
    log.inner().spans[0].end_offset
}

/// Flips a bit in the middle of a batch on disk.
fn damage(disk: &FaultyDisk, file: &str, batch: &Bytes) {
    let path = dir_path().join(file);
    let contents = disk.contents(&path).unwrap();
    // These header fields identify a batch: offset, epoch, checksum.
    let at = contents.windows(21).position(|window| window == &batch[..21]).unwrap();
    disk.flip_bit(&path, at + 500, 3);
}

#[test]
fn every_batch_of_all_segments_is_checked() {
    let disk = FaultyDisk::new(1);
    let (dir, _, batches) = sealed(&disk);
    let bytes = batches.iter().map(|batch| batch.len() as u64).sum();
    for step_bytes in [1, 5_000, u64::MAX] {
        let scrubbed = scrub_all(&dir, step_bytes);
        assert_eq!(scrubbed, Scrubbed { batches: 60, bytes, damaged: 0, is_done: true });
    }
}

#[test]
fn damage_is_found_only_in_live_batches() {
    let disk = FaultyDisk::new(1);
    let (dir, log, batches) = sealed(&disk);
    let first_end = first_end(&log);
    damage(&disk, "0000000001.redb", &batches[3]);
    damage(&disk, "0000000065.redb", &batches[first_end as usize]);
    assert_eq!(scrub_all(&dir, 5_000).damaged, 2);
    log.advance_log_start_offset(Offset(10)).unwrap();
    dir.flush().unwrap();
    assert_eq!(scrub_all(&dir, 5_000).damaged, 1);
    dir.delete_log(&tp(0)).unwrap();
    dir.flush().unwrap();
    assert_eq!(scrub_all(&dir, 5_000).damaged, 0);
}

#[test]
fn a_segment_that_is_removed_during_a_scrub_is_skipped() {
    let disk = FaultyDisk::new(1);
    let (dir, log, _) = sealed(&disk);
    let first_end = first_end(&log);
    let mut pass = Scrub::default();
    assert_eq!(dir.scrub(&mut pass, 5_000).batches, 5);
    log.advance_log_start_offset(Offset(first_end)).unwrap();
    dir.flush().unwrap();
    assert_eq!(dir.reclaim().unwrap().removed_segments, 1);
    let rest = dir.scrub(&mut pass, u64::MAX);
    assert_eq!((rest.batches, rest.damaged, rest.is_done), ((60 - first_end) as u64, 0, true));
}
