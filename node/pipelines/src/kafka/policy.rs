//! Finds the settings with which a cluster's policy lets a worker create a topic.
//!
//! A policy refuses with a text of its own. So the worker has the cluster validate its request with fewer and fewer of
//! the settings that the worker has chosen. The settings of a pipeline's file always stay.

use millstream_client::{NewTopic, TopicAdminError, TopicConfig};

use super::{CLEANUP_POLICY, KafkaBackend, TOPIC_PREFIX};
use crate::stage_topics::is_node_topic;

/// The replicas of the topics that users don't define, if there are as many brokers. Many clusters default to one.
const REPLICAS: i16 = 3;

/// A request that the cluster has validated.
pub(super) struct Allowed {
    pub(super) replicas: Option<i16>,
    pub(super) config: TopicConfig,
    /// The configuration with the cluster's defaults, if the cluster shows them.
    pub(super) effective: TopicConfig,
}

impl KafkaBackend {
    /// Returns the request with the most settings that the cluster accepts, or the reason why it refuses all of them.
    pub(super) async fn allowed(&self, topic: NewTopic<'_>) -> Result<Allowed, TopicAdminError> {
        let is_own = is_node_topic(topic.name) || topic.name.starts_with(TOPIC_PREFIX);
        let has_brokers = self.state().brokers.len() >= REPLICAS as usize;
        let factors: &[Option<i16>] = if is_own && has_brokers { &[Some(REPLICAS), None] } else { &[None] };
        let configs = if is_own { subsets(topic.config) } else { vec![topic.config.clone()] };
        let mut refusal = None;
        for &replicas in factors {
            for config in &configs {
                match self.admin.create(NewTopic { replicas, config, ..topic }, true).await {
                    Ok(mut effective) => {
                        effective.extend(config.clone());
                        if has_essentials(topic.config, &effective) {
                            return Ok(Allowed { replicas, config: config.clone(), effective });
                        }
                    }
                    // The last refusal is not about a setting that could be left out.
                    Err(error @ (TopicAdminError::Forbidden(_) | TopicAdminError::Refused(_))) => {
                        refusal = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Err(refusal.expect("the whole configuration has the essentials, so it was refused"))
    }
}

/// Returns all subsets of a few settings, the largest first.
fn subsets(config: &TopicConfig) -> Vec<TopicConfig> {
    let mut subsets = vec![config.clone()];
    for key in config.keys() {
        for mut subset in subsets.clone() {
            subset.remove(key);
            subsets.push(subset);
        }
    }
    subsets.sort_by_key(|subset| std::cmp::Reverse(subset.len()));
    subsets
}

/// True if a topic would be compacted as wanted, and would keep the timestamps of records that need them. Kafka's
/// defaults stand in for those that the cluster does not show.
fn has_essentials(wanted: &TopicConfig, effective: &TopicConfig) -> bool {
    wanted.iter().all(|(key, value)| {
        let default = match (key.as_str(), value.as_str()) {
            (CLEANUP_POLICY, _) => "delete",
            ("message.timestamp.type", "CreateTime") => "CreateTime",
            _ => return true,
        };
        effective.get(key).map_or(default, String::as_str) == value
    })
}
