//! Reads the partitions of a stopped broker from its `meta.redb`, without changing the file.

use std::collections::BTreeMap;
use std::path::Path;

use openraft::EntryPayload;
use redb::TableHandle;

use super::delta::MetadataDelta;
use super::raft::{AppliedState, Entry, Identity};
use super::rows::ImageBuilder;
use super::schema::{LOG, META, STATE};
use super::store::FILE_NAME;
use crate::codec;
use crate::ids::{TopicIdPartition, TopicName};
use crate::log::disk::FileDisk;
use crate::log::pages::readable_values;

/// A partition of which the broker has a replica.
#[derive(Debug)]
pub struct StoredPartition {
    pub topic: TopicName,
    /// True if another broker was in sync.
    pub is_replicated: bool,
}

/// Returns the broker's partitions after all entries of its Raft log. `None` if the file can't be read.
pub fn stored_partitions(data_dir: &Path) -> Option<BTreeMap<TopicIdPartition, StoredPartition>> {
    let values = |table: &str| readable_values(&FileDisk, &data_dir.join(FILE_NAME), table).ok();
    // Each encoded value names its type.
    let single = values(META.name())?;
    let identity: Identity = single.iter().find_map(|value| codec::decode(value).ok())?;
    let applied: AppliedState = single.iter().find_map(|value| codec::decode(value).ok()).unwrap_or_default();
    let mut builder = ImageBuilder::of_cluster(identity.cluster_id);
    for row in values(STATE.name())? {
        builder.add(codec::decode(&row).ok()?).ok()?;
    }
    let mut image = builder.finish();
    for entry in values(LOG.name())? {
        let entry: Entry = codec::decode(&entry).ok()?;
        if let EntryPayload::Normal(batch) = entry.payload
            && Some(entry.log_id) > applied.last_applied
        {
            for command in &batch.0 {
                // A refused command changes nothing.
                let _ = image.apply(command, &mut MetadataDelta::default());
            }
        }
    }
    let me = identity.node_id;
    let mut partitions = BTreeMap::new();
    for topic in image.topics() {
        for (partition, state) in topic.partitions().filter(|(_, state)| state.replicas.contains(&me)) {
            let stored = StoredPartition {
                topic: topic.name.clone(),
                is_replicated: state.isr.iter().any(|id| *id != me),
            };
            partitions.insert(TopicIdPartition { topic_id: topic.id, partition }, stored);
        }
    }
    Some(partitions)
}
