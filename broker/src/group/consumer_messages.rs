//! The requests and replies of consumer groups (KIP-848) as domain types.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::{GroupId, GroupInstanceId, GroupState, MemberId, MemberProfile};
use crate::ids::{PartitionIndex, TopicId};

/// A set of partitions.
pub type Assignment = BTreeSet<(TopicId, PartitionIndex)>;

/// A set of topic names. The topics need not exist.
pub type TopicNames = Arc<BTreeSet<String>>;

/// The epoch of a member. It follows the epoch of the group's target assignment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberEpoch(pub i32);

impl MemberEpoch {
    /// Joins the group, also as a known member that has given up all of its partitions.
    pub const JOIN: Self = Self(0);
    pub const LEAVE: Self = Self(-1);
    /// Leaves as a static member. Its partitions wait for its successor until its session expires.
    pub const LEAVE_STATIC: Self = Self(-2);
}

/// A ConsumerGroupHeartbeat. `None` means "unchanged".
#[derive(Debug, Clone)]
pub struct ConsumerHeartbeat {
    pub group_id: GroupId,
    pub member_id: MemberId,
    pub member_epoch: MemberEpoch,
    pub instance_id: Option<GroupInstanceId>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub rebalance_timeout_ms: Option<i32>,
    pub topics: Option<TopicNames>,
    /// An empty pattern removes the member's pattern.
    pub pattern: Option<PatternMatch>,
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member has.
    pub owned: Option<Assignment>,
}

/// A regular expression, with the topics that match it and that the member may describe. The caller matches it, so
/// that a slow pattern delays no other group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PatternMatch {
    pub pattern: Arc<str>,
    pub topics: TopicNames,
}

/// Reports that a member's pattern matches other topics now. Ignored if the member has another pattern by then.
#[derive(Debug, Clone)]
pub struct UpdatePattern {
    pub group_id: GroupId,
    pub member_id: MemberId,
    pub matched: PatternMatch,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeatReply {
    pub member_id: MemberId,
    pub member_epoch: MemberEpoch,
    pub heartbeat_interval: Duration,
    /// The partitions that the member may have; `None` if it knows them.
    pub assignment: Option<Assignment>,
    /// The member's pattern as the group knows it. The caller sends [`UpdatePattern`] if it is out of date.
    pub pattern: Option<PatternMatch>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerGroupDescription {
    pub state: GroupState,
    pub group_epoch: i32,
    pub assignment_epoch: i32,
    pub assignor: &'static str,
    pub members: Vec<ConsumerDescription>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerDescription {
    pub member_id: MemberId,
    pub member_epoch: MemberEpoch,
    pub profile: MemberProfile,
    /// Without the partitions that the member has been told to give up.
    pub assignment: Assignment,
    pub target: Assignment,
}

/// Groups partitions by topic, as messages and records list them. The partitions of a topic must follow each other.
pub fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a (TopicId, PartitionIndex)>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for (topic_id, partition) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if last == topic_id => indexes.push(partition.0),
            _ => topics.push((*topic_id, vec![partition.0])),
        }
    }
    topics
}
