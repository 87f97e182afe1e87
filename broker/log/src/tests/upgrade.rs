//! Tests log dirs of a release that had no transactions.

use redb::ReadableTable;

use super::transactions::{check_verified, end, write};
use super::*;
use crate::disk::{Access, Disk};
use crate::schema::{
    ENTRIES, EntriesEncoder, Entry, SEGMENT, SEGMENT_HEADER, SegmentHeader, decode_entries, segment_number,
};
use crate::segment::open_writable;
use crate::state::Change;

/// Changes the segments of a closed log dir as if version 2 had written them: no entry has a transaction's outcome.
fn make_older(disk: &FaultyDisk) {
    let names = disk.list(&dir_path()).unwrap();
    for name in names.iter().filter(|name| segment_number(name).is_some()) {
        let database = open_writable(disk, &dir_path().join(name), Access::Write).unwrap().database;
        let transaction = database.begin_write().unwrap();
        {
            let mut rows = transaction.open_table(SEGMENT).unwrap();
            let header = rows.get(SEGMENT_HEADER).unwrap().unwrap().value().to_vec();
            let header = SegmentHeader { format_version: 2, ..SegmentHeader::decode(&header).unwrap() };
            rows.insert(SEGMENT_HEADER, header.encode().as_slice()).unwrap();
            let mut rows = transaction.open_table(ENTRIES).unwrap();
            let commits = rows.iter().unwrap().map(Result::unwrap);
            let commits: Vec<_> =
                commits.map(|(key, row)| (key.value(), without_outcomes(row.value()))).collect();
            for (key, row) in commits {
                rows.insert(key, row.as_slice()).unwrap();
            }
        }
        transaction.commit().unwrap();
        database.close().unwrap();
    }
}

fn without_outcomes(row: &[u8]) -> Vec<u8> {
    let mut entries = Vec::new();
    decode_entries(row, |entry, position| entries.push((entry, position))).unwrap();
    let mut encoder = EntriesEncoder::new(entries[0].1);
    for (mut entry, _) in entries {
        if let Entry::Change(_, Change::Append(batch)) = &mut entry {
            batch.marker = None;
        }
        encoder.push(&entry);
    }
    encoder.finish()
}

/// Symptom: after an upgrade, consumers of committed records got no further. Cause: while the broker had an older
/// release, it had stored the markers of transactions without their outcomes.
#[test]
fn a_log_with_transactions_of_an_older_release_is_damaged_until_it_is_copied_again() {
    // The transactions are in the newest segment, or in an older one.
    for later_batches in [0, 50] {
        let disk = FaultyDisk::new(1);
        let dir = open(&disk, &small_segments()).unwrap();
        let (log, other) = (dir.create_log(tp(0)).unwrap(), dir.create_log(tp(1)).unwrap());
        for committed in [true, false] {
            write(&log, 1);
            end(&log, 1, committed);
        }
        for _ in 0..=later_batches {
            append(&other, 1, 1_000, None);
            dir.flush().unwrap();
        }
        drop((log, other));
        let close = |dir: LogDir| dir.close().unwrap();
        close(dir);
        make_older(&disk);

        let is_damaged = |dir: &LogDir| [0, 1].map(|partition| dir.log(&tp(partition)).unwrap().is_damaged());
        // The mark stays when this release begins a segment of its own.
        for _ in 0..2 {
            let dir = open(&disk, &small_segments()).unwrap();
            assert_eq!(is_damaged(&dir), [true, false]);
            let producers = dir.log(&tp(0)).unwrap().producer_states();
            assert_eq!(
                producers.first_open_offset(),
                None,
                "if there is no other replica, this one can be read"
            );
            append(&dir.log(&tp(1)).unwrap(), 1, 100, None);
            close(dir);
        }
        check_verified(&disk);
        let dir = open(&disk, &small_segments()).unwrap();
        dir.log(&tp(0)).unwrap().truncate_fully_and_start_at(Offset(0)).unwrap();
        dir.flush().unwrap();
        assert_eq!(is_damaged(&dir), [false, false]);
        close(dir);
        assert_eq!(is_damaged(&open(&disk, &small_segments()).unwrap()), [false, false]);
    }
}
