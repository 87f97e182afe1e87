//! Checkpoints, and the builds that compute the results of a pipeline again beside its running version.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::FileProblem;
use crate::stage::StageChanges;

/// The offsets, the state and the result rows that a pipeline had at one moment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Checkpoint {
    pub id: u64,
    /// Milliseconds since 1970.
    pub time_ms: i64,
    /// `schedule`, `command`, or the change that followed it: `apply`, `deploy`, `rollback`, `reset` or `rebuild`.
    pub reason: String,
    pub bytes: u64,
    /// The active version of each plugin.
    pub versions: BTreeMap<String, u32>,
    /// True if a rebuild or a reset has gone back behind it. Then only its id selects it.
    pub is_replaced: bool,
    /// The reason why no build can start from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The start and the end of a build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BuildOptions {
    /// Starts from the last checkpoint before this time, in milliseconds since 1970, or else from the beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<i64>,
    /// Starts from the checkpoint with this id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// Waits before the switch, until the build is promoted.
    pub hold: bool,
    /// Writes the events of the records that it reads again, although the running version has written its own.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resend: bool,
    /// Only describes the build.
    pub dry_run: bool,
    /// Builds even if the results would lack records, or if calls are repeated.
    pub force: bool,
}

/// A request to compute results again with the running versions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RebuildRequest {
    /// Rebuilds only this stage, and those that depend on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stage: Option<String>,
    pub options: BuildOptions,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum BuildPhase {
    /// A dry run. Nothing has started.
    #[default]
    Planned,
    /// Its topics are created, and filled from the checkpoint.
    Restoring,
    /// It reads its input beside the running version.
    Building,
    /// It has caught up, and waits to be promoted.
    Held,
    /// Its difference is written. It can't be aborted any more.
    Switching,
    Done,
    Aborted,
    Failed,
}

impl BuildPhase {
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Aborted | Self::Failed)
    }
}

/// The present or the last build of a pipeline.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Build {
    pub pipeline: String,
    pub id: String,
    pub phase: BuildPhase,
    /// The stages that are rebuilt, by their names in the file.
    pub stages: Vec<String>,
    /// The checkpoint from which it starts. Absent for the beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// The offsets that it had to read when it began, by topic.
    pub inputs: BTreeMap<String, i64>,
    /// An estimate of the disk space that one replica of its topics and its local state need, in bytes.
    pub bytes_needed: u64,
    /// The offsets that it still has to read in its inputs and shuffles.
    pub offsets_left: i64,
    /// The topics whose events stay as they are, and are not written again.
    pub kept_events: Vec<String>,
    /// The topics that get the events of the build at its switch.
    pub resent_events: Vec<String>,
    /// The thing that it waits for, or the reason why it has ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    /// The rows that the switch writes, or has written.
    pub tables: Vec<TableDifference>,
    /// The effects of the new version on all stages, once it is done.
    pub changes: StageChanges,
    /// The losses that need `force`.
    pub warnings: Vec<FileProblem>,
}

/// The rows in which a build differs from the running version.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TableDifference {
    pub topic: String,
    pub added: u64,
    pub changed: u64,
    pub deleted: u64,
    /// The rows that were written during the comparison, so that their difference may pass.
    pub still_changing: u64,
    /// Some of the rows. Only a held build has them, and only for a client that may read the topic.
    pub examples: Vec<RowDifference>,
}

/// The beginning of a key, and of its two values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RowDifference {
    pub key: String,
    pub old: Option<String>,
    pub new: Option<String>,
}
