//! The committed offsets of groups by topic, from which their lag is measured.

use super::GroupId;
use super::classic_group::ClassicGroup;
use crate::ids::{Offset, PartitionIndex, TopicName};

/// The offsets that a group has committed for a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommittedTopic {
    has_members: bool,
    pub(crate) group_id: GroupId,
    pub(crate) topic: TopicName,
    pub(crate) offsets: Vec<(PartitionIndex, Offset)>,
}

/// Committed topics, up to a limit. Groups with members come first; within that, the order is by group id and topic
/// name.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct CommittedTopics {
    pub(crate) topics: Vec<CommittedTopic>,
    /// Topics beyond the limit.
    pub(crate) left_out: usize,
}

impl CommittedTopics {
    /// Collects the topics of `groups`, `topics_max` at most.
    pub(super) fn of<'a>(
        groups: impl Iterator<Item = &'a ClassicGroup>,
        has_members: impl Fn(&ClassicGroup) -> bool,
        topics_max: usize,
    ) -> Self {
        let has_topics = |group: &&ClassicGroup| group.offsets.topics().next().is_some();
        let mut groups: Vec<&ClassicGroup> = groups.filter(has_topics).collect();
        let count: usize = groups.iter().map(|group| group.offsets.topics().count()).sum();
        // Each group has at least one topic, so no more groups are needed.
        if groups.len() > topics_max {
            groups.select_nth_unstable_by(topics_max, |a, b| {
                (!has_members(a), &a.id).cmp(&(!has_members(b), &b.id))
            });
            groups.truncate(topics_max);
        }
        let topics = groups.into_iter().flat_map(|group| {
            let has_members = has_members(group);
            group.offsets.topics().map(move |(topic, offsets)| CommittedTopic {
                has_members,
                group_id: group.id.clone(),
                topic: topic.clone(),
                offsets: offsets.iter().map(|(partition, offset)| (*partition, offset.offset)).collect(),
            })
        });
        let mut committed = Self { topics: topics.collect(), left_out: 0 };
        committed.limit(topics_max);
        committed.left_out = count - committed.topics.len();
        committed
    }

    /// Adds the topics of other groups.
    pub(super) fn add(&mut self, others: Self, topics_max: usize) {
        self.topics.extend(others.topics);
        self.left_out += others.left_out;
        self.limit(topics_max);
    }

    fn limit(&mut self, topics_max: usize) {
        self.topics.sort_unstable_by(|a, b| {
            (!a.has_members, &a.group_id, &a.topic).cmp(&(!b.has_members, &b.group_id, &b.topic))
        });
        self.left_out += self.topics.len().saturating_sub(topics_max);
        self.topics.truncate(topics_max);
    }
}

#[cfg(test)]
mod tests {
    use super::super::CommittedOffset;
    use super::*;

    fn group(id: &str, topics: &[&str]) -> ClassicGroup {
        let mut group = ClassicGroup::new(GroupId::new(id), 0);
        for topic in topics {
            let offset = CommittedOffset {
                offset: Offset(5),
                leader_epoch: None,
                metadata: "".into(),
                commit_timestamp_ms: 0,
                expire_timestamp_ms: None,
                topic_id: None,
            };
            group.offsets.put(TopicName::new(topic).unwrap(), PartitionIndex(0), offset);
        }
        group
    }

    fn names(committed: &CommittedTopics) -> Vec<String> {
        committed.topics.iter().map(|of| format!("{}/{}", of.group_id, of.topic)).collect()
    }

    #[test]
    fn topics_beyond_the_limit_are_counted() {
        let groups = [group("b", &["y", "x"]), group("none", &[]), group("a", &["x"]), group("c", &["x"])];
        let mut committed = CommittedTopics::of(groups.iter(), |_| false, 2);
        assert_eq!((names(&committed), committed.left_out), (vec!["a/x".into(), "b/x".into()], 2));
        assert_eq!(committed.topics[0].offsets, [(PartitionIndex(0), Offset(5))]);
        committed.add(CommittedTopics::of([group("aa", &["z"])].iter(), |_| false, 2), 2);
        assert_eq!((names(&committed), committed.left_out), (vec!["a/x".into(), "aa/z".into()], 3));
        let all = CommittedTopics::of(groups.iter(), |_| false, 100);
        assert_eq!((names(&all).len(), all.left_out), (4, 0));
    }
}
