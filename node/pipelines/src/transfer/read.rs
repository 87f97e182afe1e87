//! Reads the bounds of topics, their records in portions, and the offsets of groups.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;
use std::time::Duration;

use millstream_client::{
    Cluster, NotedOffsets, TIMESTAMP_EARLIEST, TIMESTAMP_LATEST, each_batch_in, high_watermarks, offsets_at,
    retry,
};
use millstream_record::{RecordBatch, RecordBody, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::stage::TopicPartition;
use tokio::time::{Instant, sleep, timeout};

use crate::dependencies::Dependencies;
use crate::error::TransferError;
use crate::offsets::{RETRY_TIME_MAX, group_client};

const CLIENT_ID: &str = "millstream-transfer";
const PORTION_BYTES: usize = 4 << 20;
const PORTION_TIME_MAX: Duration = Duration::from_secs(60);
/// Longer than a stage's transaction can stay open.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(30);
const SETTLE_INTERVAL: Duration = Duration::from_millis(10);

/// Its lists of offsets are in the order of the partitions' numbers.
#[derive(Clone)]
pub(crate) struct Reader(pub(crate) Arc<Cluster>);

pub(crate) fn numbered(topic: &str, partitions: i32) -> Vec<TopicPartition> {
    let topic: Arc<str> = topic.into();
    (0..partitions).map(|partition| TopicPartition { topic: Arc::clone(&topic), partition }).collect()
}

impl Reader {
    pub(crate) fn new(node: &Dependencies) -> Self {
        Self(node.cluster(CLIENT_ID))
    }

    pub(crate) async fn starts(&self, partitions: &[TopicPartition]) -> Result<Vec<i64>, TransferError> {
        self.offsets(partitions, TIMESTAMP_EARLIEST).await
    }

    /// Returns the offsets before which all transactions are decided.
    pub(crate) async fn stable_ends(&self, partitions: &[TopicPartition]) -> Result<Vec<i64>, TransferError> {
        self.offsets(partitions, TIMESTAMP_LATEST).await
    }

    async fn offsets(&self, partitions: &[TopicPartition], at: i64) -> Result<Vec<i64>, TransferError> {
        let found = retry(RETRY_TIME_MAX, || offsets_at(&self.0, partitions, at)).await?;
        Ok(partitions.iter().map(|of| found[of]).collect())
    }

    /// Returns the ends, including open transactions.
    pub(crate) async fn ends(&self, partitions: &[TopicPartition]) -> Result<Vec<i64>, TransferError> {
        let found = retry(RETRY_TIME_MAX, || high_watermarks(&self.0, partitions)).await?;
        Ok(partitions.iter().map(|of| found[of]).collect())
    }

    /// Returns ends that include the markers of all transactions that have written by now.
    pub(crate) async fn settled_ends(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<i64>, TransferError> {
        let (written, deadline) = (self.ends(partitions).await?, Instant::now() + SETTLE_TIME_MAX);
        loop {
            let stable = self.stable_ends(partitions).await?;
            let Some(open) = (0..partitions.len()).find(|at| stable[*at] < written[*at]) else {
                return Ok(stable);
            };
            if Instant::now() >= deadline {
                let topic = &partitions[open].topic;
                return Err(TransferError::Unavailable(format!("a transaction stays open in topic {topic}")));
            }
            sleep(SETTLE_INTERVAL).await;
        }
    }

    /// Returns the offsets of a group with their metadata, without waiting for its open transactions.
    pub(crate) async fn last_commits(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<NotedOffsets, TransferError> {
        let group = group_client(&self.0, group);
        Ok(retry(RETRY_TIME_MAX, || group.last_committed(partitions)).await?)
    }

    /// Does the same after the transactions that are open now are decided.
    pub(crate) async fn decided_commits(
        &self,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<NotedOffsets, TransferError> {
        let client = group_client(&self.0, group);
        retry(RETRY_TIME_MAX, || client.committed(partitions)).await?;
        self.last_commits(group, partitions).await
    }

    /// Reads the first committed records of `offsets`, and moves its start behind them. `offsets` must be decided.
    pub(crate) async fn portion(
        &self,
        of: &TopicPartition,
        offsets: &mut Range<i64>,
    ) -> Result<Portion, TransferError> {
        self.portion_within(of, offsets, PORTION_BYTES).await
    }

    /// True if a partition has a chosen record among these offsets, which must be decided.
    pub(crate) async fn has_record(
        &self,
        of: &TopicPartition,
        mut offsets: Range<i64>,
        is_chosen: impl Fn(i64, RecordBody<'_>) -> bool,
    ) -> Result<bool, TransferError> {
        let mut is_found = false;
        while !is_found && !offsets.is_empty() {
            self.portion(of, &mut offsets).await?.each_at(&mut |offset, _, body| {
                is_found |= is_chosen(offset, body);
                Ok(())
            })?;
        }
        Ok(is_found)
    }

    /// Does the same as [`Self::portion`], and ends behind the batch that reaches this size.
    pub(crate) async fn portion_within(
        &self,
        of: &TopicPartition,
        offsets: &mut Range<i64>,
        bytes: usize,
    ) -> Result<Portion, TransferError> {
        let mut portion = Portion { offsets: offsets.clone(), batches: Vec::new() };
        let mut next = offsets.end;
        let mut gather = |batch: &RecordBatch<'_>| {
            if portion.batches.len() >= bytes {
                next = next.min(batch.base_offset());
                return Ok(ControlFlow::Break(()));
            }
            portion.batches.extend_from_slice(batch.bytes());
            Ok(ControlFlow::Continue(()))
        };
        let topic = &of.topic;
        let read = timeout(PORTION_TIME_MAX, each_batch_in(&self.0, of, offsets.clone(), &mut gather)).await;
        read.map_err(|_| TransferError::Unavailable(format!("topic {topic} can't be read in time")))??;
        // A fetch skips deleted records without an error.
        if self.starts(std::slice::from_ref(of)).await?[0] > offsets.start {
            return Err(TransferError::Unavailable(format!(
                "topic {topic} has deleted records that are needed"
            )));
        }
        offsets.start = next;
        Ok(portion)
    }
}

/// Some batches of a partition.
pub(crate) struct Portion {
    /// The batches may have other records, too.
    offsets: Range<i64>,
    batches: Vec<u8>,
}

impl Portion {
    pub(crate) fn of_batch(batch: &[u8]) -> Self {
        Self { offsets: 0..i64::MAX, batches: batch.to_vec() }
    }

    /// Returns a portion for each batch.
    pub(crate) fn parts(&self) -> Result<Vec<Self>, TransferError> {
        let part =
            |batch: RecordBatch<'_>| Self { offsets: self.offsets.clone(), batches: batch.bytes().to_vec() };
        RecordBatch::batches(&self.batches).map(|batch| batch.map(part).map_err(damaged)).collect()
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.batches
    }

    /// Passes the timestamp and the body of each record to `visit`.
    pub(crate) fn each_record(
        &self,
        visit: &mut dyn FnMut(i64, RecordBody<'_>) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        self.each_at(&mut |_, timestamp, body| visit(timestamp, body))
    }

    /// Passes the offset, the timestamp and the body of each record to `visit`.
    pub(crate) fn each_at(
        &self,
        visit: &mut dyn FnMut(i64, i64, RecordBody<'_>) -> Result<(), TransferError>,
    ) -> Result<(), TransferError> {
        for batch in RecordBatch::batches(&self.batches) {
            let batch = batch.map_err(damaged)?;
            batch.verify_crc().map_err(damaged)?;
            let section = batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(damaged)?;
            for record in RecordIter::new(&section) {
                let record = record.map_err(damaged)?;
                if self.offsets.contains(&batch.offset_of(&record)) {
                    visit(batch.offset_of(&record), batch.timestamp_of(&record), record.body)?;
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn damaged(error: impl std::fmt::Display) -> TransferError {
    TransferError::Failed(format!("a record batch is damaged: {error}"))
}
