//! The entries that a rule remembers: one for each group and slot of time.
//!
//! Event time can lag far behind the records, so a group can have very many entries, and a record reads only those near its
//! time. A key begins with the time at which the entry expires, so the expired ones are the first of the store.

use std::cell::RefCell;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Upcoming;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{TIME_DIGITS, key_at};

/// The name of a store, and its only key.
const PROGRESS: &str = "progress";

/// The entries that one call deletes.
const DELETED_MAX: usize = 2000;

/// One of the spans of equal length that follow each other since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slot {
    pub start: i64,
    pub size: i64,
}

impl Slot {
    /// Returns the slot of this size that has the time.
    pub fn at(time: i64, size: i64) -> Self {
        Self { start: time - time.rem_euclid(size), size }
    }

    /// An entry can matter until the end of the next slot. It stays for one more, for records that are out of order.
    fn expiry(self) -> i64 {
        self.start + 3 * self.size
    }
}

/// The last key of each of three recent slots, with the length of its part before the group.
#[derive(Default)]
struct Keys([(Option<Slot>, usize, Vec<u8>); 3]);

impl Keys {
    fn of(&mut self, slot: Slot, group: &[u8]) -> &[u8] {
        let at = self.0.iter().position(|(of, ..)| *of == Some(slot)).unwrap_or_else(|| {
            let mut key = key_at(slot.expiry(), TIME_DIGITS + 1 + group.len());
            key.extend_from_slice(itoa::Buffer::new().format(slot.size).as_bytes());
            key.push(b' ');
            self.0.rotate_right(1);
            self.0[0] = (Some(slot), key.len(), key);
            0
        });
        let (_, before_group, key) = &mut self.0[at];
        key.truncate(*before_group);
        key.extend_from_slice(group);
        key
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Stored<E> {
    /// The entry matters for records before this time.
    until: i64,
    #[serde(rename = "value")]
    entry: E,
}

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Progress {
    /// The latest slot of each size. There are several sizes only after a change of the configuration.
    latest: Vec<Slot>,
    /// An entry that matters for records before this time was deleted.
    forgotten: i64,
    /// All entries that had expired at this time are deleted.
    swept: i64,
}

/// See the module's documentation.
pub struct Memory<E> {
    entries: State<Stored<E>>,
    keys: RefCell<Keys>,
    stored_progress: State<Progress>,
    /// The progress of the current record's partition.
    progress: Progress,
    /// The number of the call that has read `progress`.
    read_in: Option<u64>,
    has_changed: bool,
}

impl<E: Serialize + DeserializeOwned + Clone + 'static> Memory<E> {
    pub(crate) fn open() -> Result<Self> {
        let (entries, stored_progress) = (State::open("passed")?, State::open(PROGRESS)?);
        Ok(Self {
            entries,
            keys: RefCell::default(),
            stored_progress,
            progress: Progress::default(),
            read_in: None,
            has_changed: false,
        })
    }

    /// Returns the sizes of the slots that have entries.
    pub fn sizes(&self) -> impl Iterator<Item = i64> {
        self.progress.latest.iter().map(|slot| slot.size)
    }

    pub fn get(&self, slot: Slot, group: &[u8]) -> Result<Option<E>> {
        if slot.start < 0 || !self.has_reached(slot) {
            return Ok(None);
        }
        Ok(self.entries.get(self.keys.borrow_mut().of(slot, group))?.map(|stored| stored.entry))
    }

    /// Reads the entries of the next records together, in the slots that are `steps` away from theirs. `group_of` writes
    /// a record's group, or returns false.
    pub(crate) fn prefetch(
        &self,
        record: &Record<'_>,
        steps: &[i64],
        group_of: impl Fn(Upcoming<'_>, &mut Vec<u8>) -> bool,
    ) -> Result<()> {
        if self.progress.latest.is_empty() {
            return Ok(());
        }
        let mut group = Vec::new();
        self.entries.prefetch(record, |next, read| {
            group.clear();
            if !group_of(next, &mut group) {
                return;
            }
            for size in self.sizes() {
                let slots = steps.iter().map(|step| Slot::at(next.timestamp + step * size, size));
                // The batch itself reaches the slots up to the record's own.
                for slot in slots.filter(|slot| slot.start <= next.timestamp || self.has_reached(*slot)) {
                    read(self.keys.borrow_mut().of(slot, &group));
                }
            }
        })
    }

    /// Sets an entry, which matters for records before the time `until`.
    pub fn put(&mut self, slot: Slot, group: &[u8], entry: E, until: i64) -> Result<()> {
        if !self.has_reached(slot) {
            self.progress.latest.retain(|latest| latest.size != slot.size);
            self.progress.latest.push(slot);
            self.has_changed = true;
        }
        self.entries.put(self.keys.get_mut().of(slot, group), Stored { until, entry })
    }

    pub fn delete(&mut self, slot: Slot, group: &[u8]) -> Result<()> {
        self.entries.delete(self.keys.get_mut().of(slot, group))
    }

    fn has_reached(&self, slot: Slot) -> bool {
        self.progress.latest.iter().any(|latest| latest.size == slot.size && latest.start >= slot.start)
    }

    /// Begins the work for a record.
    pub(crate) fn begin(&mut self) -> Result<()> {
        let call = Some(self.stored_progress.call_number());
        // Another call may have another partition, and the change of a rejected record is rolled back.
        if self.read_in != call || self.has_changed {
            self.progress = self.stored_progress.get(PROGRESS)?.unwrap_or_default();
            (self.read_in, self.has_changed) = (call, false);
        }
        Ok(())
    }

    /// Ends the work for a record. Returns true if it has begun a new slot.
    pub(crate) fn end(&mut self) -> Result<bool> {
        if self.has_changed {
            self.stored_progress.put(PROGRESS, self.progress.clone())?;
        }
        Ok(self.has_changed)
    }

    /// True if an entry that matters for a record with this time may be gone.
    pub(crate) fn has_forgotten(&self, at: i64) -> bool {
        at < self.progress.forgotten
    }

    /// True if the expired entries were deleted a slot ago, or longer.
    pub(crate) fn is_stale(&self, now: i64) -> bool {
        self.progress.latest.iter().any(|slot| now - self.progress.swept >= slot.size)
    }

    /// Deletes entries that have expired at this time. Returns false if some are left.
    pub(crate) fn forget(&mut self, now: i64) -> Result<bool> {
        let expired = self.entries.range("", format!("{now:019}!"))?.take(DELETED_MAX);
        let expired = expired.collect::<Result<Vec<_>>>()?;
        let is_done = expired.len() < DELETED_MAX;
        self.begin()?;
        let before = self.progress.clone();
        for (key, stored) in expired {
            self.entries.delete(key)?;
            self.progress.forgotten = self.progress.forgotten.max(stored.until);
        }
        if is_done {
            self.progress.latest.retain(|latest| latest.expiry() > now);
            self.progress.swept = now;
        }
        self.has_changed = self.progress != before;
        self.end().map(|_| is_done)
    }
}
