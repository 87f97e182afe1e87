//! The assignor `uniform`: the members' loads are as even as their subscriptions allow, and partitions stay where they
//! are as far as possible. With equal subscriptions, no balanced assignment moves fewer partitions.
//!
//! `quotas` decides on numbers, and this file on the partitions. It spreads each topic over the members, because the
//! partitions of one topic usually have a similar load.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::quotas::{self, Share};
use super::{Assignment, Subscriber};
use crate::ids::{PartitionIndex, TopicId};

type Partition = (TopicId, PartitionIndex);

/// Topics that have the same subscribers.
struct Pool {
    topics: Vec<TopicId>,
    /// Indexes of members, ascending.
    subscribers: Vec<usize>,
}

/// A subscribed topic, with a flag for each partition that tells whether it has an owner.
struct Topic {
    pool: usize,
    is_owned: Vec<bool>,
}

pub(super) fn assign(
    members: &[Subscriber<'_>],
    partition_counts: &BTreeMap<TopicId, i32>,
) -> Vec<Assignment> {
    let pools = pools(members, partition_counts);
    let (mut topics, mut sizes) = (BTreeMap::new(), vec![0; pools.len()]);
    for (index, pool) in pools.iter().enumerate() {
        for topic_id in &pool.topics {
            let count = partition_counts[topic_id].unsigned_abs() as usize;
            topics.insert(*topic_id, Topic { pool: index, is_owned: vec![false; count] });
            sizes[index] += count;
        }
    }
    let mut kept = claim_current(members, &mut topics);
    let mut shares = Vec::new();
    for (pool, Pool { subscribers, .. }) in pools.iter().enumerate() {
        for &member in subscribers {
            let kept = kept[member].get(&pool).map_or(0, Vec::len);
            shares.push(Share { pool, member, kept, count: 0 });
        }
    }
    let mut free: Vec<Vec<Partition>> = vec![Vec::new(); pools.len()];
    for (topic_id, topic) in &topics {
        let unowned = (0..).zip(&topic.is_owned).filter(|(_, is_owned)| !**is_owned);
        free[topic.pool].extend(unowned.map(|(index, _)| (*topic_id, PartitionIndex(index))));
    }
    let mut targets = vec![Assignment::new(); members.len()];
    let mut takers = vec![VecDeque::new(); pools.len()];
    for share in quotas::balance(members.len(), &sizes, shares) {
        if share.count > share.kept {
            takers[share.pool].push_back((share.member, share.count - share.kept));
        }
        if share.count > 0 && share.kept > 0 {
            let mut partitions = kept[share.member].remove(&share.pool).unwrap_or_default();
            if share.count < share.kept {
                free[share.pool].append(&mut give_up(&mut partitions, share));
            }
            targets[share.member].extend(partitions);
        }
    }
    for (pool, mut partitions) in kept.into_iter().flatten() {
        free[pool].append(&mut partitions);
    }
    for (partitions, takers) in free.into_iter().zip(takers) {
        deal(partitions, takers, &mut targets);
    }
    targets
}

/// Groups the subscribed topics that have partitions by their subscribers.
fn pools(members: &[Subscriber<'_>], partition_counts: &BTreeMap<TopicId, i32>) -> Vec<Pool> {
    // Most members have the same subscription, so the work for each topic is done once for all of them.
    let mut by_subscription: BTreeMap<&BTreeSet<TopicId>, Vec<usize>> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        by_subscription.entry(member.topics).or_default().push(index);
    }
    let (subscriptions, alike): (Vec<_>, Vec<_>) = by_subscription.into_iter().unzip();
    let mut by_topic: BTreeMap<TopicId, Vec<usize>> = BTreeMap::new();
    for (index, subscription) in subscriptions.into_iter().enumerate() {
        subscription.iter().for_each(|topic_id| by_topic.entry(*topic_id).or_default().push(index));
    }
    let mut pools: BTreeMap<Vec<usize>, Vec<TopicId>> = BTreeMap::new();
    for (topic_id, subscriptions) in by_topic {
        if partition_counts.get(&topic_id).is_some_and(|count| *count > 0) {
            pools.entry(subscriptions).or_default().push(topic_id);
        }
    }
    let pool = |(subscriptions, topics): (Vec<usize>, _)| {
        let mut subscribers: Vec<_> =
            subscriptions.iter().flat_map(|index| &alike[*index]).copied().collect();
        subscribers.sort_unstable();
        Pool { topics, subscribers }
    };
    pools.into_iter().map(pool).collect()
}

/// Returns the current partitions that each member may keep, by pool, and marks them as owned.
fn claim_current(
    members: &[Subscriber<'_>],
    topics: &mut BTreeMap<TopicId, Topic>,
) -> Vec<BTreeMap<usize, Vec<Partition>>> {
    let claim = |member: &Subscriber<'_>| {
        let mut kept: BTreeMap<usize, Vec<Partition>> = BTreeMap::new();
        for &(topic_id, index) in member.current {
            if let Some(topic) = topics.get_mut(&topic_id)
                && let Some(is_owned @ false) = topic.is_owned.get_mut(index.0 as usize)
                && member.topics.contains(&topic_id)
            {
                *is_owned = true;
                kept.entry(topic.pool).or_default().push((topic_id, index));
            }
        }
        kept
    };
    members.iter().map(claim).collect()
}

/// Removes the partitions beyond the share's count, from the topics of which the member has most, and returns them.
/// Among equal topics, each member begins with another one.
fn give_up(partitions: &mut Vec<Partition>, share: Share) -> Vec<Partition> {
    let topics: Vec<_> = partitions.chunk_by(|a, b| a.0 == b.0).collect();
    let mut ranked = Vec::with_capacity(partitions.len());
    for (position, of_topic) in topics.iter().enumerate() {
        let turn = (position + share.member) % topics.len();
        ranked.extend(of_topic.iter().enumerate().map(|(rank, partition)| (rank, turn, *partition)));
    }
    ranked.sort_unstable();
    *partitions = ranked.into_iter().map(|(_, _, partition)| partition).collect();
    partitions.split_off(share.count)
}

/// Deals partitions in turn to the members in `takers`, each with the number that it still needs.
fn deal(mut partitions: Vec<Partition>, mut takers: VecDeque<(usize, usize)>, targets: &mut [Assignment]) {
    partitions.sort_unstable();
    for partition in partitions {
        let (member, needed) = takers.pop_front().expect("the counts of a pool add up to its size");
        targets[member].insert(partition);
        if needed > 1 {
            takers.push_back((member, needed - 1));
        }
    }
}
