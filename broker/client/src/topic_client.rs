//! Reads and writes the partitions of one topic at the caller's request, without a group and without reading ahead.
//!
//! It is made for clients that live for a moment. Their connections end before a broker can throttle them, so this
//! client keeps to the quotas itself: it waits for a short throttle time, and fails on a long one.

pub(crate) mod append;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use millstream_port::TopicPartition;
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::metadata_response::MetadataResponseTopic;
use millstream_wire::{ApiKey, ErrorCode};
use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

pub use self::append::{AppendFailure, AppendedBatch};
use super::backoff::{Backoff, retry};
use super::cluster::Cluster;
use super::config::{FETCH_WAIT_MAX, millis};
use super::connection::REQUEST_TIMEOUT;
use super::error::{ClientError, check, refused};
use super::fetcher::whole_batches::{FetchedBatches, whole_batches};
use super::offsets::{READ_COMMITTED, REPLICA_ID_CONSUMER, TIMESTAMP_EARLIEST, offsets_at};
use super::topics::describe;

/// How long a request is retried, for example while the cluster elects a leader.
const RETRY_TIME_MAX: Duration = Duration::from_secs(4);
/// The longest throttle time that is waited for by default.
const QUOTA_WAIT_MAX: Duration = Duration::from_secs(2);
/// A fetch that is not part of a fetch session (KIP-227).
const FINAL_SESSION_EPOCH: i32 = -1;

/// A topic as it was when it was opened.
pub struct TopicClient {
    cluster: Arc<Cluster>,
    name: Arc<str>,
    id: Uuid,
    partitions: i32,
    with_leaders: Vec<i32>,
    quota_wait_max: Duration,
    /// The time until which each broker that has answered throttles this client.
    throttles: Mutex<HashMap<i32, Instant>>,
}

impl TopicClient {
    /// Returns none if there is no such topic.
    pub fn open(cluster: Arc<Cluster>, name: &str) -> BoxFuture<'_, Result<Option<Self>, ClientError>> {
        Box::pin(async move {
            let read = |topic: &MetadataResponseTopic<'_>| {
                let led = topic.partitions.iter().filter(|partition| partition.leader_id >= 0);
                let led: Vec<i32> = led.map(|partition| partition.partition_index).collect();
                (topic.topic_id, i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX), led)
            };
            let found = describe(&cluster, [name], read).await?.remove(name);
            Ok(found.filter(|found| found.1 > 0).map(|(id, partitions, with_leaders)| Self {
                cluster,
                name: name.into(),
                id,
                partitions,
                with_leaders,
                quota_wait_max: QUOTA_WAIT_MAX,
                throttles: Mutex::default(),
            }))
        })
    }

    /// Sets the longest throttle time that is waited for.
    #[must_use]
    pub fn with_quota_wait(self, quota_wait_max: Duration) -> Self {
        Self { quota_wait_max, ..self }
    }

    pub fn name(&self) -> &Arc<str> {
        &self.name
    }

    /// Returns the id, which tells this topic from an earlier one with the same name.
    pub fn id(&self) -> Uuid {
        self.id
    }

    /// Returns the number of partitions, which is at least 1.
    pub fn partitions(&self) -> i32 {
        self.partitions
    }

    pub fn partitions_with_leaders(&self) -> &[i32] {
        &self.with_leaders
    }

    pub fn partition(&self, partition: i32) -> TopicPartition {
        TopicPartition { topic: Arc::clone(&self.name), partition }
    }

    /// Returns the result of [`offsets_at`] by partition.
    pub fn offsets<'a>(
        &'a self,
        partitions: &'a [i32],
        timestamp: i64,
    ) -> BoxFuture<'a, Result<BTreeMap<i32, i64>, ClientError>> {
        Box::pin(async move {
            let partitions: Vec<_> = partitions.iter().map(|index| self.partition(*index)).collect();
            let offsets = retry(RETRY_TIME_MAX, || offsets_at(&self.cluster, &partitions, timestamp)).await?;
            Ok(partitions.iter().map(|of| (of.partition, offsets[of])).gather())
        })
    }

    /// Returns committed batches from an offset on, which must be below the last stable offset, and the offset after
    /// them. The first batch may exceed `bytes_max`. Records that were deleted meanwhile are skipped.
    pub fn fetch(
        &self,
        partition: i32,
        offset: i64,
        bytes_max: i32,
    ) -> BoxFuture<'_, Result<(Bytes, i64), ClientError>> {
        Box::pin(async move {
            let (of, mut backoff) = (self.partition(partition), Backoff::new(RETRY_TIME_MAX));
            loop {
                let error = match self.fetch_once(&of, offset, bytes_max).await {
                    Ok(FetchedBatches { batches, next_offset }) => return Ok((batches, next_offset)),
                    Err(error) => error,
                };
                if error.code() == Some(ErrorCode::OFFSET_OUT_OF_RANGE) {
                    let start = self.offsets(&[partition], TIMESTAMP_EARLIEST).await?[&partition];
                    return if start > offset { Ok((Bytes::new(), start)) } else { Err(error) };
                }
                if !self.wait_for_retry(&of, &error, &mut backoff).await {
                    return Err(error);
                }
            }
        })
    }

    async fn fetch_once(
        &self,
        of: &TopicPartition,
        offset: i64,
        bytes_max: i32,
    ) -> Result<FetchedBatches, ClientError> {
        let key = ApiKey::Fetch;
        let leader = self.cluster.leader(key, of).await?;
        self.wait_for_quota(key, of, leader).await?;
        let asked = FetchPartition {
            partition: of.partition,
            current_leader_epoch: self.cluster.leader_epoch(of, leader),
            fetch_offset: offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        let request = FetchRequest {
            replica_id: REPLICA_ID_CONSUMER,
            max_wait_ms: millis(FETCH_WAIT_MAX),
            min_bytes: 1,
            max_bytes: bytes_max,
            isolation_level: READ_COMMITTED,
            session_epoch: FINAL_SESSION_EPOCH,
            topics: vec![FetchTopic { topic_id: self.id, partitions: vec![asked], ..Default::default() }],
            ..Default::default()
        };
        let partitions = std::slice::from_ref(of);
        let answer =
            self.cluster.call_leader(leader, partitions, REQUEST_TIMEOUT, &request, |answer, frame| {
                self.note_throttle(leader, answer.throttle_time_ms);
                check(key, answer.error_code)?;
                // A broker that throttles, or has no memory, answers without records.
                let later = || refused(key, of.clone(), ErrorCode::OFFSET_NOT_AVAILABLE);
                let found = answer.responses.into_iter().flat_map(|topic| topic.partitions).next();
                let found = found.ok_or_else(later)?;
                if found.error_code.is_error() {
                    return Err(refused(key, of.clone(), found.error_code));
                }
                let records = found.records.map_or_else(Bytes::new, |records| records.share(frame));
                match whole_batches(&records, offset, found.aborted_transactions.unwrap_or_default()) {
                    Ok(batches) => batches.ok_or_else(later),
                    Err(reason) => {
                        let (partition, reason) = (of.clone(), reason.to_string());
                        Err(ClientError::FetchedBatch { partition, position: offset, reason })
                    }
                }
            });
        answer.await?
    }

    /// Returns false if the request must not be sent again.
    async fn wait_for_retry(&self, of: &TopicPartition, error: &ClientError, backoff: &mut Backoff) -> bool {
        if error.is_misdirected() {
            self.cluster.forget_leaders([of]);
        }
        error.is_retriable()
            && error.code() != Some(ErrorCode::THROTTLING_QUOTA_EXCEEDED)
            && backoff.wait_after(error).await
    }

    fn note_throttle(&self, broker: i32, throttle_time_ms: i32) {
        let until = Instant::now() + Duration::from_millis(u64::try_from(throttle_time_ms).unwrap_or(0));
        self.throttles.lock().entry(broker).and_modify(|known| *known = until.max(*known)).or_insert(until);
    }

    async fn wait_for_quota(&self, key: ApiKey, of: &TopicPartition, broker: i32) -> Result<(), ClientError> {
        let until = self.throttles.lock().get(&broker).copied();
        let wait = until.map_or(Duration::ZERO, |until| until.saturating_duration_since(Instant::now()));
        if wait > self.quota_wait_max {
            let detail = format!(": your quota is used up: try again in {} s", wait.as_secs() + 1);
            let code = ErrorCode::THROTTLING_QUOTA_EXCEEDED;
            return Err(ClientError::PartitionRefused { key, partition: of.clone(), code, detail });
        }
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
        Ok(())
    }
}
