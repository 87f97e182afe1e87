//! The session of a source or sink: it executes the plugin's host calls, on the plugin's thread. It outlives the
//! plugin's instances. A new instance starts at the committed offsets.

mod consuming;
mod producing;
mod progress;
mod queue_commits;
mod queueing;
mod rejecting;
mod repeating;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_api::stage::PluginReport;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use self::queueing::Queueing;
use super::input_queue::InputQueue;
use super::output_queue::OutputQueue;
use super::poison::{PoisonSearch, Suspicion};
use super::port_task::{Answer, Reply, Request};
use super::queue::Suspects;
use super::round::Rounds;
use super::shutdown::Shutdown;
use crate::batch::InputBatch;
use crate::call_size::CallSize;
use crate::grants::RunnerKind;
use crate::stage::{
    Commit, OutputBatch, PortError, SeekTo, StageFailure, StagePlugin, StageShared, TopicPartition,
    UnitCounts,
};

/// The longest single wait for records. A poll with a longer timeout repeats it.
const POLL_WAIT_MAX: Duration = Duration::from_secs(5);

/// The error of a host call. Each interface of the contract has those variants that it can return.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("the plugin is stopping")]
    Stopping,
    #[error("{0}")]
    NotGranted(String),
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    NotOwned(String),
}

type Result<T> = std::result::Result<T, SessionError>;

/// The state of a source or sink beside its instance.
pub(crate) struct Session {
    pub(super) shared: Arc<StageShared>,
    task: u32,
    requests: mpsc::Sender<Request>,
    pub(super) input: InputQueue,
    /// The topics that the group member reads.
    subscribed: Vec<Arc<str>>,
    output: OutputQueue,
    pub(super) poison: PoisonSearch,
    /// Records that crash the plugin, and its error. They are rejected before the next instance starts.
    crashing: Option<(Vec<InputBatch>, String)>,
    /// How many times such records were rejected since the plugin last committed.
    rejections_in_a_row: u32,
    /// For each partition, the first record that stopped the plugin. Neither that record nor a later one is committed.
    stopped_at: BTreeMap<TopicPartition, i64>,
    counts: UnitCounts,
    /// False during `init`, which may neither use topics nor wait.
    has_begun: bool,
    /// The monotonic time from which a source is noted as caught up again.
    next_caught_up: Duration,
    /// True if the instance has committed, so that not all of its work is repeated after a crash.
    pub(super) has_progressed: bool,
    /// Cancelled to stop the instance.
    pub(super) stop: CancellationToken,
    pub(super) shutdown: Shutdown,
    pub(super) rounds: Rounds,
    /// Limits polls after the plugin has run out of time.
    pub(super) poll_size: CallSize,
    /// The number of records that the instance got with its last poll.
    pub(super) last_poll: usize,
    /// The plugin that runs; none before the first instance.
    plugin: Option<StagePlugin>,
    /// Its name and version, for the metadata of commits.
    label: Arc<str>,
    /// A failure that stops the runner, because another instance would fail too.
    pub(super) fatal: Option<Box<StageFailure>>,
    /// The reason why another instance must take over from the saved position.
    pub(super) restart: Option<String>,
    /// True if a source has loaded or saved a position. Then the next instance begins there, and sends again what this
    /// one has sent after it.
    keeps_positions: bool,
    /// The key of the source's position, and its partition; none until the instance has used it.
    position_place: Option<(Arc<str>, TopicPartition)>,
    /// True if messages were written ahead of the saved position, because they were too many for one transaction.
    is_ahead: bool,
    /// True if the plugin may ask for progress keys. Then each commit repeats them.
    pub(super) has_progress_keys: bool,
    /// True if the next instance must get the same poll, unless this one commits it.
    pub(super) repeats_polls: bool,
    /// True if the group has refused the plugin's commit since its last poll.
    is_fenced: bool,
    /// The partitions in which the plugin had committed nothing, with the offset of their first stored poll.
    first_polls: BTreeMap<TopicPartition, Option<i64>>,
    /// Set if the instance lets the host schedule its records.
    pub(super) queueing: Option<Queueing>,
    suspects: Suspects,
    /// The records that may have crashed such an instance, until the thread asks for them.
    suspicion: Option<Suspicion>,
}

impl Session {
    pub(super) fn new(shared: Arc<StageShared>, task: u32, requests: mpsc::Sender<Request>) -> Self {
        let subscribed = shared.spec.from.clone();
        let output = OutputQueue::new(&shared.spec);
        Self {
            shared,
            task,
            requests,
            input: InputQueue::default(),
            subscribed,
            output,
            poison: PoisonSearch::default(),
            crashing: None,
            rejections_in_a_row: 0,
            stopped_at: BTreeMap::new(),
            counts: UnitCounts::default(),
            has_begun: false,
            next_caught_up: Duration::ZERO,
            has_progressed: false,
            stop: CancellationToken::new(),
            shutdown: Shutdown::default(),
            rounds: Rounds::default(),
            poll_size: CallSize::default(),
            last_poll: 0,
            plugin: None,
            label: "".into(),
            fatal: None,
            restart: None,
            keeps_positions: false,
            position_place: None,
            is_ahead: false,
            has_progress_keys: false,
            repeats_polls: false,
            is_fenced: false,
            first_polls: BTreeMap::new(),
            queueing: None,
            suspects: Suspects::default(),
            suspicion: None,
        }
    }

    /// Resets the state of the instance before another one starts.
    pub(super) fn prepare(&mut self, stop: CancellationToken, plugin: &StagePlugin) {
        self.rounds = Rounds::new(stop.clone(), plugin.grants.allows_requests());
        self.stop = if self.kind() == RunnerKind::Sink { CancellationToken::new() } else { stop };
        self.label = plugin.label().into();
        self.last_poll = 0;
        (self.has_begun, self.has_progressed) = (false, false);
        (self.plugin, self.stopped_at) = (Some(plugin.clone()), BTreeMap::new());
        (self.shutdown, self.position_place) = (Shutdown::default(), None);
        self.has_progress_keys = plugin.plugin.has_progress_keys();
        // A crash in `init` must not be blamed on records that the instance before has polled.
        self.poison.forget_all();
    }

    /// Forgets the records that crashed the plugin, because another version may process them.
    pub(super) fn forget_crashing(&mut self) {
        (self.poison, self.crashing, self.rejections_in_a_row) = (PoisonSearch::default(), None, 0);
        (self.poll_size, self.suspects) = (CallSize::default(), Suspects::default());
    }

    /// Prepares `run`, which starts at the group's committed offsets. On an error they are not available, and another
    /// attempt may work.
    pub(super) async fn begin(&mut self) -> Result<()> {
        // A source without positions does not send its messages again.
        if self.kind() == RunnerKind::Sink || std::mem::take(&mut self.keeps_positions) {
            self.output.forget();
        }
        self.counts = UnitCounts::default();
        // This instance must not commit what the instance before has polled of revoked partitions.
        self.input.finish_revocation();
        self.poison.forget_all();
        self.reject_crashing().await?;
        if self.subscribed != self.shared.spec.from {
            self.change_subscription(self.shared.spec.from.clone()).await?;
        }
        let partitions = self.input.assignment();
        if !partitions.is_empty() {
            let committed = self.ask_committed(partitions.clone()).await?;
            for (partition, offset) in partitions.iter().zip(committed) {
                self.input.rewind(partition, offset);
                self.poison.rewound(partition, offset);
                self.ask_seek(partition, offset.map_or(SeekTo::Beginning, SeekTo::Offset)).await?;
            }
        }
        (self.has_begun, self.has_progressed) = (true, false);
        Ok(())
    }

    /// Writes the last messages of a source that has returned. `is_done` is true if it will not run again.
    pub(super) async fn finish(&mut self, is_done: bool) -> Result<()> {
        match self.kind() {
            // The next instance sends them again, from the saved position on.
            RunnerKind::Source if self.keeps_positions && !is_done => Ok(()),
            RunnerKind::Source => match self.flush().await {
                // If a commit was fenced or undecided, the next one works.
                Err(_) => self.flush().await,
                Ok(()) => Ok(()),
            },
            // A sink's unwritten messages belong to records that will be delivered again.
            RunnerKind::Sink => Ok(()),
        }
    }

    /// Returns the plugin version that runs.
    pub(crate) fn plugin(&self) -> &StagePlugin {
        self.plugin.as_ref().expect("it is set before an instance comes")
    }

    pub(crate) fn kind(&self) -> RunnerKind {
        self.shared.spec.runner.as_ref().expect("a session is a source's or a sink's").kind
    }

    /// Shows the plugin's own status. `None` removes it.
    pub(crate) fn set_report(&self, report: Option<PluginReport>) {
        self.shared.set_report(self.task, report);
    }

    /// Checks that a call fits the plugin's place. A plugin that can be a source and a sink imports the calls of both.
    fn check_kind(&self, kind: RunnerKind) -> Result<()> {
        match self.kind() == kind {
            true => Ok(()),
            false => Err(SessionError::NotGranted(format!("this call is for a {}", kind.name()))),
        }
    }

    /// Checks that the plugin commits by itself.
    fn check_polling(&self) -> Result<()> {
        if self.queueing.is_none() && self.shared.spec.queue().is_none() {
            return Ok(());
        }
        let reason = "a sink with a queue can't poll, commit or seek by itself: use a function of one record";
        Err(SessionError::NotGranted(reason.to_owned()))
    }

    /// Checks that the plugin may start more work: it runs, and is not told to stop.
    fn check_running(&self) -> Result<()> {
        if !self.has_begun {
            return Err(SessionError::Unavailable(
                "this call is only allowed in `run`, not in `init`".to_owned(),
            ));
        }
        if self.stop.is_cancelled() { Err(SessionError::Stopping) } else { Ok(()) }
    }

    /// Checks that the plugin may complete its work: it runs, although it may be told to stop.
    fn check_begun(&self) -> Result<()> {
        match self.check_running() {
            Err(SessionError::Stopping) if self.restart.is_none() => Ok(()),
            other => other,
        }
    }

    pub(crate) async fn unless_stopped<T>(&self, future: impl Future<Output = T>) -> Result<T> {
        tokio::select! {
            biased;
            () = self.stop.cancelled() => Err(SessionError::Stopping),
            done = future => Ok(done),
        }
    }

    pub(crate) async fn sleep(&mut self, time: Duration) -> Result<()> {
        self.check_running()?;
        self.flush_before_wait().await;
        let sleep = self.unless_stopped(tokio::time::sleep(time));
        if self.rounds.outlasts_sleep(time) {
            return sleep.await;
        }
        self.rounds.ending.run_until_cancelled(sleep).await.unwrap_or_else(|| {
            self.stop.cancel();
            Err(SessionError::Stopping)
        })
    }

    /// Writes queued messages before the plugin waits, so that they are not late. A source that keeps positions writes
    /// them with its next position. Otherwise the next instance would send them again.
    pub(crate) async fn flush_before_wait(&mut self) {
        if !self.keeps_positions {
            // On an error the messages stay queued, and a later call writes them.
            let _ = self.flush().await;
        }
    }

    // Requests to the port's task.

    async fn write(
        &mut self,
        position: Option<OutputBatch>,
        offsets: Vec<(TopicPartition, i64)>,
    ) -> Result<()> {
        let offsets = self.limited_to_stop(offsets);
        if self.has_progress_keys {
            let partitions: Vec<&TopicPartition> = offsets.iter().map(|(partition, _)| partition).collect();
            self.find_progress_keys(partitions).await?;
        }
        let (mut outputs, queued) = self.output.batches();
        let (letters, held) = self.output.batches_of(self.input.letters_below(&offsets));
        outputs.extend(letters);
        let records = queued + held;
        let bytes: usize = outputs.iter().map(|batch| batch.bytes.len()).sum();
        // A flush has no offsets, with which the group could fence it.
        let staged = self.queueing.iter().filter(|_| !offsets.is_empty()).flat_map(|of| &of.staged);
        outputs.extend(staged.flat_map(|(_, batches)| batches).cloned());
        let committed = offsets.iter().map(|(partition, next)| self.offset_to_commit(partition, *next));
        let commit = Commit { outputs, position, offsets: committed.collect() };
        let nothing = commit.outputs.is_empty() && commit.position.is_none() && commit.offsets.is_empty();
        if nothing {
            return Ok(());
        }
        let has_offsets = !commit.offsets.is_empty();
        self.ask(|reply| Request::Commit { commit, reply }).await?;
        self.output.written();
        self.input.committed(&offsets);
        self.poison.committed(&offsets);
        let mut counts =
            UnitCounts { records_out: records, bytes_out: bytes as u64, ..UnitCounts::default() };
        if has_offsets {
            self.shared.set_polled(self.task, std::iter::empty(), 0);
            let read = std::mem::take(&mut self.counts);
            counts = UnitCounts { records_out: counts.records_out, bytes_out: counts.bytes_out, ..read };
            for (partition, lag) in self.input.lags() {
                let end = self.input.end_of(&partition);
                self.shared.metrics.set_lag(partition, lag, end);
            }
        }
        self.shared.count_commit(&counts);
        self.count_progress(&counts, has_offsets);
        Ok(())
    }

    fn count_progress(&mut self, counts: &UnitCounts, has_offsets: bool) {
        let (has_progressed, records) = match self.kind() {
            RunnerKind::Source => (true, counts.records_out),
            RunnerKind::Sink => (has_offsets, counts.records_in.saturating_sub(counts.records_rejected)),
        };
        self.has_progressed |= has_progressed;
        self.shared.deployments.track_record(self.plugin()).add(records);
    }

    async fn ask_committed(&mut self, partitions: Vec<TopicPartition>) -> Result<Vec<Option<i64>>> {
        self.ask(|reply| Request::Committed { partitions, reply }).await
    }

    async fn ask_seek(&mut self, partition: &TopicPartition, to: SeekTo) -> Result<()> {
        let partition = partition.clone();
        self.ask(|reply| Request::Seek { partition, to, reply }).await
    }

    async fn ask<T>(&mut self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T> {
        self.ask_once(request).await.map_err(|error| self.refused(error))
    }

    async fn ask_once<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Answer<T> {
        let gone = || PortError::Unavailable("the node is stopping".to_owned());
        let (reply, answer) = oneshot::channel();
        self.requests.send(request(reply)).await.map_err(|_| gone())?;
        answer.await.map_err(|_| gone())?
    }

    /// Converts a port's error for the plugin. A fatal one stops the runner.
    fn refused(&mut self, error: PortError) -> SessionError {
        self.shared.metrics.count_error("port");
        match error {
            PortError::Fenced(text) | PortError::Undecided(text) if self.keeps_positions => {
                self.start_again(text)
            }
            PortError::Fenced(text) => SessionError::NotOwned(text),
            // Another commit could write its outputs twice.
            PortError::Undecided(text) if self.shared.spec.queue().is_some() => SessionError::NotOwned(text),
            PortError::Undecided(text) | PortError::Unavailable(text) => SessionError::Unavailable(text),
            PortError::Fatal(text) => self.fail(StageFailure::without_batch("port", &text)),
        }
    }

    /// Stops the instance, because it has lost its place: a source that keeps positions does not know any more which of its
    /// messages are written. The next one begins at the saved position, or at the committed offsets.
    fn start_again(&mut self, reason: String) -> SessionError {
        self.output.forget();
        self.restart.get_or_insert(reason);
        self.stop.cancel();
        SessionError::Stopping
    }

    /// Stops the instance. The next one repeats all that is not committed, unless it is a source without positions.
    pub(crate) fn replace_instance(&mut self, reason: &str) -> SessionError {
        if self.kind() == RunnerKind::Sink || self.keeps_positions {
            return self.start_again(reason.to_owned());
        }
        self.stop.cancel();
        SessionError::Stopping
    }

    /// Stops the instance and the runner, because the failure needs an operator.
    fn fail(&mut self, failure: StageFailure) -> SessionError {
        self.fatal.get_or_insert(Box::new(failure));
        self.stop.cancel();
        SessionError::Stopping
    }
}
