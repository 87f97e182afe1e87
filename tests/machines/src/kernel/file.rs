//! The bytes of a file: what reads see, what the disk has, and the changes between the two.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::SmallRng;

pub(crate) const PAGE_BYTES: usize = 4096;
/// A disk writes this many bytes as a whole.
const SECTOR_BYTES: u64 = 512;

/// The bytes of a file. Clones share their pages.
#[derive(Clone, Default)]
pub struct Content {
    /// A page that is missing has zeros.
    pages: BTreeMap<u64, Arc<[u8; PAGE_BYTES]>>,
    length: u64,
}

#[derive(Default)]
pub(crate) struct File {
    /// The page cache.
    pub(crate) cached: Content,
    synced: Content,
    /// Each with its number.
    unsynced: VecDeque<(u64, Change)>,
    pub(crate) changes_made: u64,
    pub(crate) written_at: Duration,
}

#[derive(Hash)]
pub(crate) enum Change {
    Write { offset: u64, bytes: Vec<u8> },
    Resize(u64),
}

/// Splits a range at each multiple of `unit`. Returns the offset of each part, and its place in the range.
fn parts(offset: u64, length: usize, unit: u64) -> impl Iterator<Item = (u64, std::ops::Range<usize>)> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let (at, start) = (offset + done as u64, done);
        done = length.min(done + (unit - at % unit) as usize);
        (start < length).then_some((at, start..done))
    })
}

impl Content {
    pub fn new(bytes: &[u8]) -> Self {
        let mut content = Self::default();
        content.write(0, bytes);
        content
    }

    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = vec![0; self.length as usize];
        self.read(0, &mut bytes);
        bytes
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns the space that it takes.
    pub(crate) fn stored_bytes(&self) -> u64 {
        (self.pages.len() * PAGE_BYTES) as u64
    }

    /// Returns the further space that a write would take.
    pub(crate) fn growth(&self, offset: u64, length: usize) -> u64 {
        let pages = parts(offset, length, PAGE_BYTES as u64).map(|(at, _)| at / PAGE_BYTES as u64);
        (pages.filter(|page| !self.pages.contains_key(page)).count() * PAGE_BYTES) as u64
    }

    pub(crate) fn read(&self, offset: u64, buffer: &mut [u8]) -> usize {
        let length = buffer.len().min(self.length.saturating_sub(offset) as usize);
        for (at, part) in parts(offset, length, PAGE_BYTES as u64) {
            let (start, part) = (at as usize % PAGE_BYTES, &mut buffer[part]);
            match self.pages.get(&(at / PAGE_BYTES as u64)) {
                Some(page) => part.copy_from_slice(&page[start..start + part.len()]),
                None => part.fill(0),
            }
        }
        length
    }

    fn write(&mut self, offset: u64, bytes: &[u8]) {
        for (at, part) in parts(offset, bytes.len(), PAGE_BYTES as u64) {
            let page = self.pages.entry(at / PAGE_BYTES as u64).or_insert_with(|| Arc::new([0; PAGE_BYTES]));
            Arc::make_mut(page)[at as usize % PAGE_BYTES..][..part.len()]
                .copy_from_slice(&bytes[part.clone()]);
            self.length = self.length.max(offset + part.end as u64);
        }
    }

    fn apply(&mut self, change: &Change) {
        match *change {
            Change::Write { offset, ref bytes } => self.write(offset, bytes),
            Change::Resize(length) => {
                self.pages.split_off(&length.div_ceil(PAGE_BYTES as u64));
                if let Some(last) = self.pages.get_mut(&(length / PAGE_BYTES as u64)) {
                    Arc::make_mut(last)[length as usize % PAGE_BYTES..].fill(0);
                }
                self.length = length;
            }
        }
    }
}

impl File {
    pub(crate) fn with(content: Content) -> Self {
        Self { cached: content.clone(), synced: content, ..Self::default() }
    }

    pub(crate) fn change(&mut self, change: Change) {
        self.cached.apply(&change);
        self.changes_made += 1;
        self.unsynced.push_back((self.changes_made, change));
    }

    /// Ends a sync that began after so many changes. As in Linux, no later sync makes up for one that fails.
    pub(crate) fn end_sync(&mut self, changes: u64, has_failed: bool) {
        while let Some((_, change)) = self.unsynced.pop_front_if(|(number, _)| *number <= changes) {
            if !has_failed || matches!(change, Change::Resize(_)) {
                self.synced.apply(&change);
            }
        }
    }

    /// Forgets the pages that a failed sync has left in the cache.
    pub(crate) fn drop_cache(&mut self) {
        self.cached = self.synced.clone();
        self.unsynced.iter().for_each(|(_, change)| self.cached.apply(change));
    }

    /// Keeps the first changes, but perhaps only some of their sectors. Returns the kind of loss.
    pub(crate) fn lose_power(&mut self, random: &mut SmallRng) -> Option<&'static str> {
        let all = std::mem::take(&mut self.unsynced);
        let kept = if random.random() { all.len() } else { random.random_range(0..=all.len()) };
        let sector_chance = [1.0, 0.9, 0.5][random.random_range(0..3)];
        let mut loss = (kept < all.len()).then_some("disk: lost write");
        for (_, change) in all.iter().take(kept) {
            let Change::Write { offset, bytes } = change else {
                self.synced.apply(change);
                continue;
            };
            for (at, part) in parts(*offset, bytes.len(), SECTOR_BYTES) {
                match random.random_bool(sector_chance) {
                    true => self.synced.write(at, &bytes[part]),
                    false => loss = Some("disk: torn write"),
                }
            }
        }
        self.drop_cache();
        loss
    }

    /// Inverts a byte that is not zero, as a failing disk can. Returns false if there is none.
    pub(crate) fn damage(&mut self, random: &mut SmallRng) -> bool {
        let chosen = random.random_range(0..self.synced.pages.len().max(1));
        let Some(page) = self.synced.pages.values_mut().nth(chosen) else { return false };
        let places = Vec::from_iter((0..PAGE_BYTES).filter(|at| page[*at] != 0));
        let Some(&at) = places.get(random.random_range(0..places.len().max(1))) else { return false };
        Arc::make_mut(page)[at] ^= u8::MAX;
        self.drop_cache();
        true
    }
}
