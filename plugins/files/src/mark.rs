//! Marks, which tell how far a file is read and recognise it by its content; and the saved position, which has them all.

use millstream_sdk::prelude::*;

/// The bytes at the beginning of a file, and before a mark, by which the file is recognised.
pub(crate) const MARK_BYTES: usize = 1024;
/// A position has 64 KiB, and a mark takes 6 to 8 bytes.
pub(crate) const FILES_MAX: usize = 8000;
const POSITION_BYTES_MAX: usize = 64 * 1024;
/// Begins a position in this format.
const FORMAT: &[u8] = b"files 1\n";
const HASH_START: u64 = 0xcbf2_9ce4_8422_2325;

/// A place in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) offset: u64,
    /// A hash of the file's beginning, which rules out most files without another read.
    head: u8,
    /// A hash of the beginning, and of the bytes before the offset.
    hash: u32,
}

/// The beginning of a file, as the hash of each of its prefixes.
pub(crate) struct Head(Vec<u64>);

/// A step of FNV-1a.
fn hashed(hash: u64, byte: &u8) -> u64 {
    (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
}

/// Returns 32 bits that depend on all bits of a hash.
fn folded(hash: u64) -> u32 {
    ((hash ^ (hash >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as u32
}

impl Head {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mut hashes = vec![HASH_START];
        for byte in bytes.iter().take(MARK_BYTES) {
            hashes.push(hashed(hashes[hashes.len() - 1], byte));
        }
        Self(hashes)
    }

    fn up_to(&self, offset: u64) -> u64 {
        self.0[usize::try_from(offset).unwrap_or(usize::MAX).min(self.0.len() - 1)]
    }

    /// Returns false if the mark belongs to another file.
    pub(crate) fn may_have(&self, mark: Mark) -> bool {
        folded(self.up_to(mark.offset)) as u8 == mark.head
    }

    /// Returns the mark at an offset. `before` ends there, and has at least [`MARK_BYTES`], or all.
    pub(crate) fn mark(&self, offset: u64, before: &[u8]) -> Mark {
        let head = self.up_to(offset);
        let hash = before[before.len().saturating_sub(MARK_BYTES)..].iter().fold(head, hashed);
        Mark { offset, head: folded(head) as u8, hash: folded(hash) }
    }
}

/// An offset, with the bytes before it.
#[derive(Default)]
pub(crate) struct Trail {
    pub(crate) offset: u64,
    pub(crate) before: Vec<u8>,
}

impl Trail {
    pub(crate) fn advance(&mut self, bytes: &[u8]) {
        self.offset += bytes.len() as u64;
        self.before.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
        self.before.drain(..self.before.len().saturating_sub(MARK_BYTES));
    }

    pub(crate) fn move_to(&mut self, other: &Self) {
        self.offset = other.offset;
        self.before.clone_from(&other.before);
    }
}

pub(crate) fn too_many_files() -> Error {
    Error::stop(format!(
        "`pattern` matches too many files; a source keeps track of {FILES_MAX}: move files that are read away, or \
         share them among several sources with narrower patterns"
    ))
}

/// Returns the position with these marks, or `None` if it has no room for them. Each mark is the distance from the offset
/// before as a varint, and its hashes.
pub(crate) fn encode(mut marks: Vec<Mark>) -> Option<Vec<u8>> {
    marks.sort_unstable();
    let mut position = FORMAT.to_vec();
    let mut before = 0;
    for Mark { offset, head, hash } in marks {
        let mut distance = offset - before;
        while distance >= 0x80 {
            position.push(distance as u8 | 0x80);
            distance >>= 7;
        }
        position.extend([distance as u8, head]);
        position.extend(hash.to_le_bytes());
        before = offset;
    }
    (position.len() <= POSITION_BYTES_MAX).then_some(position)
}

pub(crate) fn decode(position: &[u8]) -> Result<Vec<Mark>> {
    let marks = || {
        let mut rest = position.strip_prefix(FORMAT)?;
        let mut marks = Vec::new();
        let mut offset = 0_u64;
        while !rest.is_empty() {
            let (varint, after) = rest.split_at(rest.iter().position(|byte| *byte < 0x80)? + 1);
            let distance = varint.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
            offset = offset.checked_add(distance)?;
            let ([head, hash @ ..], after) = after.split_first_chunk::<5>()?;
            marks.push(Mark { offset, head: *head, hash: u32::from_le_bytes(*hash) });
            rest = after;
        }
        Some(marks)
    };
    marks().ok_or_else(|| {
        Error::stop(
            "the saved position was not written by this plugin: pause the source, and delete the position with \
             `millstream pipeline reset`",
        )
    })
}
