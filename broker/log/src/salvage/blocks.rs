//! The record batches in a segment's file that may be damaged.

use std::collections::BTreeMap;
use std::ops::Range;

use millstream_base::ids::{LeaderEpoch, Offset};
use millstream_record::{HEADER_BYTES, RecordBatch};

use crate::batch::{BatchMeta, IndexEntry};
use crate::error::StorageError;
use crate::pages::PageFile;
use crate::recovery::batch_is_intact;

/// Most copies of a piece that are tried.
const COPIES_MAX: usize = 8;

pub(super) struct Blocks {
    pub(super) file: PageFile,
    /// The part of the file that has each piece of the table, by position.
    pub(super) pieces: BTreeMap<u64, Range<u64>>,
    /// Pieces in pages to which no link leads: their branch is lost, or they are older copies.
    pub(super) strays: BTreeMap<u64, Vec<Range<u64>>>,
}

impl Blocks {
    /// Returns the position after the last piece of the table.
    pub(super) fn end(&self) -> u64 {
        self.pieces.last_key_value().map_or(0, |(start, part)| start.saturating_add(part.end - part.start))
    }

    /// Returns the bytes from `position` on, unchecked. Copy 0 is that of the table, if the table has the piece.
    pub(super) fn bytes(
        &self,
        position: u64,
        length: usize,
        copy: usize,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut bytes = Vec::new();
        while bytes.len() < length {
            let at = position + bytes.len() as u64;
            let strays = self.strays.range(..=at).rev().take(COPIES_MAX);
            let strays = strays.flat_map(|(start, parts)| parts.iter().map(move |part| (start, part)));
            let copies = self.pieces.range(..=at).next_back().into_iter().chain(strays);
            let copies = copies.filter(|(start, part)| at - **start < part.end - part.start);
            let Some((start, part)) = copies.take(copy + 1).last() else { return Ok(None) };
            let from = part.start + (at - start);
            let read = self.file.read(from..part.end.min(from + (length - bytes.len()) as u64))?;
            if read.is_empty() {
                return Ok(None);
            }
            bytes.extend(read);
        }
        Ok(Some(bytes))
    }

    /// Returns the batch of an entry if its checksum holds, and true if a broker can read it as it is stored.
    pub(super) fn batch(&self, entry: &IndexEntry) -> Result<Option<(Vec<u8>, bool)>, StorageError> {
        for copy in 0..if self.strays.is_empty() { 1 } else { COPIES_MAX } {
            let bytes = self.bytes(entry.position, entry.length as usize, copy)?;
            let Some(mut bytes) = bytes.filter(|bytes| bytes.len() >= HEADER_BYTES) else { continue };
            if copy == 0 {
                if batch_is_intact(&[&bytes], entry) {
                    return Ok(Some((bytes, true)));
                }
                // The checksum doesn't cover the base offset, the length and the format's version.
                bytes[..8].copy_from_slice(&entry.base_offset.to_be_bytes());
                bytes[8..12].copy_from_slice(&(entry.length - 12).to_be_bytes());
                bytes[16] = 2;
            }
            // A stray page may have another batch, of a commit that a crash has undone.
            let timestamp = RecordBatch::new(&bytes).map(|batch| batch.max_timestamp());
            let is_same = timestamp.is_ok_and(|timestamp| timestamp < 0 || timestamp == entry.max_timestamp);
            if is_same && batch_is_intact(&[&bytes], entry) {
                return Ok(Some((bytes, false)));
            }
        }
        Ok(None)
    }

    /// Finds batches without an index. Returns them with their positions, up to the first damaged one.
    pub(super) fn scan(&self, positions: Range<u64>) -> Result<Vec<(BatchMeta, u64)>, StorageError> {
        let mut found = Vec::new();
        let mut position = positions.start;
        while position < positions.end
            && let Some(header) = self.bytes(position, HEADER_BYTES, 0)?
            && let Ok(length) = RecordBatch::size_of_first(&header)
            && let Some(bytes) = self.bytes(position, length, 0)?
            && let Ok(batch) = RecordBatch::new(&bytes)
            && batch.verify_crc().is_ok()
            && batch.validate_header().is_ok()
        {
            found.push((meta_of(&batch), position));
            position += length as u64;
        }
        Ok(found)
    }
}

/// Returns the metadata of a batch that has its offsets and its leader epoch.
pub(super) fn meta_of(batch: &RecordBatch<'_>) -> BatchMeta {
    BatchMeta::new(batch, Offset(batch.base_offset()), LeaderEpoch(batch.partition_leader_epoch()))
}
