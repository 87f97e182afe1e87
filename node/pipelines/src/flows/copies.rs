//! Finds the partitioner that has placed the keys of a stage's outputs, where they have kept the partitions of its input.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use millstream_client::{ClientError, TIMESTAMP_EARLIEST, each_batch_in, high_watermarks, offsets_at};
use millstream_record::{RecordBatch, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::partitioner::Partitioner;
use millstream_runtime::stage::TopicPartition;

use super::NodeFlows;
use crate::offsets::partitions_of;
use crate::stored::cuts::cuts_of;

/// The last offsets of each partition, which are read first.
const TAIL_OFFSETS: i64 = 1024;

/// The records that a search reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Tails,
    /// All of them, unless only one partitioner explains the tails.
    UntilOneIsLeft,
    All,
}

impl NodeFlows {
    /// Reads all records of the outputs. Once the group has copied a record of an added partition, it has done so before,
    /// and has used the result since. It is enough to tell that one from the others then.
    pub(super) async fn find_partitioner(
        &self,
        group: &str,
        input: &str,
        outputs: &[Arc<str>],
    ) -> Result<Option<Partitioner>, ClientError> {
        let snapshot = self.documents.snapshot();
        let count = outputs.iter().filter_map(|topic| snapshot.partition_count(topic)).max().unwrap_or(0);
        let commits = self.offsets(group, &partitions_of(&snapshot, [input])).await?;
        let is_known = commits.iter().any(|(of, (offset, _))| of.partition >= count && *offset > 0);
        let extent = if is_known { Extent::UntilOneIsLeft } else { Extent::All };
        Ok(self.partitioners_in(&partitions_of(&snapshot, outputs), extent).await?.0.first().copied())
    }

    /// Returns the partitioners that explain the last keys in all partitions of some topics, and true if there is a key.
    pub(crate) async fn recent_partitioners(
        &self,
        all: &[TopicPartition],
    ) -> Result<(Vec<Partitioner>, bool), ClientError> {
        self.partitioners_in(all, Extent::Tails).await
    }

    async fn partitioners_in(
        &self,
        all: &[TopicPartition],
        extent: Extent,
    ) -> Result<(Vec<Partitioner>, bool), ClientError> {
        let snapshot = self.documents.snapshot();
        let starts = offsets_at(&self.cluster, all, TIMESTAMP_EARLIEST).await?;
        let ends = high_watermarks(&self.cluster, all).await?;
        let (mut left, mut has_keys) = (Partitioner::ALL.to_vec(), false);
        for is_tail in [true, false] {
            for of in all {
                if !is_tail
                    && (extent == Extent::Tails || (extent == Extent::UntilOneIsLeft && left.len() == 1))
                {
                    break;
                }
                // The keys of a copy have moved when it has got more partitions itself.
                let cuts = cuts_of(&snapshot, &of.topic).unwrap_or_default();
                let growth = cuts.0.iter().rfind(|cut| !cut.is_settled);
                let start = starts[of].max(growth.map_or(0, |cut| cut.end_of(of.partition)));
                let tail = start.max(ends[of] - TAIL_OFFSETS);
                let offsets = if is_tail { tail..ends[of] } else { start..tail };
                let count = snapshot.partition_count(&of.topic).unwrap_or(0).max(of.partition + 1);
                has_keys |= self.rule_out(&mut left, of, count, offsets).await?;
            }
        }
        Ok((left, has_keys))
    }

    /// Removes the partitioners that would put a key at these offsets into another partition. Returns true if there is a key.
    async fn rule_out(
        &self,
        left: &mut Vec<Partitioner>,
        of: &TopicPartition,
        count: i32,
        offsets: Range<i64>,
    ) -> Result<bool, ClientError> {
        let (start, mut has_keys) = (offsets.start, false);
        let mut visit = |batch: &RecordBatch<'_>| -> Result<ControlFlow<()>, String> {
            let section =
                batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
            let records = RecordIter::new(&section).map_while(Result::ok);
            for key in
                records.filter(|record| batch.offset_of(record) >= start).filter_map(|record| record.key)
            {
                left.retain(|each| each.partition(key, count) == of.partition);
                has_keys = true;
            }
            Ok(if left.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        each_batch_in(&self.cluster, of, offsets, &mut visit).await?;
        Ok(has_keys)
    }
}
