//! The index of a sealed segment: the positions of each log's batches, in chunks, and a summary of each log.

use super::packed::{MalformedRow, PackedReader, PackedWriter, add};
use crate::aborted::AbortedSummary;
use crate::batch::IndexEntry;

const INDEX_ROW_VERSION: u8 = 1;
const RANGE_ROW_VERSION: u8 = 3;
/// Without `aborted`. Still written if there is nothing aborted: this release seals segments that an older one began.
const RANGE_ROW_VERSION_2: u8 = 2;

/// Batches per chunk: a row of about 2 KB, so that two share a page and a lookup reads one.
pub(crate) const INDEX_CHUNK_ENTRIES: usize = 192;

/// Summary of one log's part of a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Range {
    pub(crate) first_offset: i64,
    /// Exclusive.
    pub(crate) end_offset: i64,
    pub(crate) bytes: u64,
    pub(crate) batches: u64,
    pub(crate) max_timestamp: i64,
    /// Compaction has read every record below this offset. 0 if it has read none.
    pub(crate) compacted_end: i64,
    /// `None` if the `aborted` table has nothing of the log.
    pub(crate) aborted: Option<AbortedSummary>,
}

impl Range {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let version = if self.aborted.is_some() { RANGE_ROW_VERSION } else { RANGE_ROW_VERSION_2 };
        let mut row = PackedWriter::new(version);
        row.varint(self.first_offset as u64);
        row.varint((self.end_offset - self.first_offset) as u64);
        row.varint(self.bytes);
        row.varint(self.batches);
        row.signed(self.max_timestamp);
        row.varint(self.compacted_end as u64);
        if let Some(aborted) = &self.aborted {
            row.varint(aborted.count);
            row.varint(aborted.first_offset as u64);
        }
        row.finish()
    }

    pub(crate) fn decode(row: &[u8]) -> Result<Self, MalformedRow> {
        let (version, mut row) = PackedReader::up_to(row, RANGE_ROW_VERSION)?;
        let first_offset: i64 = row.narrow()?;
        let range = Self {
            first_offset,
            end_offset: add(first_offset, row.narrow()?)?,
            bytes: row.varint()?,
            batches: row.varint()?,
            max_timestamp: row.signed()?,
            compacted_end: if version >= RANGE_ROW_VERSION_2 { row.narrow()? } else { 0 },
            aborted: match version {
                RANGE_ROW_VERSION => {
                    Some(AbortedSummary { count: row.varint()?, first_offset: row.narrow()? })
                }
                _ => None,
            },
        };
        row.end()?;
        Ok(range)
    }
}

/// Encodes a chunk. The entries must ascend by offset. Their positions also ascend, but the format doesn't need that.
pub(crate) fn encode_index_chunk(entries: &[IndexEntry]) -> Vec<u8> {
    assert!((1..=INDEX_CHUNK_ENTRIES).contains(&entries.len()), "chunks are cut to size");
    let mut row = PackedWriter::new(INDEX_ROW_VERSION);
    row.varint(entries.len() as u64);
    let (mut offset, mut position, mut timestamp) = (0i64, 0u64, 0i64);
    for entry in entries {
        row.varint((entry.base_offset - offset) as u64);
        row.varint((entry.last_offset - entry.base_offset) as u64);
        row.signed(entry.position.wrapping_sub(position) as i64);
        row.varint(u64::from(entry.length));
        row.signed(entry.max_timestamp.wrapping_sub(timestamp));
        offset = entry.end_offset();
        position = entry.end_position();
        timestamp = entry.max_timestamp;
    }
    row.finish()
}

pub(crate) fn decode_index_chunk(row: &[u8]) -> Result<Vec<IndexEntry>, MalformedRow> {
    let mut row = PackedReader::new(row, INDEX_ROW_VERSION)?;
    let count: usize = row.narrow()?;
    if !(1..=INDEX_CHUNK_ENTRIES).contains(&count) {
        return Err(MalformedRow::Range);
    }
    let mut entries = Vec::with_capacity(count);
    let (mut offset, mut position, mut timestamp) = (0i64, 0u64, 0i64);
    for _ in 0..count {
        let base_offset = add(offset, row.narrow()?)?;
        let last_offset = add(base_offset, row.narrow::<i32>()?.into())?;
        let entry = IndexEntry {
            base_offset,
            last_offset,
            position: position.wrapping_add(row.signed()? as u64),
            length: row.narrow()?,
            max_timestamp: timestamp.wrapping_add(row.signed()?),
        };
        offset = add(last_offset, 1)?;
        position = entry.position.checked_add(u64::from(entry.length)).ok_or(MalformedRow::Range)?;
        timestamp = entry.max_timestamp;
        entries.push(entry);
    }
    row.end()?;
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn chunks_round_trip(seeds in proptest::collection::vec(
            (0..1000i64, 0..5000i64, 0..1u64 << 40, any::<u32>(), any::<i64>()), 1..=INDEX_CHUNK_ENTRIES,
        )) {
            let mut next = 0;
            let entries: Vec<IndexEntry> = seeds.into_iter().map(|(gap, delta, position, length, ts)| {
                let base_offset = next + gap;
                next = base_offset + delta + 1;
                IndexEntry { base_offset, last_offset: next - 1, position, length, max_timestamp: ts }
            }).collect();
            prop_assert_eq!(decode_index_chunk(&encode_index_chunk(&entries)).unwrap(), entries);
        }

        #[test]
        fn ranges_round_trip(
            offsets in (0..1i64 << 40, 0..1i64 << 40), (bytes, batches) in any::<(u64, u64)>(),
            max_timestamp in any::<i64>(), compacted_end in 0..i64::MAX,
            aborted in proptest::option::of((any::<u64>(), 0..i64::MAX)),
        ) {
            let aborted = aborted.map(|(count, first_offset)| AbortedSummary { count, first_offset });
            let (first_offset, end_offset) = (offsets.0, offsets.0 + offsets.1);
            let range = Range {
                first_offset, end_offset, bytes, batches, max_timestamp, compacted_end, aborted,
            };
            prop_assert_eq!(Range::decode(&range.encode()).unwrap(), range);
        }

        #[test]
        fn malformed_rows_do_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            for version in 1..=RANGE_ROW_VERSION {
                let mut row = PackedWriter::new(version);
                row.raw(&bytes);
                let row = row.finish();
                let _ = decode_index_chunk(&row);
                let _ = Range::decode(&row);
            }
        }
    }
}
