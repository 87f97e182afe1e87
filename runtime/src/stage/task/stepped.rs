//! A stage that works only when its caller tells it to, on the caller's thread. It has the batch processor, the state and
//! the event time of a task, without the task's queues and waits. So a test gets the same results each time.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::TryStreamExt as _;
use millstream_port::{AnyFactory, AnyPort, OutputBatch, Polled, PortError};
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::checked_poll::checked_poll;
use super::open_states::{check_partitions, open_states, partition_numbers};
use super::{Ended, topology};
use crate::stage::status::{StageFailure, StageShared, StageState};
use crate::stage::worker::processor::{BatchProcessor, Halt};
use crate::stage::worker::unit::Unit;
use crate::stage::worker::{Assignment, Job, Topology};
use crate::state::{OwnStates, SentChanges};
use crate::time::{Now, Tracker};

/// The longest time for one fetch or one round of timers. It ends a plugin that waits for a clock that stands still.
const JOB_TIME_MAX: Duration = Duration::from_secs(120);
/// The most rounds of timers at one time. A plugin can set a due timer again and again.
const TIMER_ROUNDS_MAX: usize = 100;

type Outcome<T = ()> = Result<T, Box<StageFailure>>;

/// The only member of a stage's group.
pub(crate) struct SteppedStage {
    shared: Arc<StageShared>,
    port: AnyPort,
    topology: Arc<Topology>,
    processor: BatchProcessor,
    units: mpsc::Receiver<Unit>,
    partitions: BTreeSet<i32>,
    tracker: Tracker,
    /// True if the work may be long and its outputs large. The caller then limits the time, and each unit is committed
    /// as soon as it is full.
    is_bulk: bool,
}

impl SteppedStage {
    /// Starts the plugins, and opens the state of all partitions. The stage's inputs must be empty.
    pub(crate) async fn start(
        shared: Arc<StageShared>,
        factory: &AnyFactory,
        is_bulk: bool,
    ) -> Outcome<Self> {
        let port = factory.open(shared.port_request(0)).await.map_err(port_failure)?;
        let topology = Arc::new(topology(&shared, &port).await.map_err(port_failure)?);
        // The units of a job are committed after it, so the processor must never wait for room.
        let ((sender, units), owned) = (mpsc::channel(Semaphore::MAX_PERMITS), Assignment::default());
        let started =
            BatchProcessor::start(Arc::clone(&shared), 0, owned.clone(), sender, CancellationToken::new());
        let processor = started.await.map_err(|ending| match ending {
            Halt::Failed(failure) => failure,
            Halt::NoRoom(reason) => failure("start", &reason),
            Halt::Asked => unreachable!("starting asks nobody"),
        })?;
        let Polled { assigned, .. } = port.poll(Duration::ZERO).await.map_err(port_failure)?;
        let (notes, partitions) = (shared.committed_notes(&assigned).await, partition_numbers(&assigned));
        if let Some(states) = &shared.states {
            match check_partitions(&shared.spec, states, &topology, &assigned) {
                Ok(()) | Err(Ended::Stopped) => {}
                Err(Ended::Failed(failure)) => return Err(failure),
                Err(Ended::Lost(error)) => return Err(port_failure(error)),
            }
            open_states(&shared, &OwnStates::new(states), &port, assigned)
                .try_collect::<Vec<_>>()
                .await
                .map_err(port_failure)?;
            // The outputs of the first job are not written, so it must not fire a start timer.
            owned.set(partitions.iter().copied().filter(|_| !shared.spec.keys.starts));
        }
        shared.set_state(StageState::Running);
        let job =
            Job { fetched: Vec::new(), topology: Arc::clone(&topology), notes: notes.map_err(port_failure)? };
        let mut stage = Self {
            shared,
            port,
            topology,
            processor,
            units,
            partitions,
            tracker: Tracker::default(),
            is_bulk,
        };
        stage.work(job, &async |_| Ok(())).await?;
        owned.set(stage.partitions.iter().copied().filter(|_| stage.shared.states.is_some()));
        Ok(stage)
    }

    /// Returns a time of the wall clock before which no timer is due.
    pub(crate) fn next_timer(&self) -> Option<i64> {
        self.processor.next_timer()
    }

    /// Lets the stage follow the event time, although its plugin has not asked for it yet.
    pub(crate) fn use_event_time(&self) {
        self.shared.event_time.iter().for_each(|event_time| event_time.use_at(None));
    }

    /// Fetches once, and maps and commits the records. `write` stores the outputs of a commit, or returns a reason.
    pub(crate) async fn map_records(
        &mut self,
        write: &impl AsyncFn(Vec<OutputBatch>) -> Result<(), String>,
    ) -> Outcome {
        let polled = checked_poll(&self.shared, &self.port, Duration::ZERO).await.map_err(port_failure)?;
        let job = Job { fetched: polled.fetched, topology: Arc::clone(&self.topology), notes: Vec::new() };
        self.work(job, write).await
    }

    /// Reads the event time, and fires timers until none is due. No input may have changed since the last call, except
    /// at `now`. In bulk there is one round, so that the next stage gets its turn. Returns true if more may be due.
    pub(crate) async fn fire_timers(
        &mut self,
        now: Now,
        write: &impl AsyncFn(Vec<OutputBatch>) -> Result<(), String>,
    ) -> Outcome<bool> {
        let shared = Arc::clone(&self.shared);
        let (Some(states), Some(event_time)) = (&shared.states, &shared.event_time) else { return Ok(false) };
        self.tracker.skip_to(now.monotonic);
        for _ in 0..TIMER_ROUNDS_MAX {
            shared.read_event_time(event_time, &mut self.tracker, now).await;
            if !self.processor.has_due_timers() {
                return Ok(false);
            }
            if !shared.spec.tables.is_empty() {
                states.update_tables(&self.partitions).await.map_err(|error| port_failure(error.into()))?;
            }
            let job = Job { fetched: Vec::new(), topology: Arc::clone(&self.topology), notes: Vec::new() };
            self.work(job, write).await?;
            if self.is_bulk {
                return Ok(true);
            }
        }
        Err(failure("timeout", "its timers never end: the plugin keeps setting timers that are due at once"))
    }

    async fn work(
        &mut self,
        job: Job,
        write: &impl AsyncFn(Vec<OutputBatch>) -> Result<(), String>,
    ) -> Outcome {
        let Self { shared, port, processor, units, is_bulk, .. } = self;
        let commit = async |Unit { mut commit, counts, changes, .. }: Unit| -> Outcome {
            write(std::mem::take(&mut commit.outputs)).await.map_err(|reason| failure("port", &reason))?;
            port.commit(commit).await.map_err(port_failure)?;
            shared.count_commit(&counts);
            changes.iter().for_each(SentChanges::confirm);
            Ok(())
        };
        let mut working = Box::pin(processor.work(&job));
        let mut too_long = pin!(tokio::time::sleep(JOB_TIME_MAX));
        let worked = loop {
            tokio::select! {
                biased;
                worked = &mut working => break worked,
                Some(unit) = units.recv(), if *is_bulk => {
                    commit(unit).await?;
                    // The caller takes the outputs before the plugin is called again.
                    tokio::task::yield_now().await;
                }
                () = &mut too_long, if !*is_bulk => {
                    let reason = format!(
                        "it has not finished a step in {} s: the clock stands still while a plugin waits",
                        JOB_TIME_MAX.as_secs()
                    );
                    return Err(failure("timeout", &reason));
                }
            }
        };
        drop(working);
        // The batches before a failure are committed.
        processor.send_unit(None).await;
        while let Ok(unit) = units.try_recv() {
            commit(unit).await?;
        }
        match worked {
            Ok(()) | Err(Halt::Asked) => Ok(()),
            Err(Halt::Failed(failure)) => Err(failure),
            Err(Halt::NoRoom(reason)) => Err(failure("worker", &reason)),
        }
    }
}

fn failure(kind: &'static str, reason: &str) -> Box<StageFailure> {
    Box::new(StageFailure::without_batch(kind, &reason))
}

fn port_failure(error: PortError) -> Box<StageFailure> {
    failure("port", &error.to_string())
}
