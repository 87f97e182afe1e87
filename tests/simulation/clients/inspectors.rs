//! An inspector for each broker checks, during the faults, what must hold at any time. A check after the round would miss
//! most of that, because the next change of the metadata repairs it.
//!
//! It runs on the machine of the story, so it also reaches a broker that is cut off.

use std::collections::BTreeMap;
use std::thread::{park_timeout, sleep};
use std::time::Duration;

use millstream_wire::ErrorCode;
use millstream_wire::describe_groups_request::DescribeGroupsRequest;
use millstream_wire::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use millstream_wire::describe_transactions_request::DescribeTransactionsRequest;
use millstream_wire::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use millstream_wire::metadata_request::MetadataRequest;
use millstream_wire::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use simulated_machines::count;
use uuid::Uuid;

use crate::cluster::Broker;
use crate::history::{CHANGELOGS, EVENTS, OFFSETS, TRANSACTIONS};
use crate::kafka::{Client, Failure, Target, check};
use crate::log;
use crate::settings::about;
use crate::story::World;

/// An inspection also follows each line in the broker's log.
const INTERVAL: Duration = Duration::from_millis(1500);
const REST_INTERVAL: Duration = Duration::from_millis(2);
const CONFIRMATIONS: usize = 2;
/// Kafka's hash of such a name is its byte, so these have the first three partitions of a coordinator's topic.
const NAMES: [&str; 3] = ["c", "a", "b"];
const LATEST: i64 = -1;

/// The leader of each partition in a broker's metadata, by topic name and partition index.
type Leaders = BTreeMap<(String, i32), Leadership>;
type Ends = BTreeMap<(String, i32), i64>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Leadership {
    topic_id: Uuid,
    leader: i32,
    epoch: i32,
    /// True if the inspected broker is in the ISR.
    is_in_sync: bool,
}

#[derive(PartialEq, Eq)]
enum Inspection {
    Passed,
    /// The broker got new metadata while it was busy. Races lie there, so it is inspected again at once.
    Outdated,
}

struct Inspector<'a> {
    world: &'a World,
    broker: &'a Broker,
    client: Client<'a>,
}

pub(super) fn run(world: &World, broker: &Broker) {
    let mut inspector = Inspector { world, broker, client: Client::new(&world.cluster) };
    log::wake_at_lines_of(broker.machine);
    while world.has_load() {
        // A broker that does not answer is inspected the next time.
        if inspector.inspect() != Ok(Inspection::Outdated) {
            park_timeout(about(&mut inspector.client.random, INTERVAL));
        }
    }
}

impl Inspector<'_> {
    fn inspect(&mut self) -> Result<Inspection, Failure> {
        let process = self.broker.running_process().ok_or(Failure::NoAnswer)?;
        let leaders = self.leaders()?;
        self.check_epochs(&leaders);
        let ends_before = self.world.history.lock().changelog_ends.clone();
        let ends = self.ends(&leaders)?;
        let mut wrong = self.forgotten_producers(&ends)?;
        // It may get work at any moment, such as a truncation, or leave an ISR and join it again. So only what stays wrong counts.
        let mut of_roles = self.wrong_roles(&leaders)?;
        for _ in 0..CONFIRMATIONS {
            if of_roles.is_empty() {
                break;
            }
            if self.leaders()? != leaders {
                return Ok(Inspection::Outdated);
            }
            let again = self.wrong_roles(&leaders)?;
            of_roles.retain(|what| again.contains(what));
        }
        wrong.extend(of_roles);
        // Until its restart, it has a reason to refuse anything.
        if self.broker.machine.has_failed_writes() {
            return Err(Failure::Code(ErrorCode::KAFKA_STORAGE_ERROR));
        }
        if self.leaders()? != leaders || self.broker.running_process() != Some(process) {
            return Ok(Inspection::Outdated);
        }
        count("check: inspected a broker");
        let id = self.broker.id;
        assert!(wrong.is_empty(), "broker {id} does not act as its metadata says: {wrong:?}");
        // A stage that is told an old end continues with old state.
        for (of, end) in ends.into_iter().filter(|((name, _), _)| name.starts_with(CHANGELOGS)) {
            let changelog = (leaders[&of].topic_id, of.1);
            let before = ends_before.get(&changelog).copied().unwrap_or(0);
            assert!(end >= before, "broker {id} says that {of:?} ends at {end}, but it had reached {before}");
            let mut history = self.world.history.lock();
            let known = history.changelog_ends.entry(changelog).or_default();
            *known = end.max(*known);
        }
        Ok(Inspection::Passed)
    }

    /// Waits until the broker has had the time to apply its metadata, and describes where it acts otherwise.
    fn wrong_roles(&mut self, leaders: &Leaders) -> Result<Vec<String>, Failure> {
        while !self.broker.machine.is_at_rest() {
            sleep(REST_INTERVAL);
        }
        Ok([self.wrong_leaders(leaders)?, self.wrong_replicas(leaders)?, self.wrong_coordinators(leaders)?]
            .concat())
    }

    fn leaders(&mut self) -> Result<Leaders, Failure> {
        let (id, request) = (self.broker.id, MetadataRequest { topics: None, ..MetadataRequest::default() });
        self.client.call(Target::Broker(id), 12, &request, |answer| {
            let mut leaders = Leaders::new();
            for topic in answer.topics {
                let (name, topic_id) = (String::from(topic.name.unwrap_or_default()), topic.topic_id);
                for of in topic.partitions {
                    let (leader, epoch, is_in_sync) =
                        (of.leader_id, of.leader_epoch, of.isr_nodes.contains(&id));
                    let leadership = Leadership { topic_id, leader, epoch, is_in_sync };
                    leaders.insert((name.clone(), of.partition_index), leadership);
                }
            }
            Ok(leaders)
        })
    }

    fn check_epochs(&self, leaders: &Leaders) {
        let known = &mut self.world.history.lock().leaders;
        for (of, Leadership { topic_id, leader, epoch, .. }) in
            leaders.iter().filter(|(_, of)| of.leader >= 0)
        {
            let first = *known.entry((*topic_id, of.1, *epoch)).or_insert(*leader);
            assert!(first == *leader, "leader epoch {epoch} of {of:?} has the leaders {first} and {leader}");
        }
    }

    /// Returns the ends that the broker tells of the changelogs and the events that it leads.
    fn ends(&mut self, leaders: &Leaders) -> Result<Ends, Failure> {
        let led = leaders.iter().filter(|(_, of)| of.leader == self.broker.id).map(|(of, _)| of);
        let latest = |(name, index): &(String, i32)| ListOffsetsTopic {
            name: name.clone().into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: *index,
                current_leader_epoch: -1,
                timestamp: LATEST,
            }],
        };
        let wanted = led.filter(|(name, _)| name.starts_with(CHANGELOGS) || name == EVENTS);
        let topics = Vec::from_iter(wanted.map(latest));
        if topics.is_empty() {
            return Ok(BTreeMap::new());
        }
        let request = ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() };
        self.client.call(Target::Broker(self.broker.id), 7, &request, |answer| {
            let told = answer.topics.into_iter().filter(|of| !of.partitions[0].error_code.is_error());
            Ok(told
                .map(|of| ((of.name.into(), of.partitions[0].partition_index), of.partitions[0].offset))
                .collect())
        })
    }

    /// Describes the acknowledged batches that it has, and would not recognise if they came again.
    fn forgotten_producers(&mut self, ends: &Ends) -> Result<Vec<String>, Failure> {
        let mut batches = self.world.history.lock().last_events.clone();
        batches.retain(|(index, _), last| ends.get(&(EVENTS.to_owned(), *index)) > Some(&last.base_offset));
        if batches.is_empty() {
            return Ok(Vec::new());
        }
        let partition_indexes = batches.keys().map(|(index, _)| *index).collect();
        let topics = vec![TopicRequest { name: EVENTS.into(), partition_indexes }];
        let request = DescribeProducersRequest { topics };
        let known = self.client.call(Target::Broker(self.broker.id), 0, &request, |answer| {
            let mut known = BTreeMap::new();
            for of in &answer.topics[0].partitions {
                check(of.error_code)?;
                let producers = of.active_producers.iter();
                known.extend(producers.map(|it| ((of.partition_index, it.producer_id), it.last_sequence)));
            }
            Ok(known)
        })?;
        batches.retain(|of, last| known.get(of) < Some(&last.sequence));
        Ok(batches.iter().map(|(of, last)| format!("partition and producer {of:?} lack {last:?}")).collect())
    }

    /// Describes the partitions that it should lead and doesn't, and the reverse.
    fn wrong_leaders(&mut self, leaders: &Leaders) -> Result<Vec<String>, Failure> {
        let in_epoch = |((name, index), of): (&(String, i32), &Leadership)| OffsetForLeaderTopic {
            topic: name.clone().into(),
            partitions: vec![OffsetForLeaderPartition {
                partition: *index,
                current_leader_epoch: of.epoch,
                leader_epoch: of.epoch,
            }],
        };
        let request =
            OffsetForLeaderEpochRequest { replica_id: -1, topics: leaders.iter().map(in_epoch).collect() };
        let codes = self.client.call(Target::Broker(self.broker.id), 4, &request, |answer| {
            Ok(Vec::from_iter(answer.topics.iter().map(|of| of.partitions[0].error_code)))
        })?;
        let is_wrong = |((_, of), code): &((_, &Leadership), ErrorCode)| match *code {
            ErrorCode::KAFKA_STORAGE_ERROR => false,
            ErrorCode::NOT_LEADER_OR_FOLLOWER => of.leader == self.broker.id,
            // A fenced broker stays the leader if no other can take over, but the metadata names none.
            code => code.is_error() || ![self.broker.id, -1].contains(&of.leader),
        };
        Ok(leaders
            .iter()
            .zip(codes)
            .filter(is_wrong)
            .map(|(of, code)| format!("{code:?} from {of:?}"))
            .collect())
    }

    /// Describes the replicas that should serve consumers and don't, and the reverse. Only those in sync do that.
    fn wrong_replicas(&mut self, leaders: &Leaders) -> Result<Vec<String>, Failure> {
        // A replica that serves refuses this epoch, before it reads anything.
        let unknown_epoch = |(name, index): &(String, i32)| FetchTopic {
            topic: name.clone().into(),
            partitions: vec![FetchPartition {
                partition: *index,
                current_leader_epoch: i32::MAX,
                ..Default::default()
            }],
            ..FetchTopic::default()
        };
        let topics = leaders.keys().map(unknown_epoch).collect();
        let request = FetchRequest { topics, rack_id: "elsewhere".into(), ..FetchRequest::default() };
        let codes = self.client.call(Target::Broker(self.broker.id), 12, &request, |answer| {
            let mut codes = BTreeMap::new();
            for topic in &answer.responses {
                let name = topic.topic.to_string();
                codes.extend(
                    topic.partitions.iter().map(|of| ((name.clone(), of.partition_index), of.error_code)),
                );
            }
            check(answer.error_code).map(|()| codes)
        })?;
        let is_wrong = |(partition, of): &(&(String, i32), &Leadership)| match codes[*partition] {
            ErrorCode::KAFKA_STORAGE_ERROR => false,
            code => of.leader >= 0 && of.is_in_sync != (code == ErrorCode::UNKNOWN_LEADER_EPOCH),
        };
        Ok(leaders
            .iter()
            .filter(is_wrong)
            .map(|of| format!("{:?} from the replica {of:?}", codes[of.0]))
            .collect())
    }

    /// Describes the partitions of groups and transactions that it leads, and doesn't coordinate.
    fn wrong_coordinators(&mut self, leaders: &Leaders) -> Result<Vec<String>, Failure> {
        let (id, names) = (self.broker.id, Vec::from(NAMES.map(Into::into)));
        let request = DescribeGroupsRequest { groups: names.clone(), include_authorized_operations: false };
        let of_groups = self.client.call(Target::Broker(id), 5, &request, |answer| {
            Ok(Vec::from_iter(answer.groups.iter().map(|of| of.error_code)))
        })?;
        let request = DescribeTransactionsRequest { transactional_ids: names };
        let of_transactions = self.client.call(Target::Broker(id), 0, &request, |answer| {
            Ok(Vec::from_iter(answer.transaction_states.iter().map(|of| of.error_code)))
        })?;
        let mut wrong = Vec::new();
        for (topic, codes) in [(OFFSETS, of_groups), (TRANSACTIONS, of_transactions)] {
            let partitions = leaders.iter().filter(|((name, _), _)| name == topic);
            let is_wrong = |((_, of), code): &((_, &Leadership), ErrorCode)| {
                of.leader == id && *code == ErrorCode::NOT_COORDINATOR
            };
            wrong.extend(
                partitions.zip(codes).filter(is_wrong).map(|(of, code)| format!("{code:?} from {of:?}")),
            );
        }
        Ok(wrong)
    }
}
