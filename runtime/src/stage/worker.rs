//! The worker thread of one task. It opens batches, calls the plugins and gathers the outputs. It owns the instances,
//! so that a plugin that computes for a second delays only its own stage. A worker without work has no thread.

mod appending;
mod calling;
mod clocks;
mod inserts;
mod isolate;
mod on_error;
mod placing;
pub(super) mod processor;
mod rest;
mod result_places;
mod starts;
mod state_limit;
mod table_outputs;
mod timers;
pub(super) mod unit;
mod whole_records;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::{io, thread};

use millstream_port::{FetchedPartition, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::processor::{BatchProcessor, Halt};
use self::rest::Resting;
use self::unit::Unit;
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
    /// Returns the number of partitions of the topics from which this batch can be. All inputs of a stage with timers have as
    /// many.
    pub(super) fn partitions_behind(&self, input: &InputBatch) -> i32 {
        match timers_of(input) {
            Some(_) => self.sources.values().next().copied().unwrap_or(0),
            // An unknown topic has a number that equals no other topic's.
            None => self.sources.get(&input.topic).copied().unwrap_or(0),
        }
    }
}

/// The partitions of a task, as its worker sees them. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Assignment {
    /// The partitions whose state the task has.
    states: Arc<Mutex<BTreeSet<i32>>>,
    /// The partitions that the group revokes. Their next owner reads the batches that are still queued.
    pub(super) revoked: Arc<Mutex<Vec<TopicPartition>>>,
}

impl Assignment {
    pub(super) fn set(&self, partitions: impl IntoIterator<Item = i32>) {
        *self.states.lock() = partitions.into_iter().collect();
    }

    /// Returns the partitions whose timers the worker fires.
    pub(super) fn partitions(&self) -> Vec<i32> {
        self.states.lock().iter().copied().filter(|partition| !self.is_revoked(*partition)).collect()
    }

    pub(super) fn contains(&self, partition: i32) -> bool {
        self.states.lock().contains(&partition) && !self.is_revoked(partition)
    }

    fn is_revoked(&self, number: i32) -> bool {
        self.revoked.lock().iter().any(|revoked| revoked.partition == number)
    }
}

/// The task's handle of its worker.
pub(super) struct Worker {
    pub(super) jobs: mpsc::Sender<Job>,
    pub(super) units: mpsc::Receiver<Unit>,
    pub(super) owned: Assignment,
    finish: CancellationToken,
    cancel: CancellationToken,
    /// The task that starts the worker's threads. It returns false if one of them has panicked.
    threads: JoinSet<bool>,
}

impl Worker {
    pub(super) fn start(shared: Arc<StageShared>, task: u32) -> io::Result<Self> {
        let (jobs, job_receiver) = mpsc::channel(JOBS_QUEUED_MAX);
        let (unit_sender, units) = mpsc::channel(UNITS_QUEUED_MAX);
        let (finish, cancel) = (CancellationToken::new(), CancellationToken::new());
        let (finishing, owned) = (finish.clone(), Assignment::default());
        let (of_worker, sender) = (owned.clone(), unit_sender.clone());
        let name = format!("stage-{}-{task}", shared.spec.name);
        let starter =
            ThreadStarter { name, units: unit_sender, finish: finish.clone(), cancel: cancel.clone() };
        let first = starter.spawn(async move || {
            let starting = BatchProcessor::start(shared, task, of_worker, sender.clone(), finishing.clone());
            match finishing.run_until_cancelled(starting).await? {
                Ok(processor) => Resting::after_work(processor, job_receiver, None).await,
                Err(ending) => {
                    // A send fails only if the task no longer waits for the worker.
                    let _ = sender.send(Unit::ending(ending)).await;
                    None
                }
            }
        })?;
        let mut threads = JoinSet::new();
        threads.spawn(starter.run(first));
        Ok(Self { jobs, units, owned, finish, cancel, threads })
    }

    /// Lets the worker end after its current batch, even if jobs are queued. `units` then returns its last unit, and
    /// closes.
    pub(super) fn finish(&self) {
        self.finish.cancel();
    }

    /// Ends the worker. This takes at most one tick, because the plugin yields at each tick. Returns false if its
    /// thread panicked.
    pub(super) async fn stop(self) -> bool {
        let Self { jobs, mut units, cancel, mut threads, .. } = self;
        cancel.cancel();
        drop(jobs);
        while units.recv().await.is_some() {}
        matches!(threads.join_next().await, Some(Ok(true)))
    }
}

/// The last message of a thread: the worker, unless it has ended.
type ThreadEnd = oneshot::Receiver<Option<Resting>>;

/// Starts a thread whenever the worker has work.
struct ThreadStarter {
    name: String,
    units: mpsc::Sender<Unit>,
    finish: CancellationToken,
    cancel: CancellationToken,
}

impl ThreadStarter {
    /// Runs until the worker has ended. Returns false if a thread has panicked.
    async fn run(self, mut thread: ThreadEnd) -> bool {
        loop {
            let mut resting = match thread.await {
                Ok(Some(resting)) => resting,
                ended => return ended.is_ok(),
            };
            if self.finish.run_until_cancelled(resting.until_needed()).await != Some(true) {
                return true;
            }
            thread = match self.spawn(move || resting.wake()) {
                Ok(thread) => thread,
                Err(error) => {
                    let reason = format!("can't start a thread for the stage: {error}");
                    let _ = self.units.send(Unit::ending(Halt::NoRoom(reason))).await;
                    return true;
                }
            };
        }
    }

    fn spawn<F: Future<Output = Option<Resting>>>(
        &self,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> io::Result<ThreadEnd> {
        let ((end, ended), cancel) = (oneshot::channel(), self.cancel.clone());
        thread::Builder::new().name(self.name.clone()).spawn(move || {
            // For timers only: the plugins' time limits, and the waits between retries.
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
            let resting = runtime.block_on(async {
                tokio::select! { biased; () = cancel.cancelled() => None, resting = work() => resting }
            });
            drop(runtime);
            let _ = end.send(resting);
        })?;
        Ok(ended)
    }
}
