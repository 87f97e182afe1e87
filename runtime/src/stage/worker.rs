//! The worker thread of one task. It opens batches, calls the plugins and gathers the outputs. It owns the instances,
//! so that a plugin that computes for a second delays only its own stage.

mod appending;
mod clocks;
mod isolate;
mod on_error;
pub(super) mod processor;
mod state_limit;
mod timers;
pub(super) mod unit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use millstream_port::{FetchedPartition, TopicPartition};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use self::processor::BatchProcessor;
use self::unit::{Ending, Unit};
use super::output::topic::OutputTopic;
use super::status::StageShared;
use crate::batch::InputBatch;
use crate::state::timers_of;
use crate::time::TimeNote;

/// The most jobs that wait for the worker. The next one is fetched while one is mapped.
const JOBS_QUEUED_MAX: usize = 2;
/// The most units that wait for their commit. Each may contain all that a call returns, so one is enough.
const UNITS_QUEUED_MAX: usize = 1;

/// Fetched batches that the worker maps.
pub(super) struct Job {
    pub(super) fetched: Vec<FetchedPartition>,
    pub(super) topology: Arc<Topology>,
    /// The notes of partitions that were assigned since the last job.
    pub(super) notes: Vec<(TopicPartition, TimeNote)>,
}

/// The partitions and limits of a stage's topics.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Topology {
    /// The number of partitions of each input topic.
    pub(super) sources: BTreeMap<Arc<str>, i32>,
    /// The output topics in the stage's order. The dead letter topic follows them.
    pub(super) outputs: Vec<OutputTopic>,
}

impl Topology {
    /// Returns the number of partitions of an input topic; 0 for an unknown one, which equals no other topic's number.
    pub(super) fn partitions_of(&self, topic: &str) -> i32 {
        self.sources.get(topic).copied().unwrap_or(0)
    }

    /// Returns the number of partitions of the topics from which this batch can be. All inputs of a stage with timers have as
    /// many.
    pub(super) fn partitions_behind(&self, input: &InputBatch) -> i32 {
        match timers_of(input) {
            Some(_) => self.sources.values().next().copied().unwrap_or(0),
            None => self.partitions_of(&input.topic),
        }
    }
}

/// The partitions whose state a task has. Clones share them.
#[derive(Clone, Default)]
pub(super) struct OwnedStates(Arc<Mutex<BTreeSet<i32>>>);

impl OwnedStates {
    pub(super) fn set(&self, partitions: impl IntoIterator<Item = i32>) {
        *self.0.lock().expect("no code panics while it holds this lock") = partitions.into_iter().collect();
    }

    pub(super) fn partitions(&self) -> Vec<i32> {
        self.0.lock().expect("no code panics while it holds this lock").iter().copied().collect()
    }

    pub(super) fn contains(&self, partition: i32) -> bool {
        self.0.lock().expect("no code panics while it holds this lock").contains(&partition)
    }
}

/// The task's handle of its worker thread.
pub(super) struct Worker {
    pub(super) jobs: mpsc::Sender<Job>,
    pub(super) units: mpsc::Receiver<Unit>,
    pub(super) owned: OwnedStates,
    finish: CancellationToken,
    cancel: CancellationToken,
    thread: JoinHandle<()>,
}

impl Worker {
    pub(super) fn start(shared: Arc<StageShared>, task: u32) -> std::io::Result<Self> {
        let (jobs, job_receiver) = mpsc::channel(JOBS_QUEUED_MAX);
        let (unit_sender, units) = mpsc::channel(UNITS_QUEUED_MAX);
        let (finish, cancel) = (CancellationToken::new(), CancellationToken::new());
        let (finishing, cancelled, owned) = (finish.clone(), cancel.clone(), OwnedStates::default());
        let of_worker = owned.clone();
        let name = format!("stage-{}-{task}", shared.spec.name);
        // For timers only: the plugins' time limits, and the waits between retries.
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let thread = thread::Builder::new().name(name).spawn(move || {
            let starting =
                BatchProcessor::start(shared, task, of_worker, unit_sender.clone(), finishing.clone());
            let work = run(starting, job_receiver, unit_sender, finishing);
            runtime.block_on(async {
                tokio::select! { biased; () = cancelled.cancelled() => (), () = work => () }
            });
        })?;
        Ok(Self { jobs, units, owned, finish, cancel, thread })
    }

    /// Lets the worker end after its current batch, even if jobs are queued. `units` then returns its last unit, and
    /// closes.
    pub(super) fn finish(&self) {
        self.finish.cancel();
    }

    /// Ends the thread. This takes at most one tick, because the plugin yields at each tick. Returns false if the
    /// thread panicked.
    pub(super) async fn stop(self) -> bool {
        let Self { jobs, mut units, cancel, thread, .. } = self;
        cancel.cancel();
        drop(jobs);
        // The channel closes when the thread drops its sender, so the join does not block.
        while units.recv().await.is_some() {}
        thread.join().is_ok()
    }
}

async fn run(
    starting: impl Future<Output = Result<BatchProcessor, Ending>>,
    jobs: mpsc::Receiver<Job>,
    units: mpsc::Sender<Unit>,
    finish: CancellationToken,
) {
    let started = finish.run_until_cancelled(starting).await;
    match started {
        None => {}
        Some(Ok(mut worker)) => worker.run(jobs).await,
        Some(Err(ending)) => {
            // A send fails only if the task no longer waits for the worker.
            let _ = units.send(Unit::ending(ending)).await;
        }
    }
}
