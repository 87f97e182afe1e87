//! Tests of reading pieces at their places in the file.

use super::*;
use crate::pieces::LEAF_OVERHEAD_BYTES;
use crate::places::Place;
use crate::testing::Faults;

/// Nothing is cached, so every read goes to the file.
fn uncached() -> LogDirConfig {
    LogDirConfig { tail_cache_bytes: 0, block_cache_bytes: 0, ..LogDirConfig::default() }
}

fn place(log: &Log, position: u64) -> Option<Place> {
    log.inner().spans[0].segment.places.find(position)
}

#[test]
fn places_are_known_from_writing_and_again_from_reading() {
    let disk = FaultyDisk::new(1);
    // redb keeps no batches of a sealed segment in its cache.
    let config = LogDirConfig { segment_bytes: 20_000, ..uncached() };
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let batches = [0; 3].map(|_| {
        let batch = append(&log, 1, 15_000, None);
        dir.flush().unwrap();
        batch
    });
    let batches = batches.concat();
    let is_right = |place: Place| {
        let contents = disk.contents(&dir_path().join("0000000001.redb")).unwrap();
        let start = place.page_offset as usize + LEAF_OVERHEAD_BYTES;
        contents[start..start + place.length] == batches[..place.length]
    };
    assert!(place(&log, 0).is_some_and(is_right));
    assert_eq!(read_all(&log, 1), batches);
    drop(log);
    dir.close().unwrap();

    let dir = open(&disk, &config).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    assert_eq!(place(&log, 0), None);
    assert_eq!(read_all(&log, 1), batches);
    assert!(place(&log, 0).is_some_and(is_right));
}

/// Symptom: without a block cache, a fetch of small batches took hundreds of times their memory. Cause: a reader read
/// the piece again for each batch in it. Fix: it keeps the last one.
#[test]
fn a_piece_is_read_once_for_all_of_its_batches() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &uncached()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let offsets = [Offset(0), Offset(1)];
    let batches = offsets.map(|offset| client_batch(1, 1_000, None, &payload(offset, 15_000)));
    let metas = vec![
        batch_meta(&batches[0], offsets[0], LeaderEpoch(3)),
        batch_meta(&batches[1], offsets[1], LeaderEpoch(3)),
    ];
    log.append(batches.concat().into(), metas).unwrap();
    dir.flush().unwrap();
    let outcome = read(&log, 0, usize::MAX);
    assert_eq!(outcome.offsets, Some((Offset(0), Offset(2))));
    assert_eq!(outcome.data.len(), 1, "both batches are in one buffer");
}

/// Symptom: after a power cut, a reader could get records that the log had lost. Cause: redb reads the last commit
/// before it undoes it, and the places of its pieces stayed known. Fix: they are forgotten once the file is open.
#[test]
fn the_places_of_a_lost_commit_are_forgotten() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &uncached()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let kept = append(&log, 1, 30_000, None);
    dir.flush().unwrap();
    append(&log, 1, 600_000, None);
    dir.flush().unwrap();
    let position = kept.len() as u64 + 300_000;
    let lost = place(&log, position).expect("the piece was written");
    disk.restart();
    drop((log, dir));
    // As if the power had failed before this piece was on disk.
    disk.flip_bit(&dir_path().join("0000000001.redb"), lost.page_offset as usize + LEAF_OVERHEAD_BYTES, 0);

    let dir = open(&disk, &uncached()).unwrap();
    let log = dir.log(&tp(0)).unwrap();
    assert_eq!(read_all(&log, 1), kept.to_vec());
    assert_eq!(place(&log, position), None);
}

/// Symptom: the memory of a broker grew with the segments that it had written. Cause: a sealed segment kept its places
/// until a reader had opened and closed it. Fix: sealed segments count as opened.
#[test]
fn few_sealed_segments_keep_their_places() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &small_segments()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    for _ in 0..40 {
        append(&log, 1, 9_000, None);
        dir.flush().unwrap();
    }
    drop(log);
    dir.close().unwrap();
    let segments = dir.shared.segments();
    assert!(segments.len() > 5);
    let known = segments.values().filter(|segment| segment.places.find(0).is_some()).count();
    assert!(known <= small_segments().open_segments_max + 1, "{known} of {} segments", segments.len());
}

/// Symptom: a busy log dir wrote each page twice. Cause: half of redb's cache was smaller than a commit, so redb wrote
/// pages early, and read them back for their checksums. Fix: the largest commit fits.
#[test]
fn the_largest_commit_reads_no_page_back() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig::default();
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    dir.flush().unwrap();
    // A failed read is retried once.
    disk.set_faults(Faults { failing_reads: 2, ..Faults::default() });
    append(&log, 1, config.commit_bytes_max, None);
    dir.flush().unwrap();
    assert_eq!(disk.faults().failing_reads, 2);
}

#[test]
fn a_wrong_place_is_harmless() {
    let disk = FaultyDisk::new(1);
    let config = LogDirConfig { block_cache_bytes: 1 << 20, ..uncached() };
    let dir = open(&disk, &config).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let batches = [30_000, 30_000, 30_000].map(|bytes| {
        let batch = append(&log, 1, bytes, None);
        dir.flush().unwrap();
        batch
    });
    let second = place(&log, batches[0].len() as u64).unwrap();
    let segment = log.inner().spans[0].segment.clone();
    let other_piece = Place { position: 0, ..second };
    // As if the file had shrunk.
    let after_end = Place { page_offset: 1 << 40, ..second };
    for wrong in [after_end, other_piece] {
        dir.shared.block_cache.forget(segment.id);
        segment.places.insert(wrong);
        for _ in 0..2 {
            assert_eq!(read_all(&log, 1), batches.concat());
        }
    }
    assert_ne!(place(&log, 0), Some(other_piece), "it was forgotten");
    assert!(!log.is_damaged());
}
