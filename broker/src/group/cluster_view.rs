//! The facts that the coordinator gets from the rest of the broker.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use super::GroupId;
use crate::ids::{TopicId, TopicName};

/// One version of the cluster's metadata. Its answers never change: a new version is a new view.
pub trait ClusterView: Send + Sync {
    /// Returns the id of a topic and its number of partitions.
    fn topic(&self, name: &str) -> Option<(TopicId, i32)>;

    fn topic_name(&self, id: TopicId) -> Option<TopicName>;

    /// Returns the group's own configuration, with the broker's defaults for the rest.
    fn timing(&self, group_id: &GroupId) -> ConsumerTiming;
}

/// The configuration of one consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerTiming {
    /// `consumer.session.timeout.ms`
    pub session_timeout: Duration,
    /// `consumer.heartbeat.interval.ms`
    pub heartbeat_interval: Duration,
    /// `consumer.assignment.interval.ms`
    pub assignment_interval: Duration,
}

/// The settings that all shards share.
#[derive(Clone, Default)]
pub struct Settings {
    /// The groups of stages. Their offsets don't expire while they have no members, and they stay classic groups.
    pub stage_groups: Arc<HashSet<GroupId>>,
    /// `None` until the broker has the metadata. Members of consumer groups must retry until then.
    pub cluster: Option<Arc<dyn ClusterView>>,
}
