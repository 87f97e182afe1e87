//! DescribeTransactions: describes the state of transactions, and the partitions that belong to them (KIP-664).

use std::collections::{BTreeMap, HashSet};

use millstream_wire::ErrorCode;
use millstream_wire::describe_transactions_request::DescribeTransactionsRequest;
use millstream_wire::describe_transactions_response::{
    DescribeTransactionsResponse, TopicData, TransactionState,
};

use crate::api::error_code::of_transaction;
use crate::api::{Needs, RequestContext};
use crate::ids::{Producer, TopicName, TransactionalId};
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::TransactionDescription;

pub(in crate::api) const NEEDS: Needs =
    &[(Operation::Describe, ResourceType::TransactionalId), (Operation::Describe, ResourceType::Topic)];

const NO_TIME: i64 = -1;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeTransactionsRequest<'_>,
) -> DescribeTransactionsResponse<'static> {
    let mut seen = HashSet::new();
    let mut transaction_states = Vec::new();
    for id in request.transactional_ids {
        // Each transaction is described once: its id takes few bytes in the request, but it may have many partitions.
        if !seen.insert(id.clone()) {
            continue;
        }
        transaction_states.push(match find(context, &id).await {
            Ok(found) => describe(context, &id, found),
            Err(error_code) => {
                context.count_error(error_code);
                let transactional_id = id.into_owned().into();
                TransactionState { error_code, transactional_id, ..Default::default() }
            }
        });
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

async fn find(context: &RequestContext, id: &str) -> Result<TransactionDescription, ErrorCode> {
    context.check_transactional_id(Operation::Describe, id)?;
    let found = context.broker.transactions.describe(TransactionalId::new(id)).await;
    found.map_err(|error| of_transaction(error, context))
}

/// Describes a transaction without the topics that are not for the client.
fn describe(context: &RequestContext, id: &str, found: TransactionDescription) -> TransactionState<'static> {
    let mut topics: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
    for partition in found.partitions {
        topics.entry(partition.topic).or_default().push(partition.partition.0);
    }
    topics.retain(|topic, _| context.check_topic(Operation::Describe, topic.as_str()).is_ok());
    let topic =
        |(topic, partitions): (TopicName, _)| TopicData { topic: String::from(topic).into(), partitions };
    let Producer { id: producer_id, epoch: producer_epoch } = found.producer;
    TransactionState {
        error_code: ErrorCode::NONE,
        transactional_id: id.to_owned().into(),
        transaction_state: found.state.as_str().into(),
        transaction_timeout_ms: found.timeout_ms,
        transaction_start_time_ms: found.start_ms.unwrap_or(NO_TIME),
        producer_id: producer_id.0,
        producer_epoch: producer_epoch.0,
        topics: topics.into_iter().map(topic).collect(),
    }
}
