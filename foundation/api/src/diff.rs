//! The comparison of a plugin's new version with the running one, before a deploy.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct DiffRequest {
    /// The sha-256 of a component that was uploaded before. Absent: the running one.
    pub sha256: Option<String>,
    /// Absent: the running configuration.
    pub config: Option<Value>,
    /// Absent: all stages, ingests and views that use the plugin.
    pub stage: Option<String>,
    /// Absent: `live` for ingests, and for stages with state, tables or calls. Otherwise `recent`.
    pub source: Option<DiffSource>,
    /// The most records of a stage on each node, up to 100,000. Absent: 1,000.
    pub records: Option<u32>,
    /// The longest wait for live records, up to 5 minutes. Absent: 10 seconds.
    pub wait_ms: Option<u32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DiffSource {
    /// The last records of each input partition, with an empty state.
    #[default]
    Recent,
    /// The records that the stage processes from now on, with its state.
    Live,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DiffVerdict {
    Equal,
    Differs,
    /// No difference was found, but a stage has `gaps`.
    Unknown,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PluginDiff {
    pub verdict: DiffVerdict,
    pub stages: Vec<StageDiff>,
    /// The warnings that a deploy would give.
    pub warnings: Vec<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct StageDiff {
    pub stage: String,
    pub source: DiffSource,
    /// The input records that both versions have processed.
    pub records: u64,
    /// The numbers of outputs. Only the new version has an added one.
    pub equal: u64,
    pub changed: u64,
    pub added: u64,
    pub removed: u64,
    /// The HTTP calls that only the new version makes. They were not sent.
    pub new_calls: u64,
    /// The number of differences in each field, such as `key`, `value.user.name` or `error`.
    pub fields: BTreeMap<String, u64>,
    pub examples: Vec<DiffExample>,
    pub running: DiffUsage,
    pub new: DiffUsage,
    /// The reasons why the comparison is incomplete.
    pub gaps: BTreeSet<String>,
    pub notes: BTreeSet<String>,
}

/// The work of a stage's plugins with one of the versions.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DiffUsage {
    pub outputs: u64,
    pub rejected: u64,
    /// The records at which a plugin has crashed, or has asked for a retry or a stop.
    pub failed: u64,
    pub cpu_us: u64,
}

/// Long texts are cut.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DiffExample {
    /// The place of the input record, or the key of a timer's output.
    pub place: String,
    /// The value of the input record.
    pub input: Option<String>,
    pub changes: Vec<DiffChange>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DiffChange {
    pub field: String,
    /// Null if this version's output does not have the field.
    pub running: Option<String>,
    pub new: Option<String>,
}
