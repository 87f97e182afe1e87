//! Changes of keys that are not in the local store yet.
//!
//! A stage looks each key of each batch up in several layers of changes, and finds most keys in none. So keys are found by
//! their hash, and are sorted only when somebody needs their order. All bytes lie in one buffer.

use std::collections::BTreeMap;
use std::hash::BuildHasher as _;
use std::ops::Range;
use std::sync::Arc;

use foldhash::fast::RandomState;
use hashbrown::HashTable;
use parking_lot::Mutex;

use super::entry::Entry;
use super::key::sorted;
use super::local_store::StoreChange;

/// Memory of a change besides its key and its value.
pub(super) const OVERHEAD_BYTES: usize = 32;
/// Bytes of replaced values that the buffer may have in any case.
const UNUSED_BYTES_FREE: usize = 64 * 1024;

/// The last change of each key. Values have the form in which local stores have them; none deletes the key.
#[derive(Debug, Default)]
pub struct Changes {
    /// Each key is followed by its value.
    buffer: Vec<u8>,
    /// The bytes of the buffer that belong to a place.
    used: usize,
    places: Vec<Place>,
    /// The hashes of the keys, with the indexes of their places.
    by_key: HashTable<(u32, u32)>,
    /// Has a random seed, because users choose the keys.
    hasher: RandomState,
    /// The order of all keys, and that of the keys with one first byte: a scan of timers, or of one store, seldom has to
    /// sort other keys.
    orders: Mutex<BTreeMap<Option<u8>, Order>>,
}

/// Indexes of places in the order of their keys. New places are added when the order is needed.
#[derive(Debug, Default)]
struct Order {
    indexes: Arc<Vec<u32>>,
    /// The number of places that there were then.
    places: usize,
}

/// The place of a change in the buffer.
#[derive(Debug, Clone, Copy)]
struct Place {
    start: usize,
    key_bytes: u32,
    /// 0 deletes the key: an encoded value is never empty.
    value_bytes: u32,
}

impl Place {
    fn key(self) -> Range<usize> {
        self.start..self.start + self.key_bytes as usize
    }

    fn value(self) -> Range<usize> {
        self.key().end..self.key().end + self.value_bytes as usize
    }

    fn whole(self) -> Range<usize> {
        self.start..self.value().end
    }
}

impl Changes {
    /// Returns no changes, with room for the places of this many.
    pub(super) fn with_capacity(keys: usize) -> Self {
        Self { places: Vec::with_capacity(keys), by_key: HashTable::with_capacity(keys), ..Self::default() }
    }

    pub(super) fn put(&mut self, key: &[u8], entry: &Entry<impl AsRef<[u8]>>) {
        self.set(key, |buffer| entry.encode_into(buffer));
    }

    /// Sets a key to these parts, one after the other. No bytes at all delete it.
    pub fn put_parts(&mut self, key: &[u8], parts: &[&[u8]]) {
        self.set(key, |buffer| parts.iter().for_each(|part| buffer.extend_from_slice(part)));
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        self.set(key, |_| {});
    }

    /// Adds later changes.
    pub(super) fn extend(&mut self, later: Self) {
        if self.is_empty() {
            *self = later;
            return;
        }
        self.by_key.reserve(later.len(), |(hash, _)| widen(*hash));
        for (key, value) in later.iter() {
            self.set(key, |buffer| buffer.extend_from_slice(value.unwrap_or_default()));
        }
    }

    /// Changes a key to the value that `write` appends to the buffer.
    fn set(&mut self, key: &[u8], write: impl FnOnce(&mut Vec<u8>)) {
        let (start, hash) = (self.buffer.len(), self.hash(key));
        let known = self.find(key, hash);
        self.buffer.extend_from_slice(key);
        write(&mut self.buffer);
        let narrow = |count: usize| u32::try_from(count).expect("batches and calls have far smaller limits");
        let (key_bytes, value_bytes) = (narrow(key.len()), narrow(self.buffer.len() - start - key.len()));
        let place = Place { start, key_bytes, value_bytes };
        self.used += place.whole().len();
        let Some(index) = known else {
            self.by_key
                .insert_unique(widen(hash), (hash, narrow(self.places.len())), |(hash, _)| widen(*hash));
            return self.places.push(place);
        };
        let before = std::mem::replace(&mut self.places[index], place);
        self.used -= before.whole().len();
        if value_bytes <= before.value_bytes {
            self.buffer.copy_within(place.value(), before.value().start);
            self.buffer.truncate(start);
            self.places[index].start = before.start;
        }
        if self.buffer.len() > 2 * self.used + UNUSED_BYTES_FREE {
            self.compact();
        }
    }

    /// Removes replaced values from the buffer.
    fn compact(&mut self) {
        let mut buffer = Vec::with_capacity(self.used);
        for place in &mut self.places {
            let whole = place.whole();
            place.start = buffer.len();
            buffer.extend_from_slice(&self.buffer[whole]);
        }
        self.buffer = buffer;
    }

    fn hash(&self, key: &[u8]) -> u32 {
        (self.hasher.hash_one(key) >> 32) as u32
    }

    fn find(&self, key: &[u8], hash: u32) -> Option<usize> {
        let is_same = |(other, index): &(u32, u32)| *other == hash && self.change(*index as usize).0 == key;
        self.by_key.find(widen(hash), is_same).map(|(_, index)| *index as usize)
    }

    fn change(&self, index: usize) -> StoreChange<'_> {
        let place = self.places[index];
        (&self.buffer[place.key()], (place.value_bytes > 0).then(|| &self.buffer[place.value()]))
    }

    /// Returns the change of a key, if there is one.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        self.find(key, self.hash(key)).map(|index| self.change(index).1)
    }

    /// Returns all changes, in the order in which their keys were first changed.
    pub(super) fn iter(&self) -> impl Iterator<Item = StoreChange<'_>> {
        (0..self.len()).map(|index| self.change(index))
    }

    /// Returns all changes in the order of their keys.
    pub fn sorted(&self) -> impl ExactSizeIterator<Item = StoreChange<'_>> {
        self.in_order(self.order(None), 0..self.len())
    }

    /// Returns the changes of a range in the order of their keys.
    pub fn range(&self, range: Range<&[u8]>) -> impl Iterator<Item = StoreChange<'_>> + use<'_> {
        let order = self.order(range.start.first().copied().filter(|byte| range.end.first() == Some(byte)));
        let positions = self.count_before(&order, range.start)..self.count_before(&order, range.end);
        self.in_order(order, positions)
    }

    fn in_order(
        &self,
        order: Arc<Vec<u32>>,
        positions: Range<usize>,
    ) -> impl ExactSizeIterator<Item = StoreChange<'_>> {
        positions.map(move |position| self.change(order[position] as usize))
    }

    fn count_before(&self, order: &[u32], key: &[u8]) -> usize {
        order.partition_point(|index| self.change(*index as usize).0 < key)
    }

    /// Returns the indexes of all places, or of those whose keys begin with this byte, in the order of their keys.
    fn order(&self, first_byte: Option<u8>) -> Arc<Vec<u32>> {
        let mut orders = self.orders.lock();
        let order = orders.entry(first_byte).or_default();
        let new = (order.places..self.len())
            .filter(|index| first_byte.is_none() || self.change(*index).0.first().copied() == first_byte);
        let new = sorted(new, |index| self.change(index).0);
        if !new.is_empty() {
            let mut earlier = order.indexes.as_slice();
            let mut merged = Vec::with_capacity(earlier.len() + new.len());
            for index in new {
                // The new keys are sorted, so each belongs near the one before.
                let (key, mut near) = (self.change(index).0, 1);
                while earlier.get(near).is_some_and(|other| self.change(*other as usize).0 < key) {
                    near *= 2;
                }
                let count = near / 2 + self.count_before(&earlier[near / 2..near.min(earlier.len())], key);
                let before;
                (before, earlier) = earlier.split_at(count);
                merged.extend_from_slice(before);
                merged.push(u32::try_from(index).expect("it was stored as such"));
            }
            merged.extend_from_slice(earlier);
            order.indexes = Arc::new(merged);
        }
        order.places = self.len();
        Arc::clone(&order.indexes)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.places.len()
    }

    /// Returns about the memory that the changes take.
    pub(crate) fn bytes(&self) -> usize {
        self.used + self.len() * OVERHEAD_BYTES
    }

    /// Returns about the memory that the changes take, with the values that they have replaced.
    pub fn held_bytes(&self) -> u64 {
        (self.buffer.len() + self.len() * OVERHEAD_BYTES) as u64
    }
}

/// The table uses both the lowest and the highest bits of a hash.
fn widen(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Returns few keys, so that they repeat. Some differ only in their length, or only behind a long common start.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        let key =
            |(store, start, rest): (&str, usize, Vec<u8>)| [store.into(), vec![0; start], rest].concat();
        (
            prop_oneof![Just(""), Just("@"), Just("a")],
            prop_oneof![Just(0), Just(15), Just(40)],
            vec(0..3_u8, 0..3),
        )
            .prop_map(key)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(21), cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn changes_behave_like_a_sorted_map(
            calls in vec((vec((key(), proptest::option::of(0..20_000_usize)), 0..30), key(), key()), 1..20),
        ) {
            let (mut changes, mut model) = (Changes::default(), BTreeMap::new());
            for (fill, (writes, start, end)) in (0_u8..).zip(calls) {
                let mut call = Changes::default();
                for (key, bytes) in writes {
                    let entry = bytes.map(|bytes| Entry { bytes: vec![fill; bytes], ..Entry::default() });
                    match &entry {
                        Some(entry) => call.put(&key, entry),
                        None => call.delete(&key),
                    }
                    model.insert(key, entry.map(|entry| entry.encode()));
                }
                changes.extend(call);
                let all = || model.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
                let range = start.as_slice()..end.as_slice();
                prop_assert!(changes.range(range.clone()).eq(all().filter(|(key, _)| range.contains(key))));
                prop_assert!(changes.sorted().eq(all()));
                prop_assert_eq!(changes.get(&start), model.get(&start).map(Option::as_deref));
                let used: usize = all().map(|(key, value)| key.len() + value.map_or(0, <[u8]>::len)).sum();
                prop_assert_eq!(changes.bytes(), used + model.len() * OVERHEAD_BYTES);
                prop_assert!(changes.buffer.len() <= 2 * used + UNUSED_BYTES_FREE);
            }
        }
    }
}
