//! Marks, which tell how far a file is read and recognise it by its content; and the saved position, which has them all.

use line_records::{EDGE_BYTES, HASH_START, Trail, hashed};
use millstream_sdk::prelude::*;

use crate::origin::{Origin, folded};

/// A position has 64 KiB, and a mark takes 6 to 8 bytes.
pub(crate) const FILES_MAX: usize = 8000;
const POSITION_BYTES_MAX: usize = 64 * 1024;
/// Begins a position of older releases, whose marks are those of [`Head::edge_mark`].
const EDGES_FORMAT: &[u8] = b"files 1\n";
/// Begins a position that has no room for origins.
const SHORT_FORMAT: &[u8] = b"files 2\n";
/// Begins a position whose origins lack the stem. They are ignored.
const STEMLESS_FORMAT: &[u8] = b"files 3\n";
/// Begins a position in which each mark is followed by its origin, or by zeros.
const FORMAT: &[u8] = b"files 4\n";

/// A mark, and the file that had it if that is known.
pub(crate) type SavedMark = (Mark, Option<Origin>);

/// A place in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Mark {
    pub(crate) offset: u64,
    /// A hash of the file's beginning, which rules out most files without another read.
    head: u8,
    /// The checksum of all bytes before the offset.
    pub(crate) hash: u32,
}

/// The beginning of a file, as the hash of each of its prefixes.
pub(crate) struct Head(Vec<u64>);

impl Head {
    pub(crate) fn new(bytes: &[u8]) -> Self {
        let mut hashes = vec![HASH_START];
        for byte in bytes.iter().take(EDGE_BYTES) {
            hashes.push(hashed(hashes[hashes.len() - 1], &[*byte]));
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

    pub(crate) fn mark(&self, trail: &Trail) -> Mark {
        Mark { offset: trail.offset, head: folded(self.up_to(trail.offset)) as u8, hash: trail.checksum }
    }

    /// Returns a mark whose hash covers only the first and the last bytes. It can be compared without reading the others.
    pub(crate) fn edge_mark(&self, trail: &Trail) -> Mark {
        Mark { hash: folded(hashed(self.up_to(trail.offset), &trail.before)), ..self.mark(trail) }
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
pub(crate) fn encode(mut marks: Vec<SavedMark>) -> Option<Vec<u8>> {
    marks.sort_unstable();
    encode_as(FORMAT, &marks).or_else(|| encode_as(SHORT_FORMAT, &marks))
}

fn encode_as(format: &[u8], marks: &[SavedMark]) -> Option<Vec<u8>> {
    let mut position = format.to_vec();
    let mut before = 0;
    for &(Mark { offset, head, hash }, origin) in marks {
        let mut distance = offset - before;
        while distance >= 0x80 {
            position.push(distance as u8 | 0x80);
            distance >>= 7;
        }
        position.extend([distance as u8, head]);
        position.extend(hash.to_le_bytes());
        if format == FORMAT {
            position.extend(origin.map_or_else(|| vec![0; Origin::BYTES], Origin::to_bytes));
        }
        before = offset;
    }
    (position.len() <= POSITION_BYTES_MAX).then_some(position)
}

pub(crate) fn decode(position: &[u8]) -> Result<Vec<SavedMark>> {
    let marks = || {
        let (mut rest, origin_bytes) =
            [(FORMAT, Origin::BYTES), (STEMLESS_FORMAT, 12), (SHORT_FORMAT, 0), (EDGES_FORMAT, 0)]
                .into_iter()
                .find_map(|(format, bytes)| Some((position.strip_prefix(format)?, bytes)))?;
        let mut marks = Vec::new();
        let mut offset = 0_u64;
        while !rest.is_empty() {
            let (varint, after) = rest.split_at(rest.iter().position(|byte| *byte < 0x80)? + 1);
            let distance = varint.iter().rev().fold(0, |sum, byte| sum << 7 | u64::from(byte & 0x7f));
            offset = offset.checked_add(distance)?;
            let (&head, after) = after.split_first()?;
            let (&hash, after) = after.split_first_chunk()?;
            let (origin, after) = after.split_at_checked(origin_bytes)?;
            marks.push((Mark { offset, head, hash: u32::from_le_bytes(hash) }, Origin::from_bytes(origin)));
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
