//! Backups of a running cluster, and the jobs that create, verify, delete and restore them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Set in the producer id of each restored batch. No live producer has such an id, so none of their batches is taken
/// for a duplicate of a restored one, and none of their transactions for an aborted one.
pub const RESTORED_PRODUCER: i64 = 1 << 52;

/// The kind and the name of an empty document that exists from the first command of a restore to its last.
pub const PARTIAL_RESTORE: (&str, &str) = ("backup", "partial");

/// A backup in a bucket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Backup {
    /// Its name, which begins with the time of its start in UTC.
    pub id: String,
    pub cluster_id: String,
    pub state: BackupState,
    /// The moment that it restores, in milliseconds since 1970.
    pub time_ms: i64,
    /// True if the schedule has made it. `backup.retention.ms` deletes no others.
    pub scheduled: bool,
    pub topics: u64,
    pub partitions: u64,
    /// The bytes that a restore reads.
    pub bytes: u64,
    /// The part of `bytes` that lies in tiered storage.
    pub tiered_bytes: u64,
    /// The bytes that it has added to the bucket.
    pub new_bytes: u64,
    /// Set if the backup is known to be damaged or unreadable: the reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<String>,
}

/// Tells whether a backup can be restored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupState {
    Complete,
    /// It is being written, or was interrupted.
    #[default]
    Incomplete,
    /// Its manifest is damaged, archived, or of a newer release.
    Unreadable,
}

/// The query of `GET /v1/backups`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct BackupListParameters {
    /// `s3://BUCKET/PREFIX`, or a directory. The default is `backup.url`.
    pub url: Option<String>,
}

/// A job to start. A cluster runs one at a time.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    pub action: BackupAction,
    /// `s3://BUCKET/PREFIX`, or a directory that all brokers share. The default is `backup.url`.
    #[serde(default)]
    pub url: Option<String>,
    /// The id of the backup. To verify and to restore, the default is the newest one.
    #[serde(default)]
    pub backup: Option<String>,
    /// To create: copies all data again, also that of earlier backups.
    #[serde(default)]
    pub full: bool,
    /// To restore: only this topic, into a cluster that may have others.
    #[serde(default)]
    pub topic: Option<String>,
    /// To restore: the new name of `topic`.
    #[serde(default)]
    pub new_name: Option<String>,
    /// To restore: the replicas of each partition. The default is the original number, if there are enough brokers.
    #[serde(default)]
    pub replication_factor: Option<i16>,
    /// To restore: sets `retention.ms=-1` on the restored topics, so that their old records are not deleted at once.
    #[serde(default)]
    pub keep_expired: bool,
    /// To restore: leaves out the damaged parts instead of failing. The job's notes list them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The work of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupAction {
    #[default]
    Create,
    Verify,
    Delete,
    Restore,
}

/// A job that runs, or has ended.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupJob {
    /// Counts the jobs of the cluster.
    pub number: u64,
    pub action: BackupAction,
    pub url: String,
    /// The broker that runs it.
    pub broker: i32,
    pub started_ms: i64,
    pub state: BackupJobState,
    pub done_bytes: u64,
    /// An estimate; 0 while it is unknown.
    pub total_bytes: u64,
    /// Set when the job has succeeded.
    pub backup: Option<Backup>,
    /// Set when the job has failed.
    pub error: Option<String>,
    /// Facts that the operator must know, such as the sources and sinks that a restore has paused.
    pub notes: Vec<String>,
}

/// The outcome of a job.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum BackupJobState {
    #[default]
    Running,
    Succeeded,
    Failed,
}

/// The backups of a cluster, as far as its metadata knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct BackupStatus {
    /// `backup.url` of the broker that answers.
    pub url: Option<String>,
    /// `backup.interval.ms`, if backups are scheduled.
    pub interval_ms: Option<i64>,
    /// The newest complete backup.
    pub last: Option<Backup>,
    /// The age of `last`.
    pub age_ms: Option<i64>,
    /// The ids of the cluster's backups that are known to be damaged or unreadable.
    pub damaged: Vec<String>,
    /// The last jobs, the newest first. Only the first can be running.
    pub jobs: Vec<BackupJob>,
}
