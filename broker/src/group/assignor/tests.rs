//! Checks the properties of the assignors on random groups.

use proptest::prelude::*;
use uuid::Uuid;

use super::*;
use crate::ids::PartitionIndex;

#[derive(Debug, Clone)]
struct Member {
    id: MemberId,
    instance_id: Option<GroupInstanceId>,
    topics: BTreeSet<TopicId>,
    current: Assignment,
}

#[derive(Debug, Clone)]
struct Group {
    members: Vec<Member>,
    counts: BTreeMap<TopicId, i32>,
}

fn topic(number: usize) -> TopicId {
    TopicId(Uuid::from_u128(number as u128 + 1))
}

impl Group {
    fn new(counts: impl IntoIterator<Item = i32>) -> Self {
        Self { members: Vec::new(), counts: (0..).map(topic).zip(counts).collect() }
    }

    fn join(&mut self, topics: impl IntoIterator<Item = usize>) -> &mut Member {
        self.members.push(Member {
            id: MemberId::new(&format!("member-{:04}", self.members.len())),
            instance_id: None,
            topics: topics.into_iter().map(topic).collect(),
            current: Assignment::new(),
        });
        self.members.last_mut().unwrap()
    }

    /// Assigns, and checks that each subscribed partition has one subscriber. Returns how many partitions members lost.
    fn assign(&mut self, assignor: Assignor) -> usize {
        let subscribers = self.members.iter().map(|member| Subscriber {
            member_id: &member.id,
            instance_id: member.instance_id.as_ref(),
            topics: &member.topics,
            current: &member.current,
        });
        let targets = assignor.assign(&subscribers.collect::<Vec<_>>(), &self.counts);
        assert_eq!(targets.len(), self.members.len());
        let (mut lost, mut assigned) = (0, Vec::new());
        for (member, target) in self.members.iter_mut().zip(targets) {
            assert!(target.iter().all(|(topic_id, _)| member.topics.contains(topic_id)), "{member:?}");
            lost += member.current.difference(&target).count();
            assigned.extend(target.iter().copied());
            member.current = target;
        }
        assigned.sort_unstable();
        let subscribed =
            self.counts.iter().filter(|(id, _)| self.members.iter().any(|of| of.topics.contains(id)));
        let all = subscribed.flat_map(|(id, count)| (0..*count).map(|index| (*id, PartitionIndex(index))));
        assert!(all.eq(assigned), "{self:?}");
        lost
    }

    fn loads(&self) -> Vec<usize> {
        self.members.iter().map(|member| member.current.len()).collect()
    }

    /// Checks that no chain of members can pass a partition on to a member that has two less than the first one.
    fn check_balance(&self) {
        for first in &self.members {
            let (mut chain, mut others): (Vec<_>, Vec<_>) =
                self.members.iter().partition(|of| of.id == first.id);
            while let Some(giver) = chain.pop() {
                assert!(giver.current.len() + 1 >= first.current.len(), "{:?} of {self:?}", self.loads());
                let takes =
                    |taker: &mut &Member| giver.current.iter().any(|(id, _)| taker.topics.contains(id));
                chain.extend(others.extract_if(.., takes));
            }
        }
    }

    fn partitions_of(&self, member: usize, number: usize) -> Vec<i32> {
        let current = self.members[member].current.iter();
        current.filter(|(id, _)| *id == topic(number)).map(|(_, index)| index.0).collect()
    }
}

/// Groups with any subscriptions. Their current partitions overlap, and some of them don't exist.
fn any_group() -> impl Strategy<Value = Group> {
    let current = prop::collection::vec((0..7usize, -1..20), 0..30);
    let members = prop::collection::vec((prop::collection::vec(0..7usize, 0..5), current), 0..9);
    (prop::collection::vec(0..20, 0..7), members).prop_map(|(counts, members)| {
        let mut group = Group::new(counts);
        for (topics, current) in members {
            let current = current.into_iter().map(|(number, index)| (topic(number), PartitionIndex(index)));
            group.join(topics).current = current.collect();
        }
        group
    })
}

proptest! {
    #[test]
    fn uniform_is_balanced_and_then_moves_nothing(mut group in any_group()) {
        group.assign(Assignor::Uniform);
        group.check_balance();
        group.members.reverse();
        prop_assert_eq!(group.assign(Assignor::Uniform), 0);
    }

    #[test]
    fn uniform_moves_the_fewest_partitions_among_equal_subscriptions(
        counts in prop::collection::vec(1..20, 1..5),
        member_count in 1..9usize,
        owners in prop::collection::vec(0..10usize, 80),
    ) {
        let mut group = Group::new(counts.clone());
        for _ in 0..member_count {
            group.join(0..counts.len());
        }
        let all = group.counts.iter().flat_map(|(id, count)| (0..*count).map(|index| (*id, PartitionIndex(index))));
        for (partition, owner) in all.zip(owners) {
            if let Some(member) = group.members.get_mut(owner * owner / 9) {
                member.current.insert(partition);
            }
        }
        // The members that have most keep the remainder of the division.
        let (total, mut loads) = (counts.iter().sum::<i32>() as usize, group.loads());
        loads.sort_unstable_by(|a, b| b.cmp(a));
        let quota = |rank| total / member_count + usize::from(rank < total % member_count);
        let fewest: usize = loads.iter().enumerate().map(|(rank, load)| load.saturating_sub(quota(rank))).sum();
        prop_assert_eq!(group.assign(Assignor::Uniform), fewest);
        group.check_balance();
    }

    #[test]
    fn range_splits_each_topic_evenly_into_runs(mut group in any_group()) {
        group.assign(Assignor::Range);
        for number in 0..group.counts.len() {
            let subscribers = (0..group.members.len()).filter(|of| group.members[*of].topics.contains(&topic(number)));
            let runs: Vec<_> = subscribers.map(|member| group.partitions_of(member, number)).collect();
            prop_assert!(runs.concat().is_sorted());
            prop_assert!(runs.iter().all(|a| runs.iter().all(|b| a.len() <= b.len() + 1)));
        }
    }
}

#[test]
fn uniform_moves_through_other_members_only_where_it_must() {
    let mut group = Group::new([6, 6]);
    group.join([0]);
    group.join([0, 1]);
    assert_eq!((group.assign(Assignor::Uniform), group.loads()), (0, vec![6, 6]));
    // The second member gives four partitions to the new one, and takes two of the first one's.
    group.join([1]);
    assert_eq!((group.assign(Assignor::Uniform), group.loads()), (6, vec![4, 4, 4]));
    group.join([0, 1]);
    assert_eq!((group.assign(Assignor::Uniform), group.loads()), (3, vec![3, 3, 3, 3]));
}

#[test]
fn uniform_spreads_each_topic_while_members_join() {
    let mut group = Group::new([12, 12, 12]);
    for size in 1..=4 {
        group.join(0..3);
        group.assign(Assignor::Uniform);
        for (member, number) in (0..size).flat_map(|member| (0..3).map(move |number| (member, number))) {
            assert_eq!(group.partitions_of(member, number).len(), 12 / size, "{group:?}");
        }
    }
}

#[test]
fn a_member_that_joins_a_large_group_moves_only_its_own_partitions() {
    // All topics, and then a window of them that differs from member to member.
    for width in [100, 40] {
        let mut group = Group::new([500; 100]);
        for member in 0..999 {
            group.join((member..member + width).map(|number| number % 100));
        }
        group.assign(Assignor::Uniform);
        group.join(0..100);
        assert_eq!(group.assign(Assignor::Uniform), 50);
        assert_eq!(group.loads(), [50; 1_000]);
    }
}

#[test]
fn range_gives_the_same_partitions_of_all_topics_to_a_static_member_that_returns() {
    let mut group = Group::new([7, 7]);
    for instance_id in ["b", "a", "c"] {
        group.join(0..2).instance_id = Some(GroupInstanceId::new(instance_id));
    }
    group.assign(Assignor::Range);
    group.members[1].id = MemberId::new("z");
    assert_eq!(group.assign(Assignor::Range), 0);
    for number in 0..2 {
        let found: Vec<_> = (0..3).map(|member| group.partitions_of(member, number)).collect();
        assert_eq!(found, [vec![3, 4], vec![0, 1, 2], vec![5, 6]]);
    }
}
