//! Appends to the first partition of a topic and follows it, without a group, a producer id or a transaction.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{FetchedPartition, TopicPartition};
use millstream_record::{BatchBuilder, Compression, RecordBatch, RecordIter};
use millstream_wire::{ApiKey, ErrorCode};

use super::cluster::Cluster;
use super::connection::REQUEST_TIMEOUT;
use super::error::{ClientError, refused};
use super::fetcher::Fetcher;
use super::offsets::{Offsets, high_watermarks};
use super::topic_ids::TopicIds;
use super::transport::Connector;
use crate::topic_client::append::batch_request;

/// The size limit of an uncompressed batch whose records are read.
const BATCH_BYTES_MAX: usize = 64 << 20;

/// A record to append: its key, and its value unless it is a tombstone.
pub type NewRecord = (String, Option<Vec<u8>>);

/// A record that was read. A record without a key has an empty one here.
#[derive(Debug, Clone)]
pub struct ReadRecord {
    pub offset: i64,
    pub key: String,
    pub value: Option<Bytes>,
}

/// The first partition of a topic. It has connections of its own, so its reader does not delay those of others.
pub struct SinglePartition {
    cluster: Arc<Cluster>,
    partition: TopicPartition,
}

impl SinglePartition {
    pub fn new(connector: Arc<dyn Connector>, client_id: &str, principal: &str, topic: &str) -> Self {
        let cluster = Arc::new(Cluster::new(connector, client_id, principal));
        Self { cluster, partition: TopicPartition { topic: topic.into(), partition: 0 } }
    }

    pub fn topic(&self) -> &str {
        &self.partition.topic
    }

    /// Returns the offset after the last record that readers can see.
    pub fn end(&self) -> BoxFuture<'_, Result<i64, ClientError>> {
        Box::pin(async move {
            let ends = high_watermarks(&self.cluster, std::slice::from_ref(&self.partition)).await?;
            Ok(ends[&self.partition])
        })
    }

    /// Appends the records as one batch, and returns the offset of the first. The request is sent once, so the records
    /// are never duplicated. After an error, they may have been written or not.
    pub fn append<'a>(
        &'a self,
        records: &'a [NewRecord],
        now_ms: i64,
    ) -> BoxFuture<'a, Result<i64, ClientError>> {
        Box::pin(async move {
            let (key, partitions) = (ApiKey::Produce, std::slice::from_ref(&self.partition));
            let batch = batch_of(records, now_ms)
                .map_err(|reason| ClientError::OutputBatch { partition: self.partition.clone(), reason })?;
            let leader = self.cluster.leader(key, &self.partition).await?;
            let request = batch_request(&self.partition, batch);
            let answer =
                self.cluster.call_leader(leader, partitions, REQUEST_TIMEOUT, &request, |response, _| {
                    let found =
                        response.responses.first().and_then(|topic| topic.partition_responses.first());
                    found.map(|found| (found.error_code, found.base_offset))
                });
            match answer.await? {
                Some((ErrorCode::NONE, offset)) => Ok(offset),
                Some((code, _)) => {
                    self.cluster.forget_leaders(partitions);
                    Err(refused(key, self.partition.clone(), code))
                }
                None => Err(ClientError::Incomplete { key, missing: self.topic().to_owned() }),
            }
        })
    }

    /// Returns a reader that begins at an offset, or at the first record. It stays with the topic that has the name now.
    pub fn reader(&self, from: Option<i64>) -> BoxFuture<'_, Result<PartitionReader, ClientError>> {
        Box::pin(async move {
            let partitions = std::slice::from_ref(&self.partition);
            let topics = Arc::new(TopicIds::find(&self.cluster, partitions).await?);
            if !topics.exists(self.topic()) {
                let code = ErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
                return Err(refused(ApiKey::Fetch, self.partition.clone(), code));
            }
            let start: Offsets = from.map(|from| (self.partition.clone(), from)).into_iter().collect();
            let fetcher = Fetcher::new(Arc::clone(&self.cluster), topics, partitions, &start);
            Ok(PartitionReader { fetcher, position: from.unwrap_or(0) })
        })
    }
}

/// Reads the records of a partition in their order.
pub struct PartitionReader {
    fetcher: Fetcher,
    position: i64,
}

impl PartitionReader {
    /// Returns the offset after the batches that were read.
    pub fn position(&self) -> i64 {
        self.position
    }

    /// Waits for the next batches, and returns their records.
    pub fn read(&mut self) -> BoxFuture<'_, Result<Vec<ReadRecord>, ClientError>> {
        Box::pin(async move {
            let mut records = Vec::new();
            for fetched in self.fetcher.next().await? {
                self.position = read_into(&mut records, &fetched).map_err(|reason| {
                    let partition = TopicPartition { topic: Arc::clone(&fetched.topic), partition: 0 };
                    ClientError::FetchedBatch { partition, position: fetched.position, reason }
                })?;
            }
            Ok(records)
        })
    }
}

fn batch_of(records: &[NewRecord], now_ms: i64) -> Result<Bytes, String> {
    let mut batch = BatchBuilder::new(BATCH_BYTES_MAX).compression(Compression::Lz4);
    for (key, value) in records {
        batch
            .append(now_ms, Some(key.as_bytes()), value.as_deref(), [])
            .map_err(|error| error.to_string())?;
    }
    batch.finish().map(Bytes::from).map_err(|error| error.to_string())
}

/// Adds the fetched records to `records`, and returns the offset after them.
fn read_into(records: &mut Vec<ReadRecord>, fetched: &FetchedPartition) -> Result<i64, String> {
    let mut next = fetched.position;
    for batch in RecordBatch::batches(&fetched.batches) {
        let batch = batch.map_err(|error| error.to_string())?;
        next = next.max(batch.next_offset());
        if batch.is_control() {
            continue;
        }
        let section = batch.uncompressed_records(BATCH_BYTES_MAX).map_err(|error| error.to_string())?;
        for record in RecordIter::new(&section) {
            let record = record.map_err(|error| error.to_string())?;
            let offset = batch.offset_of(&record);
            if offset >= fetched.position {
                let key = String::from_utf8_lossy(record.key.unwrap_or_default()).into_owned();
                records.push(ReadRecord { offset, key, value: record.value.map(Bytes::copy_from_slice) });
            }
        }
    }
    Ok(next)
}
