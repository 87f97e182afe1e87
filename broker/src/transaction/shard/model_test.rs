//! Runs random clients against a shard and checks invariants. Each seed is one run.
//!
//! No two transactions have a partition in common. So the log shows the outcome of each.

use std::collections::{HashMap, HashSet};

use super::super::record::TransactionRecord;
use super::super::reply::{Answer, Reply};
use super::super::request::ProducerRequest;
use super::super::testing::{Bench, START_MS, TIMEOUT_MS, config, partitions};
use super::super::transaction_metadata::{CLIENT_EPOCH_MAX, TransactionMetadata};
use super::super::{
    AddPartitions, EndTransaction, InitProducer, TransactionConfig, TransactionError, TransactionState,
    TransactionVersion,
};
use crate::coordinator::AppendError;
use crate::coordinator::model_tests::{Random, check_seeds};
use crate::ids::{Producer, ProducerEpoch, ProducerId, TransactionalId};

/// Two transactional ids. The producer of the second one has few epochs left.
const IDS: [&str; 2] = ["a", "b"];
const STEPS: usize = 400;
const ID_EXPIRATION_MS: i32 = 12_000;

/// A client's own state. Two clients share a transactional id, and fence each other.
struct Client {
    id: TransactionalId,
    version: TransactionVersion,
    producer: Option<Producer>,
    /// The partitions that the coordinator has added to its transaction.
    partitions: Vec<i32>,
    /// The request that it repeats until it knows the result.
    request: Option<ProducerRequest>,
    /// Set while the request has no answer.
    token: Option<u64>,
}

struct Model {
    random: Random,
    bench: Bench,
    failures: bool,
    clients: Vec<Client>,
    /// All requests that were sent. Some arrive again later.
    sent: Vec<ProducerRequest>,
    next_partition: i32,
    /// The producers that clients have received.
    received: HashSet<Producer>,
    /// The number of records that were checked, and the states in them.
    checked: usize,
    stored: HashMap<TransactionalId, TransactionMetadata>,
    /// By partition: whether its transaction was committed.
    outcomes: HashMap<i32, bool>,
    /// The kinds of events that have occurred.
    seen: HashSet<&'static str>,
}

impl Model {
    fn new(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let config = TransactionConfig { id_expiration_ms: ID_EXPIRATION_MS, ..config() };
        let last_epochs = Producer { id: ProducerId(1_000), epoch: ProducerEpoch(32_761) };
        let value = Some(TransactionMetadata::new(last_epochs, TIMEOUT_MS, START_MS));
        let log = vec![TransactionRecord { transactional_id: TransactionalId::new(IDS[1]), value }];
        let mut bench = Bench::with_log(config, log);
        bench.auto_append = random.chance(30);
        bench.auto_markers = random.chance(30);
        let clients = (0..4).map(|n| Client {
            id: TransactionalId::new(IDS[n % 2]),
            version: [TransactionVersion::V1, TransactionVersion::V2][random.below(2)],
            producer: None,
            partitions: Vec::new(),
            request: None,
            token: None,
        });
        let clients = clients.collect();
        let failures = random.chance(50);
        Self {
            random,
            bench,
            failures,
            clients,
            sent: Vec::new(),
            next_partition: 0,
            received: HashSet::new(),
            checked: 0,
            stored: HashMap::new(),
            outcomes: HashMap::new(),
            seen: HashSet::new(),
        }
    }

    fn run(&mut self) {
        for _ in 0..STEPS {
            self.act();
            self.check();
        }
        self.quiesce();
    }

    fn act(&mut self) {
        let client = self.random.below(self.clients.len());
        match self.random.below(100) {
            0..55 => self.request(client),
            55..72 => self.decide_append(),
            72..86 => self.write_markers(),
            86..91 => self.repeat_old_request(),
            91..97 => {
                let ms = [1, 100, 3_000, 12_000][self.random.below(4)];
                self.bench.advance_ms(ms);
            }
            97 => self.restart(client),
            98 => {
                let is_appended = self.random.chance(50);
                self.bench.fail_over(is_appended);
            }
            _ => {}
        }
    }

    /// Lets a client send its next request, if it has an answer to the last one.
    fn request(&mut self, n: usize) {
        if self.clients[n].token.is_some() {
            return;
        }
        let request = match self.clients[n].request.clone() {
            Some(repeated) => repeated,
            None => self.next_request(n),
        };
        self.sent.push(request.clone());
        self.clients[n].request = Some(request.clone());
        self.clients[n].token = Some(self.bench.send(request));
    }

    fn next_request(&mut self, n: usize) -> ProducerRequest {
        let Client { id, version, producer, partitions: added, .. } = &self.clients[n];
        let (transactional_id, version) = (id.clone(), *version);
        let init = |current| InitProducer { transactional_id: id.clone(), timeout_ms: TIMEOUT_MS, current };
        let Some(producer) = *producer else { return ProducerRequest::InitProducer(init(None), None) };
        let (may_commit, may_abort) = (!added.is_empty(), !added.is_empty() || version.raises_epoch());
        match self.random.below(100) {
            0..10 if may_commit => ProducerRequest::VerifyPartitions(AddPartitions {
                transactional_id,
                producer,
                partitions: partitions(added),
                version,
            }),
            10..35 if may_commit => ProducerRequest::End(
                EndTransaction { transactional_id, producer, is_commit: true, version },
                None,
            ),
            35..50 if may_abort => ProducerRequest::End(
                EndTransaction { transactional_id, producer, is_commit: false, version },
                None,
            ),
            50..55 => ProducerRequest::InitProducer(init(Some(producer)), None),
            55..57 => ProducerRequest::InitProducer(init(None), None),
            _ => {
                self.next_partition += 1;
                let partitions = partitions(&[self.next_partition]);
                ProducerRequest::AddPartitions(AddPartitions {
                    transactional_id,
                    producer,
                    partitions,
                    version,
                })
            }
        }
    }

    /// Lets a client forget everything.
    fn restart(&mut self, n: usize) {
        let client = &mut self.clients[n];
        (client.producer, client.request, client.token) = (None, None, None);
        client.partitions.clear();
    }

    fn decide_append(&mut self) {
        if self.bench.in_flight.is_some() {
            let fails = self.failures && self.random.chance(20);
            self.bench.appended(if fails { Err(AppendError::NotEnoughReplicas) } else { Ok(()) });
        }
    }

    fn write_markers(&mut self) {
        if !self.bench.decided.is_empty() {
            let first = self.random.below(self.bench.decided.len());
            self.bench.decided.rotate_left(first);
            let decided = &self.bench.decided[0];
            for partition in &decided.partitions {
                assert_eq!(
                    self.outcomes.get(&partition.partition.0),
                    Some(&decided.is_commit),
                    "{decided:?}"
                );
            }
            self.bench.markers_written();
        }
    }

    /// Delivers a request again. If its epoch is not the current one, it must not change anything.
    fn repeat_old_request(&mut self) {
        if self.sent.is_empty() {
            return;
        }
        let request = self.sent[self.random.below(self.sent.len())].clone();
        let (producer, version) = match &request {
            ProducerRequest::InitProducer(InitProducer { current: Some(current), .. }, _) => {
                (*current, TransactionVersion::V2)
            }
            // This is a new producer.
            ProducerRequest::InitProducer(..) => return,
            ProducerRequest::AddPartitions(request) | ProducerRequest::VerifyPartitions(request) => {
                (request.producer, request.version)
            }
            ProducerRequest::End(request, _) => (request.producer, request.version),
        };
        let id = request.transactional_id().clone();
        let Some(before) = self.bench.shard.latest(&id).cloned() else { return };
        let is_current = before.client_producer() == producer;
        // Without transactions v2, nothing distinguishes it from a request for the next transaction.
        if is_current && !version.raises_epoch() {
            return;
        }
        self.bench.send(request);
        if !(is_current || self.bench.auto_append || self.bench.auto_markers) {
            let after = self.bench.shard.latest(&id).expect("it can't expire");
            assert_eq!(after.client_producer(), before.client_producer());
            assert_eq!(after.partitions, before.partitions);
            self.seen.insert("old request");
        }
    }

    fn check(&mut self) {
        self.check_log();
        for n in 0..self.clients.len() {
            if let Some(reply) = self.clients[n].token.and_then(|token| self.bench.take(token)) {
                self.clients[n].token = None;
                let request = self.clients[n].request.take().expect("the client waits for an answer");
                self.check_reply(n, request, reply);
            }
        }
        // A reply may have caused another request.
        self.check_log();
    }

    fn check_log(&mut self) {
        while let Some(record) = self.bench.log.get(self.checked).cloned() {
            self.checked += 1;
            self.check_record(record);
        }
    }

    /// Checks that a state may follow the previous one of its id.
    fn check_record(&mut self, record: TransactionRecord) {
        let TransactionRecord { transactional_id: id, value } = record;
        let before = self.stored.remove(&id);
        let state = before.as_ref().map_or(TransactionState::Empty, |before| before.state);
        let is_idle = state != TransactionState::Ongoing && !state.is_decided();
        let Some(after) = value else {
            self.seen.insert("expired");
            return assert!(is_idle, "{id} expires in state {state}");
        };
        let is_allowed = match after.state {
            TransactionState::Empty => is_idle,
            TransactionState::Ongoing => !state.is_decided(),
            next if next.is_decided() => state == TransactionState::Ongoing,
            next => match &before {
                Some(before) if state.is_decided() => next.outcome() == before.state.outcome(),
                before => before.as_ref().is_none_or(|before| before.partitions.is_empty()),
            },
        };
        assert!(is_allowed, "{id}: {state} is followed by {}", after.state);
        if let Some(before) = before.filter(|before| before.producer.id == after.producer.id) {
            assert!(before.producer.epoch <= after.producer.epoch, "{id}: the epoch is lowered");
        }
        if let Some(is_commit) = after.state.outcome().filter(|_| after.state.is_decided()) {
            for partition in &*after.partitions {
                let earlier = self.outcomes.insert(partition.partition.0, is_commit);
                assert_eq!(earlier, None, "{id}: the transaction of {partition} ends again");
            }
        }
        self.stored.insert(id, after);
    }

    fn check_reply(&mut self, n: usize, request: ProducerRequest, reply: Reply) {
        match (request, reply) {
            (
                request,
                Err(
                    TransactionError::NotCoordinator
                    | TransactionError::CoordinatorNotAvailable
                    | TransactionError::ConcurrentTransactions,
                ),
            ) => {
                self.seen.insert("refused");
                self.clients[n].request = Some(request);
            }
            (_, Err(TransactionError::ProducerFenced | TransactionError::InvalidProducerIdMapping)) => {
                self.seen.insert("fenced");
                self.restart(n);
            }
            // The transaction has timed out. The abort checks its outcome.
            (ProducerRequest::End(end, _), Err(TransactionError::InvalidState))
                if end.is_commit && end.version.raises_epoch() =>
            {
                let abort = EndTransaction { is_commit: false, ..end };
                self.clients[n].request = Some(ProducerRequest::End(abort, None));
            }
            (request, Ok(Answer::NeedsProducerId)) => {
                let with_id = self.bench.with_new_id(request.clone());
                self.clients[n].request = Some(request);
                self.clients[n].token = Some(self.bench.send(with_id));
            }
            (ProducerRequest::InitProducer(..), Ok(Answer::Producer(producer))) => {
                // Its open transaction, if there was one, is aborted.
                self.ended(n, false, producer);
                self.seen.insert("initialized");
            }
            (ProducerRequest::End(end, _), Ok(Answer::Producer(producer))) => {
                if !end.version.raises_epoch() {
                    assert_eq!(producer, end.producer);
                    self.received.remove(&producer);
                } else if producer.id != end.producer.id {
                    self.seen.insert("new id");
                }
                self.ended(n, end.is_commit, producer);
                self.seen.insert(if end.is_commit { "committed" } else { "aborted" });
            }
            (ProducerRequest::AddPartitions(add), Ok(Answer::Done)) => {
                self.clients[n].partitions.extend(add.partitions.iter().map(|added| added.partition.0));
            }
            (ProducerRequest::VerifyPartitions(verify), Ok(Answer::Verified(results))) => {
                assert!(results.iter().all(Result::is_ok), "{verify:?}: {results:?}");
            }
            (request, reply) => panic!("{reply:?} to {request:?}"),
        }
    }

    /// Checks the outcome of a client's transaction, and that no client has had the producer that it continues with.
    fn ended(&mut self, n: usize, is_commit: bool, producer: Producer) {
        let client = &mut self.clients[n];
        for partition in client.partitions.drain(..) {
            assert_eq!(self.outcomes.get(&partition), Some(&is_commit), "partition {partition}");
        }
        client.producer = Some(producer);
        assert!(producer.epoch <= CLIENT_EPOCH_MAX, "{producer} is for markers");
        assert!(self.received.insert(producer), "two clients have received {producer}");
    }

    /// Checks that without further requests, all transactions come to their end, and all requests are answered.
    fn quiesce(&mut self) {
        self.failures = false;
        (self.bench.auto_append, self.bench.auto_markers) = (true, true);
        self.decide_append();
        while !self.bench.decided.is_empty() {
            self.bench.markers_written();
        }
        self.bench.advance_ms(TIMEOUT_MS as u64 + 5_000);
        for _with_new_ids in [false, true] {
            self.check();
        }
        assert!(self.clients.iter().all(|client| client.token.is_none()), "a request is not answered");
        let replayed = Bench::with_log(config(), self.bench.log.clone());
        for id in IDS.map(TransactionalId::new) {
            let latest = self.bench.shard.latest(&id);
            let state = latest.map_or(TransactionState::Empty, |latest| latest.state);
            assert!(state != TransactionState::Ongoing && !state.is_decided(), "{id} is in state {state}");
            assert_eq!(replayed.shard.latest(&id), latest, "another coordinator has the same state");
        }
        self.bench.advance_ms(ID_EXPIRATION_MS as u64);
        self.check();
        assert!(self.stored.is_empty(), "idle ids expire");
    }
}

#[test]
fn the_invariants_hold_for_all_clients_actions() {
    let run = |seed| {
        let mut model = Model::new(seed);
        model.run();
        model.seen
    };
    let expected =
        ["aborted", "committed", "expired", "fenced", "initialized", "new id", "old request", "refused"];
    check_seeds(run, &expected);
}
