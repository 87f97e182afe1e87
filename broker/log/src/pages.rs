//! Reads a redb file without redb, and verifies the checksums of its pages.
//!
//! redb verifies its checksums only after a crash, and then refuses the whole file for one bad page. At other times, a
//! wrong byte in a key or a count silently hides rows. This reader checks chosen tables, and continues after a bad page.
//! For a salvage it also corrects one wrong byte in a page: it tries values until the 128-bit checksum holds.

mod layout;

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use redb::TableHandle;

use self::layout::{
    FLAG_OPEN, FLAG_SECOND_SLOT, FLAG_TWO_PHASES, FLAGS_AT, HEADER_BYTES, HEADER_CONSTANTS, Link, SLOTS, Slot,
};
pub(crate) use self::layout::{PAGE_BYTES, Page, Row, Widths};
use super::disk::{Access, Disk, DiskFile};
use super::error::StorageError;
use super::schema::BLOCKS;

/// Most bytes that are hashed to correct one file: some seconds of work, and enough for 32 pages of 4 KiB.
const SEARCH_BYTES_MAX: u64 = 1 << 37;
/// The first bytes of a page, which are searched even if the page claims to be shorter.
const SEARCHED_BYTES_MIN: usize = 16;
const DEPTH_MAX: usize = 32;

/// The tables that are read.
#[derive(Debug, Clone, Copy)]
pub enum Tables<'a> {
    All,
    /// All but the record batches, which have checksums of their own.
    WithoutBlocks,
    Named(&'a [&'a str]),
}

impl Tables<'_> {
    fn contains(self, name: &str) -> bool {
        match self {
            Self::All => true,
            Self::WithoutBlocks => name != BLOCKS.name(),
            Self::Named(names) => names.contains(&name),
        }
    }
}

/// Verifies the pages of a file that nobody writes. Skips a file whose last commit a crash may have torn: redb
/// verifies all of such a file when it opens it.
pub fn check(disk: &dyn Disk, path: &Path, tables: Tables<'_>) -> Result<(), StorageError> {
    let mut file = PageFile::open(disk, path, false)?;
    let damaged = |offset: u64| StorageError::Damaged {
        path: path.to_owned(),
        message: format!("the page at byte {offset} is not what was written"),
    };
    let header = file.header()?;
    if !file.corrections.is_empty() {
        return Err(damaged(0));
    }
    if header.may_be_torn() {
        return Ok(());
    }
    let slot = header.slots[usize::from(header.flags & FLAG_SECOND_SLOT)].as_ref();
    let tree = file.tree(slot, tables)?;
    tree.bad_pages.first().map_or(Ok(()), |offset| Err(damaged(*offset)))
}

/// Returns the values of a table that can still be read, by key. Doesn't change the file.
pub fn readable_values(disk: &dyn Disk, path: &Path, table: &str) -> Result<Vec<Vec<u8>>, StorageError> {
    let (file, mut tree) = PageFile::salvage(disk, path, Tables::Named(&[table]))?;
    tree.take(table).rows.into_iter().map(|row| file.read(row.value)).collect()
}

/// Changes one of the first `searched` bytes so that `is_right` holds, and returns its index. Begins with flipped bits
/// and inverted bytes. Each attempt takes one of `attempts`.
pub(crate) fn correct_byte(
    bytes: &mut [u8],
    searched: usize,
    attempts: &mut u64,
    is_right: impl Fn(&[u8]) -> bool,
) -> Option<usize> {
    let mut masks: Vec<u8> = (1..=u8::MAX).collect();
    masks.sort_by_key(|mask| mask.count_ones() % 8);
    for mask in masks {
        for at in 0..searched.min(bytes.len()) {
            *attempts = attempts.checked_sub(1)?;
            bytes[at] ^= mask;
            if is_right(bytes) {
                return Some(at);
            }
            bytes[at] ^= mask;
        }
    }
    None
}

struct Header {
    flags: u8,
    slots: [Option<Slot>; 2],
}

impl Header {
    fn may_be_torn(&self) -> bool {
        self.flags & (FLAG_OPEN | FLAG_TWO_PHASES) == FLAG_OPEN
    }
}

/// The rows of a table that were found.
#[derive(Debug, Default)]
pub(crate) struct Table {
    pub(crate) rows: Vec<Row>,
    pub(crate) lacks_rows: bool,
    /// True if the last rows are among the missing ones.
    pub(crate) lacks_end: bool,
}

/// The tables of one commit.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    tables: BTreeMap<String, Table>,
    lacks_tables: bool,
    /// The offsets of the pages whose checksum is wrong, and that were not corrected.
    pub(crate) bad_pages: Vec<u64>,
    /// The start and the end of each page that was used.
    pub(crate) used_pages: BTreeMap<u64, u64>,
}

impl Tree {
    pub(crate) fn take(&mut self, name: &str) -> Table {
        let absent = Table { rows: Vec::new(), lacks_rows: self.lacks_tables, lacks_end: self.lacks_tables };
        self.tables.remove(name).unwrap_or(absent)
    }

    fn lacks_rows(&self) -> bool {
        self.lacks_tables || self.tables.values().any(|table| table.lacks_rows)
    }
}

/// A file, as it is after its corrections.
pub(crate) struct PageFile {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    pub(crate) length: u64,
    /// The right bytes, by offset.
    pub(crate) corrections: BTreeMap<u64, u8>,
    /// True if pages are corrected, and unreadable ones count as zeros.
    is_salvage: bool,
    search_bytes: u64,
}

impl PageFile {
    fn open(disk: &dyn Disk, path: &Path, is_salvage: bool) -> Result<Self, StorageError> {
        let file = disk.open(path, Access::Read).map_err(StorageError::io("open", path))?;
        let length = file.len().map_err(io::Error::from).map_err(StorageError::io("measure", path))?;
        let search_bytes = if is_salvage { SEARCH_BYTES_MAX } else { 0 };
        Ok(Self {
            path: path.to_owned(),
            file,
            length,
            corrections: BTreeMap::new(),
            is_salvage,
            search_bytes,
        })
    }

    /// Reads as much as possible of the last commit. If only the one before it is whole, reads that one: a crash has
    /// torn the last commit, or it was the empty one of a close.
    pub(crate) fn salvage(
        disk: &dyn Disk,
        path: &Path,
        tables: Tables<'_>,
    ) -> Result<(Self, Tree), StorageError> {
        let mut file = Self::open(disk, path, true)?;
        let mut header = file.header()?;
        header.slots.sort_by_key(|slot| slot.as_ref().map(|slot| slot.transaction));
        let [older, newer] = &header.slots;
        let mut tree = file.tree(newer.as_ref(), tables)?;
        if tree.lacks_rows() {
            let before = file.tree(older.as_ref(), tables)?;
            if !before.lacks_rows() {
                tree = before;
            }
        }
        Ok((file, tree))
    }

    /// Reads a part of the file. The result is shorter if the file ends in that part.
    pub(crate) fn read(&self, range: Range<u64>) -> Result<Vec<u8>, StorageError> {
        let start = range.start;
        let mut bytes = vec![0; range.end.min(self.length).saturating_sub(start) as usize];
        let end = start + bytes.len() as u64;
        if start < end && self.file.read(start, &mut bytes).is_err() {
            let mut at = start;
            while at < end {
                let next = (at + 1).next_multiple_of(PAGE_BYTES).min(end);
                let part = &mut bytes[(at - start) as usize..(next - start) as usize];
                let read = self.file.read(at, part).map_err(io::Error::from);
                match read.map_err(StorageError::io("read", &self.path)) {
                    Err(error) if self.is_salvage && error.is_loss() => part.fill(0),
                    read => read?,
                }
                at = next;
            }
        }
        for (at, byte) in self.corrections.range(start..end) {
            bytes[(at - start) as usize] = *byte;
        }
        Ok(bytes)
    }

    fn header(&mut self) -> Result<Header, StorageError> {
        let mut bytes = self.read(0..HEADER_BYTES)?;
        bytes.resize(HEADER_BYTES as usize, 0);
        for (start, constant) in HEADER_CONSTANTS {
            let wrong = (start..).zip(constant).filter(|(at, byte)| bytes[*at] != **byte);
            self.corrections.extend(wrong.map(|(at, byte)| (at as u64, *byte)));
        }
        let slots = SLOTS.map(|range| {
            let slot = &mut bytes[range.clone()];
            self.verify(range.start as u64, slot, range.len(), |slot| Slot::read(slot).is_some());
            Slot::read(slot)
        });
        Ok(Header { flags: bytes[FLAGS_AT], slots })
    }

    /// Returns true if the bytes at `offset` are right, or were corrected.
    fn verify(
        &mut self,
        offset: u64,
        bytes: &mut [u8],
        searched: usize,
        is_right: impl Fn(&[u8]) -> bool,
    ) -> bool {
        if is_right(bytes) {
            return true;
        }
        let cost = bytes.len().max(1) as u64;
        let mut attempts = self.search_bytes / cost;
        let corrected = correct_byte(bytes, searched, &mut attempts, is_right);
        self.search_bytes = attempts * cost;
        self.corrections.extend(corrected.map(|at| (offset + at as u64, bytes[at])));
        corrected.is_some()
    }

    fn tree(&mut self, slot: Option<&Slot>, tables: Tables<'_>) -> Result<Tree, StorageError> {
        let Some(slot) = slot else {
            return Ok(Tree { lacks_tables: true, bad_pages: vec![0], ..Tree::default() });
        };
        let mut tree = Tree::default();
        let system_tables = slot.system_tables.as_ref().filter(|_| !matches!(tables, Tables::Named(_)));
        for (list, is_ours) in [(slot.tables.as_ref(), true), (system_tables, false)] {
            let Some(list) = list else { continue };
            let list = self.table(&mut tree, list.clone(), Widths::default(), false)?;
            tree.lacks_tables |= is_ours && list.lacks_rows;
            for row in list.rows {
                let name = String::from_utf8_lossy(&row.key).into_owned();
                if tables.contains(&name)
                    && let Some((root, widths)) = layout::table_root(&self.read(row.value)?)
                {
                    let table = self.table(&mut tree, root, widths, name == BLOCKS.name())?;
                    tree.tables.extend(is_ours.then_some((name, table)));
                }
            }
        }
        Ok(tree)
    }

    /// Reads a table. With `has_batches`, a bad leaf still gives its rows: each batch has its own checksum.
    fn table(
        &mut self,
        tree: &mut Tree,
        root: Link,
        widths: Widths,
        has_batches: bool,
    ) -> Result<Table, StorageError> {
        let mut table = Table::default();
        let mut pending = vec![(root, 0)];
        while let Some((link, depth)) = pending.pop() {
            let offset = link.page.start;
            let mut bytes = self.read(link.page.clone())?;
            let searched = searched_bytes(Page { bytes: &bytes, widths }, has_batches);
            let is_right = |bytes: &[u8]| Page { bytes, widths }.checksum() == Some(link.checksum);
            let is_intact = depth < DEPTH_MAX
                && !tree.used_pages.contains_key(&offset)
                && self.verify(offset, &mut bytes, searched, is_right);
            tree.bad_pages.extend((!is_intact).then_some(offset));
            let page = Page { bytes: &bytes, widths };
            if let Some(children) = page.children().filter(|_| is_intact) {
                pending.extend(children.into_iter().rev().map(|child| (child, depth + 1)));
            } else if let Some(rows) = page.rows(offset).filter(|_| is_intact || has_batches) {
                table.rows.extend(rows);
            } else {
                table.lacks_rows = true;
                table.lacks_end = pending.is_empty();
                continue;
            }
            tree.used_pages.insert(offset, link.page.end);
        }
        Ok(table)
    }
}

/// Returns the number of a page's first bytes among which a wrong one is searched.
fn searched_bytes(page: Page<'_>, has_batches: bool) -> usize {
    let claimed = match page.values_start() {
        Some(start) if has_batches => start,
        // The wrong byte may be in the end of the last value.
        start => start.max(page.used()).unwrap_or(0),
    };
    claimed.max(SEARCHED_BYTES_MIN)
}
