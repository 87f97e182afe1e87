//! Producers. Idempotent ones use acks=all and retry until their records are acknowledged, as librdkafka does. The
//! others use acks=1 and send each batch once. Some of the idempotent ones write in transactions.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::BatchBuilder;
use tokio::sync::oneshot::error::TryRecvError;

use super::clock::WALL_START_MS;
use super::invariants::Value;
use super::transactions::Transactions;
use super::world::{Boot, Event, TOPIC, World, note};
use crate::ids::Offset;
use crate::log::producer_states::ProducerCheckError;
use crate::log::testing::SeededRandom;
use crate::partition::{
    Acks, AppendError, Inadmissible, Origin, Partition, ProduceDone, Unacknowledged, Verification,
};

const IN_FLIGHT_MAX: usize = 5;
const TIMEOUT_US: u64 = 1_000_000;
const BACKOFF_US: u64 = 20_000;

#[derive(Debug, Default)]
pub(super) struct Producer {
    number: usize,
    pub(super) partition: i32,
    is_idempotent: bool,
    pub(super) transactions: Option<Transactions>,
    /// True once a batch of this epoch was acknowledged. Before that, only the leader's memory knows which batch is the
    /// first, so the producer sends one batch at a time.
    is_known: bool,
    interval_us: u64,
    next_sequence: i32,
    next_value: Value,
    /// Batches in order, starting with the first unacknowledged one. Limited to the number of batches that a broker
    /// remembers for each producer.
    unacknowledged: VecDeque<Batch>,
    /// The broker that the producer sends to; none if it must look for the leader.
    leader: Option<usize>,
    /// The newest leader epoch that the producer knows.
    leader_epoch: i32,
    connection: u64,
    /// The end of the retry backoff.
    waits_until: u64,
    last_arrival: u64,
    last_answer: u64,
    /// The last connection that was lost, even if the producer has not noticed yet.
    lost: Option<u64>,
}

#[derive(Debug)]
struct Batch {
    base_sequence: i32,
    values: Vec<Value>,
    bytes: Bytes,
    sent_at: Option<u64>,
    is_acknowledged: bool,
    /// The lowest offset that a leader has assigned to the batch. Unknown to the producer.
    offset: Option<i64>,
}

pub(super) struct Request {
    to: Boot,
    producer: usize,
    connection: u64,
    base_sequence: i32,
    bytes: Bytes,
}

/// A request that waits for its records to be synced, or for the answers to earlier requests.
pub(super) struct Pending {
    producer: usize,
    connection: u64,
    base_sequence: i32,
    done: Result<(Offset, ProduceDone), Refused>,
}

pub(super) struct Answer {
    producer: usize,
    connection: u64,
    base_sequence: i32,
    outcome: Result<Offset, Refused>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Refused {
    NotLeader,
    Sequence(ProducerCheckError),
    Retry(String),
}

impl Producer {
    pub(super) fn new(number: usize, partition: i32, random: &mut SeededRandom) -> Self {
        let is_idempotent = random.chance(75);
        let is_transactional = is_idempotent && random.chance(50);
        Self {
            number,
            partition,
            is_idempotent,
            transactions: is_transactional.then(|| Transactions::new(random)),
            interval_us: 5_000 + random.below(60_000),
            next_value: number as u64 * 1_000_000,
            ..Self::default()
        }
    }

    /// Returns the lowest offset of the partition that the producer may have to retry.
    pub(super) fn first_unacknowledged(&self, partition: i32) -> Option<i64> {
        let offsets = self.unacknowledged.iter().filter_map(|batch| batch.offset);
        offsets.min().filter(|_| self.partition == partition)
    }

    pub(super) fn has_all_acknowledged(&self) -> bool {
        self.unacknowledged.is_empty()
    }

    pub(super) fn is_done(&self) -> bool {
        self.has_all_acknowledged() && self.transactions.as_ref().is_none_or(Transactions::are_done)
    }

    /// True if the next transaction may have the epoch of the last one.
    pub(super) fn keeps_epoch(&self) -> bool {
        self.transactions.as_ref().is_some_and(Transactions::keep_epoch)
    }

    /// Gives up all batches in flight. The next batch is the first one of a new producer epoch.
    pub(super) fn begin_epoch(&mut self) {
        self.unacknowledged.clear();
        self.disconnect(0);
        (self.next_sequence, self.is_known) = (0, false);
    }

    fn make_batch(&mut self, records: u64) {
        let values: Vec<Value> = (self.next_value..self.next_value + records).collect();
        self.next_value += records;
        let mut builder = BatchBuilder::new(10_000).base_timestamp(WALL_START_MS);
        if self.is_idempotent {
            let epoch = self.transactions.as_ref().map_or(0, Transactions::epoch);
            builder = builder.producer(self.number as i64, epoch, self.next_sequence);
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.add(&values);
            builder = builder.transactional(true);
        }
        for value in &values {
            let appended = builder.append(WALL_START_MS, None, Some(&value.to_be_bytes()), []);
            appended.expect("there is room");
        }
        let bytes = builder.finish().expect("it has records").into();
        self.unacknowledged.push_back(Batch {
            base_sequence: self.next_sequence,
            values,
            bytes,
            sent_at: None,
            is_acknowledged: false,
            offset: None,
        });
        self.next_sequence += records as i32;
    }

    /// Drops the connection. All requests in flight count as lost.
    fn disconnect(&mut self, waits_until: u64) {
        (self.leader, self.waits_until) = (None, waits_until);
        self.connection += 1;
        match self.is_idempotent {
            true => {
                let batches = self.unacknowledged.iter_mut();
                batches.filter(|batch| !batch.is_acknowledged).for_each(|batch| batch.sent_at = None);
            }
            false => self.unacknowledged.retain(|batch| batch.sent_at.is_none()),
        }
    }
}

impl World {
    pub(super) fn produce(&mut self, index: usize) {
        let records = 1 + self.random.below(3);
        let producer = &mut self.producers[index];
        let is_ending = producer.transactions.as_ref().is_some_and(Transactions::is_ending);
        if self.is_chaos && !is_ending && producer.unacknowledged.len() < IN_FLIGHT_MAX {
            producer.make_batch(records);
            if let (Some(_), Some(batch)) = (&producer.transactions, producer.unacknowledged.back()) {
                self.invariants.outcomes.begin(&batch.values);
            }
        }
        let is_late = |batch: &Batch| {
            !batch.is_acknowledged && batch.sent_at.is_some_and(|sent_at| sent_at + TIMEOUT_US < self.now)
        };
        if producer.unacknowledged.iter().any(is_late) {
            producer.disconnect(0);
        }
        self.decide(index);
        self.send(index);
        let interval = self.producers[index].interval_us;
        let delay = 1 + self.random.below(2 * interval);
        self.after(delay, Event::Produce(index));
    }

    fn send(&mut self, index: usize) {
        if self.producers[index].waits_until > self.now {
            return;
        }
        if self.producers[index].leader.is_none() {
            // Like Kafka's clients, ignores metadata with an older leader epoch than the newest one known.
            let known = self.known_leader(self.producers[index].partition);
            let producer = &mut self.producers[index];
            if let Some((leader, epoch)) = known.filter(|(_, epoch)| *epoch >= producer.leader_epoch) {
                (producer.leader, producer.leader_epoch) = (Some(leader), epoch);
            }
        }
        let Some(leader) = self.producers[index].leader else { return };
        let to = self.nodes[leader].boot();
        let mut requests = Vec::new();
        let producer = &mut self.producers[index];
        let in_flight_max = if producer.is_idempotent && !producer.is_known { 1 } else { IN_FLIGHT_MAX };
        let allowed = producer.unacknowledged.iter_mut().take(in_flight_max);
        for batch in allowed.filter(|batch| batch.sent_at.is_none()) {
            batch.sent_at = Some(self.now);
            let slow = if self.is_chaos && self.random.chance(5) { 200_000 } else { 500 };
            producer.last_arrival = producer.last_arrival.max(self.now + 30 + self.random.below(slow));
            let (connection, base_sequence) = (producer.connection, batch.base_sequence);
            let request =
                Request { to, producer: index, connection, base_sequence, bytes: batch.bytes.clone() };
            requests.push((producer.last_arrival, request));
        }
        requests.into_iter().for_each(|(at, request)| self.at(at, Event::Requested(request)));
    }

    /// Returns the leader and its epoch according to a random broker.
    pub(super) fn known_leader(&mut self, partition: i32) -> Option<(usize, i32)> {
        let broker = self.random.below(self.nodes.len() as u64) as usize;
        let node = &self.nodes[broker];
        node.serving()?;
        let image = self.controller.image_after(node.learned);
        let partition = image.topic_by_id(TOPIC)?.partitions().nth(partition as usize)?.1;
        Some((image.leader_of(partition)?.0 as usize, partition.leader_epoch.0))
    }

    /// Handles a request as the Produce API does: if its batch begins a transaction, the broker asks the coordinator.
    pub(super) fn requested(&mut self, request: Request) {
        let partition = self.producers[request.producer].partition;
        let replica = self.process(request.to).and_then(|process| process.replica(partition));
        match replica.and_then(|replica| replica.begin_verification(&request.bytes)) {
            None => self.append(request),
            Some(verification) => {
                let delay = 100 + self.random.below(2_000);
                self.after(delay, Event::Verify(request, verification));
            }
        }
    }

    /// Receives the coordinator's answer. If the transaction isn't open, the partition must refuse the batch.
    pub(super) fn verified(&mut self, request: Request, verification: Verification, is_open: bool) {
        let partition = self.producers[request.producer].partition;
        let replica = self.process(request.to).and_then(|process| process.replica(partition));
        if let Some(replica) = replica.filter(|_| is_open) {
            replica.verified(verification);
        }
        self.append(request);
    }

    fn append(&mut self, request: Request) {
        let Request { to, producer, connection, base_sequence, bytes } = request;
        let Producer { partition, is_idempotent, .. } = self.producers[producer];
        let acks = if is_idempotent { Acks::All } else { Acks::Leader };
        if self.process(to).is_none_or(|process| process.topics().is_none()) {
            return;
        }
        let append = |replica: Arc<Partition>| {
            replica.admit(&bytes, acks).map_err(|why| match why {
                Inadmissible::NotLeader => Refused::NotLeader,
                Inadmissible::NotEnoughReplicas => Refused::Retry("not enough replicas".to_owned()),
            })?;
            replica.append(bytes, Origin::Client, acks).map_err(|error| match error {
                AppendError::NotLeader => Refused::NotLeader,
                AppendError::Producer(error) => Refused::Sequence(error),
                error => Refused::Retry(error.to_string()),
            })
        };
        let appended = self.nodes[to.node].replica(partition).ok_or(Refused::NotLeader).and_then(append);
        note!(
            self,
            "producer {producer} to {}: sequence {base_sequence} of partition {partition}: {:?}",
            to.node,
            appended.as_ref().map(|appended| appended.base_offset)
        );
        let batches = &mut self.producers[producer].unacknowledged;
        if let Ok(appended) = &appended
            && let Some(batch) = batches.iter_mut().find(|batch| batch.base_sequence == base_sequence)
        {
            batch.offset = batch.offset.min(Some(appended.base_offset.0)).or(Some(appended.base_offset.0));
        }
        let done = appended.map(|appended| (appended.base_offset, appended.done));
        let pending = Pending { producer, connection, base_sequence, done };
        self.process(to).expect("it has answered").pending.push(pending);
        self.wake(to.node);
    }

    /// Answers the requests whose records are acknowledged, in the order of the requests on each connection.
    pub(super) fn answer_producers(&mut self, index: usize) {
        let boot = self.nodes[index].boot();
        let Some(process) = self.process(boot) else { return };
        let (mut answers, mut waiting) = (Vec::new(), Vec::new());
        process.pending.retain_mut(|pending| {
            let Pending { producer, connection, base_sequence, done } = pending;
            if waiting.contains(&(*producer, *connection)) {
                return true;
            }
            let outcome = match done {
                Err(refused) => Err(refused.clone()),
                Ok((base_offset, done)) => match done.try_recv() {
                    Err(TryRecvError::Empty) => {
                        waiting.push((*producer, *connection));
                        return true;
                    }
                    Ok(Ok(())) => Ok(*base_offset),
                    Ok(Err(Unacknowledged::NotLeader)) | Err(TryRecvError::Closed) => Err(Refused::NotLeader),
                    Ok(Err(error)) => Err(Refused::Retry(error.to_string())),
                },
            };
            let (producer, connection, base_sequence) = (*producer, *connection, *base_sequence);
            answers.push(Answer { producer, connection, base_sequence, outcome });
            false
        });
        for answer in answers {
            let producer = &mut self.producers[answer.producer];
            if self.is_chaos && self.random.chance(2) {
                producer.lost = Some(answer.connection);
            }
            // Answers after a lost one are lost, too. The producer waits for its timeout.
            if producer.lost == Some(answer.connection) {
                continue;
            }
            producer.last_answer = producer.last_answer.max(self.now + 30 + self.random.below(500));
            let at = producer.last_answer;
            self.at(at, Event::Answered(answer));
        }
    }

    pub(super) fn answered(&mut self, answer: Answer) {
        let Answer { producer: index, connection, base_sequence, outcome } = answer;
        let now = self.now;
        let producer = &mut self.producers[index];
        let sent = |batch: &Batch| {
            batch.base_sequence == base_sequence && batch.sent_at.is_some() && !batch.is_acknowledged
        };
        let Some(at) = producer.unacknowledged.iter().position(sent) else { return };
        if producer.connection != connection {
            return;
        }
        match outcome {
            Ok(base) => {
                producer.unacknowledged[at].is_acknowledged = true;
                producer.is_known = true;
                if producer.is_idempotent {
                    let batch = &producer.unacknowledged[at];
                    let partition = producer.partition;
                    for (offset, value) in (base.0..).zip(&batch.values) {
                        self.invariants.acknowledged.add(partition, offset, *value);
                    }
                }
                while producer.unacknowledged.front().is_some_and(|first| first.is_acknowledged) {
                    producer.unacknowledged.pop_front();
                }
            }
            Err(_) if !producer.is_idempotent => {
                producer.unacknowledged.remove(at);
                producer.disconnect(now + BACKOFF_US);
            }
            // An earlier batch was refused, too, or is still in flight.
            Err(Refused::Sequence(ProducerCheckError::OutOfOrderSequence { .. })) if at > 0 => {
                producer.unacknowledged[at].sent_at = None;
            }
            Err(Refused::Sequence(error)) => {
                panic!(
                    "a producer can't go on: {error}, of partition {}, for {producer:?}",
                    producer.partition
                )
            }
            Err(Refused::NotLeader) => producer.disconnect(now + BACKOFF_US),
            Err(Refused::Retry(_)) => {
                producer.unacknowledged[at].sent_at = None;
                producer.waits_until = now + BACKOFF_US;
            }
        }
    }
}
