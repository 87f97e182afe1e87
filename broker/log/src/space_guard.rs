//! Refuses appends before the disk is full.
//!
//! A write to a full disk fails the log dir, because it is unknown which part was written. A failed log dir can't free
//! any space. So the last bytes of a disk are reserved for the metadata and for writes that free space (moved log
//! starts, removed and rewritten segments). When only these bytes are left, appends are refused, and clients retry
//! them. Appends that were queued before are still written.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use super::disk::{Disk, Space};
use super::error::AppendError;

/// Reserved bytes: more than all requests in flight can have with the default limits.
const RESERVE_BYTES_MAX: u64 = 256 << 20;
/// On a small disk, the reserve is the size of the disk divided by this.
const RESERVE_DIVISOR: u64 = 8;
/// Bytes that are committed between two checks of the free space.
const CHECK_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct SpaceGuard {
    is_low: AtomicBool,
    free_bytes: AtomicU64,
    /// Bytes committed since the last check.
    unchecked_bytes: AtomicU64,
}

impl SpaceGuard {
    /// Counts committed bytes, and checks the free space after every [`CHECK_BYTES`].
    pub(crate) fn committed(&self, bytes: u64, disk: &dyn Disk, dir: &Path) {
        let unchecked = self.unchecked_bytes.fetch_add(bytes, Ordering::AcqRel) + bytes;
        if unchecked >= CHECK_BYTES {
            self.unchecked_bytes.store(0, Ordering::Release);
            self.check(disk, dir);
        }
    }

    /// Checks the free space of the disk, and returns it. `None` if the disk didn't return it.
    pub(crate) fn check(&self, disk: &dyn Disk, dir: &Path) -> Option<Space> {
        // If the disk has a problem, the next write reports it.
        let space = disk.space(dir).ok()?;
        self.free_bytes.store(space.free_bytes.saturating_sub(reserve_bytes(&space)), Ordering::Relaxed);
        let is_low = space.is_low();
        if self.is_low.swap(is_low, Ordering::AcqRel) != is_low {
            let (dir, free_bytes) = (dir.display(), space.free_bytes);
            match is_low {
                true => {
                    tracing::error!(target: crate::TARGET, %dir, free_bytes, "the disk is nearly full: appends are refused")
                }
                false => {
                    tracing::info!(target: crate::TARGET, %dir, free_bytes, "the disk has room again: appends are accepted")
                }
            }
        }
        Some(space)
    }

    /// Returns the room for appends, according to the last check.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes.load(Ordering::Relaxed)
    }

    /// Returns true if appends are refused, according to the last check.
    pub(crate) fn is_low(&self) -> bool {
        self.is_low.load(Ordering::Acquire)
    }

    /// Returns true if this many bytes can be written without using the reserve.
    pub(crate) fn has_room_for(&self, bytes: u64, disk: &dyn Disk, dir: &Path) -> bool {
        disk.space(dir).is_ok_and(|space| space.free_bytes.saturating_sub(reserve_bytes(&space)) > bytes)
    }

    /// Returns true if this many bytes can be written in order to free others. If the disk is nearly full, they may
    /// take half of its free space.
    pub(crate) fn has_room_to_free(&self, bytes: u64, disk: &dyn Disk, dir: &Path) -> bool {
        match self.is_low() {
            true => disk.space(dir).is_ok_and(|space| space.free_bytes / 2 > bytes),
            false => self.has_room_for(bytes, disk, dir),
        }
    }

    /// Refuses an append while the disk is nearly full.
    pub(crate) fn admit(&self, disk: &dyn Disk, dir: &Path) -> Result<(), AppendError> {
        if !self.is_low() {
            return Ok(());
        }
        // Without commits, there are no other checks.
        match self.check(disk, dir) {
            Some(space) if space.is_low() => Err(AppendError::DiskFull {
                free_bytes: space.free_bytes,
                reserve_bytes: reserve_bytes(&space),
            }),
            _ => Ok(()),
        }
    }
}

impl Space {
    /// Returns true if appends are refused: the rest of the disk is kept for writes that free space.
    pub fn is_low(&self) -> bool {
        self.free_bytes < reserve_bytes(self)
    }
}

fn reserve_bytes(space: &Space) -> u64 {
    (space.bytes / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX)
}
