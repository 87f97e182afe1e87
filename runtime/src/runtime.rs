//! The stages that run on this node.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | a stage's task, `parallelism` of them | the stage's `TaskTracker`, here | its stage is stopped, or one of its siblings fails |
//! | the follower of a stage's event time | the stage's `TaskTracker` | its stage is stopped or fails |
//! | a task's worker thread | the stage's task | the task ends, or has had no work for a second |

mod capacity;
mod change;
mod inlines;
mod lockstep;
mod pauses;
mod state;
mod swap;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
pub use millstream_api::pipelines::StageChanges as Applied;
use millstream_base::gather::Gather as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::change::{Change, stays_finished};
use self::inlines::Inlines;
pub use self::lockstep::{BulkTopics, Lockstep, LockstepOptions, StoredRecord};
pub use self::pauses::Pauses;
pub use self::state::StateQueryError;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::inline::{DeadLetterSender, Inline, InlineSpec, RunningInline};
use crate::limits::PrefixLimits;
use crate::pipeline::{Pipeline, PipelineSpec, PluginSource, Problem};
use crate::plugin::{PluginLogs, Prefixes};
use crate::runner::run_runner;
use crate::stage::{
    AnyFactory, EventTime, PortFactory, Rerun, RuntimeMetrics, Shadow, StageEvent, StageShared, StageSpec,
    StageStatus, Tap, TapError, TapFilter, run_stage,
};
use crate::state::{Placement, StateBackend};
use crate::time::Flows;

/// Events that may wait for the receiver.
const EVENTS_MAX: usize = 256;

/// Starts, stops and reports stages. The running stages are in one mutex that is never held across an await. Changes
/// run one after the other.
pub struct Runtime {
    factory: AnyFactory,
    metrics: RuntimeMetrics,
    clock: SharedClock,
    environment: Environment,
    handle: tokio::runtime::Handle,
    stop: CancellationToken,
    running: Mutex<BTreeMap<StageKey, Running>>,
    /// The pauses of each pipeline.
    pauses: Mutex<BTreeMap<String, Pauses>>,
    inlines: Inlines,
    changes: tokio::sync::Mutex<()>,
    events: mpsc::Sender<StageEvent>,
    logs: Arc<PluginLogs>,
    prefixes: Arc<Prefixes>,
    /// None if plugins can't keep state.
    state: Option<StateBackend>,
    /// None if stages have no event time.
    flows: Option<Arc<dyn Flows>>,
    /// The receiver, until `events` returns it.
    event_receiver: Mutex<Option<mpsc::Receiver<StageEvent>>>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct StageKey {
    pipeline: String,
    stage: String,
}

#[derive(Clone)]
struct Running {
    shared: Arc<StageShared>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Runtime {
    /// Creates a runtime without stages. Stages run on the tokio runtime of `handle`, and their plugins on threads of
    /// their own.
    pub fn new(
        factory: impl PortFactory,
        metrics: RuntimeMetrics,
        clock: SharedClock,
        environment: Environment,
        handle: tokio::runtime::Handle,
    ) -> Self {
        let (events, event_receiver) = mpsc::channel(EVENTS_MAX);
        Self {
            factory: Arc::new(factory),
            metrics,
            logs: Arc::new(PluginLogs::new(Arc::clone(&clock))),
            clock,
            environment,
            handle,
            stop: CancellationToken::new(),
            running: Mutex::default(),
            pauses: Mutex::default(),
            inlines: Inlines::default(),
            changes: tokio::sync::Mutex::default(),
            events,
            prefixes: Arc::default(),
            state: None,
            flows: None,
            event_receiver: Mutex::new(Some(event_receiver)),
        }
    }

    /// Lets plugins keep state.
    #[must_use]
    pub fn with_state(self, backend: StateBackend) -> Self {
        Self { state: Some(backend), ..self }
    }

    /// Gives stages an event time.
    #[must_use]
    pub fn with_flows(self, flows: Arc<dyn Flows>) -> Self {
        Self { flows: Some(flows), ..self }
    }

    /// Returns a runtime for stages that have the names of this one's. They share its limits and its memory for state, and
    /// have metrics that nobody exports. `ports` and `placement` wrap those of this one.
    pub fn beside<F: PortFactory>(
        &self,
        ports: impl FnOnce(AnyFactory) -> F,
        placement: impl FnOnce(Arc<dyn Placement>) -> Arc<dyn Placement>,
        flows: Arc<dyn Flows>,
    ) -> Self {
        let metrics = RuntimeMetrics::register(&mut Default::default());
        let (clock, environment) = (Arc::clone(&self.clock), self.environment.clone());
        Self {
            stop: self.stop.child_token(),
            prefixes: Arc::clone(&self.prefixes),
            state: self
                .state
                .clone()
                .map(|state| StateBackend { placement: placement(state.placement), ..state }),
            flows: Some(flows),
            ..Self::new(ports(Arc::clone(&self.factory)), metrics, clock, environment, self.handle.clone())
        }
    }

    /// Replaces the limits of all prefixes of pipeline names. They take effect in running stages, too.
    pub fn set_prefix_limits(&self, limits: &BTreeMap<String, PrefixLimits>) {
        self.prefixes.set_limits(limits);
        if let Some(backend) = &self.state {
            let of_state =
                limits.iter().filter_map(|(prefix, of)| Some((prefix.clone(), of.state_bytes_max?)));
            backend.stores.budget().set_limits(of_state.gather());
        }
    }

    /// Returns the events of the stages. There is one receiver: the second call returns none.
    pub fn events(&self) -> Option<mpsc::Receiver<StageEvent>> {
        self.event_receiver.lock().take()
    }

    /// Returns an error if the node can't run the pipeline's stages beside those of the other pipelines. `plugins` says
    /// which plugins have a canary, which needs more instances. The error has the stage's place in the file.
    pub fn check_capacity(&self, spec: &PipelineSpec, plugins: &dyn PluginSource) -> Result<(), Problem> {
        let running = self.running.lock();
        let others = running.iter().filter(|(key, _)| key.pipeline != spec.name);
        let others = others.map(|(_, running)| Arc::clone(&running.shared));
        let others: Vec<_> = others.chain(self.inlines.others(&spec.name)).collect();
        drop(running);
        let needs_of = |shared: &Arc<StageShared>| {
            let current = shared.deployments.current();
            let instances = capacity::instances_of(current.plugins.len(), current.canary.is_some());
            (shared.spec.parallelism, instances)
        };
        let has_canary =
            |plugin: &str| plugins.versions(plugin).is_some_and(|versions| versions.canary.is_some());
        capacity::check(spec, others.iter().map(needs_of), has_canary)
    }

    /// Makes the running stages of a pipeline those of `pipeline`. An unchanged stage continues undisturbed. A stage of
    /// which only plugin versions changed swaps them between two batches, and stays in its group. A paused stage stays
    /// paused. After `shutdown` this does nothing. If this future is dropped, some stages may stay stopped until the
    /// pipeline is applied again.
    pub fn apply<'a>(&'a self, pipeline: &'a Pipeline) -> BoxFuture<'a, Applied> {
        Box::pin(self.apply_pipeline(pipeline))
    }

    async fn apply_pipeline(&self, pipeline: &Pipeline) -> Applied {
        let _changes = self.changes.lock().await;
        let mut applied = Applied::default();
        if self.stop.is_cancelled() {
            return applied;
        }
        let wanted: BTreeMap<&str, &StageSpec> =
            pipeline.stages.iter().map(|stage| (stage.name.as_str(), stage)).gather();
        let pauses = self.pauses.lock().get(&pipeline.name).cloned().unwrap_or_default();
        let (mut stopping, mut swapping) = (Vec::new(), Vec::new());
        for (name, running) in self.stages_of(&pipeline.name) {
            match wanted.get(name.as_str()) {
                Some(spec) if pauses.is_paused(&name) => match running.is_paused_as(spec) {
                    true => applied.paused.push(name),
                    false => stopping.push(running),
                },
                Some(spec) => match running.change_to(spec) {
                    Change::Keep => applied.unchanged.push(name),
                    Change::Swap => {
                        swapping.push((running, *spec));
                        applied.swapped.push(name);
                    }
                    Change::Restart => {
                        stopping.push(running);
                        applied.restarted.push(name);
                    }
                },
                None => {
                    stopping.push(running);
                    self.running.lock().remove(&key(&pipeline.name, &name));
                    applied.removed.push(name);
                }
            }
        }
        stop_all(stopping).await;
        for (running, spec) in swapping {
            swap::swap(&running.shared, spec).await;
        }
        for spec in &pipeline.stages {
            let kept = [&applied.unchanged, &applied.swapped, &applied.paused];
            if kept.iter().any(|kept| kept.contains(&spec.name)) {
                continue;
            }
            let running = if pauses.is_paused(&spec.name) {
                applied.paused.push(spec.name.clone());
                self.create_paused(spec.clone())
            } else {
                if !applied.restarted.contains(&spec.name) {
                    applied.started.push(spec.name.clone());
                }
                let before = self.running.lock().get(&key(&spec.pipeline, &spec.name)).cloned();
                if let Some(paused) = before.filter(|before| before.shared.is_paused()) {
                    // From here on its tasks report the lag.
                    paused.shared.metrics.clear_lag();
                }
                self.start(spec.clone())
            };
            self.running.lock().insert(key(&spec.pipeline, &spec.name), running);
        }
        let start = |spec: &InlineSpec| self.start_inline(spec);
        self.inlines.apply(&pipeline.name, &pipeline.inlines, start, &mut applied).await;
        let inlines = pipeline.inlines.iter().map(|inline| &inline.stage);
        self.metrics.retain(&pipeline.name, pipeline.stages.iter().chain(inlines));
        applied
    }

    /// Stops all stages of a pipeline. The result is empty if it has none.
    pub fn remove<'a>(&'a self, pipeline: &'a str) -> BoxFuture<'a, Applied> {
        Box::pin(self.remove_pipeline(pipeline))
    }

    async fn remove_pipeline(&self, pipeline: &str) -> Applied {
        let _changes = self.changes.lock().await;
        let (removed, stopping): (Vec<String>, Vec<Running>) = self.stages_of(pipeline).into_iter().unzip();
        stop_all(stopping).await;
        self.running.lock().retain(|key, _| key.pipeline != pipeline);
        self.pauses.lock().remove(pipeline);
        let mut applied = Applied { removed, ..Applied::default() };
        self.inlines.apply(pipeline, &[], |spec| self.start_inline(spec), &mut applied).await;
        self.metrics.retain(pipeline, std::iter::empty());
        applied
    }

    /// Stops the stages of a pipeline for which `is_meant` returns true. The others continue.
    pub fn remove_stages<'a>(
        &'a self,
        pipeline: &'a str,
        is_meant: fn(&StageSpec) -> bool,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let _changes = self.changes.lock().await;
            let (removed, kept): (Vec<_>, Vec<_>) =
                self.stages_of(pipeline).into_iter().partition(|(_, stage)| is_meant(&stage.shared.spec));
            let (names, stopping): (Vec<String>, Vec<Running>) = removed.into_iter().unzip();
            stop_all(stopping).await;
            self.running.lock().retain(|key, _| key.pipeline != pipeline || !names.contains(&key.stage));
            let kept = kept.iter().map(|(_, stage)| &stage.shared.spec);
            let inlines = self.inlines.of(pipeline);
            let inlines = inlines.iter().map(|inline| &inline.spec().stage);
            self.metrics.retain(pipeline, kept.chain(inlines));
        })
    }

    /// Stops all stages, after they have committed the batches in flight.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.stop.cancel();
            let _changes = self.changes.lock().await;
            let all = self.running.lock().values().cloned().collect();
            stop_all(all).await;
            self.inlines.shutdown().await;
        })
    }

    /// Returns the latest log lines of all plugins.
    pub fn logs(&self) -> &Arc<PluginLogs> {
        &self.logs
    }

    /// Opens a tap that copies the records of a stage, an ingest or a view.
    pub fn tap(&self, pipeline: &str, stage: &str, filter: TapFilter) -> Result<Tap, TapError> {
        let running =
            self.running.lock().get(&key(pipeline, stage)).map(|running| Arc::clone(&running.shared));
        let shared = running.or_else(|| self.inlines.shared(pipeline, stage));
        let unknown = || TapError::NoStage { pipeline: pipeline.to_owned(), stage: stage.to_owned() };
        shared.ok_or_else(unknown)?.taps.open(filter)
    }

    /// Prepares the comparison of a running stage with `new`. Returns none if this node does not have the stage.
    pub fn shadow(&self, new: StageSpec) -> Option<Shadow> {
        let running =
            self.running.lock().get(&key(&new.pipeline, &new.name)).map(|of| Arc::clone(&of.shared));
        let stage = running.or_else(|| self.inlines.shared(&new.pipeline, &new.name))?;
        Some(Shadow { stage, new, backend: self.state.clone()? })
    }

    /// Prepares these stages to run again, without any effect. Each must come after those that write its inputs. Returns
    /// none if plugins can't keep state.
    pub fn rerun(&self, stages: Vec<StageSpec>) -> Option<Rerun> {
        let (backend, prefixes) = (self.state.clone()?, self.prefixes.of(&stages.first()?.pipeline));
        Some(Rerun::new(stages, backend, &self.environment, prefixes, &self.clock))
    }

    /// Returns the ingests and views of a pipeline.
    pub fn inlines(&self, pipeline: &str) -> Vec<Inline> {
        self.inlines.of(pipeline)
    }

    /// Returns the status of all stages, by pipeline and name, and then of all ingests and views.
    pub fn status(&self) -> Vec<StageStatus> {
        let stages: Vec<_> = self.running.lock().values().map(|running| running.shared.status()).collect();
        stages.into_iter().chain(self.inlines.status()).collect()
    }

    /// Returns the state of each stage, source and sink, in the order of `status`.
    pub fn run_states(&self) -> Vec<crate::stage::StageState> {
        self.running.lock().values().map(|running| running.shared.state()).collect()
    }

    /// Tells a stage or sink the positions of its group and the ends of its partitions, for its lag.
    pub fn set_group_positions(
        &self,
        pipeline: &str,
        stage: &str,
        positions: BTreeMap<millstream_port::TopicPartition, crate::stage::GroupPosition>,
    ) {
        if let Some(running) = self.running.lock().get(&key(pipeline, stage)) {
            let shared = &running.shared;
            if running.is_over() {
                shared.metrics.forget_tasks();
            }
            shared
                .metrics
                .set_group_positions(positions, shared.state() == crate::stage::StageState::Running);
        }
    }

    fn share(&self, spec: StageSpec) -> Arc<StageShared> {
        let (clock, events, logs) = (Arc::clone(&self.clock), self.events.clone(), Arc::clone(&self.logs));
        let environment = self.environment.clone();
        let mut shared = StageShared::new(spec, &self.metrics, clock, events, logs, environment);
        shared.prefixes = self.prefixes.of(&shared.spec.pipeline);
        shared.is_follower = shared.spec.keys.follows.is_some() && self.factory.shares_commits();
        shared.event_time = self.flows.clone().map(EventTime::new);
        Arc::new(match &self.state {
            Some(backend) => shared.with_state(backend),
            None => shared,
        })
    }

    /// Starts an ingest or a view, and the writer of its dead letters if it has a dead letter topic.
    fn start_inline(&self, spec: &InlineSpec) -> io::Result<RunningInline> {
        let shared = self.share(spec.stage.clone());
        let letters = spec
            .stage
            .on_error
            .dead_letter()
            .map(|_| DeadLetterSender::open(Arc::clone(&shared), self.factory.clone(), &self.handle));
        RunningInline::start(spec.clone(), shared, letters)
    }

    fn start(&self, spec: StageSpec) -> Running {
        let parallelism = spec.parallelism;
        let shared = self.share(spec);
        let (stop, mut tasks) = (self.stop.child_token(), TaskTracker::new());
        for task in 0..parallelism {
            let (shared, factory) = (Arc::clone(&shared), self.factory.clone());
            if shared.spec.runner.is_some() {
                tasks.spawn_on(run_runner(shared, factory, task, stop.clone()), &self.handle);
            } else {
                tasks.spawn_on(run_stage(shared, factory, task, stop.clone()), &self.handle);
            }
        }
        tasks.close();
        if let Some(states) = &shared.states {
            // It ends after the stage's tasks.
            let keep = Arc::clone(states).keep(shared.spec.standby, std::mem::take(&mut tasks), stop.clone());
            tasks.spawn_on(keep, &self.handle);
            let follow = Arc::clone(&shared).follow_event_time();
            tasks.spawn_on(stop.clone().run_until_cancelled_owned(follow), &self.handle);
            tasks.close();
        }
        Running { shared, stop, tasks }
    }

    fn stages_of(&self, pipeline: &str) -> Vec<(String, Running)> {
        let running = self.running.lock();
        let own = running.iter().filter(|(key, _)| key.pipeline == pipeline);
        own.map(|(key, running)| (key.stage.clone(), running.clone())).collect()
    }
}

impl Running {
    /// True if the stage has failed, has finished or was stopped. It does not continue by itself.
    fn is_over(&self) -> bool {
        self.shared.is_over() || self.stop.is_cancelled()
    }

    /// True if the stage is paused, and would run like `spec` when it is resumed.
    fn is_paused_as(&self, spec: &StageSpec) -> bool {
        let StageShared { spec: own, deployments, .. } = &*self.shared;
        self.shared.is_paused()
            && own.may_continue_as(spec)
            && deployments.current().same_as(&spec.plugins, spec.canary.as_ref())
    }
}

fn key(pipeline: &str, stage: &str) -> StageKey {
    StageKey { pipeline: pipeline.to_owned(), stage: stage.to_owned() }
}

/// Stops all of the stages at the same time, and waits for their tasks.
async fn stop_all(stages: Vec<Running>) {
    for stage in &stages {
        stage.stop.cancel();
    }
    for stage in stages {
        stage.tasks.wait().await;
    }
}
