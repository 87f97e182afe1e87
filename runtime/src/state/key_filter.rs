//! Spares a large local store the look-ups of keys that it does not have.
//!
//! Each new key is looked up before it is written, and that costs as much as finding one. A Bloom filter of the store's keys
//! answers most of these look-ups from memory. It is built by reading the whole store, so only after look-ups in vain have cost
//! about as much. The same rule replaces a filter that has become too full. A table with many partitions gets its filters at once.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use fastbloom::AtomicBloomFilter;
use foldhash::fast::RandomState;
use millstream_port::StateError;
use parking_lot::Mutex;

use super::budget::StateBudget;
use super::changes::Changes;
use super::key::behind_all;
use super::local_store::{LocalStore, StoreSize};
use super::pool::MemoryLease;

/// Bits for each key that the store has. When it has three times as many keys, the filter still rules out 95 % of the others.
const BITS_PER_KEY: u64 = 20;
/// With fewer bits, a filter lets more than a sixth of the other keys pass, and is not built.
const BITS_PER_KEY_MIN: u64 = 4;
const HASHES: u32 = 3;
/// A store with more keys gets no filter, which would take more than 40 MB.
const KEYS_MAX: u64 = 16_000_000;
/// A scan reads about this many keys, or this many bytes, in the time of one look-up.
const SCANNED_KEYS: u64 = 8;
const SCANNED_BYTES: u64 = 4096;
/// Fewer look-ups in vain are not worth a filter.
const MISSES_MIN: u64 = 1000;

struct Filter {
    bits: AtomicBloomFilter<RandomState>,
    _memory: MemoryLease,
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct KeyFilter {
    /// Contains at least all keys of the store.
    filter: Mutex<Option<Arc<Filter>>>,
    /// Look-ups in the store that have found nothing since the last build.
    misses: AtomicU64,
}

impl KeyFilter {
    /// Returns a function that returns false only for keys that the store does not have.
    pub(super) fn may_have(&self) -> impl Fn(&[u8]) -> bool + use<> {
        let filter = self.filter.lock().clone();
        move |key| filter.as_ref().is_none_or(|filter| filter.bits.contains(key))
    }

    pub(super) fn count_misses(&self, misses: usize) {
        self.misses.fetch_add(misses as u64, Ordering::Relaxed);
    }

    /// Adds the keys of changes before they are written to the store.
    pub(super) fn add(&self, changes: &Changes) {
        let Some(filter) = self.filter.lock().clone() else { return };
        for (key, _) in changes.iter().filter(|(_, value)| value.is_some()) {
            filter.bits.insert(key);
        }
    }

    /// True if a new filter is worth reading a store of this size.
    pub(super) fn is_due(&self, size: StoreSize) -> bool {
        let cost = (size.keys / SCANNED_KEYS + size.bytes / SCANNED_BYTES).max(MISSES_MIN);
        size.keys <= KEYS_MAX && self.misses.load(Ordering::Relaxed) >= cost
    }

    /// Builds a new filter, if the budget has room for one. Nobody may write the store meanwhile. Blocks.
    pub(super) fn build(&self, store: &dyn LocalStore, budget: &StateBudget) -> Result<(), StateError> {
        let (keys, mut found) = (store.size()?.keys, 0);
        let planned_keys = keys.clamp(MISSES_MIN, KEYS_MAX);
        let wanted = (planned_keys * BITS_PER_KEY / 8).min(budget.filter_share(planned_keys));
        if budget.filters().free() < wanted {
            *self.filter.lock() = None;
        }
        let memory = budget.filters().lease(wanted, 0);
        if memory.bytes() * 8 < planned_keys * BITS_PER_KEY_MIN {
            *self.filter.lock() = None;
            self.misses.store(0, Ordering::Relaxed);
            return Ok(());
        }
        let bits = usize::try_from(memory.bytes() * 8).expect("it is limited");
        let filter = AtomicBloomFilter::with_num_bits(bits).hasher(RandomState::default()).hashes(HASHES);
        let scanned = store.scan(&[], &behind_all(), &mut |key, _| {
            filter.insert(key);
            found += 1;
            ControlFlow::Continue(())
        });
        // A filter that lacks a key would hide its value.
        *self.filter.lock() =
            (scanned.is_ok() && found == keys).then(|| Arc::new(Filter { bits: filter, _memory: memory }));
        self.misses.store(0, Ordering::Relaxed);
        scanned
    }
}

#[cfg(test)]
mod tests {
    use super::super::MemoryStores;
    use super::super::entry::Entry;
    use super::super::{Changelog, LocalStores as _, Saved};
    use super::*;

    #[test]
    fn most_keys_are_ruled_out_after_enough_misses() {
        let (name, key) = (String::new, |at: u32| at.to_be_bytes());
        let of = Changelog {
            pipeline: name(),
            stage: name(),
            topic: "t".into(),
            partition: 0,
            reads_as: name(),
            is_strict: false,
        };
        let (store, filter) = (MemoryStores::default().open(&of, "").unwrap(), KeyFilter::default());
        let write = |key: &[u8]| {
            let mut changes = Changes::default();
            changes.put(key, &Entry::default());
            filter.add(&changes);
            store.write(&mut changes.sorted(), Saved { next_offset: 0, saved_ms: 0 }).unwrap();
        };
        let passed = |keys: std::ops::Range<u32>| keys.filter(|at| filter.may_have()(&key(*at))).count();
        (0..1000).for_each(|at| write(&key(at)));
        assert!(!filter.is_due(store.size().unwrap()) && passed(2000..3000) == 1000);
        filter.count_misses(1000);
        assert!(filter.is_due(store.size().unwrap()));
        filter.build(&*store, &StateBudget::new(8 * 499)).unwrap();
        assert_eq!(passed(2000..3000), 1000, "a budget with less than 4 bits for a key has no filter");
        let budget = StateBudget::default();
        filter.build(&*store, &budget).unwrap();
        assert_eq!(budget.filters().taken(), 2500);
        write(&key(1000));
        assert!(!filter.is_due(store.size().unwrap()) && passed(0..1001) == 1001 && passed(2000..3000) < 100);
        // No scan reaches this key.
        write(&behind_all());
        filter.build(&*store, &budget).unwrap();
        assert_eq!(budget.filters().taken(), 0);
        assert!(filter.may_have()(&behind_all()));
    }
}
