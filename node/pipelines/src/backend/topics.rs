//! Creates, changes and deletes the topics and views of pipelines. A [`Snapshot`](super::Snapshot) lists them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use millstream_api::pipelines::ApplyRequest;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem};

use super::health::Health;

/// The administration of topics. When a change returns, the snapshots of this node include it.
#[async_trait]
pub trait Topics: Send + Sync {
    /// Returns the effective value of a topic's configuration; none if there is no such topic or key. Must not block.
    fn config(&self, topic: &str, key: &str) -> Option<String>;

    /// Returns the health of the brokers, and of those of these topics and views that exist. Must not block.
    fn health(&self, topics: &BTreeSet<&str>) -> Health;

    /// True for a topic in which the brokers store their own data, such as the offsets of groups.
    fn is_internal(&self, topic: &str) -> bool;

    /// Brings the snapshots and `config` up to date for the topics of a file, before the file is checked.
    async fn update_for(&self, _file: &ApplyRequest) -> Result<(), TopicError> {
        Ok(())
    }

    /// Returns the problems that a file has only on this kind of cluster. `checked` is none if it has other errors.
    async fn check_pipeline(&self, _spec: &PipelineSpec, _checked: Option<&Pipeline>) -> Vec<Problem> {
        Vec::new()
    }

    /// Returns the pipelines that feed those of this node, and that its documents lack.
    fn upstream(&self) -> Arc<[PipelineSpec]> {
        Arc::default()
    }

    /// Brings `upstream` up to date, if that is due.
    async fn find_upstream(&self) {}

    /// True if the standbys of a stage are on the brokers with the replicas of its changelog.
    fn has_standbys_on_replicas(&self) -> bool {
        true
    }

    /// True if the node deletes the old records of its topics itself, so that their retention must stay unlimited.
    fn trims_topics(&self) -> bool {
        false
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
    async fn ensure(
        &self,
        name: &str,
        partitions: Option<i32>,
        config: BTreeMap<String, String>,
    ) -> Result<bool, TopicError>;

    /// Raises the number of partitions of the topic with this id to `total`.
    async fn add_partitions(&self, id: uuid::Uuid, total: i32) -> Result<(), TopicError>;

    /// Sets keys of a topic's configuration, and leaves the others. With `validate_only`, it only checks the values.
    async fn set_config(
        &self,
        name: &str,
        config: BTreeMap<String, String>,
        validate_only: bool,
    ) -> Result<(), TopicError>;

    /// Deletes a changelog or a repartition topic. Succeeds if it does not exist.
    async fn delete(&self, name: &str) -> Result<(), TopicError>;

    /// Checks whether `put_view` would succeed. Changes nothing. A cluster without views refuses every view.
    fn check_view(&self, name: &str, source: &str) -> Result<(), TopicError>;

    /// Makes `name` a view of the topic `source`. Returns true if anything has changed.
    async fn put_view(&self, name: &str, source: &str) -> Result<bool, TopicError>;

    /// Deletes a view. Succeeds if it does not exist.
    async fn delete_view(&self, name: &str) -> Result<(), TopicError>;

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
