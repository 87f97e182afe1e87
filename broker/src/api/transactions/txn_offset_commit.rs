//! TxnOffsetCommit: stores offsets of a group that take effect when a transaction commits.

use millstream_wire::ErrorCode;
use millstream_wire::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use millstream_wire::offset_commit_response::OffsetCommitResponseTopic;
use millstream_wire::txn_offset_commit_request::{TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic};
use millstream_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};

use super::{offsets_partition, producer};
use crate::api::error_code::{of_group, of_join};
use crate::api::groups::offset_commit::{codes, read_offsets, set_codes};
use crate::api::{Needs, RequestContext};
use crate::group::{CommitOffsets, GenerationId, GroupId, GroupInstanceId, MemberId, OffsetToCommit};
use crate::ids::TransactionalId;
use crate::security::acl::{Operation, ResourceType};
use crate::transaction::AddPartitions;

pub(in crate::api) const NEEDS: Needs = &[
    (Operation::Write, ResourceType::TransactionalId),
    (Operation::Read, ResourceType::Group),
    (Operation::Read, ResourceType::Topic),
];

/// From this version on, producers handle a coordinator that is loading. Java's crashed before (KAFKA-7296).
const LOADING_VERSION: i16 = 2;
/// From this version on, topics have ids instead of names (KIP-1319).
const TOPIC_ID_VERSION: i16 = 6;
/// From this version on, clients know that a group may not exist, and that a member's epoch may be stale.
const NOT_FOUND_VERSION: i16 = 6;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    mut request: TxnOffsetCommitRequest<'_>,
) -> TxnOffsetCommitResponse<'static> {
    let id = context.check_transactional_id(Operation::Write, &request.transactional_id);
    let access = id.and_then(|()| context.check_group(Operation::Read, &request.group_id));
    let by_id = context.version >= TOPIC_ID_VERSION;
    let topics = std::mem::take(&mut request.topics).into_iter().map(plain_topic).collect();
    let (mut topics, offsets) = read_offsets(context, access, by_id, topics);
    if !offsets.is_empty() {
        set_codes(&mut topics, commit(context, &request, offsets).await);
    }
    let partitions = topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    for failed in partitions.filter(|partition| partition.error_code.is_error()) {
        let is_loading = failed.error_code == ErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
        if is_loading && context.version < LOADING_VERSION {
            failed.error_code = ErrorCode::COORDINATOR_NOT_AVAILABLE;
        }
        if failed.error_code == ErrorCode::STALE_MEMBER_EPOCH && context.version < NOT_FOUND_VERSION {
            failed.error_code = ErrorCode::ILLEGAL_GENERATION;
        }
        context.count_error(failed.error_code);
    }
    TxnOffsetCommitResponse { topics: topics.into_iter().map(response_topic).collect(), ..Default::default() }
}

/// Returns the code for each offset, in order. An error of the whole request counts for all of them.
async fn commit(
    context: &RequestContext,
    request: &TxnOffsetCommitRequest<'_>,
    offsets: Vec<OffsetToCommit>,
) -> Result<Vec<ErrorCode>, ErrorCode> {
    let broker = &context.broker;
    // As in Kafka, only simple commits may have an empty group id.
    if request.group_id.is_empty() {
        return Err(ErrorCode::INVALID_GROUP_ID);
    }
    let producer = producer(request.producer_id, request.producer_epoch);
    let group_id = GroupId::new(&request.group_id);
    let partition = offsets_partition(broker, &request.group_id).await?;
    let begun = broker.groups.begin_transaction_commit(&group_id).await.map_err(of_group)?;
    let join = AddPartitions {
        transactional_id: TransactionalId::new(&request.transactional_id),
        producer,
        partitions: vec![partition],
        version: context.transaction_version(),
    };
    let confirm = context.peer.in_transactions;
    broker.write_order.expect_steps(confirm);
    let joined = broker.transaction_peers.join(join).await;
    joined.into_iter().collect::<Result<(), _>>().map_err(|error| of_join(error, context))?;
    let commit = CommitOffsets {
        group_id,
        generation_id: GenerationId(request.generation_id_or_member_epoch),
        member_id: MemberId::new(&request.member_id),
        group_instance_id: request.group_instance_id.as_deref().map(GroupInstanceId::new),
        retention_time_ms: None,
        knows_group_id_not_found: context.version >= NOT_FOUND_VERSION,
        offsets,
    };
    codes(broker.groups.commit_transaction_offsets(begun, commit, producer, confirm).await)
}

/// Returns the topic as OffsetCommit has it.
fn plain_topic(topic: TxnOffsetCommitRequestTopic<'_>) -> OffsetCommitRequestTopic<'_> {
    let partitions = topic.partitions.into_iter().map(|partition| OffsetCommitRequestPartition {
        partition_index: partition.partition_index,
        committed_offset: partition.committed_offset,
        committed_leader_epoch: partition.committed_leader_epoch,
        committed_metadata: partition.committed_metadata,
    });
    OffsetCommitRequestTopic { name: topic.name, topic_id: topic.topic_id, partitions: partitions.collect() }
}

fn response_topic(topic: OffsetCommitResponseTopic<'static>) -> TxnOffsetCommitResponseTopic<'static> {
    let partitions = topic.partitions.into_iter().map(|partition| TxnOffsetCommitResponsePartition {
        partition_index: partition.partition_index,
        error_code: partition.error_code,
    });
    TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: partitions.collect(),
    }
}
