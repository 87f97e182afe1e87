//! The ids of the topics that a member reads. A topic that is deleted and created again keeps its name but gets
//! another id, and offsets belong to the id. So positions and commits use the ids that the topics had when the member
//! joined.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_port::{TopicPartition, on_beat};
use millstream_wire::ErrorCode;
use tokio::sync::Notify;
use uuid::Uuid;

use super::cluster::Cluster;
use super::config::METADATA_MAX_AGE;
use super::error::ClientError;
use super::topics::topic_ids;
use crate::LOG_TARGET;

/// How often a member checks for a topic that does not exist.
const MISSING_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The ids of topics at one point in time. A topic that did not exist then has none.
#[derive(Debug, Default)]
pub(crate) struct TopicIds {
    names: BTreeSet<Arc<str>>,
    ids: BTreeMap<Arc<str>, Uuid>,
    /// Notified when a broker does not know one of the ids.
    check_now: Notify,
}

impl TopicIds {
    /// Fetches the current ids of the partitions' topics.
    pub(crate) async fn find(cluster: &Cluster, partitions: &[TopicPartition]) -> Result<Self, ClientError> {
        let names: BTreeSet<Arc<str>> = partitions.iter().map(|of| Arc::clone(&of.topic)).collect();
        let ids = topic_ids(cluster, &names).await?;
        Ok(Self { names, ids, check_now: Notify::new() })
    }

    pub(crate) fn exists(&self, topic: &str) -> bool {
        self.ids.contains_key(topic)
    }

    /// Returns the id of a topic for a request. Kafka's zero id stands for a topic that did not exist.
    pub(crate) fn id(&self, topic: &str) -> Uuid {
        self.ids.get(topic).copied().unwrap_or_default()
    }

    /// Returns the name of the topic with this id.
    pub(crate) fn name(&self, id: Uuid) -> Option<&Arc<str>> {
        self.ids.iter().find(|(_, known)| **known == id).map(|(name, _)| name)
    }

    /// Returns the name of a topic in an answer, which has either its name or its id.
    pub(crate) fn name_in_answer(&self, name: &str, id: Uuid) -> Option<&Arc<str>> {
        if name.is_empty() { self.name(id) } else { self.names.get(name) }
    }

    /// Starts a check of the topics if the error means that one of them may have been deleted.
    pub(crate) fn check_error(&self, code: ErrorCode) {
        if matches!(code, ErrorCode::UNKNOWN_TOPIC_ID | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) {
            self.check_now.notify_one();
        }
    }

    /// True if the topics still have the same ids.
    pub(crate) async fn are_current(&self, cluster: &Cluster) -> Result<bool, ClientError> {
        Ok(topic_ids(cluster, &self.names).await? == self.ids)
    }

    /// Waits until one of the topics has been deleted or created, or both.
    pub(crate) async fn until_replaced(&self, cluster: &Cluster) {
        let is_complete = self.ids.len() == self.names.len();
        let max_age = if is_complete { METADATA_MAX_AGE } else { MISSING_CHECK_INTERVAL };
        loop {
            // The check follows both a timeout and a notification.
            let _ = tokio::time::timeout(on_beat(max_age), self.check_now.notified()).await;
            match self.are_current(cluster).await {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => {
                    tracing::debug!(target: LOG_TARGET, %error, "the topics' ids can't be read now")
                }
            }
        }
    }
}
