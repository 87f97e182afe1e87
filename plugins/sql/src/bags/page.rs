//! Sorted entries in one value of the state. They are read and changed in their stored form.

use std::ops::Range;

use millstream_sql_program::wire::{read_bytes, write_bytes};
use millstream_sql_value::{read_int, write_int};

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

    pub(super) fn get(&self, index: usize) -> Option<Entry<'_>> {
        Entry::read(&mut &self.bytes[self.places.get(index)?.clone()])
    }

    /// Returns the index of a member, or else the one that it would get.
    pub(super) fn search(&self, member: &[u8]) -> Result<usize, usize> {
        let compare = |place: &Range<usize>| {
            rows::compare(read_bytes(&mut &self.bytes[place.clone()]).unwrap_or_default(), member)
        };
        // Most members are times or sequence numbers.
        if self.places.last().is_none_or(|last| compare(last).is_lt()) {
            return Err(self.places.len());
        }
        self.places.binary_search_by(compare)
    }

    /// Replaces or inserts an entry, at a result of [`Self::search`]. Empty bytes remove it.
    pub(super) fn set(&mut self, found: Result<usize, usize>, entry: &[u8]) {
        self.is_changed = true;
        let (Ok(index) | Err(index)) = found;
        if found.is_ok() {
            let old = self.places[index].clone();
            if old.len() == entry.len() {
                return self.bytes[old].copy_from_slice(entry);
            }
            self.size -= self.places.remove(index).len();
        }
        if !entry.is_empty() {
            self.places.insert(index, self.bytes.len()..self.bytes.len() + entry.len());
            self.bytes.extend_from_slice(entry);
            self.size += entry.len();
        }
    }

    /// If the page is too large, moves the entries before `index` to a new one. That ends at the new `lower` of this one.
    pub(super) fn split(&mut self, index: usize) -> Option<Self> {
        if self.size <= PAGE_BYTES {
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
