//! Passes more records through a pipeline in memory than the memory holds, for a query that is asked once.

use std::sync::Arc;

use millstream_record::{BatchBuilder, RecordBatch, RecordIter};

use super::Lockstep;
use crate::stage::memory::MemoryCluster;
use crate::stage::{StageSpec, StageStatus};
use crate::trial::{TrialRecord, append, record};

const BATCH_BYTES: usize = 256 * 1024;

/// The topics of a [`Lockstep`]. They can be used while its stages work.
pub struct BulkTopics {
    cluster: MemoryCluster,
    stages: Vec<StageSpec>,
}

impl Lockstep {
    pub fn first_failed(&self) -> Option<StageStatus> {
        self.stages.iter().find(|stage| stage.running.is_none()).map(|stage| stage.shared.status())
    }

    pub fn bulk_topics(&self) -> BulkTopics {
        let stages = self.stages.iter().map(|stage| stage.shared.spec.clone()).collect();
        BulkTopics { cluster: self.topics.cluster.clone(), stages }
    }
}

impl BulkTopics {
    /// Appends records at their own offsets, which must ascend.
    pub fn append(&self, topic: &str, partition: i32, records: &[(i64, TrialRecord)]) -> Result<(), String> {
        let mut records = records.iter().peekable();
        while let Some(&&(mut next_offset, _)) = records.peek() {
            self.cluster.skip_to(topic, partition, next_offset);
            let mut batch = BatchBuilder::new(usize::MAX);
            while batch.size_in_bytes() < BATCH_BYTES
                && let Some((_, record)) = records.next_if(|(offset, _)| *offset == next_offset)
            {
                append(&mut batch, record)?;
                next_offset += 1;
            }
            self.cluster.append(topic, partition, &batch.finish().map_err(|error| error.to_string())?.into());
        }
        Ok(())
    }

    /// Removes and returns the records of a topic with one partition, which no stage reads.
    pub fn take(&self, topic: &str) -> Vec<TrialRecord> {
        let mut taken = Vec::new();
        for bytes in self.cluster.remove_before(topic, 0, i64::MAX) {
            let batch = RecordBatch::new(&bytes).expect("a stage has built it");
            let section = batch.uncompressed_records(usize::MAX).expect("a stage has built it");
            for found in RecordIter::new(&section).map(|found| found.expect("a stage has built it")) {
                taken.push(record(batch.timestamp_of(&found), found.body));
            }
        }
        taken
    }

    /// Returns a number that grows whenever a stage has written or read records.
    pub fn commits(&self) -> u64 {
        self.cluster.commits()
    }

    /// Deletes the changelogs, and the records that all of their readers have passed. Returns the bytes that are left.
    pub fn trim(&self) -> usize {
        let partitions = |topic: &str| (0..).take(self.cluster.end_offsets(topic).len());
        for stage in &self.stages {
            let changelog = stage.stored_name().changelog();
            for partition in partitions(&changelog) {
                self.cluster.remove_before(&changelog, partition, i64::MAX);
            }
            for topic in &stage.from {
                for partition in partitions(topic) {
                    self.cluster.remove_before(topic, partition, self.passed(topic, partition));
                }
            }
        }
        self.cluster.bytes()
    }

    fn passed(&self, topic: &Arc<str>, partition: i32) -> i64 {
        let readers = self.stages.iter().filter(|stage| stage.from.contains(topic));
        let offsets = readers.map(|reader| self.cluster.committed(&reader.group, topic, partition));
        offsets.map(|offset| offset.map_or(0, |offset| offset.next_offset)).min().unwrap_or(0)
    }
}
