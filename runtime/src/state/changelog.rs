//! Changes as records of the changelog, and back.

use bytes::Bytes;
use millstream_description::{CHANGE_HEADER, Origin, TABLE_HEADER};
use millstream_port::StateError;
use millstream_record::{
    AppendError, BatchBuilder, Compression, Header, RecordBatch, RecordBody, RecordIter,
};
use millstream_value::table_in_envelope;

use super::changes::Changes;
use super::entry::Entry;
use super::equal_keys::index_entry;
use super::key::is_of_host;
use super::table_rows::{MOVED, MOVED_HEADER, TRUNCATE, encode_row, is_truncate, key_of_series};
use crate::batch::UNCOMPRESSED_BYTES_MAX;

/// The largest key and value together. A batch with one such record fits the default of `max.message.bytes`.
pub(super) const ENTRY_BYTES_MAX: usize = 1_000_000;
pub(super) const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Headers of a record, in decimal text. A record without them has format 0, and lives forever.
const FORMAT: &[u8] = b"format";
const EXPIRES: &[u8] = b"expires";

/// The format of a topic's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// They were written by [`encode`].
    Changelog,
    /// They are somebody's values, with headers of any meaning. A copy has them as [rows](super::table_rows).
    Table,
    /// The same, with an [index](super::equal_keys) of the keys that are not plain.
    IndexedTable,
}

impl Form {
    pub(super) fn is_table(self) -> bool {
        self != Self::Changelog
    }
}

/// Returns the changes as record batches, with the number of records in each.
pub(super) fn encode(changes: &Changes, compression: Compression, now_ms: i64) -> Vec<(u32, Bytes)> {
    let mut finished = Vec::new();
    let empty = || BatchBuilder::new(BATCH_BYTES_MAX).compression(compression);
    let mut batch = empty();
    for (key, value) in changes.iter() {
        let entry = value.map(|value| Entry::view(value).expect("the changes have encoded it"));
        loop {
            match append(&mut batch, now_ms, key, entry.as_ref()) {
                Ok(()) => break,
                Err(_) if !batch.is_empty() => finished.push(finish(std::mem::replace(&mut batch, empty()))),
                Err(error) => unreachable!("the sizes of entries are limited: {error}"),
            }
        }
    }
    if !batch.is_empty() {
        finished.push(finish(batch));
    }
    finished
}

fn append(
    batch: &mut BatchBuilder,
    now_ms: i64,
    key: &[u8],
    entry: Option<&Entry<&[u8]>>,
) -> Result<(), AppendError> {
    let Some(Entry { bytes, format, expires_ms }) = entry else {
        return batch.append(now_ms, Some(key), None, []);
    };
    if (*format, *expires_ms) == (0, None) {
        return batch.append(now_ms, Some(key), Some(bytes), []);
    }
    let (format, expires) = (format.to_string(), expires_ms.map(|expires| expires.to_string()));
    let format = Header { key: FORMAT, value: Some(format.as_bytes()) };
    let expires = expires.as_ref().map(|expires| Header { key: EXPIRES, value: Some(expires.as_bytes()) });
    let headers: Vec<Header<'_>> = [format].into_iter().chain(expires).collect();
    batch.append(now_ms, Some(key), Some(bytes), headers)
}

fn finish(batch: BatchBuilder) -> (u32, Bytes) {
    let records = batch.records_count().unsigned_abs();
    (records, batch.finish().expect("a batch with records can be finished").into())
}

/// True for a record in which a plugin stores a value without a lifetime.
pub fn is_lasting_entry(record: RecordBody<'_>) -> bool {
    let (key, value, headers) = record.fields();
    key.is_some_and(|key| !is_of_host(key)) && value.is_some() && headers.last_of(EXPIRES).is_none()
}

/// Adds the records of a batch to `changes`, from an offset on. Markers have none.
pub(super) fn decode(
    batch: &RecordBatch<'_>,
    from: i64,
    form: Form,
    changes: &mut Changes,
) -> Result<(), StateError> {
    if batch.is_control() {
        return Ok(());
    }
    let unreadable = |reason: String| {
        let offset = batch.base_offset();
        StateError::Fatal(format!("the batch at offset {offset} of the changelog can't be read: {reason}"))
    };
    batch.verify_crc().map_err(|error| unreadable(error.to_string()))?;
    let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX);
    let section = section.map_err(|error| unreadable(error.to_string()))?;
    let mut row = Vec::new();
    for record in RecordIter::new(&section) {
        let record = record.map_err(|error| unreadable(error.to_string()))?;
        let header = |name: &str| record.headers.clone().last_of(name.as_bytes())?.value;
        let truncate =
            || (form.is_table() && is_truncate(header(CHANGE_HEADER), record.value)).then_some(TRUNCATE);
        // Any other record without a key isn't ours.
        let Some(key) = record.key.or_else(truncate) else { continue };
        if batch.offset_of(&record) < from {
            continue;
        }
        if form.is_table() {
            let table = record.value.filter(|_| header(CHANGE_HEADER).is_none()).and_then(table_in_envelope);
            let header = |name: &str| {
                header(name).or(table.as_ref().filter(|_| name == TABLE_HEADER).map(String::as_bytes))
            };
            let moved = header(MOVED_HEADER).filter(|_| record.key.is_none());
            let offset = moved.map_or(batch.offset_of(&record), |_| MOVED.into());
            // The copy knows its partition.
            let origin = Origin::new(0, offset, batch.timestamp_of(&record), header);
            encode_row(record.key.and(record.value), &origin, &mut row);
            let entry = Entry { bytes: &row[..], format: 0, expires_ms: None };
            changes.put(key, &entry);
            if record.key.is_none() {
                // Those from different partitions can overtake each other.
                changes.put(&[&key_of_series(&origin), moved.unwrap_or_default()].concat(), &entry);
            } else if form == Form::IndexedTable
                && let Some(indexed) = record.value.and_then(|_| index_entry(key))
            {
                encode_row(None, &origin, &mut row);
                changes.put(&indexed, &Entry { bytes: &row[..], format: 0, expires_ms: None });
            }
            continue;
        }
        let Some(bytes) = record.value else {
            changes.delete(key);
            continue;
        };
        let number = |name: &[u8]| {
            let header = record.headers.clone().last_of(name)?;
            str::from_utf8(header.value?).ok()?.parse::<i64>().ok()
        };
        let format = number(FORMAT).and_then(|format| u32::try_from(format).ok()).unwrap_or(0);
        changes.put(key, &Entry { bytes, format, expires_ms: number(EXPIRES) });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read_as_they_were_written() {
        let mut changes = Changes::default();
        let entry = |bytes: &[u8], format, expires_ms| Entry { bytes: bytes.to_vec(), format, expires_ms };
        changes.put(b"s/a", &entry(b"5", 0, None));
        changes.delete(b"s/b");
        changes.put(b"s/c", &entry(b"", 3, None));
        changes.put(b"s/d", &entry(&vec![7; ENTRY_BYTES_MAX - 3], 0, Some(9)));
        changes.put(b"s/e", &entry(&vec![8; ENTRY_BYTES_MAX - 3], 0, None));
        let mut read = Changes::default();
        let batches = encode(&changes, Compression::None, 77);
        assert_eq!(batches.iter().map(|(records, _)| *records).collect::<Vec<_>>(), [4, 1]);
        for (_, bytes) in &batches {
            assert!(bytes.len() <= 1_048_588, "the default of max.message.bytes");
            decode(&RecordBatch::new(bytes).unwrap(), 0, Form::Changelog, &mut read).unwrap();
        }
        assert!(read.iter().eq(changes.iter()));
        let mut rest = Changes::default();
        decode(&RecordBatch::new(&batches[0].1).unwrap(), 3, Form::Changelog, &mut rest).unwrap();
        assert_eq!(rest.len(), 1);
    }
}
