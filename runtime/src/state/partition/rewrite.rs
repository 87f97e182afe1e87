//! Writes all entries of a state to its changelog again, so that the records before them can be deleted.
//!
//! Each unit carries one slice of the keys, with the values that the plugin sees at that moment. A key that changes
//! after its slice gets a record anyway. So when the last slice is committed, each key has a record since the rewrite began.
//! That slice also stores the offset of the beginning, which tells later owners how much may be deleted.

use std::ops::ControlFlow;
use std::sync::atomic::Ordering;

use millstream_port::{ChangelogBounds, StateError};

use super::{Memory, PartitionState};
use crate::state::changes::{Changes, OVERHEAD_BYTES};
use crate::state::entry::Entry;
use crate::state::key::{COMPLETE_FROM, behind_all};

/// A state is rewritten when its changelog is this many times as large, plus [`LOG_BYTES_FREE`].
const LOG_FACTOR: u64 = 4;
const LOG_BYTES_FREE: u64 = 64 * 1024;
/// About the bytes of a batch's header and of a transaction's marker.
const COMMIT_BYTES: u64 = 140;
/// A slice has these bytes plus half of those sent since the last slice, so that the plugin can't add keys faster than
/// they are rewritten. Tests have small states.
const SLICE_BYTES_MIN: usize = if cfg!(test) { 256 } else { 256 * 1024 };
const SLICE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The size of a changelog, and the progress of its rewrite.
#[derive(Default)]
pub(super) struct Rewrite {
    /// An estimate of the changelog's bytes, without compression and compaction.
    log_bytes: u64,
    /// The bytes that were sent with the latest slice, and after it.
    recent_bytes: usize,
    /// The bounds of the changelog before the first slice; none without a rewrite.
    began_at: Option<ChangelogBounds>,
    /// The start of the next slice; none after the last one.
    next_key: Option<Vec<u8>>,
    /// The number of the unit with the latest slice.
    unit: u64,
}

impl Rewrite {
    pub(super) fn count_unit(&mut self, changes: &Changes) {
        self.recent_bytes = self.recent_bytes.saturating_add(changes.bytes());
        self.log_bytes += changes.bytes() as u64 + COMMIT_BYTES;
    }
}

impl Memory {
    pub(super) fn is_slice_due(&self) -> bool {
        self.rewrite.next_key.is_some() && self.rewrite.unit <= self.sent_count
    }
}

impl PartitionState {
    /// Takes over the changelog that this state was restored from: its size, and a deletion that the last owner has left.
    /// Returns false if records were deleted that no rewrite has replaced. Blocks.
    pub(in crate::state) fn adopt_changelog(&self, bounds: &ChangelogBounds) -> Result<bool, StateError> {
        let stored = self.get(COMPLETE_FROM)?;
        let offset =
            stored.and_then(|entry| str::from_utf8(&entry.bytes).ok()?.parse::<i64>().ok()).unwrap_or(0);
        let records = u64::try_from(bounds.end_offset - offset).unwrap_or(0);
        let mut memory = self.lock();
        memory.rewrite.log_bytes = records * OVERHEAD_BYTES as u64;
        if offset > bounds.start_offset {
            memory.rewrite.began_at = Some(ChangelogBounds { stable_offset: offset, ..bounds.clone() });
        }
        Ok(offset >= bounds.start_offset)
    }

    /// True if the changelog is much larger than the state. Blocks.
    pub(in crate::state) fn needs_rewrite(&self) -> Result<bool, StateError> {
        let size = self.size_at_most(&[])?;
        let log_bytes_max = LOG_FACTOR * (size.bytes + size.keys * OVERHEAD_BYTES as u64) + LOG_BYTES_FREE;
        let memory = self.lock();
        // Without an offset, the coordinator could not refuse a slice if the partition has another owner.
        Ok(memory.rewrite.log_bytes > log_bytes_max && !memory.positions.is_empty())
    }

    /// Begins a rewrite. The bounds must have been read while this state was open. Blocks.
    pub(in crate::state) fn begin_rewrite(&self, bounds: ChangelogBounds) {
        if !self.copy.is_of(&bounds.topic_id) {
            return;
        }
        let mut memory = self.lock();
        memory.rewrite.log_bytes = 0;
        memory.rewrite.recent_bytes = 0;
        memory.rewrite.began_at = Some(bounds);
        memory.rewrite.next_key = Some(Vec::new());
        self.has_slices.store(true, Ordering::Release);
    }

    /// True if a rewrite waits for calls of [`Self::gather_slice`]. Never blocks.
    pub(crate) fn has_slices(&self) -> bool {
        self.has_slices.load(Ordering::Acquire)
    }

    /// Adds a slice to the changes of the next unit, if one is due. Returns true if the caller must commit that unit.
    /// Blocks.
    pub(crate) fn gather_slice(&self) -> Result<bool, StateError> {
        if !self.has_slices() || !self.lock().is_slice_due() {
            return Ok(false);
        }
        self.make_room()?;
        let mut memory = self.lock();
        let Some(start) = memory.rewrite.next_key.clone() else { return Ok(false) };
        let bytes_max = SLICE_BYTES_MAX.min(SLICE_BYTES_MIN + memory.rewrite.recent_bytes / 2);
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
        if next_key.is_none()
            && let Some(bounds) = &memory.rewrite.began_at
        {
            let bytes = bounds.stable_offset.to_string().into_bytes();
            slice.put(COMPLETE_FROM, &Entry { bytes, ..Entry::default() });
        }
        memory.gathered.extend(slice);
        memory.rewrite.recent_bytes = 0;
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
