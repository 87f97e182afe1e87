//! Transforms in the path of the records. `ingest` transforms the records that producers send, before they are
//! stored. `view` transforms the records that consumers read. A request waits for the response without blocking its
//! thread.
//!
//! ```text
//! Inline::map ── jobs (bounded) ──> worker threads: open, transform, check ──> one response each
//!    waits for `budget`                (own OS threads, own the instances)
//! ```
//!
//! Versions work as in stages: they are replaced between two batches, and rolled back if they crash. If a batch
//! crashes its plugin, only this batch fails.

mod answer;
mod dead_letters;
mod isolate;
mod spec;
mod worker;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::stage::StageShared;

pub use answer::{DeadLetterError, InlineAnswer, InlineError, InlineRecord, InlineRecords};
pub use millstream_planner::stage::OnFailure;
pub use spec::InlineSpec;

pub(crate) use answer::InlineOrder;
pub(crate) use dead_letters::{DeadLetterSender, DeadLetterTask};

use worker::{Job, Reply, WorkerContext};

/// Maximum number of batches of one binding that wait for a worker. The requester holds each of them in memory.
const JOBS_QUEUED_MAX: usize = 64;

/// A record batch to be transformed.
#[derive(Debug, Clone)]
pub struct InlineBatch {
    pub topic: Arc<str>,
    pub partition: i32,
    /// One record batch of version 2, unchanged.
    pub batch: Bytes,
}

/// A running ingest or view (a binding). Clones refer to the same one.
#[derive(Clone)]
pub struct Inline {
    /// Serial number of the binding, in the order of their starts.
    number: u64,
    spec: Arc<InlineSpec>,
    pub(crate) shared: Arc<StageShared>,
    jobs: mpsc::Sender<Job>,
}

/// A binding with the resources that its owner must release.
pub(crate) struct RunningInline {
    pub(crate) inline: Inline,
    stop: CancellationToken,
    threads: Vec<JoinHandle<()>>,
    /// Set for an ingest that writes dead letters.
    letter_task: Option<DeadLetterTask>,
}

impl Inline {
    pub fn spec(&self) -> &Arc<InlineSpec> {
        &self.spec
    }

    /// Returns a number that identifies the binding and its deployed versions. A batch that was transformed under
    /// another number may have another result.
    pub fn generation(&self) -> u64 {
        (self.number << 32) | (self.shared.deployments.current().generation & u64::from(u32::MAX))
    }

    /// True if an ingest stores the batch unchanged after this error.
    ///
    /// A plugin that reads schemas is also late, or not running, while the registry is down. That is no failure of the
    /// plugin, and the producer can wait.
    pub fn passes(&self, error: &InlineError) -> bool {
        let waits_for_registry = || {
            let deployment = self.shared.deployments.current();
            matches!(error, InlineError::Late { .. } | InlineError::NotStarted(_) | InlineError::Stopped)
                && deployment.versions().any(|used| used.plugin.reads_schemas())
        };
        self.spec.on_failure == OnFailure::Pass && !waits_for_registry()
    }

    /// Transforms one batch. Fails after the binding's time budget.
    pub fn map(&self, batch: InlineBatch) -> BoxFuture<'_, Result<InlineAnswer, InlineError>> {
        Box::pin(self.map_in_time(batch, None))
    }

    /// Does the same, but writes dead letters only after `turn` has completed, so that they keep the order of their
    /// partition. If it has false, the batch will not be stored, and gets no letters. The wait does not count against the
    /// budget, and holds no worker, because an earlier batch may still need one.
    pub fn map_in_turn(
        &self,
        batch: InlineBatch,
        turn: oneshot::Receiver<bool>,
    ) -> BoxFuture<'_, Result<InlineAnswer, InlineError>> {
        Box::pin(self.map_in_time(batch, Some(turn)))
    }

    async fn map_in_time(
        &self,
        batch: InlineBatch,
        turn: Option<oneshot::Receiver<bool>>,
    ) -> Result<InlineAnswer, InlineError> {
        let answered = self.map_and_write_letters(batch, turn).await;
        if let Err(error) = &answered {
            self.shared.set_last_failure(&error.to_string());
            if matches!(error, InlineError::Late { .. } | InlineError::Letters(_)) {
                self.shared.metrics.count_error(error.kind());
            }
        }
        answered
    }

    async fn map_and_write_letters(
        &self,
        batch: InlineBatch,
        turn: Option<oneshot::Receiver<bool>>,
    ) -> Result<InlineAnswer, InlineError> {
        let (reply, replied) = oneshot::channel();
        let mapped = async {
            self.jobs.send(Job { batch, reply }).await.map_err(|_| InlineError::Stopped)?;
            replied.await.map_err(|_| InlineError::Stopped)?
        };
        let budget = self.spec.budget;
        let began = Instant::now();
        let Reply { answer, letters } =
            timeout(budget, mapped).await.map_err(|_| InlineError::Late { budget })??;
        let Some((letters, counts)) = letters else { return Ok(answer) };
        let budget_left = budget.saturating_sub(began.elapsed());
        if let Some(turn) = turn
            && !turn.await.map_err(|_| InlineError::Stopped)?
        {
            return Ok(answer);
        }
        timeout(budget_left, letters.write()).await.map_err(|_| InlineError::Late { budget })??;
        self.shared.count_inline(&counts);
        Ok(answer)
    }
}

impl RunningInline {
    /// Starts the binding's threads. Batches wait until the threads have started their instances.
    pub(crate) fn start(
        spec: InlineSpec,
        shared: Arc<StageShared>,
        letters: Option<(DeadLetterSender, DeadLetterTask)>,
    ) -> std::io::Result<Self> {
        let (letters, letter_task) = letters.unzip();
        let spec = Arc::new(spec);
        let (jobs, receiver) = mpsc::channel(JOBS_QUEUED_MAX);
        let stop = CancellationToken::new();
        let context = WorkerContext {
            spec: Arc::clone(&spec),
            shared: Arc::clone(&shared),
            jobs: Arc::new(tokio::sync::Mutex::new(receiver)),
            crashing_records: Arc::default(),
            letters: letters.map(Arc::new),
            stop: stop.clone(),
        };
        let mut threads = Vec::new();
        for task in 0..spec.stage.parallelism {
            match worker::start(task, context.clone()) {
                Ok(thread) => threads.push(thread),
                Err(error) => {
                    stop.cancel();
                    return Err(error);
                }
            }
        }
        static STARTED: AtomicU64 = AtomicU64::new(0);
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        Ok(Self { inline: Inline { number, spec, shared, jobs }, stop, threads, letter_task })
    }

    /// Stops the binding: batches in progress are finished, waiting batches fail.
    pub(crate) fn cancel(&self) {
        self.stop.cancel();
    }

    /// Stops the binding and waits for its threads.
    pub(crate) async fn stop(self) {
        self.cancel();
        let threads = self.threads;
        let joined = tokio::task::spawn_blocking(move || threads.into_iter().try_for_each(JoinHandle::join));
        if !matches!(joined.await, Ok(Ok(()))) {
            tracing::error!("a thread of an ingest or view panicked");
        }
        if let Some(letter_task) = self.letter_task {
            letter_task.end().await;
        }
    }
}

#[cfg(test)]
mod tests;
