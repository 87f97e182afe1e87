//! Topics: their list, their partitions and their settings, and the requests that change them.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TopicListParameters {
    /// Only topics whose names contain each word of this text, in any case.
    pub search: Option<String>,
    /// Also lists internal topics, and those with the state of pipelines.
    pub internal: Option<bool>,
    /// Sorts all pages by this field; by name if it is not given. Unknown values come last.
    pub sort: Option<TopicSort>,
    /// Puts the largest value first.
    pub descending: Option<bool>,
    /// The number of topics to skip.
    pub offset: Option<usize>,
    /// The number of topics, at most 500; 50 if it is not given.
    pub limit: Option<usize>,
}

/// The orders by records, size and traffic get status 422 if more than 2,000 topics match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopicSort {
    #[default]
    Name,
    Partitions,
    ReplicationFactor,
    RecordsMax,
    SizeBytes,
    RecordsIn,
}

/// A page of the topics that the client may describe.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopicList {
    pub topics: Vec<ListedTopic>,
    /// The number of topics on all pages.
    pub total: usize,
    /// The number of further topics that `internal` would add.
    pub internal_left_out: usize,
    /// Brokers that have not answered. The figures of their partitions are null.
    pub silent_brokers: Vec<i32>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopicKind {
    #[default]
    Topic,
    /// Stores nothing, and shows the records of another topic.
    View,
    /// Has the state of a stage, the records of its `by`, or the positions of sources.
    State,
    /// Any other topic whose name begins with two underscores.
    Internal,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ListedTopic {
    pub name: String,
    pub kind: TopicKind,
    pub partitions: usize,
    pub replication_factor: usize,
    /// The number of partitions without a leader.
    pub without_leader: usize,
    /// The number of partitions with a replica that is not in sync.
    pub under_replicated: usize,
    /// The number of offsets from start to end, in all partitions. Markers of transactions have offsets too, and so do
    /// records that were compacted away. Null if the offsets of a partition are not known.
    pub records_max: Option<i64>,
    /// The size on the leaders, without tiered storage. Null if it is not known, for a view, and without DESCRIBE on the cluster.
    pub size_bytes: Option<i64>,
    /// The parts of pipelines that use the topic, if the client may describe them.
    pub stages: Vec<TopicUse>,
}

/// A topic with its partitions.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Topic {
    pub name: String,
    pub kind: TopicKind,
    /// The topic whose records a view shows, if the client may describe it.
    pub source: Option<String>,
    /// As in the list of topics.
    pub records_max: Option<i64>,
    /// As in the list of topics.
    pub size_bytes: Option<i64>,
    pub partitions: Vec<Partition>,
    /// The parts of pipelines that use the topic, if the client may describe them.
    pub stages: Vec<TopicUse>,
    /// The operations that the client may do on the topic, such as `READ` and `ALTER_CONFIGS`.
    pub allowed: Vec<String>,
    /// Brokers that have not answered. The figures of their partitions are null.
    pub silent_brokers: Vec<i32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Partition {
    pub partition: i32,
    /// Null if the partition has no leader.
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    /// The replicas that are in sync.
    pub isr: Vec<i32>,
    pub start_offset: Option<i64>,
    /// The high watermark: the offset after the last record, which may belong to an open transaction.
    pub end_offset: Option<i64>,
    /// The size on the leader.
    pub size_bytes: Option<i64>,
}

/// A source, stage, sink, ingest or view that uses a topic.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct TopicUse {
    pub role: TopicRole,
    pub pipeline: String,
    pub stage: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TopicRole {
    /// The topic is this view.
    View,
    /// The part processes records before the topic stores them.
    Ingest,
    Output,
    DeadLetters,
    Input,
    Table,
    /// The topic is the stage's changelog, or the topic of its `by`.
    State,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateTopicRequest {
    pub name: String,
    /// The cluster's default if it is not given.
    pub partitions: Option<i32>,
    /// The cluster's default if it is not given.
    pub replication_factor: Option<i16>,
    /// Times and sizes may have a unit, as in `7d` or `50MiB`.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CreatedTopic {
    pub name: String,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TopicSetting {
    pub name: String,
    pub value: Option<String>,
    /// The value that applies unless the topic sets its own.
    pub default: Option<String>,
    /// True if the topic sets its own value.
    pub is_set: bool,
    /// True for a view, which has the settings of its source.
    pub is_read_only: bool,
    /// False if the setting is only stored, so that Kafka's tools work.
    pub has_effect: bool,
    /// The valid values, if there are only a few.
    pub choices: Vec<String>,
    pub meaning: String,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeSettingsRequest {
    /// The new values, of which all or none are set. Null resets a setting to its default. Times and sizes may have a
    /// unit, as in `7d` or `50MiB`.
    pub settings: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DryRunParameters {
    /// Only checks the request, and changes nothing.
    pub dry_run: Option<bool>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddPartitionsRequest {
    /// The new number of partitions. It can't be decreased again.
    pub partitions: i32,
}
