//! The values of a store that the present call has read or changed.

use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::mem;

use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;
use hashbrown::HashTable;
use millstream_value::search::is_equal;

use super::host;

/// The values of a store that the present call has read or changed.
pub(super) struct Cache<T> {
    /// The slots, by the hashes of their keys. A slot is a position in `keys` and `entries`.
    slots: HashTable<usize>,
    /// It is random, so that no producer can choose keys that collide.
    seed: SharedSeed,
    keys: Vec<Vec<u8>>,
    entries: Vec<Entry<T>>,
    /// The slot that was used last.
    last: usize,
    /// The entries that the record `changed_by` has changed, as they were before.
    before: Vec<(usize, Entry<T>)>,
    pub(super) changed_by: u64,
    /// The number of the first record whose values were not read ahead.
    pub(super) read_until: u64,
}

/// A value, and how to write it if it has changed.
pub(super) struct Entry<T> {
    pub(super) value: Cached<T>,
    pub(super) write: Option<Lifetime>,
}

pub(super) enum Cached<T> {
    /// Nobody has asked the host for it.
    Unread,
    /// As the host returned it.
    Encoded(host::Value),
    Decoded(Option<T>),
}

/// The lifetime of a new value.
#[derive(Clone, Copy)]
pub(super) struct Lifetime {
    pub(super) ms: Option<u64>,
}

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self {
            slots: HashTable::new(),
            seed: SharedSeed::from_u64(RandomState::new().hash_one(0)),
            keys: Vec::new(),
            entries: Vec::new(),
            last: 0,
            before: Vec::new(),
            changed_by: 0,
            read_until: 0,
        }
    }
}

fn hash(seed: &SharedSeed, key: &[u8]) -> u64 {
    let mut hasher = FoldHasher::with_seed(0, seed);
    hasher.write(key);
    hasher.finish()
}

impl<T> Cache<T> {
    /// Returns the slot of a key. If there is none, adds one whose value is unread.
    pub(super) fn slot(&mut self, key: &[u8]) -> usize {
        // A record often reads a key and then changes it, and a store of settings has only one.
        if !self.keys.get(self.last).is_some_and(|last| is_equal(last, key)) {
            self.last = self.reserve(key);
        }
        self.last
    }

    /// Does the same as [`Self::slot`], for the key of a later record.
    pub(super) fn reserve(&mut self, key: &[u8]) -> usize {
        let Self { slots, seed, keys, entries, .. } = self;
        let of_key = hash(seed, key);
        if let Some(slot) = slots.find(of_key, |slot| is_equal(&keys[*slot], key)) {
            return *slot;
        }
        slots.insert_unique(of_key, keys.len(), |slot| hash(seed, &keys[*slot]));
        keys.push(key.to_vec());
        entries.push(Entry { value: Cached::Unread, write: None });
        keys.len() - 1
    }

    /// Returns the keys by their slots. New ones are added at the end.
    pub(super) fn keys(&self) -> &[Vec<u8>] {
        &self.keys
    }

    pub(super) fn value(&mut self, slot: usize) -> &mut Cached<T> {
        &mut self.entries[slot].value
    }

    /// Changes a value on behalf of a record.
    pub(super) fn change(&mut self, slot: usize, value: Option<T>, lifetime: Lifetime, record: u64) {
        if self.changed_by != record {
            self.before.clear();
            self.changed_by = record;
        }
        let changed = Entry { value: Cached::Decoded(value), write: Some(lifetime) };
        self.before.push((slot, mem::replace(&mut self.entries[slot], changed)));
    }

    /// Rolls back the changes of the record that made the last ones.
    pub(super) fn undo(&mut self) {
        for (slot, entry) in self.before.drain(..).rev() {
            self.entries[slot] = entry;
        }
    }

    /// Returns the changed entries: their keys, and their values unless they are deleted.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&T>)> {
        self.keys.iter().zip(&self.entries).filter_map(|(key, entry)| match entry {
            Entry { value: Cached::Decoded(value), write: Some(_) } => Some((key.as_slice(), value.as_ref())),
            _ => None,
        })
    }

    /// Removes everything, and returns the changes.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = (Vec<u8>, Option<T>, Lifetime)> {
        self.before.clear();
        self.read_until = 0;
        self.slots.clear();
        self.keys.drain(..).zip(self.entries.drain(..)).filter_map(|(key, entry)| match entry {
            Entry { value: Cached::Decoded(value), write: Some(lifetime) } => Some((key, value, lifetime)),
            _ => None,
        })
    }

    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.keys.clear();
        self.entries.clear();
        self.read_until = 0;
        self.before.clear();
    }
}
