//! Gives the coordinator and the matcher of patterns their facts from an image of the metadata. Views count as topics.

use std::sync::Arc;
use std::time::Duration;

use crate::config::BrokerConfig;
use crate::group::{ClusterView, ConsumerTiming, GroupId, TopicList};
use crate::ids::{TopicId, TopicName};
use crate::metadata::MetadataImage;

pub(super) struct ImageView {
    pub(super) image: Arc<MetadataImage>,
    pub(super) config: Arc<BrokerConfig>,
}

impl ClusterView for ImageView {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.image.listed(name).map(|topic| (topic.id(), topic.partition_count()))
    }

    fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.image.listed_by_id(id).map(|topic| topic.name().clone())
    }

    fn timing(&self, group_id: &GroupId) -> ConsumerTiming {
        let config = self.image.group_config(group_id.as_str(), &self.config);
        let millis = |ms: i32| Duration::from_millis(ms.unsigned_abs().into());
        ConsumerTiming {
            session_timeout: millis(config.consumer_session_timeout_ms),
            heartbeat_interval: millis(config.consumer_heartbeat_interval_ms),
            assignment_interval: millis(config.consumer_assignment_interval_ms),
        }
    }
}

impl TopicList for MetadataImage {
    fn names(&self) -> impl Iterator<Item = &TopicName> {
        self.all_listed().map(|topic| topic.name())
    }

    fn contains(&self, name: &str) -> bool {
        self.listed(name).is_some()
    }
}
