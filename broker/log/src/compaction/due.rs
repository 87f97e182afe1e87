//! Finds the logs that are due for compaction, and their dirty offsets.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use super::CompactionPolicy;
use crate::error::StorageError;
use crate::partition::{Log, LogInner};
use crate::segment::Segment;
use crate::span::{Span, SpanIndex};

/// A log that is due for compaction.
pub(super) struct Due {
    pub(super) log: Arc<Log>,
    pub(super) policy: CompactionPolicy,
    /// Offsets that were never compacted, and may be compacted.
    pub(super) dirty: Range<i64>,
    /// Live bytes of the log before the newest segment: compaction rewrites all of them.
    pub(super) bytes: u64,
}

/// The dirty part of a log, which was never compacted.
struct Dirty {
    offsets: Range<i64>,
    /// Bytes of the spans that are completely dirty.
    whole_bytes: u64,
    /// Segments of the spans that are partly dirty.
    in_part: Vec<Arc<Segment>>,
    first_segment: Arc<Segment>,
    /// Live bytes of the log before the newest segment.
    bytes: u64,
}

impl Due {
    /// Returns the log with its dirty offsets. `None` if it isn't due.
    pub(super) fn find(
        log: Arc<Log>,
        newest: &Segment,
        policy: CompactionPolicy,
        now_ms: i64,
    ) -> Result<Option<Self>, StorageError> {
        let dirty = log.inner().dirty(newest, &policy, now_ms);
        let Some(dirty) = dirty else { return Ok(None) };
        let dirty_bytes = dirty.bytes(&log)?;
        if dirty_bytes == 0 {
            return Ok(None);
        }
        let is_enough = dirty_bytes as f64 > dirty.bytes as f64 * policy.min_cleanable_dirty_ratio;
        if !is_enough && !dirty.is_old(&log, &policy, now_ms)? {
            return Ok(None);
        }
        Ok(Some(Self { log, policy, dirty: dirty.offsets, bytes: dirty.bytes }))
    }
}

impl Dirty {
    /// Returns the bytes of the batches in the dirty part.
    fn bytes(&self, log: &Log) -> Result<u64, StorageError> {
        let mut bytes = self.whole_bytes;
        for segment in &self.in_part {
            log.each_entry(segment, self.offsets.start, &mut |_, entry| {
                if entry.base_offset >= self.offsets.end {
                    return Ok(ControlFlow::Break(()));
                }
                if entry.end_offset() > self.offsets.start {
                    bytes += u64::from(entry.length);
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(bytes)
    }

    /// Returns true if the first dirty record has waited for longer than `max.compaction.lag.ms`. Kafka checks the
    /// first record, too.
    fn is_old(&self, log: &Log, policy: &CompactionPolicy, now_ms: i64) -> Result<bool, StorageError> {
        let mut is_old = false;
        log.each_entry(&self.first_segment, self.offsets.start, &mut |_, entry| {
            if entry.end_offset() <= self.offsets.start {
                return Ok(ControlFlow::Continue(()));
            }
            is_old = now_ms.saturating_sub(entry.max_timestamp) > policy.max_compaction_lag_ms;
            Ok(ControlFlow::Break(()))
        })?;
        Ok(is_old)
    }
}

impl LogInner {
    /// Returns true if the newest segment should be sealed for compaction, because it has enough bytes of the log or
    /// has had them for long enough.
    pub(super) fn should_seal(&self, newest: &Arc<Segment>, policy: &CompactionPolicy, now_ms: i64) -> bool {
        let Some(span) = self.spans.iter().find(|span| Arc::ptr_eq(&span.segment, newest)) else {
            return false;
        };
        let SpanIndex::Memory(entries) = &span.index else { return false };
        let Some(first) = entries.first() else { return false };
        // Producers choose the timestamps, so they are checked: no record in this segment is older than the segment,
        // and none is from the future. `opened_ms` is 0 if the segment existed when the node started.
        let time = if first.max_timestamp > now_ms { i64::MIN } else { first.max_timestamp };
        let age_ms = now_ms.saturating_sub(time.max(newest.opened_ms()));
        span.bytes >= policy.segment_bytes || age_ms >= policy.segment_ms.min(policy.max_compaction_lag_ms)
    }

    fn dirty(&self, newest: &Segment, policy: &CompactionPolicy, now_ms: i64) -> Option<Dirty> {
        let log_start = self.state.log_start_offset.0;
        let start = self.first_dirty_offset.max(log_start);
        let spans: Vec<&Span> =
            self.spans.iter().filter(|span| span.segment.number < newest.number).collect();
        let dirty = || spans.iter().filter(|span| span.end_offset > start);
        // As in Kafka, timestamps are ignored if the minimum lag is 0.
        let is_too_young = |span: &&&Span| {
            policy.min_compaction_lag_ms > 0
                && now_ms.saturating_sub(policy.min_compaction_lag_ms) < span.max_timestamp
        };
        let end = match dirty().find(is_too_young) {
            Some(young) => young.first_offset,
            None => spans.last()?.end_offset,
        };
        // The records of an open transaction may still be aborted.
        let first_open = self.state.producer_states.first_open_offset();
        let end = end.min(policy.upper_bound.0).min(first_open.map_or(i64::MAX, |offset| offset.0));
        if end <= start {
            return None;
        }
        let is_whole = |span: &&&Span| span.first_offset >= start && span.end_offset <= end;
        let has_some = |span: &&&Span| span.first_offset < end;
        let (whole, in_part): (Vec<&&Span>, Vec<&&Span>) = dirty().filter(has_some).partition(is_whole);
        Some(Dirty {
            offsets: start..end,
            whole_bytes: whole.iter().map(|span| span.bytes).sum(),
            in_part: in_part.iter().map(|span| span.segment.clone()).collect(),
            first_segment: dirty().next()?.segment.clone(),
            bytes: spans.iter().map(|span| span.live_bytes(log_start)).sum(),
        })
    }
}
