//! Batches that begin a transaction in their partition. Before the leader appends such a batch, it asks the
//! transaction's coordinator, which adds the partition to the transaction. Before version 12, the client has added it,
//! and the coordinator verifies that (KIP-890).
//!
//! The coordinator may be another broker, so its answer takes time. The next request must not overtake this one, so
//! the connection reads no further until this one has started. It waits for no sync of the requests before it.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millstream_wire::produce_request::ProduceRequest;
use millstream_wire::{ErrorCode, Reader};

use super::{Refusal, find_topic};
use crate::api::error_code::of_join;
use crate::api::{RequestContext, RequestError};
use crate::ids::TransactionalId;
use crate::log::batch::ProducerBatch;
use crate::partition::{Acks, Inadmissible, Partition, Verification};
use crate::security::acl::Operation;
use crate::transaction::AddPartitions;

/// The batches that can't join their transaction. The keys are the positions of a topic in the request, and of a
/// partition in the topic.
pub(in crate::api) type Refusals = BTreeMap<(usize, usize), Refusal>;

/// A batch that begins a transaction in its partition, if the coordinator agrees.
struct Beginning {
    position: (usize, usize),
    partition: Arc<Partition>,
    verification: Verification,
    records: Bytes,
}

/// Returns true if a batch of the request would begin a transaction in its partition.
pub(in crate::api) fn begins_transaction(context: &RequestContext, body: &Bytes) -> bool {
    // Most requests have no transactional id, and are not decoded here. One that can't be decoded gets its error when
    // it starts.
    names_transaction(context, body)
        && context
            .decode::<ProduceRequest<'_>>(body)
            .is_ok_and(|request| !beginnings(context, &request, body).is_empty())
}

/// Lets the batches of the request join their transaction, if they begin it in their partitions. Returns those that
/// can't.
pub(in crate::api) async fn join_transaction(
    context: &RequestContext,
    body: &Bytes,
) -> Result<Refusals, RequestError> {
    let mut refusals = Refusals::new();
    if !names_transaction(context, body) {
        return Ok(refusals);
    }
    let request = context.decode::<ProduceRequest<'_>>(body)?;
    let mut joining = beginnings(context, &request, body);
    // A transaction can't end while one of its partitions lacks replicas, and it may belong to the stage before this one.
    let lacks_replicas = |batch: &mut Beginning| {
        context.peer.listener.is_none()
            && matches!(
                batch.partition.admit(&batch.records, Acks::All),
                Err(Inadmissible::NotEnoughReplicas)
            )
    };
    for batch in joining.extract_if(.., lacks_replicas) {
        refusals.insert(batch.position, ErrorCode::NOT_ENOUGH_REPLICAS.into());
    }
    let Some(producer) = joining.first().map(|first| first.verification.producer) else {
        return Ok(refusals);
    };
    // As in Kafka, a transactional id has one producer.
    for other in joining.extract_if(.., |batch| batch.verification.producer != producer) {
        refusals.insert(other.position, ErrorCode::INVALID_PRODUCER_ID_MAPPING.into());
    }
    let add = AddPartitions {
        transactional_id: TransactionalId::new(request.transactional_id.as_deref().unwrap_or_default()),
        producer,
        partitions: joining.iter().map(|batch| batch.partition.id.clone()).collect(),
        version: context.transaction_version(),
    };
    context.broker.write_order.expect_steps(context.peer.in_transactions);
    let joined = context.broker.transaction_peers.join(add).await;
    for (batch, joined) in joining.into_iter().zip(joined) {
        let Err(error) = joined else {
            batch.partition.verified(batch.verification);
            continue;
        };
        let code = of_join(error, context);
        if code.is_retriable()
            && let Some(producer) = ProducerBatch::read(&batch.records)
        {
            batch.partition.expect_retry(&producer);
        }
        let message = Some(format!("the records can't join their transaction: {error}"));
        refusals.insert(batch.position, Refusal { message, ..code.into() });
    }
    Ok(refusals)
}

/// Returns true if the request has a transactional id, which is its first field.
fn names_transaction(context: &RequestContext, body: &Bytes) -> bool {
    let is_flexible = context.api.is_flexible(context.version);
    let id = Reader::new(body).read_nullable_string(is_flexible, "ProduceRequest.TransactionalId");
    id.is_ok_and(|id| id.is_some())
}

/// Returns the batches that would begin a transaction in a partition. Leaves out those that the client may not write,
/// or that another broker must append: they get their errors when the request starts.
fn beginnings(context: &RequestContext, request: &ProduceRequest<'_>, body: &Bytes) -> Vec<Beginning> {
    let mut found = Vec::new();
    let id = request.transactional_id.as_deref().unwrap_or_default();
    if context.check_transactional_id(Operation::Write, id).is_err() {
        return found;
    }
    for (topic_at, topic) in request.topic_data.iter().enumerate() {
        let Ok(local) = find_topic(context, topic) else { continue };
        for (at, data) in topic.partition_data.iter().enumerate() {
            let (Some(records), Ok(partition)) = (&data.records, local.partition(data.index)) else {
                continue;
            };
            let (position, records) = ((topic_at, at), records.share(body));
            if let Some(verification) = partition.begin_verification(&records) {
                found.push(Beginning { position, partition: Arc::clone(partition), verification, records });
            }
        }
    }
    found
}
