//! The pure core that coordinates the transactions of one partition of `__transaction_state`.

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod tests;

mod add_partitions;
mod appends;
mod end;
mod init_producer;
mod markers;
mod queries;

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use super::config::WAIT_TIME_MAX;
use super::record::TransactionRecord;
use super::reply::{Answer, Reply};
use super::request::{ProducerRequest, Request};
use super::transaction_metadata::TransactionMetadata;
use super::writes::Writes;
use super::{TransactionConfig, TransactionError, TransactionState, record_codec};
use crate::coordinator::{self, Core, LogRecord, Now, Phase, Timers, Token};
use crate::ids::{LeaderEpoch, Producer, TransactionalId};

pub(super) type Event = coordinator::Event<Request, TransactionRecord, ()>;
pub(super) type Command = coordinator::Command<Reply, TransactionRecord>;

/// The result of a request. `None`: it must wait until the markers of the previous transaction are written.
type Outcome = Result<Option<Answer>, TransactionError>;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum TimerKey {
    /// The transaction has been open for too long, or its id was idle for too long.
    Transaction(TransactionalId),
    /// Requests have waited for too long.
    Waiting(TransactionalId),
    /// The append in flight takes too long.
    Append,
}

/// The transactions of one partition.
pub(super) struct Shard {
    config: TransactionConfig,
    phase: Phase,
    transactions: HashMap<TransactionalId, Transaction>,
    timers: Timers<TimerKey>,
    writes: Writes,
    /// Transactions whose decision is on disk, and whose markers nobody writes yet.
    decided: Vec<TransactionalId>,
    /// The request that waits for decided transactions.
    marker_worker: Option<(Token, LeaderEpoch)>,
    /// The time of the current step.
    now: Now,
    /// The commands of the current step.
    commands: Vec<Command>,
}

/// A transactional id.
#[derive(Default)]
struct Transaction {
    /// The state from which the next request continues. `None` if the id has expired.
    latest: Option<TransactionMetadata>,
    /// The state on disk; `None` if there is none.
    stored: Option<TransactionMetadata>,
    /// Requests that wait until the markers are written, in the order in which they came.
    waiting: VecDeque<Asked>,
}

/// A request without an answer yet.
struct Asked {
    token: Token,
    request: ProducerRequest,
    /// The end of the time that it may wait for markers.
    deadline: Duration,
}

impl Core for Shard {
    type Request = Request;
    type Reply = Reply;
    type Record = TransactionRecord;
    type Settings = ();

    const STATE: &'static str = "transactions";
    const TOPIC: &'static str = "transactions";

    fn step(&mut self, now: Now, event: Event) -> Vec<Command> {
        self.now = now;
        match event {
            Event::Request(token, request) => self.request(token, request),
            Event::Replay(records) => self.replay(records),
            Event::Loaded => self.loaded(),
            Event::Appended(result) => self.appended(result),
            Event::Tick => self.tick(),
            // The marker writer skips deleted partitions.
            Event::TopicsDeleted(_) | Event::Settings(()) => {}
            Event::Unload => self.unload(),
        }
        self.append_next();
        self.hand_out_decided();
        std::mem::take(&mut self.commands)
    }

    fn next_deadline(&self) -> Option<Duration> {
        self.timers.next_deadline()
    }

    fn encode(record: &TransactionRecord) -> LogRecord {
        record_codec::encode(record)
    }

    fn decode(
        record: &LogRecord,
    ) -> Result<Option<TransactionRecord>, Box<dyn std::error::Error + Send + Sync>> {
        Ok(record_codec::decode(record)?)
    }
}

impl Shard {
    /// Creates a shard that is not loaded yet.
    pub(super) fn new(config: TransactionConfig) -> Self {
        Self {
            config,
            phase: Phase::Loading,
            transactions: HashMap::new(),
            timers: Timers::default(),
            writes: Writes::default(),
            decided: Vec::new(),
            marker_worker: None,
            now: Now::default(),
            commands: Vec::new(),
        }
    }

    pub(super) fn has_written_commits(&self) -> bool {
        let is_committing = |transaction: &Transaction| {
            transaction.latest.as_ref().is_some_and(|latest| latest.state == TransactionState::PrepareCommit)
                || transaction.waiting.iter().any(|asked| matches!(asked.request, ProducerRequest::End(..)))
        };
        self.phase == Phase::Active && !self.transactions.values().any(is_committing)
    }

    fn request(&mut self, token: Token, request: Request) {
        match (self.phase, request) {
            (Phase::Unloaded, _) => self.reply(token, Err(TransactionError::NotCoordinator)),
            (_, Request::NextDecided(leader_epoch)) => {
                let previous = self.marker_worker.replace((token, leader_epoch));
                assert!(previous.is_none(), "a partition has one worker for its markers");
            }
            (Phase::Loading, _) => self.reply(token, Err(TransactionError::CoordinatorLoadInProgress)),
            (Phase::Active, Request::Producer(request)) => {
                let deadline = self.now.monotonic.saturating_add(WAIT_TIME_MAX);
                self.serve(Asked { token, request, deadline });
            }
            (Phase::Active, Request::Describe(id)) => self.reply(token, self.describe(&id)),
            (Phase::Active, Request::List(request)) => self.reply(token, self.list(&request)),
            (Phase::Active, Request::MarkersWritten(id)) => {
                self.markers_written(&id);
                self.reply(token, Ok(Answer::Done));
            }
        }
    }

    /// Handles a request that has just come, or that has waited for markers.
    fn serve(&mut self, asked: Asked) {
        let outcome = match &asked.request {
            _ if self.writes.are_full() => Err(TransactionError::CoordinatorNotAvailable),
            ProducerRequest::InitProducer(request, new_id) => self.init_producer(request, *new_id),
            ProducerRequest::AddPartitions(request) => self.add_partitions(request),
            ProducerRequest::VerifyPartitions(request) => self.verify_partitions(request),
            ProducerRequest::End(request, new_id) => self.end(request, *new_id),
        };
        match outcome.transpose() {
            Some(reply) => self.reply_when_stored(asked.request.transactional_id(), asked.token, reply),
            None => self.wait_for_markers(asked),
        }
    }

    fn reply(&mut self, token: Token, reply: Reply) {
        self.commands.push(Command::Reply(token, reply));
    }

    fn latest(&self, id: &TransactionalId) -> Option<&TransactionMetadata> {
        self.transactions.get(id)?.latest.as_ref()
    }

    /// Returns the latest state of an id whose current producer this is.
    fn latest_of(
        &self,
        id: &TransactionalId,
        producer: Producer,
    ) -> Result<&TransactionMetadata, TransactionError> {
        let latest = self.latest(id).ok_or(TransactionError::InvalidProducerIdMapping)?;
        latest.check(producer)?;
        Ok(latest)
    }

    fn set_timer(&mut self, key: TimerKey, after: Option<Duration>) {
        match after {
            Some(after) => self.timers.set(key, self.now.monotonic.saturating_add(after)),
            None => self.timers.cancel(&key),
        }
    }

    fn replay(&mut self, records: Vec<TransactionRecord>) {
        assert_eq!(self.phase, Phase::Loading, "records are replayed before the shard is loaded");
        for TransactionRecord { transactional_id, value } in records {
            if value.is_some() {
                let transaction =
                    Transaction { latest: value.clone(), stored: value, waiting: VecDeque::new() };
                self.transactions.insert(transactional_id, transaction);
            } else {
                self.transactions.remove(&transactional_id);
            }
        }
    }

    fn loaded(&mut self) {
        assert_eq!(self.phase, Phase::Loading, "a shard is loaded once");
        self.phase = Phase::Active;
        for (id, transaction) in &self.transactions {
            let latest = transaction.latest.as_ref().expect("a replayed id has a state");
            match latest.time_left(&self.config, self.now.wall_ms) {
                Some(left) => {
                    let deadline = self.now.monotonic.saturating_add(left);
                    self.timers.set(TimerKey::Transaction(id.clone()), deadline);
                }
                None => self.decided.push(id.clone()),
            }
        }
    }

    fn tick(&mut self) {
        while let Some(key) = self.timers.pop_due(self.now.monotonic) {
            match key {
                TimerKey::Transaction(id) => self.time_has_passed(&id),
                TimerKey::Waiting(id) => self.refuse_late(&id),
                TimerKey::Append => self.append_is_late(),
            }
        }
    }

    fn time_has_passed(&mut self, id: &TransactionalId) {
        let latest = self.latest(id).expect("an id without a state has no timer");
        match latest.state {
            TransactionState::Ongoing => {
                tracing::info!(%id, producer = %latest.producer, "aborting a transaction that is open for too long");
                let aborted = latest.given_up(self.now.wall_ms);
                self.write(id, Some(aborted));
            }
            // The end of the transaction could not be written. To write its markers again changes nothing.
            state if state.is_decided() => self.decided.push(id.clone()),
            _ => {
                tracing::debug!(%id, "deleting a transactional id that has expired");
                self.write(id, None);
            }
        }
    }

    /// Refuses all requests without an answer.
    fn unload(&mut self) {
        self.phase = Phase::Unloaded;
        let pending = self.writes.drain().into_iter().filter_map(|write| Some(write.answer?.0));
        let waiting = self.transactions.drain().flat_map(|(_, transaction)| transaction.waiting);
        let worker = self.marker_worker.take().map(|(token, _)| token);
        let tokens: Vec<Token> = pending.chain(waiting.map(|asked| asked.token)).chain(worker).collect();
        tokens.into_iter().for_each(|token| self.reply(token, Err(TransactionError::NotCoordinator)));
        self.decided.clear();
        self.timers = Timers::default();
    }
}
