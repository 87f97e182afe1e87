//! Runs one group with clients of both protocols through random faults. Each seed is one run.
//!
//! Requests and answers are lost, appends fail or are slow, and new coordinators load a compacted log. Clients crash,
//! pause, take partitions slowly, refuse to give them up, and return with the other protocol. Topics and subscriptions
//! change.
//!
//! A client that was away for too long still believes that it has its partitions: it is a *zombie*. All others are
//! *owners*, and these rules hold:
//! - No partition has two owners.
//! - An owner's commit is accepted. No commit is accepted for a partition that another client owns.
//! - When the faults stop, each subscribed partition gets an owner, and a failover then changes nothing.

mod classic_client;
mod client;
mod consumer_client;
mod server;
mod tests;

use std::collections::{BTreeMap, HashSet};

use self::client::Client;
use self::server::{Server, Topics};
use super::testing::{commit, producer, verified};
use super::{Assignment, GenerationId, GroupError, GroupId, MemberId, Reply, Request, UpdatePattern};
use crate::coordinator::model_tests::Random;
use crate::ids::{PartitionIndex, TopicId};

/// A time or a duration in milliseconds.
type Ms = u64;
type Partition = (TopicId, PartitionIndex);

const GROUP: &str = "g";
const CLIENTS: usize = 5;
const TOPICS: usize = 3;

const STEP: Ms = 50;
const HEARTBEAT_INTERVAL: Ms = 500;
const SESSION_TIMEOUT: Ms = 6_000;
const REBALANCE_TIMEOUT: Ms = 8_000;
const FAULTS_END: Ms = 40_000;
const SETTLED: Ms = FAULTS_END + 30_000;

/// A defect that is put in on purpose, to show that the rules find it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    /// A heartbeat without partitions counts as one that has given up all of them.
    NullConfirmsRevocation,
    /// After 15 s, partitions count as reported, although the member is still taking them.
    StopsWaiting,
    /// A failover loses the end of the log.
    LosesRecords,
    /// A commit needs the member's newest epoch, as before KIP-1251.
    NeedsNewestEpoch,
    /// The epoch of a commit is not checked.
    IgnoresEpoch,
    /// The coordinator does not learn that topics have changed.
    MissesTopics,
}

/// The client process that waits for an answer.
#[derive(Debug, Clone, Copy)]
struct Caller {
    client: usize,
    process: u64,
}

#[derive(Debug)]
enum Message {
    Request(Caller, Request),
    /// A commit for a partition that the client has had since that time.
    Commit(Caller, Request, Partition, Ms),
    /// `None` if the connection has failed.
    Answer(Caller, Option<Reply>),
}

/// A request that the coordinator has not answered yet.
enum Pending {
    Request(Caller),
    Commit { caller: Caller, must_accept: bool, must_refuse: bool },
}

struct World {
    random: Random,
    now: Ms,
    defect: Option<Defect>,
    /// In percent.
    loss: u64,
    classic_share: u64,
    server: Server,
    clients: Vec<Client>,
    /// By time of arrival, and then in the order of sending.
    network: BTreeMap<(Ms, u64), Message>,
    sent: u64,
    pending: BTreeMap<u64, Pending>,
    /// The kinds of events that have occurred.
    seen: HashSet<&'static str>,
}

impl World {
    fn new(seed: u64, defect: Option<Defect>) -> Self {
        let mut random = Random::new(seed);
        let is_cooperative = random.chance(50);
        let clients = (0..CLIENTS).map(|number| Client::new(number, is_cooperative, &mut random)).collect();
        Self {
            now: 0,
            defect,
            loss: [0, 5, 25][random.below(3)],
            classic_share: [0, 50, 80][random.below(3)],
            server: Server::new(&mut random, defect),
            clients,
            network: BTreeMap::new(),
            sent: 0,
            pending: BTreeMap::new(),
            seen: HashSet::new(),
            random,
        }
    }

    /// Returns the first rule that is broken.
    fn run(&mut self) -> Result<(), String> {
        self.run_until(SETTLED)?;
        let settled = self.check_complete()?;
        self.server.fail_over(self.now, &mut self.random);
        self.run_until(SETTLED + 3_000)?;
        match self.check_complete()? == settled {
            true => Ok(()),
            false => Err("a failover has moved partitions".to_owned()),
        }
    }

    fn run_until(&mut self, end: Ms) -> Result<(), String> {
        while self.now < end {
            self.now += STEP;
            if self.has_faults() {
                self.disturb();
            }
            let has_faults = self.has_faults();
            self.server.advance(self.now, &mut self.random, has_faults);
            self.take_replies()?;
            while let Some(entry) = self.network.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let message = entry.remove();
                self.deliver(message)?;
                self.take_replies()?;
            }
            (0..CLIENTS).for_each(|client| self.act(client));
        }
        Ok(())
    }

    fn has_faults(&self) -> bool {
        self.now < FAULTS_END
    }

    fn disturb(&mut self) {
        let (now, random) = (self.now, &mut self.random);
        let client = &mut self.clients[random.below(CLIENTS)];
        match random.below(1_000) {
            0..60 => client.start(now, random.chance(self.classic_share), random),
            60..75 => {
                let caller = client.caller();
                if let Some(leave) = client.stop(now, random).filter(|_| random.chance(70)) {
                    self.send(Message::Request(caller, leave), 0);
                }
            }
            75..80 => client.paused_until = now + random.below(2 * SESSION_TIMEOUT as usize) as Ms,
            80..88 => client.subscribe(random),
            // Classic clients know only names, so they can't tell a topic from an earlier one.
            88..96 => self.server.change_topic(now, random, self.classic_share == 0),
            96..102 => self.server.fail_over(now, random),
            _ => {}
        }
    }

    fn act(&mut self, number: usize) {
        let (now, random) = (self.now, &mut self.random);
        let client = &mut self.clients[number];
        if now < client.paused_until {
            return;
        }
        let caller = client.caller();
        let wakes_up = now < client.paused_until + STEP;
        if !client.owned.is_empty() && (wakes_up || random.chance(8)) {
            let (&partition, &since) = client.owned.iter().nth(random.below(client.owned.len())).unwrap();
            let request = commit_of(client, partition, &self.server.topics, random.chance(50));
            // A producer sends the commit of a transaction on its own connection, so heartbeats may pass it.
            let delay = random.below(1_000) as Ms;
            if let Some(request) = request {
                self.send(Message::Commit(caller, request, partition, since), delay);
            }
        }
        if let Some(request) = self.clients[number].poll(now, &self.server.topics, &mut self.random) {
            self.send_or_lose(caller, Message::Request(caller, request));
        }
    }

    fn send(&mut self, message: Message, delay: Ms) {
        self.sent += 1;
        self.network
            .insert((self.now + delay + self.random.below(2 * STEP as usize) as Ms, self.sent), message);
    }

    fn send_or_lose(&mut self, caller: Caller, message: Message) {
        if !(self.has_faults() && self.random.chance(self.loss)) {
            return self.send(message, 0);
        }
        self.note(format_args!("lost {message:?}"));
        let delay = self.random.below(1_000) as Ms;
        self.send(Message::Answer(caller, None), delay);
    }

    fn deliver(&mut self, message: Message) -> Result<(), String> {
        self.note(format_args!("{message:?}"));
        match message {
            // As in Kafka, a coordinator that loads accepts every classic heartbeat. That proves no membership.
            Message::Request(caller, Request::Heartbeat(_)) if self.server.is_loading() => {
                self.send(Message::Answer(caller, None), 0);
            }
            Message::Request(caller, mut request) => {
                if let Request::ConsumerHeartbeat(heartbeat) = &mut request {
                    heartbeat.owned = heartbeat.owned.take().or_else(|| self.invented_list(caller));
                }
                self.pending.insert(self.server.request(self.now, request), Pending::Request(caller));
            }
            Message::Commit(caller, request, partition, since) => {
                self.commit(caller, request, partition, since)
            }
            Message::Answer(caller, reply) => {
                let client = &mut self.clients[caller.client];
                if self.now < client.paused_until {
                    let delay = client.paused_until + STEP - self.now;
                    self.send(Message::Answer(caller, reply), delay);
                } else if client.process == caller.process {
                    self.seen.extend(client.answer(
                        self.now,
                        reply,
                        &self.server.topics,
                        &mut self.random,
                    )?);
                    self.check_one_owner(caller.client)?;
                }
            }
        }
        Ok(())
    }

    /// Returns the partitions that a defect assumes for a heartbeat without a list.
    fn invented_list(&self, caller: Caller) -> Option<Assignment> {
        let client = &self.clients[caller.client];
        match self.defect? {
            Defect::NullConfirmsRevocation => Some(Assignment::new()),
            Defect::StopsWaiting if self.now >= client.taking_since()? + 15_000 => {
                Some(client.owned.keys().copied().collect())
            }
            _ => None,
        }
    }

    /// Passes a commit to the coordinator, and decides by the owners of this moment what the answer must be.
    fn commit(&mut self, caller: Caller, mut request: Request, partition: Partition, since: Ms) {
        let (Request::CommitOffsets(commit) | Request::CommitTransactionOffsets(commit, _)) = &mut request
        else {
            unreachable!("{request:?} is no commit")
        };
        if self.server.topics.name(partition.0).is_none() {
            return;
        }
        let client = &self.clients[caller.client];
        let owner = self.clients.iter().find(|client| client.owns(self.now, &partition)).map(Client::caller);
        let is_own =
            owner.is_some_and(|owner| (owner.client, owner.process) == (caller.client, caller.process));
        // The classic protocol refuses commits during a rebalance.
        let must_accept = is_own
            && client.owned[&partition] == since
            && (!client.is_classic() || self.now > SETTLED - 2_000);
        let is_old = commit.generation_id.0 < client.epoch;
        if must_accept && is_old {
            self.seen.insert("commit with an earlier epoch");
        }
        match self.defect {
            Some(Defect::NeedsNewestEpoch) if is_old => commit.generation_id = GenerationId(i32::MAX),
            Some(Defect::IgnoresEpoch) if is_old => commit.generation_id = GenerationId(client.epoch),
            _ => {}
        }
        let pending = Pending::Commit { caller, must_accept, must_refuse: owner.is_some() && !is_own };
        self.pending.insert(self.server.request(self.now, request), pending);
    }

    fn take_replies(&mut self) -> Result<(), String> {
        while let Some((token, reply)) = self.server.replies.pop_front() {
            match self.pending.remove(&token) {
                Some(Pending::Request(caller)) => {
                    self.update_pattern(&reply);
                    self.send_or_lose(caller, Message::Answer(caller, Some(reply)));
                }
                Some(Pending::Commit { caller, must_accept, must_refuse }) => {
                    let Reply::CommitOffsets(results) = reply else {
                        unreachable!("{reply:?} answers a commit")
                    };
                    match results.and_then(|results| results[0]) {
                        Ok(()) if must_refuse => return Err(format!("a zombie has committed: {caller:?}")),
                        Err(error) if is_transient(error) => {}
                        Err(error) if must_accept => {
                            return Err(format!("an owner can't commit: {caller:?} {error:?}"));
                        }
                        Err(_) if must_refuse => drop(self.seen.insert("commit of a zombie")),
                        Ok(()) | Err(_) => {}
                    }
                }
                None => assert!(matches!(reply, Reply::UpdatePattern(_)), "a second answer: {reply:?}"),
            }
        }
        Ok(())
    }

    /// Does what the handler of ConsumerGroupHeartbeat does with a reply.
    fn update_pattern(&mut self, reply: &Reply) {
        if let Reply::ConsumerHeartbeat(Ok(reply)) = reply
            && let Some(known) = &reply.pattern
        {
            let matched = self.server.topics.matching(&known.pattern);
            if matched != *known {
                self.seen.insert("pattern updated");
                let member_id = reply.member_id.clone();
                let update = UpdatePattern { group_id: GroupId::new(GROUP), member_id, matched };
                self.server.request(self.now, Request::UpdatePattern(update));
            }
        }
    }

    fn check_one_owner(&self, number: usize) -> Result<(), String> {
        let client = &self.clients[number];
        for partition in client.owned.keys().filter(|partition| client.owns(self.now, partition)) {
            let mut others = self.clients.iter().enumerate().filter(|(other, _)| *other != number);
            if let Some((other, _)) = others.find(|(_, other)| other.owns(self.now, partition)) {
                return Err(format!("two owners of {partition:?}: clients {number} and {other}"));
            }
        }
        Ok(())
    }

    /// Checks that subscribers own all subscribed partitions. Returns the partitions of each client.
    fn check_complete(&self) -> Result<Vec<Assignment>, String> {
        let (mut subscribed, mut owned) = (Assignment::new(), Vec::new());
        for client in &self.clients {
            let wanted = self.server.topics.partitions(client.subscription().iter());
            let own: Assignment =
                client.owned.keys().copied().filter(|of| client.owns(self.now, of)).collect();
            if !own.is_subset(&wanted) {
                return Err(format!("{:?} has {own:?} without a subscription", client.caller()));
            }
            subscribed.extend(wanted);
            owned.push(own);
        }
        match subscribed.iter().find(|partition| !owned.iter().any(|own| own.contains(partition))) {
            Some(partition) => Err(format!("no owner of {partition:?}")),
            None => Ok(owned),
        }
    }

    fn note(&self, text: std::fmt::Arguments<'_>) {
        tracing::debug!("{} ms: {text}", self.now);
    }
}

/// Returns a client's commit for a partition; `None` if its topic was deleted.
fn commit_of(
    client: &Client,
    partition: Partition,
    topics: &Topics,
    in_transaction: bool,
) -> Option<Request> {
    let mut request = commit(GROUP, 1);
    request.generation_id = GenerationId(client.epoch);
    request.member_id = MemberId::clone(&client.member_id);
    request.group_instance_id.clone_from(&client.instance_id);
    request.offsets[0].topic = topics.name(partition.0)?;
    (request.offsets[0].topic_id, request.offsets[0].partition) = (Some(partition.0), partition.1);
    Some(match in_transaction {
        true => Request::CommitTransactionOffsets(request, verified(producer(1, 0))),
        false => Request::CommitOffsets(request),
    })
}

/// True if clients retry after this error, and keep their partitions.
fn is_transient(error: GroupError) -> bool {
    matches!(
        error,
        GroupError::NotCoordinator
            | GroupError::CoordinatorLoadInProgress
            | GroupError::CoordinatorNotAvailable
    )
}
