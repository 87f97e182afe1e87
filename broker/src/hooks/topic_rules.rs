//! The rules that the broker applies to the topics that its node uses.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;

use super::NoHooks;
use crate::ids::TopicId;
use crate::metadata::{ManagedTopics, MetadataImage, TopicImage};

/// Names the topics that need special treatment. By default, no topic does. A result must be cheap.
pub trait TopicRules: Send + Sync + 'static {
    /// Returns the topics in which the node stores its state. The controller adds replicas to them when brokers join.
    fn managed_topics(&self) -> ManagedTopics {
        ManagedTopics::default()
    }

    /// Returns why no client may delete the topic now, and what to do instead.
    fn use_of(&self, _topic: &TopicImage, _image: &MetadataImage) -> Option<String> {
        None
    }

    /// Runs before a client deletes the topic, and with it the offsets of its groups. It may take some seconds.
    fn before_deletion<'a>(&'a self, _topic: &'a TopicImage) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    /// Runs before a client raises the topic's partitions to `count`. It may take some seconds. An error refuses the change.
    fn before_growth<'a>(&'a self, _topic: &'a TopicImage, _count: i32) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    /// Returns the topics whose records stay for `retention.ms` after they were written, even with older timestamps.
    fn retained_from_write(&self, _image: &MetadataImage) -> BTreeSet<String> {
        BTreeSet::new()
    }

    /// Returns the offsets from which the node's readers still need tombstones, by partition. A partition that is
    /// missing in its topic's list was not read at all.
    fn unread_tombstones(&self, _image: &MetadataImage) -> BTreeMap<TopicId, Vec<i64>> {
        BTreeMap::new()
    }

    /// Does the same for tombstones that must never be removed.
    fn lasting_tombstones(&self, _image: &MetadataImage) -> BTreeMap<TopicId, Vec<i64>> {
        BTreeMap::new()
    }

    /// Returns true if the end of the topic must never be out of date. Its leader then asks the controller whether it
    /// still leads, before it answers ListOffsets.
    fn needs_current_end(&self, _topic: &str) -> bool {
        false
    }
}

impl TopicRules for NoHooks {}
