//! Reads a segment's tables from one snapshot.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::Bytes;
use millstream_base::ids::TopicIdPartition;
use redb::{OwnedAccessGuard, ReadOnlyTable, ReadTransaction, ReadableTable, TableError};

use super::piece_file::PieceFile;
use crate::LogNumber;
use crate::aborted::AbortedTransaction;
use crate::batch::IndexEntry;
use crate::error::StorageError;
use crate::piece_buffers::PieceBuffers;
use crate::places::Place;
use crate::schema::{self, ABORTED, BLOCKS, CHECKPOINT, ENTRIES, INDEX, RANGES, SEGMENT};
use crate::state::LogState;

/// A piece of the segment's batches.
#[derive(Debug, Clone)]
pub(crate) struct BlockPiece {
    pub(crate) position: u64,
    pub(crate) data: Bytes,
    /// Where it was read. `None` if redb has read it.
    pub(crate) place: Option<Place>,
}

impl BlockPiece {
    fn holds(&self, position: u64) -> bool {
        position.checked_sub(self.position).is_some_and(|at| at < self.data.len() as u64)
    }
}

/// Calls `each` with the pieces that hold `length` bytes from `position` on, and with the range of these bytes in each
/// piece. `piece_at` returns the piece that holds a position. Returns false if a piece is missing.
pub(crate) fn each_piece(
    mut position: u64,
    mut length: usize,
    mut piece_at: impl FnMut(u64) -> Result<Option<BlockPiece>, StorageError>,
    mut each: impl FnMut(BlockPiece, Range<usize>),
) -> Result<bool, StorageError> {
    while length > 0 {
        let Some(piece) = piece_at(position)? else { return Ok(false) };
        let skip = (position - piece.position) as usize;
        let take = length.min(piece.data.len() - skip);
        each(piece, skip..skip + take);
        position += take as u64;
        length -= take;
    }
    Ok(true)
}

/// Tells whether the pages of the file may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pages {
    /// The segment is sealed. A piece refers to the page from which it was read, for as long as the piece is in use.
    Kept,
    /// The segment is being written. Pieces are copies: a reference to a page would also keep all pages that later
    /// commits replace.
    Replaced,
}

/// A page that was read from the file.
struct Page(OwnedAccessGuard<&'static [u8]>);

impl AsRef<[u8]> for Page {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

/// One snapshot of a segment. It must be short-lived, because it keeps the pages that later commits replace.
pub(crate) struct SegmentReader<'a> {
    pub(crate) path: &'a Path,
    transaction: ReadTransaction,
    pub(crate) pieces: &'a PieceFile,
    pages: Pages,
    /// The piece that was read last. The next batch is often in the same piece.
    last_piece: RefCell<Option<BlockPiece>>,
}

impl<'a> SegmentReader<'a> {
    pub(crate) fn new(
        path: &'a Path,
        transaction: ReadTransaction,
        pieces: &'a PieceFile,
        pages: Pages,
    ) -> Self {
        Self { path, transaction, pieces, pages, last_piece: RefCell::default() }
    }

    /// Returns a row of the `segment` table.
    pub(crate) fn segment_row(&self, key: u8) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(table) = self.table(SEGMENT)? else { return Ok(None) };
        let row = table.get(key).map_err(StorageError::segment(self.path))?;
        Ok(row.map(|row| row.value().to_vec()))
    }

    /// Returns the piece that holds the byte at `position`, if its place in the file is known. The caller must verify
    /// the batches in it. If one is wrong, the caller must call [`forget_places`](Self::forget_places). After that,
    /// [`block_at`](Self::block_at) has the right piece.
    pub(crate) fn placed_at(&self, position: u64, buffers: &PieceBuffers) -> Option<BlockPiece> {
        if let Some(last) = self.last_piece_at(position) {
            return Some(last);
        }
        let piece = self.pieces.piece_at(position, buffers)?;
        self.last_piece.replace(Some(piece.clone()));
        Some(piece)
    }

    /// Forgets the places of all pieces. redb finds the pieces from then on, and the places are noted again.
    pub(crate) fn forget_places(&self) {
        self.pieces.places.clear();
        self.last_piece.replace(None);
    }

    /// Returns the piece that was read last, if it holds the byte at `position`.
    fn last_piece_at(&self, position: u64) -> Option<BlockPiece> {
        let last = self.last_piece.borrow().clone();
        last.filter(|last| last.holds(position))
    }

    /// Returns the piece that holds the byte at `position`.
    pub(crate) fn block_at(&self, position: u64) -> Result<Option<BlockPiece>, StorageError> {
        if let Some(last) = self.last_piece_at(position) {
            return Ok(Some(last));
        }
        let failed = StorageError::segment(self.path);
        let Some(table) = self.table(BLOCKS)? else { return Ok(None) };
        let mut range = table.range_owned(..=position).map_err(StorageError::segment(self.path))?;
        let Some(row) = range.next_back() else { return Ok(None) };
        let (start, data) = row.map_err(failed)?;
        let data = match self.pages {
            Pages::Kept => Bytes::from_owner(Page(data)),
            Pages::Replaced => Bytes::copy_from_slice(data.value()),
        };
        let piece = BlockPiece { position: start.value(), data, place: None };
        self.last_piece.replace(Some(piece.clone()));
        Ok(Some(piece).filter(|piece| piece.holds(position)))
    }

    /// Returns a copy of the bytes from `position` on. `None` if some of them are missing.
    pub(crate) fn bytes(&self, position: u64, length: usize) -> Result<Option<Vec<u8>>, StorageError> {
        let mut bytes = Vec::new();
        let copy = |piece: BlockPiece, range: Range<usize>| bytes.extend_from_slice(&piece.data[range]);
        let has_all = each_piece(position, length, |position| self.block_at(position), copy)?;
        Ok(has_all.then_some(bytes))
    }

    /// Calls `each` with the key and the value of every row, in the order of the keys.
    pub(crate) fn each_row<K: redb::Key + 'static>(
        &self,
        table: redb::TableDefinition<'_, K, &'static [u8]>,
        mut each: impl FnMut(K::SelfType<'_>, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let Some(table) = self.table(table)? else { return Ok(()) };
        for row in table.range(..).map_err(StorageError::segment(self.path))? {
            let (key, value) = row.map_err(StorageError::segment(self.path))?;
            each(key.value(), value.value())?;
        }
        Ok(())
    }

    /// Calls `each` with the number and the packed entries of each commit, ascending.
    pub(crate) fn each_commit(
        &self,
        mut each: impl FnMut(u64, &[u8]) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let Some(table) = self.table(ENTRIES)? else { return Ok(()) };
        let mut pending: Option<(u64, Vec<u8>)> = None;
        for row in table.range(..).map_err(StorageError::segment(self.path))? {
            let (key, piece) = row.map_err(StorageError::segment(self.path))?;
            let commit = schema::entries_commit(key.value());
            match &mut pending {
                Some((number, bytes)) if *number == commit => bytes.extend_from_slice(piece.value()),
                _ => {
                    if let Some((number, bytes)) = pending.replace((commit, piece.value().to_vec())) {
                        each(number, &bytes)?;
                    }
                }
            }
        }
        pending.map_or(Ok(()), |(number, bytes)| each(number, &bytes))
    }

    /// Returns the partition and the state of each log at the start of the segment.
    pub(crate) fn checkpoint(
        &self,
    ) -> Result<BTreeMap<LogNumber, (TopicIdPartition, LogState)>, StorageError> {
        let mut logs = BTreeMap::new();
        self.each_row(CHECKPOINT, |log, row| {
            let decoded = schema::decode_checkpoint(row).map_err(StorageError::row(self.path))?;
            logs.insert(LogNumber(log), decoded);
            Ok(())
        })?;
        Ok(logs)
    }

    /// Returns the ranges of a sealed segment, by log number.
    pub(crate) fn ranges(&self) -> Result<Vec<(LogNumber, schema::Range)>, StorageError> {
        let mut ranges = Vec::new();
        self.each_row(RANGES, |log, row| {
            ranges.push((LogNumber(log), schema::Range::decode(row).map_err(StorageError::row(self.path))?));
            Ok(())
        })?;
        Ok(ranges)
    }

    /// Calls `each` with a log's index entries in a sealed segment, ascending, until it returns `Break`. Starts with
    /// the chunk that may contain `from`, so the first entries may end before it.
    pub(crate) fn each_index_entry(
        &self,
        log: LogNumber,
        from: i64,
        mut each: impl FnMut(&IndexEntry) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        self.each_chunk(INDEX, log, from, |chunk| {
            let chunk = schema::decode_index_chunk(chunk).map_err(StorageError::row(self.path))?;
            for entry in &chunk {
                if each(entry)?.is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        })
    }

    /// Calls `each` with a log's aborted transactions in a sealed segment, ascending by marker, until it returns
    /// `Break`. Starts with the first marker at or after `from`.
    pub(crate) fn each_aborted(
        &self,
        log: LogNumber,
        from: i64,
        mut each: impl FnMut(&AbortedTransaction) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.each_chunk(ABORTED, log, from, |chunk| {
            let chunk = schema::decode_aborted_chunk(chunk).map_err(StorageError::row(self.path))?;
            let first = chunk.partition_point(|transaction| transaction.last_offset.0 < from);
            Ok(chunk[first..].iter().try_for_each(&mut each))
        })
    }

    /// Calls `each` with a log's rows in `table`, ascending, until it returns `Break`. Starts with the last row whose
    /// key is at most `from`.
    fn each_chunk(
        &self,
        table: redb::TableDefinition<'_, (u32, i64), &'static [u8]>,
        log: LogNumber,
        from: i64,
        mut each: impl FnMut(&[u8]) -> Result<ControlFlow<()>, StorageError>,
    ) -> Result<(), StorageError> {
        let Some(table) = self.table(table)? else { return Ok(()) };
        let failed = StorageError::segment(self.path);
        let before = table.range((log.0, i64::MIN)..=(log.0, from)).map_err(&failed)?.next_back();
        let first = before.transpose().map_err(&failed)?.map_or((log.0, i64::MIN), |(key, _)| key.value());
        for row in table.range(first..=(log.0, i64::MAX)).map_err(StorageError::segment(self.path))? {
            let (_, chunk) = row.map_err(&failed)?;
            if each(chunk.value())?.is_break() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Calls `each` with the whole index of a sealed segment: the entries of each log, some at a time, ascending.
    pub(crate) fn each_index_row(
        &self,
        mut each: impl FnMut(LogNumber, &[IndexEntry]),
    ) -> Result<(), StorageError> {
        self.each_row(INDEX, |(log, _), row| {
            each(LogNumber(log), &schema::decode_index_chunk(row).map_err(StorageError::row(self.path))?);
            Ok(())
        })
    }

    /// Opens a table. `None` if nothing was written to it, because then it doesn't exist.
    fn table<K: redb::Key + 'static, V: redb::Value + 'static>(
        &self,
        definition: redb::TableDefinition<'_, K, V>,
    ) -> Result<Option<ReadOnlyTable<K, V>>, StorageError> {
        match self.transaction.open_table(definition) {
            Ok(table) => Ok(Some(table)),
            Err(TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(StorageError::segment(self.path)(error)),
        }
    }
}
