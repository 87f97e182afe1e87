//! The registry of one node. It owns the state, and brings it up to date when a request needs that.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use crate::api::rights::Rights;
use crate::api::{Answer, Request, Route};
use crate::change::register::{self, Verdict};
use crate::change::{Change, settings};
use crate::error::RegistryError;
use crate::json::{Level, NewSchema};
use crate::log::{Log, LogEnd, LogError};
use crate::record::Record;
use crate::state::{State, Version};

/// The time for a request, which covers the election of a leader. Clients wait for 30 s or longer.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(20);
/// A schema that this node knows by its id is served after this time, even if the log does not answer.
const KNOWN_ID_TIME_MAX: Duration = Duration::from_secs(2);
/// An import that reuses an id is answered after this time, when plugins on other nodes no longer trust the old schema.
const REUSE_WAIT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The time in which the records of another broker usually get their acknowledgement.
const CONFLICT_PAUSE: Duration = Duration::from_millis(2);
/// The requests that parse schemas at the same time.
const PARSERS_MAX: usize = 2;

type Decide<T> = Arc<dyn Fn(&State) -> Result<Change<T>, RegistryError> + Send + Sync>;

/// A state, and the end of the records that it is made from.
#[derive(Clone, Default)]
struct Snapshot {
    state: Arc<State>,
    end: LogEnd,
}

impl Snapshot {
    /// Returns a number that changes with the log, and is the same on all nodes. Workers confirm their schemas with it.
    fn revision(&self) -> Answer {
        let revision = (self.end.log_id as u64).wrapping_add(self.end.offset.cast_unsigned());
        Answer::json(serde_json::json!({ "revision": revision }))
    }
}

pub struct Registry {
    log: Box<dyn Log>,
    snapshot: Mutex<Snapshot>,
    /// Counts the reads of the log that have begun.
    reads: AtomicU64,
    /// Held while the log is read. Has the number of the last read that succeeded.
    reader: tokio::sync::Mutex<u64>,
    /// Held during a change, so that the requests of one node don't conflict with each other.
    writer: tokio::sync::Mutex<()>,
    parsers: Arc<Semaphore>,
}

impl Registry {
    pub fn new(log: impl Log + 'static) -> Self {
        Self {
            log: Box::new(log),
            snapshot: Mutex::default(),
            reads: AtomicU64::new(0),
            reader: tokio::sync::Mutex::default(),
            writer: tokio::sync::Mutex::default(),
            parsers: Arc::new(Semaphore::new(PARSERS_MAX)),
        }
    }

    /// Returns the state as this node has last read it. It is empty before the first request. An id never gets another
    /// schema, so one that is found here is right.
    pub fn state(&self) -> Arc<State> {
        Arc::clone(&self.snapshot.lock().state)
    }

    /// Returns a state with every change that any broker has acknowledged.
    pub fn current(&self) -> BoxFuture<'_, Result<Arc<State>, RegistryError>> {
        Box::pin(async { Ok(self.catch_up(Instant::now() + REQUEST_TIME_MAX).await?.state) })
    }

    /// Returns what registering a schema would do. `level` replaces that of the subject.
    pub fn check(
        &self,
        subject: &str,
        new: NewSchema,
        level: Option<Level>,
    ) -> BoxFuture<'_, Result<Verdict, RegistryError>> {
        let subject = subject.to_owned();
        self.run(Arc::new(move |state| register::check(state, &subject, &new, level).map(Change::none)))
    }

    /// Returns the live version that has the schema, which is new if there was none.
    pub fn register(&self, subject: &str, new: NewSchema) -> BoxFuture<'_, Result<Version, RegistryError>> {
        let subject = subject.to_owned();
        self.run(Arc::new(move |state| register::register(state, &subject, &new, false)))
    }

    pub fn set_level(&self, subject: &str, level: Level) -> BoxFuture<'_, Result<(), RegistryError>> {
        let subject = subject.to_owned();
        self.run(Arc::new(move |state| settings::set_level(state, &subject, level)))
    }

    /// Answers a request of the HTTP API.
    pub fn answer(&self, request: Request, rights: Arc<dyn Rights>) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            let route = match Route::of(request) {
                Ok(route) => route,
                Err(error) => return error.into(),
            };
            if route.asks_for_revision() {
                let current = self.catch_up(Instant::now() + REQUEST_TIME_MAX).await;
                return current.map_or_else(Answer::from, |current| current.revision());
            }
            let (is_known, parses) = (route.names_known_id(&self.state()), route.parses());
            let decide: Decide<Answer> = Arc::new(move |state| route.decide(state, &*rights));
            let answered = async {
                if is_known {
                    // Consumers keep working while the topic has no leader.
                    drop(self.catch_up(Instant::now() + KNOWN_ID_TIME_MAX).await);
                    return Ok(self.decide(self.state(), &decide, parses).await?.answer);
                }
                self.run_until(Instant::now() + REQUEST_TIME_MAX, &decide, parses).await
            };
            answered.await.unwrap_or_else(Answer::from)
        })
    }

    fn run<T: Send + Sync + 'static>(&self, decide: Decide<T>) -> BoxFuture<'_, Result<T, RegistryError>> {
        Box::pin(async move { self.run_until(Instant::now() + REQUEST_TIME_MAX, &decide, true).await })
    }

    /// Decides on the current state, and appends the records. Starts over if another change came first.
    async fn run_until<T: Send + Sync + 'static>(
        &self,
        deadline: Instant,
        decide: &Decide<T>,
        parses: bool,
    ) -> Result<T, RegistryError> {
        let Snapshot { state, mut end } = self.catch_up(deadline).await?;
        let mut change = self.decide(state, decide, parses).await?;
        if change.records.is_empty() {
            return Ok(change.answer);
        }
        let busy = |_| RegistryError::Store("too many other changes are waiting".to_owned());
        let writer = timeout_at(deadline, self.writer.lock()).await.map_err(busy)?;
        loop {
            let current = self.catch_up(deadline).await?;
            let reuses = current.state.reuses;
            if current.end != end {
                (end, change) = (current.end, self.decide(current.state, decide, parses).await?);
            }
            if change.records.is_empty() {
                return Ok(change.answer);
            }
            if self.append(end.offset, &change.records, deadline).await? {
                // The records are stored. If this fails, only `state` lacks them until the next request.
                let after = self.catch_up(deadline).await;
                drop(writer);
                if !after.is_ok_and(|after| after.state.reuses == reuses) {
                    sleep(REUSE_WAIT).await;
                }
                return Ok(change.answer);
            }
            if Instant::now() >= deadline {
                return Err(RegistryError::Store(LogError::OtherEnd.to_string()));
            }
            sleep(CONFLICT_PAUSE).await;
        }
    }

    async fn decide<T: Send + 'static>(
        &self,
        state: Arc<State>,
        decide: &Decide<T>,
        parses: bool,
    ) -> Result<Change<T>, RegistryError> {
        let permit = match parses {
            true => Arc::clone(&self.parsers).acquire_owned().await.ok(),
            false => None,
        };
        let decide = Arc::clone(decide);
        blocking(move || {
            let _permit = permit;
            decide(&state)
        })
        .await?
    }

    /// Returns false if other records have the offset. Sending the records again is safe: only one copy can get it.
    async fn append(&self, at: i64, records: &[Record], deadline: Instant) -> Result<bool, RegistryError> {
        let mut may_be_written = false;
        loop {
            let outcome = match self.log.append(at, records).await {
                Ok(()) => Ok(true),
                Err(LogError::OtherEnd) if may_be_written => self.has_records(at, records).await,
                Err(LogError::OtherEnd) => Ok(false),
                Err(error) => Err(error),
            };
            match outcome {
                Ok(is_written) => return Ok(is_written),
                Err(LogError::Unavailable(why)) if Instant::now() >= deadline => {
                    return Err(RegistryError::Timeout(why));
                }
                Err(LogError::Unavailable(_)) => may_be_written = true,
                Err(error @ LogError::TooLarge) => return Err(RegistryError::TooLarge(error.to_string())),
                Err(error) => return Err(RegistryError::Store(error.to_string())),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn has_records(&self, at: i64, records: &[Record]) -> Result<bool, LogError> {
        if self.log.end().await?.offset <= at {
            return Err(LogError::Unavailable("its replicas don't acknowledge the change".to_owned()));
        }
        let (found, _) = self.log.read(at).await?;
        let found = found.iter().map(|(offset, record)| (*offset, record));
        Ok(found.take(records.len()).eq((at..).zip(records)))
    }

    /// Reads the log up to its present end. Concurrent requests share a read that began after they arrived.
    async fn catch_up(&self, deadline: Instant) -> Result<Snapshot, RegistryError> {
        let arrived = self.reads.load(Ordering::SeqCst);
        let mut why = "its leader does not answer".to_owned();
        let caught_up = async {
            let mut last_read = self.reader.lock().await;
            while *last_read <= arrived {
                let read = self.reads.fetch_add(1, Ordering::SeqCst) + 1;
                match self.read_to_end().await {
                    Ok(()) => *last_read = read,
                    Err(LogError::Unavailable(cause)) => {
                        why = cause;
                        sleep(RETRY_PAUSE).await;
                    }
                    Err(error) => return Err(RegistryError::Store(error.to_string())),
                }
            }
            Ok(self.snapshot.lock().clone())
        };
        let caught_up = timeout_at(deadline, caught_up).await;
        caught_up.unwrap_or_else(|_| Err(RegistryError::Store(why)))
    }

    async fn read_to_end(&self) -> Result<(), LogError> {
        let (end, Snapshot { mut state, end: known }) = (self.log.end().await?, self.snapshot.lock().clone());
        if end == known {
            return Ok(());
        }
        let changes = state.changes;
        let mut is_whole = end.log_id != known.log_id || end.offset < known.offset || known.offset == 0;
        let mut offset = if is_whole { 0 } else { known.offset };
        if is_whole {
            state = Arc::default();
        }
        while offset < end.offset {
            let (records, next) = self.log.read(offset).await?;
            if !is_whole && records.len() as i64 != next - offset {
                // Compaction has been here, and may have removed a tombstone that this node has not seen.
                (state, offset, is_whole) = (Arc::default(), 0, true);
                continue;
            }
            let applied = blocking(move || with_records(state, &records)).await;
            (state, offset) = (applied.map_err(|error| LogError::Refused(error.to_string()))?, next);
        }
        Arc::make_mut(&mut state).changes = changes + 1;
        *self.snapshot.lock() = Snapshot { state, end: LogEnd { offset, ..end } };
        Ok(())
    }
}

fn with_records(mut state: Arc<State>, records: &[(i64, Record)]) -> Arc<State> {
    let changed = Arc::make_mut(&mut state);
    let apply = |(offset, record): &(i64, Record)| {
        changed.apply(&record.key, record.value.as_deref()).err().map(|error| (*offset, error))
    };
    let mut skipped = records.iter().filter_map(apply);
    if let Some((offset, error)) = skipped.next() {
        let count = 1 + skipped.count();
        tracing::warn!(target: "millstream::registry", count, offset, %error, "skipping records of _schemas");
    }
    state
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, RegistryError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| RegistryError::Store(error.to_string()))
}
