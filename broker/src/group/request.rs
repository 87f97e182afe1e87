//! The clients' requests to the coordinator as domain types.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use crate::ids::{
    LeaderEpoch, Offset, PartitionIndex, Producer, TopicId, TopicName, TopicPartition, TransactionEnd,
};

use super::{
    ConsumerHeartbeat, GenerationId, GroupError, GroupId, GroupInstanceId, GroupState, JoinRefused,
    MemberEpoch, MemberId, Reply, UpdatePattern,
};

#[derive(Debug, Clone)]
pub enum Request {
    Join(JoinGroup),
    Sync(SyncGroup),
    Heartbeat(Heartbeat),
    Leave(LeaveGroup),
    CommitOffsets(CommitOffsets),
    /// Commits offsets that count when the producer's transaction commits. The reply is that of `CommitOffsets`.
    CommitTransactionOffsets(CommitOffsets, VerifiedProducer),
    EndTransaction(TransactionEnd),
    FetchOffsets(FetchOffsets),
    DeleteOffsets(DeleteOffsets),
    DeleteGroup(GroupId),
    DescribeGroup(GroupId),
    ListGroups(ListGroups),
    ConsumerHeartbeat(ConsumerHeartbeat),
    UpdatePattern(UpdatePattern),
    DescribeConsumerGroup(GroupId),
}

#[derive(Debug, Clone)]
pub struct JoinGroup {
    pub group_id: GroupId,
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub session_timeout_ms: i32,
    pub rebalance_timeout_ms: i32,
    pub protocol_type: Arc<str>,
    /// In the member's order of preference.
    pub protocols: Vec<Protocol>,
    /// True if a member without an id must first receive one and join again with it (JoinGroup v4, KIP-394).
    pub requires_known_member_id: bool,
    /// True if the client supports `skip_assignment` (JoinGroup v9, KIP-814).
    pub supports_skipping_assignment: bool,
    pub reason: Option<Arc<str>>,
    /// Used in the id of a new member.
    pub random: Uuid,
}

/// An assignment protocol that a member supports, with the member's metadata for it, which is opaque to the broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Protocol {
    pub name: Arc<str>,
    pub metadata: Bytes,
}

impl Protocol {
    pub(super) fn bytes(&self) -> usize {
        self.name.len() + self.metadata.len()
    }
}

#[derive(Debug, Clone)]
pub struct SyncGroup {
    pub group_id: GroupId,
    pub generation_id: GenerationId,
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    /// Sent by the leader only.
    pub assignments: Vec<(MemberId, Bytes)>,
}

#[derive(Debug, Clone)]
pub struct Heartbeat {
    pub group_id: GroupId,
    pub generation_id: GenerationId,
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
}

#[derive(Debug, Clone)]
pub struct LeaveGroup {
    pub group_id: GroupId,
    pub members: Vec<LeavingMember>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// Empty if an administrator removes a static member by its instance id.
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
}

#[derive(Debug, Clone)]
pub struct CommitOffsets {
    pub group_id: GroupId,
    /// In a consumer group, the member's epoch. Negative for a client that takes no part in the group's rebalances.
    pub generation_id: GenerationId,
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    /// Retention that overrides the broker's (OffsetCommit v2 to v4).
    pub retention_time_ms: Option<i64>,
    /// True if the client supports GROUP_ID_NOT_FOUND (OffsetCommit v9, TxnOffsetCommit v6).
    pub knows_group_id_not_found: bool,
    pub offsets: Vec<OffsetToCommit>,
}

#[derive(Debug, Clone)]
pub struct OffsetToCommit {
    pub topic: TopicName,
    pub topic_id: Option<TopicId>,
    pub partition: PartitionIndex,
    pub offset: Offset,
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: Arc<str>,
}

/// A producer that may commit offsets, because its transaction was open when its coordinator was asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VerifiedProducer {
    pub producer: Producer,
    /// The number of transactions that had ended in the partition before the coordinator was asked.
    pub since: u64,
}

#[derive(Debug, Clone)]
pub struct FetchOffsets {
    pub group_id: GroupId,
    /// The sender, if it is a member of a consumer group (OffsetFetch v9).
    pub member: Option<(MemberId, MemberEpoch)>,
    /// `None` requests all offsets of the group.
    pub topics: Option<Vec<FetchOffsetsTopic>>,
    /// True if the answer must wait until all earlier commits are durable or have failed. Partitions whose offset an
    /// open transaction may change then have an error.
    pub require_stable: bool,
}

#[derive(Debug, Clone)]
pub struct FetchOffsetsTopic {
    pub topic: TopicName,
    /// If set, offsets committed for an earlier topic of the same name are ignored.
    pub topic_id: Option<TopicId>,
    pub partitions: Vec<PartitionIndex>,
}

#[derive(Debug, Clone)]
pub struct DeleteOffsets {
    pub group_id: GroupId,
    pub partitions: Vec<TopicPartition>,
}

/// Requests the groups in any of these states; by default, all groups.
#[derive(Debug, Clone)]
pub struct ListGroups {
    pub states: Vec<GroupState>,
}

impl Default for ListGroups {
    fn default() -> Self {
        Self { states: GroupState::ALL.to_vec() }
    }
}

impl Request {
    /// Returns the request's group; `None` for a request for all groups.
    pub(super) fn group_id(&self) -> Option<&GroupId> {
        match self {
            Self::Join(request) => Some(&request.group_id),
            Self::Sync(request) => Some(&request.group_id),
            Self::Heartbeat(request) => Some(&request.group_id),
            Self::Leave(request) => Some(&request.group_id),
            Self::CommitOffsets(request) | Self::CommitTransactionOffsets(request, _) => {
                Some(&request.group_id)
            }
            Self::FetchOffsets(request) => Some(&request.group_id),
            Self::DeleteOffsets(request) => Some(&request.group_id),
            Self::DeleteGroup(group_id)
            | Self::DescribeGroup(group_id)
            | Self::DescribeConsumerGroup(group_id) => Some(group_id),
            Self::ConsumerHeartbeat(request) => Some(&request.group_id),
            Self::UpdatePattern(request) => Some(&request.group_id),
            Self::EndTransaction(_) | Self::ListGroups(_) => None,
        }
    }

    /// True if the group id must not be empty. Offsets may be committed under the empty id, as in Kafka, because very
    /// old clients did that.
    pub(super) fn needs_named_group(&self) -> bool {
        match self {
            Self::Join(_)
            | Self::Sync(_)
            | Self::Heartbeat(_)
            | Self::Leave(_)
            | Self::CommitTransactionOffsets(..)
            | Self::DescribeConsumerGroup(_)
            | Self::DeleteOffsets(_) => true,
            Self::CommitOffsets(_)
            | Self::EndTransaction(_)
            | Self::FetchOffsets(_)
            | Self::DeleteGroup(_)
            | Self::DescribeGroup(_)
            | Self::ListGroups(_) => false,
            // An empty id is an invalid request here, as in Kafka.
            Self::ConsumerHeartbeat(_) | Self::UpdatePattern(_) => false,
        }
    }

    /// Returns the answer to a request that is refused with `error`.
    pub(super) fn refuse(&self, error: GroupError) -> Reply {
        match self {
            Self::Join(request) => {
                Reply::Join(Err(JoinRefused { error, member_id: request.member_id.clone() }))
            }
            Self::Sync(_) => Reply::Sync(Err(error)),
            // Accepted while loading: after an error, the member might take its membership for lost.
            Self::Heartbeat(_) if error == GroupError::CoordinatorLoadInProgress => Reply::Heartbeat(Ok(())),
            Self::Heartbeat(_) => Reply::Heartbeat(Err(error)),
            Self::Leave(_) => Reply::Leave(Err(error)),
            Self::CommitOffsets(_) | Self::CommitTransactionOffsets(..) => Reply::CommitOffsets(Err(error)),
            Self::EndTransaction(_) => Reply::EndTransaction(Err(error)),
            Self::FetchOffsets(_) => Reply::FetchOffsets(Err(error)),
            Self::DeleteOffsets(_) => Reply::DeleteOffsets(Err(error)),
            Self::DeleteGroup(_) => Reply::DeleteGroup(Err(error)),
            Self::DescribeGroup(_) => Reply::DescribeGroup(Err(error)),
            Self::ListGroups(_) => Reply::ListGroups(Err(error)),
            Self::ConsumerHeartbeat(_) => Reply::ConsumerHeartbeat(Err(error)),
            Self::UpdatePattern(_) => Reply::UpdatePattern(Err(error)),
            Self::DescribeConsumerGroup(_) => Reply::DescribeConsumerGroup(Err(error)),
        }
    }
}
