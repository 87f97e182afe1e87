//! Writes batches in the order of their sequence numbers, with `acks=all`, and retries wherever that is safe.
//!
//! Kafka allows at most one batch of each partition in a request. So several batches of a partition are sent in
//! several requests, concurrently and in order. A broker that has not appended one of them refuses the later ones
//! (OUT_OF_ORDER_SEQUENCE_NUMBER). A broker that has appended a batch recognises it when it is sent again, because a
//! batch keeps its sequence number for all attempts and all leaders.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use millstream_port::TopicPartition;
use millstream_wire::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use millstream_wire::produce_response::ProduceResponse;
use millstream_wire::{ApiKey, ErrorCode, STORED_AS_SENT};
use tokio::time::Instant;

use super::outcome::{Evaluation, Outcome, evaluate};
use super::pending_batch::{PendingBatch, StoredBatch};
use super::plan::{PlannedRequest, plan};
use super::sequence::assign_sequences;
use crate::LOG_TARGET;
use crate::backoff::Backoff;
use crate::by_topic::by_topic;
use crate::cluster::Cluster;
use crate::config::millis;
use crate::connection::{CallLimits, REQUEST_TIMEOUT};
use crate::error::{ClientError, refused};
use crate::versions::TransactionProtocol;

/// All in-sync replicas.
const ACKS_ALL: i16 = -1;

/// How long a leader may wait for its followers.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// How long batches wait for a partition that the brokers don't know. They learn of a new one within a moment. After
/// this time the partition is considered deleted: the stage opens another port, and reads again which partitions there
/// are.
pub(super) const UNKNOWN_TIME_MAX: Duration = Duration::from_secs(5);

/// The identity of a producer in the cluster.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    /// The sequence number of the next record of each partition; 0 for partitions without an entry.
    next_sequences: HashMap<TopicPartition, i32>,
    /// The partitions that have a batch of this producer epoch.
    written: HashSet<TopicPartition>,
}

impl Identity {
    pub(super) fn new(producer_id: i64, producer_epoch: i16) -> Self {
        Self { producer_id, producer_epoch, next_sequences: HashMap::new(), written: HashSet::new() }
    }

    /// Continues with the same epoch and sequence numbers in the next transaction. Its first batches are sent alone
    /// again, because their leaders ask the coordinator before they append them.
    pub(super) fn continue_in_next_transaction(&mut self) {
        self.written.clear();
    }
}

/// The error code, the message and the base offset for the batch of each partition.
type Answers = HashMap<TopicPartition, (ErrorCode, Option<String>, i64)>;

/// The outcome of each pending batch, in the same order, and an error that a retry may fix.
struct Round {
    outcomes: Vec<Outcome>,
    error: Option<ClientError>,
}

pub(super) struct Written {
    /// Empty after a retry: the answer to a repeated batch does not tell how the first attempt was stored.
    pub(super) stored: Vec<StoredBatch>,
    /// The batches that need a new producer id.
    pub(super) refused: Vec<PendingBatch>,
}

pub(super) struct Writer {
    pub(super) cluster: Arc<Cluster>,
    /// Set if all batches belong to transactions.
    transactional_id: Option<String>,
    pub(super) protocol: TransactionProtocol,
}

impl Writer {
    pub(super) fn new(cluster: Arc<Cluster>, transactional_id: Option<String>) -> Self {
        Self { cluster, transactional_id, protocol: TransactionProtocol::Implicit }
    }

    /// Returns the same writer for another principal.
    pub(super) fn through(&self, cluster: &Arc<Cluster>) -> Self {
        Self {
            cluster: Arc::clone(cluster),
            transactional_id: self.transactional_id.clone(),
            protocol: self.protocol,
        }
    }

    /// Writes batches. Returns the batches that need a new producer id, but only after all other batches are written: a
    /// leader detects the duplicate of a retried batch only if the same producer sends it.
    ///
    /// After an error, some batches may have been written.
    pub(super) async fn write(
        &self,
        identity: &mut Identity,
        mut pending: Vec<PendingBatch>,
        backoff: &mut Backoff,
    ) -> Result<Written, ClientError> {
        let mut stored = Vec::new();
        let mut has_retried = false;
        let mut waiting = Vec::new();
        let mut unknown_since: Option<Instant> = None;
        while !pending.is_empty() {
            assign_sequences(&mut pending, &mut identity.next_sequences);
            let Round { outcomes, error } = self.send(identity, &pending, &mut stored).await?;
            let Evaluation { written, broken } = evaluate(&pending, &outcomes);
            let appended = pending.iter().zip(&written).filter(|(_, written)| **written);
            identity.written.extend(appended.map(|(batch, _)| batch.partition.clone()));
            let mut written = written.into_iter();
            pending.retain(|_| !written.next().unwrap_or(false));
            let Some(error) = error else { continue };
            has_retried = true;
            tracing::debug!(target: LOG_TARGET, error = &error as &dyn std::error::Error, "batches are sent again");
            if !error.is_unknown_partition() {
                unknown_since = None;
            } else if unknown_since.get_or_insert_with(Instant::now).elapsed() >= UNKNOWN_TIME_MAX {
                return Err(error);
            }
            if !backoff.wait_after(&error).await {
                return Err(error);
            }
            if !broken.is_empty() {
                tracing::warn!(target: LOG_TARGET, %error, "the producer's sequence is broken: continuing with another producer");
                waiting.extend(pending.extract_if(.., |batch| broken.contains(&batch.partition)));
            }
        }
        Ok(Written { stored: if has_retried { Vec::new() } else { stored }, refused: waiting })
    }

    /// Sends as many batches as may be in flight. Fails if a retry would not help.
    async fn send(
        &self,
        identity: &Identity,
        pending: &[PendingBatch],
        stored: &mut Vec<StoredBatch>,
    ) -> Result<Round, ClientError> {
        let mut outcomes = vec![Outcome::Unsent; pending.len()];
        let partitions: Vec<TopicPartition> = pending.iter().map(|batch| batch.partition.clone()).collect();
        let leaders = match self.cluster.leaders(&partitions).await {
            Ok(leaders) => leaders,
            Err(error) => return Ok(Round { outcomes, error: first_retriable(None, error)? }),
        };
        let mut error = None;
        for (partition, leader) in partitions.iter().zip(&leaders) {
            if let Err(code) = leader {
                error = first_retriable(error, refused(ApiKey::Produce, partition.clone(), *code))?;
            }
        }
        let requests = plan(pending, &leaders, &identity.written);
        // The requests are polled in order, so that they reach the leader in order.
        let answers = requests.iter().map(|PlannedRequest { leader, places }| {
            self.send_one(identity, *leader, places.iter().map(|&at| &pending[at]).collect())
        });
        for (PlannedRequest { places, .. }, answer) in requests.iter().zip(join_all(answers).await) {
            match answer {
                Ok(mut answers) => {
                    for &at in places {
                        let partition = &pending[at].partition;
                        outcomes[at] =
                            match partition_outcome(&mut answers, partition) {
                                Ok(offset) => {
                                    stored.extend(offset.map(|offset| {
                                        StoredBatch::new(pending[at].clone(), identity, offset)
                                    }));
                                    Outcome::Written
                                }
                                Err(refused) => {
                                    if refused.is_misdirected() {
                                        self.cluster.forget_leaders([partition]);
                                    }
                                    let outcome = Outcome::of(&refused);
                                    error = first_retriable(error, refused)?;
                                    outcome
                                }
                            };
                    }
                }
                Err(lost) => {
                    error = first_retriable(error, lost)?;
                    places.iter().for_each(|&at| outcomes[at] = Outcome::Retry);
                }
            }
        }
        Ok(Round { outcomes, error })
    }

    async fn send_one(
        &self,
        identity: &Identity,
        leader: i32,
        batches: Vec<&PendingBatch>,
    ) -> Result<Answers, ClientError> {
        let partitions: Vec<TopicPartition> = batches.iter().map(|batch| batch.partition.clone()).collect();
        let is_transactional = self.transactional_id.is_some();
        let data = batches.into_iter().map(|batch| {
            let records = batch.records_from(identity, is_transactional);
            let data = PartitionProduceData { index: batch.partition.partition, records: Some(records) };
            (Arc::clone(&batch.partition.topic), data)
        });
        let topic = |(name, partition_data): (Arc<str>, _)| TopicProduceData {
            name: Cow::Owned(name.as_ref().to_owned()),
            partition_data,
            ..Default::default()
        };
        let request = ProduceRequest {
            transactional_id: self.transactional_id.as_deref().map(Cow::Borrowed),
            acks: ACKS_ALL,
            timeout_ms: millis(REPLICATION_TIMEOUT),
            topic_data: by_topic(data).into_iter().map(topic).collect(),
        };
        let limits = CallLimits { timeout: REPLICATION_TIMEOUT + REQUEST_TIMEOUT, protocol: self.protocol };
        let read = |response: ProduceResponse<'_>, _: &Bytes| read_answers(response);
        self.cluster.call_leader(leader, &partitions, limits, &request, read).await
    }
}

fn read_answers(response: ProduceResponse<'_>) -> Answers {
    let mut answers = Answers::new();
    for topic in response.responses {
        let name: Arc<str> = topic.name.as_ref().into();
        for found in topic.partition_responses {
            let partition = TopicPartition { topic: Arc::clone(&name), partition: found.index };
            answers.insert(
                partition,
                (found.error_code, found.error_message.map(Cow::into_owned), found.base_offset),
            );
        }
    }
    answers
}

/// Returns the base offset of a batch that is stored as it was sent.
fn partition_outcome(answers: &mut Answers, partition: &TopicPartition) -> Result<Option<i64>, ClientError> {
    let key = ApiKey::Produce;
    match answers.remove(partition) {
        Some((ErrorCode::NONE, Some(message), offset)) if message == STORED_AS_SENT => Ok(Some(offset)),
        // The batch was already written by an earlier attempt, whose answer was lost.
        Some((ErrorCode::NONE | ErrorCode::DUPLICATE_SEQUENCE_NUMBER, ..)) => Ok(None),
        Some((code, message, _)) => {
            let detail = message.map_or_else(String::new, |message| format!(": {message}"));
            Err(ClientError::PartitionRefused { key, partition: partition.clone(), code, detail })
        }
        None => {
            let missing = format!("{}-{}", partition.topic, partition.partition);
            Err(ClientError::Incomplete { key, missing })
        }
    }
}

/// Returns the first error that a retry may fix. Fails with an error that a retry can't fix.
fn first_retriable(
    so_far: Option<ClientError>,
    error: ClientError,
) -> Result<Option<ClientError>, ClientError> {
    if Outcome::of(&error) == Outcome::Refused { Err(error) } else { Ok(Some(so_far.unwrap_or(error))) }
}
