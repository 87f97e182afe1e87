//! Members of a consumer group with the protocol of KIP-848. They check that a partition has one owner, that its offset
//! never goes back, and that the group has all its members and partitions once the faults have ended.

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use millstream_wire::ErrorCode;
use millstream_wire::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use millstream_wire::consumer_group_heartbeat_response::Assignment;
use millstream_wire::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use rand::RngExt as _;
use simulated_machines::{count, now};
use uuid::Uuid;

use crate::history::EVENTS;
use crate::kafka::{Client, Failure, Target, check};
use crate::settings::{about, one_of};
use crate::story::World;

pub(super) const MEMBERS: usize = 3;
pub(crate) const GROUP: &str = "members";
/// The broker's default, which the members also use as their rebalance timeout.
const SESSION: Duration = Duration::from_secs(45);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(700);
const LEAVE_CHANCE: f64 = 0.03;

struct Member<'a> {
    world: &'a World,
    client: Client<'a>,
    number: usize,
    id: String,
    epoch: i32,
    topic_id: Uuid,
    owned: BTreeSet<i32>,
}

pub(super) fn run(world: &World, number: usize) {
    let (client, owned) = (Client::new(&world.cluster), BTreeSet::new());
    let mut member = Member { world, client, number, id: new_id(), epoch: 0, topic_id: Uuid::nil(), owned };
    // Each member must get an answer at the end, and all partitions must have an owner.
    let mut has_answer = false;
    while world.has_load() || !has_answer || !member.are_all_owned() {
        has_answer = member.heartbeat().is_ok();
        if has_answer && !member.owned.is_empty() {
            let index = one_of(&mut member.client.random, &Vec::from_iter(member.owned.iter().copied()));
            member.check_and_commit(index);
        }
        if world.has_load() && member.client.random.random_bool(LEAVE_CHANCE) {
            member.leave();
        }
        sleep(about(&mut member.client.random, HEARTBEAT_INTERVAL));
    }
    member.leave();
}

fn new_id() -> String {
    Uuid::new_v4().to_string()
}

impl Member<'_> {
    fn are_all_owned(&self) -> bool {
        let history = self.world.history.lock();
        history.owners.values().filter(|(_, until)| *until > now()).count()
            == self.world.settings.partitions as usize
    }

    fn send_heartbeat(&mut self) -> Result<(i32, Option<Assignment>), Failure> {
        let partitions = Vec::from_iter(self.owned.iter().copied());
        let owned =
            (!partitions.is_empty()).then_some(TopicPartitions { topic_id: self.topic_id, partitions });
        let request = ConsumerGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone().into(),
            member_epoch: self.epoch,
            rebalance_timeout_ms: SESSION.as_millis() as i32,
            subscribed_topic_names: Some(vec![EVENTS.into()]),
            topic_partitions: Some(Vec::from_iter(owned)),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        self.client.call(Target::Group(GROUP), 1, &request, |answer| {
            check(answer.error_code).map(|()| (answer.member_epoch, answer.assignment))
        })
    }

    fn heartbeat(&mut self) -> Result<(), Failure> {
        let until = now() + SESSION;
        let answer = self.send_heartbeat();
        tracing::debug!(member = self.number, self.id, self.epoch, ?answer, "a heartbeat is answered");
        match answer {
            Ok((epoch, assignment)) => {
                self.epoch = epoch;
                if let Some(Assignment { topic_partitions: topics }) = assignment {
                    self.topic_id = topics.first().map_or(self.topic_id, |topic| topic.topic_id);
                    self.owned = topics.into_iter().flat_map(|topic| topic.partitions).collect();
                }
                self.note_owned(until);
                return Ok(());
            }
            Err(Failure::Code(ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID)) => {
                self.begin_again()
            }
            // Its join may still arrive, and would then take the partitions from a member with the same id.
            Err(Failure::NoAnswer) if self.epoch == 0 => self.id = new_id(),
            Err(Failure::Code(code)) => assert!(code.is_retriable(), "a member's heartbeat got {code:?}"),
            Err(Failure::NoAnswer) => {}
        }
        answer.map(drop)
    }

    fn note_owned(&self, until: Duration) {
        let owners = &mut self.world.history.lock().owners;
        owners.retain(|_, (owner, until)| *owner != self.number && *until > now());
        for index in self.owned.iter().filter(|_| until > now()) {
            if let Some((other, _)) = owners.insert(*index, (self.number, until)) {
                panic!(
                    "partition {index} of the group has two owners, the members {other} and {}",
                    self.number
                );
            }
        }
    }

    fn begin_again(&mut self) {
        count("group: a member joins again");
        self.owned.clear();
        self.note_owned(now());
        (self.id, self.epoch) = (new_id(), 0);
    }

    fn leave(&mut self) {
        self.owned.clear();
        self.note_owned(now());
        self.epoch = -1;
        // Without an answer, its session ends by itself.
        let _ = self.send_heartbeat();
        self.begin_again();
    }

    fn check_and_commit(&mut self, index: i32) {
        let before = self.world.history.lock().commits.entry(index).or_default().clone();
        let Ok(found) = self.client.committed(GROUP, (EVENTS, index)) else { return };
        let mut history = self.world.history.lock();
        let commits = history.commits.entry(index).or_default();
        assert!(
            found >= before.acknowledged.unwrap_or(-1) || commits.unanswered.contains(&found),
            "the group's offset in partition {index} went back from {:?} to {found}",
            before.acknowledged
        );
        commits.sent += 1;
        let committed_offset = commits.sent;
        commits.unanswered.insert(committed_offset);
        drop(history);
        let offset =
            OffsetCommitRequestPartition { partition_index: index, committed_offset, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone().into(),
            topics: vec![OffsetCommitRequestTopic {
                name: EVENTS.into(),
                partitions: vec![offset],
                ..Default::default()
            }],
            ..OffsetCommitRequest::default()
        };
        let answer = self
            .client
            .call(Target::Group(GROUP), 9, &request, |of| check(of.topics[0].partitions[0].error_code));
        if answer.is_ok() {
            count("group: committed an offset");
            let mut history = self.world.history.lock();
            let commits = history.commits.entry(index).or_default();
            commits.unanswered.remove(&committed_offset);
            commits.acknowledged = commits.acknowledged.max(Some(committed_offset));
        }
    }
}
