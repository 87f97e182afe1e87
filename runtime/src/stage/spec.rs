//! The specification of a stage, independent of where it runs.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Changelog, Delivery, StoredName};
use millstream_record::Compression;

use super::deployment::Canary;
use super::narrowing::ShuffleSpec;
use super::observe::tap::TapFate;
use super::{Deletes, Numbering, PLUGINS_MAX, REPARTITION_PREFIX, RetryPolicy, has_bit};
use crate::batch::Position;
use crate::clock::SharedClock;
use crate::grants::{Grants, RunnerKind};
use crate::growth::CopiedRows;
use crate::limits::PluginLimits;
use crate::partitioner::{Partitioner, fnv1a};
use crate::plugin::{Capabilities, InstanceConfig, Plugin, StageNames, TracingLog};
use crate::state::{InsertCheck, KeyCheck, KeysFrom, Protects, StageTable, StateBackend};
use crate::time::StageTime;
use millstream_planner::queue::QueueSpec;

/// Ends the names of the local stores of a build. No stage has a `~` in its name.
pub const BUILD_STORE_SUFFIX: &str = "~build";

/// The policy for records that a plugin rejects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OnError {
    /// The stage stops before the batch, and reports the reason.
    Stop,
    /// The record is dropped and counted.
    Skip,
    /// The record goes to this topic, with the cause in its headers.
    DeadLetter(Arc<str>),
}

impl OnError {
    /// Returns the fate of rejected records that taps show. If the stage stops at them, taps show nothing.
    pub(crate) fn fate(&self) -> TapFate {
        match self {
            Self::DeadLetter(_) => TapFate::DeadLettered,
            Self::Skip | Self::Stop => TapFate::Skipped,
        }
    }

    /// Returns the dead letter topic, if there is one.
    pub(crate) fn dead_letter(&self) -> Option<&Arc<str>> {
        match self {
            Self::DeadLetter(topic) => Some(topic),
            Self::Skip | Self::Stop => None,
        }
    }
}

/// A plugin in a stage's chain.
#[derive(Debug, Clone, PartialEq)]
pub struct StagePlugin {
    pub name: String,
    pub plugin: Arc<Plugin>,
    /// The number of the plugin's version; 0 if the plugin has no versions.
    pub version: u32,
    /// JSON text.
    pub config: String,
    pub limits: PluginLimits,
    /// The resources that the plugin may use.
    pub grants: Grants,
    /// The version that an automatic rollback returns to.
    pub previous: Option<Box<Previous>>,
}

/// The version before the current one.
#[derive(Debug, Clone, PartialEq)]
pub struct Previous {
    pub plugin: StagePlugin,
    /// The end of the time in which a crash may cause a rollback, in milliseconds since the Unix epoch. If the newer
    /// version has worked until then, it is not to blame for a later crash.
    pub until_ms: i64,
}

impl StagePlugin {
    /// Returns the configuration of its instances in this stage.
    pub(crate) fn instance_config(
        &self,
        stage: &StageSpec,
        clock: &SharedClock,
        capabilities: Capabilities,
    ) -> InstanceConfig {
        let log = TracingLog {
            pipeline: stage.pipeline.clone(),
            stage: stage.name.clone(),
            plugin: self.name.clone(),
        };
        InstanceConfig {
            config: self.config.clone(),
            limits: self.limits.clone(),
            log: Arc::new(log),
            clock: Arc::clone(clock),
            names: StageNames { plugin: self.name.clone(), from: stage.from.clone(), to: stage.to.clone() },
            capabilities: Capabilities { edition: stage.keys.edition, ..capabilities },
        }
    }

    pub(super) fn records_for_calls(&self) -> Option<usize> {
        (!self.grants.http.is_empty() && self.plugin.makes_calls()).then(|| self.limits.calls.batch_records())
    }

    /// Returns name and version, for the metadata of offsets and for messages.
    pub(crate) fn label(&self) -> String {
        match self.version {
            0 => format!("{}@{}", self.name, self.plugin.version()),
            number => format!("{}@v{number}:{}", self.name, self.plugin.version()),
        }
    }
}

/// The additional specification of a source or a sink.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnerSpec {
    pub kind: RunnerKind,
    pub queue: Option<QueueSpec>,
}

/// The facts about a stage's plugins that decide how its keys are placed and checked, and how its batches are cut.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyUse {
    /// True if an output goes to the partition of its key's hash even if the key is unchanged.
    pub is_always_hashed: bool,
    /// True if a plugin is known to keep state by the keys of its records. Other plugins show it by what they store.
    pub has_state_by_key: bool,
    /// Set if the partition of each key that reaches that state is checked.
    pub checked_keys: Option<crate::state::CheckedKeys>,
    /// Set if it stops at a row whose versions are in two partitions of an input.
    pub checked_rows: Option<crate::state::CheckedRows>,
    /// True if the stage that commits in its transactions has that check. It gets records before it can compare them.
    pub checks_for_follower: bool,
    /// True if it has the current rules, which check each key and no sample.
    pub checks_all_keys: bool,
    /// The `edition` of its pipeline's file, unless that is the first.
    pub edition: Option<u8>,
    /// Places the outputs. It is that of the producers if a state or a table had their partitions before the stage's last edit.
    pub partitioner: Partitioner,
    /// The indexes of the result tables that no known partitioner had placed before its last edit, each with its number of
    /// partitions at that time. It stops at a key that would move.
    pub checked_results: Vec<(usize, i32)>,
    /// The most records of a call, if a plugin needs so long for each that a large batch would exceed its time limit.
    pub call_records_max: Option<usize>,
    /// For each plugin, and for the one that a shuffle adds.
    pub deletes: [Deletes; PLUGINS_MAX + 1],
    /// A bit for each plugin whose deletes are only for plain rows, and not for captured changes.
    pub spares_changes: u64,
    /// True if its input has passed a compacted topic.
    pub is_compacted: bool,
    /// True for the shuffle of a table: an output without a key goes to all partitions.
    pub broadcasts: bool,
    /// A bit for each input whose keys the host stores, to stop at an update or a delete.
    pub only_inserts: u64,
    /// True if that check protects totals that were begun without it.
    pub guards_old_totals: bool,
    /// A bit for each input whose rows a check stage must pass first.
    pub checked_upstream: u64,
    /// Set if it may commit in the transactions of the stage before it: the id of the chain's first stage.
    pub follows: Option<u32>,
    /// False for a stage that release 0.3 has applied.
    pub is_planned: bool,
    /// True if its pipeline lets a stage without state commit in the transaction of the stage before it.
    pub fuses: bool,
    /// True if its plugins may use a schema only while the registry confirms it.
    pub needs_confirmed_schemas: bool,
    /// It commits at multiples of this time, unless that is zero or the stage follows another one.
    pub commit_interval: Duration,
    /// A row that one of so many first plugins rejects is deleted.
    pub deleting_plugins: usize,
    /// True if a sink would delete such a row, too, although the file does not ask for that.
    pub feeds_copy: bool,
    /// A bit for each other plugin whose rejected rows become tombstones that sinks skip.
    pub marks_rejected_rows: u64,
    /// A bit for each output topic that gets those tombstones, also for the rows that a topic refuses.
    pub table_outputs: u64,
    /// True if it reads no table, and so skips those tombstones, too.
    pub skips_rejected_rows: bool,
    /// The records of its input that must reach a sink in the order of their keys.
    pub copied_rows: Option<CopiedRows>,
    /// The records of its input that it gets in the order of their keys, although partitions were added.
    pub ordered_rows: Option<CopiedRows>,
    /// True if it does that, too, once a part of another pipeline needs it.
    pub can_order_for_others: bool,
    /// The plugin that writes the rows of a table to a shuffle.
    pub shuffles_rows_at: Option<usize>,
    pub numbering: Numbering,
    /// True if its plugin has to let numbered records wait, although it would judge them at once.
    pub is_reordered: bool,
    /// True if its file has `ties: any`.
    pub takes_any_tie: bool,
    /// A bit for each plugin that [ticks](millstream_description::Description::ticks).
    pub ticks: u64,
    /// True if the plugin with state gets [`START_TIMER`](millstream_description::START_TIMER).
    pub starts: bool,
    pub piece: Option<PieceUse>,
    /// True if it runs beside the stage with the same name, so that its local stores need other names.
    pub is_in_build: bool,
    /// True if a crash stops it, whatever its `on_error` says.
    pub stops_at_crash: bool,
}

/// The facts about a stage that is a piece of a query.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PieceUse {
    /// Equal in all pieces of a query.
    pub query: u32,
    /// With another one, all pieces must stop before any starts: they can't read the shuffles of a newer plan.
    pub(crate) state_id: u32,
    /// True if it reads a shuffle that must have exactly one partition.
    pub is_single: bool,
    pub(crate) is_last: bool,
    /// A bit for each plugin that is a function.
    pub(crate) functions: u64,
    /// A bit for each plugin whose crash stops the stage, because results would be wrong without the record.
    pub(crate) needed_plugins: u64,
    /// True if no output may be left out: it can stand for other records, or replace a row.
    pub(crate) needs_outputs: bool,
}

/// A stage, ready to run: its plugins are compiled and have accepted their configuration.
#[derive(Debug, Clone)]
pub struct StageSpec {
    pub pipeline: String,
    pub name: String,
    /// Set if it was renamed.
    pub stored_as: Option<StoredName>,
    /// The position of its plugins on the path of the records.
    pub position: Position,
    /// Set for a source or a sink, which has exactly one plugin. None for a stage.
    pub runner: Option<RunnerSpec>,
    pub from: Vec<Arc<str>>,
    pub keys: KeyUse,
    pub shuffle: ShuffleSpec,
    /// The chain of plugins. Without plugins the stage copies records.
    pub plugins: Vec<StagePlugin>,
    pub canary: Option<Canary>,
    pub tables: Vec<StageTable>,
    /// The number of other nodes that keep a copy of each partition's state.
    pub standby: u32,
    pub time: StageTime,
    /// The output topics. The first one is the default.
    pub to: Vec<Arc<str>>,
    pub group: String,
    pub parallelism: u32,
    pub on_error: OnError,
    pub retry: RetryPolicy,
    pub compression: Compression,
    /// Always at least once for a sink, and without effect for an ingest and a view.
    pub delivery: Delivery,
}

/// Returns the principal of a plugin, in Kafka's form. Names contain no slash, so a prefix that ends with one matches
/// all plugins of one pipeline, and nothing else.
pub fn plugin_principal(pipeline: &str, plugin: &str) -> String {
    format!("User:plugin/{pipeline}/{plugin}")
}

impl StageSpec {
    pub fn stored_name(&self) -> StoredName {
        self.stored_as.clone().unwrap_or_else(|| StoredName::new(&self.pipeline, &self.name))
    }

    /// Returns the topics of the file that the query of this piece reads. `stages` are those of its pipeline.
    pub(crate) fn query_inputs(&self, stages: &[Self]) -> Vec<Arc<str>> {
        let is_sibling = |other: &&Self| {
            self.keys.piece.zip(other.keys.piece).is_some_and(|(own, other)| own.query == other.query)
        };
        let inputs = stages.iter().filter(is_sibling).flat_map(|piece| &piece.from);
        inputs.filter(|topic| !topic.starts_with(REPARTITION_PREFIX)).cloned().collect()
    }

    /// True if the records at which this plugin fails can't be rejected.
    pub(super) fn stops_at_failure(&self, plugin: usize) -> bool {
        self.on_error == OnError::Stop
            || self.keys.piece.is_some_and(|piece| has_bit(piece.needed_plugins, plugin))
    }

    /// True if the clocks of its partitions follow times in the data.
    pub(super) fn reads_times(&self) -> bool {
        self.time.field.is_some() || self.keys.ticks != 0
    }

    /// Returns the id of a chain that begins with this stage.
    pub(crate) fn chain_id(&self) -> u32 {
        fnv1a(self.group.as_bytes())
    }

    /// Returns the principal that reads: the first plugin, or the stage itself if it has none.
    pub(crate) fn reads_as(&self) -> String {
        self.principal(self.plugins.first())
    }

    /// Returns the principal that writes: the last plugin, or the stage itself if it has none.
    pub(crate) fn writes_as(&self) -> String {
        self.principal(self.plugins.last())
    }

    /// True if it stops at a record that a view without `on_error` rejects.
    pub(crate) fn is_strict(&self) -> bool {
        self.keys.is_planned && self.on_error != OnError::Skip
    }

    /// Names the first partition of its changelog, and the stage as the reader.
    pub(super) fn changelog(&self) -> Changelog {
        Changelog {
            pipeline: self.pipeline.clone(),
            stage: [self.name.as_str(), if self.keys.is_in_build { BUILD_STORE_SUFFIX } else { "" }].concat(),
            topic: self.stored_name().changelog().into(),
            partition: 0,
            reads_as: self.reads_as(),
            is_strict: self.is_strict(),
        }
    }

    /// True if it has a changelog.
    pub fn has_state(&self) -> bool {
        self.has_plugin_state() || self.keys.only_inserts != 0 || self.queue().is_some()
    }

    /// Returns the `queue:` of a sink.
    pub fn queue(&self) -> Option<&QueueSpec> {
        self.runner.as_ref()?.queue.as_ref()
    }

    /// True if one of the plugins keeps state. All inputs then need the same number of partitions.
    pub fn has_plugin_state(&self) -> bool {
        self.runner.is_none()
            && self.position == Position::Stream
            && self.plugins.iter().any(|plugin| plugin.plugin.has_state())
    }

    /// Creates the check of the keys that the plugin with state gets.
    pub(super) fn key_check(&self, backend: &StateBackend, clock: &SharedClock) -> KeyCheck {
        let keys_from = if self.keys.piece.is_some() {
            KeysFrom::Host
        } else if !self.plugins.first().is_some_and(|first| first.plugin.has_state()) {
            KeysFrom::Plugin
        } else if self.from.iter().any(|topic| topic.starts_with(REPARTITION_PREFIX)) {
            KeysFrom::Host
        } else {
            KeysFrom::Producers
        };
        let (inputs, by_key) = (self.from.clone(), self.keys.has_state_by_key);
        let mut check =
            KeyCheck::new(backend.clone(), Arc::clone(clock), inputs, &self.tables, keys_from, by_key);
        check.is_before_shuffle = self.to.iter().any(|topic| topic.starts_with(REPARTITION_PREFIX));
        check.skips_input = self.keys.checked_keys.is_some();
        check.refuses_merged_keys = self.keys.is_planned && keys_from == KeysFrom::Plugin;
        check
    }

    /// Returns the check of an input's rows, if it has one.
    pub(crate) fn checked_rows_of(&self, input: &str) -> Option<crate::state::CheckedRows> {
        let is_checked =
            |inputs| self.from.iter().position(|of| **of == *input).is_some_and(|at| has_bit(inputs, at));
        self.keys.checked_rows.filter(|checked| is_checked(checked.inputs))
    }

    /// Creates a check for each input from which the stage takes only inserts.
    pub(super) fn insert_checks(&self, backend: &StateBackend, clock: &SharedClock) -> Vec<InsertCheck> {
        let inputs = self.from.iter().enumerate().filter(|(at, _)| has_bit(self.keys.only_inserts, *at));
        let inputs = inputs.map(|(_, topic)| Changelog { topic: Arc::clone(topic), ..self.changelog() });
        let protects = match self.keys.guards_old_totals {
            true => Protects::OldTotals,
            false if self.to.is_empty() => Protects::OtherStages,
            false => Protects::Outputs,
        };
        let has_exact_places = self.keys.checked_keys.is_some() && self.from.len() == 1;
        let check = |input: Changelog| {
            let has_split_keys = self.checked_rows_of(&input.topic).is_some();
            InsertCheck::new(backend, clock, input, protects, has_exact_places, has_split_keys)
        };
        inputs.map(check).collect()
    }

    fn principal(&self, plugin: Option<&StagePlugin>) -> String {
        match plugin {
            Some(plugin) => plugin_principal(&self.pipeline, &plugin.name),
            None => format!("User:stage/{}/{}", self.pipeline, self.name),
        }
    }

    /// True if a running stage with the specification `self` may continue when `other` is applied. At most it must swap
    /// plugin versions.
    pub(crate) fn may_continue_as(&self, other: &Self) -> bool {
        self.position == other.position
            && self.stored_as == other.stored_as
            && self.runner == other.runner
            && self.from == other.from
            && self.keys == other.keys
            && self.shuffle == other.shuffle
            && self.to == other.to
            && self.tables == other.tables
            && self.standby == other.standby
            && self.time == other.time
            && self.group == other.group
            && self.parallelism == other.parallelism
            && self.on_error == other.on_error
            && self.retry == other.retry
            && self.compression == other.compression
            && self.delivery == other.delivery
            && self.has_state() == other.has_state()
            && self.plugins.len() == other.plugins.len()
            && self.plugins.iter().zip(&other.plugins).all(|(a, b)| a.name == b.name)
    }
}
