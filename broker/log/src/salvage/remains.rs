//! The rows that can still be read from a segment's file.
//!
//! Rows come from the pages of the last commit. Only if pages are lost, the rest of the file is searched for leaves. No
//! row of a segment is ever changed or removed, so an old copy of a leaf has no outdated row.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use millstream_base::gather::Gather as _;
use millstream_base::ids::TopicIdPartition;
use redb::TableHandle;

use super::blocks::Blocks;
use crate::LogNumber;
use crate::aborted::AbortedTransaction;
use crate::batch::IndexEntry;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::pages::{PAGE_BYTES, Page, PageFile, Row, Tables, Tree, Widths};
use crate::pieces::{LEAF_OVERHEAD_BYTES, PIECE_BYTES_MAX};
use crate::schema::{self, Entry, SealRow, SegmentHeader, SegmentKind};
use crate::state::LogState;

/// The tables with packed rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Packed {
    Segment,
    Checkpoint,
    Entries,
    Index,
    Aborted,
    Ranges,
}

/// The entries of a commit, each with its position.
#[derive(PartialEq)]
pub(super) struct StoredCommit {
    pub(super) entries: Vec<(Entry, u64)>,
    pub(super) end_position: u64,
}

/// The decoded rows of a segment.
#[derive(Default)]
pub(super) struct Rows {
    pub(super) format_version: Option<u16>,
    pub(super) header: Option<SegmentHeader>,
    pub(super) seal: Option<SealRow>,
    pub(super) checkpoint: BTreeMap<LogNumber, (TopicIdPartition, LogState)>,
    pub(super) commits: BTreeMap<u64, StoredCommit>,
    pub(super) index: Vec<(LogNumber, Vec<IndexEntry>)>,
    pub(super) aborted: Vec<(LogNumber, Vec<AbortedTransaction>)>,
    pub(super) ranges: BTreeMap<LogNumber, schema::Range>,
    /// Commits with two different rows. One of these was undone after a crash.
    contradicted: BTreeSet<u64>,
}

impl Rows {
    /// Adds a row. `None` if it is not an intact row of this table.
    fn add(&mut self, table: Packed, key: &[u8], value: &[u8]) -> Option<()> {
        let log = key.first_chunk().map(|log| LogNumber(u32::from_le_bytes(*log)));
        match table {
            Packed::Segment if key == [schema::SEGMENT_SEAL] => {
                self.seal = Some(SealRow::decode(value).ok()?)
            }
            Packed::Segment => self.header = Some(SegmentHeader::decode(value).ok()?),
            Packed::Checkpoint => {
                self.checkpoint.insert(log?, schema::decode_checkpoint(value).ok()?);
            }
            Packed::Ranges => {
                self.ranges.insert(log?, schema::Range::decode(value).ok()?);
            }
            Packed::Index => self.index.push((log?, schema::decode_index_chunk(value).ok()?)),
            Packed::Aborted => self.aborted.push((log?, schema::decode_aborted_chunk(value).ok()?)),
            Packed::Entries => {
                let mut entries = Vec::new();
                let end_position =
                    schema::decode_entries(value, |entry, at| entries.push((entry, at))).ok()?;
                let commit = StoredCommit { entries, end_position };
                let number = schema::entries_commit(number_of(key)?);
                self.contradicted
                    .extend(self.commits.get(&number).filter(|known| **known != commit).map(|_| number));
                self.commits.insert(number, commit);
            }
        }
        Some(())
    }

    /// Adds the rows of stray pages to a table that lacks some.
    fn fill(&mut self, table: Packed, strays: &mut Self) {
        fn fill_map<K: Ord, V>(known: &mut BTreeMap<K, V>, strays: &mut BTreeMap<K, V>) {
            strays.append(known);
            std::mem::swap(known, strays);
        }
        match table {
            Packed::Segment => {
                self.header = self.header.take().or(strays.header.take());
                self.seal = self.seal.or(strays.seal);
            }
            Packed::Checkpoint => fill_map(&mut self.checkpoint, &mut strays.checkpoint),
            Packed::Ranges => fill_map(&mut self.ranges, &mut strays.ranges),
            Packed::Index => self.index.append(&mut strays.index),
            Packed::Aborted => self.aborted.append(&mut strays.aborted),
            Packed::Entries => {
                strays.commits.retain(|number, _| !strays.contradicted.contains(number));
                fill_map(&mut self.commits, &mut strays.commits);
            }
        }
    }
}

fn number_of(key: &[u8]) -> Option<u64> {
    key.try_into().ok().map(u64::from_le_bytes)
}

pub(super) struct Remains {
    pub(super) rows: Rows,
    pub(super) blocks: Blocks,
    /// The tables that may lack rows.
    pub(super) incomplete: BTreeSet<Packed>,
    /// True if nothing shows where the segment's batches ended.
    pub(super) lacks_end: bool,
    pub(super) is_damaged: bool,
}

/// Each table with its name and the bytes of its keys.
const TABLES: [(Packed, &str, usize); 6] = [
    (Packed::Segment, "segment", 1),
    (Packed::Checkpoint, "checkpoint", 4),
    (Packed::Ranges, "ranges", 4),
    (Packed::Entries, "entries", 8),
    (Packed::Index, "index", 12),
    (Packed::Aborted, "aborted", 12),
];

impl Remains {
    pub(super) fn read(disk: &dyn Disk, path: &Path) -> Result<Self, StorageError> {
        let (file, mut tree) = PageFile::salvage(disk, path, Tables::All)?;
        let blocks = tree.take(schema::BLOCKS.name());
        let pieces = blocks.rows.into_iter().filter_map(|row| Some((number_of(&row.key)?, row.value)));
        let mut remains = Self {
            rows: Rows::default(),
            incomplete: BTreeSet::new(),
            lacks_end: blocks.lacks_end,
            is_damaged: !file.corrections.is_empty() || !tree.bad_pages.is_empty(),
            blocks: Blocks { file, pieces: pieces.gather(), strays: BTreeMap::new() },
        };
        for (table, name, _) in TABLES {
            let found = tree.take(name);
            remains.incomplete.extend(found.lacks_rows.then_some(table));
            remains.lacks_end &= table != Packed::Entries || found.lacks_end;
            let commit = |row: &Row| number_of(&row.key).map(schema::entries_commit);
            for pieces in found.rows.chunk_by(|a, b| table == Packed::Entries && commit(a) == commit(b)) {
                let values = pieces.iter().map(|piece| remains.blocks.file.read(piece.value.clone()));
                let value = values.collect::<Result<Vec<_>, _>>()?.concat();
                if table == Packed::Segment && pieces[0].key == [schema::SEGMENT_HEADER] {
                    remains.rows.format_version = SegmentHeader::decode_format_version(&value).ok();
                }
                if remains.rows.add(table, &pieces[0].key, &value).is_none() {
                    remains.incomplete.insert(table);
                    remains.is_damaged = true;
                }
            }
        }
        if !tree.bad_pages.is_empty() {
            remains.add_strays(&tree)?;
        }
        Ok(remains)
    }

    pub(super) fn kind(&self) -> Option<SegmentKind> {
        self.rows.header.as_ref().map(|header| header.kind)
    }

    pub(super) fn is_sealed(&self) -> bool {
        self.rows.seal.is_some() || !self.rows.ranges.is_empty()
    }

    pub(super) fn has_all(&self, table: Packed) -> bool {
        !self.incomplete.contains(&table)
    }

    /// Reads the leaves to which no link leads.
    fn add_strays(&mut self, tree: &Tree) -> Result<(), StorageError> {
        let mut strays = Rows::default();
        let mut offset = PAGE_BYTES;
        while offset < self.blocks.file.length {
            let end = match tree.used_pages.range(..=offset).next_back() {
                Some((_, end)) if *end > offset => *end,
                _ => self.add_stray(offset, &mut strays)?,
            };
            offset = end.next_multiple_of(PAGE_BYTES);
        }
        for table in &self.incomplete {
            self.rows.fill(*table, &mut strays);
        }
        Ok(())
    }

    /// Reads a page if it is a leaf, and returns its end. So the records within a large piece are never taken for pages.
    fn add_stray(&mut self, offset: u64, strays: &mut Rows) -> Result<u64, StorageError> {
        let bytes = self.blocks.file.read(offset..offset + PAGE_BYTES)?;
        let page = |key| Page { bytes: &bytes, widths: Widths { key: Some(key), value: None } };
        let fits = |used: &usize| (1..=PIECE_BYTES_MAX + LEAF_OVERHEAD_BYTES).contains(used);
        let Some(used) = page(8).used().filter(fits) else { return Ok(offset + 1) };
        for (table, _, key) in TABLES {
            // Only with the right width of keys does the first value have a valid checksum.
            let mut is_of_table = false;
            for row in page(key).rows(offset).unwrap_or_default() {
                is_of_table |= strays.add(table, &row.key, &self.blocks.file.read(row.value)?).is_some();
                if !is_of_table {
                    break;
                }
            }
            if is_of_table {
                return Ok(offset + used as u64);
            }
        }
        let mut end = offset + 1;
        for row in page(8).rows(offset).unwrap_or_default() {
            if let Some(position) = number_of(&row.key) {
                end = row.value.end;
                self.blocks.strays.entry(position).or_default().push(row.value);
            }
        }
        Ok(end)
    }
}
