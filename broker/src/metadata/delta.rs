//! Differences between images: the changed rows for the store, and the changed topics for readers.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::image::{MetadataImage, TopicImage};
use crate::ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicIdPartition};

/// The key of a row in the store. The image determines the row's content.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowKey {
    /// The cluster's counters.
    Cluster,
    Broker(BrokerId),
    Topic(TopicId),
    Partition(TopicId, PartitionIndex),
    BrokerConfig(Option<BrokerId>),
    Document {
        kind: String,
        name: String,
    },
    View(TopicId),
    Member(BrokerId),
    Fenced,
    Reassignment(TopicId, PartitionIndex),
    Rounds,
    Tier(TopicIdPartition),
    /// With its first offset.
    Chunk(TopicIdPartition, Offset),
}

/// The rows that a sequence of commands has changed.
#[derive(Debug, Default)]
pub(super) struct MetadataDelta {
    pub(super) rows: BTreeSet<RowKey>,
}

/// The topics that differ between two images.
#[derive(Debug, Default)]
pub struct TopicsDelta {
    pub created: Vec<Arc<TopicImage>>,
    /// The old and the new image of each topic.
    pub changed: Vec<(Arc<TopicImage>, Arc<TopicImage>)>,
    pub deleted: Vec<Arc<TopicImage>>,
}

impl TopicsDelta {
    pub fn is_empty(&self) -> bool {
        self.created.is_empty() && self.changed.is_empty() && self.deleted.is_empty()
    }
}

impl MetadataImage {
    /// Returns the topics that changed since `old`. The cost depends on the number of changes, not on the number of
    /// topics.
    pub fn topics_delta(&self, old: &MetadataImage) -> TopicsDelta {
        let mut delta = TopicsDelta::default();
        for (now, before) in self.topics.unshared(&old.topics) {
            for (id, topic) in now {
                match before.get(id) {
                    None => delta.created.push(topic.clone()),
                    Some(old) if !Arc::ptr_eq(old, topic) => delta.changed.push((old.clone(), topic.clone())),
                    Some(_) => {}
                }
            }
            delta
                .deleted
                .extend(before.iter().filter(|(id, _)| !now.contains_key(id)).map(|(_, t)| t.clone()));
        }
        delta
    }
}
