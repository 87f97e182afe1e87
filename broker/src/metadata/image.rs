//! The metadata image: the state that commands change and readers see.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::catalog::Catalog;
use super::shared_map::SharedMap;
use super::views::Views;
use crate::config::TopicConfigs;
use crate::ids::{BrokerId, ClusterId, LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition, TopicName};

/// A number that every registration of a broker increments. A registration fences earlier ones of the same broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BrokerEpoch(pub i64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerImage {
    pub id: BrokerId,
    pub epoch: BrokerEpoch,
    /// The host at which clients reach the broker.
    pub host: String,
    pub port: u16,
    pub rack: Option<String>,
}

/// A member of the cluster, as other brokers know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberImage {
    pub id: BrokerId,
    /// The id of the broker's disk. A broker that has the same node id but another incarnation is a different broker.
    pub incarnation: Uuid,
    /// The address at which other brokers reach this one.
    pub address: String,
}

/// The reassignment of a partition to other brokers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassignment {
    /// The replicas before the reassignment. A cancellation restores them.
    pub from: Replicas,
    /// The replicas after the reassignment.
    pub to: Replicas,
}

/// Broker ids in order of preference. The first replica is the preferred leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<BrokerId>", into = "Vec<BrokerId>")]
pub struct Replicas(Arc<[BrokerId]>);

impl From<Vec<BrokerId>> for Replicas {
    fn from(ids: Vec<BrokerId>) -> Self {
        Self(ids.into())
    }
}

impl From<Replicas> for Vec<BrokerId> {
    fn from(replicas: Replicas) -> Self {
        replicas.0.to_vec()
    }
}

impl std::ops::Deref for Replicas {
    type Target = [BrokerId];
    fn deref(&self) -> &[BrokerId] {
        &self.0
    }
}

/// The leader and replicas of a partition. Either all brokers in the ISR are alive, or none is: the last ones stay in
/// the ISR, and one of them stays the leader, because no other broker has all records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionImage {
    pub leader: Option<BrokerId>,
    /// Incremented with every new leader, and when the current leader restarts.
    pub leader_epoch: LeaderEpoch,
    /// Incremented with every change.
    pub partition_epoch: i32,
    pub replicas: Replicas,
    pub isr: Replicas,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicImage {
    pub id: TopicId,
    pub name: TopicName,
    /// The partitions by index.
    pub partitions: Vec<Arc<PartitionImage>>,
    /// The configurations that the topic overrides.
    pub configs: Arc<TopicConfigs>,
}

impl TopicImage {
    pub fn partition(&self, index: PartitionIndex) -> Option<&Arc<PartitionImage>> {
        self.partitions.get(usize::try_from(index.0).ok()?)
    }

    pub fn partition_count(&self) -> i32 {
        i32::try_from(self.partitions.len()).expect("apply bounds the partitions of a topic")
    }

    pub fn partitions(&self) -> impl Iterator<Item = (PartitionIndex, &Arc<PartitionImage>)> {
        (0..).map(PartitionIndex).zip(&self.partitions)
    }

    pub fn is_internal(&self) -> bool {
        is_internal_topic(self.name.as_str())
    }
}

/// Returns true for Kafka's own internal topics. A user's topic may also begin with two underscores, so the names are
/// fixed.
pub fn is_internal_topic(name: &str) -> bool {
    matches!(name, "__consumer_offsets" | "__transaction_state")
}

/// Bytes that the metadata stores without interpreting them, for example pipelines and plugin versions.
#[derive(Clone, PartialEq, Eq)]
pub struct Document {
    /// Assigned from a counter of the cluster, so that a document which is deleted and stored again gets a new
    /// version.
    pub version: u64,
    pub bytes: Arc<[u8]>,
}

/// Shows no bytes, which may be the credentials of a user.
impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document").field("version", &self.version).finish_non_exhaustive()
    }
}

/// The whole metadata at one log index. Copies share unchanged parts.
#[derive(Debug, Clone, Default)]
pub struct MetadataImage {
    /// Read from this broker's own file, not from the log. It exists before any command, and is the same on every
    /// broker of a cluster.
    pub(super) cluster_id: Option<ClusterId>,
    pub(super) next_broker_epoch: i64,
    pub(super) next_producer_id: i64,
    pub(super) next_document_version: u64,
    pub(super) members: Arc<BTreeMap<BrokerId, MemberImage>>,
    pub(super) brokers: Arc<BTreeMap<BrokerId, BrokerImage>>,
    /// Brokers that are registered but not alive: they don't send heartbeats, or are about to stop.
    pub(super) fenced: Arc<BTreeSet<BrokerId>>,
    pub(super) reassignments: Arc<BTreeMap<TopicIdPartition, Reassignment>>,
    pub(super) topics: SharedMap<TopicId, Arc<TopicImage>>,
    pub(super) topic_ids: SharedMap<TopicName, TopicId>,
    pub(super) partition_count: usize,
    pub(super) views: Arc<Views>,
    /// The configurations of one broker or, under `None`, of all brokers.
    pub(super) broker_configs: Arc<BTreeMap<Option<BrokerId>, BTreeMap<String, String>>>,
    /// The documents by kind, then by name.
    pub(super) documents: Arc<BTreeMap<String, BTreeMap<String, Document>>>,
    pub(crate) catalog: Catalog,
}

impl MetadataImage {
    /// Returns the image of a new cluster.
    pub fn of_cluster(cluster_id: ClusterId) -> Self {
        Self { cluster_id: Some(cluster_id), ..Self::default() }
    }

    /// Returns the cluster id. Every image that `Metadata` publishes has one.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster_id.expect("a published image has a cluster id")
    }

    /// Returns every member of the cluster, including brokers that have never registered.
    pub fn members(&self) -> impl Iterator<Item = &MemberImage> {
        self.members.values()
    }

    pub fn member(&self, id: BrokerId) -> Option<&MemberImage> {
        self.members.get(&id)
    }

    pub fn brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers.values()
    }

    pub fn broker(&self, id: BrokerId) -> Option<&BrokerImage> {
        self.brokers.get(&id)
    }

    /// Returns true if the broker is registered and not fenced.
    pub fn is_alive(&self, id: BrokerId) -> bool {
        self.brokers.contains_key(&id) && !self.fenced.contains(&id)
    }

    pub fn alive_brokers(&self) -> impl Iterator<Item = &BrokerImage> {
        self.brokers().filter(|broker| !self.fenced.contains(&broker.id))
    }

    /// Returns the partition's leader if it is alive.
    pub fn leader_of(&self, partition: &PartitionImage) -> Option<BrokerId> {
        partition.leader.filter(|leader| self.is_alive(*leader))
    }

    /// The leader of a partition and its leader epoch, if there is a leader.
    pub(crate) fn leadership(&self, topic: &str, index: PartitionIndex) -> Option<(BrokerId, LeaderEpoch)> {
        let partition = self.topic(topic)?.partition(index)?;
        Some((self.leader_of(partition)?, partition.leader_epoch))
    }

    /// Returns the reassignments that are not complete.
    pub fn reassignments(&self) -> impl Iterator<Item = (&TopicIdPartition, &Reassignment)> {
        self.reassignments.iter()
    }

    pub fn reassignment(&self, partition: &TopicIdPartition) -> Option<&Reassignment> {
        self.reassignments.get(partition)
    }

    /// Returns the number of replicas that a new partition of the topic gets.
    pub fn factor_of(&self, topic: &TopicImage) -> usize {
        let first = topic.partitions.first().expect("a topic has a partition");
        // During a reassignment a partition has both its old and its new replicas.
        let moving =
            self.reassignment(&TopicIdPartition { topic_id: topic.id, partition: PartitionIndex(0) });
        moving.map_or(first.replicas.len(), |moving| moving.to.len())
    }

    pub fn topic(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topic_by_id(*self.topic_ids.get(name)?)
    }

    pub fn topic_by_id(&self, id: TopicId) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    pub(crate) fn partition(&self, id: &TopicIdPartition) -> Option<&Arc<PartitionImage>> {
        self.topic_by_id(id.topic_id)?.partition(id.partition)
    }

    /// Returns every topic, in no particular order.
    pub fn topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topics.iter().map(|(_, topic)| topic)
    }

    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.partition_count
    }

    /// Returns the configurations of one broker or, with `None`, of all brokers.
    pub fn broker_configs(&self, broker: Option<BrokerId>) -> Option<&BTreeMap<String, String>> {
        self.broker_configs.get(&broker)
    }

    pub fn document(&self, kind: &str, name: &str) -> Option<&Document> {
        self.documents.get(kind)?.get(name)
    }

    /// Returns every document of a kind, sorted by name.
    pub fn documents(&self, kind: &str) -> impl Iterator<Item = (&str, &Document)> {
        self.documents.get(kind).into_iter().flatten().map(|(name, document)| (name.as_str(), document))
    }

    /// Returns every document with its kind and name, sorted by these.
    pub(crate) fn all_documents(&self) -> impl Iterator<Item = (&str, &str, &Document)> {
        self.documents
            .keys()
            .flat_map(|kind| self.documents(kind).map(|(name, found)| (kind.as_str(), name, found)))
    }

    /// Returns the first id of the next block of producer ids.
    pub fn next_producer_id(&self) -> i64 {
        self.next_producer_id
    }
}
