//! Rows and their keys as bytes, and the place to which they are written.

use std::cmp::Ordering;

use millstream_sdk::RecordBuilder;
use millstream_sdk::prelude::*;
use millstream_sql_program::Formula;
use millstream_sql_program::wire::{Message, read_row};
use millstream_sql_value::{Failure, Value};
use millstream_value::search::is_equal;
use record_identity::sha256;

pub(crate) type Row = Vec<Value>;
/// It keeps the order of its entries, so that outputs don't depend on a seed.
pub(crate) type Map<T> = indexmap::IndexMap<Vec<u8>, T, foldhash::fast::RandomState>;

/// The key of no columns.
pub(crate) const ONLY_KEY: &[u8] = b"-";
/// A longer key is replaced by its hash.
const KEY_BYTES_MAX: usize = 128;

/// The outputs of a call, and the record of which they are made.
pub(crate) struct Target<'a, 'o> {
    pub(crate) record: &'a Record<'a>,
    out: &'a mut Output<'o>,
    /// The timestamp of the next outputs.
    pub(crate) at: i64,
    /// The key of the table's row that changes, if it is not the record's.
    pub(crate) row_key: Option<Vec<u8>>,
    /// The time at which a version is deleted. As a timestamp, it would let a flush move event time beyond all rows.
    pub(crate) deleted_ms: Option<i64>,
}

impl<'a, 'o> Target<'a, 'o> {
    pub(crate) fn new(record: &'a Record<'a>, out: &'a mut Output<'o>) -> Self {
        Self { record, out, at: record.timestamp(), row_key: None, deleted_ms: None }
    }

    /// Begins an output with the record's key, and without headers.
    pub(crate) fn output(&mut self) -> RecordBuilder<'_, '_> {
        let output = self.out.record(self.record).clear_headers();
        if self.at == self.record.timestamp() { output } else { output.timestamp(self.at.max(0)) }
    }
}

/// Compares words. In WebAssembly, the standard library compares byte by byte.
#[inline(always)]
pub(crate) fn compare(mut one: &[u8], mut other: &[u8]) -> Ordering {
    while let Some((first, second)) = one.split_first_chunk().zip(other.split_first_chunk()) {
        let difference = u64::from_le_bytes(*first.0) ^ u64::from_le_bytes(*second.0);
        if difference != 0 {
            let at = difference.trailing_zeros() as usize / 8;
            return first.0[at].cmp(&second.0[at]);
        }
        one = first.1;
        other = second.1;
    }
    one.iter().cmp(other)
}

/// A key of a [`Map`] that is compared by words.
#[derive(Hash)]
struct Wanted<'k>(&'k [u8]);

impl indexmap::Equivalent<Vec<u8>> for Wanted<'_> {
    fn equivalent(&self, key: &Vec<u8>) -> bool {
        is_equal(self.0, key)
    }
}

/// Returns the entry of a key, and copies the key only if it is new.
pub(crate) fn entry<'m, T>(
    map: &'m mut Map<T>,
    key: &[u8],
    new: impl FnOnce() -> Result<T>,
) -> Result<&'m mut T> {
    let index = match map.get_index_of(&Wanted(key)) {
        Some(index) => index,
        None => map.insert_full(key.to_vec(), new()?).0,
    };
    Ok(&mut map[index])
}

pub(crate) fn malformed() -> Error {
    Error::stop(
        "a shuffle or the state of the query is damaged: compute it again with `millstream pipeline reset`",
    )
}

pub(crate) fn message(value: Option<&[u8]>, id: u32) -> Result<Message<'_>> {
    let message = value.and_then(Message::read).ok_or_else(malformed)?;
    if message.id == id { Ok(message) } else { Err(table_rows::changed("another query")) }
}

pub(crate) fn decoded(bytes: &[u8]) -> Result<Row> {
    let mut row = Vec::with_capacity(16);
    read_row(bytes, &mut row).ok_or_else(malformed)?;
    Ok(row)
}

/// Replaces `out` by some columns of a row.
pub(crate) fn encode(row: &[Value], columns: &[usize], out: &mut Vec<u8>) {
    out.clear();
    columns.iter().for_each(|column| row[*column].write(out));
}

/// Replaces `out` by the key that all rows with equal values in these columns have. No other key begins with it.
pub(crate) fn encode_key(row: &[Value], columns: &[usize], out: &mut Vec<u8>) {
    out.clear();
    columns.iter().for_each(|column| row[*column].write_key(out));
    if columns.is_empty() {
        out.extend_from_slice(ONLY_KEY);
    } else if out.len() > KEY_BYTES_MAX {
        *out = [&[u8::MAX][..], &sha256([&out[..]])].concat();
    }
}

/// Returns bytes that sort as the numbers do.
pub(crate) fn ordered(number: i64) -> [u8; 8] {
    (number ^ i64::MIN).to_be_bytes()
}

/// Returns the [`ordered`] number with which the bytes begin.
pub(crate) fn first_number(bytes: &[u8]) -> Result<i64> {
    Ok(i64::from_be_bytes(*bytes.first_chunk().ok_or_else(malformed)?) ^ i64::MIN)
}

#[inline]
pub(crate) fn evaluate(formula: &Formula, row: &[Value]) -> Result<Value, Failure> {
    formula.expr.eval(row).map_err(|failure| labelled(formula, &failure))
}

#[inline]
pub(crate) fn holds(condition: &Formula, row: &[Value]) -> Result<bool, Failure> {
    condition
        .expr
        .truth(row)
        .map(|truth| truth == Some(true))
        .map_err(|failure| labelled(condition, &failure))
}

#[cold]
fn labelled(formula: &Formula, failure: &Failure) -> Failure {
    Failure(format!("{failure}, in {}", formula.label))
}

pub(crate) fn all_hold(conditions: &[Formula], row: &[Value]) -> Result<bool, Failure> {
    for condition in conditions {
        if !holds(condition, row)? {
            return Ok(false);
        }
    }
    Ok(true)
}
