//! Writes all entries of a state to its changelog again, so that the records before them can be deleted.
//!
//! Each unit carries one slice of the keys, with the values that the plugin sees at that moment. A key that changes
//! after its slice gets a record anyway. So when the last slice is committed, each key has a record since the rewrite began.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use millstream_port::{ChangelogBounds, StateError};

use super::{Memory, PartitionState};
use crate::state::changes::{Changes, OVERHEAD_BYTES};
use crate::state::key::behind_all;

/// A state is rewritten when its changelog is this many times as large, plus [`LOG_BYTES_FREE`].
const LOG_FACTOR: u64 = 4;
const LOG_BYTES_FREE: u64 = 64 * 1024;
/// About the bytes of a batch's header and of a transaction's marker.
const COMMIT_BYTES: u64 = 140;
/// A slice has these bytes plus half those of the last unit, so that the plugin can't add keys faster than they are
/// rewritten. Tests have small states.
const SLICE_BYTES_MIN: usize = if cfg!(test) { 256 } else { 256 * 1024 };

/// The size of a changelog, and the progress of its rewrite.
#[derive(Default)]
pub(super) struct Rewrite {
    /// An estimate of the changelog's bytes, without compression and compaction.
    log_bytes: u64,
    /// True if the estimate includes the records of earlier owners.
    is_measured: bool,
    last_unit_bytes: usize,
    /// The bounds of the changelog before the first slice; none without a rewrite.
    began_at: Option<ChangelogBounds>,
    /// The start of the next slice; none after the last one.
    next_key: Option<Vec<u8>>,
    /// The number of the unit with the latest slice.
    unit: u64,
}

impl Rewrite {
    pub(super) fn count_unit(&mut self, changes: &Changes) {
        self.last_unit_bytes = changes.bytes();
        self.log_bytes += changes.bytes() as u64 + COMMIT_BYTES;
    }
}

impl Memory {
    pub(super) fn is_slice_due(&self) -> bool {
        self.rewrite.next_key.is_some() && self.rewrite.unit <= self.sent_count
    }
}

impl PartitionState {
    /// True if the changelog is much larger than the state, or is not measured yet. Blocks.
    pub(in crate::state) fn may_need_rewrite(&self) -> Result<bool, StateError> {
        let size = self.size_at_most(&[])?;
        let log_bytes_max = LOG_FACTOR * (size.bytes + size.keys * OVERHEAD_BYTES as u64) + LOG_BYTES_FREE;
        let memory = self.lock();
        let is_large = !memory.rewrite.is_measured || memory.rewrite.log_bytes > log_bytes_max;
        // Without an offset, the coordinator could not refuse a slice if the partition has another owner.
        Ok(is_large && !memory.positions.is_empty())
    }

    /// True if the changelog, which has these bounds, is much larger than the state. Blocks.
    pub(in crate::state) fn needs_rewrite(&self, bounds: &ChangelogBounds) -> Result<bool, StateError> {
        let records = u64::try_from(bounds.stable_offset - bounds.start_offset).unwrap_or(0);
        let mut memory = self.lock();
        memory.rewrite.log_bytes = memory.rewrite.log_bytes.max(records * OVERHEAD_BYTES as u64);
        memory.rewrite.is_measured = true;
        drop(memory);
        Ok(self.copy.is_of(&bounds.topic_id) && self.may_need_rewrite()?)
    }

    /// Begins a rewrite. The bounds must have been read while this state was open. Blocks.
    pub(in crate::state) fn begin_rewrite(&self, bounds: ChangelogBounds) {
        let mut memory = self.lock();
        memory.rewrite.log_bytes = 0;
        memory.rewrite.began_at = Some(bounds);
        memory.rewrite.next_key = Some(Vec::new());
        self.has_slices.store(true, Ordering::Release);
    }

    /// True if a rewrite waits for calls of [`Self::gather_slice`]. Never blocks.
    pub(crate) fn has_slices(&self) -> bool {
        self.has_slices.load(Ordering::Acquire)
    }

    /// Adds a slice to the changes of the next unit, if one is due. Returns true if the caller must commit that unit.
    /// It must add a change of its own, because the slice may be empty. Blocks.
    pub(crate) fn gather_slice(&self) -> Result<bool, StateError> {
        if !self.has_slices() || !self.lock().is_slice_due() {
            return Ok(false);
        }
        self.make_room()?;
        let mut memory = self.lock();
        let Some(start) = memory.rewrite.next_key.clone() else { return Ok(false) };
        let bytes_max = SLICE_BYTES_MIN + memory.rewrite.last_unit_bytes / 2;
        let mut slice = Changes::default();
        let mut next_key = None;
        self.copy.scan(&memory.layers(&[]), start..behind_all(), &mut |key, entry| {
            if slice.bytes() >= bytes_max {
                next_key = Some(key.to_vec());
                return ControlFlow::Break(());
            }
            slice.put(key, entry);
            ControlFlow::Continue(())
        })?;
        memory.gathered.extend(slice);
        self.has_slices.store(next_key.is_some(), Ordering::Release);
        memory.rewrite.next_key = next_key;
        memory.rewrite.unit = memory.sent_count + 1;
        self.count_uncommitted(&memory);
        Ok(true)
    }

    /// Returns the bounds at which a rewrite began, once all of its slices are committed. No copy needs the records
    /// before their stable offset, unless it has read some of them. Blocks.
    pub(in crate::state) fn rewritten_since(&self) -> Option<ChangelogBounds> {
        let memory = self.lock();
        let rewrite = &memory.rewrite;
        let is_complete =
            rewrite.next_key.is_none() && rewrite.unit <= self.confirmed.load(Ordering::Acquire);
        rewrite.began_at.clone().filter(|_| is_complete)
    }

    /// Notes that the records before the rewrite are deleted. Blocks.
    pub(in crate::state) fn end_rewrite(&self) {
        self.lock().rewrite.began_at = None;
    }
}
