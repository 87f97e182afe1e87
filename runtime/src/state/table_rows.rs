//! Reads a table from the copies of its partitions.
//!
//! A key can be in several partitions: its producer may have been replaced by one with another partitioner, or partitions
//! were added. In each partition the last record of the key counts, and among these the one with the latest timestamp. So
//! a copy has a *row* for each key: the value or the tombstone, with its timestamp.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use millstream_port::StateError;

use super::copy::LocalCopy;
use super::entry::Entry;
use super::lookup::Lookup;
use super::scan::SCAN_BYTES_MAX;
use crate::partitioner::partition_of_key;

/// The last byte of a row. Before it are the value, and the timestamp in big-endian order.
const VALUE: u8 = 1;
const TOMBSTONE: u8 = 0;

/// Replaces the content of `row` by the row of a record.
pub(super) fn encode_row(value: Option<&[u8]>, timestamp: i64, row: &mut Vec<u8>) {
    row.clear();
    row.extend_from_slice(value.unwrap_or_default());
    row.extend_from_slice(&timestamp.to_be_bytes());
    row.push(if value.is_some() { VALUE } else { TOMBSTONE });
}

/// The last record of a key in one partition.
struct Row {
    /// None for a tombstone.
    value: Option<Entry>,
    timestamp: i64,
    partition: i32,
}

impl Row {
    fn decode(mut entry: Entry, of: &LocalCopy) -> Result<Self, StateError> {
        let Some((value, &[timestamp @ .., kind])) = entry.bytes.split_last_chunk::<9>() else {
            return Err(StateError::Damaged("it has a row without a timestamp".to_owned()));
        };
        let value_bytes = value.len();
        entry.bytes.truncate(value_bytes);
        let value = (kind == VALUE).then_some(entry);
        Ok(Self { value, timestamp: i64::from_be_bytes(timestamp), partition: of.of().partition })
    }

    /// With equal timestamps, the partition that Kafka's default partitioner chooses now wins, and then the higher one.
    fn is_newer_than(&self, other: &Self, key: &[u8], partitions: usize) -> bool {
        let home = partition_of_key(key, i32::try_from(partitions).unwrap_or(i32::MAX));
        let rank = |row: &Self| (row.timestamp, row.partition == home, row.partition);
        rank(self) > rank(other)
    }

    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.bytes.len())
    }
}

/// Returns the newest value of each key, in the order of the keys. None if they have more than `bytes_max`.
pub(super) fn look_up(
    copies: &[&LocalCopy],
    keys: &[Vec<u8>],
    bytes_max: usize,
) -> Result<Option<Vec<Option<Entry>>>, StateError> {
    let mut lookup = Lookup::new(keys.iter().map(Vec::as_slice).collect(), bytes_max);
    let wanted = lookup.all();
    let mut newest: Vec<Option<Row>> = keys.iter().map(|_| None).collect();
    for copy in copies {
        copy.look_up(&mut lookup, wanted.clone())?;
        for (at, entry) in lookup.take_values() {
            let row = Row::decode(entry, copy)?;
            if newest[at].as_ref().is_none_or(|other| row.is_newer_than(other, &keys[at], copies.len())) {
                newest[at] = Some(row);
            }
        }
    }
    Ok(lookup.into_values().map(|_| newest.into_iter().map(|row| row?.value).collect()))
}

/// Passes the newest values of a range to `each`, in the order of their keys. `expected` is the number that it will take.
pub(super) fn scan(
    copies: &[&LocalCopy],
    mut range: Range<Vec<u8>>,
    mut expected: usize,
    each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
) -> Result<(), StateError> {
    loop {
        let Page { rows, next } = Page::read(copies, &range, expected)?;
        let mut values = rows.iter().filter_map(|(key, row)| Some((key, row.value.as_ref()?)));
        match (values.try_for_each(|(key, value)| each(key, value)), next) {
            (ControlFlow::Continue(()), Some(next)) => range.start = next,
            _ => return Ok(()),
        }
        // Tombstones have taken some of the room.
        expected = expected.saturating_mul(2);
    }
}

/// The newest rows of the first keys of a range.
struct Page {
    rows: BTreeMap<Vec<u8>, Row>,
    /// The first key for which there was no room.
    next: Option<Vec<u8>>,
}

impl Page {
    /// Reads `at_most` rows. Of large ones it reads fewer, but at least one.
    fn read(copies: &[&LocalCopy], range: &Range<Vec<u8>>, at_most: usize) -> Result<Self, StateError> {
        let (mut page, mut bytes) = (Self { rows: BTreeMap::new(), next: None }, 0);
        for copy in copies {
            let mut outcome = Ok(());
            copy.scan(&[], range.clone(), &mut |key, entry| {
                if page.next.as_deref().is_some_and(|next| key >= next) {
                    return ControlFlow::Break(());
                }
                let row = match Row::decode(entry.clone(), copy) {
                    Ok(row) => row,
                    Err(error) => {
                        outcome = Err(error);
                        return ControlFlow::Break(());
                    }
                };
                if page.rows.get(key).is_none_or(|other| row.is_newer_than(other, key, copies.len())) {
                    bytes += key.len() + row.bytes();
                    bytes -= page.rows.insert(key.to_vec(), row).map_or(0, |older| key.len() + older.bytes());
                }
                while page.rows.len() > 1
                    && (page.rows.len() > at_most || bytes > SCAN_BYTES_MAX)
                    && let Some((last, row)) = page.rows.pop_last()
                {
                    bytes -= last.len() + row.bytes();
                    page.next = Some(last);
                }
                ControlFlow::Continue(())
            })?;
            outcome?;
        }
        Ok(page)
    }
}
