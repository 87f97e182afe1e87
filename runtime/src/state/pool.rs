//! A number of bytes that several users share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// A part of the node's memory for state.
#[derive(Debug)]
pub struct MemoryPool {
    bytes_max: u64,
    taken: AtomicU64,
}

/// Bytes of a pool. They are returned when this is dropped.
#[derive(Debug)]
pub struct MemoryLease {
    pool: Arc<MemoryPool>,
    bytes: u64,
}

impl MemoryPool {
    pub(super) fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes_max, taken: AtomicU64::new(0) })
    }

    pub fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub fn taken(&self) -> u64 {
        self.taken.load(Ordering::Relaxed)
    }

    pub fn free(&self) -> u64 {
        self.bytes_max.saturating_sub(self.taken())
    }

    /// Takes `wanted` bytes, or the free ones if they are fewer. Takes `least` even if they are not free.
    pub fn lease(self: &Arc<Self>, wanted: u64, least: u64) -> MemoryLease {
        let granted = |taken: u64| wanted.min(self.bytes_max.saturating_sub(taken)).max(least);
        let add = |taken| Some(taken + granted(taken));
        let (Ok(before) | Err(before)) = self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, add);
        MemoryLease { pool: Arc::clone(self), bytes: granted(before) }
    }
}

impl MemoryLease {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for MemoryLease {
    fn drop(&mut self) {
        self.pool.taken.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
