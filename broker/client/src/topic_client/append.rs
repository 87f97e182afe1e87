//! Appends a batch with `acks=all`, and without a producer id: brokers would remember one for each short-lived client.
//! A batch is sent again only if it is certain that it was not written.

use std::borrow::Cow;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::TopicPartition;
use millstream_wire::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millstream_wire::produce_response::ProduceResponse;
use millstream_wire::{ApiKey, ErrorCode, Records};

use super::{RETRY_TIME_MAX, TopicClient};
use crate::backoff::Backoff;
use crate::config::millis;
use crate::connection::REQUEST_TIMEOUT;
use crate::error::ClientError;

/// All in-sync replicas.
const ACKS_ALL: i16 = -1;

/// The errors that a leader may also return after it has appended the batch.
const UNCERTAIN: [ErrorCode; 5] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::UNKNOWN_SERVER_ERROR,
];

/// A batch that was acknowledged.
#[derive(Debug)]
pub struct AppendedBatch {
    pub base_offset: i64,
    /// The indexes of the records that an ingest has left out, ascending. Only clients of the admin listener get them.
    pub dropped: Vec<i32>,
}

/// A batch that was not acknowledged.
#[derive(Debug)]
pub struct AppendFailure {
    pub error: ClientError,
    pub may_be_written: bool,
    /// The records for which the batch was refused: their indexes in the batch, and the reasons.
    pub records: Vec<(usize, String)>,
}

impl AppendFailure {
    fn new(error: ClientError, may_be_written: bool) -> Box<Self> {
        Box::new(Self { error, may_be_written, records: Vec::new() })
    }
}

impl TopicClient {
    /// Returns when all in-sync replicas have the batch.
    pub fn append(
        &self,
        partition: i32,
        batch: Bytes,
    ) -> BoxFuture<'_, Result<AppendedBatch, Box<AppendFailure>>> {
        Box::pin(async move {
            let (of, mut backoff) = (self.partition(partition), Backoff::new(RETRY_TIME_MAX));
            loop {
                let failure = match self.append_once(&of, batch.clone()).await {
                    Ok(appended) => return Ok(appended),
                    Err(failure) => failure,
                };
                if failure.may_be_written || !self.wait_for_retry(&of, &failure.error, &mut backoff).await {
                    return Err(failure);
                }
            }
        })
    }

    async fn append_once(
        &self,
        of: &TopicPartition,
        batch: Bytes,
    ) -> Result<AppendedBatch, Box<AppendFailure>> {
        let leader = self.ready_leader(of).await.map_err(|error| AppendFailure::new(error, false))?;
        let request = batch_request(of, batch);
        let partitions = std::slice::from_ref(of);
        let answer =
            self.cluster.call_leader(leader, partitions, 2 * REQUEST_TIMEOUT, &request, |answer, _| {
                self.note_throttle(leader, answer.throttle_time_ms);
                outcome(answer, of)
            });
        answer.await.map_err(|error| AppendFailure::new(error, true))?
    }

    /// Returns the leader when it is reachable and the quota allows a batch. The answer to a request without records
    /// tells both.
    async fn ready_leader(&self, of: &TopicPartition) -> Result<i32, ClientError> {
        let leader = self.cluster.leader(ApiKey::Produce, of).await?;
        let has_answered = self.throttles.lock().contains_key(&leader);
        if !has_answered {
            let (empty, partitions) = (request(Vec::new()), std::slice::from_ref(of));
            let answer =
                self.cluster.call_leader(leader, partitions, REQUEST_TIMEOUT, &empty, |answer, _| {
                    self.note_throttle(leader, answer.throttle_time_ms);
                });
            answer.await?;
        }
        self.wait_for_quota(ApiKey::Produce, of, leader).await?;
        Ok(leader)
    }
}

fn request(topic_data: Vec<TopicProduceData<'_>>) -> ProduceRequest<'_> {
    ProduceRequest { transactional_id: None, acks: ACKS_ALL, timeout_ms: millis(REQUEST_TIMEOUT), topic_data }
}

fn outcome(answer: ProduceResponse<'_>, of: &TopicPartition) -> Result<AppendedBatch, Box<AppendFailure>> {
    let key = ApiKey::Produce;
    let Some(found) = answer.responses.into_iter().flat_map(|topic| topic.partition_responses).next() else {
        return Err(AppendFailure::new(ClientError::Incomplete { key, missing: of.topic.to_string() }, true));
    };
    let code = found.error_code;
    if !code.is_error() {
        let dropped = found.record_errors.iter().map(|record| record.batch_index).collect();
        return Ok(AppendedBatch { base_offset: found.base_offset, dropped });
    }
    let detail = found.error_message.map_or_else(String::new, |message| format!(": {message}"));
    let records = found.record_errors.into_iter().filter_map(|record| {
        Some((usize::try_from(record.batch_index).ok()?, record.batch_index_error_message?.into_owned()))
    });
    Err(Box::new(AppendFailure {
        error: ClientError::PartitionRefused { key, partition: of.clone(), code, detail },
        may_be_written: UNCERTAIN.contains(&code),
        records: records.collect(),
    }))
}

/// Returns a request that appends one batch.
pub(crate) fn batch_request(of: &TopicPartition, batch: Bytes) -> ProduceRequest<'_> {
    let data = PartitionProduceData { index: of.partition, records: Some(Records::from_chunks(vec![batch])) };
    let name = Cow::Borrowed(&*of.topic);
    request(vec![TopicProduceData { name, partition_data: vec![data], ..Default::default() }])
}
