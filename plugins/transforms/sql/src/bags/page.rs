//! Sorted entries in one value of the state. They are read and changed in their stored form.

use std::cmp::Ordering;
use std::ops::Range;

use millstream_sdk::Result;
use millstream_sql_value::{append, read_bytes, read_int, write_bytes, write_int};

use crate::rows;

/// A larger page is split. Each change writes a whole page to the changelog.
const PAGE_BYTES: usize = 2048;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry<'a> {
    /// Identifies the entry, and gives it its place.
    pub(crate) member: &'a [u8],
    pub(crate) payload: &'a [u8],
    /// The entry exists while this is positive.
    pub(crate) count: i64,
    /// A number of the operator's choice.
    pub(crate) mark: i64,
}

impl<'a> Entry<'a> {
    pub(crate) fn once(member: &'a [u8], payload: &'a [u8]) -> Self {
        Self { member, payload, count: 1, mark: 0 }
    }

    #[inline(always)]
    fn read(rest: &mut &'a [u8]) -> Option<Self> {
        Some(Self {
            member: read_bytes(rest)?,
            payload: read_bytes(rest)?,
            count: read_int(rest)?,
            mark: read_int(rest)?,
        })
    }

    /// Replaces `out`, which stays empty if the entry does not exist.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        out.clear();
        if self.count > 0 {
            write_bytes(out, self.member);
            write_bytes(out, self.payload);
            write_int(out, self.count);
            write_int(out, self.mark);
        }
    }
}

#[derive(Default)]
pub(super) struct Page {
    /// Smaller members belong to earlier pages.
    pub(super) lower: Vec<u8>,
    /// It can have entries that were replaced.
    bytes: Vec<u8>,
    places: Vec<Range<usize>>,
    /// The bytes of the present entries.
    size: usize,
    pub(super) is_changed: bool,
    pub(super) is_stored: bool,
}

impl Page {
    pub(super) fn read(bytes: Vec<u8>) -> Option<Self> {
        let mut rest = &bytes[..];
        let lower = read_bytes(&mut rest)?.to_vec();
        let size = rest.len();
        let mut places = Vec::new();
        while !rest.is_empty() {
            let start = bytes.len() - rest.len();
            Entry::read(&mut rest)?;
            places.push(start..bytes.len() - rest.len());
        }
        Some(Self { lower, bytes, places, size, is_changed: false, is_stored: true })
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.lower.len() + self.size + 4);
        write_bytes(&mut bytes, &self.lower);
        for run in self.places.chunk_by(|one, next| one.end == next.start) {
            bytes.extend_from_slice(&self.bytes[run[0].start..run[run.len() - 1].end]);
        }
        bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    #[inline(always)]
    pub(super) fn get(&self, index: usize) -> Option<Entry<'_>> {
        Entry::read(&mut &self.bytes[self.places.get(index)?.clone()])
    }

    /// Returns the index of a member, or else the one that it would get.
    pub(super) fn search(&self, member: &[u8]) -> Result<usize, usize> {
        let mut candidates = 0..self.places.len();
        // Most members are times or sequence numbers, so the last entry is tried first.
        let mut index = candidates.end.saturating_sub(1);
        while !candidates.is_empty() {
            let known = read_bytes(&mut &self.bytes[self.places[index].start..]).unwrap_or_default();
            match rows::compare(known, member) {
                Ordering::Less => candidates.start = index + 1,
                Ordering::Equal => return Ok(index),
                Ordering::Greater => candidates.end = index,
            }
            index = candidates.start.midpoint(candidates.end);
        }
        Err(candidates.start)
    }

    /// Visits the entries from an index on, as `Bags::walk` does.
    pub(super) fn walk(
        &mut self,
        first: usize,
        scratch: &mut Vec<u8>,
        visit: &mut impl FnMut(&mut Entry<'_>) -> Result<bool>,
    ) -> Result<bool> {
        // The places of removed entries are gathered here, so that the later ones move only once.
        let mut removed = first..first;
        let mut continues = Ok(true);
        while let Ok(true) = continues
            && let Some(mut entry) = self.get(removed.end)
        {
            let before = (entry.count, entry.mark);
            continues = visit(&mut entry);
            if entry.count <= 0 {
                self.size -= self.places[removed.end].len();
            } else {
                if before != (entry.count, entry.mark) {
                    entry.write(scratch);
                    self.set(Ok(removed.end), scratch);
                }
                self.places.swap(removed.start, removed.end);
                removed.start += 1;
            }
            removed.end += 1;
        }
        if !removed.is_empty() {
            self.is_changed = true;
            self.places.drain(removed);
        }
        continues
    }

    /// Replaces or inserts an entry, at a result of [`Self::search`]. Empty bytes remove it.
    pub(super) fn set(&mut self, found: Result<usize, usize>, entry: &[u8]) {
        self.is_changed = true;
        let new = self.bytes.len()..self.bytes.len() + entry.len();
        match found {
            Ok(index) if self.places[index].len() == entry.len() => {
                return self.bytes[self.places[index].clone()].copy_from_slice(entry);
            }
            Ok(index) if entry.is_empty() => self.size -= self.places.remove(index).len(),
            Ok(index) => self.size -= std::mem::replace(&mut self.places[index], new).len(),
            Err(_) if entry.is_empty() => {}
            Err(index) => self.places.insert(index, new),
        }
        append(&mut self.bytes, entry);
        self.size += entry.len();
    }

    pub(super) fn is_too_large(&self) -> bool {
        self.size > PAGE_BYTES
    }

    /// If the page is too large, moves the entries before `index` to a new one. That ends at the new `lower` of this one.
    pub(super) fn split(&mut self, index: usize) -> Option<Self> {
        if !self.is_too_large() {
            return None;
        }
        let before = self.get(index.checked_sub(1)?)?.member;
        let first = self.get(index)?.member;
        let shared = before.iter().zip(first).take_while(|(one, other)| one == other).count();
        let lower = first[..=shared].to_vec();
        let mut later = Self { lower, is_stored: self.is_stored, ..Self::default() };
        for (index, place) in self.places.drain(index..).enumerate() {
            later.set(Err(index), &self.bytes[place]);
        }
        self.size -= later.size;
        self.is_stored = false;
        Some(std::mem::replace(self, later))
    }

    /// Returns the places at which to split the page after an insertion, one after the other.
    pub(super) fn cuts(&self, inserted: usize) -> [usize; 2] {
        let is_large = self.places.get(inserted).is_some_and(|place| place.len() > PAGE_BYTES / 2);
        if is_large || inserted == 0 || inserted + 1 == self.places.len() {
            [inserted, 1]
        } else {
            [self.places.len() / 2, 0]
        }
    }
}
