//! A span: one log's part of one segment, in memory.

use std::sync::Arc;

use super::aborted::{AbortedSummary, AbortedTransaction, SpanAborted};
use super::batch::{BatchMeta, IndexEntry};
use super::schema::Range;
use super::segment::Segment;

/// A log's batches in one segment. Only batches within the offsets are valid. Others were truncated, or a later
/// segment has replaced them.
#[derive(Debug)]
pub(crate) struct Span {
    pub(crate) segment: Arc<Segment>,
    pub(crate) first_offset: i64,
    /// Exclusive.
    pub(crate) end_offset: i64,
    /// Bytes of the batches. In a sealed segment, they include truncated batches.
    pub(crate) bytes: u64,
    pub(crate) max_timestamp: i64,
    /// Compaction has read every record below this offset.
    pub(crate) compacted_end: i64,
    pub(crate) index: SpanIndex,
    /// The aborted transactions whose markers are in the span.
    pub(crate) aborted: SpanAborted,
}

#[derive(Debug)]
pub(crate) enum SpanIndex {
    /// The segment isn't sealed yet. Its whole index is in memory, ascending.
    Memory(Vec<IndexEntry>),
    /// The index is in the segment's `index` table.
    Sealed,
}

impl Span {
    /// Creates an empty span that begins at this offset.
    pub(crate) fn new(segment: Arc<Segment>, first_offset: i64) -> Self {
        Self {
            segment,
            first_offset,
            end_offset: first_offset,
            bytes: 0,
            max_timestamp: i64::MIN,
            compacted_end: 0,
            index: SpanIndex::Memory(Vec::new()),
            aborted: SpanAborted::Memory(Vec::new()),
        }
    }

    /// Creates the span of a sealed segment from its range.
    pub(crate) fn sealed(segment: Arc<Segment>, range: &Range) -> Self {
        Self {
            segment,
            first_offset: range.first_offset,
            end_offset: range.end_offset,
            bytes: range.bytes,
            max_timestamp: range.max_timestamp,
            compacted_end: range.compacted_end,
            index: SpanIndex::Sealed,
            aborted: SpanAborted::Sealed(range.aborted),
        }
    }

    pub(crate) fn push(&mut self, batch: &BatchMeta, position: u64) {
        let SpanIndex::Memory(entries) = &mut self.index else {
            panic!("a batch was appended to a sealed segment");
        };
        entries.push(IndexEntry::new(batch, position));
        self.end_offset = batch.end_offset().0;
        self.bytes += u64::from(batch.length);
        self.max_timestamp = self.max_timestamp.max(batch.max_timestamp);
    }

    /// Adds an aborted transaction, whose marker was pushed before.
    pub(crate) fn push_aborted(&mut self, transaction: AbortedTransaction) {
        let SpanAborted::Memory(aborted) = &mut self.aborted else {
            panic!("a marker was appended to a sealed segment");
        };
        aborted.push(transaction);
    }

    /// Removes the index from memory. It must be on disk.
    pub(crate) fn forget_index(&mut self) {
        self.index = SpanIndex::Sealed;
        if let SpanAborted::Memory(aborted) = &self.aborted {
            self.aborted = SpanAborted::Sealed(AbortedSummary::of(aborted));
        }
    }

    /// Removes the batches that end after `end`.
    pub(crate) fn truncate(&mut self, end: i64) {
        if end >= self.end_offset {
            return;
        }
        self.end_offset = end;
        if let SpanIndex::Memory(entries) = &mut self.index {
            let kept = entries.partition_point(|entry| entry.end_offset() <= end);
            self.bytes -= entries.drain(kept..).map(|entry| u64::from(entry.length)).sum::<u64>();
            self.max_timestamp = entries.iter().map(|entry| entry.max_timestamp).max().unwrap_or(i64::MIN);
        }
        if let SpanAborted::Memory(aborted) = &mut self.aborted {
            let kept = aborted.partition_point(|transaction| transaction.last_offset.0 < end);
            aborted.truncate(kept);
        }
    }

    /// Returns true if the span covers no offsets. A span without batches may still cover some: a truncation within a
    /// batch leaves a gap, which must hide the batches of older segments at these offsets.
    pub(crate) fn is_empty(&self) -> bool {
        self.first_offset >= self.end_offset
    }

    /// Returns the bytes of the batches from `log_start_offset` on. Exact if the index is in memory, otherwise
    /// estimated in proportion to the offsets.
    pub(crate) fn live_bytes(&self, log_start_offset: i64) -> u64 {
        if log_start_offset <= self.first_offset {
            return self.bytes;
        }
        if log_start_offset >= self.end_offset {
            return 0;
        }
        match &self.index {
            SpanIndex::Memory(entries) => {
                let dead = entries.partition_point(|entry| entry.end_offset() <= log_start_offset);
                entries[dead..].iter().map(|entry| u64::from(entry.length)).sum()
            }
            SpanIndex::Sealed => {
                let live = (self.end_offset - log_start_offset) as u128;
                let all = (self.end_offset - self.first_offset) as u128;
                (u128::from(self.bytes) * live / all) as u64
            }
        }
    }
}
