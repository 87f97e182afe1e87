//! Batches that compaction keeps even without records.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use millstream_record::RecordBatch;

use crate::batch::IndexEntry;
use crate::error::StorageError;
use crate::partition::Log;
use crate::segment::Segment;

/// With the last batch of the log, readers reach the log end. The last batch of each producer has its latest sequence,
/// which followers read from the log. If only a marker is left of a producer's epoch, the marker tells them the epoch.
pub(super) struct NeededBatches {
    last_end: i64,
    /// Base offsets of the producers' last batches.
    of_producers: HashSet<i64>,
    /// Id and epoch of the producers without a batch in their epoch.
    with_markers: HashSet<(i64, i16)>,
}

impl NeededBatches {
    pub(super) fn of(log: &Log, segments: &[Arc<Segment>]) -> Result<Self, StorageError> {
        let mut last_end = 0;
        for segment in segments.iter().rev() {
            log.each_entry(segment, 0, &mut |_, entry| {
                last_end = entry.end_offset();
                Ok(ControlFlow::Continue(()))
            })?;
            if last_end > 0 {
                break;
            }
        }
        let mut needed = Self { last_end, of_producers: HashSet::new(), with_markers: HashSet::new() };
        for (id, state) in log.inner().state.producer_states.iter() {
            match state.batches.back() {
                Some(batch) => needed.of_producers.insert(batch.base_offset.0),
                None => needed.with_markers.insert((id.0, state.epoch.0)),
            };
        }
        Ok(needed)
    }

    pub(super) fn contains(&self, entry: &IndexEntry, batch: &RecordBatch<'_>) -> bool {
        entry.end_offset() >= self.last_end
            || self.of_producers.contains(&entry.base_offset)
            || (batch.is_control()
                && self.with_markers.contains(&(batch.producer_id(), batch.producer_epoch())))
    }
}
