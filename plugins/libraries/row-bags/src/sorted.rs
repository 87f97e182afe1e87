//! The sorted rows of each group, for a plugin that can reject a record.
//!
//! They lie in [`Bags`], so a small group is one entry of the state, and no search needs a scan. Bags keep their changes
//! to themselves until they are flushed, so the SDK can't roll those of a rejected record back. This module does.
//!
//! Until release 0.4, each row was an entry of its own, whose key was the group and the place. A partition that has such
//! *flat* rows keeps that layout until its last row leaves, or it is rebuilt. So no migration holds up a stage. Once a
//! partition has bags, the plugin of 0.4 refuses the state.
//!
//! **Invariant**: a partition never has rows in both layouts. A call chooses one at its beginning, and it chooses bags only if
//! there is no flat row.

use std::mem;

use millstream_sdk::prelude::*;
use millstream_sdk::state::{Bytes, Format, Value};
use millstream_sql_value::{read_bytes, read_int, write_bytes, write_int};

use crate::{Bags, Entry, damaged};

/// A plugin without bags refuses a state that has this format, and so does not miss its rows.
const FORMAT: u32 = 1;
/// A larger value has an entry of its own, so that a change of its neighbours does not write it again.
const PAGED_BYTES_MAX: usize = 1024;
/// The mark of such a row.
const LARGE: i64 = 1;
/// Bags that have read more than this are flushed before the call ends.
const READ_BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 8 << 20 };

/// No group may begin another one. The plugin must call [`Self::end_record`] and [`Self::end_call`].
pub struct SortedRows<T> {
    bags: Bags,
    large: State<Bytes>,
    flat: State<T>,
    /// The call that `is_flat` and the changes in `bags` belong to.
    call: Option<u64>,
    is_flat: bool,
    /// The entries that the present record has changed in `bags`, as they were before.
    journal: Vec<u8>,
    /// The start of each of them.
    changes: Vec<usize>,
}

impl<T: Value> SortedRows<T> {
    pub fn open(name: &str) -> Result<Self> {
        Ok(Self {
            bags: Bags::open_format(&format!("{name}.bags"), FORMAT)?,
            large: State::open_format(&format!("{name}.large"), Format::new(FORMAT))?,
            flat: State::open(name)?,
            call: None,
            is_flat: false,
            journal: Vec::new(),
            changes: Vec::new(),
        })
    }

    fn is_flat(&mut self) -> Result<bool> {
        let call = self.flat.call_number();
        if self.call != Some(call) {
            // A call that has failed was not flushed.
            self.bags.discard();
            self.forget_changes();
            self.is_flat = self.flat.scan("")?.expecting(1).next().transpose()?.is_some();
            self.call = Some(call);
        }
        Ok(self.is_flat)
    }

    /// Reads the first page of several groups with one call of the host.
    pub fn prefetch<'g>(&mut self, groups: impl Iterator<Item = &'g [u8]>) -> Result<()> {
        if self.is_flat()? { Ok(()) } else { self.bags.prefetch(groups) }
    }

    pub fn get(&mut self, group: &[u8], place: &[u8]) -> Result<Option<T>> {
        if self.is_flat()? {
            return self.flat.get([group, place].concat());
        }
        self.bags.get(group, place)?.map(|entry| value_of(&self.large, group, &entry)).transpose()
    }

    /// Adds a row, or replaces the one at its place.
    pub fn put(&mut self, group: &[u8], place: &[u8], value: T) -> Result<()> {
        if self.is_flat()? {
            return self.flat.put([group, place].concat(), value);
        }
        let payload = value.encode().map_err(Error::stop)?;
        self.remove(group, place)?;
        if payload.len() <= PAGED_BYTES_MAX {
            return self.bags.add(group, Entry::once(place, &payload)).map(drop);
        }
        self.large.put([group, place].concat(), Bytes(payload))?;
        self.bags.add(group, Entry { mark: LARGE, ..Entry::once(place, &[]) }).map(drop)
    }

    pub fn delete(&mut self, group: &[u8], place: &[u8]) -> Result<()> {
        if self.is_flat()? { self.flat.delete([group, place].concat()) } else { self.remove(group, place) }
    }

    /// Empties a place in a bag, and notes what it had.
    fn remove(&mut self, group: &[u8], place: &[u8]) -> Result<()> {
        let old = self.bags.get(group, place)?.unwrap_or_default();
        self.changes.push(self.journal.len());
        [group, place, old.payload].iter().for_each(|part| write_bytes(&mut self.journal, part));
        [old.count, old.mark].iter().for_each(|number| write_int(&mut self.journal, *number));
        if old.count == 0 {
            return Ok(());
        }
        assert_eq!(old.count, 1, "a place has one row");
        if old.mark == LARGE {
            self.large.delete([group, place].concat())?;
        }
        self.bags.add(group, Entry { member: place, count: -1, ..Entry::default() }).map(drop)
    }

    /// Visits the places and the rows of a group from a place on, while `visit` returns true.
    pub fn walk(
        &mut self,
        group: &[u8],
        from: &[u8],
        mut visit: impl FnMut(&[u8], T) -> Result<bool>,
    ) -> Result<()> {
        if !self.is_flat()? {
            let visit = |entry: &mut Entry<'_>| visit(entry.member, value_of(&self.large, group, entry)?);
            return self.bags.walk(group, from, visit).map(drop);
        }
        for row in self.flat.range([group, from].concat(), end_of(group)?)? {
            let (key, value) = row?;
            if !visit(&key[group.len()..], value)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns up to `count` places of a group from a place on, and keeps none of their values in memory.
    pub fn places(&mut self, group: &[u8], from: &[u8], count: usize) -> Result<Vec<Vec<u8>>> {
        let mut places = Vec::new();
        let mut add = |place: &[u8]| {
            places.push(place.to_vec());
            Ok(places.len() < count)
        };
        if self.is_flat()? {
            self.walk(group, from, |place, _| add(place))?;
        } else {
            self.bags.walk(group, from, |entry| add(entry.member))?;
        }
        places.truncate(count);
        Ok(places)
    }

    /// Returns the first row of a group from a place on.
    pub fn first(&mut self, group: &[u8], from: &[u8]) -> Result<Option<T>> {
        let mut first = None;
        self.walk(group, from, |_, value| {
            first = Some(value);
            Ok(false)
        })?;
        Ok(first)
    }

    /// Takes the outcome of a record, and returns it. The changes of a record that has failed are rolled back.
    #[inline]
    pub fn end_record(&mut self, outcome: Result<()>) -> Result<()> {
        if self.changes.is_empty() && self.bags.read_bytes() <= READ_BYTES_MAX {
            return outcome;
        }
        self.settle(outcome)
    }

    fn settle(&mut self, outcome: Result<()>) -> Result<()> {
        if self.call != Some(self.flat.call_number()) {
            return outcome;
        }
        // A flush also writes the changes of earlier records. If its failure were a rejection, the SDK would roll them back.
        let stop = |error: Error| Error::stop(error.reason());
        if outcome.is_err() {
            self.roll_back().map_err(stop)?;
        } else if self.bags.read_bytes() > READ_BYTES_MAX {
            self.bags.flush().map_err(stop)?;
            self.large.write_after_record();
        }
        self.forget_changes();
        outcome
    }

    /// The SDK rolls back the store of large values.
    fn roll_back(&mut self) -> Result<()> {
        for start in mem::take(&mut self.changes).into_iter().rev() {
            let (group, old) = read_change(&self.journal[start..]).ok_or_else(damaged)?;
            if self.bags.get(group, old.member)?.is_some() {
                self.bags.add(group, Entry { count: -1, ..old })?;
            }
            self.bags.add(group, old)?;
        }
        Ok(())
    }

    fn forget_changes(&mut self) {
        self.journal.clear();
        self.changes.clear();
    }

    /// Stores the changes of a call.
    pub fn end_call(&mut self) -> Result<()> {
        if self.call.take() != Some(self.flat.call_number()) {
            return Ok(());
        }
        assert!(self.changes.is_empty(), "each record has ended");
        self.bags.flush().map(drop)
    }
}

fn value_of<T: Value>(large: &State<Bytes>, group: &[u8], entry: &Entry<'_>) -> Result<T> {
    let decoded = match entry.mark {
        LARGE => T::decode(&large.get([group, entry.member].concat())?.ok_or_else(damaged)?),
        _ => T::decode(entry.payload),
    };
    decoded.map_err(|_| damaged())
}

/// Returns the group and the entry at the beginning of a journal.
fn read_change(mut journal: &[u8]) -> Option<(&[u8], Entry<'_>)> {
    let rest = &mut journal;
    let group = read_bytes(rest)?;
    let (member, payload) = (read_bytes(rest)?, read_bytes(rest)?);
    Some((group, Entry { member, payload, count: read_int(rest)?, mark: read_int(rest)? }))
}

/// Returns the first key behind all that begin with a group.
fn end_of(group: &[u8]) -> Result<Vec<u8>> {
    let last = group.iter().rposition(|byte| *byte != u8::MAX).ok_or_else(damaged)?;
    Ok([&group[..last], &[group[last] + 1]].concat())
}

#[cfg(test)]
mod tests;
