//! The plan for a pipeline's file: the changes that applying it would make.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::builds::Build;
use crate::error::FileProblem;
use crate::position::Position;

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApplyParameters {
    /// Also gives existing topics the settings and the partitions that the file names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub update_topics: bool,
    /// Applies the file even if that duplicates outputs, or leaves state or open windows behind.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// Also rebuilds the changed stages that could continue with their state.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub rebuild: bool,
    /// Builds nothing beside the running version. Stages that can continue apply the change to later records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub swap: bool,
    /// Lets a build wait before its switch, until it is promoted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hold: bool,
    /// Lets a build write its events, although the running version has written its own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resend: bool,
    /// Lets a build start from the last checkpoint before this time, in milliseconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// Lets a build start from the checkpoint with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// Refuses the file unless the stored pipeline has this `pipeline_version`. 0 means that there is no such pipeline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_version: Option<u64>,
}

/// A pipeline file, with the plugins that it names. The node does not store them.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanRequest {
    /// The file's name, for messages.
    pub file: String,
    pub text: String,
    /// The sha-256 of each plugin, by the path that the file names.
    #[serde(default)]
    pub plugins: BTreeMap<String, String>,
    /// The plugins that were not uploaded before, by their sha-256.
    #[serde(default)]
    pub components: BTreeMap<String, PlanComponent>,
    /// The texts of files that are to be applied before this one. Their topics count as existing.
    #[serde(default)]
    pub after: Vec<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PlanComponent {
    /// In base64.
    #[serde(with = "crate::base64_bytes")]
    #[schemars(with = "String")]
    pub bytes: Vec<u8>,
    /// The text of its signature's file.
    #[serde(default)]
    pub signature: Option<String>,
}

/// The changes that applying a file would make. If `problems` has an error, it would make none.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PipelinePlan {
    pub pipeline: String,
    pub file: String,
    /// `create`, `change` or `unchanged`.
    pub action: PlanAction,
    /// False if the cluster has stored exactly this file, with the same plugins.
    pub stores_file: bool,
    /// The topics that are created or changed.
    pub topics: Vec<NamedPlan>,
    /// The subjects that get a new `version`, or another `compatibility`.
    pub schemas: Vec<NamedPlan>,
    /// The plugins that are added, get another version, or are removed.
    pub plugins: Vec<NamedPlan>,
    pub parts: Vec<PartPlan>,
    pub drift: Vec<Drift>,
    /// The build that runs beside the applied version before it is replaced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    /// The changed stages that continue with their state, so that the change applies only to later records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub continued: Vec<String>,
    /// The errors, and the warnings about records that would be repeated or lost.
    pub problems: Vec<FileProblem>,
    /// True if the file is refused without the parameter `force`. The warnings say why.
    pub needs_force: bool,
    /// True if values or offsets are left out, because the client may not see them.
    pub has_hidden: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum PlanAction {
    Create,
    Start,
    Restart,
    /// A part continues, and gets other versions or configurations of its plugins between two batches.
    Swap,
    /// A part stays paused.
    Paused,
    Remove,
    #[default]
    Unchanged,
    #[serde(other)]
    Change,
}

/// The change of a topic, a subject or a plugin.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NamedPlan {
    pub name: String,
    /// `create`, `change` or `remove`.
    pub action: PlanAction,
    pub changes: Vec<ValueChange>,
}

/// The change of a source, stage, sink, ingest or view.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PartPlan {
    pub name: String,
    /// `source`, `stage`, `sink`, `ingest` or `view`.
    pub kind: String,
    /// `start`, `restart`, `swap`, `unchanged`, `paused` or `remove`.
    pub action: PlanAction,
    /// True if it is restarted only because it has finished. That does not count as a change of the pipeline.
    pub runs_again: bool,
    /// The reason for the action, and the position of a source.
    pub notes: Vec<String>,
    pub changes: Vec<ValueChange>,
    /// The consumer group. Empty for a source, an ingest and a view.
    pub group: String,
    /// The offsets from which a new or changed part reads.
    pub inputs: Vec<InputPlan>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ValueChange {
    /// Keys with dots between them, such as `config.gte`.
    pub path: String,
    /// Null if there was no value.
    pub old: Value,
    /// Null if the value is removed.
    pub new: Value,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct InputPlan {
    pub topic: String,
    /// Empty if the topic does not exist yet.
    pub partitions: Vec<PartitionPlan>,
    /// The `start` of a new sink, if it does not begin with the oldest record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<Position>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PartitionPlan {
    pub partition: i32,
    /// The offset of the first record that the part reads.
    pub offset: i64,
    /// The offset behind the last record.
    pub end: i64,
    /// False if the group has no offset, so that the part begins with the oldest record, or at its `start`.
    pub is_committed: bool,
}

/// A difference between the cluster and the file that no change of a part explains.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Drift {
    /// `topic`, `plugin`, or the kind of a part.
    pub kind: String,
    pub name: String,
    /// The difference, and what `apply` does about it.
    pub message: String,
    /// The values in the cluster as `old`, and those in the file as `new`.
    pub changes: Vec<ValueChange>,
    /// True for a canary that `apply` does not end.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub canary_continues: bool,
}
