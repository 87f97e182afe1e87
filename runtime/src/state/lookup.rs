//! A look-up of several keys, one layer after the other. The keys that reach a store are sorted: neighbours share its pages.

use std::ops::ControlFlow;

use millstream_port::StateError;

use super::changes::Changes;
use super::entry::Entry;
use super::key::sorted;
use super::local_store::LocalStore;

/// The keys of a look-up, and the values that were found so far.
pub(super) struct Lookup<'a> {
    keys: Vec<&'a [u8]>,
    values: Vec<Option<Entry>>,
    /// The bytes that further values may have. None if the values are too large.
    room: Option<usize>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(keys: Vec<&'a [u8]>, bytes_max: usize) -> Self {
        Self { values: vec![None; keys.len()], keys, room: Some(bytes_max) }
    }

    /// Returns the indexes of all keys.
    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.keys.len()).collect()
    }

    pub(super) fn key(&self, at: usize) -> &[u8] {
        self.keys[at]
    }

    pub(super) fn value(&self, at: usize) -> Option<&Entry> {
        self.values[at].as_ref()
    }

    /// Looks up the keys with these indexes, and removes those that the layer has changed or deleted.
    pub(super) fn in_layer(&mut self, layer: &Changes, wanted: &mut Vec<usize>) {
        if layer.is_empty() {
            return;
        }
        wanted.retain(|at| {
            let Some(change) = layer.get(self.keys[*at]) else { return true };
            if let Some(value) = change.filter(|_| self.room.is_some()) {
                let _ = self.set(*at, Entry::decode(value).expect("the layer has encoded it"));
            }
            false
        });
    }

    /// Looks up the keys with these indexes.
    pub(super) fn in_store(&mut self, store: &dyn LocalStore, wanted: &[usize]) -> Result<(), StateError> {
        if wanted.is_empty() {
            return Ok(());
        }
        let wanted = sorted(wanted.iter().copied(), |at| self.keys[at]);
        let keys: Vec<&[u8]> = wanted.iter().map(|at| self.keys[*at]).collect();
        let mut outcome = Ok(());
        store.get_each(&keys, &mut |at, value| match Entry::decode(value) {
            Ok(entry) => self.set(wanted[at], entry),
            Err(error) => {
                outcome = Err(error);
                ControlFlow::Break(())
            }
        })?;
        outcome
    }

    /// Sets the value of a key. Breaks if there is no room for it.
    fn set(&mut self, at: usize, entry: Entry) -> ControlFlow<()> {
        self.room = self.room.and_then(|room| room.checked_sub(entry.bytes.len()));
        if self.room.is_none() {
            return ControlFlow::Break(());
        }
        self.values[at] = Some(entry);
        ControlFlow::Continue(())
    }

    /// Removes the values that were found, and returns them with the indexes of their keys. They still take room.
    pub(super) fn take_values(&mut self) -> impl Iterator<Item = (usize, Entry)> {
        self.values.iter_mut().enumerate().filter_map(|(at, value)| Some((at, value.take()?)))
    }

    /// Returns the values in the order in which the keys were given. None if they are too large.
    pub(super) fn into_values(self) -> Option<Vec<Option<Entry>>> {
        self.room.map(|_| self.values)
    }
}
