//! The task of one group member of a stage: the loop between its port and its worker.
//!
//! | in flight | at most | why |
//! | --- | --- | --- |
//! | poll | 1 | |
//! | jobs and units in the worker's queues | 2 and 1 | the next is fetched while one is mapped |
//! | commit | 1 | offsets are committed in order |

pub(super) mod checked_poll;
pub(super) mod event_time;
pub(super) mod grown_input;
mod open_states;
pub(super) mod stepped;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, StreamExt as _};
use millstream_port::{
    AnyFactory, AnyPort, Commit, Polled, PortError, SeekTo, TopicInfo, TopicPartition, on_beat,
};
use tokio_util::sync::CancellationToken;

use self::checked_poll::checked_poll;
use self::open_states::{Opened, check_partitions, open_states, partition_numbers};
use super::output::topic::OutputTopic;
use super::status::{StageFailure, StageShared, StageState};
use super::worker::processor::Halt;
use super::worker::unit::Unit;
use super::worker::{Job, Topology, Worker};
use crate::state::{OwnStates, SentChanges};

/// The interval at which a task without records checks its topics.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// The age at which the topology is read again. A change of a topic's partitions or limits, and its deletion, are
/// noticed this late.
const TOPOLOGY_AGE_MAX: Duration = Duration::from_secs(10);
const REOPEN_BACKOFF_MIN: Duration = Duration::from_millis(100);
const REOPEN_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// How long a stage that is told to stop waits for the batch in flight and its commit.
const STOP_WAIT_MAX: Duration = Duration::from_secs(5);

type Pending<'a, T> = Option<BoxFuture<'a, T>>;

/// The reason why a session with a port ended.
pub(super) enum Ended {
    Stopped,
    Failed(Box<StageFailure>),
    /// The session may succeed with another port.
    Lost(PortError),
}

impl Ended {
    pub(super) fn failed(kind: &'static str, reason: &dyn std::fmt::Display) -> Self {
        Self::Failed(Box::new(StageFailure::without_batch(kind, reason)))
    }
}

/// Runs one task of a stage until it is stopped or fails. `stop` is cancelled for the other tasks of the stage as
/// well, if this one fails.
pub(crate) async fn run_stage(
    shared: Arc<StageShared>,
    factory: AnyFactory,
    task: u32,
    stop: CancellationToken,
) {
    stop.run_until_cancelled(shared.until_loaded()).await;
    let factory = shared.ordered_ports(factory);
    let mut backoff = REOPEN_BACKOFF_MIN;
    let mut owned = Vec::new();
    loop {
        let started = shared.clock.monotonic();
        let ended = tokio::select! {
            biased;
            () = stop.cancelled() => Ended::Stopped,
            opened = factory.open(shared.port_request(task)) => match opened {
                Ok(port) => with_port(&shared, port, task, &mut owned, &stop).await,
                Err(error) => ended_by(error),
            },
        };
        // After a session that worked for a while, the wait is short again.
        if shared.clock.monotonic().saturating_sub(started) > REOPEN_BACKOFF_MAX {
            backoff = REOPEN_BACKOFF_MIN;
        }
        match ended {
            Ended::Stopped => return shared.set_state(StageState::Stopped),
            Ended::Failed(failure) => {
                failure.log(&shared.spec);
                shared.set_state(StageState::Failed(*failure));
                return stop.cancel();
            }
            Ended::Lost(error) => {
                shared.metrics.count_error("port");
                shared.set_state(StageState::Waiting { reason: error.to_string() });
                tokio::select! {
                    biased;
                    () = stop.cancelled() => return shared.set_state(StageState::Stopped),
                    () = tokio::time::sleep(backoff) => backoff = (backoff * 2).min(REOPEN_BACKOFF_MAX),
                }
            }
        }
    }
}

fn ended_by(error: PortError) -> Ended {
    match error {
        PortError::Fatal(_) => Ended::failed("port", &error),
        PortError::Fenced(_) | PortError::Undecided(_) | PortError::Unavailable(_) => Ended::Lost(error),
    }
}

async fn with_port(
    shared: &Arc<StageShared>,
    port: AnyPort,
    task: u32,
    owned: &mut Vec<TopicPartition>,
    stop: &CancellationToken,
) -> Ended {
    let states = shared.states.as_deref().map(OwnStates::new);
    let ended = match Worker::start(Arc::clone(shared), task) {
        Ok(mut worker) => {
            let ended = Session::run(shared, (&port, states.as_ref()), &mut worker, owned, stop).await;
            let has_stopped = worker.stop().await;
            if let Some(states) = &states {
                states.close(states.partitions()).await;
            }
            if has_stopped { ended } else { Ended::failed("worker", &"the worker thread panicked") }
        }
        Err(error) => Ended::failed("worker", &error),
    };
    let _ = tokio::time::timeout(STOP_WAIT_MAX, port.close()).await;
    ended
}

async fn topology(shared: &StageShared, port: &AnyPort) -> Result<Topology, PortError> {
    let spec = &shared.spec;
    let dead_letters = spec.on_error.dead_letter();
    let names: Vec<_> = spec.from.iter().chain(&spec.to).chain(dead_letters).map(Arc::clone).collect();
    let described = port.describe_topics(&names).await?;
    let mut topology = Topology::default();
    for (at, (name, info)) in names.into_iter().zip(described).enumerate() {
        let info = TopicInfo::require(&name, info).map_err(PortError::Unavailable)?;
        let TopicInfo { partitions, rules } = info;
        if at < spec.from.len() {
            topology.sources.insert(name, partitions);
        } else {
            topology.outputs.push(OutputTopic { name, partitions, rules });
        }
    }
    Ok(topology)
}

/// The state of one port and its worker.
struct Session<'a> {
    shared: &'a StageShared,
    port: &'a AnyPort,
    states: Option<&'a OwnStates<'a>>,
    worker: &'a mut Worker,
    topology: Arc<Topology>,
    topology_read: Duration,
    poll: Pending<'a, Result<Polled, PortError>>,
    commit: Pending<'a, Result<(), PortError>>,
    /// The unit that is being committed.
    committing: Option<Unit>,
    /// A job that was fetched while the worker's queue was full.
    job: Option<Job>,
    jobs_in_flight: usize,
    /// The partitions whose lag this task reports. Outlives the session: while a lost port can't be opened again, the
    /// last known lag is reported.
    owned: &'a mut Vec<TopicPartition>,
    /// Partitions that are being revoked: the next poll waits until the batches that the worker has begun are committed.
    revoked: Vec<TopicPartition>,
    /// The state of assigned partitions, which is being opened. Nothing is read from a partition until then.
    opening: Option<BoxStream<'a, Result<Opened, PortError>>>,
    /// The state of revoked partitions, which is being closed.
    closing: Pending<'a, ()>,
}

enum Event {
    Stop,
    Committed(Result<(), PortError>),
    Unit(Option<Unit>),
    JobTaken,
    Polled(Result<Polled, PortError>),
    /// The state of some assigned partitions is open.
    Opened(Result<Opened, PortError>),
    /// The state of the revoked partitions is closed.
    Closed,
}

impl<'a> Session<'a> {
    async fn run(
        shared: &'a StageShared,
        (port, states): (&'a AnyPort, Option<&'a OwnStates<'a>>),
        worker: &'a mut Worker,
        owned: &'a mut Vec<TopicPartition>,
        stop: &CancellationToken,
    ) -> Ended {
        let topology = tokio::select! {
            biased;
            () = stop.cancelled() => return Ended::Stopped,
            topology = topology(shared, port) => topology,
        };
        let topology = match topology {
            Ok(topology) => Arc::new(topology),
            Err(error) => return ended_by(error),
        };
        shared.set_state(StageState::Running);
        // Other members may have these partitions now.
        shared.metrics.forget_lags(owned);
        owned.clear();
        let mut session = Self {
            shared,
            port,
            states,
            worker,
            topology,
            topology_read: shared.clock.monotonic(),
            poll: None,
            commit: None,
            committing: None,
            job: None,
            jobs_in_flight: 0,
            owned,
            revoked: Vec::new(),
            opening: None,
            closing: None,
        };
        loop {
            session.start_poll();
            let handled = match session.next(stop).await {
                Event::Stop => {
                    let overdue = async {
                        let running = shared.deployments.current();
                        shared.until_calls_overdue(&running.plugins).await;
                        tokio::time::sleep(STOP_WAIT_MAX).await;
                    };
                    tokio::select! {
                        biased;
                        drained = session.drain() => drained.and(Err(Ended::Stopped)),
                        () = overdue => Err(Ended::Stopped),
                    }
                }
                event => session.handle(event).await,
            };
            if let Err(ended) = handled {
                return ended;
            }
        }
    }

    fn start_poll(&mut self) {
        let is_released = !self.revoked.is_empty() && self.jobs_in_flight == 0 && self.job.is_none();
        if is_released && self.closing.is_none() {
            match self.states {
                Some(states) => {
                    self.opening = None;
                    self.worker.owned.set([]);
                    self.closing = Some(Box::pin(states.close(partition_numbers(&self.revoked))));
                }
                None => self.release(),
            }
        }
        if self.poll.is_none() && self.job.is_none() && self.revoked.is_empty() {
            self.poll = Some(Box::pin(checked_poll(self.shared, self.port, on_beat(POLL_WAIT))));
        }
    }

    /// Forgets the revoked partitions. The next poll gives them up.
    fn release(&mut self) {
        let revoked = std::mem::take(&mut self.revoked);
        self.worker.owned.revoked.lock().clear();
        // The worker has reported their lag until now.
        self.shared.metrics.forget_lags(&revoked);
        self.owned.retain(|partition| !revoked.contains(partition));
    }

    /// Returns the next event. A stop comes first, then events that complete work, then those that bring more.
    async fn next(&mut self, stop: &CancellationToken) -> Event {
        let idle = self.commit.is_none();
        tokio::select! {
            biased;
            () = stop.cancelled() => Event::Stop,
            result = finished(&mut self.commit) => Event::Committed(result),
            unit = self.worker.units.recv(), if idle => Event::Unit(unit),
            permit = self.worker.jobs.reserve(), if self.job.is_some() => {
                if let (Ok(permit), Some(job)) = (permit, self.job.take()) {
                    permit.send(job);
                }
                Event::JobTaken
            }
            opened = next_of(&mut self.opening) => Event::Opened(opened),
            () = finished(&mut self.closing) => Event::Closed,
            polled = finished(&mut self.poll) => Event::Polled(polled),
            revoked = self.port.poll_revoked(), if self.job.is_some() && self.revoked.is_empty() => {
                Event::Polled(Ok(Polled { revoked, ..Polled::default() }))
            }
        }
    }

    /// Commits the batches that the worker has finished, including the current one, so that no work is repeated after a
    /// clean stop. Jobs that are still queued are left to the next owner of the partitions.
    async fn drain(&mut self) -> Result<(), Ended> {
        (self.poll, self.job, self.opening) = (None, None, None);
        self.worker.finish();
        let never = CancellationToken::new();
        loop {
            match self.next(&never).await {
                Event::Unit(None) => return Ok(()),
                event => self.handle(event).await?,
            }
        }
    }

    async fn handle(&mut self, event: Event) -> Result<(), Ended> {
        match event {
            Event::Stop => return Err(Ended::Stopped),
            Event::Committed(result) => {
                result.map_err(ended_by)?;
                let unit = self.committing.take().expect("a commit has a unit");
                self.committed(unit)?;
            }
            Event::Unit(Some(unit)) => self.start_commit(unit)?,
            Event::Unit(None) => return Err(Ended::failed("worker", &"the worker thread ended")),
            Event::JobTaken => {}
            Event::Polled(polled) => self.polled(polled.map_err(ended_by)?).await?,
            Event::Opened(opened) => self.opened(&opened.map_err(ended_by)?),
            Event::Closed => self.release(),
        }
        Ok(())
    }

    fn start_commit(&mut self, mut unit: Unit) -> Result<(), Ended> {
        let commit = std::mem::take(&mut unit.commit);
        let Commit { outputs, offsets, .. } = &commit;
        if outputs.is_empty() && offsets.is_empty() {
            return self.committed(unit);
        }
        self.commit = Some(self.port.commit(commit));
        self.committing = Some(unit);
        Ok(())
    }

    fn committed(&mut self, unit: Unit) -> Result<(), Ended> {
        self.jobs_in_flight = self.jobs_in_flight.saturating_sub(unit.jobs);
        self.shared.count_commit(&unit.counts);
        unit.changes.iter().for_each(SentChanges::confirm);
        match unit.ending {
            Some(Halt::Failed(failure)) => Err(Ended::Failed(failure)),
            // Other stages may release capacity.
            Some(Halt::NoRoom(reason)) => Err(Ended::Lost(PortError::Unavailable(reason))),
            Some(Halt::Asked) | None => Ok(()),
        }
    }

    async fn polled(&mut self, polled: Polled) -> Result<(), Ended> {
        let Polled { revoked, assigned, mut fetched } = polled;
        self.worker.owned.revoked.lock().extend_from_slice(&revoked);
        if !revoked.is_empty() && !self.shared.spec.keys.commit_interval.is_zero() {
            // This ends its commit interval.
            self.wake_worker();
        }
        self.revoked.extend(revoked);
        let mut notes = Vec::new();
        if !assigned.is_empty() {
            notes = self.shared.committed_notes(&assigned).await.map_err(ended_by)?;
            self.owned.extend_from_slice(&assigned);
            self.shared.metrics.assign_lags(&assigned);
            self.shared.environment.unanswered.note_takeover(self.shared.clock.wall_ms());
            let names: Vec<String> = assigned
                .iter()
                .map(|TopicPartition { topic, partition }| format!("{topic}-{partition}"))
                .collect();
            tracing::debug!(
                stage = self.shared.spec.name,
                partitions = names.join(","),
                "partitions assigned"
            );
        }
        // This is checked even without records: a deleted topic brings none, and the stage must not seem to run.
        let now = self.shared.clock.monotonic();
        if !assigned.is_empty() || now.saturating_sub(self.topology_read) > TOPOLOGY_AGE_MAX {
            let read = topology(self.shared, self.port).await.map_err(ended_by)?;
            self.topology_read = now;
            if read != *self.topology {
                self.topology = Arc::new(read);
            }
        }
        if let Some(states) = self.states
            && !assigned.is_empty()
        {
            check_partitions(&self.shared.spec, states.of_stage, &self.topology, &assigned)?;
            assigned.iter().for_each(|partition| self.port.seek(partition, SeekTo::Paused));
            // The partitions are read again from their committed offsets.
            fetched.clear();
            self.opening = Some(open_states(self.shared, states, self.port, assigned));
        }
        if fetched.is_empty() && notes.is_empty() {
            return Ok(());
        }
        self.job = Some(Job { fetched, topology: Arc::clone(&self.topology), notes });
        self.jobs_in_flight += 1;
        Ok(())
    }

    /// Begins to read partitions whose state is open.
    fn opened(&mut self, opened: &Opened) {
        for (partition, offset) in opened {
            self.port.seek(partition, offset.map_or(SeekTo::Beginning, SeekTo::Offset));
        }
        self.worker.owned.set(self.states.iter().flat_map(|states| states.partitions()));
        // Timers may be due although there are no records. A busy worker checks its timers after its queued jobs.
        self.wake_worker();
    }

    /// Sends an empty job, unless the worker's queue is full.
    fn wake_worker(&mut self) {
        let job = Job { fetched: Vec::new(), topology: Arc::clone(&self.topology), notes: Vec::new() };
        if self.worker.jobs.try_send(job).is_ok() {
            self.jobs_in_flight += 1;
        }
    }
}

/// Waits for a future, and clears it. Without a future this never returns.
async fn finished<T>(pending: &mut Pending<'_, T>) -> T {
    let result = match pending {
        Some(future) => future.await,
        None => std::future::pending().await,
    };
    *pending = None;
    result
}

/// Waits for the next result of a stream, and clears the stream after the last one. Without one this never returns.
async fn next_of<T>(pending: &mut Option<BoxStream<'_, T>>) -> T {
    if let Some(stream) = pending
        && let Some(result) = stream.next().await
    {
        return result;
    }
    *pending = None;
    std::future::pending().await
}
