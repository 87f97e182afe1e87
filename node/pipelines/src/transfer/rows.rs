//! Sorted keys and values. They stay in memory while they are few, and move to a temporary local store otherwise.

use std::ops::{ControlFlow, Range};
use std::sync::{Arc, OnceLock};

use millstream_base::blocking::joined;
use millstream_runtime::state::{Changelog, Changes, LocalStore, LocalStores as _, Saved, StateError};
use millstream_stores::StateStores;
use tokio::task::{JoinHandle, spawn_blocking};

use super::{TEMPORARY_STORE_MARK, new_token};

/// The changes that are gathered in memory. As many may be on their way to the store.
const MEMORY_BYTES_MAX: u64 = 16 << 20;
/// About the memory of an entry beside its bytes.
const ENTRY_BYTES: usize = 96;
const PAGE_BYTES: usize = 1 << 20;

pub(super) type Entry = (Vec<u8>, Vec<u8>);

/// Each of its futures may be dropped. After an error, it may lack rows.
pub(super) struct SortedRows {
    stores: Arc<StateStores>,
    pipeline: String,
    file: Option<Arc<TemporaryFile>>,
    /// Writes the changes before `recent` to the store, on another core.
    saving: Option<JoinHandle<Result<(), StateError>>>,
    recent: Changes,
}

/// Its last user deletes it. If that fails, the next start does.
struct TemporaryFile {
    stores: Arc<StateStores>,
    name: Changelog,
    store: OnceLock<Box<dyn LocalStore>>,
}

impl TemporaryFile {
    fn write(&self, changes: &Changes) -> Result<(), StateError> {
        if self.store.get().is_none() {
            let opened = self.stores.open(&self.name, &self.name.stage)?;
            self.store.get_or_init(|| opened);
        }
        self.store().write(&mut changes.sorted(), Saved { next_offset: 0, saved_ms: i64::MAX })
    }

    fn store(&self) -> &dyn LocalStore {
        &**self.store.get().expect("the first write has opened it")
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        drop(self.store.take());
        let _ = self.stores.remove(&self.name);
    }
}

impl SortedRows {
    pub(super) fn new(stores: &Arc<StateStores>, pipeline: &str) -> Self {
        let (stores, pipeline) = (Arc::clone(stores), pipeline.to_owned());
        Self { stores, pipeline, file: None, saving: None, recent: Changes::default() }
    }

    /// Sets a key to the parts of a value, or deletes it if there are none. Call [`Self::limit_memory`] after some megabytes.
    pub(super) fn set(&mut self, key: &[u8], value: &[&[u8]]) {
        self.recent.put_parts(key, value);
    }

    pub(super) async fn limit_memory(&mut self) -> Result<(), StateError> {
        if self.recent.held_bytes() > MEMORY_BYTES_MAX { self.save().await } else { Ok(()) }
    }

    /// Begins to write the recent changes, when the earlier ones are written.
    async fn save(&mut self) -> Result<(), StateError> {
        let file = self.saved_file().await?.unwrap_or_else(|| {
            let stage = format!("{TEMPORARY_STORE_MARK}{}", new_token());
            let name = Changelog { pipeline: self.pipeline.clone(), stage, ..Changelog::default() };
            Arc::new(TemporaryFile { stores: Arc::clone(&self.stores), name, store: OnceLock::new() })
        });
        self.file = Some(Arc::clone(&file));
        let recent = std::mem::take(&mut self.recent);
        self.saving = Some(spawn_blocking(move || file.write(&recent)));
        Ok(())
    }

    /// Returns the file when it has all changes but the recent ones.
    async fn saved_file(&mut self) -> Result<Option<Arc<TemporaryFile>>, StateError> {
        // The handle stays until the write has ended, so that a later call still waits for it.
        if let Some(saving) = &mut self.saving {
            let saved = saving.await;
            self.saving = None;
            joined(saved)?;
        }
        Ok(self.file.clone())
    }

    /// Returns the first entries of a range, and moves its start behind them. Returns none at its end.
    pub(super) async fn page(&mut self, range: &mut Range<Vec<u8>>) -> Result<Vec<Entry>, StateError> {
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

    async fn stored_page(&mut self, Range { start, end }: Range<Vec<u8>>) -> Result<Page, StateError> {
        let Some(file) = self.saved_file().await? else { return Ok(Page::default()) };
        let scanning = spawn_blocking(move || {
            let mut page = Page::default();
            file.store().scan(&start, &end, &mut |key, value| page.add(key, value)).map(|()| page)
        });
        joined(scanning.await)
    }

    pub(super) async fn values(&mut self, keys: Vec<Vec<u8>>) -> Result<Vec<Option<Vec<u8>>>, StateError> {
        let file = self.saved_file().await?;
        let reading = spawn_blocking(move || {
            let mut values = vec![None; keys.len()];
            if let Some(file) = file {
                file.store().get_each(
                    &Vec::from_iter(keys.iter().map(Vec::as_slice)),
                    &mut |at, value| {
                        values[at] = Some(value.to_vec());
                        ControlFlow::Continue(())
                    },
                )?;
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
        // A large file takes a while, and a switch must not wait for that.
        if let Some(file) = self.file.take() {
            drop(spawn_blocking(move || drop(file)));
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

    use futures_util::FutureExt as _;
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
                // A caller that gives up must not take the write with it.
                drop(rows.values(Vec::new()).now_or_never());
            }
        }
        drop(rows);
        while std::fs::read_dir(dir.path().join("state")).unwrap().count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
