//! The values of a store that the present call has read or changed.

use std::collections::HashMap;
use std::mem;

use super::host;

/// The values of a store that the present call has read or changed.
pub(super) struct Cache<T> {
    slots: HashMap<Vec<u8>, usize>,
    entries: Vec<Entry<T>>,
    /// The entries that the record `changed_by` has changed, as they were before.
    before: Vec<(usize, Entry<T>)>,
    changed_by: u64,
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
        Self { slots: HashMap::new(), entries: Vec::new(), before: Vec::new(), changed_by: 0, read_until: 0 }
    }
}

impl<T> Cache<T> {
    /// Returns the slot of a key, unless its value is unknown.
    pub(super) fn known(&self, key: &[u8]) -> Option<usize> {
        // A store of settings has one key, which each record reads. To compare it is faster than to hash it.
        let slot = match self.slots.len() {
            1 => *self.slots.iter().find(|(only, _)| *only == key)?.1,
            _ => *self.slots.get(key)?,
        };
        (!matches!(self.entries[slot].value, Cached::Unread)).then_some(slot)
    }

    /// Returns the slot of a key. If there is none, adds one.
    pub(super) fn slot(&mut self, key: &[u8]) -> usize {
        match self.slots.get(key) {
            Some(slot) => *slot,
            None => self.add(key.to_vec(), Cached::Unread),
        }
    }

    /// Adds a slot for a key that is about to be read, unless the key has one.
    pub(super) fn reserve(&mut self, key: &[u8]) -> Option<usize> {
        (!self.slots.contains_key(key)).then(|| self.add(key.to_vec(), Cached::Unread))
    }

    /// Adds a value that was read.
    pub(super) fn add(&mut self, key: Vec<u8>, value: Cached<T>) -> usize {
        let slot = *self.slots.entry(key).or_insert(self.entries.len());
        let entry = Entry { value, write: None };
        if slot == self.entries.len() {
            self.entries.push(entry);
        } else {
            self.entries[slot] = entry;
        }
        slot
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

    pub(super) fn changed_by(&self) -> u64 {
        self.changed_by
    }

    /// Returns the changed entries: their keys, and their values unless they are deleted.
    pub(super) fn changes(&self) -> impl Iterator<Item = (&[u8], Option<&T>)> {
        self.slots.iter().filter_map(|(key, slot)| match &self.entries[*slot] {
            Entry { value: Cached::Decoded(value), write: Some(_) } => Some((key.as_slice(), value.as_ref())),
            _ => None,
        })
    }

    /// Removes everything, and returns the changes.
    pub(super) fn take_changes(&mut self) -> impl Iterator<Item = (Vec<u8>, Option<T>, Lifetime)> {
        self.before.clear();
        self.read_until = 0;
        let mut entries = mem::take(&mut self.entries);
        self.slots.drain().filter_map(move |(key, slot)| {
            let taken = mem::replace(&mut entries[slot], Entry { value: Cached::Unread, write: None });
            match taken {
                Entry { value: Cached::Decoded(value), write: Some(lifetime) } => {
                    Some((key, value, lifetime))
                }
                _ => None,
            }
        })
    }

    pub(super) fn clear(&mut self) {
        self.slots.clear();
        self.entries.clear();
        self.read_until = 0;
        self.before.clear();
    }
}
