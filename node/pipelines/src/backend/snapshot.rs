//! The documents and the topics of a cluster at one moment.

use std::sync::Arc;

use millstream_base::ids::BrokerId;
use uuid::Uuid;

/// The state of the cluster as this node knew it at one moment. It never changes, and is cheap to take and to clone.
pub type Snapshot = Arc<dyn ClusterState>;

/// The content of a [`Snapshot`]. If it has a document, it also has the topics that were created before the document
/// was written, unless they have been deleted since.
pub trait ClusterState: Send + Sync {
    fn document(&self, kind: &str, name: &str) -> Option<Document<'_>>;

    /// Returns the version of a document; 0 if there is none.
    fn version(&self, kind: &str, name: &str) -> u64 {
        self.document(kind, name).map_or(0, |document| document.version)
    }

    /// Returns the documents of a kind, sorted by name.
    fn documents<'a>(
        &'a self,
        kind: &'a str,
    ) -> Box<dyn Iterator<Item = (&'a str, Document<'a>)> + Send + 'a>;

    /// Returns the highest version among the documents of a kind; 0 if there are none.
    fn newest_document(&self, kind: &str) -> u64 {
        self.documents(kind).map(|(_, document)| document.version).max().unwrap_or_default()
    }

    /// Returns a topic that stores records. Returns none for a view.
    fn topic(&self, name: &str) -> Option<TopicInfo<'_>>;

    /// Returns all topics that store records, in no particular order.
    fn topics(&self) -> Vec<TopicInfo<'_>>;

    /// Returns all views. A cluster that does not support views has none.
    fn views(&self) -> Vec<ViewInfo<'_>>;

    /// Returns the number of partitions of a topic or a view.
    fn partition_count(&self, name: &str) -> Option<i32>;

    /// Returns the node that does the work for a partition that only one node may do, such as reporting its lag. In a
    /// Millstream cluster, that is the partition's leader. Returns none while no live node has the partition.
    fn owner(&self, topic: &str, partition: i32) -> Option<BrokerId>;

    /// Returns the brokers that store the topics.
    fn brokers(&self) -> Vec<BrokerInfo>;
}

/// Bytes that the cluster stores without interpreting them.
#[derive(Debug, Clone, Copy)]
pub struct Document<'a> {
    /// More than 0, and higher than the version of every document that was written before, of any kind or name.
    pub version: u64,
    pub bytes: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub struct TopicInfo<'a> {
    pub name: &'a str,
    /// A topic that is deleted and created again has another id.
    pub id: Uuid,
    pub partitions: i32,
    /// The replication factor.
    pub replicas: usize,
}

#[derive(Debug, Clone, Copy)]
pub struct ViewInfo<'a> {
    pub name: &'a str,
    /// The id of the topic whose records the view shows.
    pub source_id: Uuid,
}

#[derive(Debug, Clone, Copy)]
pub struct BrokerInfo {
    pub id: BrokerId,
    pub is_alive: bool,
}
