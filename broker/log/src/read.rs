//! Reads whole batches of a log: from the tail cache if they are there, otherwise from disk.

mod batches;
mod parts;

use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use millstream_base::ids::{LeaderEpoch, Offset};

use self::batches::Batches;
use super::batch::IndexEntry;
use super::error::StorageError;
use super::partition::{DirShared, Log, LogInner};
use super::segment::{Segment, SegmentReader};
use super::span::{Span, SpanIndex};
use super::stored_bytes::StoredBytes;

/// Parameters of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReadRequest {
    /// The first batch of the result contains this offset.
    pub from: Offset,
    /// Exclusive: the high watermark, the last stable offset, or the log end. A batch that ends after it isn't read.
    pub upper_bound: Offset,
    pub bytes_max: usize,
    /// True if the first batch is read even if it is larger than `bytes_max`, so that a consumer makes progress
    /// (KIP-74).
    pub min_one_batch: bool,
}

/// Whole batches, end to end. With `StoredBytes`, some may be parts of files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadOutcome<C = Bytes> {
    /// A batch may be split over two chunks: joining them would copy bytes.
    pub data: Vec<C>,
    pub bytes: usize,
    /// The base offset of the first batch, and the offset after the last.
    pub offsets: Option<(Offset, Offset)>,
    /// True if the next read has a result immediately: the next batch didn't fit into the request's bytes, or can't
    /// be read.
    pub is_full: bool,
}

impl<C> Default for ReadOutcome<C> {
    fn default() -> Self {
        Self { data: Vec::new(), bytes: 0, offsets: None, is_full: false }
    }
}

impl<C> ReadOutcome<C> {
    fn map<D>(self, change: impl Fn(C) -> D) -> ReadOutcome<D> {
        let Self { data, bytes, offsets, is_full } = self;
        ReadOutcome { data: data.into_iter().map(change).collect(), bytes, offsets, is_full }
    }

    /// Returns the offsets of the batches. Empty if there are none.
    pub(crate) fn offset_range(&self) -> Range<i64> {
        self.offsets.map_or(0..0, |(first, end)| first.0..end.0)
    }
}

impl ReadOutcome<StoredBytes> {
    /// # Panics
    /// If there are parts of files. Only reads that ask for them get some.
    pub fn in_memory(self) -> ReadOutcome {
        self.map(StoredBytes::into_memory)
    }
}

impl From<ReadOutcome> for ReadOutcome<StoredBytes> {
    fn from(outcome: ReadOutcome) -> Self {
        outcome.map(StoredBytes::Memory)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("can't read at offset {from}: the log holds {log_start_offset} to {log_end_offset}")]
    OffsetOutOfRange { from: Offset, log_start_offset: Offset, log_end_offset: Offset },
    #[error("can't read from the log")]
    Storage(#[source] StorageError),
}

/// Timestamp and first offset. Of two batches with the same timestamp, the first one ranks higher.
type Rank = (i64, Reverse<i64>);

impl IndexEntry {
    fn rank(&self) -> Rank {
        (self.max_timestamp, Reverse(self.base_offset))
    }
}

/// Most retries of one read because a segment was retired. Each time, the log refers to the segment that replaced it.
pub(crate) const RETRIES_MAX: usize = 64;

impl Log {
    /// Reads without disk access. `None` if nothing could be read without it.
    pub fn read_cached(&self, request: &ReadRequest) -> Result<Option<ReadOutcome>, ReadError> {
        self.inner().read_cached(&self.dir, request)
    }

    /// Reads batches that are being written, for a follower that has all flushed ones. `None` if it doesn't have them
    /// all.
    pub fn read_in_flight(&self, request: &ReadRequest) -> Option<ReadOutcome> {
        let inner = self.inner();
        if request.from < inner.state.log_end_offset {
            return None;
        }
        let mut batches = Batches::new(&self.dir, request);
        if let Some(in_flight) = &inner.in_flight {
            let first = in_flight.entries.partition_point(|entry| entry.last_offset < request.from.0);
            for entry in &in_flight.entries[first..] {
                if !batches.accepts(entry) {
                    break;
                }
                in_flight.read(entry, &mut batches.slices);
                batches.added(entry);
            }
        }
        Some(batches.finish().in_memory())
    }

    /// Reads from the caches and from disk. Blocks. If the disk has lost a batch, returns an error and marks the log
    /// as damaged.
    pub fn read_blocking(&self, request: &ReadRequest) -> Result<ReadOutcome, ReadError> {
        self.read_stored(request, false).map(ReadOutcome::in_memory)
    }

    /// Like `read_blocking`. With `takes_files`, returns parts of files for large batches, which are verified. If it
    /// returns any, the first batch begins at or after the requested offset, so the caller needn't look into it.
    pub(crate) fn read_stored(
        &self,
        request: &ReadRequest,
        takes_files: bool,
    ) -> Result<ReadOutcome<StoredBytes>, ReadError> {
        let read = self.read_segments(request, takes_files);
        if let Err(ReadError::Storage(error)) = &read
            && error.is_loss()
        {
            self.set_damaged();
        }
        read
    }

    fn read_segments(
        &self,
        request: &ReadRequest,
        takes_files: bool,
    ) -> Result<ReadOutcome<StoredBytes>, ReadError> {
        let mut batches = Batches::new(&self.dir, request);
        batches.takes_files = takes_files;
        let mut request = *request;
        'retry: for _ in 0..RETRIES_MAX {
            let segments = {
                let inner = self.inner();
                if !inner.check_offset(&request)? {
                    return Ok(batches.finish());
                }
                inner.segments_from(request.from.0)
            };
            for segment in segments {
                let read = self.read_segment(&segment, &mut batches);
                if read.is_err() && !batches.slices.is_empty() {
                    // The next read begins with the unreadable batch, and fails.
                    batches.is_full = true;
                    return Ok(batches.finish());
                }
                match read.map_err(ReadError::Storage)? {
                    Some(ControlFlow::Continue(())) => {}
                    None if batches.slices.is_empty() => {
                        request.from = Offset(batches.next_offset);
                        continue 'retry;
                    }
                    Some(ControlFlow::Break(())) | None => break,
                }
            }
            break;
        }
        Ok(batches.finish())
    }

    /// Returns the first live batch with the latest timestamp, of those that end after `from`. Blocks.
    pub(crate) fn max_timestamp(&self, from: Offset) -> Result<Option<IndexEntry>, StorageError> {
        'retry: for _ in 0..RETRIES_MAX {
            let (start, segments) = self.segments_by_timestamp(from);
            let mut latest: Option<IndexEntry> = None;
            for (rank, segment) in segments {
                // This segment and those after it have no later batch.
                if latest.is_some_and(|latest| latest.rank() > rank) {
                    break;
                }
                let read = self.each_entry(&segment, start, &mut |_, entry| {
                    let is_later = latest.is_none_or(|latest| entry.rank() > latest.rank());
                    if entry.last_offset >= start && is_later {
                        latest = Some(*entry);
                    }
                    Ok(ControlFlow::Continue(()))
                })?;
                if read.is_none() {
                    continue 'retry;
                }
            }
            return Ok(latest);
        }
        Ok(None)
    }

    /// Returns the first live offset from `from` on, and the segments that end after it, by descending rank. The live
    /// batches of a segment may all rank lower than the segment, because its latest timestamp may be that of a dead
    /// batch.
    fn segments_by_timestamp(&self, from: Offset) -> (i64, Vec<(Rank, Arc<Segment>)>) {
        let inner = self.inner();
        let start = inner.state.log_start_offset.max(from).0;
        let rank = |span: &Span| (span.max_timestamp, Reverse(span.first_offset));
        let spans = inner.spans.iter().filter(|span| span.end_offset > start);
        let mut segments: Vec<_> = spans.map(|span| (rank(span), span.segment.clone())).collect();
        segments.sort_unstable_by_key(|(rank, _)| Reverse(*rank));
        (start, segments)
    }

    /// Returns the first live batch that ends after `from` and has a record at or after `timestamp`, according to its
    /// header. Blocks.
    pub(crate) fn offset_for_timestamp(
        &self,
        timestamp: i64,
        from: Offset,
    ) -> Result<Option<IndexEntry>, StorageError> {
        'retry: for _ in 0..RETRIES_MAX {
            let (start, segments) = {
                let inner = self.inner();
                let start = inner.state.log_start_offset.max(from).0;
                let may_hold = |span: &&Span| span.end_offset > start && span.max_timestamp >= timestamp;
                let spans = inner.spans.iter().filter(may_hold);
                let segments: Vec<_> = spans.map(|span| span.segment.clone()).collect();
                (start, segments)
            };
            for segment in segments {
                let mut found = None;
                let read = self.each_entry(&segment, start, &mut |_, entry| {
                    if entry.last_offset >= start && entry.max_timestamp >= timestamp {
                        found = Some(*entry);
                        return Ok(ControlFlow::Break(()));
                    }
                    Ok(ControlFlow::Continue(()))
                })?;
                if found.is_some() {
                    return Ok(found);
                }
                if read.is_none() {
                    continue 'retry;
                }
            }
            break;
        }
        Ok(None)
    }

    fn read_segment(
        &self,
        segment: &Arc<Segment>,
        batches: &mut Batches<'_>,
    ) -> Result<Option<ControlFlow<()>>, StorageError> {
        let from = batches.next_offset;
        let removals = self.inner().removals;
        self.each_entry(segment, from, &mut |reader, entry| {
            if entry.last_offset < from {
                return Ok(ControlFlow::Continue(()));
            }
            let epoch = self.inner().epoch_of(entry, removals);
            batches.take(segment, reader, entry, epoch)
        })
    }

    /// Calls `each` with the index entries of the log's live batches in a segment, until it returns `Break`. The
    /// first entries may end before `from`. `None` if the segment isn't the log's any more: then the caller must get
    /// the log's segments again.
    pub(crate) fn each_entry(
        &self,
        segment: &Arc<Segment>,
        from: i64,
        each: &mut EachEntry<'_>,
    ) -> Result<Option<ControlFlow<()>>, StorageError> {
        let read = segment.read(&*self.dir.disk, |reader| {
            let mut next = from;
            loop {
                match self.index_from(segment, next) {
                    IndexPart::Gone => return Ok(None),
                    IndexPart::Nothing => return Ok(Some(ControlFlow::Continue(()))),
                    IndexPart::Memory(entries) => {
                        for entry in &entries {
                            if each(reader, entry)?.is_break() {
                                return Ok(Some(ControlFlow::Break(())));
                            }
                            next = entry.end_offset();
                        }
                    }
                    IndexPart::Sealed(live) => {
                        segment.check_index(&*self.dir.disk)?;
                        let mut flow = ControlFlow::Continue(());
                        reader.each_index_entry(self.number, next.max(live.start), |entry| {
                            if entry.base_offset < live.start {
                                return Ok(ControlFlow::Continue(()));
                            }
                            if entry.end_offset() > live.end {
                                return Ok(ControlFlow::Break(()));
                            }
                            flow = each(reader, entry)?;
                            Ok(flow)
                        })?;
                        return Ok(Some(flow));
                    }
                }
            }
        })?;
        Ok(read.and_then(|(flow, was_opened)| {
            if was_opened.0 {
                self.dir.opened(segment);
            }
            flow
        }))
    }

    /// Returns the next part of the log's index in a segment.
    fn index_from(&self, segment: &Arc<Segment>, from: i64) -> IndexPart {
        let inner = self.inner();
        let Some(span) = inner.spans.iter().find(|span| Arc::ptr_eq(&span.segment, segment)) else {
            return IndexPart::Gone;
        };
        match &span.index {
            SpanIndex::Sealed => IndexPart::Sealed(span.first_offset..span.end_offset),
            SpanIndex::Memory(entries) => {
                let first = entries.partition_point(|entry| entry.last_offset < from);
                let part: Vec<_> = entries[first..].iter().take(MEMORY_ENTRIES_MAX).copied().collect();
                if part.is_empty() { IndexPart::Nothing } else { IndexPart::Memory(part) }
            }
        }
    }
}

/// Handles one index entry, and returns whether to continue. The reader's snapshot has the batch of the entry.
type EachEntry<'a> = dyn FnMut(&SegmentReader<'_>, &IndexEntry) -> Result<ControlFlow<()>, StorageError> + 'a;

/// A part of a log's index in a segment.
enum IndexPart {
    /// The log has no batches in the segment, or none any more: they were truncated, or another segment has them.
    Gone,
    Nothing,
    Memory(Vec<IndexEntry>),
    /// The index is in the segment's file. Only these offsets are live.
    Sealed(Range<i64>),
}

/// Index entries that are copied from a log at a time, so that the log isn't locked during I/O.
const MEMORY_ENTRIES_MAX: usize = 256;

impl LogInner {
    /// See [`Log::read_cached`].
    pub(crate) fn read_cached(
        &self,
        dir: &DirShared,
        request: &ReadRequest,
    ) -> Result<Option<ReadOutcome>, ReadError> {
        if !self.check_offset(request)? {
            return Ok(Some(ReadOutcome::default()));
        }
        let mut batches = Batches::new(dir, request);
        for span in self.spans.iter().filter(|span| span.end_offset > request.from.0) {
            let SpanIndex::Memory(entries) = &span.index else { break };
            let first = entries.partition_point(|entry| entry.last_offset < request.from.0);
            for entry in &entries[first..] {
                if !batches.take_cached(&span.segment, entry) {
                    return Ok(batches.finish_cached());
                }
            }
        }
        Ok(batches.finish_cached())
    }

    /// Returns the leader epoch of a batch. `None` after more `removals`, because the batch may be a truncated one.
    fn epoch_of(&self, entry: &IndexEntry, removals: u64) -> Option<LeaderEpoch> {
        self.state.leader_epochs.epoch_at(Offset(entry.last_offset)).filter(|_| self.removals == removals)
    }

    /// Returns true if there may be something to read at the request's offset.
    fn check_offset(&self, request: &ReadRequest) -> Result<bool, ReadError> {
        let (start, end) = (self.state.log_start_offset, self.state.log_end_offset);
        if request.from < start || request.from > end {
            return Err(ReadError::OffsetOutOfRange {
                from: request.from,
                log_start_offset: start,
                log_end_offset: end,
            });
        }
        Ok(request.from < end && request.from < request.upper_bound)
    }

    fn segments_from(&self, from: i64) -> Vec<Arc<Segment>> {
        let spans = self.spans.iter().filter(|span| span.end_offset > from);
        spans.map(|span| span.segment.clone()).collect()
    }
}
