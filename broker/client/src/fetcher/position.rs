//! The position of a partition: the offset from which it is read next.

use std::ops::{Range, RangeInclusive};
use std::time::Duration;

use millstream_port::{SeekTo, TopicPartition};
use tokio::time::Instant;

use crate::offsets::{TIMESTAMP_EARLIEST, TIMESTAMP_LATEST};

/// The first and the longest wait before a partition is read again after an error. The wait doubles each time.
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_LONGEST: Duration = Duration::from_millis(250);

/// The time for which a position may be after the end of its partition. A former leader that does not know yet that it
/// was replaced reports an old end.
const AFTER_END_TIME_MAX: Duration = Duration::from_secs(10);

/// An offset in a partition, or the timestamp from which to find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Place {
    /// None until the first offset is known.
    pub(super) offset: Option<i64>,
    /// The timestamp from which ListOffsets finds the first offset.
    pub(super) begin: i64,
}

#[derive(Debug)]
pub(super) struct Position {
    pub(super) partition: TopicPartition,
    pub(super) place: Place,
    /// True if the plugin has paused the partition.
    pub(super) paused: bool,
    /// The time before which the partition is not read again.
    pub(super) retry_at: Option<Instant>,
    /// The timestamps of its last fetch, if it has more records.
    pub(super) backlog: Option<RangeInclusive<i64>>,
    /// The offset that was out of range, until the new position is known.
    pub(super) out_of_range: Option<i64>,
    /// The time since which the position is after the end of the partition.
    after_end_since: Option<Instant>,
    /// The last wait after an error.
    retry_after: Duration,
}

impl Position {
    pub(super) fn new(partition: TopicPartition, offset: Option<i64>) -> Self {
        let place = Place { offset, begin: TIMESTAMP_EARLIEST };
        Self {
            partition,
            place,
            paused: false,
            retry_at: None,
            backlog: None,
            out_of_range: None,
            after_end_since: None,
            retry_after: Duration::ZERO,
        }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        !self.paused && self.retry_at.is_none_or(|at| at <= now)
    }

    pub(super) fn seek(&mut self, to: SeekTo) {
        let (offset, begin, paused) = match to {
            SeekTo::Offset(offset) => (Some(offset), TIMESTAMP_EARLIEST, false),
            SeekTo::Timestamp(timestamp) => (None, timestamp, false),
            SeekTo::Beginning => (None, TIMESTAMP_EARLIEST, false),
            SeekTo::End => (None, TIMESTAMP_LATEST, false),
            SeekTo::Paused => (self.place.offset, self.place.begin, true),
        };
        (self.place, self.paused, self.retry_at) = (Place { offset, begin }, paused, None);
        self.backlog = None;
        self.out_of_range = None;
        self.after_end_since = None;
    }

    /// Called when the beginning of the partition is known. Goes back to the offset that was out of range, if it is after
    /// the end, and has not been so for long. Returns true if it does.
    pub(super) fn wait_if_after_end(&mut self, now: Instant) -> bool {
        let (Some(offset), Some(beginning)) = (self.out_of_range, self.place.offset) else { return false };
        if offset < beginning || now >= *self.after_end_since.get_or_insert(now) + AFTER_END_TIME_MAX {
            self.after_end_since = None;
            return false;
        }
        self.place.offset = self.out_of_range.take();
        self.retry_later(now);
        true
    }

    /// Returns the offsets that were deleted before they were read, once their end is known.
    pub(super) fn take_skipped(&mut self) -> Option<Range<i64>> {
        let next = self.place.offset?;
        Some(self.out_of_range.take()?..next).filter(|skipped| !skipped.is_empty())
    }

    /// Delays the next attempt to read the partition.
    pub(super) fn retry_later(&mut self, now: Instant) {
        self.retry_after = (self.retry_after * 2).clamp(RETRY_FIRST, RETRY_LONGEST);
        (self.retry_at, self.backlog) = (Some(now + self.retry_after), None);
    }

    /// Records that the partition could be read, which resets the waits.
    pub(super) fn reset_retry(&mut self) {
        self.retry_after = Duration::ZERO;
        self.after_end_since = None;
    }

    /// Removes a wait that is over.
    pub(super) fn end_wait(&mut self, now: Instant) {
        self.retry_at = self.retry_at.filter(|at| *at > now);
    }
}
