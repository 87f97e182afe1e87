//! The task that owns the coordinator state of one partition. It sends events to the core and carries out the core's
//! commands.
//!
//! Owner: [`Slots`](super::Slots), which starts it with `load` and stops it with `unload`. Channels: one bounded
//! inbox. A full inbox blocks the connections that send to it, but no other partition. The number of waiting requests
//! is bounded by the number of connections: each has one such request in flight.

use std::collections::HashMap;
use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::held_replies::{Caller, HeldReplies};
use super::{AppendError, Command, Core, Event, LogChunk, LogRecord, Now, Token, TopicLog};
use crate::clock::SharedClock;
use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId, TopicName};
use crate::write_order::Confirm;

/// Capacity of an actor's inbox.
pub(super) const INBOX_MAX: usize = 1_024;

/// First and longest delay before a partition that can't be read is read again.
const READ_RETRY_FIRST: Duration = Duration::from_millis(50);
pub(crate) const READ_RETRY_MAX: Duration = Duration::from_secs(5);

/// A deadline that is handled this late shows that the process did not run, or that the machine was busy.
const STALL: Duration = Duration::from_millis(500);
/// The time after a stall in which requests are handled before deadlines. Heartbeats and commits that arrived during
/// the stall are still on their way from the sockets.
const STALL_GRACE: Duration = Duration::from_secs(1);

pub(super) enum Message<C: Core> {
    Request(C::Request, Caller<C::Reply>),
    TopicsDeleted(Arc<[(TopicName, TopicId)]>),
    /// Reads the core's state between two events.
    Read(Box<dyn FnOnce(&C) + Send>),
}

pub(super) struct Actor<C: Core> {
    pub(super) partition: PartitionIndex,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) core: C,
    pub(super) log: Arc<dyn TopicLog>,
    pub(super) clock: SharedClock,
    pub(super) inbox: mpsc::Receiver<Message<C>>,
    pub(super) settings: watch::Receiver<C::Settings>,
    pub(super) stop: CancellationToken,
    pub(super) answers: Answers<C::Reply>,
    pub(super) held: HeldReplies<C::Reply>,
}

/// The requests that wait for a reply, by token.
pub(super) struct Answers<Reply> {
    waiting: HashMap<Token, Caller<Reply>>,
    /// The number of waiting callers with [`Confirm::Queued`].
    early_count: usize,
    next_token: u64,
}

impl<Reply> Default for Answers<Reply> {
    fn default() -> Self {
        Self { waiting: HashMap::new(), early_count: 0, next_token: 0 }
    }
}

impl<Reply> Answers<Reply> {
    fn add(&mut self, caller: Caller<Reply>) -> Token {
        let number = self.next_token;
        self.next_token += 1;
        self.early_count += usize::from(caller.confirm == Confirm::Queued);
        self.waiting.insert(Token(number), caller);
        Token(number)
    }

    fn remove(&mut self, token: &Token) -> Caller<Reply> {
        let caller = self.waiting.remove(token).expect("the core answers each token once");
        self.early_count -= usize::from(caller.confirm == Confirm::Queued);
        caller
    }
}

type Loading = Option<BoxFuture<'static, LogChunk>>;
type Appending = Option<BoxFuture<'static, Result<(), AppendError>>>;

impl<C: Core> Actor<C> {
    pub(super) async fn run(mut self) {
        let mut loading: Loading = Some(self.read(Offset::ZERO));
        let mut appending: Appending = None;
        // The end of the grace time after a stall.
        let mut grace: Option<Instant> = None;
        let stop = self.stop.clone();
        loop {
            let deadline = self.core.next_deadline();
            let wait = deadline.map(|deadline| deadline.saturating_sub(self.clock.monotonic()));
            let wait = grace.map(|end| end.saturating_duration_since(Instant::now())).or(wait);
            let event = tokio::select! {
                biased;
                () = stop.cancelled() => break,
                error = self.held.until_failed() => {
                    // The core's state is ahead of the log for good. The partition's next leader loads it again.
                    tracing::warn!(partition = %self.partition, %error, "failed to append to the {} topic", C::TOPIC);
                    break;
                }
                result = run_if_some(&mut appending) => {
                    appending = None;
                    Event::Appended(result)
                }
                chunk = run_if_some(&mut loading) => self.loaded(chunk, &mut loading),
                // Before the tick, which may depend on the settings.
                Ok(()) = self.settings.changed() => {
                    Event::Settings(C::Settings::clone(&self.settings.borrow_and_update()))
                }
                () = sleep_if_some(wait) => {
                    let late = deadline.map(|deadline| self.clock.monotonic().saturating_sub(deadline));
                    if grace.take().is_none() && late > Some(STALL) {
                        grace = Some(Instant::now() + STALL_GRACE);
                        continue;
                    }
                    Event::Tick
                }
                message = self.inbox.recv() => match message {
                    Some(Message::Request(request, answer)) => {
                        Event::Request(self.answers.add(answer), request)
                    }
                    Some(Message::TopicsDeleted(topics)) => Event::TopicsDeleted(topics.to_vec()),
                    Some(Message::Read(read)) => {
                        read(&self.core);
                        continue;
                    }
                    None => break,
                },
            };
            self.step(event, &mut appending);
        }
        self.unload();
    }

    fn step(&mut self, event: Event<C::Request, C::Record, C::Settings>, appending: &mut Appending) {
        let now = self.now();
        for command in self.core.step(now, event) {
            match command {
                Command::Reply(token, reply) => self.reply(&token, reply),
                Command::Append(records) => {
                    *appending = Some(self.append(records.iter().map(C::encode).collect()));
                }
            }
        }
    }

    fn reply(&mut self, token: &Token, reply: C::Reply) {
        let caller = self.answers.remove(token);
        if caller.confirm == Confirm::Queued && self.log.has_total_order() {
            caller.send(reply);
        } else {
            self.held.send(caller, reply);
        }
    }

    /// Starts an append, and returns its result for the core. If a caller needs the records only to be queued, the core
    /// gets the result at once.
    fn append(&mut self, records: Vec<LogRecord>) -> BoxFuture<'static, Result<(), AppendError>> {
        if self.answers.early_count > 0
            && self.log.has_total_order()
            && let Some(committed) = self.log.try_queue(self.partition, self.leader_epoch, &records)
        {
            self.held.add_append(committed);
            return ready(Ok(())).boxed();
        }
        self.log.append(self.partition, self.leader_epoch, records)
    }

    /// Reads a chunk, and retries until that succeeds. No other broker coordinates the partition until another leader
    /// is elected, and clients retry while they get "loading" errors.
    fn read(&self, from: Offset) -> BoxFuture<'static, LogChunk> {
        let (log, partition) = (Arc::clone(&self.log), self.partition);
        async move {
            let mut wait = READ_RETRY_FIRST;
            loop {
                match log.read(partition, from).await {
                    Ok(chunk) => return chunk,
                    Err(error) => {
                        let error = &error as &dyn std::error::Error;
                        tracing::error!(%partition, error, "can't load {} yet", C::STATE);
                    }
                }
                tokio::time::sleep(wait).await;
                wait = (wait * 2).min(READ_RETRY_MAX);
            }
        }
        .boxed()
    }

    /// Converts a chunk into an event, and starts to read the next one.
    fn loaded(
        &mut self,
        chunk: LogChunk,
        loading: &mut Loading,
    ) -> Event<C::Request, C::Record, C::Settings> {
        *loading = None;
        let records: Vec<C::Record> = chunk.records.iter().filter_map(|record| self.decode(record)).collect();
        match chunk.next {
            Some(next) => {
                *loading = Some(self.read(next));
                Event::Replay(records)
            }
            None => {
                let now = self.now();
                let commands = self.core.step(now, Event::Replay(records));
                assert!(commands.is_empty(), "a replay returns no commands");
                Event::Loaded
            }
        }
    }

    /// Decodes a record. Skips one that can't be decoded, because it is damaged or of an unknown feature: the other
    /// records are still useful.
    fn decode(&self, record: &LogRecord) -> Option<C::Record> {
        match C::decode(record) {
            Ok(record) => record,
            Err(error) => {
                let error = &*error as &dyn std::error::Error;
                tracing::warn!(partition = %self.partition, error, "skipping record of the {} topic", C::TOPIC);
                None
            }
        }
    }

    /// Answers all waiting requests and all requests in the inbox.
    fn unload(mut self) {
        let mut appending = None;
        self.step(Event::Unload, &mut appending);
        self.inbox.close();
        while let Ok(message) = self.inbox.try_recv() {
            if let Message::Request(request, answer) = message {
                let token = self.answers.add(answer);
                self.step(Event::Request(token, request), &mut appending);
            }
        }
        assert!(self.answers.waiting.is_empty(), "an unloaded core has answered all requests");
    }

    fn now(&self) -> Now {
        Now { monotonic: self.clock.monotonic(), wall_ms: self.clock.wall_ms() }
    }
}

async fn run_if_some<T>(future: &mut Option<BoxFuture<'static, T>>) -> T {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}

async fn sleep_if_some(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => pending().await,
    }
}
