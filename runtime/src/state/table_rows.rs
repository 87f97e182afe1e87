//! Reads a table from the copies of its partitions.
//!
//! A key can be in several partitions: its producer may have been replaced by one with another partitioner, or partitions
//! were added. In each partition the last record of the key counts, and among these the one with the latest timestamp. So
//! a copy has a *row* for each key: the value or the tombstone, with its origin. Rows from before the last TRUNCATE stay
//! in the copy, and are not shown.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::{ControlFlow, Range};
use std::sync::LazyLock;

use bytes::Buf as _;
use memchr::memmem::Finder;
use millstream_description::Origin;
use millstream_port::StateError;
use millstream_value::FieldPath;

use super::copy::LocalCopy;
use super::entry::Entry;
use super::lookup::Lookup;
use super::scan::SCAN_BYTES_MAX;
use crate::partitioner::partition_of_key;

/// The last byte of a row. Before it are the value, and the numbers of the origin in big-endian order.
const VALUE: u8 = 1;
const TOMBSTONE: u8 = 0;
const ORIGIN_BYTES: usize = 28;
/// The key of a tombstone that stands for the last TRUNCATE of a partition. It also begins those for each series.
pub(super) const TRUNCATE: &[u8] = b"\xff\0millstream.truncate";
/// Marks a TRUNCATE that a stage has put among the rows of other partitions. Its value is the partition that it came from.
pub(crate) const MOVED_HEADER: &str = "millstream.moved";
/// The offset and the partition of such a TRUNCATE: only its timestamp tells which rows came before it.
pub(super) const MOVED: i32 = -1;

/// True if a record without a key is a TRUNCATE, by its mark or by Debezium's envelope.
pub(crate) fn is_truncate(mark: Option<&[u8]>, value: Option<&[u8]>) -> bool {
    mark.map_or_else(|| is_envelope(value, r#""t""#), |mark| mark == b"t")
}

/// True if a value is Debezium's envelope with this JSON as its `op`.
pub(crate) fn is_envelope(value: Option<&[u8]>, op: &str) -> bool {
    static OP: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(r#""op""#));
    let has = |prefix: &str| {
        let field = |name: &str| FieldPath::new(&format!("{prefix}/{name}")).ok()?.one(value?).ok()?;
        let parts = || ["source", "before", "after"].into_iter().filter_map(&field).count();
        field("op") == Some(op) && (parts() > 1 || (op == r#""t""# && field("source").is_some()))
    };
    value.is_some_and(|value| {
        OP.find(value).is_some() && str::from_utf8(value).is_ok_and(|json| json.contains(op))
    }) && (has("") || has("/payload"))
}

/// Returns the key for the last TRUNCATE of one captured table. Several can share a topic.
pub(super) fn key_of_series(truncate: &Origin) -> Vec<u8> {
    let series = truncate.epoch.map(|(series, _)| series).or(truncate.table);
    [TRUNCATE, b"/", &series.map_or(0, NonZeroU32::get).to_be_bytes()].concat()
}

/// Returns the last TRUNCATE of each series in a copy. `known` is the answer before.
pub(super) fn truncates(copy: &LocalCopy, known: Vec<Origin>) -> Result<Vec<Origin>, StateError> {
    if last_truncate(copy)?.is_none_or(|last| known.contains(&last)) {
        return Ok(known);
    }
    let page = Page::read(&[copy], &([TRUNCATE, b"/"].concat()..[TRUNCATE, b"0"].concat()), usize::MAX)?;
    Ok(page.rows.into_values().map(|row| row.origin).collect())
}

fn last_truncate(copy: &LocalCopy) -> Result<Option<Origin>, StateError> {
    let mut lookup = Lookup::new(vec![TRUNCATE], usize::MAX);
    let wanted = lookup.all();
    copy.look_up(&mut lookup, wanted)?;
    lookup.take_values().next().map(|(_, entry)| Ok(Row::decode(entry, copy)?.origin)).transpose()
}

/// Replaces the content of `row` by the row of a record.
pub(super) fn encode_row(value: Option<&[u8]>, origin: &Origin, row: &mut Vec<u8>) {
    row.clear();
    row.extend_from_slice(value.unwrap_or_default());
    let (series, number) = origin.epoch.map_or((0, 0), |(series, number)| (series.get(), number));
    row.extend([origin.at, origin.offset].map(i64::to_be_bytes).as_flattened());
    row.extend(
        [origin.table.map_or(0, NonZeroU32::get), series, number].map(u32::to_be_bytes).as_flattened(),
    );
    row.push(if value.is_some() { VALUE } else { TOMBSTONE });
}

/// The last record of a key in one partition.
struct Row {
    /// None for a tombstone.
    value: Option<Entry>,
    origin: Origin,
}

impl Row {
    fn decode(mut entry: Entry, copy: &LocalCopy) -> Result<Self, StateError> {
        let Some((value, &[numbers @ .., kind])) = entry.bytes.split_last_chunk::<{ ORIGIN_BYTES + 1 }>()
        else {
            return Err(StateError::Damaged("it has a row without an origin".to_owned()));
        };
        let value_bytes = value.len();
        entry.bytes.truncate(value_bytes);
        let value = (kind == VALUE).then_some(entry);
        let mut numbers = &numbers[..];
        let (at, offset, table) = (numbers.get_i64(), numbers.get_i64(), NonZeroU32::new(numbers.get_u32()));
        let epoch = NonZeroU32::new(numbers.get_u32()).map(|series| (series, numbers.get_u32()));
        let partition = if offset == i64::from(MOVED) { MOVED } else { copy.of.partition };
        Ok(Self { value, origin: Origin { partition, offset, at, table, epoch } })
    }

    /// Returns the value, unless a TRUNCATE has deleted it.
    fn present(self, truncates: &[Origin]) -> Result<Option<Entry>, StateError> {
        for truncate in truncates.iter().filter(|_| self.value.is_some()) {
            if self.origin.is_deleted_by(truncate).map_err(|why| StateError::Fatal(why.to_owned()))? {
                return Ok(None);
            }
        }
        Ok(self.value)
    }

    /// With equal timestamps, the partition that Kafka's default partitioner chooses now wins, and then the higher one.
    fn is_newer_than(&self, other: &Self, key: &[u8], partitions: usize) -> bool {
        let home = partition_of_key(key, i32::try_from(partitions).unwrap_or(i32::MAX));
        let rank = |row: &Self| (row.origin.at, row.origin.partition == home, row.origin.partition);
        rank(self) > rank(other)
    }

    fn bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.bytes.len())
    }
}

/// Returns the newest value of each key, in the order of the keys. None if they have more than `bytes_max`.
pub(super) fn look_up(
    copies: &[&LocalCopy],
    truncates: &[Origin],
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
    let values = newest.into_iter().map(|row| row.map_or(Ok(None), |row| row.present(truncates)));
    lookup.into_values().map(|_| values.collect()).transpose()
}

/// Passes the newest values of a range to `each`, in the order of their keys. `expected` is the number that it will take.
pub(super) fn scan(
    copies: &[&LocalCopy],
    truncates: &[Origin],
    mut range: Range<Vec<u8>>,
    mut expected: usize,
    each: &mut dyn FnMut(&[u8], &Entry) -> ControlFlow<()>,
) -> Result<(), StateError> {
    loop {
        let Page { rows, next } = Page::read(copies, &range, expected)?;
        for (key, row) in rows {
            if row.present(truncates)?.is_some_and(|value| each(&key, &value).is_break()) {
                return Ok(());
            }
        }
        let Some(next) = next else { return Ok(()) };
        range.start = next;
        // Tombstones have taken some of the room.
        expected = expected.saturating_mul(2);
    }
}

/// Returns the first keys of a range, also those of tombstones.
pub(super) fn keys_in(
    copies: &[&LocalCopy],
    range: &Range<Vec<u8>>,
    at_most: usize,
) -> Result<Vec<Vec<u8>>, StateError> {
    Ok(Page::read(copies, range, at_most)?.rows.into_keys().collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_envelope_has_a_row_and_names_its_table() {
        let is_delete = |json: &str| is_envelope(Some(json.as_bytes()), r#""d""#);
        assert!(is_delete(r#"{"payload":{"op":"d","before":{},"after":null}}"#));
        assert!(!is_delete(r#"{"op":"d","source":{},"amount":null}"#));
        let table = |op, name| {
            millstream_value::table_in_envelope(
                format!(r#"{{"op":"{op}","source":{{"table":"{name}"}}}}"#).as_bytes(),
            )
        };
        assert_eq!(table("c", "a"), table("t", "a"));
        assert_ne!(table("c", "a"), table("t", "b"));
    }
}
