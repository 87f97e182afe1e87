//! Finds out when records were written, for logs that keep a record for `retention.ms` after that, whatever its
//! timestamp.
//!
//! Batches don't store that time. So each retention check notes the end of the log in memory. For records from before
//! the broker started, the modification time of their segment counts. Both are later than the write, never earlier.

use std::ops::Range;

use millstream_base::ids::Offset;

use crate::partition::Log;
use crate::retention_notes::PastEnd;

/// A log has about this many notes for the time of its retention.
const NOTES: i64 = 64;

impl Log {
    /// Notes that the records before `end` are written by now. Followers do that too, because they may become leaders.
    pub fn note_end(&self, end: Offset, now_ms: i64, retention_ms: i64) {
        let ends = &mut self.inner_mut().past_ends.0;
        let is_due = |last: &PastEnd| last.offset < end.0 && now_ms - last.at_ms >= retention_ms / NOTES;
        if ends.back().is_none_or(is_due) {
            ends.push_back(PastEnd { offset: end.0, at_ms: now_ms });
        }
        while ends.get(1).is_some_and(|next| now_ms - next.at_ms > retention_ms) {
            ends.pop_front();
        }
    }

    /// Returns a time by which the record before `end` was written. Blocks.
    pub fn written_ms(&self, end: Offset) -> Option<i64> {
        let (_, segment) = self.segments_with(&(end.0 - 1..end.0)).pop()?;
        self.dir.disk.written_ms(&segment.path)
    }

    /// Returns the first of the offsets that may have been written at `since_ms` or later, or else their end.
    pub(super) fn first_written_since(&self, offsets: Range<i64>, since_ms: i64) -> i64 {
        let noted = self.inner().past_ends.0.iter().rfind(|end| end.at_ms < since_ms).copied();
        let start = noted.map_or(offsets.start, |end| end.offset.clamp(offsets.start, offsets.end));
        let mut segments = self.segments_with(&(start..offsets.end)).into_iter();
        let young =
            segments.find(|(_, of)| self.dir.disk.written_ms(&of.path).is_none_or(|ms| ms >= since_ms));
        young.map_or(offsets.end, |(first_offset, _)| first_offset.max(start))
    }
}
