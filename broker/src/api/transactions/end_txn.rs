//! EndTxn: commits or aborts a transaction. From version 5 on, the response has the epoch in which the producer
//! continues (KIP-890).

use millstream_wire::ErrorCode;
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::end_txn_response::EndTxnResponse;

use super::producer;
use crate::api::error_code::of_transaction;
use crate::api::{Needs, RequestContext};
use crate::ids::TransactionalId;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::EndTransaction;

pub(in crate::api) const NEEDS: Needs = &[(Operation::Write, ResourceType::TransactionalId)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: EndTxnRequest<'_>,
) -> Result<EndTxnResponse, ErrorCode> {
    let id = &request.transactional_id;
    context.check_transactional_id(Operation::Write, id)?;
    let end = EndTransaction {
        transactional_id: TransactionalId::new(id),
        producer: producer(request.producer_id, request.producer_epoch),
        is_commit: request.committed,
        version: context.transaction_version(),
    };
    let _inside = context.broker.commits.enter().await;
    context.broker.write_order.expect_steps(context.peer.in_transactions);
    let ended = context.broker.transactions.end(end, &context.broker.metadata).await;
    let next = ended.map_err(|error| of_transaction(error, context))?;
    Ok(EndTxnResponse { producer_id: next.id.0, producer_epoch: next.epoch.0, ..Default::default() })
}
