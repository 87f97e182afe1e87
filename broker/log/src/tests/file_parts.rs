//! Tests of batches that are returned as parts of segment files.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use millstream_base::clock::SystemClock;

use super::*;
use crate::disk::FileDisk;
use crate::pieces::{LEAF_OVERHEAD_BYTES, PIECE_BYTES_MAX};
use crate::places::Place;
use crate::stored_bytes::StoredBytes;

/// Nothing is cached, so every read goes to the file.
fn uncached(segment_bytes: u64) -> LogDirConfig {
    LogDirConfig { segment_bytes, tail_cache_bytes: 0, block_cache_bytes: 0, ..LogDirConfig::default() }
}

fn open_files(path: &Path, config: &LogDirConfig) -> LogDir {
    let context = LogDirContext {
        clock: SystemClock::shared(),
        disk: Arc::new(FileDisk),
        metrics: Arc::new(NoMetrics),
    };
    LogDir::open(path, config.clone(), context).unwrap()
}

/// Reads as for a client that takes parts of files.
fn fetch(log: &Log, from: i64, bytes_max: usize) -> ReadOutcome<StoredBytes> {
    log.read_stored(&request(from, bytes_max), true).unwrap()
}

fn sent(outcome: &ReadOutcome<StoredBytes>) -> Vec<u8> {
    let bytes = outcome.data.iter().map(|chunk| match chunk {
        StoredBytes::Memory(bytes) => bytes.clone(),
        StoredBytes::File(part) => part.read().unwrap(),
    });
    bytes.collect::<Vec<_>>().concat()
}

fn is_all_in_files(outcome: &ReadOutcome<StoredBytes>) -> bool {
    !outcome.data.is_empty() && outcome.data.iter().all(StoredBytes::is_in_file)
}

#[test]
fn parts_of_files_have_the_bytes_that_other_readers_get() {
    let home = tempfile::tempdir().unwrap();
    let dir = open_files(home.path(), &uncached(1 << 20));
    let [log, other] = [0, 1].map(|partition| dir.create_log(tp(partition)).unwrap());
    for _ in 0..5 {
        for bytes in [100, 9_000, 20_000, 300_000] {
            append(&log, 3, bytes, None);
            append(&other, 1, 5_000, None);
        }
        dir.flush().unwrap();
    }
    let first = fetch(&log, 0, usize::MAX);
    assert_eq!(sent(&first), read_all(&log, 1));
    let end = log.log_end_offset().0;
    let mut with_files = 0;
    for from in 0..end {
        for bytes_max in [1, 50_000, usize::MAX] {
            let (fetched, read) = (fetch(&log, from, bytes_max), read(&log, from, bytes_max));
            assert_eq!(
                (fetched.offsets, fetched.is_full, fetched.bytes),
                (read.offsets, read.is_full, read.bytes)
            );
            assert_eq!(sent(&fetched), read.data.concat());
            let begins_inside = from % 3 != 0;
            let has_files = fetched.data.iter().any(StoredBytes::is_in_file);
            assert!(!(has_files && begins_inside), "the caller has to look into the batch at {from}");
            with_files += usize::from(has_files);
        }
    }
    assert!(with_files > 20, "{with_files}");
    assert!(!fetch(&other, 0, usize::MAX).data.iter().any(StoredBytes::is_in_file), "its batches are small");
}

#[test]
fn the_first_reader_gets_parts_of_the_file_only_for_intact_batches() {
    let home = tempfile::tempdir().unwrap();
    let dir = open_files(home.path(), &uncached(8 << 20));
    let log = dir.create_log(tp(0)).unwrap();
    // Each batch lies in two pieces.
    let batches = [0; 3].map(|_| {
        let batch = append(&log, 1, PIECE_BYTES_MAX + 127_000, None);
        dir.flush().unwrap();
        batch
    });
    let segment = log.inner().spans[0].segment.clone();
    let file = File::options().read(true).write(true).open(&segment.path).unwrap();
    let known = places(&log, 0);
    let [_, _, first_piece, _, _, last_piece] = known[..] else { panic!("{known:?}") };
    for damaged in
        [first_piece.data_offset() + 1_000, last_piece.data_offset() + last_piece.length as u64 - 1]
    {
        let mut byte = [0];
        file.read_exact_at(&mut byte, damaged).unwrap();
        file.write_all_at(&[!byte[0]], damaged).unwrap();
    }
    let intact = fetch(&log, 0, 1);
    assert!(is_all_in_files(&intact));
    assert_eq!(sent(&intact), batches[0]);
    for (offset, batch) in (0..).zip(&batches).skip(1) {
        // A reader that finds damage forgets the places.
        known.iter().for_each(|place| segment.places.insert(*place));
        // redb still has the right pages in its cache.
        let fetched = fetch(&log, offset, 1);
        assert!(!fetched.data.iter().any(StoredBytes::is_in_file));
        assert!(sent(&fetched) == *batch);
    }
}

/// Regression: a batch that was verified once was sent from the file forever, whatever happened to the file.
#[test]
fn a_batch_that_was_sent_is_verified_again() {
    let home = tempfile::tempdir().unwrap();
    let dir = open_files(home.path(), &uncached(8 << 20));
    let log = dir.create_log(tp(0)).unwrap();
    let batch = append(&log, 1, 127_000, None);
    dir.flush().unwrap();
    assert!(is_all_in_files(&fetch(&log, 0, 1)));
    let file = File::options().write(true).open(&log.inner().spans[0].segment.path).unwrap();
    let start = places(&log, 0)[0].data_offset();
    // The first of these bytes is in the leader epoch.
    for at in [14, 500] {
        file.write_all_at(&[!batch[at]], start + at as u64).unwrap();
        dir.watch_for_damage();
        // redb still has the right page in its cache.
        assert!(sent(&fetch(&log, 0, 1)) == batch);
    }
}

#[test]
fn a_removed_segment_can_still_be_sent() {
    let home = tempfile::tempdir().unwrap();
    let config = uncached(20_000);
    let dir = open_files(home.path(), &config);
    let log = dir.create_log(tp(0)).unwrap();
    let batches = [30_000, 40_000, 100].map(|bytes| {
        let batch = append(&log, 1, bytes, None);
        dir.flush().unwrap();
        batch
    });
    drop(log);
    dir.close().unwrap();

    // The first read finds the places, the second one verifies what is there.
    let dir = open_files(home.path(), &config);
    let log = dir.log(&tp(0)).unwrap();
    for _ in 0..2 {
        assert_eq!(read_all(&log, 1), batches.concat());
    }
    let fetched =
        log.read_stored(&ReadRequest { upper_bound: Offset(2), ..request(0, usize::MAX) }, true).unwrap();
    assert!(is_all_in_files(&fetched));
    log.advance_log_start_offset(Offset(2)).unwrap();
    dir.flush().unwrap();
    assert_eq!(dir.reclaim().unwrap().removed_segments, 2);
    drop(log);
    dir.close().unwrap();
    assert_eq!(sent(&fetched), batches[..2].concat());
}

/// The connection of a client ends because a part can't be read. When the client asks again, redb must read it, which
/// finds the damage.
#[test]
fn an_unreadable_part_is_not_returned_again() {
    let home = tempfile::tempdir().unwrap();
    let dir = open_files(home.path(), &uncached(1 << 20));
    let log = dir.create_log(tp(0)).unwrap();
    let batch = append(&log, 1, 300_000, None);
    dir.flush().unwrap();
    read_all(&log, 1);
    let fetched = fetch(&log, 0, usize::MAX);
    assert!(is_all_in_files(&fetched));
    let segment = log.inner().spans[0].segment.clone();
    let place = segment.places.find(0).unwrap();
    File::options().write(true).open(&segment.path).unwrap().set_len(place.page_offset).unwrap();
    let StoredBytes::File(part) = &fetched.data[0] else { panic!("{fetched:?}") };
    assert!(part.read().is_err());
    // redb still has the page in its cache.
    let again = fetch(&log, 0, usize::MAX);
    assert!(!again.data.iter().any(StoredBytes::is_in_file));
    assert_eq!(sent(&again), batch);
}

/// Returns the known places of a segment.
fn places(log: &Log, segment: usize) -> Vec<Place> {
    let segment = log.inner().spans[segment].segment.clone();
    let mut position = 0;
    let mut places = Vec::new();
    while position < segment.bytes() {
        match segment.places.find(position) {
            Some(place) => {
                position = place.position + place.length as u64;
                places.push(place);
            }
            None => position += 1,
        }
    }
    places
}

/// The kernel sends pages of the file, and reads them again until the peer has them. So nobody may write them again:
/// see `stored_bytes.rs`. This is a property of redb, which an update could change.
#[test]
fn redb_never_writes_the_page_of_a_piece_again() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &uncached(8 << 20)).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let path = dir_path().join("0000000001.redb");
    let content = |file: &[u8], place: &Place| {
        let start = place.page_offset as usize;
        file.get(start..start + LEAF_OVERHEAD_BYTES + place.length).map(<[u8]>::to_vec)
    };
    let mut known: Vec<(Place, Vec<u8>)> = Vec::new();
    let sizes = [10, 3_000, 4_100, 9_000, 20_000, 70_000, 130_000, PIECE_BYTES_MAX - 61, 300_000, 1_000_000];
    let mut random = SeededRandom::new(1);
    // The last commit makes the segment full.
    while log.inner().spans.len() < 2 {
        for _ in 0..=random.below(3) {
            append(&log, 1, sizes[random.below(sizes.len() as u64) as usize], None);
        }
        dir.flush().unwrap();
        let file = disk.contents(&path).unwrap();
        let new = places(&log, 0).into_iter().skip(known.len());
        known.extend(new.map(|place| (place, content(&file, &place).unwrap())));
    }
    dir.close().unwrap();
    let file = disk.contents(&path).unwrap();
    assert!(known.len() > 20);
    for (place, written) in known {
        assert!(content(&file, &place) == Some(written), "{place:?} has changed");
    }
}
