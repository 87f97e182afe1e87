//! AddPartitionsToTxn: adds partitions to a transaction, before its producer writes to them. From version 4 on, the
//! request is one between brokers, which may also ask whether partitions belong to a transaction (KIP-890).

use millstream_wire::ErrorCode;
use millstream_wire::add_partitions_to_txn_request::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use millstream_wire::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResponse, AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
};

use super::producer;
use crate::admin::stored_topic;
use crate::api::error_code::{of_topic, of_transaction};
use crate::api::{Needs, RequestContext};
use crate::ids::{PartitionIndex, TopicPartition, TransactionalId};
use crate::metadata::{MetadataImage, TopicImage};
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::AddPartitions;

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::Write, ResourceType::TransactionalId),
    (Operation::Write, ResourceType::Topic),
    (Operation::ClusterAction, ResourceType::Cluster),
];

/// From this version on, brokers send the request, for any number of transactions.
const BROKERS_VERSION: i16 = 4;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: AddPartitionsToTxnRequest<'_>,
) -> AddPartitionsToTxnResponse<'static> {
    if context.version < BROKERS_VERSION {
        let transaction = AddPartitionsToTxnTransaction {
            transactional_id: request.v3_and_below_transactional_id,
            producer_id: request.v3_and_below_producer_id,
            producer_epoch: request.v3_and_below_producer_epoch,
            verify_only: false,
            topics: request.v3_and_below_topics,
        };
        let id = &transaction.transactional_id;
        let access = context.check_transactional_id(Operation::Write, id);
        let results_by_topic_v3_and_below = add(context, access, transaction).await;
        return AddPartitionsToTxnResponse { results_by_topic_v3_and_below, ..Default::default() };
    }
    if let Err((error_code, _)) = context.check_cluster(Operation::ClusterAction) {
        context.count_error(error_code);
        return AddPartitionsToTxnResponse { error_code, ..Default::default() };
    }
    let mut results_by_transaction = Vec::with_capacity(request.transactions.len());
    for transaction in request.transactions {
        let transactional_id = transaction.transactional_id.to_string().into();
        let topic_results = add(context, Ok(()), transaction).await;
        results_by_transaction.push(AddPartitionsToTxnResult { transactional_id, topic_results });
    }
    AddPartitionsToTxnResponse { results_by_transaction, ..Default::default() }
}

/// Adds the partitions to the transaction, or verifies them. If one can't be added, none is.
async fn add(
    context: &RequestContext,
    access: Result<(), ErrorCode>,
    transaction: AddPartitionsToTxnTransaction<'_>,
) -> Vec<AddPartitionsToTxnTopicResult<'static>> {
    let image = context.broker.metadata.image();
    let mut partitions = Vec::new();
    let mut topics = Vec::with_capacity(transaction.topics.len());
    for topic in transaction.topics {
        let known = access.and_then(|()| find(context, &image, &topic));
        topics.push(collect(known, topic, &mut partitions));
    }
    let results = topics.iter_mut().flat_map(|topic| &mut topic.results_by_partition);
    let (accepted, refused): (Vec<_>, Vec<_>) =
        results.partition(|partition| !partition.partition_error_code.is_error());
    let codes = if refused.is_empty() {
        let add = AddPartitions {
            transactional_id: TransactionalId::new(&transaction.transactional_id),
            producer: producer(transaction.producer_id, transaction.producer_epoch),
            partitions,
            version: context.transaction_version(),
        };
        ask(context, add, transaction.verify_only).await
    } else {
        vec![ErrorCode::OPERATION_NOT_ATTEMPTED; accepted.len()]
    };
    for (partition, code) in accepted.into_iter().zip(codes) {
        partition.partition_error_code = code;
    }
    let results = topics.iter().flat_map(|topic| &topic.results_by_partition);
    for failed in results.filter(|partition| partition.partition_error_code.is_error()) {
        context.count_error(failed.partition_error_code);
    }
    topics
}

/// Returns the topic, if the client may write to it in a transaction.
fn find<'a>(
    context: &RequestContext,
    image: &'a MetadataImage,
    topic: &AddPartitionsToTxnTopic<'_>,
) -> Result<&'a TopicImage, ErrorCode> {
    let is_client = context.version < BROKERS_VERSION;
    if is_client {
        context.check_topic(Operation::Write, &topic.name)?;
    }
    let known = stored_topic(image, &topic.name).map_err(|error| of_topic(&error))?;
    // Clients write offsets through the coordinator of their group.
    if is_client && known.is_internal() { Err(ErrorCode::TOPIC_AUTHORIZATION_FAILED) } else { Ok(known) }
}

/// Adds the partitions that exist to `partitions`. They get their results later, the others get an error at once.
fn collect(
    known: Result<&TopicImage, ErrorCode>,
    topic: AddPartitionsToTxnTopic<'_>,
    partitions: &mut Vec<TopicPartition>,
) -> AddPartitionsToTxnTopicResult<'static> {
    let result = |partition_index: i32| {
        let partition = PartitionIndex(partition_index);
        let partition_error_code = match known {
            Err(error_code) => error_code,
            Ok(known) if known.partition(partition).is_none() => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Ok(known) => {
                partitions.push(TopicPartition { topic: known.name.clone(), partition });
                ErrorCode::NONE
            }
        };
        AddPartitionsToTxnPartitionResult { partition_index, partition_error_code }
    };
    let results_by_partition = topic.partitions.into_iter().map(result).collect();
    AddPartitionsToTxnTopicResult { name: topic.name.into_owned().into(), results_by_partition }
}

/// Returns the code for each partition, in the request's order.
async fn ask(context: &RequestContext, request: AddPartitions, verify_only: bool) -> Vec<ErrorCode> {
    let partitions = request.partitions.len();
    let results = match verify_only {
        true => context.broker.transactions.verify_partitions(request).await,
        false => context.broker.transactions.add_partitions(request).await.map(|()| vec![Ok(()); partitions]),
    };
    let results = results.unwrap_or_else(|error| vec![Err(error); partitions]);
    let code = |result: Result<(), _>| match result {
        Ok(()) => ErrorCode::NONE,
        Err(error) => of_transaction(error, context),
    };
    results.into_iter().map(code).collect()
}
