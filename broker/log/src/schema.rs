//! The format of a segment: its tables, their keys, and the packed rows in them.
//!
//! `docs/internals/format.md` describes every byte. A change of layout raises a row's version, or
//! [`FORMAT_VERSION`] when an older release could misread the file.

mod aborted;
mod checkpoint;
mod entries;
mod header;
mod index;
mod packed;

use redb::TableDefinition;

pub(crate) use aborted::{ABORTED_CHUNK_TRANSACTIONS, decode_aborted_chunk, encode_aborted_chunk};
pub(crate) use checkpoint::{decode_checkpoint, encode_checkpoint};
pub(crate) use entries::{EntriesEncoder, Entry, decode_entries};
pub use header::SegmentKind;
pub(crate) use header::{SealRow, SegmentHeader};
pub(crate) use index::{INDEX_CHUNK_ENTRIES, Range, decode_index_chunk, encode_index_chunk};
pub use packed::MalformedRow;

/// Version of the segment format that this release writes, and the newest that it reads.
pub const FORMAT_VERSION: u16 = 3;

/// The first version with transactions.
pub(crate) const TRANSACTIONS_VERSION: u16 = 3;

/// Rows about the segment: [`SEGMENT_HEADER`] from its first commit, [`SEGMENT_SEAL`] from its last.
pub(crate) const SEGMENT: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("segment");
pub(crate) const SEGMENT_HEADER: u8 = 0;
pub(crate) const SEGMENT_SEAL: u8 = 1;

/// Position of the piece's first byte -> the piece: record batches end to end.
pub(crate) const BLOCKS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("blocks");

/// [`entries_key`] -> a piece of the commit's packed entries.
pub(crate) const ENTRIES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("entries");

/// Log number -> the log's state when the segment was opened.
pub(crate) const CHECKPOINT: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("checkpoint");

/// (Log number, first base offset) -> a chunk of the log's index. Written at the seal.
pub(crate) const INDEX: TableDefinition<'_, (u32, i64), &[u8]> = TableDefinition::new("index");

/// Log number -> summary of the log's part of the segment. Written at the seal.
pub(crate) const RANGES: TableDefinition<'_, u32, &[u8]> = TableDefinition::new("ranges");

/// (Log number, last offset of the first transaction) -> a chunk of the log's aborted transactions. Written at the
/// seal.
pub(crate) const ABORTED: TableDefinition<'_, (u32, i64), &[u8]> = TableDefinition::new("aborted");

/// Most pieces of a commit's entries. The piece is in the low bits of the key.
pub(crate) const ENTRIES_PIECES_MAX: u64 = 1 << 16;

/// Returns the key of a piece of a commit's entries.
pub(crate) fn entries_key(commit: u64, piece: u64) -> u64 {
    assert!(piece < ENTRIES_PIECES_MAX, "a commit's entries are bounded by its commands");
    commit * ENTRIES_PIECES_MAX + piece
}

/// Returns the commit to which a key of the entries belongs.
pub(crate) fn entries_commit(key: u64) -> u64 {
    key / ENTRIES_PIECES_MAX
}

/// Returns the name of a segment's file.
pub(crate) fn segment_file_name(number: u32) -> String {
    format!("{number:010}.redb")
}

/// Returns the number of the segment with this file name. `None` if the file isn't a segment.
pub(crate) fn segment_number(file_name: &str) -> Option<u32> {
    let digits = file_name.strip_suffix(".redb")?;
    (digits.len() == 10 && digits.bytes().all(|byte| byte.is_ascii_digit()))
        .then(|| digits.parse().ok())
        .flatten()
}
