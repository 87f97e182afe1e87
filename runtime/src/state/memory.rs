//! Local stores in memory, for trial runs and for tests.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use millstream_port::{Changelog, ChangelogBounds, StateError};
use parking_lot::Mutex;

use super::budget::StateBudget;
use super::changelog::Form;
use super::changes::Changes;
use super::copy::LocalCopy;
use super::entry::Entry;
use super::key::{range_of, within};
use super::local_store::{EachEntry, EachValue, LocalStore, LocalStores, Saved, SortedChanges, StoreSize};
use super::partition::PartitionState;
use crate::clock::SystemClock;

/// Local stores in memory. Clones have the same stores, which outlive their use as files do.
#[derive(Clone, Default)]
pub struct MemoryStores {
    stores: Arc<Mutex<BTreeMap<(String, i32), Stored>>>,
    pub(super) budget: Arc<StateBudget>,
}

/// A store, and the id of its changelog's topic.
type Stored = (String, Arc<Mutex<Content>>);

#[derive(Default)]
struct Content {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    saved: Option<Saved>,
}

struct MemoryStore(Arc<Mutex<Content>>);

impl LocalStores for MemoryStores {
    fn open(&self, of: &Changelog, topic_id: &str) -> Result<Box<dyn LocalStore>, StateError> {
        let mut stores = self.stores.lock();
        let (id, content) = stores.entry(key(of)).or_default();
        if id != topic_id {
            (*id, *content) = (topic_id.to_owned(), Arc::default());
        }
        Ok(Box::new(MemoryStore(Arc::clone(content))))
    }

    fn remove(&self, of: &Changelog) -> Result<(), StateError> {
        self.stores.lock().remove(&key(of));
        Ok(())
    }

    fn budget(&self) -> &Arc<StateBudget> {
        &self.budget
    }
}

fn key(of: &Changelog) -> (String, i32) {
    (format!("{}/{}", of.pipeline, of.stage), of.partition)
}

impl LocalStore for MemoryStore {
    fn saved(&self) -> Result<Option<Saved>, StateError> {
        Ok(self.0.lock().saved)
    }

    fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), StateError> {
        let content = self.0.lock();
        let mut found =
            keys.iter().enumerate().filter_map(|(at, key)| Some((at, content.entries.get(*key)?)));
        found.all(|(at, value)| each(at, value).is_continue());
        Ok(())
    }

    fn scan(&self, start: &[u8], end: &[u8], each: &mut EachEntry<'_>) -> Result<(), StateError> {
        let content = self.0.lock();
        let mut within = content.entries.range(start.to_vec()..).take_while(|(key, _)| key.as_slice() < end);
        within.all(|(key, value)| each(key, value).is_continue());
        Ok(())
    }

    fn write(&self, changes: &mut SortedChanges<'_, '_>, saved: Saved) -> Result<(), StateError> {
        let mut content = self.0.lock();
        for (key, value) in changes {
            match value {
                Some(value) => content.entries.insert(key.to_vec(), value.to_vec()),
                None => content.entries.remove(key),
            };
        }
        content.saved = Some(saved);
        Ok(())
    }

    fn size(&self) -> Result<StoreSize, StateError> {
        let content = self.0.lock();
        let bytes = content.entries.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Ok(StoreSize { keys: content.entries.len() as u64, bytes })
    }
}

/// For trial runs.
impl PartitionState {
    /// Creates an empty state in memory, which no changelog has.
    pub(crate) fn in_memory(partition: i32) -> Self {
        let changelog = Changelog { partition, ..Changelog::default() };
        let bounds = ChangelogBounds::default();
        let store = Box::new(MemoryStore(Arc::default()));
        LocalCopy::new(changelog, Form::Changelog, &bounds, store, &Arc::default(), &SystemClock::shared())
            .and_then(|copy| Self::new(Arc::new(copy), BTreeMap::new(), BTreeMap::new()))
            .expect("an empty store has no errors")
    }

    /// Returns the entries of a store as the plugin sees them, in the order of their keys.
    pub(crate) fn entries(&self, store: &str, now_ms: i64) -> Result<Vec<(Vec<u8>, Entry)>, StateError> {
        let mut found = Vec::new();
        self.scan(&Changes::default(), range_of(store, b"", None), &mut |key, entry| {
            if entry.is_alive(now_ms) {
                found.push((within(store, key), entry.clone()));
            }
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }
}
