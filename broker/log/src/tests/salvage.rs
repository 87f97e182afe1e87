//! Damages files at random, and checks that a start never hides the damage and that a salvage lists all losses.
//!
//! `MILLSTREAM_DAMAGE_SEEDS=N` runs more seeds, and `MILLSTREAM_DAMAGE_SEED=SEED` one.

#![expect(clippy::print_stdout, reason = "a failed run is repeated with the seed that it printed")]

mod sample;

use std::fs;

use millstream_record::RecordBatch;
use tempfile::TempDir;

use self::sample::{Files, Logs, logs_of, open_files, sample};
use super::*;
use crate::disk::{Disk, FileDisk};
use crate::inspect::verify;
use crate::salvage::{LossKind, SalvageOptions, Salvaged, correct_file, salvage, salvage_from};

const PAGE: usize = 4096;

fn seeds() -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|number: String| number.parse::<u64>().unwrap());
    number("MILLSTREAM_DAMAGE_SEED")
        .map_or(0..number("MILLSTREAM_DAMAGE_SEEDS").unwrap_or(2), |seed| seed..seed + 1)
}

pub(super) fn options(is_dry_run: bool) -> SalvageOptions {
    SalvageOptions { is_dry_run, replicated: [tp(0)].into(), now_ms: 7 }
}

fn written(files: &Files) -> TempDir {
    let home = tempfile::tempdir().unwrap();
    files.iter().for_each(|(name, bytes)| fs::write(home.path().join(name), bytes).unwrap());
    home
}

fn is_compacted(path: &std::path::Path) -> bool {
    let number = crate::schema::segment_number(path.file_name().unwrap().to_str().unwrap()).unwrap();
    number % crate::roll::SEGMENT_NUMBER_STEP != 1
}

/// Checks that a broker serves the right records, or says that it can't.
fn check_start(files: &Files, before: &Logs) {
    let home = written(files);
    match open_files(home.path()) {
        Err(error) => assert!(error.is_damage(), "{error:?}"),
        Ok(dir) => match logs_of(&dir) {
            Ok(logs) => assert!(logs == *before, "the damage was not noticed"),
            Err(error) => assert_ne!(dir.watch_for_damage(), [], "{error:?}"),
        },
    }
}

/// Salvages the files, and compares the logs with those from before the damage. Returns the number of lost batches, too.
fn check_salvage(files: &Files, before: &Logs) -> (Salvaged, usize) {
    let home = written(files);
    let salvaged = salvage(home.path(), &options(false)).unwrap();
    for (name, bytes) in files {
        let original = fs::read(home.path().join(".damaged-7").join(name));
        assert!(original.is_ok() || !salvaged.lacks_changes, "{name} may be reclaimed");
        assert!(
            original.or_else(|_| fs::read(home.path().join(name))).unwrap() == *bytes,
            "{name} has changed"
        );
    }
    let disk: Arc<dyn Disk> = Arc::new(FileDisk);
    assert_eq!(verify(home.path(), &disk, Arc::new(ManualClock::default())).unwrap().findings, []);
    assert_eq!(salvage(home.path(), &options(false)).unwrap().originals, None, "nothing is left to do");
    let dir = open_files(home.path()).unwrap();
    let after = logs_of(&dir).unwrap();
    assert!(salvaged.lacks_changes || after.keys().eq(before.keys()));
    let mut lost = 0;
    // The last log is deleted and created again, which a lost history doesn't show.
    for (id, before) in before.iter().filter(|(id, _)| !salvaged.lacks_changes || **id != tp(4)) {
        let after = &after[id];
        let losses: Vec<_> = salvaged.losses.iter().filter(|loss| loss.partition == *id).collect();
        let is_listed =
            |offset: i64| losses.iter().any(|loss| loss.offsets.contains(&offset.max(before.start)));
        assert!(after.end >= before.end, "{id}: offsets are reused");
        if salvaged.lacks_changes && *id == tp(3) {
            // A lost history may have truncated this log.
            continue;
        }
        if !salvaged.lacks_changes {
            assert_eq!((after.start, after.end), (before.start, before.end));
            assert_eq!(dir.log(id).unwrap().is_damaged(), *id == tp(0) && !losses.is_empty());
        }
        // Without a compacted segment, older segments have its batches with the records that it had removed.
        let is_uncompacted = *id == tp(2) && salvaged.segments.iter().any(|path| is_compacted(path));
        let is_kept = |offset: &i64, batch: &Vec<u8>| {
            let found = after.batches.get(offset);
            found.is_some_and(|found| found == batch || (is_uncompacted && found.len() > batch.len()))
        };
        for (offset, _) in before.batches.iter().filter(|(offset, batch)| !is_kept(offset, batch)) {
            assert!(is_listed(*offset), "{id}: the loss of {offset} is not listed: {salvaged:?}");
            lost += 1;
        }
        assert!(before.committed.difference(&after.committed).all(|offset| is_listed(*offset)), "{id}");
        for offset in after.committed.range(before.start..).filter(|_| !is_uncompacted) {
            assert!(before.committed.contains(offset), "{id}: {offset} was dead or aborted: {salvaged:?}");
            assert!(before.batches[offset] == after.batches[offset], "{id}: {offset} has changed");
        }
        assert!(
            after.first_open.is_none()
                || before.first_open.is_some_and(|open| Some(open) <= after.first_open)
        );
        append(&dir.log(id).unwrap(), 1, 10, None);
    }
    dir.close().unwrap();
    (salvaged, lost)
}

/// Chooses a file, and the start of a page in it that was written.
fn any_page(files: &Files, random: &mut SeededRandom) -> (String, usize) {
    let (name, bytes) = files.iter().nth(random.below(files.len() as u64) as usize).unwrap();
    let is_first_of_page = random.chance(70);
    let is_chosen = |at: &usize| if is_first_of_page { matches!(bytes[*at], 1 | 2) } else { bytes[*at] != 0 };
    let pages: Vec<usize> = (0..bytes.len()).step_by(PAGE).filter(is_chosen).collect();
    (name.clone(), if random.chance(10) { 0 } else { pages[random.below(pages.len() as u64) as usize] })
}

#[test]
fn a_flipped_byte_costs_at_most_its_batch() {
    for seed in seeds() {
        let (intact, before) = sample(seed, seed.is_multiple_of(2));
        let mut random = SeededRandom::new(seed);
        for _ in 0..12 {
            let (name, page) = any_page(&intact, &mut random);
            let within = [16, 64, 320, PAGE as u64][random.below(4) as usize];
            let at = page + random.below(within) as usize;
            let mask = if random.chance(70) { 1 << random.below(8) } else { 1 + random.below(255) as u8 };
            println!("seed {seed}: {name}, byte {at} ^ {mask}");
            let mut files = intact.clone();
            files.get_mut(&name).unwrap()[at] ^= mask;
            check_start(&files, &before);
            let (salvaged, lost) = check_salvage(&files, &before);
            assert!(lost <= 1 && salvaged.losses.len() <= 1 && !salvaged.lacks_changes, "{salvaged:?}");
        }
    }
}

/// No checksum covers the byte that says which commit is the last one, and whether the file was closed.
#[test]
fn wrong_flags_in_the_header_lose_nothing() {
    for is_closed in [false, true] {
        let (intact, before) = sample(1, is_closed);
        for mask in [1, 2, 4, 0xff] {
            println!("closed: {is_closed}, mask {mask}");
            let mut files = intact.clone();
            files.values_mut().for_each(|bytes| bytes[9] ^= mask);
            check_start(&files, &before);
            assert_eq!(check_salvage(&files, &before).0.losses, []);
        }
    }
}

#[test]
fn the_losses_of_lost_pages_and_files_are_listed() {
    // With seed 39, a batch after a lost truncation was taken for that of another log.
    for seed in seeds().chain([39]) {
        let (intact, before) = sample(seed, seed.is_multiple_of(2));
        let mut random = SeededRandom::new(seed);
        for round in 0..8 {
            let (name, page) = any_page(&intact, &mut random);
            println!("seed {seed}, round {round}: {name}, byte {page}");
            let mut files = intact.clone();
            match round {
                0 => drop(files.remove(&name)),
                1 | 2 => files.get_mut(&name).unwrap().truncate(page + 100 * (round - 1)),
                _ => files.get_mut(&name).unwrap()[page..page + PAGE].fill(0),
            }
            check_start(&files, &before);
            check_salvage(&files, &before);
        }
    }
}

/// Inverts a byte in each copy of a batch.
fn invert(files: &mut Files, batch: &[u8], at: usize) {
    for bytes in files.values_mut() {
        let copies: Vec<_> = (0..bytes.len() - 21)
            .filter(|start| bytes[start + 20] == batch[20] && bytes[*start..].starts_with(batch))
            .collect();
        copies.into_iter().for_each(|start| bytes[start + at] ^= 0xff);
    }
}

#[test]
fn markers_and_fields_outside_of_the_checksum_are_restored() {
    let (mut files, before) = sample(1, true);
    let is_marker = |batch: &&Vec<u8>| RecordBatch::new(batch).unwrap().is_control();
    let (markers, others): (Vec<_>, Vec<_>) = before[&tp(1)].batches.values().partition(is_marker);
    // The first ones are in a rewritten segment, which has no entries.
    for marker in markers.iter().take(3).chain(markers.iter().rev().take(3)) {
        invert(&mut files, marker, 69);
    }
    for (batch, at) in others.iter().zip([7, 10, 14, 16]) {
        invert(&mut files, batch, at);
    }
    let (salvaged, lost) = check_salvage(&files, &before);
    assert_eq!((salvaged.segments.len(), salvaged.losses, lost), (2, vec![], 0));
}

/// Regression: redb took the commit for a torn one, and the next records got its offsets.
#[test]
fn damage_in_the_last_commit_before_a_kill_is_not_undone_silently() {
    let (mut files, before) = sample(1, false);
    let (offset, batch) = before[&tp(3)].batches.last_key_value().unwrap();
    invert(&mut files, &batch[..65], 64);
    assert!(open_files(written(&files).path()).is_err_and(|error| error.is_damage()));
    let (salvaged, _) = check_salvage(&files, &before);
    let losses: Vec<_> =
        salvaged.losses.into_iter().map(|loss| (loss.partition, loss.offsets, loss.kind)).collect();
    assert_eq!(losses, [(tp(3), *offset..before[&tp(3)].end, LossKind::Records)]);
}

#[test]
fn an_unreadable_sector_costs_only_its_batch() {
    let disk = FaultyDisk::new(1);
    let dir = open(&disk, &LogDirConfig::default()).unwrap();
    let log = dir.create_log(tp(0)).unwrap();
    let batches = [0; 3].map(|_| {
        let batch = append(&log, 2, 32_000, None);
        dir.flush().unwrap();
        batch
    });
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    assert!(matches!(salvage_from(&shared, &dir_path(), &options(true)), Err(OpenError::Locked { .. })));
    dir.close().unwrap();
    let path = dir_path().join("0000000001.redb");
    let at = disk.contents(&path).unwrap().windows(21).position(|start| start == &batches[1][..21]).unwrap();
    disk.lose_byte(&path, at + 10_000);
    let salvaged = salvage_from(&shared, &dir_path(), &options(true)).unwrap();
    assert_eq!((salvaged.kept_batches, salvaged.losses[0].offsets.clone()), (2, 2..4));
}

#[test]
fn a_file_that_is_in_use_is_not_corrected() {
    let home = tempfile::tempdir().unwrap();
    let _database = redb::Database::create(home.path().join("used.redb")).unwrap();
    let refused = correct_file(home.path(), "used.redb", &options(false));
    assert!(matches!(refused, Err(StorageError::Io { action: "lock", .. })), "{refused:?}");
}
