//! Creates, changes and deletes the topics and views of pipelines. A [`Snapshot`](super::Snapshot) lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::ApplyRequest;
use millstream_runtime::pipeline::{FormerOutput, Pipeline, PipelineSpec, Problem};

use super::health::Health;

/// The pipelines of other workers in the same cluster.
pub struct Neighbours {
    pub pipelines: Arc<[PipelineSpec]>,
    /// The traces of their earlier versions, by topic.
    pub former_outputs: Vec<(String, FormerOutput)>,
}

/// The administration of topics. When a change returns, the snapshots of this node include it.
pub trait Topics: Send + Sync {
    /// Returns the effective value of a topic's configuration; none if there is no such topic or key. Must not block.
    fn config(&self, topic: &str, key: &str) -> Option<String>;

    /// Returns the health of the brokers, and of those of these topics and views that exist. Must not block.
    fn health(&self, topics: &BTreeSet<&str>) -> Health;

    /// Returns the size and the free bytes of each disk on which this node stores topics. May block.
    fn disk_spaces(&self) -> Vec<(u64, u64)> {
        Vec::new()
    }

    /// True for a topic in which the brokers store their own data, such as the offsets of groups.
    fn is_internal(&self, topic: &str) -> bool;

    /// Brings the snapshots and `config` up to date for the topics of a file, before the file is checked.
    fn update_for<'a>(&'a self, _file: &'a ApplyRequest) -> BoxFuture<'a, Result<(), TopicError>> {
        Box::pin(async move { Ok(()) })
    }

    /// Brings the snapshots and `config` up to date for the topics of the applied pipelines.
    fn refresh(&self) -> BoxFuture<'_, Result<(), TopicError>> {
        Box::pin(async move { Ok(()) })
    }

    /// True if the brokers tell their node before a client deletes a topic.
    fn announces_deletions(&self) -> bool {
        true
    }

    /// Returns the problems that a file has only on this kind of cluster. `checked` is none if it has other errors.
    fn check_pipeline<'a>(
        &'a self,
        _spec: &'a PipelineSpec,
        _checked: Option<&'a Pipeline>,
    ) -> BoxFuture<'a, Vec<Problem>> {
        Box::pin(async move { Vec::new() })
    }

    /// Returns an error that names the rights which this node lacks for the checkpoints and builds of a pipeline.
    fn check_build_rights<'a>(&'a self, _spec: &'a PipelineSpec) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move { Ok(()) })
    }

    /// Returns the pipelines that feed those of this node, and that its documents lack.
    fn upstream(&self) -> Arc<[PipelineSpec]> {
        Arc::default()
    }

    /// Returns the pipelines that may read and write the topics of those of this node, and that its documents lack.
    fn neighbours(&self) -> Option<Arc<Neighbours>> {
        None
    }

    /// Waits until the workers of other pipelines know the stored version of this one. Brokers know it at once.
    fn until_readers_know(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Brings `upstream` up to date, if that is due.
    fn find_upstream(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {})
    }

    /// True if the standbys of a stage are on the brokers with the replicas of its changelog.
    fn has_standbys_on_replicas(&self) -> bool {
        true
    }

    /// True if the node deletes the old records of its topics itself, so that their retention must stay unlimited.
    fn trims_topics(&self) -> bool {
        false
    }

    /// True if the node trims this topic, and so deletes no record that its pipeline has not read. Must not block.
    fn keeps_unread(&self, _topic: &str) -> bool {
        false
    }

    /// Returns how long the brokers keep a tombstone beyond `delete.retention.ms` while a stage has not read it.
    fn tombstone_hold_ms(&self) -> i64 {
        0
    }

    /// Returns the number of partitions of a new topic that names none, if this node knows it. Must not block.
    fn default_partitions(&self) -> Option<i32> {
        None
    }

    /// Checks whether a new topic could be created. Changes nothing, and may block.
    fn check_new(
        &self,
        name: &str,
        partitions: Option<i32>,
        config: BTreeMap<String, String>,
    ) -> Result<(), TopicError>;

    /// Creates a topic unless it exists. Returns true if it was created. Without `partitions`, it gets the cluster's
    /// default.
    fn ensure<'a>(
        &'a self,
        name: &'a str,
        partitions: Option<i32>,
        config: BTreeMap<String, String>,
    ) -> BoxFuture<'a, Result<bool, TopicError>>;

    /// Raises the number of partitions of the topic with this id to `total`.
    fn add_partitions(&self, id: uuid::Uuid, total: i32) -> BoxFuture<'_, Result<(), TopicError>>;

    /// Sets keys of a topic's configuration, and leaves the others. With `validate_only`, it only checks the values.
    fn set_config<'a>(
        &'a self,
        name: &'a str,
        config: BTreeMap<String, String>,
        validate_only: bool,
    ) -> BoxFuture<'a, Result<(), TopicError>>;

    /// Deletes a changelog or a repartition topic. Succeeds if it does not exist.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), TopicError>>;

    /// Checks whether `put_view` would succeed. Changes nothing. A cluster without views refuses every view.
    fn check_view(&self, name: &str, source: &str) -> Result<(), TopicError>;

    /// Makes `name` a view of the topic `source`. Returns true if anything has changed.
    fn put_view<'a>(&'a self, name: &'a str, source: &'a str) -> BoxFuture<'a, Result<bool, TopicError>>;

    /// Deletes a view. Succeeds if it does not exist.
    fn delete_view<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), TopicError>>;

    /// Keeps the committed offsets of these groups from expiring while they have no members. Replaces the groups of
    /// the last call.
    fn keep_offsets(&self, groups: BTreeSet<String>);
}

/// The reason why a topic or a view was not changed, with the backend's message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// The same change would be refused again.
    #[error("{0}")]
    Refused(String),
    /// A retry may succeed. The change may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}
