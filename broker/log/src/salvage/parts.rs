//! The part of each log in a segment, from its index, its entries, or the batches themselves.

use std::collections::BTreeMap;
use std::ops::Range;

use super::remains::{Packed, Remains};
use crate::LogNumber;
use crate::aborted::{AbortedTransaction, SpanAborted};
use crate::batch::IndexEntry;
use crate::error::StorageError;
use crate::schema::SegmentKind;
use crate::span::{Span, SpanIndex};

pub(super) type Parts = BTreeMap<LogNumber, Part>;

#[derive(Default)]
pub(super) struct Part {
    pub(super) offsets: Range<i64>,
    /// By base offset.
    pub(super) entries: BTreeMap<i64, IndexEntry>,
    /// True if offsets without an entry had no batch before the damage either.
    pub(super) has_all_entries: bool,
    /// By the offset of the marker.
    pub(super) aborted: BTreeMap<i64, AbortedTransaction>,
    pub(super) has_all_aborted: bool,
    pub(super) compacted_end: i64,
}

impl Part {
    pub(super) fn of_span(span: Span, is_complete: bool) -> Self {
        let mut part = Self {
            offsets: span.first_offset..span.end_offset,
            has_all_entries: is_complete,
            has_all_aborted: is_complete,
            ..Self::default()
        };
        if let (SpanIndex::Memory(entries), SpanAborted::Memory(aborted)) = (span.index, span.aborted) {
            part.add_entries(entries);
            part.add_aborted(if is_complete { &aborted } else { &[] });
        }
        part
    }

    fn add_entries(&mut self, entries: impl IntoIterator<Item = IndexEntry>) {
        for entry in entries {
            let start = if self.offsets.is_empty() { entry.base_offset } else { self.offsets.start };
            self.offsets = start.min(entry.base_offset)..self.offsets.end.max(entry.end_offset());
            self.entries.insert(entry.base_offset, entry);
        }
    }

    fn add_aborted(&mut self, aborted: &[AbortedTransaction]) {
        self.aborted.extend(aborted.iter().map(|transaction| (transaction.last_offset.0, *transaction)));
    }
}

/// Adds the tables of a segment's seal to the parts that its entries describe.
pub(super) fn with_index(mut parts: Parts, remains: &Remains) -> Result<Parts, StorageError> {
    let rows = &remains.rows;
    if !remains.is_sealed() && rows.index.is_empty() {
        return Ok(parts);
    }
    if remains.has_all(Packed::Ranges) {
        parts.retain(|log, _| rows.ranges.contains_key(log) && !remains.has_all(Packed::Index));
    }
    // A segment that was written as a whole has one log after the other.
    let bytes = rows.ranges.values().fold(0, |sum: u64, range| sum.saturating_add(range.bytes));
    if !remains.has_all(Packed::Index)
        && remains.kind().is_some_and(|kind| kind != SegmentKind::Appended)
        && rows.seal.is_some_and(|seal| seal.end_position == bytes)
    {
        let mut position = 0;
        for (log, range) in &rows.ranges {
            let found = remains.blocks.scan(position..position + range.bytes)?;
            parts
                .entry(*log)
                .or_default()
                .add_entries(found.iter().map(|(batch, at)| IndexEntry::new(batch, *at)));
            position += range.bytes;
        }
    }
    for (log, entries) in &rows.index {
        parts.entry(*log).or_default().add_entries(entries.iter().copied());
    }
    for (log, aborted) in &rows.aborted {
        parts.entry(*log).or_default().add_aborted(aborted);
    }
    for (log, range) in &rows.ranges {
        let part = parts.entry(*log).or_default();
        part.offsets = range.first_offset..range.end_offset;
        part.compacted_end = range.compacted_end;
        part.has_all_entries |= part.entries.len() as u64 == range.batches;
        part.has_all_aborted |= part.aborted.len() as u64 == range.aborted.map_or(0, |aborted| aborted.count);
    }
    for part in parts.values_mut() {
        part.has_all_entries |= remains.has_all(Packed::Index);
        part.has_all_aborted |= remains.has_all(Packed::Aborted);
    }
    parts.retain(|_, part| !part.offsets.is_empty());
    Ok(parts)
}
