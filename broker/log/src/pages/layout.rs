//! The bytes of redb's file format 3. Pure: any input gives a value or `None`.

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_128;

pub(crate) const PAGE_BYTES: u64 = 4096;
const REGION_PAGES: u64 = 1 << 20;

/// The parts of the header that all our files share, by offset: the magic number, and the sizes of pages and regions.
pub(super) const HEADER_CONSTANTS: [(usize, &[u8]); 2] =
    [(0, b"redb\x1a\n\xa9\r\n"), (12, &[0, 16, 0, 0, 0, 0, 0, 0, 0, 0, 16, 0])];
pub(super) const HEADER_BYTES: u64 = 320;
/// The header has a slot for each of the last two commits.
pub(super) const SLOTS: [Range<usize>; 2] = [64..192, 192..320];
pub(super) const FLAGS_AT: usize = 9;
pub(super) const FLAG_SECOND_SLOT: u8 = 1;
pub(super) const FLAG_OPEN: u8 = 2;
pub(super) const FLAG_TWO_PHASES: u8 = 4;

const LEAF: u8 = 1;
const BRANCH: u8 = 2;

fn field<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk().copied()
}

fn length(bytes: &[u8], at: usize) -> Option<usize> {
    field(bytes, at).map(|field| u32::from_le_bytes(field) as usize)
}

/// A page's part of the file, and the checksum that its parent has of it.
#[derive(Debug, Clone)]
pub(super) struct Link {
    pub(super) page: Range<u64>,
    pub(super) checksum: u128,
}

impl Link {
    fn read(bytes: &[u8], number_at: usize, checksum_at: usize) -> Option<Self> {
        let number = u64::from_le_bytes(field(bytes, number_at)?);
        let order = number >> 59;
        let index = number & ((REGION_PAGES - 1) >> order);
        let region = (number >> 20) % REGION_PAGES;
        let start = (1 + region * REGION_PAGES + (index << order)) * PAGE_BYTES;
        let checksum = u128::from_le_bytes(field(bytes, checksum_at)?);
        Some(Self { page: start..start + (PAGE_BYTES << order), checksum })
    }

    /// Reads the root of a tree. `None` if the tree is empty.
    fn root(bytes: &[u8], flag_at: usize, at: usize) -> Option<Self> {
        Self::read(bytes, at, at + 8).filter(|_| bytes.get(flag_at) != Some(&0))
    }
}

/// A commit in the header.
#[derive(Debug, Clone)]
pub(super) struct Slot {
    pub(super) transaction: u64,
    /// The list of our tables.
    pub(super) tables: Option<Link>,
    /// The list of redb's own tables, which say which pages are free.
    pub(super) system_tables: Option<Link>,
}

impl Slot {
    /// Returns `None` if the checksum is wrong.
    pub(super) fn read(bytes: &[u8]) -> Option<Self> {
        let (body, checksum) = bytes.split_last_chunk()?;
        let transaction = u64::from_le_bytes(field(body, 104)?);
        (xxh3_128(body) == u128::from_le_bytes(*checksum)).then(|| Self {
            transaction,
            tables: Link::root(body, 1, 8),
            system_tables: Link::root(body, 2, 40),
        })
    }
}

/// The bytes of each key and each value of a table. `None` if they vary.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Widths {
    pub(crate) key: Option<usize>,
    pub(crate) value: Option<usize>,
}

/// Reads a value in a list of tables. `None` if the table is empty.
pub(super) fn table_root(definition: &[u8]) -> Option<(Link, Widths)> {
    let width = |at: usize| length(definition, at + 1).filter(|_| definition.get(at) != Some(&0));
    Some((Link::root(definition, 9, 10)?, Widths { key: width(42), value: width(47) }))
}

/// A leaf or a branch.
#[derive(Clone, Copy)]
pub(crate) struct Page<'a> {
    pub(crate) bytes: &'a [u8],
    pub(crate) widths: Widths,
}

impl Page<'_> {
    fn keys(self, kind: u8) -> Option<usize> {
        let [found, _, low, high] = field(self.bytes, 0)?;
        Some(usize::from(u16::from_le_bytes([low, high]))).filter(|keys| found == kind && *keys > 0)
    }

    /// Returns the end of the first `count` fields of a leaf: all keys, and then all values.
    fn fields_end(self, keys: usize, count: usize) -> Option<usize> {
        let value_ends = 4 + if self.widths.key.is_none() { 4 * keys } else { 0 };
        let start = value_ends + if self.widths.value.is_none() { 4 * keys } else { 0 };
        match (count.saturating_sub(keys), self.widths.key, self.widths.value) {
            _ if count == 0 => Some(start),
            (0, Some(width), _) => Some(start + width * count),
            (0, None, _) => length(self.bytes, 4 * count),
            (values, _, Some(width)) => Some(self.fields_end(keys, keys)? + width * values),
            (values, _, None) => length(self.bytes, value_ends + 4 * (values - 1)),
        }
    }

    /// Returns the start of a leaf's first value.
    pub(super) fn values_start(self) -> Option<usize> {
        self.keys(LEAF).and_then(|keys| self.fields_end(keys, keys))
    }

    /// Returns the number of bytes that the page claims to use.
    pub(crate) fn used(self) -> Option<usize> {
        if let Some(keys) = self.keys(LEAF) {
            return self.fields_end(keys, 2 * keys);
        }
        let keys = self.keys(BRANCH)?;
        let links_end = 8 + 24 * (keys + 1);
        match self.widths.key {
            Some(width) => Some(links_end + width * keys),
            None => length(self.bytes, links_end + 4 * (keys - 1)),
        }
    }

    pub(super) fn checksum(self) -> Option<u128> {
        self.bytes.get(..self.used()?).map(xxh3_128)
    }

    pub(super) fn children(self) -> Option<Vec<Link>> {
        let count = self.keys(BRANCH)? + 1;
        (0..count).map(|at| Link::read(self.bytes, 8 + 16 * count + 8 * at, 8 + 16 * at)).collect()
    }

    /// Returns the rows of a leaf that lies at `offset` of the file. Values may end beyond `bytes`.
    pub(crate) fn rows(self, offset: u64) -> Option<Vec<Row>> {
        let keys = self.keys(LEAF)?;
        let range = |at| {
            let range = self.fields_end(keys, at)?..self.fields_end(keys, at + 1)?;
            (range.start <= range.end).then_some(range)
        };
        let row = |at| {
            let key = self.bytes.get(range(at)?)?.to_vec();
            let value = range(keys + at)?;
            Some(Row { key, value: offset + value.start as u64..offset + value.end as u64 })
        };
        (0..keys).map(row).collect()
    }
}

/// A key, and the part of the file that has its value.
#[derive(Debug, Clone)]
pub(crate) struct Row {
    pub(crate) key: Vec<u8>,
    pub(crate) value: Range<u64>,
}
