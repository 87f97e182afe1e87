//! Finds records by their timestamps, in the log and in tiered storage.

use std::ops::Range;

use millstream_record::RecordBatch;

use super::cache::Need;
use super::{TierError, Tiering};
use crate::chunk::Chunk;
use crate::ids::Offset;
use crate::log::read::ReadError;
use crate::log::{RecordAtTime, record_in};
use crate::memory::Decompression;
use crate::partition::Partition;

impl Tiering {
    /// Returns the first record before `upper_bound` whose timestamp is at least `timestamp`. Without one, returns the
    /// first record with the largest timestamp.
    pub(crate) async fn search(
        &self,
        partition: &Partition,
        decompression: &Decompression,
        timestamp: Option<i64>,
        upper_bound: Offset,
    ) -> Result<Option<RecordAtTime>, TierError> {
        // The log comes first: records that leave it meanwhile are in the tier.
        let local = loop {
            let start = partition.log.log_start_offset().max(partition.tier().start);
            let local = match timestamp {
                Some(time) => partition.log.record_at_time(decompression, time, start, upper_bound).await,
                None => partition.log.latest_record(decompression, start, upper_bound).await,
            };
            match local {
                Err(ReadError::OffsetOutOfRange { log_start_offset, .. }) if log_start_offset > start => {}
                local => break local?,
            }
        };
        let local_start = partition.log.log_start_offset();
        let tier = partition.tier();
        let offsets = tier.start..local_start.min(upper_bound);
        if offsets.is_empty() {
            return Ok(local);
        }
        let whole =
            tier.chunks.iter().filter(|chunk| chunk.first >= offsets.start && chunk.end <= offsets.end);
        let reached = whole.map(|chunk| chunk.max_timestamp).chain(local.map(|local| local.timestamp)).max();
        let mut search =
            Search { timestamp, least: timestamp.or(reached).unwrap_or(0), offsets, found: None };
        for chunk in &tier.chunks {
            if search.may_find(chunk.first..chunk.end, chunk.max_timestamp) {
                search = self.search_chunk(partition, decompression, chunk, search).await?;
            }
        }
        Ok(search.found.or(local))
    }

    async fn search_chunk(
        &self,
        partition: &Partition,
        decompression: &Decompression,
        chunk: &Chunk,
        mut search: Search,
    ) -> Result<Search, TierError> {
        let reader = self.reader(partition)?;
        let index = self.wait_for(|| reader.index(chunk, Need::Now)).await?;
        let mut first = chunk.first;
        for block in &index.blocks {
            if search.may_find(first..block.end, block.max_timestamp) {
                let batches = self.wait_for(|| reader.block(chunk, block, Need::Now)).await?;
                reader.finish(chunk, block);
                search = decompression.run(move || search.through(&batches)).await;
            }
            first = block.end;
        }
        Ok(search)
    }
}

struct Search {
    timestamp: Option<i64>,
    /// A better record has at least this timestamp.
    least: i64,
    offsets: Range<Offset>,
    found: Option<RecordAtTime>,
}

impl Search {
    fn may_find(&self, offsets: Range<Offset>, max_timestamp: i64) -> bool {
        let is_done = self.timestamp.is_some() && self.found.is_some();
        !is_done
            && max_timestamp >= self.least
            && offsets.start < self.offsets.end
            && offsets.end > self.offsets.start
    }

    fn through(mut self, batches: &[u8]) -> Self {
        for batch in RecordBatch::batches(batches).map_while(Result::ok) {
            let offsets = Offset(batch.base_offset())..Offset(batch.next_offset());
            let from = offsets.start.max(self.offsets.start);
            if self.may_find(offsets, batch.max_timestamp())
                && let Some(record) =
                    record_in(&batch, from, self.timestamp).filter(|it| it.timestamp >= self.least)
            {
                self.least = record.timestamp.saturating_add(1);
                self.found = Some(record);
            }
        }
        self
    }
}
