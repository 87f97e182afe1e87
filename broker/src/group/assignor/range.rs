//! The assignor `range`: the subscribers of a topic get consecutive partitions, in a fixed order.
//!
//! So topics with the same subscribers and the same number of partitions are split in the same way, as joins need it.
//! Static members are ordered by their instance ids, and so keep their partitions when they return with a new member id.

use std::collections::BTreeMap;

use super::{Assignment, Subscriber};
use crate::ids::{PartitionIndex, TopicId};

/// The part of a topic that is not assigned yet.
#[derive(Default)]
struct Rest {
    first: i32,
    end: i32,
    subscribers: u32,
}

pub(super) fn assign(
    members: &[Subscriber<'_>],
    partition_counts: &BTreeMap<TopicId, i32>,
) -> Vec<Assignment> {
    let mut rests: BTreeMap<TopicId, Rest> = BTreeMap::new();
    for topic_id in members.iter().flat_map(|member| member.topics) {
        let whole = || Rest { end: partition_counts.get(topic_id).copied().unwrap_or(0), ..Rest::default() };
        rests.entry(*topic_id).or_insert_with(whole).subscribers += 1;
    }
    let mut targets = vec![Assignment::new(); members.len()];
    let mut ordered: Vec<_> = members.iter().zip(&mut targets).collect();
    ordered.sort_by_key(|(member, _)| (member.instance_id.is_none(), member.instance_id, member.member_id));
    for (member, target) in ordered {
        for topic_id in member.topics {
            let rest = rests.get_mut(topic_id).expect("each subscribed topic was counted");
            let end = rest.first + (rest.end - rest.first).unsigned_abs().div_ceil(rest.subscribers) as i32;
            target.extend((rest.first..end).map(|index| (*topic_id, PartitionIndex(index))));
            rest.first = end;
            rest.subscribers -= 1;
        }
    }
    targets
}
