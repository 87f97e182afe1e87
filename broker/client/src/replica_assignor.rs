//! The assignor of stages with state. A partition goes to the first broker among the replicas of its changelog that has a
//! member in the group.
//!
//! So the partitions of the other brokers stay where they are when one leaves, which is not so with ranges. And each broker
//! knows which partitions it would get next, so that it can keep standbys of them.

use std::collections::BTreeMap;

use millstream_base::gather::Gather as _;

use super::range_assignor::{Partitions, Subscriber};

/// Precedes the broker id in the instance id of a stage's task.
pub const NODE_MARK: &str = "-node-";

/// Returns the partitions of each member. `replicas` has the brokers of each partition of the changelog. Returns `None`
/// if a member is not a task of a stage, the members read different topics, or a topic and the changelog differ in
/// their number of partitions.
pub(super) fn assign(
    subscribers: &[Subscriber],
    partitions_of: impl Fn(&str) -> Option<i32>,
    replicas: &[Vec<i32>],
) -> Option<BTreeMap<String, Partitions>> {
    let topics = &subscribers.first()?.topics;
    let count = i32::try_from(replicas.len()).ok()?;
    if topics.iter().any(|topic| partitions_of(topic) != Some(count)) {
        return None;
    }
    let mut tasks = Vec::new();
    for subscriber in subscribers {
        let instance_id = subscriber.group_instance_id.as_deref().filter(|_| subscriber.topics == *topics)?;
        let broker = instance_id.rsplit_once(NODE_MARK)?.1.parse().ok()?;
        tasks.push(Task { instance_id, broker, member_id: &subscriber.member_id, partitions: Vec::new() });
    }
    tasks.sort_by_key(|task| task.instance_id);
    let mut orphans = Vec::new();
    for (partition, replicas) in (0..count).zip(replicas) {
        match replicas.iter().find(|broker| tasks.iter().any(|task| task.broker == **broker)) {
            Some(broker) => give(tasks.iter_mut().filter(|task| task.broker == *broker), partition),
            None => orphans.push(partition),
        }
    }
    for partition in orphans {
        give(tasks.iter_mut(), partition);
    }
    let assignment = tasks.into_iter().map(|Task { member_id, partitions, .. }| {
        let topics = topics.iter().filter(|_| !partitions.is_empty());
        (member_id.to_owned(), topics.map(|topic| (topic.clone(), partitions.clone())).gather())
    });
    Some(assignment.gather())
}

struct Task<'a> {
    instance_id: &'a str,
    broker: i32,
    member_id: &'a str,
    partitions: Vec<i32>,
}

/// Gives a partition to the task with the fewest partitions.
fn give<'t, 'a: 't>(tasks: impl Iterator<Item = &'t mut Task<'a>>, partition: i32) {
    let task = tasks.min_by_key(|task| task.partitions.len()).expect("there is a task");
    task.partitions.push(partition);
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLICAS: [[i32; 2]; 6] = [[1, 2], [2, 3], [3, 1], [1, 3], [2, 1], [3, 2]];

    /// Members are `TASK@BROKER`, and read the topics `t` and `u`.
    fn members(members: &str) -> Vec<Subscriber> {
        let subscriber = |member: &str| Subscriber {
            member_id: member.to_owned(),
            group_instance_id: Some(member.replace('@', NODE_MARK)),
            topics: vec!["t".to_owned(), "u".to_owned()],
        };
        members.split_whitespace().map(subscriber).collect()
    }

    fn assigned(members: &[Subscriber], partitions: i32) -> Option<String> {
        let assignment = assign(members, |_| Some(partitions), &REPLICAS.map(Vec::from))?;
        let describe = |(member, partitions): (String, Partitions)| {
            assert_eq!(partitions.get("t"), partitions.get("u"), "equal numbers have one state");
            format!("{member}{:?}", partitions.get("t").cloned().unwrap_or_default()).replace(' ', "")
        };
        Some(assignment.into_iter().map(describe).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn only_the_partitions_of_a_missing_broker_move() {
        let check =
            |present: &str, expected: &str| assert_eq!(assigned(&members(present), 6).unwrap(), expected);
        check("a@1 a@2 a@3", "a@1[0,3] a@2[1,4] a@3[2,5]");
        check("a@2 a@3", "a@2[0,1,4] a@3[2,3,5]");
        check("a@1 a@2 a@3 a@4", "a@1[0,3] a@2[1,4] a@3[2,5] a@4[]");
        check("b@1 a@1 a@3", "a@1[0,4] a@3[1,2,5] b@1[3]");
        // No replica of partitions 1 and 5 has a member.
        check("a@1 a@4", "a@1[0,2,3,4] a@4[1,5]");
    }

    #[test]
    fn other_groups_are_left_to_the_range_assignor() {
        let changed = |change: fn(&mut Subscriber)| {
            let mut members = members("a@1 a@2");
            change(&mut members[1]);
            assigned(&members, 6)
        };
        assert_eq!(changed(|member| member.group_instance_id = None), None);
        assert_eq!(changed(|member| member.group_instance_id = Some("mine".to_owned())), None);
        assert_eq!(changed(|member| member.topics.truncate(1)), None);
        assert_eq!(assigned(&members("a@1"), 7), None);
        assert_eq!(assigned(&[], 6), None);
    }
}
