//! AddOffsetsToTxn: adds the offsets of a group to a transaction, before its producer commits them with
//! TxnOffsetCommit.

use millstream_wire::ErrorCode;
use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_offsets_to_txn_response::AddOffsetsToTxnResponse;

use super::{offsets_partition, producer};
use crate::api::error_code::of_transaction;
use crate::api::{Needs, RequestContext};
use crate::ids::TransactionalId;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::AddPartitions;

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Write, ResourceType::TransactionalId), (Operation::Read, ResourceType::Group)];

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AddOffsetsToTxnRequest<'_>,
) -> Result<AddOffsetsToTxnResponse, ErrorCode> {
    context.check_transactional_id(Operation::Write, &request.transactional_id)?;
    context.check_group(Operation::Read, &request.group_id)?;
    let add = AddPartitions {
        transactional_id: TransactionalId::new(&request.transactional_id),
        producer: producer(request.producer_id, request.producer_epoch),
        partitions: vec![offsets_partition(&context.broker, &request.group_id).await?],
        version: context.transaction_version(),
    };
    context.broker.transactions.add_partitions(add).await.map_err(|error| of_transaction(error, context))?;
    Ok(AddOffsetsToTxnResponse::default())
}
