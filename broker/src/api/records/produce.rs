//! Produce: appends batches. It starts when it is read, so that one commit serves all requests that a client has in
//! flight, and is answered when its batches are acknowledged.
//!
//! A batch that an ingest hook processes, or that must be decompressed to be checked, gets its place in the partition's
//! lane when it is read, and its offsets when its turn comes (`hooks/ingest.rs`).
//!
//! A request whose batches begin a transaction starts later: see `produce/transaction.rs`.

mod transaction;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use millstream_record::{Compression, RecordBatch};
use millstream_wire::produce_request::{ProduceRequest, TopicProduceData};
use millstream_wire::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, ProduceResponse,
    TopicProduceResponse,
};
use millstream_wire::{ErrorCode, STORED_AS_SENT};
use tokio::sync::OnceCell;
use tokio::sync::oneshot::error::RecvError;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

pub(in crate::api) use self::transaction::{Refusals, begins_transaction, join_transaction};
use super::leader_hints::LeaderHints;
use crate::admin::TopicError;
use crate::api::{Needs, Outcome, RequestContext, RequestError};
use crate::broker::Broker;
use crate::config::HostPort;
use crate::hooks::{Appending, IngestBinding, IngestError, Sender};
use crate::ids::{Offset, PartitionIndex, TopicId};
use crate::log::batch::ProducerBatch;
use crate::metadata::{BrokerImage, MetadataImage, Unconfirmed};
use crate::partition::{
    Acks, AppendError, Appended, Inadmissible, InvalidBatch, LocalTopic, Partition, RecordRefusal,
    Unacknowledged,
};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};
use crate::write_order::Confirm;

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Write, ResourceType::Topic), (Operation::Write, ResourceType::TransactionalId)];

const ACKS_ALL: i16 = -1;
const ACKS_NONE: i16 = 0;
const ACKS_LEADER: i16 = 1;
/// From this version on, batches may be compressed with zstd (KIP-110). Older consumers can't read them.
const ZSTD_VERSION: i16 = 7;
const KAFKAJS_VERSION_MAX: i16 = 7;
/// From this version on, the response names the new leader of a partition.
const HINTS_VERSION: i16 = 10;
/// From this version on, topics have ids instead of names.
const TOPIC_ID_VERSION: i16 = 13;
/// Shortest time for this broker's own work, even if the client's timeout is shorter.
const STORED_TIME_MIN: Duration = Duration::from_secs(30);

/// A Produce whose batches have their offsets, or their places in their partitions' lanes.
pub(in crate::api) struct Pending {
    acks: i16,
    timeout: Duration,
    confirm: Confirm,
    /// The metadata at the arrival of the request.
    image: Arc<MetadataImage>,
    topics: Vec<PendingTopic>,
}

/// The times at which a Produce times out.
#[derive(Clone, Copy)]
struct Deadlines {
    /// For this broker's own work: an ingest hook, and the disk.
    stored: Instant,
    /// For the other replicas. As in Kafka, the client's timeout counts for them alone.
    acknowledged: Instant,
}

impl Deadlines {
    fn new(timeout: Duration) -> Self {
        let now = Instant::now();
        Self { stored: now + timeout.max(STORED_TIME_MIN), acknowledged: now + timeout }
    }
}

struct PendingTopic {
    name: String,
    topic_id: Uuid,
    partitions: Vec<(i32, Result<Appending, Refusal>)>,
    /// True if a pipeline writes in a transaction, and no ingest can change its records.
    reports_unchanged: bool,
}

/// The error of a partition.
#[derive(Clone)]
pub(in crate::api) struct Refusal {
    code: ErrorCode,
    message: Option<String>,
    records: Vec<RecordRefusal>,
    /// True if this broker does not know the partition, which may be new.
    is_of_unknown: bool,
    /// True if the log has refused the batch. As in Kafka, the answer then says where the log starts.
    is_of_log: bool,
}

impl Refusal {
    /// Returns the refusal of a client that may not write to the topic. Its code may be that of an unknown topic.
    fn of_denied(code: ErrorCode) -> Self {
        Self { is_of_unknown: false, ..code.into() }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        let is_of_unknown =
            matches!(code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID);
        Self { code, message: None, records: Vec::new(), is_of_unknown, is_of_log: false }
    }
}

impl From<IngestError> for Refusal {
    fn from(error: IngestError) -> Self {
        let message = Some(error.to_string());
        let code = crate::api::error_code::of_ingest(&error);
        let is_of_log = matches!(
            error,
            IngestError::Append(
                AppendError::Invalid(InvalidBatch::Record { .. } | InvalidBatch::Timestamp { .. })
                    | AppendError::Producer(_)
                    | AppendError::OpenTransaction
            )
        );
        let records = match error {
            IngestError::Append(AppendError::Invalid(invalid)) => invalid.into_refusals(),
            IngestError::Refused { records, .. } => records,
            IngestError::Append(_) | IngestError::Later(_) => Vec::new(),
        };
        Self { message, records, is_of_log, ..code.into() }
    }
}

/// Starts to append every batch of the request, except those that are refused already. Work that would block the
/// network thread continues in tasks.
pub(in crate::api) fn start(
    context: &RequestContext,
    body: &Bytes,
    mut refusals: Refusals,
) -> Result<Pending, RequestError> {
    let broker = &context.broker;
    let request = context.decode::<ProduceRequest<'_>>(body)?;
    let acks = request.acks;
    let refused = match &request.transactional_id {
        // A producer names its transactional id only if its records belong to transactions.
        Some(id) if !context.may(Operation::Write, Resource::TransactionalId(id)) => {
            Some(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED)
        }
        _ if !matches!(acks, ACKS_ALL | ACKS_NONE | ACKS_LEADER) => Some(ErrorCode::INVALID_REQUIRED_ACKS),
        _ => None,
    };
    let sender = Sender {
        client_id: &context.client_id,
        principal: &context.peer.principal,
        acks: if acks == ACKS_ALL { Acks::All } else { Acks::Leader },
        may_be_kafkajs: context.version <= KAFKAJS_VERSION_MAX
            && !context.peer.names_software.load(Ordering::Relaxed),
    };
    let names_transaction = request.transactional_id.is_some();
    let mut topics = Vec::with_capacity(request.topic_data.len());
    for (topic_at, topic) in request.topic_data.into_iter().enumerate() {
        let local = match refused {
            None => find_topic(context, &topic),
            Some(code) => Err(code.into()),
        };
        let bound = local.map(|local| match awaits_restore(broker) {
            true => (IngestBinding::Pending, local),
            false => (broker.hooks.batches.ingest(local.image()), local),
        });
        let partitions = topic
            .partition_data
            .into_iter()
            .enumerate()
            .map(|(at, data)| {
                let records = data.records.map(|records| records.share(body)).unwrap_or_default();
                let admitted = match (&bound, refusals.remove(&(topic_at, at))) {
                    (Err(refusal), _) => Err(refusal.clone()),
                    (Ok(_), Some(refusal)) => Err(refusal),
                    (Ok((binding, local)), None) => check_request(context, names_transaction, &records)
                        .and_then(|()| partition(local, data.index, &records, sender.acks))
                        .map(|partition| (binding, local, partition)),
                };
                if admitted.as_ref().is_err_and(|refusal| refusal.is_of_unknown)
                    && let Some(producer) = ProducerBatch::read(&records)
                {
                    broker.topics.expect_retry(&topic.name, TopicId(topic.topic_id), data.index, producer);
                }
                let begun = admitted.map(|(binding, local, partition)| {
                    broker.lanes.begin_append(local, partition, binding, records, &sender)
                });
                (data.index, begun)
            })
            .collect();
        let reports_unchanged = names_transaction
            && context.peer.listener.is_none()
            && matches!(bound, Ok((IngestBinding::None, _)));
        topics.push(PendingTopic {
            name: topic.name.into_owned(),
            topic_id: topic.topic_id,
            partitions,
            reports_unchanged,
        });
    }
    let timeout = Duration::from_millis(u64::try_from(request.timeout_ms).unwrap_or(0));
    let confirm = if names_transaction { context.peer.in_transactions } else { Confirm::Committed };
    Ok(Pending { acks, timeout, confirm, image: broker.metadata.image(), topics })
}

/// Returns true while a record could bypass the ingest of a restored topic.
fn awaits_restore(broker: &crate::broker::Broker) -> bool {
    let image = broker.metadata.image();
    image.is_partly_restored() || broker.hooks.backups.lacks_ingests(&image)
}

/// Checks that the request may have such a batch. One that can't be read is refused later.
fn check_request(context: &RequestContext, names_transaction: bool, records: &[u8]) -> Result<(), Refusal> {
    let Ok((batch, _)) = RecordBatch::split_first(records) else { return Ok(()) };
    // Nobody has checked that the client may write to this transaction.
    if !names_transaction && batch.is_transactional() {
        return Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED.into());
    }
    let is_zstd = batch.compression().is_ok_and(|compression| compression == Compression::Zstd);
    match is_zstd && context.version < ZSTD_VERSION {
        true => Err(ErrorCode::UNSUPPORTED_COMPRESSION_TYPE.into()),
        false => Ok(()),
    }
}

/// Returns the topic, if it stores records and the client may write to it.
fn find_topic(context: &RequestContext, topic: &TopicProduceData<'_>) -> Result<Arc<LocalTopic>, Refusal> {
    let broker = &context.broker;
    let image = broker.metadata.image();
    let (view, local, unknown) = match context.version {
        ..TOPIC_ID_VERSION => {
            context.check_topic(Operation::Write, &topic.name).map_err(Refusal::of_denied)?;
            let (view, local) = (image.view(&topic.name), broker.topics.by_name(&topic.name));
            (view, local, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        }
        _ => {
            let id = TopicId(topic.topic_id);
            let (view, local) = (image.view_by_id(id), broker.topics.by_id(id));
            let name = view.map(|view| &view.name).or(local.as_ref().map(|local| &local.image().name));
            if let Some(name) = name {
                let checked = context.check_topic(Operation::Write, name.as_str());
                checked.map_err(Refusal::of_denied)?;
            }
            (view, local, ErrorCode::UNKNOWN_TOPIC_ID)
        }
    };
    if let Some(view) = view {
        let error = TopicError::IsView(view.name.clone());
        let message = Some(error.to_string());
        return Err(Refusal { message, ..crate::api::error_code::of_topic(&error).into() });
    }
    let local = local.ok_or(unknown)?;
    if local.is_internal() { Err(ErrorCode::INVALID_TOPIC_EXCEPTION.into()) } else { Ok(local) }
}

/// Returns the partition, if it can accept the batch.
fn partition<'a>(
    topic: &'a LocalTopic,
    index: i32,
    records: &Bytes,
    acks: Acks,
) -> Result<&'a Arc<Partition>, Refusal> {
    let replica = topic.replica(index).map_err(crate::api::error_code::of_unavailable)?;
    match replica.admit(records, acks) {
        Ok(()) => Ok(replica),
        Err(Inadmissible::NotLeader) => Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into()),
        Err(Inadmissible::NotEnoughReplicas) => Err(ErrorCode::NOT_ENOUGH_REPLICAS.into()),
    }
}

pub(in crate::api) async fn finish(context: &RequestContext, pending: Pending) -> Outcome {
    let broker = &context.broker;
    if pending.acks == ACKS_NONE {
        let mut has_failed = false;
        for (_, begun) in pending.topics.into_iter().flat_map(|topic| topic.partitions) {
            if let Err(refusal) = appended(begun).await {
                context.count_error(refusal.code);
                has_failed = true;
            }
        }
        context.answered();
        return if has_failed { Err(RequestError::UnacknowledgedProduce) } else { Ok(None) };
    }
    let deadlines = Deadlines::new(pending.timeout);
    let is_confirmed = || broker.write_order.confirms(pending.confirm);
    let current = OnceCell::new();
    let mut decided = Vec::with_capacity(pending.topics.len());
    for PendingTopic { name, topic_id, partitions, reports_unchanged } in pending.topics {
        let mut acknowledged = Vec::with_capacity(partitions.len());
        for (index, begun) in partitions {
            let mut answer = acknowledge(context, index, begun, deadlines, is_confirmed).await;
            if answer.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER)
                && !still_leads(broker, &pending.image, (&name, topic_id, index), &current).await
            {
                answer = Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
            }
            if reports_unchanged
                && let Ok(answer) = &mut answer
                && answer.log_append_time_ms < 0
            {
                answer.error_message = Some(STORED_AS_SENT.into());
            }
            acknowledged.push((index, answer));
        }
        decided.push((name, topic_id, acknowledged));
    }
    // Read after the wait, because another broker may have become the leader of a partition.
    let mut hints = LeaderHints::new(broker.metadata.image(), context, HINTS_VERSION);
    let mut responses = Vec::with_capacity(decided.len());
    for (name, topic_id, acknowledged) in decided {
        let respond = |(index, acknowledged): (i32, Result<_, Refusal>)| {
            acknowledged.unwrap_or_else(|refusal| {
                let (leader_id, leader_epoch) = hints.leader(&name, topic_id, index, refusal.code);
                let current_leader = LeaderIdAndEpoch { leader_id, leader_epoch };
                let start = refusal.is_of_log.then(|| log_start(broker, &name, topic_id, index)).flatten();
                let log_start_offset = start.map_or(-1, |offset| offset.0);
                let refused = refuse(context, index, refusal);
                PartitionProduceResponse { current_leader, log_start_offset, ..refused }
            })
        };
        let partition_responses = acknowledged.into_iter().map(respond).collect();
        responses.push(TopicProduceResponse { name: name.into(), topic_id, partition_responses });
    }
    let endpoint = |(named, address): (&BrokerImage, HostPort)| NodeEndpoint {
        node_id: named.id.0,
        host: address.host.into(),
        port: address.port.into(),
        rack: named.rack.clone().map(Into::into),
    };
    let node_endpoints = hints.endpoints(context).map(endpoint).collect();
    context.answer(&ProduceResponse { responses, node_endpoints, ..Default::default() })
}

/// Before a leader reports a gap in a producer's sequence, the controller must confirm that it still leads. After it was
/// suspended or cut off, its successor may have the missing batches, and the producer would fail or send records twice.
/// `current` keeps the controller's answer for the other partitions.
async fn still_leads(
    broker: &Broker,
    before: &MetadataImage,
    (name, topic_id, index): (&str, Uuid, i32),
    current: &OnceCell<Result<Arc<MetadataImage>, Unconfirmed>>,
) -> bool {
    let name = before.topic_by_id(TopicId(topic_id)).map_or(name, |topic| topic.name.as_str());
    let own =
        before.leadership(name, PartitionIndex(index)).filter(|(leader, _)| *leader == broker.config.id());
    match current.get_or_init(|| Box::pin(broker.metadata.current_image())).await {
        Ok(current) => own.is_some() && current.leadership(name, PartitionIndex(index)) == own,
        Err(unconfirmed) => *unconfirmed == Unconfirmed::OlderController,
    }
}

fn log_start(broker: &Broker, name: &str, topic_id: Uuid, index: i32) -> Option<Offset> {
    let topic = match name {
        "" => broker.topics.by_id(TopicId(topic_id)),
        name => broker.topics.by_name(name),
    };
    Some(topic?.partition(index).ok()?.bounds().log_start)
}

/// Waits until the batch has its offsets.
async fn appended(begun: Result<Appending, Refusal>) -> Result<Appended, Refusal> {
    let appended = match begun? {
        Appending::Done(appended) => appended,
        Appending::InLane(task) => millstream_base::blocking::joined(task.await),
    };
    Ok(appended?)
}

/// Waits until the batch has the acknowledgements that its producer requested. `is_confirmed` returns true if it is
/// enough that the batch is queued.
async fn acknowledge(
    context: &RequestContext,
    index: i32,
    begun: Result<Appending, Refusal>,
    deadlines: Deadlines,
    is_confirmed: impl Fn() -> bool,
) -> Result<PartitionProduceResponse<'static>, Refusal> {
    let late = |_| Refusal::from(ErrorCode::REQUEST_TIMED_OUT);
    let appended = timeout_at(deadlines.stored, appended(begun)).await.map_err(late)??;
    if !is_confirmed() {
        context.broker.write_order.hurry();
        decided(timeout_at(deadlines.stored, appended.stored).await.map_err(late)?)?;
        decided(timeout_at(deadlines.acknowledged, appended.done).await.map_err(late)?)?;
    }
    // Kafka's clients take any entry in `record_errors` for a failure.
    let dropped = appended.dropped.into_iter().filter(|_| context.peer.is_http_caller()).flatten();
    let entry = |batch_index| BatchIndexAndErrorMessage { batch_index, batch_index_error_message: None };
    Ok(PartitionProduceResponse {
        index,
        record_errors: dropped.map(entry).collect(),
        base_offset: appended.base_offset.0,
        log_append_time_ms: appended.append_time_ms.unwrap_or(-1),
        log_start_offset: appended.log_start_offset.0,
        ..Default::default()
    })
}

/// Converts the outcome of an append to that of the request.
fn decided(outcome: Result<Result<(), Unacknowledged>, RecvError>) -> Result<(), Refusal> {
    match outcome {
        Ok(Ok(())) => Ok(()),
        Ok(Err(why)) => {
            let code = crate::api::error_code::of_unacknowledged(&why);
            Err(Refusal { message: Some(why.to_string()), ..code.into() })
        }
        // The partition was deleted with its topic.
        Err(_) => Err(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION.into()),
    }
}

fn refuse(context: &RequestContext, index: i32, refusal: Refusal) -> PartitionProduceResponse<'static> {
    context.count_error(refusal.code);
    let record_errors = refusal.records.into_iter().map(|record| BatchIndexAndErrorMessage {
        batch_index: record.index,
        batch_index_error_message: Some(record.message.into()),
    });
    PartitionProduceResponse {
        index,
        error_code: refusal.code,
        base_offset: -1,
        record_errors: record_errors.collect(),
        error_message: refusal.message.map(Into::into),
        ..Default::default()
    }
}
