//! The transactions of producers. Their coordinator never fails, and has one transaction of each producer. Its messages
//! arrive late, and some of them twice.

use tokio::sync::oneshot::error::TryRecvError;

use super::invariants::Value;
use super::producer::Request;
use super::world::{Event, World, note};
use crate::ids::{Producer, ProducerEpoch, ProducerId, TransactionEnd};
use crate::log::testing::SeededRandom;
use crate::partition::{AppendError, Appended, EndTransactionError, ProduceDone, Verification};

/// Interval between checks whether a marker is committed.
const MARKER_INTERVAL_US: u64 = 20_000;
/// Time after which the coordinator writes a marker again.
const MARKER_TIMEOUT_US: u64 = 1_000_000;
/// Longest delay of a marker that arrives twice.
const REPEATED_US: u64 = 1_000_000;

#[derive(Debug)]
pub(super) struct Transactions {
    epoch: i16,
    /// True in version 2 of transactions: the end of each one raises the epoch.
    raises_epoch: bool,
    /// The records of the open transaction.
    open: Vec<Value>,
    ending: Option<Ending>,
}

/// A transaction that is decided, and whose marker is not known to be committed.
#[derive(Debug)]
struct Ending {
    end: TransactionEnd,
    /// The marker's acknowledgement, and the time until which the coordinator waits for it.
    written: Option<(ProduceDone, u64)>,
}

impl Transactions {
    pub(super) fn new(random: &mut SeededRandom) -> Self {
        Self { epoch: 0, raises_epoch: random.chance(60), open: Vec::new(), ending: None }
    }

    pub(super) fn epoch(&self) -> i16 {
        self.epoch
    }

    /// True if the producer may have several transactions in one epoch.
    pub(super) fn keep_epoch(&self) -> bool {
        !self.raises_epoch
    }

    pub(super) fn is_ending(&self) -> bool {
        self.ending.is_some()
    }

    pub(super) fn are_done(&self) -> bool {
        self.open.is_empty() && self.ending.is_none()
    }

    /// Adds records to the open transaction, or begins one with them.
    pub(super) fn add(&mut self, values: &[Value]) {
        self.open.extend(values);
    }
}

impl World {
    /// Lets the producer end its transaction. Some producers give up while batches are in flight.
    pub(super) fn decide(&mut self, index: usize) {
        let producer = &mut self.producers[index];
        let is_complete = producer.has_all_acknowledged();
        let percent = match (is_complete, self.is_chaos) {
            (true, true) => 20,
            (false, true) => 2,
            // After the faults, every transaction must end.
            (true, false) => 100,
            (false, false) => 0,
        };
        let Some(transactions) = &mut producer.transactions else { return };
        if transactions.open.is_empty() || !self.random.chance(percent) {
            return;
        }
        let is_commit = is_complete && self.random.chance(70);
        self.invariants.outcomes.decide(&transactions.open, is_commit);
        transactions.open.clear();
        // A batch that is still in flight must not belong to the next transaction.
        let raises_epoch = transactions.raises_epoch || !is_complete;
        transactions.epoch += i16::from(raises_epoch);
        let (id, epoch) = (ProducerId(index as i64), ProducerEpoch(transactions.epoch));
        let of = Producer { id, epoch };
        // Later attempts have higher numbers.
        let attempt = Some(self.now);
        let end = TransactionEnd { producer: of, is_commit, coordinator_epoch: 0, raises_epoch, attempt };
        transactions.ending = Some(Ending { end, written: None });
        if raises_epoch {
            producer.begin_epoch();
        }
        note!(self, "{end:?}");
        self.after(1_000, Event::WriteMarker(index));
        if raises_epoch && self.random.chance(30) {
            let delay = self.random.below(REPEATED_US);
            self.after(delay, Event::RepeatMarker(end));
        }
    }

    /// Writes the producer's marker, until one is committed.
    pub(super) fn write_marker(&mut self, index: usize) {
        let attempt = Some(self.now);
        let ending = self.ending(index);
        let end = TransactionEnd { attempt, ..ending.end };
        let written = ending.written.as_mut().map(|(done, until)| (done.try_recv(), *until));
        let is_committed = match written {
            Some((Ok(Ok(())), _)) => true,
            Some((Err(TryRecvError::Empty), until)) if until > self.now => false,
            _ => match self.send_marker(&end) {
                Ok(None) => true,
                Ok(Some(appended)) => {
                    let until = self.now + MARKER_TIMEOUT_US;
                    self.ending(index).written = Some((appended.done, until));
                    false
                }
                Err(EndTransactionError::Append(_)) => false,
                Err(error) => panic!("a transaction can't end: {error}, for {end:?}"),
            },
        };
        if !is_committed {
            return self.after(MARKER_INTERVAL_US, Event::WriteMarker(index));
        }
        note!(self, "the marker of producer {index} is committed");
        self.summary.transactions += 1;
        self.producers[index].transactions.as_mut().expect("it had one").ending = None;
    }

    fn ending(&mut self, index: usize) -> &mut Ending {
        let transactions = self.producers[index].transactions.as_mut();
        transactions.and_then(|transactions| transactions.ending.as_mut()).expect("it is decided")
    }

    /// Sends a marker to the broker that seems to lead the partition.
    pub(super) fn send_marker(
        &mut self,
        end: &TransactionEnd,
    ) -> Result<Option<Appended>, EndTransactionError> {
        let partition = self.producers[end.producer.id.0 as usize].partition;
        let leader = self.known_leader(partition).map(|(leader, _)| leader);
        let replica = leader.and_then(|leader| self.nodes[leader].replica(partition));
        let ended = replica.ok_or(AppendError::NotLeader)?.end_transaction(end);
        let is_written = ended.as_ref().map(Option::is_some);
        note!(self, "the marker of producer {} to {leader:?}: {is_written:?}", end.producer);
        if let Some(leader) = leader {
            self.wake(leader);
        }
        ended
    }

    /// A broker asks the coordinator whether the producer's transaction is open.
    pub(super) fn verify(&mut self, request: Request, verification: Verification) {
        let Producer { id, epoch } = verification.producer;
        let transactions = self.producers[id.0 as usize].transactions.as_ref().expect("it has transactions");
        let is_open = !transactions.open.is_empty() && transactions.epoch == epoch.0;
        let slow = if self.is_chaos && self.random.chance(5) { 200_000 } else { 2_000 };
        let delay = 100 + self.random.below(slow);
        self.after(delay, Event::Verified(request, verification, is_open));
    }
}
