//! Processes batches on the worker thread: opens a batch, maps it through the plugins, and handles their failures.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use millstream_port::{FetchedPartition, TopicPartition};
use millstream_record::{BatchError, RecordBatch};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::clocks::Clocks;
use super::rest::REST_AFTER;
use super::unit::{BatchCounts, Ending, Unit, UnitBuilder};
use super::{Job, OwnedStates, Topology};
use crate::batch::{InputBatch, Position};
use crate::plugin::PluginError;
use crate::stage::deployment::instances::{DeployedChains, not_started, start_chains};
use crate::stage::deployment::{AfterCrash, Crash};
use crate::stage::observe::consumer_lag::consumer_lag;
use crate::stage::output::repartition::{REPARTITION_PREFIX, with_source, without_row_marks};
use crate::stage::spec::OnError;
use crate::stage::status::{StageFailure, StageShared, StageState};
use crate::stage::task::event_time::Moment;
use crate::state::TimerClock;

/// The number of waits for memory after which a stage releases everything, including the memory of its other plugins,
/// and starts again.
const MEMORY_WAITS_MAX: u32 = 30;
const MEMORY_WAIT: Duration = Duration::from_secs(1);
/// The wait before the schema registry is asked again.
const REGISTRY_WAIT: Duration = Duration::from_secs(1);
/// The wait before a batch that crashed a plugin is tried again.
const CRASH_BACKOFF: Duration = Duration::from_millis(100);

/// Processes the batches of one task. It owns the plugin instances.
pub(in crate::stage) struct BatchProcessor {
    pub(super) shared: Arc<StageShared>,
    task: u32,
    pub(super) chains: DeployedChains,
    pub(super) unit: UnitBuilder,
    /// The topology of the last job.
    pub(super) topology: Arc<Topology>,
    pub(super) owned: OwnedStates,
    pub(super) clocks: Clocks,
    /// The partition of the last batch.
    pub(super) reading: TopicPartition,
    /// The moment that the timers of all partitions were checked at.
    pub(super) checked: Moment,
    /// True if the event time was found to follow all producers, after the last job was fetched.
    pub(super) has_all_clocks: bool,
    units: mpsc::Sender<Unit>,
    finish: CancellationToken,
}

/// The reason why a job is not completed.
pub(crate) enum Halt {
    /// The stage is told to stop. Its finished batches are committed.
    Asked,
    Failed(Box<StageFailure>),
    /// The node has no capacity for an instance.
    NoRoom(String),
}

impl From<Box<StageFailure>> for Halt {
    fn from(failure: Box<StageFailure>) -> Self {
        Self::Failed(failure)
    }
}

/// The result of a wait for a job.
enum Next {
    Job(Job),
    /// No job has come for a while, and all results are sent.
    Rest,
    End,
}

/// The reason why a batch was not mapped.
pub(super) enum Unmapped {
    Halt(Halt),
    /// The plugin at this index fails at the batch, and no other version may be tried.
    Bad(usize, PluginError),
}

impl BatchProcessor {
    pub(in crate::stage) async fn start(
        shared: Arc<StageShared>,
        task: u32,
        owned: OwnedStates,
        units: mpsc::Sender<Unit>,
        finish: CancellationToken,
    ) -> Result<Self, Ending> {
        let chains = start_chains(&shared, task).await.map_err(|halt| match halt {
            Halt::Failed(failure) => Ending::Failed(failure),
            Halt::NoRoom(reason) => Ending::NoRoom(reason),
            Halt::Asked => unreachable!("starting asks nobody"),
        })?;
        let topology = Arc::default();
        let unit = UnitBuilder::new(Arc::clone(&topology), shared.spec.compression);
        let (clocks, checked) = Default::default();
        let reading = TopicPartition { topic: Arc::default(), partition: 0 };
        Ok(Self {
            shared,
            task,
            chains,
            unit,
            topology,
            owned,
            clocks,
            reading,
            checked,
            has_all_clocks: false,
            units,
            finish,
        })
    }

    /// Processes jobs until there are none, one fails, or the worker is told to finish. Returns true if the worker only
    /// rests, and has to be run again.
    pub(super) async fn run(&mut self, jobs: &mut mpsc::Receiver<Job>, mut first: Option<Job>) -> bool {
        let ending = loop {
            let next = match first.take() {
                Some(job) => Ok(Next::Job(job)),
                None => self.next_job(jobs).await,
            };
            let worked = match next {
                Ok(Next::Rest) => return true,
                Ok(Next::End) => break None,
                Ok(Next::Job(job)) => self.work(&job).await,
                Err(halt) => Err(halt),
            };
            match worked {
                Ok(()) => {}
                Err(Halt::Asked) => break None,
                Err(Halt::Failed(failure)) => break Some(Ending::Failed(failure)),
                Err(Halt::NoRoom(reason)) => break Some(Ending::NoRoom(reason)),
            }
        };
        self.send_unit(ending).await;
        false
    }

    /// Returns the next job. If none is queued, the unit is sent before the wait. While a commit is in flight, the
    /// next job adds to the unit instead: a unit that waited in the queue would delay later records by a whole commit.
    async fn next_job(&mut self, jobs: &mut mpsc::Receiver<Job>) -> Result<Next, Halt> {
        if self.finish.is_cancelled() {
            return Ok(Next::End);
        }
        if let Ok(job) = jobs.try_recv() {
            return Ok(Next::Job(job));
        }
        let (finish, units) = (self.finish.clone(), self.units.clone());
        let mut rest = pin!(tokio::time::sleep(REST_AFTER));
        loop {
            let shared = Arc::clone(&self.shared);
            tokio::select! {
                biased;
                () = finish.cancelled() => return Ok(Next::End),
                room = self.unit.until_previous_committed().then(|()| units.reserve()), if !self.unit.is_empty() => match room {
                    Ok(room) => room.send(self.unit.take(None, self.shared.clock().wall_ms())),
                    // No one would commit later units.
                    Err(_) => finish.cancel(),
                },
                job = jobs.recv() => return Ok(job.map_or(Next::End, Next::Job)),
                () = self.until_next_moment() => self.fire_due_timers().await?,
                () = self.until_timers() => self.fire_due_timers().await?,
                () = shared.deployments.replaced(self.chains.generation()) => self.switch_deployment().await?,
                () = &mut rest, if self.unit.is_empty() => return Ok(Next::Rest),
            }
        }
    }

    pub(in crate::stage) async fn send_unit(&mut self, ending: Option<Ending>) {
        if self.unit.is_empty() && ending.is_none() {
            return;
        }
        let unit = self.unit.take(ending, self.shared.clock().wall_ms());
        if self.units.send(unit).await.is_err() {
            // No one would commit later units.
            self.finish.cancel();
        }
    }

    /// Switches to the instances of the current deployment, between two batches. Outputs of the old instances are sent
    /// first, under their versions.
    async fn switch_deployment(&mut self) -> Result<(), Halt> {
        self.send_unit(None).await;
        let before = self.shared.clock().monotonic();
        while !self.shared.deployments.is_current(self.chains.generation()) {
            self.chains = start_chains(&self.shared, self.task).await?;
        }
        self.shared.metrics.observe_swap(self.shared.clock().monotonic().saturating_sub(before));
        Ok(())
    }

    /// Maps the batches of a job, and fires the timers that are due.
    pub(in crate::stage) async fn work(&mut self, job: &Job) -> Result<(), Halt> {
        self.topology = Arc::clone(&job.topology);
        self.unit.use_topology(&job.topology);
        self.has_all_clocks = false;
        self.clocks.restore(
            job.notes.clone(),
            self.shared.spec.time.field.is_some(),
            self.shared.clock().wall_ms(),
        );
        // A slow plugin may need minutes for one job.
        job.fetched.iter().for_each(|fetched| self.report_lag(fetched, fetched.position));
        for fetched in &job.fetched {
            let FetchedPartition { topic, partition, .. } = fetched;
            let partition = TopicPartition { topic: Arc::clone(topic), partition: *partition };
            self.reading = partition.clone();
            let mut position = fetched.position;
            for batch in RecordBatch::batches(&fetched.batches) {
                // Lets the task that cancels the worker run, which shares its thread.
                tokio::task::yield_now().await;
                if self.finish.is_cancelled() {
                    return Err(Halt::Asked);
                }
                let batch = match batch {
                    Ok(batch) => batch,
                    // A fetch may end inside a batch. The next fetch begins with that batch.
                    Err(BatchError::Incomplete { .. }) => break,
                    Err(error) => return Err(self.failure("input", &error, fetched, position).into()),
                };
                self.pay(partition.partition).await?;
                if !self.shared.deployments.is_current(self.chains.generation()) {
                    self.switch_deployment().await?;
                }
                self.unit.begin_batch(self.shared.clock().monotonic());
                if let Some(state) = self.state_of(partition.partition) {
                    // A new group deletes the old state with its first offset, even if the plugin is not called.
                    self.unit.include(&state);
                    state.advance(self.moment().time);
                }
                self.work_batch(job, fetched, &batch, position).await?;
                position = position.max(batch.next_offset());
                self.move_to(&partition, position);
                if let Some(state) = self.state_of(partition.partition) {
                    state.make_room().map_err(|error| {
                        Halt::NoRoom(format!("can't write the state to the disk of this node: {error}"))
                    })?;
                    state.move_to(&partition.topic, position);
                    self.fire_timers(&job.topology, &state, TimerClock::Event).await?;
                }
                self.report_lag(fetched, position);
                if self.unit.is_full(self.shared.clock().monotonic()) {
                    self.send_unit(None).await;
                }
            }
        }
        self.unit.end_job();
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

    async fn work_batch(
        &mut self,
        job: &Job,
        fetched: &FetchedPartition,
        batch: &RecordBatch<'_>,
        position: i64,
    ) -> Result<(), Halt> {
        let FetchedPartition { topic, partition, batches, .. } = fetched;
        let input = match InputBatch::open(Position::Stream, topic, *partition, batch, batches, position) {
            Ok(Some(input))
                if self.shared.spec.keys.has_state_by_key && !topic.starts_with(REPARTITION_PREFIX) =>
            {
                without_row_marks(input)
            }
            Ok(Some(input)) => with_source(input),
            Ok(None) => return Ok(()),
            Err(error) => return Ok(self.reject_batch(job, fetched, batch, position, &error)?),
        };
        if !batch.is_transactional() {
            self.note_plain_batch();
        }
        let first = position.max(input.base_offset);
        if let Some(order) = &self.shared.row_order {
            order.check(&input).await.map_err(|reason| self.failure("input", &reason, fetched, first))?;
        }
        let Some(records_max) = self.shared.spec.keys.call_records_max.filter(|max| input.len() > *max)
        else {
            return self
                .work_part(job, &input, batch.size_in_bytes())
                .await
                .map_err(|halt| with_place(halt, fetched, first));
        };
        for start in (0..input.len()).step_by(records_max) {
            let part = input.slice(start..input.len().min(start + records_max));
            let first = part.offset(&part.records[0]);
            if start > 0 {
                // The unit has the results of the parts before, also if this one fails.
                self.move_to(&self.reading.clone(), first);
                tokio::task::yield_now().await;
                if self.finish.is_cancelled() {
                    return Err(Halt::Asked);
                }
            }
            let bytes = if start == 0 { batch.size_in_bytes() } else { 0 };
            self.work_part(job, &part, bytes).await.map_err(|halt| with_place(halt, fetched, first))?;
        }
        Ok(())
    }

    /// Maps the records of one call, and adds the results to the unit. `bytes` count as read.
    async fn work_part(&mut self, job: &Job, input: &InputBatch, bytes: usize) -> Result<(), Halt> {
        match self.transform(input).await {
            Ok(()) => {}
            Err(Unmapped::Halt(halt)) => return Err(halt),
            Err(Unmapped::Bad(plugin, error)) if self.shared.spec.on_error == OnError::Stop => {
                return Err(self.stopped(input.partition, plugin, error));
            }
            Err(Unmapped::Bad(plugin, error)) => {
                self.restart_crashed(input.partition, plugin, &error).await?;
                self.shared.set_state(StageState::Running);
                return self.isolate(&job.topology, input).await;
            }
        }
        let rejected = self.append(&job.topology, input)?;
        self.unit.end_batch(BatchCounts {
            records: input.len(),
            rejected,
            bytes,
            bytes_uncompressed: input.section.len(),
        });
        Ok(())
    }

    /// Maps one batch. Repeats this if the plugin asks for it, and after a crash that another attempt may avoid.
    pub(super) async fn transform(&mut self, input: &InputBatch) -> Result<(), Unmapped> {
        let (mut retries, mut crashes, mut memory_waits, mut has_waited) = (0, 0, 0, false);
        loop {
            self.pay(input.partition).await.map_err(Unmapped::Halt)?;
            let chain = self.chains.of_mut(input.partition);
            let (plugin, error) = match chain.transform(input).await {
                Ok(()) => break,
                Err(failed) => failed,
            };
            self.shared.metrics.count_error(error.kind());
            let waited = match &error {
                PluginError::Retry(reason) if retries < self.shared.spec.retry.retries => {
                    let backoff = self.shared.spec.retry.backoff(retries);
                    retries += 1;
                    self.wait(reason.clone(), backoff).await
                }
                PluginError::Stop(_) => Err(self.stopped(input.partition, plugin, error)),
                PluginError::Retry(_) => return Err(Unmapped::Bad(plugin, error)),
                // The next session opens the state again.
                PluginError::State { reason } => Err(Halt::NoRoom(reason.clone())),
                PluginError::Registry { .. } => {
                    has_waited = true;
                    self.wait_for_registry(input.partition, plugin, &error).await
                }
                PluginError::NodeMemory { .. } => {
                    memory_waits += 1;
                    self.wait_for_memory(input.partition, plugin, &error, memory_waits).await
                }
                _ => {
                    let note = format!("{error} (at {})", input.place());
                    let again = self.after_crash(input.partition, plugin, &error, &note, crashes > 0).await;
                    match again {
                        Ok(true) => {}
                        Ok(false) => return Err(Unmapped::Bad(plugin, error)),
                        Err(halt) => return Err(Unmapped::Halt(halt)),
                    }
                    crashes += 1;
                    self.wait(note, CRASH_BACKOFF).await
                }
            };
            waited.map_err(Unmapped::Halt)?;
        }
        if has_waited || retries + crashes + memory_waits > 0 {
            self.shared.set_state(StageState::Running);
        }
        self.check_late(input).await.map_err(Unmapped::Halt)?;
        self.wait_for_state_room(input.partition).await.map_err(Unmapped::Halt)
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

    /// Waits because the plugins of the node, or of a prefix, use all of their memory. Neither this plugin nor its records are to
    /// blame.
    pub(super) async fn wait_for_memory(
        &mut self,
        partition: i32,
        index: usize,
        error: &PluginError,
        waits: u32,
    ) -> Result<(), Halt> {
        let reason = format!("plugin {}: {error}", self.chains.of(partition).plugin_name(index));
        if waits > MEMORY_WAITS_MAX {
            return Err(Halt::NoRoom(reason));
        }
        // Restarted before the wait, because other plugins may need the memory of this instance.
        self.restart_crashed(partition, index, error).await?;
        self.wait_and_follow(reason, MEMORY_WAIT).await
    }

    /// Waits because the schema registry does not answer. There is no limit: no record is to blame.
    pub(super) async fn wait_for_registry(
        &mut self,
        partition: i32,
        index: usize,
        error: &PluginError,
    ) -> Result<(), Halt> {
        let reason = format!("plugin {}: {error}", self.chains.of(partition).plugin_name(index));
        self.restart_crashed(partition, index, error).await?;
        self.wait_and_follow(reason, REGISTRY_WAIT).await
    }

    /// Waits before another attempt, which uses the versions that were deployed meanwhile.
    async fn wait_and_follow(&mut self, reason: String, time: Duration) -> Result<(), Halt> {
        self.wait(reason, time).await?;
        if !self.shared.deployments.is_current(self.chains.generation()) {
            self.switch_deployment().await?;
        }
        Ok(())
    }

    /// Handles a crash of a plugin. Returns true if the batch may be tried again, with a new instance or another
    /// version. `note` describes the crash and its place.
    async fn after_crash(
        &mut self,
        partition: i32,
        index: usize,
        error: &PluginError,
        note: &str,
        again: bool,
    ) -> Result<bool, Halt> {
        match self.shared.crashed(Crash::of(&self.chains, partition, index, note, again)) {
            AfterCrash::GiveUp => return Ok(false),
            AfterCrash::Again | AfterCrash::RolledBack(_) => {}
        }
        if self.shared.deployments.is_current(self.chains.generation()) {
            self.restart_crashed(partition, index, error).await?;
        } else {
            self.switch_deployment().await?;
        }
        Ok(true)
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
        let plugin = self.chains.of(partition).plugin_name(index).to_owned();
        let is_crash = error.is_plugin_crash();
        let failure = plugin_failure(plugin, error);
        if is_crash { self.shared.with_rollback_hint(failure, index).into() } else { failure.into() }
    }

    pub(super) fn is_finishing(&self) -> bool {
        self.finish.is_cancelled()
    }
}

fn plugin_failure(plugin: String, error: PluginError) -> Box<StageFailure> {
    let base = StageFailure { plugin: Some(plugin), ..StageFailure::without_batch(error.kind(), &error) };
    Box::new(match error {
        PluginError::Trap { backtrace, .. } => StageFailure { backtrace, ..base },
        _ => base,
    })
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
