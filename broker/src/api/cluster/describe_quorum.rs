//! DescribeQuorum: names the leader and the voters of the metadata, and how far each of them has replicated it
//! (KIP-595).

use millstream_wire::ErrorCode;
use millstream_wire::describe_quorum_request::{self, DescribeQuorumRequest};
use millstream_wire::describe_quorum_response::{
    self, DescribeQuorumResponse, Node, PartitionData, ReplicaState, TopicData,
};
use uuid::Uuid;

use crate::admin::AdminError;
use crate::api::error_code::of_admin;
use crate::api::{Needs, Refused, RequestContext};
use crate::config::{HostPort, Listener};
use crate::ids::BrokerId;
use crate::metadata::{Quorum, QuorumMember};
use crate::security::acl::{Operation, ResourceType};

pub(in crate::api) const NEEDS: Needs = &[(Operation::Describe, ResourceType::Cluster)];

/// The name under which clients know the metadata's log. It can't be read as a topic.
const METADATA_TOPIC: &str = "__cluster_metadata";
const METADATA_PARTITION: i32 = 0;
const UNKNOWN: i64 = -1;
/// The first version with directory ids and nodes (KIP-853).
const WITH_NODES: i16 = 2;

pub(in crate::api) async fn handle(
    context: &RequestContext,
    request: DescribeQuorumRequest<'_>,
) -> Result<DescribeQuorumResponse<'static>, Refused> {
    context.check_cluster(Operation::Describe)?;
    if !asks_for_metadata(&request) {
        context.count_error(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        return Ok(DescribeQuorumResponse {
            topics: request.topics.into_iter().map(unknown).collect(),
            ..Default::default()
        });
    }
    let quorum = context.broker.metadata.quorum().await.map_err(AdminError::from);
    let quorum = quorum.map_err(|error| (of_admin(&error), error.to_string()))?;
    Ok(describe(context, &quorum))
}

/// True if the request names the metadata's partition and no other. Otherwise it is not described, as in Kafka.
fn asks_for_metadata(request: &DescribeQuorumRequest<'_>) -> bool {
    let [topic] = &request.topics[..] else { return false };
    let [partition] = &topic.partitions[..] else { return false };
    topic.topic_name == METADATA_TOPIC && partition.partition_index == METADATA_PARTITION
}

fn unknown(topic: describe_quorum_request::TopicData<'_>) -> TopicData<'static> {
    let partitions = topic.partitions.into_iter().map(|partition| PartitionData {
        partition_index: partition.partition_index,
        error_code: ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        error_message: Some(
            format!("only partition {METADATA_PARTITION} of {METADATA_TOPIC} has a quorum").into(),
        ),
        ..Default::default()
    });
    TopicData { topic_name: topic.topic_name.into_owned().into(), partitions: partitions.collect() }
}

fn describe(context: &RequestContext, quorum: &Quorum) -> DescribeQuorumResponse<'static> {
    let version = context.version;
    let image = context.broker.metadata.image();
    let now_ms = context.broker.clock.wall_ms();
    let state = |member: &QuorumMember| {
        let known = image.member(member.id).filter(|_| version >= WITH_NODES);
        let last_caught_up_timestamp = if member.matched >= quorum.committed { now_ms } else { UNKNOWN };
        ReplicaState {
            replica_id: member.id.0,
            replica_directory_id: known.map_or(Uuid::nil(), |known| known.incarnation),
            log_end_offset: offset_after(member.matched),
            // A replica that has caught up has also fetched at that time.
            last_fetch_timestamp: last_caught_up_timestamp,
            last_caught_up_timestamp,
        }
    };
    let partition = PartitionData {
        partition_index: METADATA_PARTITION,
        leader_id: quorum.leader.0,
        leader_epoch: i32::try_from(quorum.term).unwrap_or(i32::MAX),
        high_watermark: offset_after(quorum.committed),
        current_voters: quorum.voters.iter().map(state).collect(),
        observers: quorum.learners.iter().map(state).collect(),
        ..Default::default()
    };
    let nodes = match version {
        ..WITH_NODES => Vec::new(),
        _ => quorum.voters.iter().map(|voter| node(context, voter.id)).collect(),
    };
    DescribeQuorumResponse {
        topics: vec![TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] }],
        nodes,
        ..Default::default()
    }
}

fn offset_after(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1)
}

/// Returns a voter with its address for this client.
fn node(context: &RequestContext, id: BrokerId) -> Node<'static> {
    let image = context.broker.metadata.image();
    let name = context.peer.listener.as_ref().map_or(Listener::PLAINTEXT, |listener| listener.name.as_str());
    let listener = |HostPort { host, port }| describe_quorum_response::Listener {
        name: name.to_owned().into(),
        host: host.into(),
        port,
    };
    let address = image.broker(id).and_then(|known| context.address_of(&image, known));
    Node { node_id: id.0, listeners: address.into_iter().map(listener).collect() }
}
