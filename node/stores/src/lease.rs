//! The share that an open file has of the limits of all files.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millstream_runtime::state::MemoryLease;

/// The cache of an open file, and its place among the open files. Dropping it returns both.
pub(crate) struct FileLease {
    pub(crate) cache: MemoryLease,
    pub(crate) open: Arc<AtomicUsize>,
}

impl FileLease {
    pub(crate) fn cache_bytes(&self) -> u64 {
        self.cache.bytes()
    }
}

impl Drop for FileLease {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}
