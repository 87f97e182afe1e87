//! A request to a leader in flight: for the first offsets of partitions, or for their records.

use std::collections::HashMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};
use millstream_port::TopicPartition;
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::fetch_response::{AbortedTransaction, FetchResponse};
use millstream_wire::{ApiKey, ErrorCode, STRICT_LOG_START};
use tokio::time::Instant;

use super::position::{Place, Position};
use crate::by_topic::by_topic;
use crate::cluster::Cluster;
use crate::config::{FETCH_PARTITION_DIVISOR, millis};
use crate::connection::REQUEST_TIMEOUT;
use crate::error::{ClientError, check};
use crate::offsets::{Offsets, READ_COMMITTED, REPLICA_ID_CONSUMER, Visible, list_offsets_at};
use crate::topic_ids::TopicIds;

/// A fetch that is not part of a fetch session (KIP-227).
const FINAL_SESSION_EPOCH: i32 = -1;

/// The part of an answer for one partition.
pub(super) struct PartitionAnswer {
    pub(super) partition: TopicPartition,
    pub(super) code: ErrorCode,
    pub(super) log_start_offset: i64,
    pub(super) last_stable_offset: i64,
    pub(super) aborted: Vec<AbortedTransaction>,
    pub(super) records: Bytes,
}

pub(super) enum Answer {
    Offsets(Offsets),
    Records(Vec<PartitionAnswer>),
}

pub(super) struct LeaderRequest {
    pub(super) leader: i32,
    /// The requested partitions, with their positions at the time of the request.
    pub(super) asked: HashMap<TopicPartition, Place>,
    /// The time until which the broker may wait.
    pub(super) waits_until: Instant,
    answer: MaybeDone<BoxFuture<'static, Result<Answer, ClientError>>>,
}

impl LeaderRequest {
    /// Requests the offsets of the partitions that have none yet. If all have one, requests records, for which the
    /// broker waits at most `wait_max`.
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        topics: &Arc<TopicIds>,
        leader: i32,
        positions: &[&Position],
        wait_max: Duration,
        bytes_max: i32,
        is_strict: bool,
    ) -> Self {
        let (cluster, now) = (Arc::clone(cluster), Instant::now());
        let asked = |position: &&&Position| (position.partition.clone(), position.place);
        let unknown: HashMap<_, _> =
            positions.iter().filter(|position| position.place.offset.is_none()).map(|p| asked(&p)).collect();
        if unknown.is_empty() {
            let request = fetch_request(topics, positions, wait_max, bytes_max, is_strict, |of| {
                cluster.leader_epoch(of, leader)
            });
            let topics = Arc::clone(topics);
            let partitions: Vec<_> = positions.iter().map(|position| position.partition.clone()).collect();
            let answer = async move {
                let timeout = wait_max + REQUEST_TIMEOUT;
                let read = |response: FetchResponse<'_>, frame: &Bytes| read_answer(&topics, response, frame);
                let answer = cluster.call_leader(leader, &partitions, timeout, &request, read);
                answer.await?.map(Answer::Records)
            };
            let asked = positions.iter().map(|p| asked(&p)).collect();
            return Self { leader, asked, waits_until: now + wait_max, answer: maybe_done(answer.boxed()) };
        }
        let questions: Vec<_> = unknown.iter().map(|(of, place)| (of.clone(), place.begin)).collect();
        let answer = async move {
            list_offsets_at(&cluster, leader, &questions, Visible::Committed).await.map(Answer::Offsets)
        };
        Self { leader, asked: unknown, waits_until: now, answer: maybe_done(answer.boxed()) }
    }

    pub(super) fn covers(&self, position: &Position) -> bool {
        self.asked.get(&position.partition) == Some(&position.place)
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.answer.poll_unpin(context)
    }
}

/// Polls all requests until one is answered, and removes that one.
pub(super) async fn first_answered(
    requests: &mut Vec<LeaderRequest>,
) -> (LeaderRequest, Result<Answer, ClientError>) {
    poll_fn(|context| {
        for place in 0..requests.len() {
            if requests[place].poll(context).is_ready() {
                // The other requests stay in order: the oldest is polled first.
                let mut request = requests.remove(place);
                let answer = Pin::new(&mut request.answer).take_output();
                return Poll::Ready((request, answer.expect("it has just been answered")));
            }
        }
        Poll::Pending
    })
    .await
}

/// Polls all requests, and keeps the answers for later.
pub(super) async fn drive(requests: &mut [LeaderRequest]) -> std::convert::Infallible {
    poll_fn(|context| {
        for request in requests.iter_mut() {
            let _ = request.poll(context);
        }
        Poll::Pending
    })
    .await
}

fn fetch_request(
    ids: &TopicIds,
    positions: &[&Position],
    wait_max: Duration,
    bytes_max: i32,
    is_strict: bool,
    leader_epoch: impl Fn(&TopicPartition) -> i32,
) -> FetchRequest<'static> {
    let partitions = positions.iter().filter_map(|position| {
        let question = FetchPartition {
            partition: position.partition.partition,
            current_leader_epoch: leader_epoch(&position.partition),
            fetch_offset: position.place.offset?,
            log_start_offset: if is_strict { STRICT_LOG_START } else { -1 },
            partition_max_bytes: bytes_max / FETCH_PARTITION_DIVISOR,
            ..Default::default()
        };
        Some((Arc::clone(&position.partition.topic), question))
    });
    let topic = |(name, partitions): (Arc<str>, _)| FetchTopic {
        topic_id: ids.id(&name),
        partitions,
        ..Default::default()
    };
    FetchRequest {
        replica_id: REPLICA_ID_CONSUMER,
        max_wait_ms: millis(wait_max),
        min_bytes: 1,
        max_bytes: bytes_max,
        isolation_level: READ_COMMITTED,
        session_epoch: FINAL_SESSION_EPOCH,
        topics: by_topic(partitions).into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn read_answer(
    ids: &TopicIds,
    response: FetchResponse<'_>,
    frame: &Bytes,
) -> Result<Vec<PartitionAnswer>, ClientError> {
    check(ApiKey::Fetch, response.error_code)?;
    let mut answers = Vec::new();
    for topic in response.responses {
        let Some(name) = ids.name(topic.topic_id) else { continue };
        answers.extend(topic.partitions.into_iter().map(|found| PartitionAnswer {
            partition: TopicPartition { topic: Arc::clone(name), partition: found.partition_index },
            code: found.error_code,
            log_start_offset: found.log_start_offset,
            last_stable_offset: found.last_stable_offset,
            aborted: found.aborted_transactions.unwrap_or_default(),
            records: found.records.map_or_else(Bytes::new, |records| records.share(frame)),
        }));
    }
    Ok(answers)
}
