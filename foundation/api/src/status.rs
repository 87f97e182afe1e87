//! The status of a node and of the pipelines of its cluster.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::backups::BackupStatus;
use crate::error::{ClusterProblem, FileProblem};
use crate::plugins::Waiting;
use crate::stage::Stage;

/// The query of `GET /readyz`.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReadyParameters {
    /// Also requires that the broker's replicas have caught up since its start, as a rolling restart needs it.
    pub in_sync: bool,
}

/// The response to `GET /v1/status`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Status {
    pub node_id: i32,
    pub cluster_id: String,
    pub version: String,
    /// The address for Kafka clients.
    pub kafka: String,
    pub topics: usize,
    pub partitions: usize,
    pub pipelines: Vec<String>,
    /// Pipelines that could not be started, with an entry for each broker where this is the case.
    pub not_running: Vec<NotRunning>,
    /// The stages of the whole cluster.
    pub stages: Vec<Stage>,
    /// Files in the watched directory that are not deployed.
    pub not_deployed: Vec<NotDeployed>,
    /// Versions of plugins that wait for approval.
    pub waiting: Vec<Waiting>,
    /// Problems of single brokers, such as with their configuration or their certificates.
    pub problems: Vec<ClusterProblem>,
    /// Brokers that have not answered. Their parts of the stages, and their problems, are missing.
    pub silent_brokers: Vec<i32>,
    /// Absent if the cluster has neither `backup.url` nor a backup job, or if the client may not describe the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<BackupStatus>,
}

/// A pipeline that was applied and does not run on a broker.
#[derive(Debug, Default, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct NotRunning {
    /// The broker that should run it.
    pub broker: i32,
    pub pipeline: String,
    pub problems: Vec<FileProblem>,
}

/// A file that was not deployed, or a folder that could not be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NotDeployed {
    pub file: PathBuf,
    pub error: String,
}
