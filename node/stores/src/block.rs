//! A block: the entries of one range of keys, as one value of redb. docs/internals/format.md describes it.
//!
//! The ranges of a store's blocks follow each other without a gap, and each block knows its own range. redb does not verify
//! its pages when it reads, but a block with the right checksum and range is the right one, however it was found.

use std::ops::{Bound, Range};

use millstream_record::varint::{put_varint, take_varint};
use redb::{AccessGuard, Error, ReadableTable};

/// The bytes of an entry's position, and those of the count of entries.
const POSITION_BYTES: usize = size_of::<u16>();
/// The count of entries, the length of the range's end, and the checksum.
const TRAILER_BYTES: usize = POSITION_BYTES + size_of::<u32>() + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = size_of::<u32>();

/// A key and a value of redb that are not verified yet.
pub(crate) struct Found<'a> {
    start: AccessGuard<'a, &'static [u8]>,
    sealed: AccessGuard<'a, &'static [u8]>,
}

/// The start of a range, and its sealed block.
pub(crate) type Copied = (Vec<u8>, Vec<u8>);

/// Entries in the order of their keys, and the range that they belong to.
pub(crate) struct Block<'a> {
    pub(crate) start: &'a [u8],
    /// The start of the next block. Empty if there is none.
    pub(crate) end: &'a [u8],
    /// Each entry has the length of its key, the key and the value.
    bytes: &'a [u8],
    /// The position of each entry in `bytes`.
    positions: &'a [[u8; POSITION_BYTES]],
}

/// Entries in the order of their keys, from which blocks are made.
#[derive(Default)]
pub(crate) struct Entries {
    bytes: Vec<u8>,
    positions: Vec<usize>,
}

impl<'a> Found<'a> {
    /// Searches the block whose range has the key.
    pub(crate) fn search(
        blocks: &'a impl ReadableTable<&'static [u8], &'static [u8]>,
        key: &[u8],
    ) -> Result<Self, Error> {
        let (start, sealed) = blocks.upper_bound(Bound::Included(key))?.peek_prev()?.ok_or_else(misled)?;
        Ok(Self { start, sealed })
    }

    /// Returns the block, if it is intact and has the range of the key that was searched.
    pub(crate) fn verify(&self, key: &[u8]) -> Result<Block<'_>, Error> {
        Block::verify(self.start.value(), self.sealed.value(), key)
    }

    /// Returns a copy, so that the table can be changed.
    pub(crate) fn to_vecs(&self) -> Copied {
        (self.start.value().to_vec(), self.sealed.value().to_vec())
    }
}

impl<'a> Block<'a> {
    /// Decodes a block, if it is intact and has the range of the key.
    pub(crate) fn verify(start: &'a [u8], sealed: &'a [u8], key: &[u8]) -> Result<Self, Error> {
        Self::decode(start, verified(start, sealed)?).filter(|block| block.covers(key)).ok_or_else(misled)
    }

    fn decode(start: &'a [u8], encoded: &'a [u8]) -> Option<Self> {
        let split_last =
            |bytes: &'a [u8], count: usize| Some(bytes.split_at(bytes.len().checked_sub(count)?));
        let (rest, end_bytes) = encoded.split_last_chunk()?;
        let (rest, count) = rest.split_last_chunk()?;
        let (rest, end) = split_last(rest, u32::from_le_bytes(*end_bytes) as usize)?;
        let (bytes, positions) = split_last(rest, widen(*count) * POSITION_BYTES)?;
        Some(Self { start, end, bytes, positions: positions.as_chunks().0 })
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.start <= key && (self.end.is_empty() || key < self.end)
    }

    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    fn position(&self, index: usize) -> usize {
        self.positions.get(index).map_or(self.bytes.len(), |at| widen(*at))
    }

    /// Returns the key and the value of an entry.
    pub(crate) fn entry(&self, index: usize) -> (&'a [u8], &'a [u8]) {
        split_entry(&self.bytes[self.position(index)..self.position(index + 1)])
    }

    /// Returns the index of a key's entry, or else that of the first entry behind the key.
    pub(crate) fn find(&self, key: &[u8]) -> Result<usize, usize> {
        self.positions.binary_search_by(|at| split_entry(&self.bytes[widen(*at)..]).0.cmp(key))
    }
}

impl Entries {
    pub(crate) fn len(&self) -> usize {
        self.positions.len()
    }

    fn position(&self, index: usize) -> usize {
        self.positions.get(index).copied().unwrap_or(self.bytes.len())
    }

    pub(crate) fn key(&self, index: usize) -> &[u8] {
        split_entry(&self.bytes[self.positions[index]..]).0
    }

    pub(crate) fn push(&mut self, key: &[u8], value: &[u8]) {
        self.positions.push(self.bytes.len());
        put_varint(&mut self.bytes, i32::try_from(key.len()).expect("a batch is smaller"));
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value);
    }

    pub(crate) fn extend(&mut self, block: &Block<'_>, entries: Range<usize>) {
        let (first, here) = (block.position(entries.start), self.bytes.len());
        self.bytes.extend_from_slice(&block.bytes[first..block.position(entries.end)]);
        self.positions.extend(block.positions[entries].iter().map(|at| widen(*at) - first + here));
    }

    pub(crate) fn remove_first(&mut self, count: usize) {
        let bytes = self.position(count);
        self.bytes.drain(..bytes);
        self.positions.drain(..count);
        self.positions.iter_mut().for_each(|at| *at -= bytes);
    }

    /// Returns a sealed block of some entries. All of them begin within 64 KiB.
    pub(crate) fn encode(&self, entries: Range<usize>, start: &[u8], end: &[u8]) -> Vec<u8> {
        let narrow = |number: usize| u16::try_from(number).expect("a page is smaller").to_le_bytes();
        let first = self.position(entries.start);
        let mut sealed = Vec::with_capacity(self.encoded_bytes(entries.clone()) + end.len());
        sealed.extend_from_slice(&self.bytes[first..self.position(entries.end)]);
        sealed.extend(self.positions[entries.clone()].iter().flat_map(|at| narrow(at - first)));
        sealed.extend_from_slice(end);
        sealed.extend_from_slice(&narrow(entries.len()));
        sealed.extend_from_slice(&u32::try_from(end.len()).expect("a batch is smaller").to_le_bytes());
        seal(start, &mut sealed);
        sealed
    }

    /// Returns the size of a block of some entries, without its range.
    pub(crate) fn encoded_bytes(&self, entries: Range<usize>) -> usize {
        let bytes = self.position(entries.end) - self.position(entries.start);
        bytes + entries.len() * POSITION_BYTES + TRAILER_BYTES
    }
}

fn widen(number: [u8; POSITION_BYTES]) -> usize {
    u16::from_le_bytes(number).into()
}

/// Returns the key of the entry that these bytes begin with, and the bytes behind it.
fn split_entry(mut bytes: &[u8]) -> (&[u8], &[u8]) {
    let key_bytes = take_varint(&mut bytes).expect("the block's checksum was right");
    bytes.split_at(key_bytes.unsigned_abs() as usize)
}

fn misled() -> Error {
    Error::Corrupted("its keys are not in order".to_owned())
}

/// Appends the checksum of key and value to the value.
pub(crate) fn seal(key: &[u8], value: &mut Vec<u8>) {
    let checksum = checksum(key, value);
    value.extend_from_slice(&checksum.to_le_bytes());
}

/// Returns the value of a sealed one, if its checksum is right.
pub(crate) fn verified<'a>(key: &[u8], sealed: &'a [u8]) -> Result<&'a [u8], Error> {
    match sealed.split_last_chunk::<CHECKSUM_BYTES>() {
        Some((value, stored)) if checksum(key, value) == u32::from_le_bytes(*stored) => Ok(value),
        _ => Err(Error::Corrupted("the checksum of a value is wrong".to_owned())),
    }
}

fn checksum(key: &[u8], value: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), value)
}
