//! Members and topics for the tests of consumer groups. The group is `g`, and the partitions are those of the topic `t`.

use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use crate::group::testing::{Bench, topic};
use crate::group::{
    Assignment, ClusterView, ConsumerGroupDescription, ConsumerHeartbeat, ConsumerHeartbeatReply,
    ConsumerTiming, Event, GroupConfig, GroupError, GroupId, GroupInstanceId, GroupState, GroupType,
    ListGroups, MemberEpoch, MemberId, PatternMatch, Reply, Request, Settings, TopicNames,
};
use crate::ids::{PartitionIndex, TopicId, TopicName};

pub(super) const T: TopicId = TopicId(Uuid::from_u128(1));
pub(super) const U: TopicId = TopicId(Uuid::from_u128(2));

pub(super) struct View {
    pub(super) topics: Vec<(&'static str, TopicId, i32)>,
    pub(super) assignment_interval: Duration,
}

impl ClusterView for View {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.topics.iter().find(|topic| topic.0 == name).map(|topic| (topic.1, topic.2))
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.topics.iter().find(|topic| topic.1 == id).map(|found| topic(found.0))
    }

    fn timing(&self, _: &GroupId) -> ConsumerTiming {
        ConsumerTiming {
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(1),
            assignment_interval: self.assignment_interval,
        }
    }
}

pub(super) fn settings(topics: &[(&'static str, TopicId, i32)]) -> Settings {
    let view = View { topics: topics.to_vec(), assignment_interval: Duration::ZERO };
    Settings { cluster: Some(Arc::new(view)), ..Settings::default() }
}

/// Creates a shard whose topic `t` has that many partitions.
pub(super) fn bench_with(config: GroupConfig, partitions: i32) -> Bench {
    let mut bench = Bench::new(config);
    bench.event(Event::Settings(settings(&[("t", T, partitions)])));
    bench
}

pub(super) fn bench(partitions: i32) -> Bench {
    bench_with(GroupConfig::default(), partitions)
}

/// Loads the log of `old` into the shard of another broker.
pub(super) fn failed_over(old: &Bench, partitions: i32) -> Bench {
    let mut bench = old.reloaded(GroupConfig::default());
    bench.log.splice(..0, old.log.iter().cloned());
    bench.event(Event::Settings(settings(&[("t", T, partitions)])));
    bench
}

pub(super) fn of_t(indexes: &[i32]) -> Assignment {
    indexes.iter().map(|index| (T, PartitionIndex(*index))).collect()
}

pub(super) fn names(names: &[&str]) -> TopicNames {
    Arc::new(names.iter().map(|name| (*name).to_owned()).collect())
}

pub(super) fn matching(pattern: &str, topics: &[&str]) -> PatternMatch {
    PatternMatch { pattern: pattern.into(), topics: names(topics) }
}

/// A member that takes each assignment at once, and reports it with its next heartbeat.
pub(super) struct Client {
    pub(super) id: MemberId,
    pub(super) instance_id: Option<GroupInstanceId>,
    pub(super) epoch: MemberEpoch,
    pub(super) owned: Assignment,
}

impl Client {
    pub(super) fn new(id: &str) -> Self {
        Self { id: MemberId::new(id), instance_id: None, epoch: MemberEpoch::JOIN, owned: Assignment::new() }
    }

    pub(super) fn with_instance(id: &str, instance_id: &str) -> Self {
        Self { instance_id: Some(GroupInstanceId::new(instance_id)), ..Self::new(id) }
    }

    pub(super) fn joined(bench: &mut Bench, id: &str) -> Self {
        let mut client = Self::new(id);
        client.beat(bench);
        client
    }

    /// Returns a heartbeat that says "unchanged" in every field.
    pub(super) fn bare(&self) -> ConsumerHeartbeat {
        ConsumerHeartbeat {
            group_id: GroupId::new("g"),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance_id.clone(),
            rack_id: None,
            client_id: "client".into(),
            client_host: "/127.0.0.1".into(),
            rebalance_timeout_ms: None,
            topics: None,
            pattern: None,
            assignor: None,
            owned: None,
        }
    }

    /// Returns a heartbeat with its partitions, and with all that a join needs if it has no epoch.
    pub(super) fn request(&self) -> ConsumerHeartbeat {
        let joins = self.epoch == MemberEpoch::JOIN;
        ConsumerHeartbeat {
            rebalance_timeout_ms: joins.then_some(60_000),
            topics: joins.then(|| names(&["t"])),
            owned: Some(self.owned.clone()),
            ..self.bare()
        }
    }

    pub(super) fn send(
        &mut self,
        bench: &mut Bench,
        request: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        let reply = answer(bench, request)?;
        self.epoch = reply.member_epoch;
        self.owned = reply.assignment.clone().unwrap_or_else(|| self.owned.clone());
        Ok(reply)
    }

    pub(super) fn beat(&mut self, bench: &mut Bench) -> ConsumerHeartbeatReply {
        self.send(bench, self.request()).unwrap()
    }

    pub(super) fn leave(&self, bench: &mut Bench, member_epoch: MemberEpoch) {
        let reply = answer(bench, ConsumerHeartbeat { member_epoch, ..self.bare() }).unwrap();
        assert_eq!(reply.member_epoch, member_epoch);
    }
}

/// Sends a heartbeat whose answer no client takes.
pub(super) fn answer(
    bench: &mut Bench,
    request: ConsumerHeartbeat,
) -> Result<ConsumerHeartbeatReply, GroupError> {
    let Reply::ConsumerHeartbeat(result) = bench.call(Request::ConsumerHeartbeat(request)) else { panic!() };
    result
}

/// Lets all members send heartbeats until the group is stable. No two may ever have the same partition.
pub(super) fn settle(bench: &mut Bench, clients: &mut [&mut Client]) {
    for at in (0..clients.len()).cycle().take(3 * clients.len()) {
        clients[at].beat(bench);
        let mut others = clients.iter().filter(|other| other.id != clients[at].id);
        assert!(others.all(|other| other.owned.is_disjoint(&clients[at].owned)));
    }
    assert_eq!(described(bench).state, GroupState::Stable);
}

/// Returns two members of a stable group.
pub(super) fn pair(bench: &mut Bench) -> (Client, Client) {
    let (mut a, mut b) = (Client::new("a"), Client::new("b"));
    settle(bench, &mut [&mut a, &mut b]);
    (a, b)
}

pub(super) fn described(bench: &mut Bench) -> ConsumerGroupDescription {
    match bench.call(Request::DescribeConsumerGroup(GroupId::new("g"))) {
        Reply::DescribeConsumerGroup(Ok(described)) => described,
        other => panic!("{other:?}"),
    }
}

pub(super) fn listed(bench: &mut Bench) -> Option<(GroupType, GroupState)> {
    let Reply::ListGroups(Ok(groups)) = bench.call(Request::ListGroups(ListGroups::default())) else {
        panic!()
    };
    groups.first().map(|group| (group.group_type, group.state))
}
