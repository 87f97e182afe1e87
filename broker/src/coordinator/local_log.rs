//! Implements [`TopicLog`] with the partitions of this broker.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use millstream_record::{BatchBuilder, RecordBatch, RecordIter};
use tokio::time::Instant;

use crate::blocking::blocking;
use crate::clock::SharedClock;
use crate::coordinator::{self, LogChunk, LogRecord, TopicLog};
use crate::ids::{LeaderEpoch, Offset, PartitionIndex};
use crate::log;
use crate::log::batch::OPENED_BYTES_MAX;
use crate::log::partition::Log;
use crate::log::read::ReadRequest;
use crate::partition::{
    Acks, AppendError, FetchWait, InvalidBatch, LocalTopics, Origin, Partition, Unavailable,
};
use crate::write_order::WriteOrder;

/// Size of the chunks in which a partition is replayed.
const REPLAY_BYTES: usize = 1024 * 1024;
/// Interval between checks whether a new leader knows its log end.
const END_INTERVAL: Duration = Duration::from_millis(5);
/// Longest time that an append waits for free disk space or for replicas. Some clients retry at once after an error,
/// and a refusal is so cheap that they would retry in a busy loop.
const RETRY_TIME_MAX: Duration = Duration::from_secs(1);
/// Interval between attempts to append.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Lower bound for the batch size limit of an append. `max.message.bytes` is meant for clients. One append contains
/// the commits of many clients, which would all fail if that limit were low.
const BATCH_BYTES_MIN: usize = 1024 * 1024;

#[derive(Clone)]
pub(crate) struct LocalLog {
    topic: &'static str,
    topics: Arc<LocalTopics>,
    clock: SharedClock,
    order: Option<Arc<WriteOrder>>,
}

impl LocalLog {
    pub(crate) fn new(topic: &'static str, topics: Arc<LocalTopics>, clock: SharedClock) -> Self {
        Self { topic, topics, clock, order: None }
    }

    /// Lets appends share a commit with the writes that depend on them, if `order` allows it.
    pub(crate) fn in_order(self, order: &Arc<WriteOrder>) -> Self {
        Self { order: Some(Arc::clone(order)), ..self }
    }

    fn partition(&self, index: PartitionIndex) -> Result<Arc<Partition>, Unavailable> {
        let topic = self.topics.by_name(self.topic).ok_or(Unavailable::Unknown)?;
        topic.partition(index.0).cloned()
    }

    /// Queues the records as one batch; returns the partition and the offset after the batch.
    fn begin(
        &self,
        index: PartitionIndex,
        leader_epoch: LeaderEpoch,
        records: &[LogRecord],
    ) -> Result<(Arc<Partition>, Offset), coordinator::AppendError> {
        let partition = self.partition(index).map_err(|unavailable| match unavailable {
            Unavailable::Unknown => coordinator::AppendError::UnknownPartition,
            Unavailable::Offline => coordinator::AppendError::StorageFailed,
            Unavailable::NotLeader => coordinator::AppendError::NotLeader,
        })?;
        if !partition.has_enough_replicas() {
            return Err(coordinator::AppendError::NotEnoughReplicas);
        }
        let bytes_max = usize::try_from(partition.config().max_message_bytes).unwrap_or(0);
        let mut batch = BatchBuilder::new(bytes_max.max(BATCH_BYTES_MIN));
        for record in records {
            batch
                .append(self.clock.wall_ms(), Some(&record.key), record.value.as_deref(), [])
                .map_err(|_| coordinator::AppendError::TooLarge)?;
        }
        let bytes = batch.finish().map_err(|_| coordinator::AppendError::TooLarge)?;
        match partition.append(bytes.into(), Origin::Coordinator(leader_epoch), Acks::All) {
            Ok(appended) => Ok((partition, appended.base_offset.plus(appended.records))),
            Err(AppendError::Invalid(InvalidBatch::TooLarge { .. })) => {
                Err(coordinator::AppendError::TooLarge)
            }
            Err(AppendError::Log(log::error::AppendError::QueueFull { .. })) => {
                Err(coordinator::AppendError::TimedOut)
            }
            Err(AppendError::Log(log::error::AppendError::Deleted)) => {
                Err(coordinator::AppendError::UnknownPartition)
            }
            Err(AppendError::Log(log::error::AppendError::DiskFull { .. })) => {
                Err(coordinator::AppendError::TimedOut)
            }
            Err(AppendError::Storage(_) | AppendError::Log(log::error::AppendError::Fenced(_))) => {
                Err(coordinator::AppendError::StorageFailed)
            }
            Err(AppendError::NotLeader) => Err(coordinator::AppendError::NotLeader),
            Err(
                AppendError::Invalid(_)
                | AppendError::Producer(_)
                | AppendError::Unverified
                | AppendError::BehindRejected
                | AppendError::OpenTransaction
                | AppendError::OtherEnd,
            ) => unreachable!("the batch was built here, without a producer"),
        }
    }
}

impl TopicLog for LocalLog {
    fn append(
        &self,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        records: Vec<LogRecord>,
    ) -> BoxFuture<'static, Result<(), coordinator::AppendError>> {
        let (log, mut begun) = (self.clone(), self.begin(partition, leader_epoch, &records));
        async move {
            let deadline = Instant::now() + RETRY_TIME_MAX;
            while let Err(error) = &begun
                && error.is_retriable()
                && Instant::now() < deadline
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
                begun = log.begin(partition, leader_epoch, &records);
            }
            let (partition, end) = begun?;
            committed(&partition, leader_epoch, end).await
        }
        .boxed()
    }

    fn has_total_order(&self) -> bool {
        self.order.as_ref().is_some_and(|order| order.is_total())
    }

    fn try_queue(
        &self,
        partition: PartitionIndex,
        leader_epoch: LeaderEpoch,
        records: &[LogRecord],
    ) -> Option<BoxFuture<'static, Result<(), coordinator::AppendError>>> {
        let (partition, end) = self.begin(partition, leader_epoch, records).ok()?;
        Some(async move { committed(&partition, leader_epoch, end).await }.boxed())
    }

    fn read(
        &self,
        partition: PartitionIndex,
        from: Offset,
    ) -> BoxFuture<'static, Result<LogChunk, coordinator::ReadError>> {
        let (topic, partition) = (self.topic, self.partition(partition));
        async move {
            let partition = partition.map_err(|_| coordinator::ReadError::NotLeader)?;
            // A new leader has all acknowledged records, but only its followers' positions show which ones are
            // committed.
            while !partition.knows_end() {
                if !partition.is_leader() || partition.is_deleted() {
                    return Err(coordinator::ReadError::NotLeader);
                }
                tokio::time::sleep(END_INTERVAL).await;
            }
            let upper_bound = partition.bounds().high_watermark;
            let log = Arc::clone(&partition.log);
            let chunk = blocking(move || read_chunk(&log, topic, from, upper_bound)).await;
            chunk.map_err(|error| coordinator::ReadError::Storage(Box::new(error)))
        }
        .boxed()
    }
}

/// Waits until all records below `end` are committed, even while too few replicas are in sync. A producer gets an
/// error in that case, but a coordinator must know the final result.
async fn committed(
    partition: &Partition,
    leader_epoch: LeaderEpoch,
    end: Offset,
) -> Result<(), coordinator::AppendError> {
    let wait = FetchWait::default();
    loop {
        partition.wait(&wait.0);
        let high_watermark = partition.bounds().high_watermark;
        // Checked after reading the high watermark: after a change of leader, the offsets may belong to other
        // records.
        if partition.check_epoch(Some(leader_epoch)).is_err() {
            return Err(coordinator::AppendError::NotLeader);
        }
        if high_watermark >= end {
            return Ok(());
        }
        if partition.log.has_failed() {
            return Err(coordinator::AppendError::StorageFailed);
        }
        wait.0.changed().await;
    }
}

fn read_chunk(
    log: &Log,
    topic: &str,
    from: Offset,
    upper_bound: Offset,
) -> Result<LogChunk, log::read::ReadError> {
    let from = from.max(log.log_start_offset());
    let request = ReadRequest { from, upper_bound, bytes_max: REPLAY_BYTES, min_one_batch: true };
    let outcome = log.read_blocking(&request)?;
    let Some((_, end)) = outcome.offsets else { return Ok(LogChunk { records: Vec::new(), next: None }) };
    let bytes = Bytes::from(outcome.data.concat());
    let mut records = Vec::new();
    for batch in RecordBatch::batches(&bytes) {
        let section = batch.ok().and_then(|batch| batch.uncompressed_records(OPENED_BYTES_MAX).ok());
        let Some(section) = section else {
            // No coordinator could replay a damaged batch. The others are still useful.
            tracing::error!(log = %log.topic_id_partition(), "skipping a damaged batch of {topic}");
            continue;
        };
        for record in RecordIter::new(&section).map_while(Result::ok) {
            records.push(LogRecord {
                key: Bytes::copy_from_slice(record.key.unwrap_or_default()),
                value: record.value.map(Bytes::copy_from_slice),
            });
        }
    }
    Ok(LogChunk { records, next: Some(end) })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;
    use crate::metadata::{Command, ConfigResource};
    use crate::partition::testing::{Cluster, Node, TOPIC};

    /// Regression: the coordinator took its records for committed when it got the answer that a producer gets if too
    /// few replicas are in sync.
    #[tokio::test]
    async fn an_append_completes_when_it_is_committed_or_another_broker_leads() {
        let mut cluster = Cluster::new(&[&[1, 2]], &[("min.insync.replicas", "2")]);
        let mut node = Node::start(1);
        node.learn(&cluster);
        let partition = node.partition(0);
        let origin = Origin::Coordinator(LeaderEpoch(0));
        let end = partition.append(node.batch(0, 1), origin, Acks::All).unwrap().base_offset.plus(1);
        node.write();
        let mut first = pin!(committed(&partition, LeaderEpoch(0), end));
        assert_eq!(first.as_mut().now_or_never(), None);
        cluster.change(0, None, Some(&[1]));
        node.learn(&cluster);
        assert_eq!(first.as_mut().now_or_never(), None, "too few replicas have the record");
        let changes = [("min.insync.replicas".to_owned(), Some("1".to_owned()))].into();
        cluster.command(&Command::ConfigChange { resource: ConfigResource::Topic(TOPIC), changes });
        node.learn(&cluster);
        assert_eq!(first.as_mut().now_or_never(), Some(Ok(())));
        let mut second = pin!(committed(&partition, LeaderEpoch(0), end.plus(1)));
        assert_eq!(second.as_mut().now_or_never(), None);
        cluster.change(0, Some(2), Some(&[1, 2]));
        node.learn(&cluster);
        assert_eq!(second.as_mut().now_or_never(), Some(Err(coordinator::AppendError::NotLeader)));
    }
}
