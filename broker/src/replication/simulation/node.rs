//! A broker: its disk, its clock, and its process while it runs.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::mpsc::TryRecvError;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use super::super::fetchers::Leaders;
use super::super::following::Following;
use super::super::isr;
use super::clock::{BrokerClock, TrueTime};
use super::invariants::Outcomes;
use super::link::{LinkId, instant};
use super::producer::Pending;
use super::world::{Boot, Event, TOPIC, World, note};
use crate::config::BrokerConfig;
use crate::ids::{BrokerId, Offset};
use crate::log::config::LogDirConfig;
use crate::log::dir::{LogDir, LogDirContext};
use crate::log::metrics::NoMetrics;
use crate::log::partition::FlushReceiver;
use crate::log::read::ReadRequest;
use crate::log::testing::{Faults, FaultyDisk, SeededRandom};
use crate::log::{PendingCommit, Writer};
use crate::metadata::{BrokerEpoch, Command, ManagedTopics, Rejection, Response};
use crate::partition::{IsrProposal, LocalTopics, Partition, Source, Truncation};

const ISR_INTERVAL_US: u64 = 100_000;
const ISR_ANSWER_US: u64 = 1_000_000;
const HEARTBEAT_INTERVAL_US: u64 = 100_000;
const LAG_TIME_MAX: Duration = Duration::from_millis(700);

/// Parsed once, because parsing takes longer than a simulated commit.
static CONFIGS: LazyLock<Vec<Arc<BrokerConfig>>> = LazyLock::new(|| {
    let config = |id: i32| BrokerConfig::from_flags(&[("node.id", &id.to_string())]).expect("a valid id");
    (0..5).map(|id| Arc::new(config(id))).collect()
});

pub(super) struct Node {
    pub(super) id: BrokerId,
    pub(super) disk: FaultyDisk,
    pub(super) clock: Arc<BrokerClock>,
    config: LogDirConfig,
    /// Number of restarts.
    pub(super) boot: u64,
    /// Number of metadata commands that the broker has applied. Survives a crash.
    pub(super) learned: usize,
    /// Time of the last heartbeat that the controller received.
    pub(super) last_heartbeat_at: u64,
    /// The broker loses power after this number of disk operations.
    pub(super) crash_after: Option<u64>,
    /// Longest duration of a sync.
    pub(super) sync_us: u64,
    /// Longest delay of metadata.
    pub(super) learn_us: u64,
    pub(super) process: Option<Process>,
}

/// The broker's memory, which a crash clears.
pub(super) struct Process {
    pub(super) writer: Writer,
    /// The log dir; none once `topics` owns it.
    dir: Option<LogDir>,
    topics: Option<LocalTopics>,
    epoch: Option<BrokerEpoch>,
    /// The commit in progress.
    begun: Option<PendingCommit>,
    leaders: Leaders,
    pub(super) following: BTreeMap<usize, Following>,
    /// Connections to leaders; none while connecting.
    pub(super) to_leaders: BTreeMap<usize, Option<LinkId>>,
    /// All connections, including those of followers.
    pub(super) links: Vec<LinkId>,
    pub(super) pending: Vec<Pending>,
    /// Truncations whose connection has ended.
    pub(super) truncations: Vec<PendingTruncation>,
    /// Number of the latest ISR request.
    isr_request: u64,
}

/// A truncation that is not on disk yet.
pub(super) struct PendingTruncation {
    pub(super) truncation: Truncation,
    pub(super) flushing: Option<FlushReceiver>,
}

impl PendingTruncation {
    pub(super) fn new(truncation: Truncation) -> Self {
        let flushing = truncation.log().start_flush().ok();
        Self { truncation, flushing }
    }

    pub(super) fn is_done(&self) -> bool {
        is_flushed(self.flushing.as_ref())
    }
}

pub(super) fn is_flushed(flushing: Option<&FlushReceiver>) -> bool {
    !flushing.is_some_and(|flushing| matches!(flushing.try_recv(), Err(TryRecvError::Empty)))
}

/// A request for ISR changes, and the controller's answers; none if they were lost.
pub(super) struct IsrRequest {
    number: u64,
    proposals: Vec<(Arc<Partition>, IsrProposal)>,
    answers: Option<Vec<Result<Response, Rejection>>>,
}

impl Process {
    /// Describes unfinished work, if there is any.
    pub(super) fn task(&self) -> Option<&'static str> {
        match () {
            () if self.begun.is_some() || !self.writer.is_idle() => Some("something to write"),
            () if !self.pending.is_empty() => Some("producers to answer"),
            () if !self.truncations.is_empty() => Some("logs to truncate"),
            () => None,
        }
    }

    pub(super) fn topics(&self) -> Option<&LocalTopics> {
        self.topics.as_ref()
    }

    pub(super) fn replica(&self, index: i32) -> Option<Arc<Partition>> {
        let topic = self.topics()?.by_id(TOPIC)?;
        topic.replica(index).ok().cloned()
    }

    pub(super) fn has_failed(&self) -> bool {
        let dir = self.dir.as_ref().or_else(|| self.topics.as_ref()?.log_dirs.first());
        dir.is_some_and(|dir| dir.failure().is_some())
    }
}

impl Node {
    pub(super) fn new(index: usize, time: &TrueTime, random: &mut SeededRandom) -> Self {
        let rate_permille = 950 + random.below(101);
        // Small segments test the creation of files, which takes time.
        let segment_entries_max = if random.chance(10) { 20 + random.below(50) as usize } else { 100_000 };
        // A small cache makes reads use the files.
        let tail_cache_bytes = if random.chance(20) { 500 } else { 1 << 20 };
        Self {
            id: BrokerId(index as i32),
            disk: FaultyDisk::new(random.next_u64()),
            clock: Arc::new(BrokerClock::new(time.clone(), rate_permille)),
            config: LogDirConfig { segment_entries_max, tail_cache_bytes, ..LogDirConfig::default() },
            boot: 0,
            learned: 0,
            last_heartbeat_at: 0,
            crash_after: None,
            sync_us: 2_000,
            learn_us: 5_000,
            process: None,
        }
    }

    pub(super) fn boot(&self) -> Boot {
        Boot { node: self.id.0 as usize, boot: self.boot }
    }

    pub(super) fn serving(&self) -> Option<&Process> {
        self.process.as_ref().filter(|process| process.topics.is_some())
    }

    pub(super) fn replica(&self, index: i32) -> Option<Arc<Partition>> {
        self.process.as_ref()?.replica(index)
    }

    /// Returns the replica's log start offset and all of its batches. Checks the outcomes of their transactions.
    pub(super) fn contents(&self, index: i32, outcomes: &Outcomes) -> (i64, Vec<u8>) {
        let replica = self.replica(index).expect("a replica is there");
        let log = &replica.log;
        let (start, mut from, mut all) = (log.log_start_offset(), log.log_start_offset(), Vec::new());
        while from < log.log_end_offset() {
            let upper_bound = Offset(i64::MAX);
            let request = ReadRequest { from, upper_bound, bytes_max: usize::MAX, min_one_batch: true };
            let (outcome, aborted) =
                log.read_committed_blocking(&request, false).expect("the log can be read");
            from = outcome.offsets.expect("there is more").1;
            let batches = outcome.in_memory().data.concat();
            outcomes.read(index, &batches, &aborted);
            all.extend(batches);
        }
        (start.0, all)
    }
}

impl World {
    /// Returns the process if it still runs.
    pub(super) fn process(&mut self, boot: Boot) -> Option<&mut Process> {
        let node = &mut self.nodes[boot.node];
        node.process.as_mut().filter(|_| node.boot == boot.boot)
    }

    pub(super) fn start(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.process.is_some() {
            return;
        }
        let (clock, disk) = (node.clock.clone(), Arc::new(node.disk.clone()));
        let context = LogDirContext { clock, disk, metrics: Arc::new(NoMetrics) };
        let opened = LogDir::open_without_thread(Path::new("/logs"), node.config.clone(), context);
        let (dir, writer) = opened.unwrap_or_else(|error| panic!("{} does not start: {error:?}", node.id));
        node.process = Some(Process {
            writer,
            dir: Some(dir),
            topics: None,
            epoch: None,
            begun: None,
            leaders: Leaders::default(),
            following: BTreeMap::new(),
            to_leaders: BTreeMap::new(),
            links: Vec::new(),
            pending: Vec::new(),
            truncations: Vec::new(),
            isr_request: 0,
        });
        let boot = node.boot();
        note!(self, "{} starts", self.nodes[index].id);
        self.after(1_000, Event::Register(boot));
    }

    /// Registers the broker. It starts to serve when it has applied the metadata that contains its registration.
    pub(super) fn register(&mut self, boot: Boot) {
        if self.process(boot).is_none() {
            return;
        }
        if let Some(free) = self.network.to_controller_blocked_until(boot.node, self.now) {
            return self.at(free, Event::Register(boot));
        }
        let broker_id = BrokerId(boot.node as i32);
        let command = Command::RegisterBroker { broker_id, host: String::new(), port: 1, rack: None };
        let Ok(Response::BrokerRegistered { epoch }) = self.command(&command) else {
            panic!("a broker may register");
        };
        self.nodes[boot.node].last_heartbeat_at = self.now;
        let process = self.process(boot).expect("it was there");
        process.epoch = Some(epoch);
        if process.topics.is_none() {
            let latest = self.controller.latest();
            let delay = 1 + self.random.below(self.nodes[boot.node].learn_us);
            self.after(delay, Event::Serve(boot, latest));
        }
    }

    pub(super) fn serve(&mut self, boot: Boot, learned: usize) {
        let clock = self.nodes[boot.node].clock.clone();
        let Some(process) = self.process(boot) else { return };
        let dir = process.dir.take().expect("it serves once");
        let config = Arc::clone(&CONFIGS[boot.node]);
        process.topics = Some(LocalTopics::new(vec![dir], config, ManagedTopics::default(), clock));
        note!(self, "{} serves", boot.node);
        self.reconcile(boot, learned);
        let process = self.process(boot).expect("it has learned");
        process.topics().expect("it serves").delete_strays();
        let phase = self.random.below(ISR_INTERVAL_US);
        self.after(phase, Event::KeepIsr(boot));
        self.after(phase, Event::Heartbeat(boot));
        self.after(phase, Event::Learn(boot, self.controller.latest()));
        self.wake(boot.node);
    }

    /// Applies a command, and delivers the new metadata to all brokers later.
    pub(super) fn command(&mut self, command: &Command) -> Result<Response, Rejection> {
        let response = self.controller.apply(command);
        note!(self, "controller: {command:?} -> {response:?}");
        if response.is_ok() {
            let latest = self.controller.latest();
            for index in 0..self.nodes.len() {
                let delay = 1 + self.random.below(self.nodes[index].learn_us);
                let boot = self.nodes[index].boot();
                self.after(delay, Event::Learn(boot, latest));
            }
        }
        response
    }

    pub(super) fn learn(&mut self, boot: Boot, learned: usize) {
        if self.nodes[boot.node].boot != boot.boot || self.nodes[boot.node].serving().is_none() {
            return;
        }
        if let Some(free) = self.network.blocked_from_controller_until(boot.node, self.now) {
            return self.at(free, Event::Learn(boot, learned));
        }
        if learned > self.nodes[boot.node].learned {
            self.reconcile(boot, learned);
            self.wake(boot.node);
        }
    }

    fn reconcile(&mut self, boot: Boot, learned: usize) {
        let node = &mut self.nodes[boot.node];
        node.learned = learned.max(node.learned);
        let image = Arc::clone(self.controller.image_after(node.learned));
        let Process { topics, leaders, following, .. } = node.process.as_mut().expect("it serves");
        let now = instant(self.now);
        topics.as_ref().expect("it serves").reconcile(
            || image,
            |partition, source| {
                let id = partition.log.topic_id_partition();
                if let Some(previous) = leaders.follow(id, source.map(|source| source.leader)) {
                    following.entry(previous.0 as usize).or_default().want(partition, None, now);
                }
                if let Some(Source { leader, epoch }) = source {
                    following.entry(leader.0 as usize).or_default().want(partition, Some(epoch), now);
                }
            },
        );
        self.follow_leaders(boot);
        self.note_leaders(boot.node);
    }

    /// Connects to leaders without a connection, and sends messages to the others.
    fn follow_leaders(&mut self, boot: Boot) {
        let process = self.process(boot).expect("it has learned");
        let followed: Vec<usize> = process.following.keys().copied().collect();
        for leader in followed {
            let process = self.process(boot).expect("it has learned");
            match process.to_leaders.get(&leader).copied() {
                Some(Some(link)) => self.follower_sends_soon(link),
                Some(None) => {}
                None => self.reconnect(boot, leader, 100),
            }
        }
    }

    pub(super) fn note_leaders(&mut self, index: usize) {
        for partition in 0..self.partitions {
            if let Some(replica) = self.nodes[index].replica(partition).filter(|replica| replica.is_leader())
            {
                let (epoch, id) = (replica.leader_epoch().0, self.nodes[index].id);
                self.invariants.one_leader.leads(partition, epoch, id);
            }
        }
    }

    pub(super) fn commit(&mut self, boot: Boot) {
        let Some(process) = self.process(boot) else { return };
        if let Some(begun) = process.begun.take() {
            process.writer.finish(begun);
        }
        let node = &self.nodes[boot.node];
        if node.crash_after.is_some_and(|after| node.disk.operations() > after) {
            return self.crash(boot.node);
        }
        self.wake(boot.node);
    }

    /// The broker loses power and restarts later.
    pub(super) fn crash(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.boot += 1;
        node.crash_after = None;
        node.disk.restart();
        let process = node.process.take();
        self.summary.crashes += 1;
        let delay = 5_000 + self.random.below(1_000_000);
        note!(self, "{index} crashes, for {} ms", delay / 1000);
        for link in process.iter().flat_map(|process| &process.links) {
            self.lose_end(*link, index);
        }
        drop(process);
        self.after(delay, Event::Start(index));
    }

    /// Runs the broker's tasks as far as they can continue.
    pub(super) fn wake(&mut self, index: usize) {
        let boot = self.nodes[index].boot();
        let Some(process) = self.process(boot) else { return };
        let mut ended = false;
        for at in (0..process.truncations.len()).rev() {
            if process.truncations[at].is_done() {
                process.truncations.swap_remove(at).truncation.end();
                ended = true;
            }
        }
        for link in process.links.clone() {
            ended |= self.wake_link(link, index);
        }
        if ended {
            self.summary.truncations += 1;
            self.note_leaders(index);
        }
        self.answer_producers(index);
        let sync_us = self.nodes[index].sync_us;
        let Some(process) = self.process(boot) else { return };
        if process.begun.is_none() && !process.writer.is_idle() {
            process.begun = process.writer.begin();
            let links = process.links.clone();
            let delay = 100 + self.random.below(sync_us);
            self.after(delay, Event::Commit(boot));
            // The batches being written may be shipped to followers.
            for link in links {
                self.wake_link(link, index);
            }
        }
    }

    /// Sends a heartbeat. The broker registers again if it was fenced, or else reports failed replicas.
    pub(super) fn heartbeat(&mut self, boot: Boot) {
        let is_blocked = self.network.to_controller_blocked_until(boot.node, self.now).is_some();
        let id = BrokerId(boot.node as i32);
        let current = self.controller.image().broker(id).map(|broker| broker.epoch);
        let image = Arc::clone(self.controller.image());
        let is_alive = image.is_alive(id);
        let Some(process) = self.process(boot) else { return };
        if !is_blocked {
            let epoch = process.epoch.expect("it has registered");
            let failed = process.topics().expect("it serves").failed_replicas(&image);
            self.nodes[boot.node].last_heartbeat_at = self.now;
            if !is_alive || current != Some(epoch) {
                self.register(boot);
            } else if !failed.is_empty() {
                let partitions = failed.into_iter().map(|id| (id.topic_id, id.partition)).collect();
                let command = Command::FailReplicas { broker_id: id, broker_epoch: epoch, partitions };
                let _ = self.command(&command);
            }
        }
        self.after(HEARTBEAT_INTERVAL_US, Event::Heartbeat(boot));
    }

    pub(super) fn keep_isr(&mut self, boot: Boot) {
        let Some(process) = self.process(boot) else { return };
        let mut proposals = Vec::new();
        for topic in process.topics().expect("it serves").all() {
            for partition in topic.partitions() {
                if let Some(proposal) = partition.propose_isr(LAG_TIME_MAX) {
                    proposals.push((Arc::clone(partition), proposal));
                }
            }
        }
        if proposals.is_empty() {
            return self.after(ISR_INTERVAL_US, Event::KeepIsr(boot));
        }
        process.isr_request += 1;
        let number = process.isr_request;
        note!(self, "{} proposes {:?}", boot.node, proposals.iter().map(|(_, p)| p).collect::<Vec<_>>());
        let timeout = IsrRequest { number, proposals: proposals.clone(), answers: None };
        self.after(ISR_ANSWER_US, Event::IsrAnswered(boot, timeout));
        if self.is_chaos && self.random.chance(5) {
            return;
        }
        let mut delay = 100 + self.random.below(5_000);
        if self.is_chaos && self.random.chance(5) {
            delay += self.random.below(2 * ISR_ANSWER_US);
        }
        self.after(delay, Event::IsrRequested(boot, IsrRequest { number, proposals, answers: None }));
    }

    /// The controller applies a request even if its broker has crashed since.
    pub(super) fn isr_requested(&mut self, boot: Boot, mut request: IsrRequest) {
        if let Some(free) = self.network.to_controller_blocked_until(boot.node, self.now) {
            return self.at(free, Event::IsrRequested(boot, request));
        }
        let commands = request.proposals.iter().map(|(partition, change)| isr::command(partition, change));
        let commands: Vec<Command> = commands.collect();
        request.answers = Some(commands.iter().map(|command| self.command(command)).collect());
        let is_lost = self.is_chaos && self.random.chance(10);
        if !is_lost && self.network.blocked_from_controller_until(boot.node, self.now).is_none() {
            let delay = 100 + self.random.below(5_000);
            self.after(delay, Event::IsrAnswered(boot, request));
        }
    }

    pub(super) fn isr_answered(&mut self, boot: Boot, request: IsrRequest) {
        let Some(process) = self.process(boot).filter(|process| process.isr_request == request.number) else {
            return;
        };
        process.isr_request += 1;
        for (at, (partition, proposal)) in request.proposals.iter().enumerate() {
            let outcome = isr::outcome(partition, request.answers.as_ref().map(|answers| &answers[at]));
            partition.isr_settled(proposal.expected_partition_epoch, outcome);
        }
        note!(self, "{} receives {:?}", boot.node, request.answers);
        self.after(ISR_INTERVAL_US, Event::KeepIsr(boot));
        self.wake(boot.node);
    }

    /// Ends all disk faults. A broker with a failed disk must restart.
    pub(super) fn mend_disks(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            (node.crash_after, node.sync_us, node.learn_us) = (None, 2_000, 5_000);
            node.disk.set_faults(Faults::default());
            if node.process.as_ref().is_some_and(Process::has_failed) {
                self.crash(index);
            }
        }
    }
}
