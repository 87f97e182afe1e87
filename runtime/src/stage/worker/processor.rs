//! Processes batches on the worker thread: opens a batch, maps it through the plugins, and handles their failures.

use std::borrow::Cow;
use std::iter::Peekable;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use millstream_port::{FetchedPartition, TopicPartition};
use millstream_record::{BatchError, RecordBatch};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::clocks::Clocks;
use super::placing::Copying;
use super::rest::REST_AFTER;
use super::starts::Started;
use super::unit::{BatchCounts, Unit, UnitBuilder};
use super::{Assignment, Job, Topology};
use crate::batch::{InputBatch, Position};
use crate::plugin::PluginError;
use crate::stage::deployment::instances::{DeployedChains, not_started, start_chains};
use crate::stage::deployment::{AfterCrash, Crash};
use crate::stage::narrowing::originals::Originals;
use crate::stage::narrowing::reader::call_size;
use crate::stage::observe::consumer_lag::consumer_lag;
use crate::stage::status::{StageFailure, StageShared, StageState};
use crate::stage::task::event_time::Moment;
use crate::state::TimerClock;

/// The number of waits for memory after which a stage releases everything, including the memory of its other plugins,
/// and starts again.
const MEMORY_WAITS_MAX: u32 = 30;
/// The wait before memory is requested again, or the schema registry is asked again.
const NODE_WAIT: Duration = Duration::from_secs(1);
/// The wait before a batch that crashed a plugin is tried again.
const CRASH_BACKOFF: Duration = Duration::from_millis(100);

/// Processes the batches of one task. It owns the plugin instances.
pub(in crate::stage) struct BatchProcessor {
    pub(super) shared: Arc<StageShared>,
    pub(super) task: u32,
    pub(super) chains: DeployedChains,
    pub(super) unit: UnitBuilder,
    /// The topology of the last job.
    pub(super) topology: Arc<Topology>,
    pub(super) owned: Assignment,
    pub(super) clocks: Clocks,
    pub(super) started: Started,
    /// The partition of the last batch.
    pub(super) reading: TopicPartition,
    /// The moment that the timers of all partitions were checked at.
    pub(super) checked: Moment,
    /// True if the event time was found to follow all producers, after the last job was fetched.
    pub(super) has_all_clocks: bool,
    /// The last wait for a service, until a batch succeeds.
    pub(super) outage_wait: Duration,
    pub(super) originals: Originals,
    /// For the outputs of the last batch.
    pub(super) copying: Copying,
    /// The number of batches that were replaced by their originals.
    pub(super) batches_reread: u64,
    units: mpsc::Sender<Unit>,
    pub(super) finish: CancellationToken,
}

/// The reason why a job is not completed.
#[derive(derive_more::From)]
pub(crate) enum Halt {
    /// The stage is told to stop. Its finished batches are committed.
    Asked,
    #[from]
    Failed(Box<StageFailure>),
    /// The node has no capacity for an instance.
    NoRoom(String),
}

/// The result of mapping the records of one call.
enum Mapping {
    Done,
    /// The records are too many for one call, their originals are needed, or their HTTP calls were given up.
    Again,
    /// The plugin at this index fails, and no other version may be tried.
    Failed(usize, PluginError),
}

impl BatchProcessor {
    pub(in crate::stage) async fn start(
        shared: Arc<StageShared>,
        task: u32,
        owned: Assignment,
        units: mpsc::Sender<Unit>,
        finish: CancellationToken,
    ) -> Result<Self, Halt> {
        let chains = start_chains(&shared, task).await?;
        let topology = Arc::default();
        let unit =
            UnitBuilder::new(Arc::clone(&topology), shared.spec.compression, shared.commit_bytes_max());
        let (clocks, checked) = Default::default();
        let reading = TopicPartition { topic: Arc::default(), partition: 0 };
        Ok(Self {
            originals: Originals::of(&shared.spec, shared.backend.clone()),
            copying: Copying::Stays,
            batches_reread: 0,
            shared,
            task,
            chains,
            unit,
            topology,
            owned,
            clocks,
            started: Started::new(),
            reading,
            checked,
            has_all_clocks: false,
            outage_wait: Duration::ZERO,
            units,
            finish,
        })
    }

    /// Processes jobs until there are none, one fails, or the worker is told to finish. Returns true if the worker only
    /// rests, and has to be run again.
    pub(super) async fn run(&mut self, jobs: &mut mpsc::Receiver<Job>, first: Option<Job>) -> bool {
        let working = async {
            if let Some(job) = first {
                self.work(&job).await?;
            }
            while let Some(job) = self.next_job(jobs).await? {
                self.work(&job).await?;
            }
            Ok(())
        };
        match working.await {
            Ok(()) => return true,
            Err(Halt::Asked) => self.send_unit(None).await,
            Err(halt) => self.send_unit(Some(halt)).await,
        }
        false
    }

    /// Returns the next job. If none is queued, the unit is sent before the wait. While a commit is in flight, the
    /// next job adds to the unit instead: a unit that waited in the queue would delay later records by a whole commit.
    /// Returns none if no job has come for a while, and all results are sent.
    async fn next_job(&mut self, jobs: &mut mpsc::Receiver<Job>) -> Result<Option<Job>, Halt> {
        if self.finish.is_cancelled() {
            return Err(Halt::Asked);
        }
        if let Ok(job) = jobs.try_recv() {
            return Ok(Some(job));
        }
        let (finish, units) = (self.finish.clone(), self.units.clone());
        let mut rest = pin!(tokio::time::sleep(REST_AFTER));
        loop {
            let shared = Arc::clone(&self.shared);
            let due = self.unit.until_due(self.commit_interval(), shared.clock.wall_ms());
            tokio::select! {
                biased;
                () = finish.cancelled() => return Err(Halt::Asked),
                room = due.then(|()| units.reserve()), if !self.unit.is_empty() => match room {
                    Ok(room) => room.send(self.unit.take(None, self.shared.clock.wall_ms())),
                    // No one would commit later units.
                    Err(_) => finish.cancel(),
                },
                job = jobs.recv() => return job.map(Some).ok_or(Halt::Asked),
                () = self.until_next_moment() => self.fire_due_timers().await?,
                () = self.until_timers() => self.fire_due_timers().await?,
                () = shared.deployments.replaced(self.chains.generation()) => self.switch_deployment().await?,
                () = &mut rest, if self.unit.is_empty() => return Ok(None),
            }
        }
    }

    /// Returns zero if others wait for the commit: the stage before, a flush that closes windows, a rebalance, or the
    /// rewrite of a changelog.
    fn commit_interval(&self) -> Duration {
        let keys = &self.shared.spec.keys;
        let is_rewritten = |partition| self.state_of(partition).is_some_and(|state| state.has_slices());
        let is_revoked = || !self.owned.revoked.lock().is_empty();
        let is_prompt = keys.commit_interval.is_zero()
            || self.shared.is_follower
            || self.checked.flush.is_some()
            || is_revoked()
            || self.owned.partitions().into_iter().any(is_rewritten);
        if is_prompt { Duration::ZERO } else { keys.commit_interval }
    }

    pub(in crate::stage) async fn send_unit(&mut self, ending: Option<Halt>) {
        if self.unit.is_empty() && ending.is_none() {
            return;
        }
        let unit = self.unit.take(ending, self.shared.clock.wall_ms());
        if self.units.send(unit).await.is_err() {
            // No one would commit later units.
            self.finish.cancel();
        }
    }

    /// Switches to the instances of the current deployment, between two batches. Outputs of the old instances are sent
    /// first, under their versions.
    async fn switch_deployment(&mut self) -> Result<(), Halt> {
        if self.shared.deployments.is_current(self.chains.generation()) {
            return Ok(());
        }
        self.send_unit(None).await;
        let before = self.shared.clock.monotonic();
        while !self.shared.deployments.is_current(self.chains.generation()) {
            self.chains = start_chains(&self.shared, self.task).await?;
        }
        self.shared.metrics.observe_swap(self.shared.clock.monotonic().saturating_sub(before));
        Ok(())
    }

    /// Maps the batches of a job, and fires the timers that are due.
    pub(in crate::stage) async fn work(&mut self, job: &Job) -> Result<(), Halt> {
        self.topology = Arc::clone(&job.topology);
        self.unit.use_topology(&job.topology);
        self.has_all_clocks = false;
        self.clocks.restore(job.notes.clone(), self.shared.spec.reads_times(), self.shared.clock.wall_ms());
        self.find_writers();
        // A slow plugin may need minutes for one job.
        job.fetched.iter().for_each(|fetched| self.report_lag(fetched, fetched.position));
        for fetched in &job.fetched {
            let FetchedPartition { topic, partition, .. } = fetched;
            let partition = TopicPartition { topic: Arc::clone(topic), partition: *partition };
            self.reading = partition.clone();
            let mut position = fetched.position;
            let mut batches = RecordBatch::batches(&fetched.batches).peekable();
            while let Some(batch) = batches.next() {
                self.check_finish().await?;
                if self.owned.revoked.lock().contains(&partition) {
                    break;
                }
                let batch = match batch {
                    Ok(batch) => batch,
                    // A fetch may end inside a batch. The next fetch begins with that batch.
                    Err(BatchError::Incomplete { .. }) => break,
                    Err(error) => return Err(self.input_failure(&error, position).into()),
                };
                self.pay(partition.partition).await?;
                self.switch_deployment().await?;
                self.start_partition(partition.partition).await?;
                if !self.complete_keys(partition.partition).await? {
                    break;
                }
                self.unit.begin_batch(self.shared.clock.monotonic());
                if let Some(state) = self.state_of(partition.partition) {
                    // A new group deletes the old state with its first offset, even if the plugin is not called.
                    self.unit.include(&state);
                    state.advance(self.moment().time);
                }
                let Some(end) = self.work_batch(fetched, &batch, &mut batches, position).await? else {
                    break;
                };
                position = position.max(end);
                self.advance_to(&partition, position)?;
                if let Some(state) = self.state_of(partition.partition) {
                    self.fire_timers(&state, TimerClock::Event).await?;
                }
                self.report_lag(fetched, position);
                if self.unit.is_full(self.shared.clock.monotonic()) {
                    self.send_unit(None).await;
                }
            }
        }
        self.originals.clear_cache();
        self.unit.jobs += 1;
        self.fire_due_timers().await
    }

    /// Reports the number of records that a partition has from `position` on.
    fn report_lag(&self, fetched: &FetchedPartition, position: i64) {
        let partition = TopicPartition { topic: Arc::clone(&fetched.topic), partition: fetched.partition };
        let lag = consumer_lag(position, fetched.log_start_offset, fetched.last_stable_offset);
        self.shared.metrics.set_lag(partition, lag, fetched.last_stable_offset);
    }

    pub(super) fn move_to(&mut self, partition: &TopicPartition, position: i64) {
        let metadata = self.metadata(partition);
        self.unit.move_to(partition.clone(), position, metadata);
    }

    /// Returns the offset after the batch and the `later` ones that were joined to it, unless the partition was revoked before.
    async fn work_batch<'a>(
        &mut self,
        fetched: &FetchedPartition,
        batch: &RecordBatch<'_>,
        later: &mut Peekable<impl Iterator<Item = Result<RecordBatch<'a>, BatchError>>>,
        position: i64,
    ) -> Result<Option<i64>, Halt> {
        let FetchedPartition { topic, partition, batches, .. } = fetched;
        let end = batch.next_offset();
        let mut input = match InputBatch::open(Position::Stream, topic, *partition, batch, batches, position)
        {
            Ok(Some(input)) => self.for_plugins(input),
            Ok(None) => return Ok(Some(end)),
            Err(error) => {
                return Ok(self.reject_batch(fetched, batch, position, &error).map(|()| Some(end))?);
            }
        };
        self.find_producer(batch).await;
        let (later_bytes, later_end) = self.join_later(&mut input, fetched, later);
        self.note_producer(batch);
        let first = position.max(input.base_offset);
        self.copying = self.copying_of(&input, first).await?;
        self.check_order(&input, first).await?;
        let input = self.take_inserts(input, position).await?;
        let is_whole = input.is_empty()
            || self.work_parts(fetched, &input, batch.size_in_bytes() + later_bytes, first).await?;
        Ok(is_whole.then_some(end.max(later_end)))
    }

    /// Maps a batch in as many calls as its plugins need. Returns false if the partition was revoked before its end.
    async fn work_parts(
        &mut self,
        fetched: &FetchedPartition,
        input: &InputBatch,
        mut bytes: usize,
        mut position: i64,
    ) -> Result<bool, Halt> {
        let described_max = self.shared.spec.keys.call_records_max.unwrap_or(usize::MAX);
        let mut input = Cow::Borrowed(input);
        let mut start = 0;
        loop {
            let records_max = self.chains.of(input.partition).records_max().min(described_max);
            let part = input.part(start, call_size(&input, start, records_max));
            let counts = BatchCounts::of(&part, bytes);
            if self
                .work_part(&part, counts, false)
                .await
                .map_err(|halt| with_place(halt, fetched, position))?
            {
                start += part.len();
                bytes = 0;
                let Some(next) = input.records.get(start) else { return Ok(true) };
                position = input.offset(next);
                // The unit has the results of this part, also if the next one fails.
                self.advance_to(&self.reading.clone(), position)?;
                self.report_lag(fetched, position);
            } else if self.chains.of(input.partition).narrow.needs_originals {
                drop(part);
                let rest = input.slice(start..input.len());
                input = Cow::Owned(self.whole_input(&rest).await?);
                start = 0;
            }
            if self.unit.is_full(self.shared.clock.monotonic()) {
                self.send_unit(None).await;
            }
            self.check_finish().await?;
            if self.owned.revoked.lock().contains(&self.reading) {
                return Ok(false);
            }
            self.switch_deployment().await?;
            self.unit.begin_batch(self.shared.clock.monotonic());
        }
    }

    /// Moves the position of the unit and of the partition's state.
    fn advance_to(&mut self, partition: &TopicPartition, position: i64) -> Result<(), Halt> {
        self.move_to(partition, position);
        if let Some(state) = self.state_of(partition.partition) {
            self.unit.include(&state);
            for check in self.shared.insert_checks.iter().filter(|check| *check.topic() == partition.topic) {
                check.note_passed(&state, position);
            }
            state.make_room().map_err(|error| {
                Halt::NoRoom(format!("can't write the state to the disk of this node: {error}"))
            })?;
            state.move_to(&partition.topic, position);
        }
        Ok(())
    }

    /// Maps the records of one call, and adds the results to the unit. If `is_needed`, none may be skipped after a failure.
    /// Returns false if nothing was added, and the caller must choose the records again.
    pub(super) async fn work_part(
        &mut self,
        input: &InputBatch,
        counts: BatchCounts,
        is_needed: bool,
    ) -> Result<bool, Halt> {
        let (plugin, error) = match self.transform(input).await? {
            Mapping::Done => {
                let rejected = self.append(input).await?;
                let records =
                    counts.records + self.chains.of(input.partition).narrow.further_inputs(|_| true);
                self.unit.end_batch(BatchCounts { records, rejected, ..counts });
                return Ok(true);
            }
            Mapping::Again => return Ok(false),
            Mapping::Failed(plugin, error) => (plugin, error),
        };
        let stops_at_crash = self.shared.spec.keys.stops_at_crash && error.is_plugin_crash();
        if is_needed || stops_at_crash || self.shared.spec.stops_at_failure(plugin) {
            return Err(self.stopped(input.partition, plugin, error));
        }
        self.restart_crashed(input.partition, plugin, &error).await?;
        self.shared.set_state(StageState::Running);
        let narrow = &mut self.chains.of_mut(input.partition).narrow;
        if narrow.further_inputs(|_| true) > 0 || narrow.letters_need_originals() {
            narrow.needs_originals = true;
            return Ok(false);
        }
        self.isolate(input).await.map(|()| true)
    }

    /// Maps one batch. Repeats this if the plugin asks for it, and after a crash that another attempt may avoid.
    async fn transform(&mut self, input: &InputBatch) -> Result<Mapping, Halt> {
        let (mut retries, mut crashes, mut memory_waits, mut has_waited) = (0, 0, 0, false);
        loop {
            self.pay(input.partition).await?;
            self.shared.feeds.begin(input.partition);
            let Some(mapped) = self.map(input).await? else { return Ok(Mapping::Again) };
            let Err((plugin, error)) = mapped else { break };
            if self.chains.of(input.partition).narrow.needs_originals {
                self.shared.set_state(StageState::Running);
                return Ok(Mapping::Again);
            }
            if self.chains.of_mut(input.partition).shrink(input, plugin, &error) {
                self.restart_crashed(input.partition, plugin, &error).await?;
                self.shared.set_state(StageState::Running);
                return Ok(Mapping::Again);
            }
            self.shared.metrics.count_error(error.kind());
            match &error {
                PluginError::Retry(reason) if retries < self.shared.spec.retry.retries => {
                    let backoff = self.shared.spec.retry.backoff(retries);
                    retries += 1;
                    self.wait(reason.clone(), backoff).await?;
                }
                PluginError::Stop(_) => return Err(self.stopped(input.partition, plugin, error)),
                PluginError::Retry(_) => return Ok(Mapping::Failed(plugin, error)),
                // The next session opens the state again.
                PluginError::State { reason } => return Err(Halt::NoRoom(reason.clone())),
                PluginError::Registry { .. }
                | PluginError::Service { .. }
                | PluginError::NodeMemory { .. } => {
                    self.wait_for_node(input.partition, plugin, &error, &mut memory_waits).await?;
                }
                _ => {
                    let note = format!("{error} (at {})", input.place());
                    let crash = Crash::of(&self.chains, input.partition, plugin, &note, crashes > 0);
                    if self.shared.crashed(crash) == AfterCrash::GiveUp {
                        return Ok(Mapping::Failed(plugin, error));
                    }
                    if self.shared.deployments.is_current(self.chains.generation()) {
                        self.restart_crashed(input.partition, plugin, &error).await?;
                    } else {
                        self.switch_deployment().await?;
                    }
                    crashes += 1;
                    self.wait(note, CRASH_BACKOFF).await?;
                }
            }
            has_waited = true;
        }
        if has_waited {
            self.shared.set_state(StageState::Running);
        }
        self.check_late(input).await?;
        self.wait_for_state_room(input.partition).await?;
        Ok(Mapping::Done)
    }

    /// Waits while a plugin of the partition's chain has used up its CPU share. Another version ends the
    /// wait.
    pub(super) async fn pay(&mut self, partition: i32) -> Result<(), Halt> {
        while self.chains.of(partition).is_in_debt() {
            self.send_unit(None).await;
            tokio::select! {
                biased;
                () = self.finish.cancelled() => return Err(Halt::Asked),
                () = self.shared.deployments.replaced(self.chains.generation()) => {}
                () = self.chains.of(partition).pay() => continue,
            }
            self.switch_deployment().await?;
        }
        Ok(())
    }

    /// Waits before another attempt. The results of earlier batches are sent first.
    pub(super) async fn wait(&mut self, reason: String, time: Duration) -> Result<(), Halt> {
        self.send_unit(None).await;
        self.shared.set_state(StageState::Waiting { reason });
        self.finish.run_until_cancelled(tokio::time::sleep(time)).await.ok_or(Halt::Asked)
    }

    /// Waits because the plugins of the node, or of a prefix, use all of their memory, or because the schema registry or a
    /// service does not answer. Neither this plugin nor its records are to blame. The next attempt uses the versions
    /// that were deployed meanwhile.
    pub(super) async fn wait_for_node(
        &mut self,
        partition: i32,
        index: usize,
        error: &PluginError,
        memory_waits: &mut u32,
    ) -> Result<(), Halt> {
        let reason = format!("plugin {}: {error}", self.chains.of(partition).plugin_name(index));
        *memory_waits += u32::from(matches!(error, PluginError::NodeMemory { .. }));
        if *memory_waits > MEMORY_WAITS_MAX {
            return Err(Halt::NoRoom(reason));
        }
        // Restarted before the wait, because other plugins may need the memory of this instance.
        self.restart_crashed(partition, index, error).await?;
        match error {
            PluginError::Service { .. } => self.wait_for_service(reason).await?,
            _ => self.wait(reason, NODE_WAIT).await?,
        }
        self.switch_deployment().await
    }

    /// Replaces a plugin's instance if `error` is a crash.
    pub(super) async fn restart_crashed(
        &mut self,
        partition: i32,
        index: usize,
        error: &PluginError,
    ) -> Result<(), Halt> {
        if !error.is_crash() {
            return Ok(());
        }
        let chain = self.chains.of_mut(partition);
        let restarted = chain.restart(index).await;
        restarted.map_err(|error| not_started(chain.plugin_name(index), &error))
    }

    /// Creates the failure of a stage that stops because of a plugin.
    pub(super) fn stopped(&self, partition: i32, index: usize, error: PluginError) -> Halt {
        let is_crash = error.is_plugin_crash();
        let failure = Box::new(StageFailure::of_error(&error, self.chains.of(partition).plugin_name(index)));
        if is_crash { self.shared.with_rollback_hint(failure, index).into() } else { failure.into() }
    }

    /// Fails if the worker is told to finish. Lets the task that cancels the worker run, which shares its thread.
    pub(super) async fn check_finish(&self) -> Result<(), Halt> {
        tokio::task::yield_now().await;
        if self.finish.is_cancelled() { Err(Halt::Asked) } else { Ok(()) }
    }
}

/// Adds the topic, the partition and the offset to a failure.
fn with_place(halt: Halt, fetched: &FetchedPartition, offset: i64) -> Halt {
    match halt {
        Halt::Failed(mut failed) => {
            failed.topic = Some(fetched.topic.to_string());
            failed.partition = Some(fetched.partition);
            // If a part of the batch has failed, its offset is set already.
            failed.offset.get_or_insert(offset);
            Halt::Failed(failed)
        }
        halt => halt,
    }
}
