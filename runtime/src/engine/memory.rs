//! The memory of all plugins together. Each plugin has its own limit, but a few hundred of those exceed a machine's
//! memory. A reserve is available only to starting instances: deploying another version is the way to replace a
//! plugin that has taken all memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The reserve for starting instances is this fraction (1/8) of the budget, in addition to it.
const RESERVE_DIVISOR: u64 = 8;

/// The memory budget that all instances of an engine share.
pub(crate) struct MemoryBudget {
    bytes: AtomicU64,
    bytes_max: u64,
}

impl MemoryBudget {
    pub(crate) fn new(bytes_max: u64) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicU64::new(0), bytes_max })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    /// Takes `bytes` from the budget. Returns false, and takes nothing, if not enough is left.
    pub(crate) fn take(&self, bytes: u64, is_starting: bool) -> bool {
        let reserve = if is_starting { self.bytes_max / RESERVE_DIVISOR } else { 0 };
        let most = self.bytes_max.saturating_add(reserve);
        let taken = |now: u64| now.checked_add(bytes).filter(|&total| total <= most);
        self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, taken).is_ok()
    }

    pub(crate) fn give_back(&self, bytes: u64) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }
}
