//! Sorted keys and values. They stay in memory while they are few, and move to a temporary local store otherwise.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use millstream_base::blocking::joined;
use millstream_runtime::state::{Changelog, LocalStore, LocalStores as _, Saved, StateError};
use millstream_stores::StateStores;

use super::{TEMPORARY_STORE_MARK, new_token};

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// About the memory of an entry beside its bytes.
const ENTRY_BYTES: usize = 96;
const PAGE_BYTES: usize = 1 << 20;

pub(super) type Entry = (Vec<u8>, Vec<u8>);

pub(super) struct SortedRows {
    stores: Arc<StateStores>,
    name: Changelog,
    store: Option<Arc<dyn LocalStore>>,
    /// The changes that the store lacks. `None` deletes a key.
    recent: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    recent_bytes: usize,
}

impl SortedRows {
    pub(super) fn new(stores: &Arc<StateStores>, pipeline: &str) -> Self {
        let stage = format!("{TEMPORARY_STORE_MARK}{}", new_token());
        let name = Changelog { pipeline: pipeline.to_owned(), stage, ..Changelog::default() };
        Self { stores: Arc::clone(stores), name, store: None, recent: BTreeMap::new(), recent_bytes: 0 }
    }

    /// Call [`Self::limit_memory`] after some megabytes.
    pub(super) fn set(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) {
        let bytes_of = |value: &Option<Vec<u8>>| value.as_ref().map_or(0, Vec::len);
        let key_bytes = ENTRY_BYTES + key.len();
        self.recent_bytes += key_bytes + bytes_of(&value);
        if let Some(replaced) = self.recent.insert(key, value) {
            self.recent_bytes -= key_bytes + bytes_of(&replaced);
        }
    }

    pub(super) async fn limit_memory(&mut self) -> Result<(), StateError> {
        if self.recent_bytes > MEMORY_BYTES_MAX { self.save().await } else { Ok(()) }
    }

    async fn save(&mut self) -> Result<(), StateError> {
        let (stores, name, store) = (Arc::clone(&self.stores), self.name.clone(), self.store.clone());
        let recent = std::mem::take(&mut self.recent);
        self.recent_bytes = 0;
        let saving = tokio::task::spawn_blocking(move || {
            let store = store.map_or_else(|| stores.open(&name, &name.stage).map(Arc::from), Ok)?;
            let mut changes = recent.iter().map(|(key, value)| (key.as_slice(), value.as_deref()));
            store.write(&mut changes, Saved { next_offset: 0, saved_ms: i64::MAX })?;
            Ok::<_, StateError>(store)
        });
        self.store = Some(joined(saving.await)?);
        Ok(())
    }

    /// Returns the first entries of a range, and moves its start behind them. Returns none at its end.
    pub(super) async fn page(&mut self, range: &mut Range<Vec<u8>>) -> Result<Vec<Entry>, StateError> {
        let page = match self.store.clone() {
            None => {
                let mut page = Page::default();
                let recent = self.recent.range(range.clone());
                let mut present = recent.filter_map(|(key, value)| Some((key, value.as_ref()?)));
                let _ = present.try_for_each(|(key, value)| page.add(key, value));
                page
            }
            Some(store) => {
                if self.recent.range(range.clone()).next().is_some() {
                    self.save().await?;
                }
                let Range { start, end } = range.clone();
                let scanning = tokio::task::spawn_blocking(move || {
                    let mut page = Page::default();
                    store.scan(&start, &end, &mut |key, value| page.add(key, value)).map(|()| page)
                });
                joined(scanning.await)?
            }
        };
        if let Some((last, _)) = page.entries.last() {
            range.start = [last, &[0][..]].concat();
        }
        Ok(page.entries)
    }

    pub(super) async fn values(&self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>, StateError> {
        let store = self.store.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let mut values = vec![None; keys.len()];
            if let Some(store) = store {
                store.get_each(&Vec::from_iter(keys.iter().map(Vec::as_slice)), &mut |at, value| {
                    values[at] = Some(value.to_vec());
                    ControlFlow::Continue(())
                })?;
            }
            Ok::<_, StateError>((keys, values))
        });
        let (keys, stored) = joined(reading.await)?;
        Ok(keys
            .iter()
            .zip(stored)
            .map(|(key, stored)| self.recent.get(key).cloned().unwrap_or(stored))
            .collect())
    }
}

impl Drop for SortedRows {
    fn drop(&mut self) {
        // If this fails, the next start of the node deletes the file.
        let _ = self.stores.remove(&self.name);
    }
}

#[derive(Default)]
struct Page {
    entries: Vec<Entry>,
    bytes: usize,
}

impl Page {
    fn add(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        self.entries.push((key.to_vec(), value.to_vec()));
        self.bytes += ENTRY_BYTES + key.len() + value.len();
        if self.bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

#[cfg(test)]
mod tests {
    use millstream_runtime::clock::SystemClock;

    use super::*;

    #[tokio::test]
    async fn rows_are_the_same_in_memory_and_on_disk() {
        let dir = tempfile::tempdir().unwrap();
        let stores = Arc::new(StateStores::new(dir.path(), 1 << 20, 8, SystemClock::shared()));
        let mut rows = SortedRows::new(&stores, "p");
        let mut expected = BTreeMap::new();
        for round in 0..4_u8 {
            for number in (0..300_u16).step_by(usize::from(round) + 1) {
                let (key, value) = (number.to_be_bytes().to_vec(), (round != 2).then(|| vec![round; 9000]));
                rows.set(key.clone(), value.clone());
                expected.insert(key, value);
            }
            let keys = expected.keys().cloned().collect();
            assert_eq!(rows.values(keys).await.unwrap(), Vec::from_iter(expected.values().cloned()));
            let (mut range, mut found) = (vec![0]..vec![2], Vec::new());
            while let page @ [_, ..] = &rows.page(&mut range).await.unwrap()[..] {
                found.extend_from_slice(page);
            }
            let present = expected.iter().filter_map(|(key, value)| Some((key.clone(), value.clone()?)));
            assert_eq!(found, Vec::from_iter(present), "round {round}");
            if round == 1 {
                rows.save().await.unwrap();
            }
        }
        drop(rows);
        assert_eq!(std::fs::read_dir(dir.path().join("state")).unwrap().count(), 0);
    }
}
