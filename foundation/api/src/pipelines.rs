//! Applying, deleting, pausing, flushing and resetting pipelines.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::builds::Build;
use crate::error::FileProblem;
use crate::position::Position;
pub use crate::stage::StageChanges;

/// A pipeline file, with the plugins that it names, which were uploaded before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ApplyRequest {
    /// The file's name, for messages.
    pub file: String,
    pub text: String,
    /// The sha-256 of each plugin, by the path that the file names.
    pub plugins: BTreeMap<String, String>,
}

/// The file of a pipeline as it was applied last, with the values of its variables.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AppliedFile {
    /// The name under which the file was applied.
    pub file: String,
    /// Passwords in URLs are replaced by `[secret]`.
    pub text: String,
    /// The sha-256 of each uploaded plugin as it was applied, by the path that the file names.
    pub plugins: BTreeMap<String, String>,
    /// The same for the plugins that run another component now, because one was deployed since. Apply the file with
    /// these to keep them. A path is absent if its plugins run different components.
    pub deployed: BTreeMap<String, String>,
    /// The version of the stored pipeline, for the parameter `if_version`. Each deployment changes it, too.
    pub pipeline_version: u64,
    /// The stored plan, for commands of the same release. Its form may change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// The ways in which `text` may not mean what runs.
    pub warnings: Vec<String>,
}

/// The result of applying a pipeline, with the warnings about its file.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ApplyOutcome {
    pub pipeline: String,
    pub created_topics: Vec<String>,
    /// The existing topics that `update_topics` has changed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub updated_topics: Vec<String>,
    /// The subjects that have got a new version or another compatibility level.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub registered_schemas: Vec<String>,
    /// The version of the stored pipeline. It stays the same if the same file is applied again.
    pub pipeline_version: u64,
    #[serde(flatten)]
    pub stages: StageChanges,
    /// The sources that another broker runs.
    pub elsewhere: Vec<String>,
    /// The stages that compute their states and results again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rebuilt: Vec<String>,
    /// The stages that continue with their state although they or their inputs have changed. For them, the change applies
    /// only to later records.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub continued: Vec<String>,
    /// The build of the rebuilt stages. Until it is done, the old version runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<Build>,
    pub warnings: Vec<FileProblem>,
}

/// The result of deleting a pipeline.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RemoveOutcome {
    #[serde(flatten)]
    pub stages: StageChanges,
    pub warnings: Vec<FileProblem>,
    /// True if the warnings name things in other systems that a clean-up would have removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_leftovers: bool,
    /// The steps that its sources and sinks have taken in a clean-up.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub cleaned_up: Vec<String>,
}

/// The things that the sources and sinks of a pipeline leave in other systems when it is deleted.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Leftovers {
    pub warnings: Vec<FileProblem>,
    /// True if the plugins can remove some of these things.
    pub can_clean_up: bool,
}

/// The parts of a pipeline that are paused, and those that are not, after a change.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PauseOutcome {
    pub pipeline: String,
    pub paused: Vec<String>,
    /// Includes the ingests and views.
    pub not_paused: Vec<String>,
    pub warnings: Vec<FileProblem>,
}

/// The result of acknowledging lost input.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AcknowledgeOutcome {
    pub pipeline: String,
    /// The stages and sinks that had a loss.
    pub acknowledged: Vec<String>,
    pub warnings: Vec<FileProblem>,
}

/// The result of flushing a pipeline.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FlushOutcome {
    pub pipeline: String,
    /// The stages with state, in the order in which they have closed their windows.
    pub flushed: Vec<String>,
    pub warnings: Vec<FileProblem>,
}

/// The position from which paused stages continue when they are resumed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    pub to: Position,
    /// The topics to reset. Empty stands for all topics that the stage reads, or in which the group has offsets.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub topics: Vec<String>,
    /// The partitions to reset. Empty stands for all partitions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub partitions: Vec<i32>,
    /// Resets a pipeline even if records would count twice or be skipped, or if outdated results would stay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
}

impl ResetRequest {
    /// True if all topics and partitions are to be reset.
    pub fn is_for_all(&self) -> bool {
        self.topics.is_empty() && self.partitions.is_empty()
    }
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResetOutcome {
    pub pipeline: String,
    pub stages: Vec<ResetStage>,
    /// The topics between stages, whose readers skip what is there because it is written again.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rewritten: Vec<String>,
    /// The numbers of the tombstones that were written for old results, by topic.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tombstones: BTreeMap<String, u32>,
    /// The checkpoint with the state from before the reset.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<FileProblem>,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResetStage {
    pub stage: String,
    /// None for a source, whose position was deleted.
    pub group: Option<String>,
    pub partitions: Vec<ResetOffset>,
    /// True if the stage had state, and starts over without it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub state_deleted: bool,
}

#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ResetOffset {
    pub topic: String,
    pub partition: i32,
    /// None if nothing was committed.
    pub from: Option<i64>,
    pub to: i64,
}

impl ResetOffset {
    pub fn goes_back(&self) -> bool {
        self.from.is_some_and(|from| self.to < from)
    }
}

/// The effects that more partitions of a topic would have.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Growth {
    /// A text for each stage that would stop.
    pub warnings: Vec<String>,
    /// The reason why partitions are not added now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
}
