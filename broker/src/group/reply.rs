//! The coordinator's replies as domain types.

use std::sync::Arc;

use bytes::Bytes;

use crate::coordinator::AppendError;
use crate::ids::{PartitionIndex, TopicName};

use super::{
    CommittedOffset, ConsumerGroupDescription, ConsumerHeartbeatReply, GenerationId, GroupError, GroupId,
    GroupInstanceId, GroupState, GroupType, MemberId, MemberMetadata,
};

/// The reply to the [`Request`](super::Request) of the same name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Join(Result<Joined, JoinRefused>),
    Sync(Result<Synced, GroupError>),
    Heartbeat(Result<(), GroupError>),
    /// One result per leaving member, in the request's order.
    Leave(Result<Vec<MemberLeft>, GroupError>),
    /// One result per offset, in the request's order.
    CommitOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    EndTransaction(Result<(), GroupError>),
    FetchOffsets(Result<Vec<FetchedTopic>, GroupError>),
    /// One result per partition, in the request's order.
    DeleteOffsets(Result<Vec<Result<(), GroupError>>, GroupError>),
    DeleteGroup(Result<(), GroupError>),
    DescribeGroup(Result<GroupDescription, GroupError>),
    ListGroups(Result<Vec<ListedGroup>, GroupError>),
    ConsumerHeartbeat(Result<ConsumerHeartbeatReply, GroupError>),
    UpdatePattern(Result<(), GroupError>),
    DescribeConsumerGroup(Result<ConsumerGroupDescription, GroupError>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    pub generation_id: GenerationId,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    pub leader: MemberId,
    pub member_id: MemberId,
    /// All members of the generation; empty for followers.
    pub members: Vec<JoinedMember>,
    /// True if the leader must keep the current assignment, because it is a static member that has returned
    /// (KIP-814).
    pub skip_assignment: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    pub metadata: Bytes,
}

/// A refused join, with the member id that the client must use from then on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinRefused {
    pub error: GroupError,
    pub member_id: MemberId,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Synced {
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    pub assignment: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberLeft {
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    pub result: Result<(), GroupError>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedTopic {
    pub topic: TopicName,
    /// The offset is `None` if the partition has no committed offset.
    pub partitions: Vec<(PartitionIndex, Result<Option<CommittedOffset>, GroupError>)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupDescription {
    pub state: GroupState,
    pub protocol_type: Option<Arc<str>>,
    pub protocol_name: Option<Arc<str>>,
    /// The subscriptions are empty unless the group is stable. During a rebalance, the assignments are the old ones.
    pub members: Vec<MemberMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    pub group_id: GroupId,
    pub group_type: GroupType,
    pub protocol_type: Option<Arc<str>>,
    pub state: GroupState,
}

impl Reply {
    /// Converts the reply into an error, because its records could not be written.
    pub(super) fn not_durable(self, error: AppendError) -> Self {
        match self {
            Self::Join(Ok(joined)) => {
                Self::Join(Err(JoinRefused { error: error.for_group(), member_id: joined.member_id }))
            }
            Self::Join(Err(refused)) => Self::Join(Err(refused)),
            Self::Sync(_) => Self::Sync(Err(error.for_group())),
            Self::Heartbeat(_) => Self::Heartbeat(Err(error.for_group())),
            Self::Leave(_) => Self::Leave(Err(error.for_group())),
            Self::CommitOffsets(_) => Self::CommitOffsets(Err(error.for_offsets())),
            Self::EndTransaction(_) => Self::EndTransaction(Err(error.for_offsets())),
            Self::FetchOffsets(_) => Self::FetchOffsets(Err(error.for_group())),
            Self::DeleteOffsets(_) => Self::DeleteOffsets(Err(error.for_group())),
            Self::DeleteGroup(_) => Self::DeleteGroup(Err(error.for_group())),
            Self::DescribeGroup(_) => Self::DescribeGroup(Err(error.for_group())),
            Self::ListGroups(_) => Self::ListGroups(Err(error.for_group())),
            Self::ConsumerHeartbeat(_) => Self::ConsumerHeartbeat(Err(error.for_group())),
            Self::UpdatePattern(_) => Self::UpdatePattern(Err(error.for_group())),
            Self::DescribeConsumerGroup(_) => Self::DescribeConsumerGroup(Err(error.for_group())),
        }
    }
}
