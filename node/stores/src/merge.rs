//! Merges sorted changes into the blocks of a store.
//!
//! Neighbouring blocks that change are joined and cut again, so that they fill their pages. A write costs one operation of
//! redb for each block, however many of its keys change.

use std::iter::Peekable;
use std::ops::Range;

use millstream_runtime::state::{StoreChange, StoreSize};
use redb::{Error, Table};

use super::block::{Block, Copied, Entries, Found};

/// redb gives a value a page whose size is a power of two. The larger ones are for entries that fill small ones badly.
const PAGES: [usize; 3] = [4096, 8192, 16384];
const PAGE_BYTES_MIN: usize = PAGES[0];
const PAGE_BYTES_MAX: usize = PAGES[PAGES.len() - 1];
/// The bytes of a page that redb needs besides one key and its value.
const PAGE_OVERHEAD_BYTES: usize = 12;
/// A block that fills this much of a page is not given a larger one.
const FULL_PERCENT: usize = 90;
/// A smaller block is joined with the next one.
const BLOCK_BYTES_MIN: usize = PAGE_BYTES_MIN / 4;
/// A write gets large pages if it changes one of this many keys. Otherwise it would write a large page for each key.
const DENSE_KEYS: u64 = 16;
/// The entries that are gathered before blocks are cut from them.
const GATHERED_BYTES_MAX: usize = 16 * PAGE_BYTES_MAX;

/// See the module's documentation.
pub(crate) struct Merge<'a, 'txn> {
    blocks: &'a mut Table<'txn, &'static [u8], &'static [u8]>,
    size: &'a mut StoreSize,
    pages: &'static [usize],
    /// The entries of neighbouring blocks that are not written yet.
    gathered: Entries,
    /// Their range. The end is empty if there is none, or if no block is gathered.
    range: Range<Vec<u8>>,
}

impl<'a, 'txn> Merge<'a, 'txn> {
    /// Prepares a write of this many changes. `size` follows them.
    pub(crate) fn new(
        blocks: &'a mut Table<'txn, &'static [u8], &'static [u8]>,
        size: &'a mut StoreSize,
        changes: usize,
    ) -> Self {
        let pages = if changes as u64 * DENSE_KEYS >= size.keys { &PAGES[..] } else { &PAGES[..1] };
        Self { blocks, size, pages, gathered: Entries::default(), range: Range::default() }
    }

    /// Writes changes until there are none, or until blocks with `replaced_bytes_max` are replaced.
    pub(crate) fn run<'c>(
        mut self,
        changes: &mut Peekable<impl Iterator<Item = StoreChange<'c>>>,
        replaced_bytes_max: u64,
    ) -> Result<(), Error> {
        let mut replaced_bytes = 0;
        while replaced_bytes < replaced_bytes_max {
            let (key, (start, sealed)) = match (self.filler()?, changes.peek()) {
                (Some(filler), _) => (self.range.end.as_slice(), filler),
                (None, Some((key, _))) => (*key, Found::search(&*self.blocks, key)?.to_vecs()),
                (None, None) => break,
            };
            let old = Block::verify(&start, &sealed, key)?;
            if replaced_bytes > 0 && self.range.end == start {
                self.blocks.remove(old.start)?;
            } else {
                if replaced_bytes > 0 {
                    self.write_all()?;
                }
                self.range.start.clone_from(&start);
            }
            old.end.clone_into(&mut self.range.end);
            self.merge(&old, changes)?;
            replaced_bytes += sealed.len() as u64;
        }
        if replaced_bytes > 0 { self.write_all() } else { Ok(()) }
    }

    /// Returns the next block, if the gathered entries are so few that they should join it.
    fn filler(&self) -> Result<Option<Copied>, Error> {
        if self.range.end.is_empty() || self.gathered_bytes() >= BLOCK_BYTES_MIN {
            return Ok(None);
        }
        let next = Found::search(&*self.blocks, &self.range.end)?.to_vecs();
        Ok(Some(next).filter(|(_, sealed)| self.gathered.len() == 0 || sealed.len() <= PAGE_BYTES_MAX))
    }

    fn gathered_bytes(&self) -> usize {
        self.gathered.encoded_bytes(0..self.gathered.len())
    }

    /// Gathers the entries of a block, with the changes of its range.
    fn merge<'c>(
        &mut self,
        old: &Block<'_>,
        changes: &mut Peekable<impl Iterator<Item = StoreChange<'c>>>,
    ) -> Result<(), Error> {
        let mut next = 0;
        while let Some((key, value)) = changes.next_if(|(key, _)| old.covers(key)) {
            let found = old.find(key);
            let (Ok(index) | Err(index)) = found;
            self.gathered.extend(old, next..index);
            next = index + usize::from(found.is_ok());
            if found.is_ok() {
                self.size.keys -= 1;
                self.size.bytes -= (key.len() + old.entry(index).1.len()) as u64;
            }
            if let Some(value) = value {
                self.size.keys += 1;
                self.size.bytes += (key.len() + value.len()) as u64;
                self.gathered.push(key, value);
            }
            if self.gathered_bytes() > GATHERED_BYTES_MAX {
                self.write_first(PAGE_BYTES_MAX)?;
            }
        }
        self.gathered.extend(old, next..old.len());
        Ok(())
    }

    fn write_all(&mut self) -> Result<(), Error> {
        self.write_first(0)?;
        let (count, end) = (self.gathered.len(), std::mem::take(&mut self.range.end));
        self.write(0..count, end)?;
        self.gathered.remove_first(count);
        Ok(())
    }

    /// Writes blocks while more than `kept_bytes` are gathered. Keeps the last block, whose end may still change.
    fn write_first(&mut self, kept_bytes: usize) -> Result<(), Error> {
        let (mut first, count) = (0, self.gathered.len());
        while self.gathered.encoded_bytes(first..count) > kept_bytes {
            let cut = self.cut(first);
            if cut >= count {
                break;
            }
            self.write(first..cut, self.end_before(cut).to_vec())?;
            first = cut;
        }
        self.gathered.remove_first(first);
        Ok(())
    }

    fn write(&mut self, entries: Range<usize>, end: Vec<u8>) -> Result<(), Error> {
        let sealed = self.gathered.encode(entries, &self.range.start, &end);
        self.blocks.insert(self.range.start.as_slice(), sealed.as_slice())?;
        self.range.start = end;
        Ok(())
    }

    /// Returns the index behind the last entry of the block that begins with `first`.
    fn cut(&self, first: usize) -> usize {
        let (count, mut best) = (self.gathered.len(), (0, first + 1));
        if first == count {
            return count;
        }
        // Two halves have room for the next keys. A full block and a small one would soon be three.
        let rest_bytes = self.page_bytes(first..count);
        if (PAGE_BYTES_MIN + 1..PAGE_BYTES_MIN * 3 / 2).contains(&rest_bytes) {
            return self.fitting(first, rest_bytes / 2).max(first + 1);
        }
        for &page in self.pages {
            let cut = self.fitting(first, page);
            let percent = if cut > first { self.gathered.encoded_bytes(first..cut) * 100 / page } else { 0 };
            if percent > best.0 {
                best = (percent, cut);
            }
            if percent >= FULL_PERCENT {
                break;
            }
        }
        best.1
    }

    /// Returns the index behind the entries from `first` on that fit into this many bytes.
    fn fitting(&self, first: usize, bytes: usize) -> usize {
        let (mut fits, mut too_many) = (first, self.gathered.len() + 1);
        while fits + 1 < too_many {
            let middle = fits.midpoint(too_many);
            if self.page_bytes(first..middle) <= bytes { fits = middle } else { too_many = middle }
        }
        fits
    }

    /// Returns the bytes of a page that the next block needs with these entries. There is at least one.
    fn page_bytes(&self, entries: Range<usize>) -> usize {
        let range_bytes = self.range.start.len() + self.end_before(entries.end).len();
        PAGE_OVERHEAD_BYTES + range_bytes + self.gathered.encoded_bytes(entries)
    }

    /// Returns the shortest end of a block whose last entry is the one before this index.
    fn end_before(&self, index: usize) -> &[u8] {
        if index == self.gathered.len() {
            return &self.range.end;
        }
        let (last, next) = (self.gathered.key(index - 1), self.gathered.key(index));
        let common = last.iter().zip(next).take_while(|(last, next)| last == next).count();
        &next[..=common]
    }
}
