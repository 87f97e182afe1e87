//! A worker thread of an ingest or a view. It owns its plugin instances.

use std::sync::Arc;
use std::thread::{self, JoinHandle};

use millstream_record::RecordBatch;
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::InlineBatch;
use super::answer::{InlineAnswer, InlineError, InlineRecords, answer};
use super::dead_letters::{DeadLetterSender, PendingLetters};
use super::isolate::{CrashingRecords, SEARCH_TIME_MAX};
use super::spec::InlineSpec;
use crate::batch::{InputBatch, InputError};
use crate::plugin::PluginError;
use crate::stage::{
    AfterCrash, Chain, Crash, DeployedChains, Halt, Rejection, StageShared, StageState, TapFate, TappedBatch,
    UnitCounts, start_chains,
};

pub(super) struct Job {
    pub(super) batch: InlineBatch,
    pub(super) reply: oneshot::Sender<Result<Reply, InlineError>>,
}

pub(super) struct Reply {
    pub(super) answer: InlineAnswer,
    /// The letters that the requester must write, and the numbers that it counts afterwards.
    pub(super) letters: Option<(PendingLetters, UnitCounts)>,
}

pub(super) type Jobs = Arc<Mutex<mpsc::Receiver<Job>>>;

/// The result of a batch, and its rejected records if dead letters are written for them.
pub(super) struct Mapped {
    pub(super) answer: InlineAnswer,
    pub(super) rejections: Vec<Rejection>,
}

/// State that the workers of a binding share.
#[derive(Clone)]
pub(super) struct WorkerContext {
    pub(super) spec: Arc<InlineSpec>,
    pub(super) shared: Arc<StageShared>,
    pub(super) jobs: Jobs,
    pub(super) crashing_records: Arc<CrashingRecords>,
    /// Set if the binding writes rejected records as dead letters.
    pub(super) letters: Option<Arc<DeadLetterSender>>,
    /// When cancelled, the workers finish the batches in progress and end.
    pub(super) stop: CancellationToken,
}

pub(super) fn start(task: u32, context: WorkerContext) -> std::io::Result<JoinHandle<()>> {
    // The runtime needs only timers, for the plugins' time limits.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let name = format!("inline-{}-{task}", context.spec.stage.name);
    let worker = Worker { task, context, chains: None, failed: None };
    thread::Builder::new().name(name).spawn(move || runtime.block_on(worker.run()))
}

pub(super) struct Worker {
    task: u32,
    pub(super) context: WorkerContext,
    /// `None` until the chains could be started.
    pub(super) chains: Option<DeployedChains>,
    /// The last deployment that could not be started, and the reason.
    failed: Option<(u64, String)>,
}

impl Worker {
    async fn run(mut self) {
        loop {
            // If the start fails, it is retried with the next batch.
            if self.follow().await.is_ok() {
                self.context.shared.set_state(StageState::Running);
            }
            let Some(Job { batch, mut reply }) = self.next_job().await else { return };
            // The requester may have timed out.
            if reply.is_closed() {
                continue;
            }
            // Another version may have been deployed since the last start, and may not start.
            let mut ready = self.follow().await;
            while ready.is_ok() && self.is_in_debt(batch.partition) {
                if !self.pay(batch.partition, &mut reply).await {
                    break;
                }
                ready = self.follow().await;
            }
            let answer = match ready {
                // The request timed out while the plugin was throttled.
                Ok(()) if reply.is_closed() => continue,
                Ok(()) => self.map(&batch).await,
                Err(error) => Err(error),
            };
            // Fails if the requester no longer waits.
            let _ = reply.send(answer);
        }
    }

    fn is_in_debt(&self, partition: i32) -> bool {
        self.chains.as_ref().is_some_and(|chains| chains.of(partition).is_in_debt())
    }

    /// Waits until the plugins' CPU shares allow another call, or another version is deployed. Returns
    /// false if the requester no longer waits, or the binding stops.
    async fn pay(&self, partition: i32, reply: &mut oneshot::Sender<Result<Reply, InlineError>>) -> bool {
        let chains = self.chains.as_ref().expect("they were started before");
        tokio::select! {
            biased;
            () = reply.closed() => false,
            () = self.context.stop.cancelled() => false,
            () = self.context.shared.deployments.replaced(chains.generation()) => true,
            () = chains.of(partition).pay() => true,
        }
    }

    /// Returns the next batch. Starts new versions while it waits, before a batch needs them.
    async fn next_job(&mut self) -> Option<Job> {
        let jobs = Arc::clone(&self.context.jobs);
        loop {
            let shared = Arc::clone(&self.context.shared);
            let generation = self.chains.as_ref().map_or(0, DeployedChains::generation);
            tokio::select! {
                biased;
                () = self.context.stop.cancelled() => return None,
                job = async { jobs.lock().await.recv().await } => return job,
                () = shared.deployments.replaced(generation), if generation > 0 => {
                    // An error is reported for the next batch.
                    let _ = self.follow().await;
                }
            }
        }
    }

    /// Replaces the instances if another deployment is current.
    async fn follow(&mut self) -> Result<(), InlineError> {
        let deployments = &self.context.shared.deployments;
        if self.chains.as_ref().is_some_and(|chains| deployments.is_current(chains.generation())) {
            return Ok(());
        }
        // A failed start is not repeated while the plugin is throttled, because it costs as much CPU time as a
        // call.
        if let Some((generation, reason)) = &self.failed
            && deployments.is_current(*generation)
            && self.is_throttled()
        {
            return Err(InlineError::NotStarted(reason.clone()));
        }
        let before = self.context.shared.clock.monotonic();
        let swapped = self.chains.take().is_some();
        match start_chains(&self.context.shared, self.task).await {
            Ok(chains) => self.chains = Some(chains),
            Err(Halt::Failed(failure)) => return Err(self.not_started(failure.reason)),
            Err(Halt::NoRoom(reason)) => return Err(self.not_started(reason)),
            Err(Halt::Asked) => unreachable!("starting asks nobody"),
        }
        if swapped {
            self.context
                .shared
                .metrics
                .observe_swap(self.context.shared.clock.monotonic().saturating_sub(before));
        }
        Ok(())
    }

    fn not_started(&mut self, reason: String) -> InlineError {
        self.failed = Some((self.context.shared.deployments.current().generation, reason.clone()));
        InlineError::NotStarted(reason)
    }

    /// True if one of the current versions has used up its CPU share.
    fn is_throttled(&self) -> bool {
        let deployment = self.context.shared.deployments.current();
        let now = self.context.shared.clock.monotonic();
        deployment.versions().any(|plugin| self.context.shared.cpu_account(plugin).owed_until(now).is_some())
    }

    async fn map(&mut self, batch: &InlineBatch) -> Result<Reply, InlineError> {
        let InlineBatch { topic, partition, batch: bytes } = batch;
        let opened = RecordBatch::new(bytes).map_err(InputError::from)?;
        let from = opened.base_offset();
        let input =
            InputBatch::open(self.context.spec.stage.position, topic, *partition, &opened, bytes, from)?;
        // The batch is a control batch or has no records.
        let Some(input) = input else { return Ok(Reply { answer: InlineAnswer::Unchanged, letters: None }) };
        let found = self.found(&input);
        let Mapped { answer, rejections } = match found.is_empty() {
            true => self.map_batch(&input).await?,
            false => self.isolate(&input, found).await?,
        };
        let (records_out, rejected) = match &answer {
            InlineAnswer::Unchanged => (input.len(), 0),
            InlineAnswer::Records(records) => (records.records.len(), records.rejected),
            InlineAnswer::Rejected(rejected) => (0, rejected.len()),
        };
        let counts = UnitCounts {
            records_late: 0,
            records_in: input.len() as u64,
            records_out: records_out as u64,
            records_rejected: rejected as u64,
            bytes_in: bytes.len() as u64,
            batches_in: 1,
            bytes_out: 0,
        };
        let Some(sender) = self.context.letters.clone().filter(|_| !rejections.is_empty()) else {
            self.context.shared.count_inline(&counts);
            return Ok(Reply { answer, letters: None });
        };
        let rejections = Rejection::first_of_each(rejections);
        let plugins = self.chains.as_ref().expect("they were started before").plugins(input.partition);
        Ok(Reply { answer, letters: Some((PendingLetters { sender, input, rejections, plugins }, counts)) })
    }

    /// Maps a batch in as many calls as its plugins need.
    async fn map_batch(&mut self, input: &InputBatch) -> Result<Mapped, InlineError> {
        self.context.shared.feeds.begin(input.partition);
        self.context.shared.feed_batch(input);
        let budget = self.context.spec.budget;
        // A record that loops must be found even if its requester has given up, so that the version can be rolled back.
        let deadline = self.context.shared.clock.monotonic() + budget.max(SEARCH_TIME_MAX);
        let mut whole = InlineRecords::default();
        let mut refused = Vec::new();
        let mut rejections = Vec::new();
        let mut start = 0;
        while start < input.count() {
            if self.context.shared.clock.monotonic() > deadline {
                return Err(InlineError::Late { budget });
            }
            let chain = self.chains.as_ref().expect("they were started before").of(input.partition);
            whole.check_size(chain)?;
            let part = input.part(start as usize, chain.records_max());
            let Some(mapped) = self.map_part(&part).await? else { continue };
            if part.len() == input.len() {
                return Ok(mapped);
            }
            match mapped.answer {
                InlineAnswer::Rejected(bad) => {
                    refused.extend(bad.into_iter().map(|(at, why)| (start + at, why)))
                }
                answer => whole.append(&part, answer),
            }
            rejections.extend(
                mapped.rejections.into_iter().map(|of| Rejection { origin: start + of.origin, ..of }),
            );
            start += part.count();
        }
        let answer =
            if refused.is_empty() { InlineAnswer::Records(whole) } else { InlineAnswer::Rejected(refused) };
        Ok(Mapped { answer, rejections })
    }

    /// Returns none if the records are too many for one call.
    async fn map_part(&mut self, input: &InputBatch) -> Result<Option<Mapped>, InlineError> {
        let mut crashed = false;
        loop {
            let chains = self.chains.as_mut().expect("they were started before");
            let transformed = chains.of_mut(input.partition).transform(input).await;
            let (index, error) = match transformed {
                Ok(()) => break,
                Err(failed) => failed,
            };
            if chains.of_mut(input.partition).shrink(input, index, &error) {
                return self.restart(input.partition, index).await.map(|()| None);
            }
            self.context.shared.metrics.count_error(error.kind());
            let plugin = chains.of(input.partition).plugin_name(index).to_owned();
            if !error.is_plugin_crash() {
                return Err(self.not_mapped(plugin, error));
            }
            if !self.after_crash(input, index, &error, crashed).await? {
                return match self.may_isolate() {
                    true => self.isolate(input, Vec::new()).await.map(Some),
                    false => Err(self.not_mapped(plugin, error)),
                };
            }
            crashed = true;
        }
        let chains = self.chains.as_ref().expect("they were started before");
        let chain = chains.of(input.partition);
        let answer = answer(chain, input, &self.context.spec.stage.on_error)?;
        self.show(chain, input, &answer);
        // The status also shows the reason, because few clients show a broker's error for a single record.
        let rejected = chain.output(input).rejected;
        if let Some(last) = rejected.last() {
            self.context.shared.set_last_rejection(&last.reason);
        }
        let rejections = if self.context.letters.is_some() { rejected.to_vec() } else { Vec::new() };
        Ok(Some(Mapped { answer, rejections }))
    }

    pub(super) fn not_mapped(&mut self, plugin: String, error: PluginError) -> InlineError {
        match error {
            // Neither the plugin nor the batch is to blame.
            PluginError::NodeMemory { .. } | PluginError::Registry { .. } => {
                self.without_instances(error.to_string())
            }
            error => InlineError::Plugin { plugin, error },
        }
    }

    /// Drops the instances. They are started again for the next batch.
    pub(super) fn without_instances(&mut self, reason: String) -> InlineError {
        self.chains = None;
        self.not_started(reason)
    }

    /// Sends the batch and its result to open taps.
    pub(super) fn show(&self, chain: &Chain, input: &InputBatch, answer: &InlineAnswer) {
        if !self.context.shared.taps.is_open() {
            return;
        }
        let output = chain.output(input);
        let rejections = Rejection::first_of_each(output.rejected.to_vec());
        // A refused batch has no outputs at all.
        let refused = matches!(answer, InlineAnswer::Rejected(_));
        let batch = TappedBatch {
            input,
            output: (!refused).then_some(&output),
            rejections: &rejections,
            rejected: if refused { TapFate::Refused } else { self.context.spec.stage.on_error.fate() },
            without_output: if refused { TapFate::Refused } else { TapFate::Dropped },
        };
        let to: Arc<str> = self.context.spec.name.as_str().into();
        let name = |index: usize| chain.plugin_name(index).to_owned();
        self.context.shared.taps.show(&batch, name, |_| (Arc::clone(&to), input.partition));
    }

    /// Replaces an instance that has crashed.
    pub(super) async fn restart(&mut self, partition: i32, index: usize) -> Result<(), InlineError> {
        let chains = self.chains.as_mut().expect("they were started before");
        let restarted = chains.of_mut(partition).restart(index).await;
        restarted.map_err(|error| self.without_instances(error.to_string()))
    }

    /// Reports to open taps that a plugin crashed on these records, which are removed.
    pub(super) fn show_crashed(&self, chain: &Chain, input: &InputBatch, plugin: usize, reason: &Arc<str>) {
        if !self.context.shared.taps.is_open() {
            return;
        }
        let rejections = Rejection::of_all(input, Some(plugin), reason);
        let fate = self.context.spec.stage.on_error.fate();
        let name = |index: usize| chain.plugin_name(index).to_owned();
        self.context.shared.taps.show_rejected(input, &rejections, fate, name);
    }

    /// Handles a crash. Returns true if the batch may be retried with another instance or another version.
    async fn after_crash(
        &mut self,
        input: &InputBatch,
        index: usize,
        error: &PluginError,
        again: bool,
    ) -> Result<bool, InlineError> {
        let chains = self.chains.as_mut().expect("they were started before");
        let note = format!("{error} (at {})", input.place());
        let crash = Crash::of(chains, input.partition, index, &note, again);
        let may_try = self.context.shared.crashed(crash) != AfterCrash::GiveUp;
        if self.context.shared.deployments.is_current(chains.generation()) {
            self.restart(input.partition, index).await?;
        } else {
            self.follow().await?;
        }
        Ok(may_try)
    }
}
