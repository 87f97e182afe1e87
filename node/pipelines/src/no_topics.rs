//! The topics against which a pipeline is checked that runs without a cluster.

use millstream_runtime::pipeline::{TopicCatalogue, TopicSpec};

use crate::is_node_topic;

/// A cluster without topics, which accepts any new one.
pub struct NoTopics;

impl TopicCatalogue for NoTopics {
    fn partitions_of(&self, _: &str) -> Option<i32> {
        None
    }

    fn names(&self) -> Vec<String> {
        Vec::new()
    }

    fn is_internal(&self, topic: &str) -> bool {
        is_node_topic(topic)
    }

    fn is_view(&self, _: &str) -> bool {
        false
    }

    fn config_of(&self, _: &str, _: &str) -> Option<String> {
        None
    }

    fn check_new(&self, _: &TopicSpec) -> Result<(), String> {
        Ok(())
    }
}
