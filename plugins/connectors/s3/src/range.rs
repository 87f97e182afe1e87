//! The records of a partition that wait to be written.

use std::collections::BTreeMap;

use jiff::Timestamp;

use crate::claim::Claim;

/// Lines lie in pieces of up to this size, so that a growing buffer is never copied.
const PIECE_BYTES_MAX: usize = 128 * 1024;
const PIECE_BYTES_MIN: usize = 256;

/// The lines of one object.
#[derive(Default)]
pub(crate) struct Lines {
    /// Each has whole lines, with their line breaks.
    pub(crate) pieces: Vec<String>,
    bytes: usize,
}

/// Consecutive records of a partition.
pub(crate) struct Range {
    /// The offset of the first record.
    pub(crate) first: i64,
    /// The offset after the last record, including rejected ones.
    pub(crate) next: i64,
    pub(crate) begun: Timestamp,
    /// The claim of an earlier writer. Then only its end ends the range.
    pub(crate) inherited: Option<Claim>,
    pub(crate) folders: BTreeMap<String, Lines>,
    pub(crate) rows: u64,
    /// The size that is compared with `roll_bytes`.
    pub(crate) bytes: usize,
    /// The size of the pieces that hold them.
    pub(crate) memory: usize,
    /// The estimated size of the dead letters, which the node holds until the range is committed.
    pub(crate) letter_bytes: usize,
}

impl Range {
    pub(crate) fn new(first: i64, inherited: Option<Claim>) -> Self {
        let (begun, folders) = (Timestamp::now(), BTreeMap::new());
        Self { first, next: first, begun, inherited, folders, rows: 0, bytes: 0, memory: 0, letter_bytes: 0 }
    }

    /// Adds valid JSON. Returns the memory that this has taken.
    pub(crate) fn push(&mut self, folder: String, json: &str, bytes_min: usize) -> usize {
        let lines = self.folders.entry(folder).or_default();
        let (size, mut memory) = (json.len() + 1, 0);
        if lines.pieces.last().is_none_or(|piece| piece.capacity() - piece.len() < size) {
            // A piece is small beside the lines before it, so little of it stays unused.
            memory = (lines.bytes / 4).clamp(PIECE_BYTES_MIN, PIECE_BYTES_MAX).div_ceil(size) * size;
            lines.pieces.push(String::with_capacity(memory));
        }
        let piece = lines.pieces.last_mut().expect("there is a piece with room");
        // JSON has line breaks only between its tokens.
        match millstream_sdk::find_byte(json.as_bytes(), *b"\n\r") {
            None => piece.push_str(json),
            Some(_) => piece.extend(json.split(['\n', '\r'])),
        }
        piece.push('\n');
        lines.bytes += size;
        (self.rows, self.bytes, self.memory) =
            (self.rows + 1, self.bytes + size.max(bytes_min), self.memory + memory);
        memory
    }

    /// Returns true if the range needs neither a claim nor an object.
    pub(crate) fn is_empty(&self) -> bool {
        self.rows == 0 && self.inherited.is_none()
    }

    /// Returns false while records of an inherited claim are missing.
    pub(crate) fn may_end(&self) -> bool {
        self.inherited.as_ref().is_none_or(|claim| self.next >= claim.next)
    }
}
