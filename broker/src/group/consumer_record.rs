//! The records of consumer groups as domain types. A group's state in memory consists of the same values.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Assignment, GroupInstanceId, MemberEpoch, MemberId, Protocol, TopicNames};
use crate::ids::{PartitionIndex, TopicId};

/// A record without its group's id. `None` is a tombstone. Each comment has Kafka's number for the type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConsumerRecord {
    /// 3
    Epoch(Option<GroupEpoch>),
    /// 5
    Member(MemberId, Option<MemberProfile>),
    /// 6
    TargetEpoch(Option<TargetEpoch>),
    /// 7
    Target(MemberId, Option<Assignment>),
    /// 8
    Current(MemberId, Option<CurrentAssignment>),
    /// 16: the topics that a pattern matches for any member.
    Pattern(Arc<str>, Option<TopicNames>),
}

/// Grows with each change that needs a new target assignment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupEpoch {
    pub epoch: i32,
    /// A hash of the names, ids and partition counts of the subscribed topics.
    pub topics_hash: i64,
}

/// The group epoch for which the target assignment was computed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TargetEpoch {
    pub epoch: i32,
    pub timestamp_ms: i64,
}

/// The things that a member has said about itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberProfile {
    pub instance_id: Option<GroupInstanceId>,
    pub rack_id: Option<Arc<str>>,
    pub client_id: Arc<str>,
    pub client_host: Arc<str>,
    pub topics: TopicNames,
    pub pattern: Option<Arc<str>>,
    pub rebalance_timeout_ms: i32,
    pub assignor: Option<Arc<str>>,
    /// Set if the member uses the classic protocol.
    pub classic: Option<ClassicProfile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicProfile {
    pub session_timeout_ms: i32,
    pub protocols: Vec<Protocol>,
}

/// Partitions, each with the epoch in which the member got it (KIP-1251).
pub(super) type HeldPartitions = BTreeMap<(TopicId, PartitionIndex), MemberEpoch>;

/// A member's progress towards its target.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CurrentAssignment {
    pub epoch: MemberEpoch,
    /// The epoch that the member still has if the last answers were lost.
    pub previous_epoch: MemberEpoch,
    pub assigned: HeldPartitions,
    /// The partitions that the member has been told to give up, and may still read.
    pub revoking: HeldPartitions,
    /// True if other members still hold partitions of its target.
    pub is_waiting: bool,
}

impl CurrentAssignment {
    /// Returns the partitions that no other member may get.
    pub(super) fn held(&self) -> impl Iterator<Item = &(TopicId, PartitionIndex)> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Returns the epoch in which the member got the partition, if it holds it.
    pub(super) fn held_since(&self, partition: &(TopicId, PartitionIndex)) -> Option<MemberEpoch> {
        self.assigned.get(partition).or_else(|| self.revoking.get(partition)).copied()
    }

    /// True if the member has exactly the target of that epoch.
    pub(super) fn has_reached(&self, target: TargetEpoch) -> bool {
        self.epoch.0 == target.epoch && self.revoking.is_empty() && !self.is_waiting
    }
}

/// Upper bound for the length and the tags that a string or an array has in a record.
pub(super) const FRAMING_BYTES: usize = 8;

impl ConsumerRecord {
    /// Returns an upper bound for the size of the parts that have no fixed size.
    pub(super) fn size_bound(&self) -> usize {
        match self {
            Self::Epoch(_) | Self::TargetEpoch(_) => 0,
            Self::Member(id, value) => {
                id.as_str().len() + value.as_ref().map_or(0, MemberProfile::size_bound)
            }
            Self::Target(id, value) => id.as_str().len() + partitions_bytes(value.iter().flatten()),
            Self::Current(id, value) => {
                let lists = value.iter().flat_map(|value| [&value.assigned, &value.revoking]);
                id.as_str().len() + lists.map(|list| partitions_bytes(list.keys())).sum::<usize>()
            }
            Self::Pattern(pattern, value) => pattern.len() + value.as_ref().map_or(0, names_bytes),
        }
    }
}

impl MemberProfile {
    pub(super) fn protocols(&self) -> &[Protocol] {
        self.classic.as_ref().map_or(&[], |classic| &classic.protocols)
    }

    pub(super) fn size_bound(&self) -> usize {
        let optional = [&self.rack_id, &self.pattern, &self.assignor].into_iter().flatten();
        let texts = optional.chain([&self.client_id, &self.client_host]).map(|text| &**text);
        let texts = texts.chain(self.instance_id.as_ref().map(GroupInstanceId::as_str));
        let protocols = self.protocols().iter().map(Protocol::bytes);
        let parts: usize = texts.map(str::len).chain(protocols).map(|bytes| bytes + FRAMING_BYTES).sum();
        parts + names_bytes(&self.topics)
    }
}

fn names_bytes(names: &TopicNames) -> usize {
    names.iter().map(|name| name.len() + FRAMING_BYTES).sum()
}

/// A topic takes its id and two arrays; a partition takes its index and its epoch.
fn partitions_bytes<'a>(partitions: impl Iterator<Item = &'a (TopicId, PartitionIndex)>) -> usize {
    let mut last = None;
    let bytes = |(topic_id, _): &(TopicId, PartitionIndex)| match last.replace(*topic_id) {
        Some(last) if last == *topic_id => 8,
        _ => 8 + 16 + 2 * FRAMING_BYTES,
    };
    partitions.map(bytes).sum()
}
