//! The parts of a batch in the pieces that hold it.

use std::ops::Range;
use std::path::Path;

use crate::batch::IndexEntry;
use crate::error::StorageError;
use crate::recovery::batch_is_intact;
use crate::segment::{BlockPiece, each_piece};

/// A part of a batch: a range of a piece.
type Part = (BlockPiece, Range<usize>);

/// Returns the parts of a batch. `piece_at` returns the piece that holds a position.
pub(super) fn parts_of(
    entry: &IndexEntry,
    path: &Path,
    piece_at: impl FnMut(u64) -> Result<Option<BlockPiece>, StorageError>,
) -> Result<Vec<Part>, StorageError> {
    let mut parts = Vec::with_capacity(1);
    let add = |piece: BlockPiece, range: Range<usize>| parts.push((piece, range));
    if !each_piece(entry.position, entry.length as usize, piece_at, add)? {
        let what = format!("there are no bytes at {}, which the index refers to", entry.position);
        return Err(StorageError::inconsistent(path, what));
    }
    Ok(parts)
}

pub(super) fn are_intact(parts: &[Part], entry: &IndexEntry) -> bool {
    let slices: Vec<&[u8]> = parts.iter().map(|(piece, range)| &piece.data[range.clone()]).collect();
    batch_is_intact(&slices, entry)
}
