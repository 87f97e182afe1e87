//! Copy-on-write snapshots of a partition's state, for shadows and reruns.
//!
//! The stage saves the value of a key before it first changes it. A reader reads the live state first, and the saved values
//! then. So it misses no change in between.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use millstream_base::gather::Gather as _;
use millstream_port::{Changelog, ChangelogBounds, StateError};
use millstream_record::Compression;
use parking_lot::{Mutex, MutexGuard};

use super::changelog::{Form, encode};
use super::changes::Changes;
use super::copy::LocalCopy;
use super::entry::Entry;
use super::key::EVENT_TIME;
use super::local_store::{EachEntry, EachValue, LocalStore, Saved, SortedChanges, StoreSize};
use super::lookup::Lookup;
use super::partition::PartitionState;
use super::table::Table;
use crate::clock::SystemClock;

pub(super) const MOVED: &str = "the stage was stopped or has rebalanced";
/// The most memory for the saved values of all snapshots of a shadow.
const SAVED_BYTES_MAX: usize = 64 << 20;
/// A scan locks the live state only for a page of this size.
const PAGE_BYTES: usize = 8 << 10;
/// The most memory for the entries that a traced snapshot notes.
const READ_BYTES_MAX: usize = 4 << 20;

/// The snapshots of a state.
#[derive(Default)]
pub(super) struct Snapshots(Mutex<Vec<Weak<Snapshot>>>);

/// The default is an empty state without tables.
#[derive(Default)]
pub(crate) struct Snapshot {
    /// Weak, because a rebalance waits for all owners of a state.
    live: Option<Weak<PartitionState>>,
    tables: BTreeMap<String, Table>,
    size: StoreSize,
    saved: Mutex<SavedValues>,
    saved_bytes: Arc<Mutex<usize>>,
    /// The entries that were read, if it is traced.
    read: Option<Mutex<Changes>>,
}

#[derive(Default)]
struct SavedValues {
    values: BTreeMap<Vec<u8>, Option<Entry>>,
    failure: Option<StateError>,
}

/// Returns about the memory of an entry in a map.
pub(super) fn size_of_entry(key: &[u8], entry: Option<&Entry>) -> usize {
    128 + key.len() + entry.map_or(0, |entry| entry.bytes.len())
}

impl Snapshots {
    /// Saves the values that `changes` will replace.
    pub(super) fn preserve(&self, state: &PartitionState, changes: &Changes) {
        self.0.lock().retain(|snapshot| {
            let Some(snapshot) = snapshot.upgrade() else { return false };
            let mut saved = snapshot.saved.lock();
            saved.failure = saved.add(state, changes, &snapshot.saved_bytes).err();
            saved.failure.is_none()
        });
    }
}

impl SavedValues {
    fn add(
        &mut self,
        state: &PartitionState,
        changes: &Changes,
        bytes: &Mutex<usize>,
    ) -> Result<(), StateError> {
        let keys: Vec<_> =
            changes.iter().map(|(key, _)| key).filter(|key| !self.values.contains_key(*key)).collect();
        let full = || {
            StateError::Fatal(format!(
                "the stage has changed more than {SAVED_BYTES_MAX} bytes of it meanwhile: compare fewer records"
            ))
        };
        let room = SAVED_BYTES_MAX.checked_sub(*bytes.lock()).ok_or_else(full)?;
        let mut lookup = Lookup::new(keys.clone(), room);
        state.look_up(&Changes::default(), &mut lookup)?;
        for (key, value) in keys.into_iter().zip(lookup.into_values().ok_or_else(full)?) {
            *bytes.lock() += size_of_entry(key, value.as_ref());
            self.values.insert(key.to_vec(), value);
        }
        Ok(())
    }
}

impl Snapshot {
    /// Takes a snapshot, without the event time. Only the thread that changes the state may call this.
    pub(crate) fn of(state: &Arc<PartitionState>, saved_bytes: &Arc<Mutex<usize>>) -> Arc<Self> {
        let snapshot = Arc::new(Self {
            live: Some(Arc::downgrade(state)),
            size: state.saved_size(),
            saved_bytes: Arc::clone(saved_bytes),
            ..Self::of_tables(state)
        });
        snapshot.saved.lock().values.insert(EVENT_TIME.to_vec(), None);
        state.snapshots.0.lock().push(Arc::downgrade(&snapshot));
        snapshot
    }

    /// Takes a snapshot of a state that does not change any more. If it `is_traced`, it notes the entries that are read.
    pub(crate) fn of_resting(state: &Arc<PartitionState>, is_traced: bool) -> Arc<Self> {
        Arc::new(Self {
            live: Some(Arc::downgrade(state)),
            size: state.saved_size(),
            read: is_traced.then(Mutex::default),
            ..Self::of_tables(state)
        })
    }

    fn note_read(&self, key: &[u8], value: &[u8]) -> Result<(), StateError> {
        let read = self.read.as_ref().map(Mutex::lock);
        if let Some(mut read) = read.filter(|read| read.bytes() <= READ_BYTES_MAX) {
            read.put(key, &Entry::view(value)?);
        }
        Ok(())
    }

    /// Returns the entries that were read, as batches of a changelog. None if they were too many.
    pub(crate) fn read_entries(&self) -> Option<Vec<Bytes>> {
        let read = self.read.as_ref()?.lock();
        let batches = encode(&read, Compression::None, 0).into_iter().map(|(_, batch)| batch);
        (read.bytes() <= READ_BYTES_MAX).then(|| batches.collect())
    }

    /// Returns the name of the table, the key and the value of each row that was read since `unpin_tables`.
    pub(crate) fn read_rows(&self) -> impl Iterator<Item = (&String, Vec<u8>, Vec<u8>)> {
        self.tables.iter().flat_map(|(name, table)| {
            table.pinned_rows().into_iter().map(move |(key, row)| (name, key, row.bytes))
        })
    }

    /// Returns an empty state with the tables of `state`.
    pub(crate) fn of_tables(state: &PartitionState) -> Self {
        let tables = state.tables.iter().map(|(name, table)| (name.clone(), table.pinned()));
        Self { tables: tables.gather(), ..Self::default() }
    }

    /// Lets the next reads see the present rows of the tables.
    pub(crate) fn unpin_tables(&self) {
        self.tables.values().for_each(Table::unpin);
    }

    /// Returns a state that begins as the snapshot, and keeps its changes in memory.
    pub(crate) fn overlay(self: &Arc<Self>, partition: i32) -> Result<PartitionState, StateError> {
        let of = Changelog { partition, ..Changelog::default() };
        let store = Box::new(Arc::clone(self));
        let bounds = ChangelogBounds::default();
        let copy =
            LocalCopy::new(of, Form::Changelog, &bounds, store, &Arc::default(), &SystemClock::shared())?;
        PartitionState::new(Arc::new(copy), BTreeMap::new(), self.tables.clone())
    }

    fn saved_values(&self) -> Result<MutexGuard<'_, SavedValues>, StateError> {
        let saved = self.saved.lock();
        saved.failure.clone().map_or(Ok(saved), Err)
    }
}

fn upgraded(live: &Weak<PartitionState>) -> Result<Arc<PartitionState>, StateError> {
    live.upgrade().ok_or_else(|| StateError::Fatal(MOVED.to_owned()))
}

impl LocalStore for Arc<Snapshot> {
    fn saved(&self) -> Result<Option<Saved>, StateError> {
        Ok(None)
    }

    fn get_each(&self, keys: &[&[u8]], each: &mut EachValue<'_>) -> Result<(), StateError> {
        let Some(live) = &self.live else { return Ok(()) };
        for (at, key) in keys.iter().enumerate() {
            let present = upgraded(live)?.get(key)?;
            let value = self.saved_values()?.values.get(*key).cloned().unwrap_or(present);
            let Some(value) = value.map(|value| value.encode()) else { continue };
            self.note_read(key, &value)?;
            if each(at, &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    fn scan(&self, start: &[u8], end: &[u8], each: &mut EachEntry<'_>) -> Result<(), StateError> {
        let Some(live) = &self.live else { return Ok(()) };
        let mut start = start.to_vec();
        while start.as_slice() < end {
            let mut page = Page { entries: BTreeMap::new(), end: end.to_vec(), bytes: 0 };
            upgraded(live)?.scan(&Changes::default(), start.clone()..end.to_vec(), &mut |key, entry| {
                page.add(key, Some(entry))
            })?;
            page.bytes = 0;
            let range = start..page.end.clone();
            let _ = self
                .saved_values()?
                .values
                .range(range)
                .try_for_each(|(key, entry)| page.add(key, entry.as_ref()));
            for (key, value) in page.entries.iter().take_while(|(key, _)| **key < page.end) {
                let Some(value) = value else { continue };
                self.note_read(key, value)?;
                if each(key, value).is_break() {
                    return Ok(());
                }
            }
            start = page.end;
        }
        Ok(())
    }

    fn write(&self, _: &mut SortedChanges<'_, '_>, _: Saved) -> Result<(), StateError> {
        Err(StateError::Fatal("its changes don't fit the memory".to_owned()))
    }

    fn size(&self) -> Result<StoreSize, StateError> {
        Ok(self.size)
    }
}

/// A part of a scan. It is complete before `end`.
struct Page {
    entries: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    end: Vec<u8>,
    bytes: usize,
}

impl Page {
    fn add(&mut self, key: &[u8], entry: Option<&Entry>) -> ControlFlow<()> {
        if self.bytes >= PAGE_BYTES {
            self.end = key.to_vec();
            return ControlFlow::Break(());
        }
        self.bytes += size_of_entry(key, entry);
        self.entries.insert(key.to_vec(), entry.map(Entry::encode));
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(state: &PartitionState, keys: impl Iterator<Item = u32>, value: Option<&str>) {
        let mut changes = Changes::default();
        for key in keys.map(|key| format!("s/{key:04}")) {
            match value {
                Some(value) => changes
                    .put(key.as_bytes(), &Entry { bytes: value.as_bytes().to_vec(), ..Entry::default() }),
                None => changes.delete(key.as_bytes()),
            }
        }
        state.apply(changes, None);
    }

    #[test]
    fn an_overlay_and_the_live_state_do_not_see_each_others_changes() {
        let live = Arc::new(PartitionState::in_memory(0));
        write(&live, (0..1000).step_by(2), Some("old"));
        let before = live.entries("s", 0).unwrap();
        let overlay = Snapshot::of(&live, &Arc::default()).overlay(0).unwrap();
        write(&live, (0..1200).step_by(3), Some("new"));
        write(&live, 300..700, None);
        assert_eq!(overlay.entries("s", 0).unwrap(), before);
        assert_eq!(overlay.get(b"s/0003"), Ok(None));
        assert_eq!(overlay.get(b"s/0300").unwrap().unwrap().bytes, b"old");
        write(&overlay, 1..2, Some("private"));
        assert_eq!(live.get(b"s/0001"), Ok(None));
        drop(live);
        assert!(overlay.get(b"s/0002").is_err());
    }
}
