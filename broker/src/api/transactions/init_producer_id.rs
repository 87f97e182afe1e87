//! InitProducerId: assigns an id and an epoch to an idempotent or transactional producer. The next epoch of a
//! transactional id fences its earlier producers, and aborts the transaction that they have left open.

use millstream_wire::ErrorCode;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::init_producer_id_response::InitProducerIdResponse;

use super::producer;
use crate::api::error_code::of_transaction;
use crate::api::{Needs, RequestContext};
use crate::ids::{Producer, TransactionalId};
use crate::security::Resource;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::InitProducer;

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::IdempotentWrite, ResourceType::Cluster),
    (Operation::Write, ResourceType::Topic),
    (Operation::Write, ResourceType::TransactionalId),
];

const NO_ID: i64 = -1;
const NO_EPOCH: i16 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: InitProducerIdRequest<'_>,
) -> InitProducerIdResponse {
    let initialized = match &request.transactional_id {
        Some(id) => transactional(context, id, &request).await,
        None => idempotent(context).await,
    };
    match initialized {
        Ok(Producer { id, epoch }) => {
            InitProducerIdResponse { producer_id: id.0, producer_epoch: epoch.0, ..Default::default() }
        }
        Err(error_code) => {
            context.count_error(error_code);
            InitProducerIdResponse { error_code, producer_epoch: NO_EPOCH, ..Default::default() }
        }
    }
}

async fn transactional(
    context: &RequestContext,
    id: &str,
    request: &InitProducerIdRequest<'_>,
) -> Result<Producer, ErrorCode> {
    let broker = &context.broker;
    context.check_transactional_id(Operation::Write, id)?;
    let init = InitProducer {
        transactional_id: TransactionalId::new(id),
        timeout_ms: request.transaction_timeout_ms,
        current: match (request.producer_id, request.producer_epoch) {
            (NO_ID, NO_EPOCH) => None,
            (NO_ID, _) | (_, NO_EPOCH) => return Err(ErrorCode::INVALID_REQUEST),
            (id, epoch) => Some(producer(id, epoch)),
        },
    };
    // An older broker could neither store nor read the transaction. Clients try again.
    if !broker.transaction_peers.all_brokers_serve().await {
        return Err(ErrorCode::COORDINATOR_NOT_AVAILABLE);
    }
    let initialized = broker.transactions.init_producer(init, &broker.metadata).await;
    initialized.map_err(|error| of_transaction(error, context))
}

async fn idempotent(context: &RequestContext) -> Result<Producer, ErrorCode> {
    // A client that may write to some topic may use an idempotent producer for that (KIP-679).
    let may_write = context.may(Operation::IdempotentWrite, Resource::Cluster)
        || context.may_any(Operation::Write, ResourceType::Topic);
    if !may_write {
        return Err(ErrorCode::CLUSTER_AUTHORIZATION_FAILED);
    }
    // A producer that lost its epoch gets a new id: without a transactional id, nothing ties it to the old one.
    match context.broker.metadata.next_producer_id().await {
        Ok(id) => Ok(producer(id.0, 0)),
        Err(error) => {
            tracing::warn!(error = &error as &dyn std::error::Error, "can't allocate a producer id");
            // As in Kafka. After "not available", Java's producers would look for a transaction coordinator.
            Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS)
        }
    }
}
