//! The files of all local stores share the budget's memory for caches, and a number of open files.
//!
//! redb fixes the size of a cache when it opens a file. So a file is closed if its cache should have another size, or if too
//! many files are open. The next call of its store opens it again.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Once, Weak};

use millstream_runtime::state::MemoryPool;
use parking_lot::Mutex;

use super::file::StoreFile;
use super::lease::FileLease;

/// A larger cache gains little, because the kernel caches the files as well.
const CACHE_BYTES_MAX: u64 = 32 << 20;
/// Room for the upper levels of a tree. Each file gets it, even if the budget is used up.
const CACHE_BYTES_MIN: u64 = 64 << 10;
/// The cache that a store can use: this many times its keys and values, and enough for its first writes.
const NEED_FACTOR: u64 = 4;
const NEED_BYTES_MIN: u64 = 1 << 20;

/// See the module's documentation.
pub(crate) struct Files {
    caches: Arc<MemoryPool>,
    open: Arc<AtomicUsize>,
    open_max: usize,
    slots: Mutex<Vec<Weak<Slot>>>,
    /// The largest cache that a file gets now.
    cache_bytes_max: AtomicU64,
    /// Counts the calls of all stores.
    calls: AtomicU64,
    warned: Once,
}

/// The file of one store, open or closed.
pub(crate) struct Slot {
    pub(crate) state: Mutex<State>,
    /// The most bytes of keys and values that it has had.
    stored_bytes: AtomicU64,
    cache_bytes_wanted: AtomicU64,
    /// The number of its last call.
    last_call: AtomicU64,
}

pub(crate) enum State {
    Open(Arc<StoreFile>),
    /// Closed to make room, or after an error of the disk.
    Closed,
    /// Deleted, for this reason.
    Damaged(String),
}

impl Files {
    pub(crate) fn new(caches: Arc<MemoryPool>, open_max: usize) -> Self {
        Self {
            caches,
            open: Arc::default(),
            open_max,
            slots: Mutex::default(),
            cache_bytes_max: AtomicU64::new(CACHE_BYTES_MAX),
            calls: AtomicU64::new(0),
            warned: Once::new(),
        }
    }

    /// Returns the number of open files.
    pub(crate) fn open_count(&self) -> usize {
        self.open.load(Ordering::Relaxed)
    }

    /// Returns the slot of another store, which is closed.
    pub(crate) fn add(&self) -> Arc<Slot> {
        let slot = Arc::new(Slot {
            state: Mutex::new(State::Closed),
            stored_bytes: AtomicU64::new(0),
            cache_bytes_wanted: AtomicU64::new(self.cache_bytes_max.load(Ordering::Relaxed)),
            last_call: AtomicU64::new(0),
        });
        self.slots.lock().push(Arc::downgrade(&slot));
        slot
    }

    fn slots(&self) -> Vec<Arc<Slot>> {
        let mut slots = self.slots.lock();
        slots.retain(|slot| slot.strong_count() > 0);
        slots.iter().filter_map(Weak::upgrade).collect()
    }

    pub(crate) fn calls(&self) -> u64 {
        self.calls.load(Ordering::Relaxed)
    }

    pub(crate) fn count_call(&self, slot: &Slot) {
        slot.last_call.store(self.calls.fetch_add(1, Ordering::Relaxed), Ordering::Relaxed);
    }

    /// Returns what a slot needs to open its file. If too many are open, closes those that were used least recently. Files
    /// that are in a call stay open.
    pub(crate) fn lease(&self, slot: &Slot) -> FileLease {
        if self.open.fetch_add(1, Ordering::Relaxed) >= self.open_max {
            self.warned.call_once(|| {
                tracing::warn!(
                    open_stores_max = self.open_max,
                    "the limit of open files is too low for the local stores of state, so they are closed and opened \
                     again, which is slow: raise it (ulimit -n, LimitNOFILE)"
                );
            });
            let mut slots = self.slots();
            slots.sort_by_cached_key(|slot| slot.last_call.load(Ordering::Relaxed));
            for other in slots.iter().take_while(|_| self.open_count() > self.open_max) {
                other.close_if(|_| true);
            }
        }
        let cache = self.caches.lease(slot.cache_bytes_wanted.load(Ordering::Relaxed), CACHE_BYTES_MIN);
        FileLease { cache, open: Arc::clone(&self.open) }
    }

    /// Divides the memory for caches among the stores. Returns their number. Blocks.
    pub(crate) fn divide_caches(&self) -> usize {
        let slots = self.slots();
        let stored: Vec<u64> = slots.iter().map(|slot| slot.stored_bytes.load(Ordering::Relaxed)).collect();
        let sizes = cache_sizes(&stored, self.caches.bytes_max());
        let largest = sizes.iter().copied().max().unwrap_or(CACHE_BYTES_MAX);
        self.cache_bytes_max.store(largest, Ordering::Relaxed);
        for (slot, bytes) in slots.iter().zip(sizes) {
            slot.cache_bytes_wanted.store(bytes, Ordering::Relaxed);
            self.resize(slot);
        }
        slots.len()
    }

    /// Closes a file whose cache is too large, or too small while there is memory for a larger one.
    pub(crate) fn resize(&self, slot: &Slot) {
        let wanted = slot.cache_bytes_wanted.load(Ordering::Relaxed);
        slot.close_if(|has| has > wanted || (has < wanted && has + self.caches.free() >= wanted));
    }
}

/// Returns the caches of stores with these sizes. Small stores leave their share to large ones. All are powers of two, so that
/// they seldom change.
fn cache_sizes(stored_bytes: &[u64], bytes_max: u64) -> Vec<u64> {
    if stored_bytes.len() as u64 * CACHE_BYTES_MAX <= bytes_max {
        return vec![CACHE_BYTES_MAX; stored_bytes.len()];
    }
    let need = |stored: u64| stored.saturating_mul(NEED_FACTOR).clamp(NEED_BYTES_MIN, CACHE_BYTES_MAX);
    let sizes =
        |most: u64| stored_bytes.iter().map(move |stored| need(*stored).next_power_of_two().min(most));
    let mut most = CACHE_BYTES_MAX;
    while most > CACHE_BYTES_MIN && sizes(most).sum::<u64>() > bytes_max {
        most /= 2;
    }
    sizes(most).collect()
}

impl Slot {
    pub(crate) fn set_stored_bytes(&self, bytes: u64) {
        self.stored_bytes.fetch_max(bytes, Ordering::Relaxed);
    }

    /// Closes the file, unless it is in a call. `is_due` gets the size of its cache.
    fn close_if(&self, is_due: impl FnOnce(u64) -> bool) {
        // Two stores that make room at the same time must not wait for each other.
        let Some(mut state) = self.state.try_lock() else { return };
        let is_closed = match &*state {
            State::Open(file) => Arc::strong_count(file) == 1 && is_due(file.cache_bytes()),
            State::Closed | State::Damaged(_) => false,
        };
        if is_closed {
            *state = State::Closed;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::cache_sizes;

    const MIB: u64 = 1 << 20;

    #[test]
    fn few_stores_have_full_caches_and_many_share_the_budget() {
        assert_eq!(cache_sizes(&[0; 12], 384 * MIB), [32 * MIB; 12]);
        assert_eq!(cache_sizes(&[50 * MIB; 200], 384 * MIB), [MIB; 200]);
        // A table beside the empty changelogs of its stage.
        let sizes = cache_sizes(&[&[500 * MIB; 6][..], &[0; 24]].concat(), 384 * MIB);
        assert_eq!(sizes, [&[32 * MIB; 6][..], &[MIB; 24]].concat());
    }
}
