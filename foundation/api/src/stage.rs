//! The status of a stage. Each broker reports its own part, and `merge.rs` makes one stage of the parts.

mod merge;
mod report;

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::is_zero;
use crate::state::PartitionState;

pub use self::merge::merge;
pub use self::report::{PluginFigure, PluginReport, PluginRetry};

/// A stage, source, sink, ingest or view.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Stage {
    pub pipeline: String,
    pub stage: String,
    /// `stream`, `ingest` or `view`.
    pub position: String,
    /// `source` or `sink`; absent for a stage.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub runner: Option<String>,
    /// The consumer group. Empty for an ingest, a view and a source.
    pub group: String,
    pub from: Vec<String>,
    pub to: Vec<String>,
    /// The topic of rejected records, if there is one.
    pub dead_letter: Option<String>,
    pub plugins: Vec<Plugin>,
    pub parallelism: u32,
    /// The most urgent state that the stage has on any broker.
    pub state: StageState,
    /// The reason why the stage waits, has failed, or is paused after a restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(flatten)]
    pub failure: Option<StageFailure>,
    /// The start of the state, in milliseconds since the Unix epoch.
    pub since_ms: i64,
    /// The counters of records, bytes, batches and commits count only committed work.
    pub records_in: u64,
    pub records_out: u64,
    pub records_rejected: u64,
    pub records_late: u64,
    /// The records that are read, and that its plugin holds back, or that are parked in the queue of a sink.
    pub records_waiting: u64,
    /// The records that were deleted before they were read, at most. They count until they are acknowledged or repaired.
    pub records_lost: u64,
    /// The unread records that their topic may delete soon.
    pub records_expiring: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub batches_in: u64,
    pub commits: u64,
    /// Errors that have stopped or delayed the stage since it was started.
    pub errors: u64,
    pub lag: i64,
    /// For a sink, by `TOPIC-PARTITION`: the offset at which its plugin has last polled and got no record.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub polled_offsets: BTreeMap<String, i64>,
    /// The records before these offsets that the sink has not committed.
    pub records_uncommitted: u64,
    /// Milliseconds since the Unix epoch. Null until it is known, and if the plugin does not use event time.
    pub event_time_ms: Option<i64>,
    /// The input that holds the event time back.
    pub held_back_by: Option<String>,
    /// The reason of the last rejection.
    pub last_rejection: Option<String>,
    /// The last automatic rollback.
    pub last_rollback: Option<String>,
    /// For an ingest or a view, the reason why the last failed batch was not mapped. For a paused source or sink, the
    /// reason why it has not stopped cleanly.
    pub last_failure: Option<String>,
    /// The status that the instances of a source or sink have set. Equal ones are listed once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<PluginReport>,
    /// The reason why a source or sink was last started again. It stays when the plugin works again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_retry: Option<PluginRetry>,
    /// Signs that the results may not be the intended ones, each with its remedy.
    pub warnings: Vec<String>,
    /// Warnings that the records of one broker have refuted. Only brokers send them to each other.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(skip)]
    pub refuted_warnings: Vec<String>,
    /// The part of each broker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub brokers: Vec<BrokerPart>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub state_partitions: Vec<PartitionState>,
    /// The copies of the stage's tables, on all brokers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableCopy>,
}

/// Begins each warning about a plugin. Brokers send warnings to each other as texts, and those of release 0.3 mark them
/// in no other way, so this must not change.
const OF_PLUGIN: &str = "plugin ";

/// Returns a warning about a plugin. It may quote the plugin's configuration, so not every client sees it.
pub fn plugin_warning(plugin: &str, text: &str) -> String {
    format!("{OF_PLUGIN}{plugin}: {text}")
}

/// Returns true if a warning of a stage is a [`plugin_warning`].
pub fn is_plugin_warning(warning: &str) -> bool {
    warning.starts_with(OF_PLUGIN)
}

/// The stages that an `apply` or a `delete` has changed or left alone, by their names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StageChanges {
    pub started: Vec<String>,
    /// Restarted because they were changed, had failed or were stopped.
    pub restarted: Vec<String>,
    /// Still running, with other versions of their plugins.
    pub swapped: Vec<String>,
    pub unchanged: Vec<String>,
    /// Still paused. A resumed stage runs as it was last applied.
    pub paused: Vec<String>,
    pub removed: Vec<String>,
}

// The order is that of urgency: a merged stage has the first state that one of its parts has.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StageState {
    /// The stage needs an operator. Nothing of the batch that failed was committed.
    Failed,
    /// The stage waits for something that is expected to work again.
    Waiting,
    #[default]
    Starting,
    Running,
    /// The stage continues at the committed offsets when it is resumed.
    Paused,
    /// The plugin of a source or sink has returned, because its work is done.
    Finished,
    Stopped,
    /// A state of a later release.
    #[serde(untagged)]
    Unknown(String),
}

impl fmt::Display for StageState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// The failure that stopped a stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StageFailure {
    /// `trap`, `timeout`, `memory_limit`, `invalid_output`, `retry`, `stop`, `rejected`, `input`, `start`, `port`
    /// or `worker`.
    pub kind: String,
    pub plugin: Option<String>,
    /// The topic of the batch that failed.
    pub topic: Option<String>,
    pub partition: Option<i32>,
    /// The first offset that was not processed.
    pub offset: Option<i64>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backtrace: Vec<String>,
}

impl StageFailure {
    /// Returns the topic, the partition and the offset at which the stage has stopped.
    pub fn place(&self) -> Option<(&str, i32, i64)> {
        Some((self.topic.as_deref()?, self.partition?, self.offset?))
    }
}

/// A plugin of a stage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Plugin {
    pub name: String,
    pub principal: String,
    /// The number of the version.
    #[serde(skip_serializing_if = "is_zero")]
    pub number: u32,
    /// The first characters of the component's hash.
    pub version: String,
    /// `transform`, `transform-batch`, `run` or `redpanda-transform`.
    pub form: String,
    /// The version of the contract that the plugin was built against, such as `0.3`.
    pub contract: Option<String>,
    pub usage: Usage,
    /// Another version that runs on some partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub canary: Option<Canary>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Canary {
    pub number: u32,
    pub version: String,
    pub partitions: Vec<i32>,
    pub usage: VersionUsage,
    /// The usage of the active version in the same time, on the other partitions.
    pub active_usage: VersionUsage,
}

/// The usage of one version of a plugin since its canary began, or since the stage was started after that.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VersionUsage {
    pub calls: u64,
    /// The number of calls that ended with an error.
    pub failed_calls: u64,
    /// Records of the calls that returned. A batch that is transformed again counts again.
    pub records_in: u64,
    pub records_out: u64,
    pub records_rejected: u64,
    /// CPU time of the calls.
    pub cpu_us: u64,
    /// Percentiles of the last 1024 calls, or 0 if there was none.
    pub call_us_p50: u64,
    pub call_us_p99: u64,
}

/// The usage of a plugin since its stage was started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Usage {
    pub calls: u64,
    /// The number of calls that ended with an error.
    pub failed_calls: u64,
    /// Records of the calls that returned. A batch that is transformed again counts again.
    pub records_in: u64,
    pub records_out: u64,
    /// CPU time of the calls.
    pub cpu_us: u64,
    /// Total time that instances have waited because of `cpu_percent_max`, their own or that of a prefix.
    pub throttled_us: u64,
    /// Present number of instances, and their memory.
    pub instances: u64,
    pub memory_bytes: u64,
    /// Percentiles of the last 1024 calls, or 0 if there was none.
    pub call_us_p50: u64,
    pub call_us_p99: u64,
}

/// One broker's part of a stage. Clients compute rates from these counters: a rate of the sums would be wrong whenever
/// a broker does not answer.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BrokerPart {
    pub broker: i32,
    pub state: StageState,
    /// The number of each plugin's version.
    pub versions: Vec<Option<u32>>,
    pub records_in: u64,
    pub records_out: u64,
    pub records_rejected: u64,
    pub bytes_in: u64,
    pub plugins: Vec<PluginPart>,
}

/// One broker's part of a plugin's usage.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PluginPart {
    pub name: String,
    pub records_in: u64,
    pub records_out: u64,
    pub cpu_us: u64,
    pub throttled_us: u64,
}

/// One broker's copy of a table.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TableCopy {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    pub name: String,
    pub topic: String,
    /// The number of partitions that are open.
    pub partitions: usize,
    /// Includes deleted keys, whose tombstones the copy keeps.
    pub keys: u64,
    pub bytes: u64,
    /// The number of offsets that the stage waits for.
    pub behind: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_about_plugins_have_the_form_of_release_0_3() {
        assert_eq!(plugin_warning("p", "text"), "plugin p: text");
        assert!(is_plugin_warning("plugin p: text"));
        assert!(!is_plugin_warning("records were skipped"));
    }
}
