//! Sorted keys and values. They stay in memory while they are few, and move to a temporary local store otherwise.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use millstream_base::blocking::joined;
use millstream_runtime::state::{Changelog, Changes, LocalStore, LocalStores as _, Saved, StateError};
use millstream_stores::StateStores;

use super::{TEMPORARY_STORE_MARK, new_token};

const MEMORY_BYTES_MAX: u64 = 32 << 20;
/// About the memory of an entry beside its bytes.
const ENTRY_BYTES: usize = 96;
const PAGE_BYTES: usize = 1 << 20;

pub(super) type Entry = (Vec<u8>, Vec<u8>);

pub(super) struct SortedRows {
    stores: Arc<StateStores>,
    name: Changelog,
    store: Option<Arc<dyn LocalStore>>,
    /// The changes that the store lacks.
    recent: Changes,
}

impl SortedRows {
    pub(super) fn new(stores: &Arc<StateStores>, pipeline: &str) -> Self {
        let stage = format!("{TEMPORARY_STORE_MARK}{}", new_token());
        let name = Changelog { pipeline: pipeline.to_owned(), stage, ..Changelog::default() };
        Self { stores: Arc::clone(stores), name, store: None, recent: Changes::default() }
    }

    /// Sets a key to the parts of a value, or deletes it if there are none. Call [`Self::limit_memory`] after some megabytes.
    pub(super) fn set(&mut self, key: &[u8], value: &[&[u8]]) {
        self.recent.put_parts(key, value);
    }

    pub(super) async fn limit_memory(&mut self) -> Result<(), StateError> {
        if self.recent.held_bytes() > MEMORY_BYTES_MAX { self.save().await } else { Ok(()) }
    }

    async fn save(&mut self) -> Result<(), StateError> {
        let (stores, name, store) = (Arc::clone(&self.stores), self.name.clone(), self.store.clone());
        let recent = std::mem::take(&mut self.recent);
        let saving = tokio::task::spawn_blocking(move || {
            let store = store.map_or_else(|| stores.open(&name, &name.stage).map(Arc::from), Ok)?;
            store.write(&mut recent.sorted(), Saved { next_offset: 0, saved_ms: i64::MAX })?;
            Ok::<_, StateError>(store)
        });
        self.store = Some(joined(saving.await)?);
        Ok(())
    }

    /// Returns the first entries of a range, and moves its start behind them. Returns none at its end.
    pub(super) async fn page(&self, range: &mut Range<Vec<u8>>) -> Result<Vec<Entry>, StateError> {
        while range.start < range.end {
            let stored = self.stored_page(range.clone()).await?;
            // The page is complete up to the last key of each source that has more.
            let mut end = stored.end().unwrap_or_else(|| range.end.clone());
            let mut recent = Page::default();
            let mut changes = self.recent.range(&range.start..&end);
            let _ = changes.try_for_each(|(key, value)| recent.add(key, value.unwrap_or_default()));
            drop(changes);
            end = recent.end().unwrap_or(end);
            let mut entries = stored.entries;
            if !recent.entries.is_empty() {
                entries.retain(|(key, _)| *key < end && self.recent.get(key).is_none());
                entries.extend(recent.entries.into_iter().filter(|(_, value)| !value.is_empty()));
                entries.sort_by(|(one, _), (other, _)| one.cmp(other));
            }
            range.start = end;
            if !entries.is_empty() {
                return Ok(entries);
            }
        }
        Ok(Vec::new())
    }

    async fn stored_page(&self, Range { start, end }: Range<Vec<u8>>) -> Result<Page, StateError> {
        let Some(store) = self.store.clone() else { return Ok(Page::default()) };
        let scanning = tokio::task::spawn_blocking(move || {
            let mut page = Page::default();
            store.scan(&start, &end, &mut |key, value| page.add(key, value)).map(|()| page)
        });
        joined(scanning.await)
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
            .map(|(key, stored)| self.recent.get(key).map_or(stored, |value| value.map(<[u8]>::to_vec)))
            .collect())
    }
}

impl Drop for SortedRows {
    fn drop(&mut self) {
        let (stores, name, store) = (Arc::clone(&self.stores), self.name.clone(), self.store.take());
        // A large file takes a while, and a switch must not wait for that. If it fails, the next start deletes the file.
        if store.is_some() {
            drop(tokio::task::spawn_blocking(move || {
                drop(store);
                stores.remove(&name)
            }));
        }
    }
}

#[derive(Default)]
struct Page {
    entries: Vec<Entry>,
    bytes: usize,
}

impl Page {
    /// Returns the key behind its last one, if it is full.
    fn end(&self) -> Option<Vec<u8>> {
        let (last, _) = self.entries.last().filter(|_| self.bytes >= PAGE_BYTES)?;
        Some([last, &[0][..]].concat())
    }

    fn add(&mut self, key: &[u8], value: &[u8]) -> ControlFlow<()> {
        self.entries.push((key.to_vec(), value.to_vec()));
        self.bytes += ENTRY_BYTES + key.len() + value.len();
        if self.bytes < PAGE_BYTES { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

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
                rows.set(&key, value.as_deref().as_slice());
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
        while std::fs::read_dir(dir.path().join("state")).unwrap().count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
