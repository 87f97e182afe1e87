//! The records of `__consumer_offsets` as domain types. `record_codec` converts them to bytes.

use std::sync::Arc;

use bytes::Bytes;

use crate::ids::{LeaderEpoch, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName};

use super::{ConsumerRecord, GenerationId, GroupId, GroupInstanceId, MemberId};

/// One record: a key with its value, or a tombstone without one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRecord {
    GroupMetadata { group_id: GroupId, value: Option<GroupMetadata> },
    OffsetCommit { key: OffsetKey, value: Option<CommittedOffset> },
    PendingOffset { producer_id: ProducerId, key: OffsetKey, value: Option<PendingOffset> },
    Consumer { group_id: GroupId, record: ConsumerRecord },
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OffsetKey {
    pub group_id: GroupId,
    pub topic: TopicName,
    pub partition: PartitionIndex,
}

/// An offset that a group has committed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedOffset {
    pub offset: Offset,
    pub leader_epoch: Option<LeaderEpoch>,
    pub metadata: Arc<str>,
    pub commit_timestamp_ms: i64,
    /// Set only by old clients. For others, the broker's retention applies.
    pub expire_timestamp_ms: Option<i64>,
    /// `None` in records from before topics had ids.
    pub topic_id: Option<TopicId>,
}

/// An offset that a producer has committed in an open transaction. Its tombstone is written when the transaction ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingOffset {
    pub producer_epoch: ProducerEpoch,
    pub offset: CommittedOffset,
}

/// The part of a generation that survives a restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupMetadata {
    pub protocol_type: Option<Arc<str>>,
    pub generation_id: GenerationId,
    pub protocol_name: Option<Arc<str>>,
    pub leader: Option<MemberId>,
    pub state_timestamp_ms: Option<i64>,
    pub members: Vec<MemberMetadata>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberMetadata {
    pub member_id: MemberId,
    pub group_instance_id: Option<GroupInstanceId>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// The member's metadata in the generation's protocol.
    pub subscription: Bytes,
    pub assignment: Bytes,
}

impl GroupRecord {
    pub fn group_id(&self) -> &GroupId {
        match self {
            Self::GroupMetadata { group_id, .. } | Self::Consumer { group_id, .. } => group_id,
            Self::OffsetCommit { key, .. } | Self::PendingOffset { key, .. } => &key.group_id,
        }
    }

    /// Returns an upper bound for the record's size in a batch, which keeps batches below their limit.
    pub(super) fn size_bound(&self) -> usize {
        // Lengths, fixed-width fields and the record's own framing.
        const FIXED: usize = 128;
        let variable = match self {
            Self::GroupMetadata { group_id, value } => {
                group_id.as_str().len() + value.as_ref().map_or(0, GroupMetadata::size_bound)
            }
            Self::OffsetCommit { key, value } => key.size_bound() + value.as_ref().map_or(0, metadata_bytes),
            Self::PendingOffset { key, value, .. } => {
                key.size_bound() + value.as_ref().map_or(0, |value| metadata_bytes(&value.offset))
            }
            Self::Consumer { group_id, record } => group_id.as_str().len() + record.size_bound(),
        };
        FIXED + variable
    }
}

fn metadata_bytes(offset: &CommittedOffset) -> usize {
    offset.metadata.len()
}

impl OffsetKey {
    fn size_bound(&self) -> usize {
        self.group_id.as_str().len() + self.topic.as_str().len()
    }
}

impl GroupMetadata {
    fn size_bound(&self) -> usize {
        let text = |text: &Option<Arc<str>>| text.as_ref().map_or(0, |text| text.len());
        let leader = self.leader.as_ref().map_or(0, |leader| leader.as_str().len());
        let members: usize = self.members.iter().map(MemberMetadata::size_bound).sum();
        text(&self.protocol_type) + text(&self.protocol_name) + leader + members
    }
}

impl MemberMetadata {
    fn size_bound(&self) -> usize {
        const FIXED: usize = 32;
        FIXED
            + self.member_id.as_str().len()
            + self.group_instance_id.as_ref().map_or(0, |id| id.as_str().len())
            + self.client_id.len()
            + self.client_host.len()
            + self.subscription.len()
            + self.assignment.len()
    }
}
