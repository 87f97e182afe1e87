//! Finds unexpired records in batches that are expired according to the index.
//!
//! The index has a batch's latest timestamp from its header. The broker doesn't open compressed batches when they
//! arrive, and some clients write a wrong header. So retention opens the batches that it would delete for their age,
//! and stops at the first one with an unexpired record. It doesn't open a sealed segment that was last written before
//! the oldest unexpired timestamp: whatever the headers say, all of its records were written before that time.

use std::ops::{ControlFlow, Range, RangeInclusive};
use std::sync::Arc;

use crate::batch::{IndexEntry, latest_timestamp_within};
use crate::error::StorageError;
use crate::partition::Log;
use crate::retention_notes::UnexpiredBatch;
use crate::segment::{Segment, SegmentReader};

impl Log {
    /// Returns the first of the offsets that must be kept: its batch has a record with a timestamp within `times`, or
    /// could not be checked.
    pub(super) fn first_unexpired(
        &self,
        offsets: Range<i64>,
        times: &RangeInclusive<i64>,
        stop: &dyn Fn() -> bool,
    ) -> Option<i64> {
        let known = self.inner().unexpired_batch;
        if known.is_some_and(|known| known.offset == offsets.start && times.contains(&known.timestamp)) {
            return Some(offsets.start);
        }
        for (first_offset, segment) in self.segments_with(&offsets) {
            let is_old = || self.dir.disk.written_ms(&segment.path).is_some_and(|ms| ms < *times.start());
            if segment.is_sealed() && is_old() {
                continue;
            }
            let unknown = first_offset.max(offsets.start);
            match self.first_unexpired_in(&segment, &offsets, times, stop) {
                Ok(AgeCheck::Expired) => {}
                Ok(AgeCheck::Unexpired(unexpired)) => {
                    self.inner_mut().unexpired_batch = Some(unexpired);
                    return Some(unexpired.offset);
                }
                Ok(AgeCheck::Stopped(offset)) => return Some(offset),
                // Another segment has replaced this one. The next retention check reads it.
                Ok(AgeCheck::Retired) => return Some(unknown),
                Err(error) => {
                    let (log, cause) = (self.topic_id_partition(), &error as &dyn std::error::Error);
                    tracing::warn!(
                        target: crate::TARGET,
                        %log, error = cause,
                        "retention can't read a batch that may be old enough to delete"
                    );
                    // A lost batch can't be kept, and must not keep the batches around it.
                    if !error.is_loss() {
                        return Some(unknown);
                    }
                    self.set_damaged();
                }
            }
        }
        None
    }

    /// Returns the segments that have some of the offsets, each with the first offset that it has of the log.
    pub(super) fn segments_with(&self, offsets: &Range<i64>) -> Vec<(i64, Arc<Segment>)> {
        let inner = self.inner();
        let spans = inner.spans.iter();
        let spans = spans.filter(|span| span.first_offset < offsets.end && span.end_offset > offsets.start);
        spans.map(|span| (span.first_offset, span.segment.clone())).collect()
    }

    fn first_unexpired_in(
        &self,
        segment: &Arc<Segment>,
        offsets: &Range<i64>,
        times: &RangeInclusive<i64>,
        stop: &dyn Fn() -> bool,
    ) -> Result<AgeCheck, StorageError> {
        let mut found = AgeCheck::Expired;
        let read = self.each_entry(segment, offsets.start, &mut |reader, entry| {
            if entry.end_offset() <= offsets.start {
                return Ok(ControlFlow::Continue(()));
            }
            if entry.base_offset >= offsets.end {
                return Ok(ControlFlow::Break(()));
            }
            let offset = entry.base_offset.max(offsets.start);
            if stop() {
                found = AgeCheck::Stopped(offset);
                return Ok(ControlFlow::Break(()));
            }
            let Some(timestamp) = latest_unexpired(reader, entry, times)? else {
                return Ok(ControlFlow::Continue(()));
            };
            found = AgeCheck::Unexpired(UnexpiredBatch { offset, timestamp });
            Ok(ControlFlow::Break(()))
        })?;
        Ok(if read.is_some() { found } else { AgeCheck::Retired })
    }
}

/// Result of checking a segment for unexpired records.
enum AgeCheck {
    Expired,
    Unexpired(UnexpiredBatch),
    /// Batches from this offset on were not checked.
    Stopped(i64),
    Retired,
}

fn latest_unexpired(
    reader: &SegmentReader<'_>,
    entry: &IndexEntry,
    times: &RangeInclusive<i64>,
) -> Result<Option<i64>, StorageError> {
    let bytes = reader.bytes(entry.position, entry.length as usize)?;
    Ok(bytes.and_then(|bytes| latest_timestamp_within(&bytes, times)))
}
