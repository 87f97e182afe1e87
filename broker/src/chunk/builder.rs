//! Collects the batches of one chunk in memory.

use std::sync::Arc;

use bytes::Bytes;
use millstream_record::RecordBatch;

use super::{Aborted, BLOCK_BYTES, Block, Chunk, ChunkIndex, ObjectId};
use crate::blocking::blocking;
use crate::codec;
use crate::ids::{LeaderEpoch, Offset, TopicIdPartition};
use crate::log::partition::Log;
use crate::log::read::{ReadError, ReadRequest};

pub(crate) struct ChunkBuilder {
    index: ChunkIndex,
    parts: Vec<Bytes>,
    first: Offset,
    last_epoch: LeaderEpoch,
    pub(crate) end: Offset,
    pub(crate) bytes: usize,
    pub(crate) written_ms: i64,
    /// True if an offset is in no batch, or compaction has marked a batch.
    pub(crate) was_compacted: bool,
    /// True if a batch has fewer records than offsets, as after a compaction or an ingest.
    pub(crate) has_holes: bool,
}

impl ChunkBuilder {
    pub(crate) fn new(partition: TopicIdPartition, first: Offset, written_ms: i64) -> Self {
        Self {
            index: ChunkIndex { partition, blocks: Vec::new(), aborted: Vec::new() },
            parts: Vec::new(),
            first,
            last_epoch: LeaderEpoch(-1),
            end: first,
            bytes: 0,
            written_ms,
            was_compacted: false,
            has_holes: false,
        }
    }

    /// Adds one or more whole batches, which must have been checked.
    pub(crate) fn push(&mut self, batches: Bytes) {
        let blocks = &mut self.index.blocks;
        if blocks.last().is_none_or(|last| last.bytes as usize + batches.len() > BLOCK_BYTES) {
            let position = self.bytes as u32;
            blocks.push(Block { position, bytes: 0, crc: 0, end: self.end, max_timestamp: i64::MIN });
        }
        let block = blocks.last_mut().expect("one was pushed if there was none");
        for batch in RecordBatch::batches(&batches).map_while(Result::ok) {
            self.was_compacted |= batch.base_offset() > self.end.0 || batch.has_delete_horizon();
            self.has_holes |= batch.records_count() <= batch.last_offset_delta();
            self.end = Offset(batch.next_offset());
            self.last_epoch = LeaderEpoch(batch.partition_leader_epoch());
            block.max_timestamp = block.max_timestamp.max(batch.max_timestamp());
        }
        block.end = self.end;
        block.bytes += batches.len() as u32;
        block.crc = crc32c::crc32c_append(block.crc, &batches);
        self.bytes += batches.len();
        self.parts.push(batches);
    }

    pub(crate) fn add_aborted(&mut self, aborted: impl IntoIterator<Item = Aborted>) {
        self.index.aborted.extend(aborted);
    }

    /// Adds the next batches of a log, until the chunk has this many bytes, or all before `upper_bound`.
    pub(crate) async fn fill(
        mut self,
        log: &Arc<Log>,
        upper_bound: Offset,
        bytes: usize,
    ) -> Result<Self, ReadError> {
        let log = Arc::clone(log);
        blocking(move || {
            while self.bytes < bytes && self.end < upper_bound {
                let request =
                    ReadRequest { from: self.end, upper_bound, bytes_max: BLOCK_BYTES, min_one_batch: true };
                let (outcome, aborted) = log.read_committed_blocking(&request, false)?;
                if outcome.bytes == 0 {
                    break;
                }
                // A copy: a slice would keep the batches of other partitions in memory.
                self.push(outcome.in_memory().data.concat().into());
                self.add_aborted(aborted.iter().map(Aborted::from));
            }
            self.written_ms = log.written_ms(self.end).unwrap_or(self.written_ms);
            Ok(self)
        })
        .await
    }

    /// Returns the chunk, and the bytes that belong at this position of the object.
    pub(super) fn finish(mut self, object: ObjectId, position: usize) -> (Chunk, Vec<Bytes>) {
        // A new replica knows a later first offset of a transaction. Consumers must get each one once.
        let aborted = &mut self.index.aborted;
        aborted.sort_unstable_by_key(|aborted| (aborted.marker_offset, aborted.first_offset));
        aborted.dedup_by_key(|aborted| aborted.marker_offset);
        aborted.sort_unstable();
        let index = codec::encode(&self.index).expect("an index is smaller than its batches");
        let max_timestamp = self.index.blocks.iter().map(|block| block.max_timestamp).max();
        let chunk = Chunk {
            object,
            position: position as u32,
            bytes: self.bytes as u32,
            index_bytes: index.len() as u32,
            first: self.first,
            end: self.end,
            last_epoch: self.last_epoch,
            max_timestamp: max_timestamp.expect("a chunk has a batch"),
            written_ms: self.written_ms,
        };
        self.parts.push(index.into());
        (chunk, self.parts)
    }
}
