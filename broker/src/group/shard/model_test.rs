//! Runs random clients against a shard and checks invariants. Each seed is one run.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use bytes::Bytes;
use uuid::Uuid;

use super::super::testing::{
    Bench, commit, ended, fetch, heartbeat, join, leave, producer, rejoin, static_join, transaction_commit,
};
use super::super::{
    CommitOffsets, Event, FetchOffsets, GenerationId, GroupConfig, GroupError, GroupId, GroupInstanceId,
    GroupRecord, GroupState, JoinGroup, Joined, MemberId, Protocol, Reply, Request, SyncGroup,
};
use crate::coordinator::AppendError;
use crate::coordinator::model_tests::{Random, check_seeds};
use crate::ids::{Producer, TransactionEnd};

const GROUPS: [&str; 2] = ["a", "b"];
const STEPS: usize = 400;

/// A client's own state.
#[derive(Default)]
struct Client {
    group: &'static str,
    instance_id: Option<&'static str>,
    member_id: Option<MemberId>,
    joined: Option<Joined>,
}

/// A producer with a transaction. It commits offsets of one group.
struct Transaction {
    group: &'static str,
    producer: Producer,
    /// True if each end raises the producer's epoch.
    raises_epoch: bool,
    /// All offsets that were committed, also without an answer.
    offsets: Vec<i64>,
    acknowledged: Option<i64>,
    /// How the transaction ends. It is repeated until it succeeds.
    end: Option<TransactionEnd>,
    is_ending: bool,
    /// An attempt to end the transaction before. It was delayed, and comes when this one has an offset.
    delayed_end: Option<TransactionEnd>,
}

/// A request without an answer yet.
enum Waiting {
    Join { client: usize },
    Sync { client: usize, generation_id: GenerationId },
    Commit { group: &'static str, offset: i64 },
    Fetch { group: &'static str, at_least: Option<i64> },
    Delete { group: &'static str },
    TransactionCommit { transaction: usize, offset: i64 },
    End { transaction: usize },
    Other,
}

struct Model {
    random: Random,
    bench: Bench,
    failures: bool,
    clients: Vec<Client>,
    transactions: Vec<Transaction>,
    /// Offsets that nobody may see, because their transaction is open or was aborted.
    hidden: HashSet<i64>,
    waiting: BTreeMap<u64, Waiting>,
    /// The leader of each generation: a member id, or a static member's instance id.
    leaders: HashMap<(&'static str, usize, GenerationId), String>,
    next_offset: i64,
    /// The number of the last attempt to end a transaction.
    last_attempt: u64,
    acknowledged: HashMap<&'static str, i64>,
    /// The kinds of events that have occurred.
    seen: HashSet<&'static str>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let config = GroupConfig {
            initial_rebalance_delay: Duration::from_millis([0, 500][random.below(2)]),
            max_size: [3, 100][random.below(2)],
            offsets_retention: Duration::from_secs(40),
            offsets_retention_check_interval: Duration::from_secs(15),
            ..GroupConfig::default()
        };
        let mut bench = Bench::new(config);
        bench.auto_append = random.chance(30);
        let clients = (0..6)
            .map(|n| Client {
                group: GROUPS[n % 2],
                instance_id: [None, None, Some("i"), Some("j")][random.below(4)],
                ..Client::default()
            })
            .collect();
        let transactions = (0..3)
            .map(|n| Transaction {
                group: GROUPS[n % 2],
                producer: producer(n as i64, 0),
                raises_epoch: random.chance(50),
                offsets: Vec::new(),
                acknowledged: None,
                end: None,
                is_ending: false,
                delayed_end: None,
            })
            .collect();
        let failures = random.chance(50);
        Self {
            random,
            bench,
            failures,
            clients,
            transactions,
            hidden: HashSet::new(),
            waiting: BTreeMap::new(),
            leaders: HashMap::new(),
            next_offset: 0,
            last_attempt: 0,
            acknowledged: HashMap::new(),
            seen: HashSet::new(),
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.act();
            self.check_replies();
        }
        self.quiesce();
        self.check_log();
        self.bench.event(Event::Unload);
        self.check_replies();
        assert!(self.waiting.is_empty(), "{} requests were never answered", self.waiting.len());
    }

    fn act(&mut self) {
        let client = self.random.below(self.clients.len());
        match self.random.below(115) {
            0..25 => self.join(client),
            25..45 => self.sync(client),
            45..55 => self.heartbeat(client),
            55..60 => self.leave(client),
            60..72 => self.commit(client),
            72..78 => self.fetch(client),
            78..80 => {
                let group = self.clients[client].group;
                self.send(Request::DeleteGroup(GroupId::new(group)), Waiting::Delete { group });
            }
            80..90 => {
                let ms = [1, 100, 3_000, 12_000][self.random.below(4)];
                self.bench.advance_ms(ms);
            }
            // A restarted process has only its instance id.
            90..92 => self.forget(client),
            92..102 => self.decide_append(),
            _ => self.transact(),
        }
    }

    fn send(&mut self, request: Request, waiting: Waiting) {
        self.waiting.insert(self.bench.sent_count(), waiting);
        self.bench.send(request);
    }

    fn join(&mut self, client: usize) {
        let Client { group, instance_id, ref member_id, .. } = self.clients[client];
        let mut request = match instance_id {
            Some(instance_id) => static_join(group, instance_id),
            None => join(group),
        };
        request.random = Uuid::from_u128(self.random.below(usize::MAX) as u128);
        request.requires_known_member_id = self.random.chance(70);
        request.supports_skipping_assignment = self.random.chance(50);
        request.session_timeout_ms = 6_000 + 1_000 * self.random.below(10) as i32;
        request.rebalance_timeout_ms = 1_000 * self.random.below(8) as i32;
        request.protocols = ["range", "sticky", "range"]
            .iter()
            .skip(self.random.below(3))
            .map(|name| Protocol { name: (*name).into(), metadata: Bytes::from_static(b"m") })
            .collect();
        let request = match member_id {
            Some(member_id) => rejoin(request, member_id),
            None => Request::Join(JoinGroup { ..request }),
        };
        self.send(request, Waiting::Join { client });
    }

    fn sync(&mut self, client: usize) {
        let Client { group, instance_id, ref joined, .. } = self.clients[client];
        let Some(joined) = joined.clone() else { return };
        let generation_id = joined.generation_id;
        // Each assignment contains its member's name, which reveals one sent to the wrong member.
        let assignments = joined
            .members
            .iter()
            .map(|member| {
                let name = member
                    .group_instance_id
                    .as_ref()
                    .map_or(member.member_id.as_str(), GroupInstanceId::as_str);
                (member.member_id.clone(), Bytes::from(format!("{generation_id} {name}")))
            })
            .collect();
        let request = SyncGroup {
            group_id: GroupId::new(group),
            generation_id,
            member_id: joined.member_id,
            group_instance_id: instance_id.map(GroupInstanceId::new),
            protocol_type: joined.protocol_type,
            protocol_name: joined.protocol_name,
            assignments,
        };
        self.send(Request::Sync(request), Waiting::Sync { client, generation_id });
    }

    fn heartbeat(&mut self, client: usize) {
        let Client { group, joined: Some(joined), .. } = &self.clients[client] else { return };
        let request = heartbeat(group, joined.generation_id.0, &joined.member_id);
        self.send(request, Waiting::Other);
    }

    fn leave(&mut self, client: usize) {
        let Client { group, instance_id, ref member_id, .. } = self.clients[client];
        let member_id = member_id.clone().unwrap_or_else(MemberId::unknown);
        self.send(leave(group, &[(member_id.as_str(), instance_id)]), Waiting::Other);
    }

    fn commit(&mut self, client: usize) {
        let Client { group, ref joined, .. } = self.clients[client];
        self.next_offset += 1;
        let offset = self.next_offset;
        let mut request: CommitOffsets = commit(group, offset);
        if let Some(joined) = joined {
            request.generation_id = joined.generation_id;
            request.member_id = joined.member_id.clone();
        }
        self.send(Request::CommitOffsets(request), Waiting::Commit { group, offset });
    }

    /// Commits an offset in a transaction, or ends the transaction.
    fn transact(&mut self) {
        let index = self.random.below(self.transactions.len());
        let (ends, is_commit) = (self.random.chance(30), self.random.chance(70));
        let transaction = &mut self.transactions[index];
        if transaction.is_ending {
            return;
        }
        let Producer { id, epoch } = transaction.producer;
        if transaction.end.is_none() && !ends {
            self.next_offset += 1;
            let offset = self.next_offset;
            transaction.offsets.push(offset);
            self.hidden.insert(offset);
            let request = transaction_commit(transaction.producer, transaction.group, offset);
            let delayed_end = transaction.delayed_end.take();
            self.send(request, Waiting::TransactionCommit { transaction: index, offset });
            if let Some(end) = delayed_end {
                self.bench.send(Request::EndTransaction(end));
            }
            return;
        }
        let producer = producer(id.0, epoch.0 + i16::from(transaction.raises_epoch));
        let raises_epoch = transaction.raises_epoch;
        let end = TransactionEnd { producer, is_commit, coordinator_epoch: 0, raises_epoch, attempt: None };
        let end = transaction.end.get_or_insert(end);
        self.last_attempt += 1;
        end.attempt = Some(self.last_attempt);
        let end = *end;
        transaction.is_ending = true;
        if end.is_commit {
            for offset in &transaction.offsets {
                self.hidden.remove(offset);
            }
        }
        self.send(Request::EndTransaction(end), Waiting::End { transaction: index });
    }

    /// Begins the producer's next transaction.
    fn transaction_ended(&mut self, index: usize) {
        let transaction = &mut self.transactions[index];
        let end = transaction.end.take().expect("the end was decided");
        // Markers that raise the epoch need no number to be recognised.
        let attempt = end.attempt.filter(|_| !end.raises_epoch).map(|last| last - 1);
        transaction.delayed_end = Some(TransactionEnd { attempt, ..end });
        let old = std::mem::replace(&mut transaction.producer, end.producer);
        transaction.offsets.clear();
        let (group, offset) = (transaction.group, transaction.acknowledged.take());
        if end.is_commit
            && let Some(offset) = offset
        {
            let acknowledged = self.acknowledged.entry(group).or_insert(offset);
            *acknowledged = offset.max(*acknowledged);
            self.seen.insert("transaction committed");
        }
        if old != end.producer {
            // A delayed commit of the ended transaction must not become part of the next one.
            self.next_offset += 1;
            self.hidden.insert(self.next_offset);
            self.bench.send(transaction_commit(old, group, self.next_offset));
        }
    }

    fn fetch(&mut self, client: usize) {
        let group = self.clients[client].group;
        let at_least = self.acknowledged.get(group).copied();
        let require_stable = self.random.chance(50);
        self.send(fetch(group, require_stable), Waiting::Fetch { group, at_least });
    }

    fn forget(&mut self, client: usize) {
        self.clients[client].member_id = None;
        self.clients[client].joined = None;
    }

    fn decide_append(&mut self) {
        if self.bench.in_flight.is_some() {
            let fails = self.failures && self.random.chance(20);
            self.bench.appended(if fails { Err(AppendError::NotEnoughReplicas) } else { Ok(()) });
        }
    }

    fn check_replies(&mut self) {
        let tokens: Vec<u64> = self.waiting.keys().copied().collect();
        for token in tokens {
            if let Some((reply, log_length)) = self.bench.take_dated(token) {
                let waiting = self.waiting.remove(&token).unwrap();
                self.check_reply(waiting, reply, log_length);
            }
        }
    }

    fn check_reply(&mut self, waiting: Waiting, reply: Reply, log_length: usize) {
        match (waiting, reply) {
            (Waiting::Join { client }, Reply::Join(Ok(joined))) => {
                self.check_joined(client, joined, log_length);
            }
            (Waiting::Join { client }, Reply::Join(Err(refused))) => {
                self.seen.insert("join refused");
                match refused.error {
                    GroupError::MemberIdRequired => {
                        self.clients[client].member_id = Some(refused.member_id);
                    }
                    GroupError::UnknownMemberId | GroupError::FencedInstanceId => self.forget(client),
                    _ => {}
                }
            }
            (Waiting::Sync { client, generation_id }, Reply::Sync(Ok(synced))) => {
                self.seen.insert("synced");
                let client = &self.clients[client];
                let name = client.instance_id.map(str::to_owned);
                let Some(name) = name.or_else(|| client.member_id.as_ref().map(MemberId::to_string)) else {
                    return;
                };
                let expected = format!("{generation_id} {name}");
                let assignment = synced.assignment;
                // A client that has joined again since has another id.
                let renamed = client.instance_id.is_none() && client.joined.is_none();
                assert!(
                    assignment.is_empty() || assignment == expected || renamed,
                    "{expected:?} received {assignment:?}"
                );
            }
            (Waiting::Commit { group, offset }, Reply::CommitOffsets(Ok(results))) => {
                assert_eq!(results, [Ok(())]);
                let acknowledged = self.acknowledged.entry(group).or_insert(offset);
                assert!(*acknowledged <= offset, "commits of a group are acknowledged out of order");
                *acknowledged = offset;
                self.seen.insert("committed");
            }
            (Waiting::Fetch { group, at_least }, Reply::FetchOffsets(Ok(topics))) => {
                let Ok(found) = &topics[0].partitions[0].1 else {
                    self.seen.insert("unstable");
                    return;
                };
                let found = found.as_ref().map(|committed| committed.offset.0);
                let is_hidden = found.is_some_and(|found| self.hidden.contains(&found));
                assert!(!is_hidden, "{group}: fetched {found:?}, which no transaction has committed");
                // Offsets may have been deleted or have expired since. An offset that is found must be new enough.
                if let (Some(found), Some(at_least)) = (found, at_least) {
                    assert!(found >= at_least, "{group}: fetched {found}, {at_least} was acknowledged");
                    self.seen.insert("fetched");
                }
            }
            (Waiting::Delete { group }, Reply::DeleteGroup(Ok(()))) => {
                self.acknowledged.remove(group);
                // The offsets of open transactions are deleted, too.
                for transaction in self.transactions.iter_mut().filter(|of| of.group == group) {
                    transaction.acknowledged = None;
                }
                self.seen.insert("deleted");
            }
            (waiting, reply) => self.check_transaction_reply(waiting, reply),
        }
    }

    fn check_transaction_reply(&mut self, waiting: Waiting, reply: Reply) {
        match (waiting, reply) {
            (Waiting::TransactionCommit { transaction, offset }, Reply::CommitOffsets(Ok(_))) => {
                self.transactions[transaction].acknowledged = Some(offset);
            }
            (Waiting::End { transaction }, Reply::EndTransaction(result)) => {
                self.transactions[transaction].is_ending = false;
                if result.is_ok() {
                    self.transaction_ended(transaction);
                }
            }
            _ => {}
        }
    }

    fn check_joined(&mut self, client: usize, joined: Joined, log_length: usize) {
        let Client { group, instance_id, .. } = self.clients[client];
        if joined.leader == joined.member_id {
            let name = instance_id.map_or_else(|| joined.member_id.to_string(), str::to_owned);
            let key = (group, self.incarnation(group, log_length), joined.generation_id);
            let leader = self.leaders.entry(key).or_insert_with(|| name.clone());
            assert_eq!(*leader, name, "{group}: two leaders in generation {}", joined.generation_id);
            self.seen.insert("led");
        }
        if !joined.members.is_empty() {
            assert_eq!(joined.leader, joined.member_id, "only the leader receives the members");
            assert!(joined.members.iter().any(|member| member.member_id == joined.member_id));
        }
        self.clients[client].member_id = Some(joined.member_id.clone());
        self.clients[client].joined = Some(joined);
    }

    /// Returns how often the group had been deleted when the log had that length. Generations start again after each
    /// deletion.
    fn incarnation(&self, group: &str, log_length: usize) -> usize {
        let deletes = |record: &&GroupRecord| match record {
            GroupRecord::GroupMetadata { group_id, value: None } => group_id.as_str() == group,
            _ => false,
        };
        self.bench.log[..log_length].iter().filter(deletes).count()
    }

    /// Checks that without further requests, every parked request is answered in time and every group becomes empty.
    fn quiesce(&mut self) {
        self.failures = false;
        self.bench.auto_append = true;
        self.decide_append();
        for _ in 0..40 {
            self.bench.advance(Duration::from_secs(10));
        }
        self.check_replies();
        assert!(self.waiting.is_empty(), "{} requests are still parked", self.waiting.len());
        for group in GROUPS {
            let state = self.bench.state(group);
            assert!(matches!(state, None | Some(GroupState::Empty)), "{group} is {state:?}");
        }
    }

    /// Checks that a shard that replays the log has the same offsets after the open transactions have ended.
    fn check_log(&mut self) {
        let mut replayed = self.bench.reloaded(GroupConfig::default());
        for transaction in &self.transactions {
            let committed = ended(transaction.producer, true);
            let end = Request::EndTransaction(transaction.end.unwrap_or(committed));
            assert_eq!(self.bench.call(end.clone()), Reply::EndTransaction(Ok(())));
            assert_eq!(replayed.call(end), Reply::EndTransaction(Ok(())));
        }
        for group in GROUPS {
            let all = FetchOffsets {
                group_id: GroupId::new(group),
                member: None,
                topics: None,
                require_stable: true,
            };
            let ours = self.bench.call(Request::FetchOffsets(all.clone()));
            assert_eq!(replayed.call(Request::FetchOffsets(all)), ours, "{group}");
        }
    }
}

#[test]
fn the_invariants_hold_for_all_clients_actions() {
    let run = |seed| {
        let mut model = Model::new(seed);
        model.run();
        model.seen
    };
    let expected = [
        "join refused",
        "synced",
        "committed",
        "fetched",
        "deleted",
        "led",
        "transaction committed",
        "unstable",
    ];
    check_seeds(run, &expected);
}
