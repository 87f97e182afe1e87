//! Finds the partitioner that has placed the keys of a stage's outputs, where they have kept the partitions of its input.

use std::collections::BTreeMap;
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
                let rule_out = |key: &[u8], _| {
                    has_keys = true;
                    left.retain(|each| each.partition(key, count) == of.partition);
                    if left.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                };
                self.each_key(of, offsets, rule_out).await?;
            }
        }
        Ok((left, has_keys))
    }

    /// True if the last records of a partition leave a row, and not only tombstones.
    pub(crate) async fn has_recent_rows(&self, all: &[TopicPartition]) -> Result<bool, ClientError> {
        let starts = offsets_at(&self.cluster, all, TIMESTAMP_EARLIEST).await?;
        let ends = high_watermarks(&self.cluster, all).await?;
        let mut has_rows = false;
        for of in all {
            let mut is_row = BTreeMap::new();
            let note = |key: &[u8], has_value| {
                is_row.insert(key.to_vec(), has_value);
                ControlFlow::Continue(())
            };
            self.each_key(of, starts[of].max(ends[of] - TAIL_OFFSETS)..ends[of], note).await?;
            has_rows |= is_row.into_values().any(|is_row| is_row);
        }
        Ok(has_rows)
    }

    /// Passes the key of each record at these offsets, and true unless it is a tombstone.
    async fn each_key(
        &self,
        of: &TopicPartition,
        offsets: Range<i64>,
        mut each: impl FnMut(&[u8], bool) -> ControlFlow<()> + Send,
    ) -> Result<(), ClientError> {
        let start = offsets.start;
        let mut visit = |batch: &RecordBatch<'_>| -> Result<ControlFlow<()>, String> {
            let section =
                batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
            let records = RecordIter::new(&section).map_while(Result::ok);
            let mut keys = records
                .filter(|record| batch.offset_of(record) >= start)
                .filter_map(|record| Some((record.key?, record.value.is_some())));
            Ok(keys.try_for_each(|(key, has_value)| each(key, has_value)))
        };
        each_batch_in(&self.cluster, of, offsets, &mut visit).await.map(drop)
    }
}
