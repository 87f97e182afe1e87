//! Chunks: the form in which tiered storage and backups keep records in a bucket.
//!
//! ```text
//! object:  chunk | chunk | ...                  one PUT; small chunks of several partitions share an object
//! chunk:   block | block | ... | index          consecutive batches of one partition
//! block:   batch | batch | ...                  one GET, with a checksum in the index
//! ```
//!
//! **Invariant**: no byte from a bucket is used before its checksum was checked.
//!
//! **Invariant**: no object's name is used twice.

mod builder;
mod folder;
#[cfg(test)]
mod tests;
mod writer;

use std::ops::Range;

use serde::{Deserialize, Serialize};

pub(crate) use self::builder::ChunkBuilder;
pub(crate) use self::folder::{Folder, REQUESTS_MAX, ReadBlock};
pub(crate) use self::writer::ObjectWriter;
use crate::bucket::BucketError;
use crate::clock::SharedClock;
use crate::codec::kinds;
use crate::ids::{LeaderEpoch, Offset, ProducerId, TopicIdPartition};

/// A chunk or an object is full at this size.
pub(crate) const CHUNK_BYTES: usize = 32 << 20;
/// The limit of a block, unless a single batch is larger.
pub(crate) const BLOCK_BYTES: usize = 2 << 20;

/// The name of an object. No name is used twice.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, derive_more::Display,
)]
#[display("{writer:08x}-{round:016x}-{random:016x}")]
pub(crate) struct ObjectId {
    /// The round of uploads to tiered storage, or that of the backup which wrote it; 0 for the objects of a restore.
    pub(crate) round: u64,
    /// A random number of the process that wrote it to tiered storage; 0 for the objects of a backup.
    pub(crate) writer: u32,
    pub(crate) random: u64,
}

impl ObjectId {
    pub(crate) fn new(clock: &SharedClock) -> Self {
        let (high, low) = clock.random_uuid().as_u64_pair();
        Self { round: 0, writer: 0, random: high ^ low }
    }

    /// Also accepts the name of an unfinished file, which has a suffix. `None` for a stranger's object.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        let (writer, rest) = name.split('.').next()?.split_once('-')?;
        let (round, random) = rest.split_once('-')?;
        let number = |text: &str, digits| u64::from_str_radix(text, 16).ok().filter(|_| text.len() == digits);
        Some(Self {
            round: number(round, 16)?,
            writer: number(writer, 8)? as u32,
            random: number(random, 16)?,
        })
    }
}

/// Names a chunk, or a plugin in a backup, by its first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct PartId {
    pub(crate) object: ObjectId,
    pub(crate) position: u32,
}

/// The place and the summary of a chunk. The catalog and the manifests store it, so its fields must not change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    pub(crate) object: ObjectId,
    pub(crate) position: u32,
    /// The bytes of the blocks.
    pub(crate) bytes: u32,
    pub(crate) index_bytes: u32,
    /// The chunk has all records from here to `end`. Its first batch may begin earlier or later.
    pub(crate) first: Offset,
    pub(crate) end: Offset,
    /// The leader epoch of the last batch.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) max_timestamp: i64,
    /// No record was appended later than this.
    pub(crate) written_ms: i64,
}

impl Chunk {
    pub(crate) fn id(&self) -> PartId {
        PartId { object: self.object, position: self.position }
    }

    pub(crate) fn index_range(&self) -> Range<u64> {
        let start = u64::from(self.position) + u64::from(self.bytes);
        start..start + u64::from(self.index_bytes)
    }

    pub(crate) fn block_range(&self, block: &Block) -> Range<u64> {
        let start = u64::from(self.position) + u64::from(block.position);
        start..start + u64::from(block.bytes)
    }
}

pub(crate) fn bytes_of(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.bytes)).sum()
}

/// Returns the number of chunks at the end that should be written again as one: none, unless `count_min` of them
/// together are small. That keeps a slow partition from collecting a chunk for each upload.
pub(crate) fn small_tail(chunks: &[Chunk], count_min: usize) -> usize {
    const BYTES_MAX: u64 = 8 << 20;
    let mut bytes = 0;
    let mut small = 0;
    let mut count = 0;
    for size in chunks.iter().rev().map(|chunk| u64::from(chunk.bytes)) {
        if bytes + size > BYTES_MAX {
            break;
        }
        small += 1;
        // A chunk at least doubles when it is written again, so that happens only a few times.
        if size <= bytes {
            count = small;
        }
        bytes += size;
    }
    if small < count_min { 0 } else { count }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChunkIndex {
    pub(crate) partition: TopicIdPartition,
    pub(crate) blocks: Vec<Block>,
    /// The aborted transactions with records in the chunk, wherever their markers are. Ascending.
    pub(crate) aborted: Vec<Aborted>,
}

kinds! {
    ChunkIndex => ChunkIndex,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Block {
    /// Counts from the start of the chunk.
    position: u32,
    pub(crate) bytes: u32,
    crc: u32,
    pub(crate) end: Offset,
    pub(crate) max_timestamp: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Aborted {
    pub(crate) first_offset: Offset,
    pub(crate) marker_offset: Offset,
    pub(crate) producer_id: ProducerId,
}

impl From<&crate::log::aborted::AbortedTransaction> for Aborted {
    fn from(of: &crate::log::aborted::AbortedTransaction) -> Self {
        Self { first_offset: of.first_offset, marker_offset: of.last_offset, producer_id: of.producer_id }
    }
}

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ObjectError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("object {object} is damaged: {reason}")]
    Damaged { object: String, reason: String },
}

impl ObjectError {
    /// Returns true if a retry will not help.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Damaged { .. } | Self::Bucket(BucketError::Missing { .. } | BucketError::Unreadable { .. })
        )
    }
}
