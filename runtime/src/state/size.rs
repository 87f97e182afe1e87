//! The size of a local store together with changes that it does not have yet.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use millstream_port::StateError;

use super::changes::Changes;
use super::key::of_host;
use super::local_store::{LocalStore, StoreSize};

impl StoreSize {
    /// Returns the size of the host's own keys in a store. Reads all of them.
    pub(super) fn of_host(store: &dyn LocalStore) -> Result<Self, StateError> {
        let (mut size, range) = (Self::default(), of_host());
        store.scan(&range.start, &range.end, &mut |key, entry| {
            size.add(key, entry);
            ControlFlow::Continue(())
        })?;
        Ok(size)
    }

    pub(super) fn without(self, part: Self) -> Self {
        Self { keys: self.keys.saturating_sub(part.keys), bytes: self.bytes.saturating_sub(part.bytes) }
    }

    /// Returns the size after `layers`, the latest first. `self` is the size of the store's keys for which `is_counted`
    /// holds. Looks up each of them that has changed.
    pub(super) fn after(
        mut self,
        layers: &[&Changes],
        store: &dyn LocalStore,
        is_counted: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, StateError> {
        let mut newest: BTreeMap<&[u8], Option<&[u8]>> = BTreeMap::new();
        for (key, entry) in layers.iter().flat_map(|layer| layer.iter()).filter(|(key, _)| is_counted(key)) {
            newest.entry(key).or_insert(entry);
        }
        let keys: Vec<&[u8]> = newest.keys().copied().collect();
        let mut replaced = Self::default();
        store.get_each(&keys, &mut |at, stored| {
            replaced.add(keys[at], stored);
            ControlFlow::Continue(())
        })?;
        for (key, entry) in newest {
            if let Some(entry) = entry {
                self.add(key, entry);
            }
        }
        Ok(self.without(replaced))
    }

    fn add(&mut self, key: &[u8], entry: &[u8]) {
        self.keys += 1;
        self.bytes += (key.len() + entry.len()) as u64;
    }
}
