//! The state of stages in memory, for tests.

use std::collections::{BTreeMap, BTreeSet};

use super::{change, host};
use crate::state::{Clock, KeyedTimer};
use crate::{Error, Result};

/// A value with its format.
#[derive(Clone, Debug)]
pub(crate) struct Value {
    pub(crate) bytes: Vec<u8>,
    pub(crate) format: u32,
}

/// A key and its value.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Value,
}

/// A new value of a key. `None` deletes it.
#[derive(Clone, Debug)]
pub(crate) struct Change {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Vec<u8>>,
    pub(crate) lifetime_ms: Option<u64>,
}

/// The state of all partitions.
#[derive(Default)]
pub(crate) struct Partitions {
    pub(crate) partitions: BTreeMap<u32, Partition>,
    /// The tables of the stage, which all partitions share.
    tables: BTreeMap<String, BTreeMap<Vec<u8>, Stored>>,
    /// The partition whose records are processed.
    pub(crate) current: u32,
    /// The node's clock.
    pub(crate) wall_time: i64,
    /// True if only the test moves event time.
    pub(crate) holds_event_time: bool,
    /// The format of the values that are written to each store.
    formats: BTreeMap<String, u32>,
    /// The number of `get` and `write` calls, which tests of the SDK compare.
    pub(crate) calls: (u32, u32),
}

#[derive(Clone, Default)]
pub(crate) struct Partition {
    stores: BTreeMap<String, BTreeMap<Vec<u8>, Stored>>,
    timers: BTreeSet<KeyedTimer>,
    event_time: Option<i64>,
}

#[derive(Clone)]
struct Stored {
    value: Value,
    expires: Option<i64>,
}

impl Partitions {
    pub(crate) fn partition(&mut self) -> &mut Partition {
        self.partitions.entry(self.current).or_default()
    }

    pub(crate) fn set_table<'a>(&mut self, name: &str, values: impl IntoIterator<Item = (&'a str, &'a str)>) {
        let stored = |bytes: &str| Stored { value: Value { bytes: bytes.into(), format: 0 }, expires: None };
        let values = values.into_iter().map(|(key, bytes)| (key.into(), stored(bytes)));
        self.tables.insert(name.to_owned(), values.collect());
    }

    /// Returns a table, or the store of the current partition.
    fn store(&self, name: &str) -> Option<&BTreeMap<Vec<u8>, Stored>> {
        let of_partition = || self.partitions.get(&self.current)?.stores.get(name);
        self.tables.get(name).or_else(of_partition)
    }

    /// Returns the values of a store in the current partition.
    pub(crate) fn values(&self, store: &str) -> impl Iterator<Item = (&[u8], &[u8])> {
        let alive =
            self.store(store).into_iter().flatten().filter(|(_, stored)| stored.is_alive(self.wall_time));
        alive.map(|(key, stored)| (key.as_slice(), stored.value.bytes.as_slice()))
    }

    pub(crate) fn advance_event_time(&mut self, timestamps: impl Iterator<Item = i64>) {
        let partition = self.partition();
        partition.event_time = partition.event_time.into_iter().chain(timestamps).max();
    }

    /// Returns the due timers of a clock in the order of their times.
    pub(crate) fn due(&mut self, clock: Clock) -> Vec<KeyedTimer> {
        let wall_time = self.wall_time;
        let partition = self.partition();
        let now = if clock == Clock::Wall { Some(wall_time) } else { partition.event_time };
        let is_due = |timer: &&KeyedTimer| timer.clock == clock && Some(timer.at) <= now;
        partition.timers.iter().filter(is_due).cloned().collect()
    }

    /// Removes timers, also before the call that handles them. So it can set them again.
    pub(crate) fn remove_timers(&mut self, timers: &[KeyedTimer]) {
        for timer in timers {
            self.partition().timers.remove(timer);
        }
    }
}

impl Stored {
    fn is_alive(&self, wall_time: i64) -> bool {
        self.expires.is_none_or(|expires| expires > wall_time)
    }
}

pub(crate) fn open(store: &str, format: u32, older: &[u32]) -> Result<()> {
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.".contains(&byte);
    if !(1..=100).contains(&store.len()) || !store.bytes().all(is_valid) {
        let advice = "use 1 to 100 letters, digits, `_`, `-` and `.`";
        return Err(Error::stop(format!("{store:?} is not a valid name for a store: {advice}")));
    }
    host(|host| {
        let stores = host.state.partitions.values().filter_map(|partition| partition.stores.get(store));
        let mut formats = stores.flatten().map(|(_, stored)| stored.value.format);
        if let Some(other) = formats.find(|found| *found != format && !older.contains(found)) {
            let reason =
                format!("store {store:?} has values of format {other}, which this version does not read");
            return Err(Error::stop(reason));
        }
        host.state.formats.insert(store.to_owned(), format);
        Ok(())
    })
}

pub(crate) fn get(store: &str, keys: &[Vec<u8>]) -> Result<Vec<Option<Value>>> {
    host(|host| {
        host.state.calls.0 += 1;
        let wall_time = host.state.wall_time;
        let store = host.state.store(store);
        let stored = |key: &Vec<u8>| store?.get(key).filter(|stored| stored.is_alive(wall_time));
        Ok(keys.iter().map(|key| stored(key).map(|stored| stored.value.clone())).collect())
    })
}

pub(crate) fn scan(store: &str, start: &[u8], end: Option<&[u8]>, at_most: u32) -> Result<Vec<Entry>> {
    host(|host| {
        let wall_time = host.state.wall_time;
        let entries = host.state.store(store).into_iter().flatten();
        let found = entries.filter(|(key, stored)| {
            key.as_slice() >= start
                && end.is_none_or(|end| key.as_slice() < end)
                && stored.is_alive(wall_time)
        });
        let entry =
            |(key, stored): (&Vec<u8>, &Stored)| Entry { key: key.clone(), value: stored.value.clone() };
        Ok(found.take(at_most as usize).map(entry).collect())
    })
}

pub(crate) fn write(store: &str, changes: &[Change]) -> Result<()> {
    host(|host| {
        host.state.calls.1 += 1;
        if host.state.tables.contains_key(store) {
            return Err(Error::stop(format!("{store:?} is a table of the pipeline, and can only be read")));
        }
        let format = host.state.formats.get(store).copied().unwrap_or_default();
        let wall_time = host.state.wall_time;
        let store = host.state.partition().stores.entry(store.to_owned()).or_default();
        for Change { key, value, lifetime_ms } in changes.iter().cloned() {
            let Some(bytes) = value else {
                store.remove(&key);
                continue;
            };
            let expires = lifetime_ms.map(|lifetime| wall_time.saturating_add_unsigned(lifetime));
            store.insert(key, Stored { value: Value { bytes, format }, expires });
        }
        Ok(())
    })
}

pub(crate) fn set_timers(timers: Vec<KeyedTimer>) -> Result<()> {
    change(|host| host.state.partition().timers.extend(timers))
}

pub(crate) fn cancel_timers(timers: Vec<KeyedTimer>) -> Result<()> {
    change(|host| host.state.remove_timers(&timers))
}

pub(crate) fn event_time() -> Result<Option<i64>> {
    host(|host| Ok(host.state.partition().event_time))
}

pub(crate) fn wall_time() -> i64 {
    super::HOST.with_borrow(|host| host.state.wall_time)
}
