//! Retention: finds the records that a log no longer has to keep, and moves the log start past them.

mod unexpired;
mod written;

use std::ops::{ControlFlow, RangeInclusive};
use std::sync::Arc;

use millstream_base::ids::Offset;

use super::error::AppendError;
use super::partition::{Log, LogInner};
use super::span::SpanIndex;

/// Retention settings of a log (`retention.ms`, `retention.bytes`). `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    pub retention_ms: Option<i64>,
    pub retention_bytes: Option<u64>,
    /// How far in the future a record's timestamp may be (`message.timestamp.after.max.ms`). A record with a later
    /// timestamp doesn't keep its batch.
    pub timestamp_after_max_ms: i64,
    /// True if a record also stays for `retention_ms` after it was written. That needs calls of [`Log::note_end`].
    pub counts_from_write: bool,
}

impl RetentionPolicy {
    /// Returns the timestamps of unexpired records. `None` if age doesn't matter.
    fn kept_times(&self, now_ms: i64) -> Option<RangeInclusive<i64>> {
        let oldest = now_ms.saturating_sub(self.retention_ms?);
        Some(oldest..=now_ms.saturating_add(self.timestamp_after_max_ms))
    }
}

impl Log {
    /// Moves the log start offset past the records that the policy deletes, but not past `upper_bound`, the high
    /// watermark. Returns the new log start offset if it has moved. Reclaiming frees the bytes later. Blocks, because
    /// it may open batches (`retention/unexpired.rs`). If `stop` returns true, the remaining batches are kept.
    ///
    /// A sealed segment's part of the log is deleted as a whole, like a segment in Kafka. In the newest segment,
    /// batches are deleted one by one. The records of an open transaction are deleted, too, and it stays open.
    pub fn enforce_retention(
        self: &Arc<Self>,
        policy: &RetentionPolicy,
        now_ms: i64,
        upper_bound: Offset,
        stop: &dyn Fn() -> bool,
    ) -> Result<Option<Offset>, AppendError> {
        let due = self.inner().due(policy, now_ms, upper_bound.0);
        let Some(Due { surplus_end, mut end }) = due else { return Ok(None) };
        if let Some(times) = policy.kept_times(now_ms).filter(|_| policy.counts_from_write) {
            end = self.first_written_since(surplus_end..end, *times.start());
        }
        let unexpired =
            policy.kept_times(now_ms).and_then(|times| self.first_unexpired(surplus_end..end, &times, stop));
        let start = Offset(unexpired.unwrap_or(end));
        if start <= self.log_start_offset() {
            return Ok(None);
        }
        self.advance_log_start_offset(start).map(|()| Some(start))
    }

    /// Returns the offset before which the policy deletes records according to the index alone, which is enough for
    /// records that have a copy elsewhere. A sealed segment is cut, at an estimated offset, only if the log would
    /// otherwise exceed its size by more than half: the rest of the segment may have to be rewritten.
    pub fn due_before(&self, policy: &RetentionPolicy, now_ms: i64) -> Offset {
        let inner = self.inner();
        let end = inner.due(policy, now_ms, i64::MAX).map_or(inner.state.log_start_offset.0, |due| due.end);
        let rest: u64 = inner.spans.iter().map(|span| span.live_bytes(end)).sum();
        let surplus = policy.retention_bytes.filter(|keep| rest / 3 > keep / 2).map_or(0, |keep| rest - keep);
        let next = inner.spans.iter().find(|span| span.end_offset > end);
        let offsets = next.filter(|span| matches!(span.index, SpanIndex::Sealed)).and_then(|span| {
            (i128::from(span.end_offset - end) * i128::from(surplus)).checked_div(span.live_bytes(end).into())
        });
        Offset(end + offsets.unwrap_or(0) as i64)
    }

    /// Returns the first offset of the batch that has `offset`, or an earlier one if its index can't be read. Blocks.
    pub fn batch_start(&self, Offset(offset): Offset) -> Offset {
        let Some((mut start, segment)) = self.segments_with(&(offset..offset)).pop() else {
            return Offset(offset);
        };
        // Readers and the scrub report a damaged index.
        let _ = self.each_entry(&segment, offset, &mut |_, entry| {
            if entry.last_offset < offset {
                return Ok(ControlFlow::Continue(()));
            }
            start = entry.base_offset.min(offset);
            Ok(ControlFlow::Break(()))
        });
        Offset(start)
    }
}

/// Consecutive records that are deleted together.
struct Unit {
    end_offset: i64,
    bytes: u64,
    max_timestamp: i64,
}

/// The records that the policy deletes, according to the index.
struct Due {
    /// Records before this offset are deleted because of the log's size, whatever their age. Those from here to `end`
    /// are deleted because of their age.
    surplus_end: i64,
    end: i64,
}

impl LogInner {
    fn due(&self, policy: &RetentionPolicy, now_ms: i64, upper_bound: i64) -> Option<Due> {
        let log_start = self.state.log_start_offset.0;
        let mut rest: u64 = self.spans.iter().map(|span| span.live_bytes(log_start)).sum();
        let mut due = Due { surplus_end: log_start, end: log_start };
        for unit in self.units(log_start) {
            let is_old = policy
                .retention_ms
                .is_some_and(|retention_ms| now_ms.saturating_sub(retention_ms) > unit.max_timestamp);
            let is_surplus =
                policy.retention_bytes.is_some_and(|keep| rest.saturating_sub(unit.bytes) >= keep);
            if !(is_old || is_surplus) || unit.end_offset > upper_bound {
                break;
            }
            rest = rest.saturating_sub(unit.bytes);
            due.end = unit.end_offset;
            if is_surplus {
                due.surplus_end = unit.end_offset;
            }
        }
        (due.end > log_start).then_some(due)
    }

    fn units(&self, log_start: i64) -> impl Iterator<Item = Unit> {
        self.spans.iter().flat_map(move |span| {
            let (whole, entries) = match &span.index {
                SpanIndex::Sealed => {
                    let bytes = span.live_bytes(log_start);
                    let (end_offset, max_timestamp) = (span.end_offset, span.max_timestamp);
                    (Some(Unit { end_offset, bytes, max_timestamp }), &[][..])
                }
                SpanIndex::Memory(entries) => (None, entries.as_slice()),
            };
            let live = entries.partition_point(|entry| entry.last_offset < log_start);
            whole.into_iter().chain(entries[live..].iter().map(|entry| Unit {
                end_offset: entry.end_offset(),
                bytes: u64::from(entry.length),
                max_timestamp: entry.max_timestamp,
            }))
        })
    }
}
