//! The status of a stage: a snapshot for people.

use std::collections::BTreeMap;
use std::sync::Arc;

pub use millstream_api::stage::Stage as StageStatus;
use millstream_api::{name_of, stage as api};
use millstream_port::TopicPartition;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio::sync::mpsc;

use super::deployment::track_record::PROVEN_RECORDS_MIN;
use super::deployment::{AfterCrash, Crash, Deployments, RolledBack};
use super::observe::metrics::{RuntimeMetrics, StageMetrics};
use super::observe::tap::Taps;
use super::observe::warnings::Warnings;
use super::queue_board::QueueBoard;
use super::shadow::Feeds;
use super::spec::{StagePlugin, StageSpec, plugin_principal};
use super::task::event_time::EventTime;
use super::worker::unit::UnitCounts;
use crate::batch::Position;
use crate::clock::SharedClock;
use crate::environment::Environment;
use crate::outputs::cut;
use crate::partitioner::Partitioner;
use crate::plugin::{
    Capabilities, CpuAccount, CpuAccounts, InstanceConfig, LineOrigin, PipelinePrefixes, PluginError,
    PluginLog, PluginLogs, PluginMetrics, PluginUsage,
};
use crate::state::{InsertCheck, KeyCheck, KeyPlaces, RowOrder, SplitKeys, StageStates, StateBackend};
use crate::time::Flows;

/// The state of a stage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum StageState {
    /// The stage opens its ports and starts its instances.
    #[default]
    Starting,
    Running,
    /// The stage waits for something that is expected to work again.
    Waiting {
        reason: String,
    },
    /// The stage needs an operator. Nothing of the batch that failed was committed.
    Failed(StageFailure),
    /// The stage was told to stop.
    Stopped,
    /// The stage was paused. It has left its group, and continues at the committed offsets when it is resumed.
    Paused,
    /// The plugin of a source or sink has returned, because its work is done.
    Finished,
}

impl StageState {
    /// Returns a status that has only the state, its reason, and the failure.
    fn into_status(self) -> StageStatus {
        let (state, reason, failure) = match self {
            Self::Starting => (api::StageState::Starting, None, None),
            Self::Running => (api::StageState::Running, None, None),
            Self::Stopped => (api::StageState::Stopped, None, None),
            Self::Paused => (api::StageState::Paused, None, None),
            Self::Finished => (api::StageState::Finished, None, None),
            Self::Waiting { reason } => (api::StageState::Waiting, Some(reason), None),
            Self::Failed(StageFailure { kind, reason, plugin, topic, partition, offset, backtrace }) => {
                let failure =
                    api::StageFailure { kind: kind.to_owned(), plugin, topic, partition, offset, backtrace };
                (api::StageState::Failed, Some(reason), Some(failure))
            }
        };
        StageStatus { state, reason, failure, ..StageStatus::default() }
    }
}

/// The failure that stopped a stage.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StageFailure {
    /// `trap`, `timeout`, `memory_limit`, `invalid_output`, `retry`, `stop`, `rejected`, `input`, `start`, `port`
    /// or `worker`.
    pub kind: &'static str,
    pub reason: String,
    pub plugin: Option<String>,
    /// The place of the batch that failed.
    pub topic: Option<String>,
    pub partition: Option<i32>,
    /// The first offset that was not processed.
    pub offset: Option<i64>,
    pub backtrace: Vec<String>,
}

impl StageFailure {
    pub(crate) fn without_batch(kind: &'static str, reason: &dyn std::fmt::Display) -> Self {
        Self { kind, reason: cut(&reason.to_string()), ..Self::default() }
    }

    /// Logs that the stage has stopped.
    pub(crate) fn log(&self, spec: &StageSpec) {
        let Self { kind, reason, plugin, topic, partition, offset, backtrace } = self;
        // The running stage has the same name. The build reports its own failure.
        if spec.keys.is_in_build {
            return;
        }
        tracing::error!(
            pipeline = spec.pipeline,
            stage = spec.name,
            plugin,
            topic,
            partition,
            offset,
            kind,
            backtrace = (!backtrace.is_empty()).then(|| backtrace.join(" < ")),
            "stage stopped: {reason}"
        );
    }

    /// Adds the place of the first record that was not processed.
    pub(crate) fn at(self, of: &TopicPartition, offset: i64) -> Self {
        let (topic, partition) = (Some(of.topic.to_string()), Some(of.partition));
        Self { topic, partition, offset: Some(offset), ..self }
    }

    pub(crate) fn of_error(error: &PluginError, plugin: &str) -> Self {
        let mut failure = Self::of_plugin(error.kind(), error, plugin);
        if let PluginError::Trap { backtrace, .. } = error {
            failure.backtrace.clone_from(backtrace);
        }
        failure
    }

    pub(crate) fn of_plugin(kind: &'static str, reason: &dyn std::fmt::Display, plugin: &str) -> Self {
        Self { plugin: Some(plugin.to_owned()), ..Self::without_batch(kind, reason) }
    }
}

/// An event of a stage: the node records the rollback in the plugin's versions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StageEvent {
    pub pipeline: String,
    pub stage: String,
    pub rolled_back: RolledBack,
}

/// The state that the tasks of a stage share.
pub(crate) struct StageShared {
    /// The specification at the start of the stage. `deployments` has the current versions of its plugins.
    pub(crate) spec: StageSpec,
    pub(crate) deployments: Deployments,
    events: mpsc::Sender<StageEvent>,
    pub(crate) metrics: StageMetrics,
    pub(crate) environment: Environment,
    /// The plugins' own metrics, by the plugin's index in the chain.
    plugin_metrics: Vec<Arc<PluginMetrics>>,
    pub(crate) clock: SharedClock,
    pub(crate) logs: Arc<PluginLogs>,
    /// Taps that copy its records.
    pub(crate) taps: Arc<Taps>,
    /// Pass its batches to shadows.
    pub(crate) feeds: Feeds,
    /// Usage counters, by the plugin's index in the chain.
    usages: Vec<Arc<PluginUsage>>,
    cpu_accounts: CpuAccounts,
    /// The limits that its plugins share with those of other pipelines.
    pub(crate) prefixes: PipelinePrefixes,
    /// True if it may commit in the transactions of the stage before it.
    pub(crate) is_follower: bool,
    /// The state of its partitions, if a plugin keeps any.
    pub(crate) states: Option<Arc<StageStates>>,
    /// None if the stage commits no notes about time.
    pub(crate) event_time: Option<EventTime>,
    /// Set together with `states`.
    pub(crate) key_check: Option<Arc<KeyCheck>>,
    pub(crate) key_places: Option<Arc<KeyPlaces>>,
    pub(crate) insert_checks: Vec<InsertCheck>,
    pub(super) row_order: Option<RowOrder>,
    pub(super) split_keys: Option<Arc<SplitKeys>>,
    /// By their number of partitions, the partitioner of the outputs whose input has got more. It is locked during a search.
    pub(super) copy_partitioners: tokio::sync::Mutex<BTreeMap<i32, Option<Partitioner>>>,
    /// True once a plugin that spares captured changes has got one.
    pub(crate) has_captured: Arc<std::sync::atomic::AtomicBool>,
    /// Reads the originals of a narrow shuffle, and has the node's budget.
    pub(super) backend: Option<StateBackend>,
    status: Mutex<MutableStatus>,
    pub(super) warnings: Warnings,
    pub(super) queues: Mutex<QueueBoard>,
}

/// The variable part of the status. Its lock also makes changes of several counters atomic, see `count_commit`.
#[derive(Default)]
struct MutableStatus {
    state: StageState,
    since_ms: i64,
    last_rejection: Option<String>,
    last_rollback: Option<String>,
    last_failure: Option<String>,
    /// The number of tasks of a source or sink whose work is done.
    finished: u32,
    polled_offsets: BTreeMap<String, i64>,
    /// The number of uncommitted records of each task of a sink.
    uncommitted: BTreeMap<u32, u64>,
    /// The status that the plugin of each task of a source or sink reports itself.
    reports: BTreeMap<u32, Option<api::PluginReport>>,
    last_retry: Option<api::PluginRetry>,
}

impl StageShared {
    pub(crate) fn new(
        spec: StageSpec,
        metrics: &RuntimeMetrics,
        clock: SharedClock,
        events: mpsc::Sender<StageEvent>,
        logs: Arc<PluginLogs>,
        environment: Environment,
    ) -> Self {
        let count =
            |plugin: &StagePlugin| PluginMetrics::new(&metrics.of_plugins, &spec.pipeline, &plugin.name);
        let plugin_metrics = spec.plugins.iter().map(|plugin| Arc::new(count(plugin))).collect();
        let usages = metrics.usages(&spec);
        let metrics = StageMetrics::new(metrics, &spec);
        let status = MutableStatus { since_ms: clock.wall_ms(), ..MutableStatus::default() };
        let deployments = Deployments::new(spec.plugins.clone(), spec.canary.clone());
        Self {
            taps: Arc::new(Taps::new(spec.keys.piece.is_some())),
            spec,
            deployments,
            events,
            metrics,
            environment: Environment {
                recorder: Some(Arc::default()),
                unanswered: Arc::default(),
                ..environment
            },
            plugin_metrics,
            clock,
            logs,
            feeds: Feeds::default(),
            usages,
            cpu_accounts: CpuAccounts::default(),
            prefixes: PipelinePrefixes::default(),
            is_follower: false,
            states: None,
            event_time: None,
            key_check: None,
            key_places: None,
            insert_checks: Vec::new(),
            row_order: None,
            split_keys: None,
            copy_partitioners: tokio::sync::Mutex::default(),
            has_captured: Arc::default(),
            backend: None,
            status: Mutex::new(status),
            warnings: Warnings::default(),
            queues: Mutex::default(),
        }
    }

    /// Creates a stage outside of a runtime. Its metrics are not exported, and nobody receives its events.
    pub(crate) fn for_trial(spec: StageSpec, clock: &SharedClock, environment: Environment) -> Self {
        let metrics = RuntimeMetrics::register(&mut Registry::default());
        let logs = Arc::new(PluginLogs::new(Arc::clone(clock)));
        Self::new(spec, &metrics, Arc::clone(clock), mpsc::channel(1).0, logs, environment)
    }

    /// Returns the source of the cuts that the stage's ports follow.
    pub(super) fn cut_source(&self) -> Option<Arc<dyn Flows>> {
        self.spec.keys.ordered_rows.and(self.event_time.as_ref()).map(|time| Arc::clone(&time.flows))
    }

    /// Lets the stage keep state, if it needs any.
    pub(crate) fn with_state(mut self, backend: &StateBackend) -> Self {
        let cuts = self.cut_source();
        let order = |rows| RowOrder::new(backend.clone(), self.spec.changelog(), rows, cuts.clone());
        self.row_order = self.spec.keys.copied_rows.map(order);
        let offsets = self.event_time.as_ref().map(|of| (Arc::clone(&of.flows), self.spec.group.clone()));
        self.split_keys = Some(Arc::new(self.new_split_keys(backend, offsets.clone())));
        self.backend = Some(backend.clone());
        if self.spec.has_state() {
            let mut check = self.spec.key_check(backend, &self.clock);
            (check.offsets, check.cuts) = (offsets, cuts);
            check.split_keys = self.split_keys.clone().filter(|_| self.spec.keys.checks_all_keys);
            self.key_places = self.spec.keys.checked_keys.map(|checked| {
                let mut places = KeyPlaces::new(backend.clone(), self.spec.from.clone(), checked);
                (places.offsets, places.cuts) = (check.offsets.clone(), check.cuts.clone());
                places.is_before_shuffle = check.is_before_shuffle || self.spec.keys.only_inserts != 0;
                places.stops_at_limit = self.spec.keys.edition.is_some();
                Arc::new(places)
            });
            self.key_check = Some(Arc::new(check));
            self.insert_checks = self.spec.insert_checks(backend, &self.clock);
            let (backend, clock) = (backend.clone(), Arc::clone(&self.clock));
            let states = StageStates::new(backend, clock, self.spec.changelog(), self.spec.tables.clone());
            self.states = Some(Arc::new(states));
        }
        self
    }

    /// Decides the reaction to a crash of a plugin. The receiver of the event records a rollback in the plugin's
    /// versions.
    pub(crate) fn crashed(&self, crash: Crash<'_>) -> AfterCrash {
        let states = self.states.iter().flat_map(|states| states.all());
        let formats = states.flat_map(|state| state.formats()).collect();
        let decided = self.deployments.crashed(crash, &formats, &self.clock);
        let AfterCrash::RolledBack(rolled_back) = &decided else { return decided };
        let StageSpec { pipeline, name, .. } = &self.spec;
        let RolledBack { plugin, from, to, reason, .. } = rolled_back;
        tracing::warn!(
            pipeline,
            stage = name,
            plugin,
            from,
            to,
            reason,
            "rolling back automatically to an earlier version of the plugin"
        );
        self.metrics.rollbacks.inc();
        let message = format!("plugin {plugin}: version {from} was rolled back to {to}: {reason}");
        self.status.lock().last_rollback = Some(message);
        let event =
            StageEvent { pipeline: pipeline.clone(), stage: name.clone(), rolled_back: rolled_back.clone() };
        if self.events.try_send(event).is_err() {
            tracing::error!(
                pipeline,
                stage = name,
                "automatic rollback was not recorded: the event queue is full"
            );
        }
        decided
    }

    /// Adds a hint to a failure if the version before was not proven enough for a rollback: the reason, and the command
    /// for a manual rollback.
    pub(crate) fn with_rollback_hint(&self, failure: Box<StageFailure>, index: usize) -> Box<StageFailure> {
        let Some((number, records)) = self.deployments.unproven(index, &self.clock) else { return failure };
        let StageSpec { pipeline, plugins, .. } = &self.spec;
        let (reason, plugin) = (&failure.reason, &plugins[index].name);
        let reason = format!(
            "{reason}; no automatic rollback: version {number} has processed only {records} of the required \
             {PROVEN_RECORDS_MIN} records on this node; to roll back, run \
             `millstream plugin rollback {pipeline}/{plugin}`"
        );
        Box::new(StageFailure { reason, ..*failure })
    }

    /// Sets the state. A failure stays, because the tasks that stop after it must not hide it.
    pub(crate) fn set_state(&self, state: StageState) {
        let mut status = self.status.lock();
        if matches!(status.state, StageState::Failed(_)) || status.state == state {
            return;
        }
        // The next instance of a sink begins at the committed offsets.
        if matches!(state, StageState::Waiting { .. }) {
            status.polled_offsets.clear();
        }
        status.state = state;
        status.since_ms = self.clock.wall_ms();
    }

    /// Notes how far a task of a sink has polled, and how many of these records it has not committed.
    pub(crate) fn set_polled(
        &self,
        task: u32,
        offsets: impl Iterator<Item = (String, i64)>,
        uncommitted: u64,
    ) {
        let mut status = self.status.lock();
        status.polled_offsets.extend(offsets);
        status.uncommitted.insert(task, uncommitted);
    }

    /// Replaces the report of a task. `None` removes it.
    pub(crate) fn set_report(&self, task: u32, report: Option<api::PluginReport>) {
        self.status.lock().reports.insert(task, report);
    }

    pub(crate) fn set_last_retry(&self, reason: String) {
        self.status.lock().last_retry = Some(api::PluginRetry { reason, at_ms: self.clock.wall_ms() });
    }

    pub(crate) fn set_last_rejection(&self, reason: &str) {
        self.status.lock().last_rejection = Some(reason.to_owned());
    }

    pub(crate) fn set_last_failure(&self, reason: &str) {
        self.status.lock().last_failure = Some(reason.to_owned());
    }

    /// Counts a batch of an ingest or a view.
    pub(crate) fn count_inline(&self, counts: &UnitCounts) {
        let _status = self.status.lock();
        self.metrics.count(counts);
    }

    /// Counts committed work. All counters change together: a reader sees the input together with its output. A batch
    /// that has to be mapped again is not counted twice.
    pub(crate) fn count_commit(&self, counts: &UnitCounts) {
        let _status = self.status.lock();
        self.metrics.count(counts);
        self.metrics.commits.inc();
    }

    pub(crate) fn is_failed(&self) -> bool {
        matches!(self.status.lock().state, StageState::Failed(_))
    }

    /// Returns the usage counters of the plugin at this index, for all of its versions.
    pub(crate) fn usage(&self, index: usize) -> Arc<PluginUsage> {
        Arc::clone(&self.usages[index])
    }

    /// Returns the CPU account of a plugin version.
    pub(crate) fn cpu_account(&self, plugin: &StagePlugin) -> Arc<CpuAccount> {
        let percent = plugin.limits.cpu_percent_max;
        self.cpu_accounts.of(plugin.label(), percent, &self.prefixes, self.clock.monotonic())
    }

    pub(crate) fn forget_rollback(&self) {
        self.status.lock().last_rollback = None;
    }

    /// Returns the configuration of an instance at this index in the chain. Its log lines are also kept in memory for a
    /// while, for `Runtime::logs`.
    pub(crate) fn instance_config(&self, index: usize, plugin: &StagePlugin) -> InstanceConfig {
        let capabilities = Capabilities {
            grants: plugin.grants.clone(),
            edition: self.spec.keys.edition,
            environment: self.environment.clone(),
            metrics: Arc::clone(&self.plugin_metrics[index]),
            expected: self.warnings.expected_by(index, plugin),
            prefixes: self.prefixes.clone(),
            is_reordered: self.spec.keys.is_reordered,
            takes_any_tie: self.spec.keys.takes_any_tie,
            pipeline: self.spec.pipeline.clone(),
            group: self.spec.group.clone(),
            needs_confirmed_schemas: self.spec.keys.needs_confirmed_schemas,
            view: (self.spec.position == Position::View).then(|| self.spec.name.as_str().into()),
        };
        let mut config = plugin.instance_config(&self.spec, &self.clock, capabilities);
        config.log = self.keep_lines(plugin, config.log);
        config
    }

    fn keep_lines(&self, plugin: &StagePlugin, log: Arc<dyn PluginLog>) -> Arc<dyn PluginLog> {
        let StageSpec { pipeline, name, .. } = &self.spec;
        let origin = LineOrigin {
            pipeline: pipeline.clone(),
            stage: name.clone(),
            plugin: plugin.name.clone(),
            version: plugin.version,
        };
        self.logs.keep(origin, log)
    }

    /// True if the stage has failed or its work is done. It does not continue by itself.
    pub(crate) fn is_over(&self) -> bool {
        matches!(self.status.lock().state, StageState::Failed(_) | StageState::Finished)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.status.lock().state == StageState::Paused
    }

    /// Returns the specification with the current versions of the plugins.
    pub(crate) fn current_spec(&self) -> StageSpec {
        let current = self.deployments.current();
        let (plugins, canary) = (current.plugins.clone(), current.canary.clone());
        StageSpec { plugins, canary, ..self.spec.clone() }
    }

    /// Notes that the work of one task is done. The state is `Finished` when this holds for all tasks.
    pub(crate) fn finished(&self) {
        let mut status = self.status.lock();
        status.finished += 1;
        if status.finished == self.spec.parallelism {
            drop(status);
            self.set_state(StageState::Finished);
        }
    }

    pub(crate) fn state(&self) -> StageState {
        self.status.lock().state.clone()
    }

    fn call_warning(&self, plugin: &StagePlugin) -> Option<String> {
        let trouble =
            self.environment.http.callers.trouble(&self.spec.pipeline, &plugin.name, &plugin.limits.calls)?;
        Some(api::plugin_warning(&plugin.name, &trouble))
    }

    /// Returns the status without the fields that are read from the disk.
    pub(crate) fn status(&self) -> StageStatus {
        let status = self.status.lock();
        let Self { spec, metrics, .. } = self;
        let deployment = self.deployments.current();
        let canary = |index: usize| {
            let canary = deployment.canary.as_ref().filter(|canary| canary.index == index)?;
            Some(api::Canary {
                number: canary.plugin.version,
                version: canary.plugin.plugin.version(),
                partitions: canary.partitions.iter().copied().collect(),
                usage: deployment.canary_usage.status(),
                active_usage: deployment.active_usage.status(),
            })
        };
        let plugin = |(index, plugin): (usize, &super::StagePlugin)| api::Plugin {
            name: plugin.name.clone(),
            principal: plugin_principal(&spec.pipeline, &plugin.name),
            number: plugin.version,
            version: plugin.plugin.version(),
            form: name_of(plugin.plugin.form()),
            contract: plugin.plugin.contract().map(name_of),
            usage: self.usages[index].status(),
            canary: canary(index),
        };
        let (event_time_ms, held_back_by) =
            self.event_time.as_ref().map(EventTime::status).unwrap_or_default();
        let (mut warnings, refuted_warnings) = self.warnings.list(&deployment.plugins);
        warnings.extend(deployment.plugins.iter().filter_map(|plugin| self.call_warning(plugin)));
        warnings.extend(self.key_check.as_ref().and_then(|check| check.warning()));
        warnings.extend(self.key_places.as_ref().and_then(|places| places.warning()));
        warnings.extend(self.split_keys.as_ref().and_then(|keys| keys.warning()));
        warnings.extend(self.insert_checks.iter().filter_map(InsertCheck::warning));
        warnings.extend(self.states.as_ref().and_then(|states| states.warning()));
        warnings
            .extend(self.prefixes.cpu_warning(self.clock.monotonic()).filter(|_| !self.usages.is_empty()));
        let mut stage = StageStatus {
            pipeline: spec.pipeline.clone(),
            stage: spec.name.clone(),
            position: name_of(spec.position),
            runner: spec.runner.as_ref().map(|runner| name_of(runner.kind)),
            group: spec.group.clone(),
            from: spec.from.iter().map(ToString::to_string).collect(),
            to: spec.to.iter().map(ToString::to_string).collect(),
            dead_letter: spec.on_error.dead_letter().map(ToString::to_string),
            plugins: deployment.plugins.iter().enumerate().map(plugin).collect(),
            parallelism: spec.parallelism,
            since_ms: status.since_ms,
            records_in: metrics.records_in.get(),
            records_out: metrics.records_out.get(),
            records_rejected: metrics.records_rejected.get(),
            records_late: metrics.records_late.get(),
            bytes_in: metrics.bytes_in.get(),
            bytes_out: metrics.bytes_out.get(),
            batches_in: metrics.batches_in.get(),
            commits: metrics.commits.get(),
            errors: metrics.errors_total(),
            lag: metrics.lag.get(),
            polled_offsets: status.polled_offsets.clone(),
            records_uncommitted: status.uncommitted.values().sum(),
            event_time_ms,
            held_back_by,
            last_rejection: status.last_rejection.clone(),
            last_rollback: status.last_rollback.clone(),
            last_failure: status.last_failure.clone(),
            warnings,
            refuted_warnings,
            ..status.state.clone().into_status()
        };
        self.add_queues(&mut stage);
        stage.add_reports(status.reports.values().flatten().cloned().collect(), status.last_retry.clone());
        stage
    }
}
