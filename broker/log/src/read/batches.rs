//! Collects the batches of one read, and verifies those that come from the disk.

use std::ops::ControlFlow;

use millstream_base::ids::{LeaderEpoch, Offset};

use super::parts::{are_intact, parts_of};
use super::{ReadOutcome, ReadRequest};
use crate::batch::{IndexEntry, has_leader_epoch, set_leader_epoch};
use crate::error::StorageError;
use crate::partition::DirShared;
use crate::recovery::batch_is_intact;
use crate::segment::{BlockPiece, Segment, SegmentReader};
use crate::slices::Slices;
use crate::stored_bytes::StoredBytes;

impl DirShared {
    /// Returns the piece of a segment that holds the byte at `position`, from the cache or from disk.
    fn piece_at(
        &self,
        segment: &Segment,
        reader: &SegmentReader<'_>,
        position: u64,
    ) -> Result<Option<BlockPiece>, StorageError> {
        if let Some(piece) = self.block_cache.get(segment.id, position) {
            return Ok(Some(piece));
        }
        let placed = reader.placed_at(position, &self.piece_buffers);
        let piece = placed.map_or_else(|| reader.block_at(position), |piece| Ok(Some(piece)))?;
        if let Some(piece) = &piece {
            self.metrics.read_from_disk(piece.data.len());
            self.block_cache.insert(segment.id, piece);
        }
        Ok(piece)
    }
}

/// Smaller batches are always read. The kernel needs as long to send a small part of a file as to copy it.
const FILE_PART_BYTES_MIN: u32 = 8 * 1024;
/// From this size on, the first reader of a batch gets parts of the file, too. Smaller batches are read with their whole
/// piece, which saves reads for their neighbours.
const VERIFIED_ALONE_BYTES_MIN: u32 = 64 * 1024;

/// Collects the batches of one read.
pub(super) struct Batches<'a> {
    dir: &'a DirShared,
    request: ReadRequest,
    pub(super) slices: Slices,
    bytes: usize,
    offsets: Option<(Offset, Offset)>,
    pub(super) next_offset: i64,
    /// True if the next batch ends after the upper bound, or doesn't fit.
    is_done: bool,
    pub(super) is_full: bool,
    pub(super) takes_files: bool,
}

impl<'a> Batches<'a> {
    pub(super) fn new(dir: &'a DirShared, request: &ReadRequest) -> Self {
        Self {
            dir,
            request: *request,
            slices: Slices::default(),
            bytes: 0,
            offsets: None,
            next_offset: request.from.0,
            is_done: false,
            is_full: false,
            takes_files: false,
        }
    }

    pub(super) fn accepts(&mut self, entry: &IndexEntry) -> bool {
        let fits = self.bytes + entry.length as usize <= self.request.bytes_max;
        let must = self.slices.is_empty() && self.request.min_one_batch;
        self.is_full = entry.end_offset() <= self.request.upper_bound.0 && !(fits || must);
        self.is_done = self.is_full || entry.end_offset() > self.request.upper_bound.0;
        !self.is_done
    }

    /// Adds a batch if the read accepts it and the tail cache has it.
    pub(super) fn take_cached(&mut self, segment: &Segment, entry: &IndexEntry) -> bool {
        let length = entry.length as usize;
        let added = self.accepts(entry)
            && self.dir.tail_cache.read(segment.id, entry.position, length, &mut self.slices);
        if added {
            self.added(entry);
        }
        added
    }

    pub(super) fn take(
        &mut self,
        segment: &Segment,
        reader: &SegmentReader<'_>,
        entry: &IndexEntry,
        epoch: Option<LeaderEpoch>,
    ) -> Result<ControlFlow<()>, StorageError> {
        if !self.accepts(entry) {
            return Ok(ControlFlow::Break(()));
        }
        let length = entry.length as usize;
        if !self.dir.tail_cache.read(segment.id, entry.position, length, &mut self.slices)
            && !self.take_file_parts(reader, entry, epoch)
        {
            self.take_blocks(segment, reader, entry, epoch)?;
        }
        self.added(entry);
        Ok(ControlFlow::Continue(()))
    }

    /// Adds a batch as parts of the segment's file. Returns false if it must be read.
    fn take_file_parts(
        &mut self,
        reader: &SegmentReader<'_>,
        entry: &IndexEntry,
        epoch: Option<LeaderEpoch>,
    ) -> bool {
        let first_offset = self.offsets.map_or(entry.base_offset, |(first, _)| first.0);
        if !self.takes_files || entry.length < FILE_PART_BYTES_MIN || first_offset < self.request.from.0 {
            return false;
        }
        let (position, length) = (entry.position, entry.length as usize);
        let mut parts = reader.pieces.parts(position, length);
        if parts.is_none() && entry.length >= VERIFIED_ALONE_BYTES_MIN {
            let is_intact = |parts: &[&[u8]]| {
                batch_is_intact(parts, entry)
                    && epoch.is_none_or(|epoch| has_leader_epoch(parts.iter().copied(), epoch))
            };
            let verified = reader.pieces.verify(position, length, &self.dir.piece_buffers, is_intact);
            parts = verified.and_then(|()| reader.pieces.parts(position, length));
        }
        let Some(parts) = parts else { return false };
        self.dir.metrics.read_from_disk(length);
        parts.into_iter().for_each(|part| self.slices.push_file(part));
        true
    }

    fn take_blocks(
        &mut self,
        segment: &Segment,
        reader: &SegmentReader<'_>,
        entry: &IndexEntry,
        epoch: Option<LeaderEpoch>,
    ) -> Result<(), StorageError> {
        let mut parts =
            parts_of(entry, reader.path, |position| self.dir.piece_at(segment, reader, position))?;
        if !are_intact(&parts, entry) {
            // The place of a piece may have been wrong, and the cache may have what was there.
            reader.forget_places();
            self.dir.block_cache.forget(segment.id);
            parts = parts_of(entry, reader.path, |position| reader.block_at(position))?;
        }
        if !are_intact(&parts, entry) {
            let what = format!("the batch at offset {} is not what was written", entry.base_offset);
            return Err(StorageError::inconsistent(reader.path, what));
        }
        // No checksum covers the leader epoch. A wrong one would stall consumers, and mislead followers.
        let stored = parts.iter().map(|(piece, range)| &piece.data[range.clone()]);
        if let Some(epoch) = epoch.filter(|epoch| !has_leader_epoch(stored.clone(), *epoch)) {
            let mut batch = stored.collect::<Vec<_>>().concat();
            set_leader_epoch(&mut batch, epoch);
            self.slices.push(&batch.into(), 0..entry.length as usize);
            return Ok(());
        }
        for (piece, range) in parts {
            if entry.length >= FILE_PART_BYTES_MIN {
                reader.pieces.add_intact(&piece, range.clone());
            }
            self.slices.push(&piece.data, range);
        }
        Ok(())
    }

    pub(super) fn added(&mut self, entry: &IndexEntry) {
        self.bytes += entry.length as usize;
        let first = self.offsets.map_or(Offset(entry.base_offset), |(first, _)| first);
        self.offsets = Some((first, Offset(entry.end_offset())));
        self.next_offset = entry.end_offset();
    }

    /// Returns `None` if nothing was read, but the disk may have something.
    pub(super) fn finish_cached(self) -> Option<ReadOutcome> {
        (self.is_done || !self.slices.is_empty()).then(|| self.finish().in_memory())
    }

    pub(super) fn finish(self) -> ReadOutcome<StoredBytes> {
        ReadOutcome {
            data: self.slices.into_stored(),
            bytes: self.bytes,
            offsets: self.offsets,
            is_full: self.is_full,
        }
    }
}
