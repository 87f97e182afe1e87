//! The whole simulated system, and its event queue.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use uuid::Uuid;

use super::clock::TrueTime;
use super::consumer::Consumer;
use super::controller::Controller;
use super::faults::{Fault, Network};
use super::invariants::Invariants;
use super::link::{Link, LinkId, Side};
use super::node::{IsrRequest, Node};
use super::producer::{Answer, Producer, Request};
use crate::ids::{BrokerId, PartitionIndex, TopicId, TopicName, TransactionEnd};
use crate::log::testing::SeededRandom;
use crate::metadata::Command;
use crate::partition::Verification;

/// Duration of the faults.
const CHAOS_US: u64 = 4_000_000;
/// Longest time in which the cluster must heal after that.
const HEAL_US: u64 = 60_000_000;
/// Interval between checks whether the cluster has healed.
const HEALED_INTERVAL_US: u64 = 50_000;

pub(super) const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
/// A broker without a heartbeat for this long is fenced.
const SESSION_US: u64 = 500_000;
const CONTROL_INTERVAL_US: u64 = 100_000;

/// Identifies a process of a node, so that events for an earlier process do not reach a later one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Boot {
    pub(super) node: usize,
    pub(super) boot: u64,
}

pub(super) enum Event {
    Start(usize),
    Register(Boot),
    Serve(Boot, usize),
    /// A broker receives this number of metadata commands.
    Learn(Boot, usize),
    /// The log writer commits what is queued.
    Commit(Boot),
    Heartbeat(Boot),
    KeepIsr(Boot),
    /// An ISR request arrives at the controller.
    IsrRequested(Boot, IsrRequest),
    IsrAnswered(Boot, IsrRequest),
    Connect(Boot, usize),
    /// A timer at one end of a connection expires. Ignored unless it is the timer set last.
    LeaderSends(LinkId, u64),
    FollowerSends(LinkId, u64),
    Deliver(LinkId, Side),
    /// One side learns that the connection has ended.
    Hangup(LinkId, Side),
    Control,
    Produce(usize),
    Requested(Request),
    Answered(Answer),
    /// The coordinator is asked for the transaction of a request.
    Verify(Request, Verification),
    /// A broker receives the coordinator's answer: true if the transaction is open.
    Verified(Request, Verification, bool),
    /// The coordinator writes a producer's marker, or checks whether it is committed.
    WriteMarker(usize),
    /// A marker arrives for the second time.
    RepeatMarker(TransactionEnd),
    Consume(usize),
    Fault,
    Undo(Fault),
}

/// Totals over several runs.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) seeds: u64,
    pub(super) events: u64,
    pub(super) acknowledged: u64,
    pub(super) transactions: u64,
    pub(super) read: u64,
    pub(super) crashes: u64,
    pub(super) truncations: u64,
}

impl Summary {
    pub(super) fn add(&mut self, other: &Self) {
        self.seeds += other.seeds;
        self.events += other.events;
        self.acknowledged += other.acknowledged;
        self.transactions += other.transactions;
        self.read += other.read;
        self.crashes += other.crashes;
        self.truncations += other.truncations;
    }
}

pub(super) struct World {
    pub(super) random: SeededRandom,
    /// Microseconds since the beginning.
    pub(super) now: u64,
    time: TrueTime,
    events: BTreeMap<(u64, u64), Event>,
    next_event: u64,
    pub(super) nodes: Vec<Node>,
    pub(super) links: BTreeMap<LinkId, Link>,
    pub(super) next_link: LinkId,
    pub(super) network: Network,
    pub(super) controller: Controller,
    pub(super) partitions: i32,
    pub(super) producers: Vec<Producer>,
    pub(super) consumers: Vec<Consumer>,
    pub(super) invariants: Invariants,
    /// True while faults are injected.
    pub(super) is_chaos: bool,
    pub(super) summary: Summary,
    /// The events so far; none if nobody will read them.
    pub(super) trace: Option<Trace>,
}

pub(super) type Trace = Arc<Mutex<Vec<String>>>;

/// Records an event. Costs nothing without a trace.
macro_rules! note {
    ($world:expr, $($text:tt)*) => {
        if let Some(trace) = &$world.trace {
            trace.lock().expect("it is only added to").push(format!("{:>10.3} ms  {}", $world.now as f64 / 1000.0, format_args!($($text)*)));
        }
    };
}
pub(super) use note;

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = SeededRandom::new(seed);
        let time = TrueTime::default();
        let brokers = 3 + random.below(3) as usize;
        let partitions = 1 + random.below(3) as i32;
        let nodes = (0..brokers).map(|index| Node::new(index, &time, &mut random)).collect();
        let mut world = Self {
            now: 0,
            time,
            events: BTreeMap::new(),
            next_event: 0,
            nodes,
            links: BTreeMap::new(),
            next_link: 0,
            network: Network::new(brokers),
            controller: Controller::new(),
            partitions,
            producers: Vec::new(),
            consumers: Vec::new(),
            invariants: Invariants::default(),
            is_chaos: true,
            summary: Summary { seeds: 1, ..Summary::default() },
            trace: None,
            random,
        };
        world.create_topic();
        for index in 0..brokers {
            world.after(0, Event::Start(index));
        }
        for partition in 0..partitions {
            for _ in 0..1 + world.random.below(2) {
                let producer = Producer::new(world.producers.len(), partition, &mut world.random);
                world.producers.push(producer);
            }
            for reads_committed in [false, true] {
                world.consumers.push(Consumer::new(partition, reads_committed));
            }
        }
        for index in 0..world.producers.len() {
            world.after(50_000, Event::Produce(index));
        }
        for index in 0..world.consumers.len() {
            world.after(50_000, Event::Consume(index));
        }
        world.after(SESSION_US, Event::Control);
        world.after(200_000, Event::Fault);
        world
    }

    fn create_topic(&mut self) {
        let brokers = self.nodes.len();
        for index in 0..brokers {
            let (broker_id, host) = (BrokerId(index as i32), String::new());
            let command = Command::RegisterBroker { broker_id, host, port: 1, rack: None };
            self.controller.apply(&command).expect("a broker may register");
        }
        let mut replicas = Vec::new();
        for _ in 0..self.partitions {
            let count = if self.random.chance(80) { 3 } else { 2 };
            replicas.push(self.some_replicas(count));
        }
        let min_insync = if self.random.chance(50) { "1" } else { "2" };
        let configs = [("min.insync.replicas".to_owned(), min_insync.to_owned())].into();
        let name = TopicName::new("simulated").expect("a valid name");
        let command = Command::CreateTopic { name, topic_id: TOPIC, replicas, configs };
        self.controller.apply(&command).expect("the topic can be created");
    }

    /// Returns `count` different brokers, in random order.
    pub(super) fn some_replicas(&mut self, count: usize) -> Vec<BrokerId> {
        let mut all: Vec<BrokerId> = (0..self.nodes.len()).map(|index| BrokerId(index as i32)).collect();
        let mut some = Vec::new();
        for _ in 0..count {
            some.push(all.swap_remove(self.random.below(all.len() as u64) as usize));
        }
        some
    }

    pub(super) fn after(&mut self, delay_us: u64, event: Event) {
        self.at(self.now + delay_us, event);
    }

    pub(super) fn at(&mut self, time: u64, event: Event) {
        self.events.insert((time.max(self.now), self.next_event), event);
        self.next_event += 1;
    }

    /// Runs the simulation until the faults have ended and the cluster has healed.
    pub(super) fn run(&mut self) -> Summary {
        while self.now < CHAOS_US {
            self.step();
        }
        self.end_faults();
        let deadline = self.now + HEAL_US;
        let mut check_at = self.now + HEALED_INTERVAL_US;
        loop {
            self.step();
            if self.now < check_at {
                continue;
            }
            check_at = self.now + HEALED_INTERVAL_US;
            let Some(unhealed) = self.unhealed() else { break };
            assert!(self.now < deadline, "not healed: {unhealed}");
        }
        self.check_healed();
        self.summary.acknowledged = self.invariants.acknowledged.len() as u64;
        std::mem::take(&mut self.summary)
    }

    fn step(&mut self) {
        let ((now, _), event) = self.events.pop_first().expect("the controller never rests");
        self.now = now;
        self.time.store(now, Ordering::Relaxed);
        self.summary.events += 1;
        self.handle(event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Start(node) => self.start(node),
            Event::Register(boot) => self.register(boot),
            Event::Serve(boot, learned) => self.serve(boot, learned),
            Event::Learn(boot, learned) => self.learn(boot, learned),
            Event::Commit(boot) => self.commit(boot),
            Event::Heartbeat(boot) => self.heartbeat(boot),
            Event::KeepIsr(boot) => self.keep_isr(boot),
            Event::IsrRequested(boot, request) => self.isr_requested(boot, request),
            Event::IsrAnswered(boot, request) => self.isr_answered(boot, request),
            Event::Connect(boot, leader) => self.connect(boot, leader),
            Event::LeaderSends(link, at) => self.leader_sends(link, at),
            Event::FollowerSends(link, at) => self.follower_sends(link, at),
            Event::Deliver(link, to) => self.deliver(link, to),
            Event::Hangup(link, side) => self.hangup(link, side),
            Event::Control => self.control(),
            Event::Produce(producer) => self.produce(producer),
            Event::Requested(request) => self.requested(request),
            Event::Answered(answer) => self.answered(answer),
            Event::Verify(request, verification) => self.verify(request, verification),
            Event::Verified(request, verification, is_open) => self.verified(request, verification, is_open),
            Event::WriteMarker(producer) => self.write_marker(producer),
            Event::RepeatMarker(end) => drop(self.send_marker(&end)),
            Event::Consume(consumer) => self.consume(consumer),
            Event::Fault => self.fault(),
            Event::Undo(fault) => self.undo(fault),
        }
    }

    /// Fences brokers whose heartbeats are missing.
    fn control(&mut self) {
        let is_silent = |index: &usize| {
            let is_alive = self.controller.image().is_alive(BrokerId(*index as i32));
            is_alive && self.now.saturating_sub(self.nodes[*index].last_heartbeat_at) > SESSION_US
        };
        let silent: Vec<usize> = (0..self.nodes.len()).filter(is_silent).collect();
        self.fence(&silent);
        self.after(CONTROL_INTERVAL_US, Event::Control);
    }

    pub(super) fn fence(&mut self, indices: &[usize]) {
        if indices.is_empty() {
            return;
        }
        let image = self.controller.image();
        let epoch_of = |id| (id, image.broker(id).expect("all are registered").epoch);
        let brokers = indices.iter().map(|index| epoch_of(BrokerId(*index as i32))).collect();
        let _ = self.command(&Command::FenceBrokers { brokers });
    }

    /// Returns why the cluster has not healed yet; none if it has.
    fn unhealed(&self) -> Option<String> {
        let image = self.controller.image();
        let topic = image.topic_by_id(TOPIC).expect("it is never deleted");
        for node in &self.nodes {
            let Some(process) = node.serving() else { return Some(format!("{} does not serve", node.id)) };
            if node.learned != self.controller.latest() {
                return Some(format!(
                    "{} has learned {} of {}",
                    node.id,
                    node.learned,
                    self.controller.latest()
                ));
            }
            if let Some(task) = process.task() {
                return Some(format!("{} has {task}", node.id));
            }
        }
        if let Some(producer) = self.producers.iter().find(|producer| !producer.is_done()) {
            return Some(format!("{producer:?} waits"));
        }
        for (index, partition) in topic.partitions() {
            if partition.isr.len() != partition.replicas.len() {
                return Some(format!("{index:?} is {partition:?}"));
            }
            let ends: Vec<_> = partition.replicas.iter().map(|id| self.ends(*id, index)).collect();
            if ends.iter().flatten().any(|end| *end != ends[0][0]) {
                return Some(format!("{index:?} is {partition:?}, and its logs end at {ends:?}"));
            }
        }
        None
    }

    /// Returns a replica's log end offset, high watermark and last stable offset.
    fn ends(&self, id: BrokerId, index: PartitionIndex) -> [i64; 3] {
        let replica = self.nodes[id.0 as usize].replica(index.0).expect("a replica is there");
        let bounds = replica.bounds();
        [replica.log.log_end_offset().0, bounds.high_watermark.0, bounds.last_stable.0]
    }

    fn check_healed(&self) {
        let topic = self.controller.image().topic_by_id(TOPIC).expect("it is never deleted");
        for (index, partition) in topic.partitions() {
            let outcomes = &self.invariants.outcomes;
            let contents = |id: &BrokerId| self.nodes[id.0 as usize].contents(index.0, outcomes);
            let replicas: Vec<_> = partition.replicas.iter().map(contents).collect();
            self.invariants.check_healed(index.0, &replicas);
        }
    }
}
