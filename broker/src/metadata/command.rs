//! Commands that change the metadata, and their responses.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::backups::Restored;
use super::catalog::{CHUNKS_MAX, TierChange};
use super::image::BrokerEpoch;
use crate::config::TopicConfigs;
use crate::ids::{BrokerId, LeaderEpoch, PartitionIndex, ProducerId, TopicId, TopicName};

/// The most partitions that one command may create, as in Kafka's controller.
pub const PARTITIONS_PER_COMMAND_MAX: usize = 10_000;
/// The most partitions in the cluster. An image with this many takes 40 to 100 MB, depending on the number of topics.
pub const PARTITIONS_MAX: usize = 200_000;
/// The size limit of a document. Raft must send a document to a follower in one request, within its time limit
/// (`raft.rs`).
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
/// The size limit of all documents together. Every broker holds them in memory. While a document is replaced, both of
/// its versions count.
pub const DOCUMENTS_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The most documents of all kinds together.
pub const DOCUMENTS_MAX: usize = 10_000;
/// The longest kind or name of a document.
pub const DOCUMENT_NAME_BYTES_MAX: usize = 249;
/// The most configuration keys that a topic or a broker may set.
pub const CONFIGS_MAX: usize = 128;
/// The longest string that every version of DescribeConfigs can return. The replicas that
/// kafka-reassign-partitions.sh throttles are one value.
pub const CONFIG_VALUE_BYTES_MAX: usize = i16::MAX as usize;
pub const PRODUCER_IDS_PER_BLOCK_MAX: i32 = 100_000;
/// The most views in the cluster. Clients see each one as a topic.
pub const VIEWS_MAX: usize = 1_000;
/// The most brokers in the cluster.
pub const MEMBERS_MAX: usize = 1_000;
/// The longest address of a broker, `HOST:PORT`.
pub const ADDRESS_BYTES_MAX: usize = 300;

/// One change of the metadata. The proposer puts ids and times into it, so that every broker computes the same
/// result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Registers a broker that starts, and assigns a new broker epoch.
    RegisterBroker {
        broker_id: BrokerId,
        host: String,
        port: u16,
        rack: Option<String>,
    },
    CreateTopic {
        name: TopicName,
        topic_id: TopicId,
        /// The replicas of each partition, the preferred leader first.
        replicas: Vec<Vec<BrokerId>>,
        configs: TopicConfigs,
    },
    DeleteTopic {
        topic_id: TopicId,
    },
    CreatePartitions {
        topic_id: TopicId,
        /// The number of partitions before the command. Without this check, two concurrent requests would both add
        /// partitions.
        expected_count: i32,
        /// The replicas of each new partition.
        replicas: Vec<Vec<BrokerId>>,
    },
    PartitionChange(PartitionChange),
    ConfigChange {
        resource: ConfigResource,
        /// New values by key. `None` resets a key to its default.
        changes: BTreeMap<String, Option<String>>,
    },
    AllocateProducerIds {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        count: i32,
    },
    PutDocument {
        kind: String,
        name: String,
        bytes: Vec<u8>,
        expected_version: Option<u64>,
    },
    DeleteDocument {
        kind: String,
        name: String,
        expected_version: Option<u64>,
    },
    /// Creates a view, or changes the source of an existing one. Does nothing if the view already has this source.
    PutView {
        name: TopicName,
        /// A new id. Offsets that were committed for a view of one topic are meaningless for a view of another topic.
        topic_id: TopicId,
        source_id: TopicId,
    },
    DeleteView {
        topic_id: TopicId,
    },
    /// Adds a member to the cluster, or changes the address of an existing one.
    PutMember {
        broker_id: BrokerId,
        /// The id of the member's disk.
        incarnation: Uuid,
        address: String,
    },
    /// Removes a member that is not alive. Its node id is free again. A broker that joins with this id receives all
    /// replicas that are assigned to it.
    RemoveMember {
        broker_id: BrokerId,
    },
    /// Fences brokers that don't send heartbeats or are about to stop, so that other replicas lead their partitions.
    /// `RegisterBroker` ends this. A broker that has registered since then, under a newer epoch, is not fenced.
    FenceBrokers {
        brokers: Vec<(BrokerId, BrokerEpoch)>,
    },
    /// Removes a broker from the ISRs of partitions whose records it has lost, entirely or in part. A partition
    /// without another in-sync replica stays unchanged.
    FailReplicas {
        broker_id: BrokerId,
        broker_epoch: BrokerEpoch,
        partitions: Vec<(TopicId, PartitionIndex)>,
    },
    ElectLeader {
        topic_id: TopicId,
        partition: PartitionIndex,
        election: Election,
    },
    /// Moves a partition to other brokers. The old replicas stay until the new ones are in sync. `None` cancels a
    /// reassignment.
    ReassignPartition {
        topic_id: TopicId,
        partition: PartitionIndex,
        replicas: Option<Vec<BrokerId>>,
    },
    /// Stores a document that its writer has compared with all others of its kind. Fails if a newer document of that
    /// kind exists.
    PutComparedDocument {
        kind: String,
        name: String,
        bytes: Vec<u8>,
        expected_version: u64,
        /// The highest version among the documents that the writer has seen.
        newest_version: u64,
    },
    /// Changes a configuration from which the new values were computed, as for an item that is added to a list. Fails
    /// if it has changed since. Needs cluster level 3.
    ComparedConfigChange {
        resource: ConfigResource,
        changes: BTreeMap<String, Option<String>>,
        /// All values that the resource sets before the command.
        expected: BTreeMap<String, String>,
    },
    /// Changes the catalog of tiered storage. Needs cluster level 4.
    Tier(TierChange),
    /// Publishes a part of a backup, if the document of the jobs still has this version. Needs cluster level 4.
    Restore {
        jobs_version: u64,
        changes: Vec<Restored>,
    },
}

/// The rule by which a leader is elected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Election {
    /// Elects the first replica, if it is alive and in sync.
    Preferred,
    /// Elects any replica that is alive, if no in-sync replica is. Records may be lost.
    Unclean,
}

/// A new leader, ISR or replica set. A field that is `None` stays unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionChange {
    pub topic_id: TopicId,
    pub partition: PartitionIndex,
    /// The partition epoch that the proposer has seen.
    pub expected_partition_epoch: i32,
    /// `Some(None)` removes the leader.
    pub leader: Option<Option<BrokerId>>,
    pub isr: Option<Vec<BrokerId>>,
    pub replicas: Option<Vec<BrokerId>>,
}

/// The topic or broker that a configuration belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigResource {
    Topic(TopicId),
    /// `None` stands for all brokers.
    Broker(Option<BrokerId>),
}

/// The commands of one log entry.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandBatch(pub Vec<Command>);

/// Shows no command: Raft logs its entries where everything is logged, and documents have the credentials of users.
impl fmt::Debug for CommandBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CommandBatch({})", self.0.len())
    }
}

/// The result of a command that was applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    Done,
    BrokerRegistered {
        epoch: BrokerEpoch,
    },
    PartitionChanged {
        partition_epoch: i32,
        leader_epoch: LeaderEpoch,
    },
    /// A block of `count` ids that starts with `first`.
    ProducerIds {
        first: ProducerId,
        count: i32,
    },
    DocumentPut {
        version: u64,
    },
    /// The number of a round of uploads.
    Round(u64),
}

/// The index of a command's log entry, and the command's response.
pub(super) type Outcome = (u64, Result<Response, Rejection>);

/// The reason why a command was rejected. A rejected command changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    #[error("topic {0} already exists")]
    TopicExists(TopicName),
    #[error("a topic with the id {0} already exists")]
    TopicIdExists(TopicId),
    #[error("no topic has the id {0}")]
    UnknownTopicId(TopicId),
    #[error("topic {topic_id} has no partition {partition}")]
    UnknownPartition { topic_id: TopicId, partition: PartitionIndex },
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    #[error("a topic needs at least one partition")]
    NoPartitions,
    #[error("the topic has {}, not {expected}", counted(found, "partition"))]
    PartitionCount { expected: i32, found: i32 },
    #[error("{requested} partitions are more than the {max} that one request may create")]
    TooManyPartitions { requested: u64, max: u64 },
    #[error("the cluster would have {total} partitions, more than {max}")]
    ClusterFull { total: u64, max: u64 },
    #[error("the replicas of a partition are empty or name a broker twice")]
    InvalidReplicas,
    #[error("broker {0} is not a replica of the partition")]
    NotAReplica(BrokerId),
    #[error("broker {0} can't lead, as it is not in sync")]
    LeaderNotInSync(BrokerId),
    #[error("the partition's epoch is {found}, not {expected}")]
    StalePartitionEpoch { expected: i32, found: i32 },
    #[error("broker {broker_id} has registered again since")]
    StaleBrokerEpoch { broker_id: BrokerId },
    #[error("{0} producer ids in one block are too few or too many")]
    InvalidBlock(i32),
    #[error("no producer ids are left")]
    ProducerIdsExhausted,
    #[error("document {kind}/{name} does not exist")]
    UnknownDocument { kind: String, name: String },
    #[error("the document's version is {found}, not {expected}")]
    DocumentVersion { expected: u64, found: u64 },
    #[error("a document's kind and name have 1 to {DOCUMENT_NAME_BYTES_MAX} bytes")]
    InvalidDocumentName,
    #[error("a document of {bytes} bytes is larger than {DOCUMENT_BYTES_MAX}")]
    DocumentTooLarge { bytes: u64 },
    #[error("there are {DOCUMENTS_MAX} documents or {DOCUMENTS_BYTES_MAX} bytes of them already")]
    TooManyDocuments,
    #[error("more than {CONFIGS_MAX} configurations, or one longer than {CONFIG_VALUE_BYTES_MAX} bytes")]
    ConfigsTooLarge,
    #[error("topic {topic} is the source of view {view}: delete the view first")]
    SourceOfView { topic: TopicName, view: TopicName },
    #[error("no view has the id {0}")]
    UnknownView(TopicId),
    #[error("there are {VIEWS_MAX} views already")]
    TooManyViews,
    #[error(
        "node id {broker_id} belongs to another data directory: if that one is lost, free the number with \
         `millstream cluster remove {broker_id} --replaced` and start again; if not, use another number"
    )]
    OtherIncarnation { broker_id: BrokerId },
    #[error("broker {0} is not a member of the cluster")]
    UnknownMember(BrokerId),
    #[error("there are {MEMBERS_MAX} brokers already")]
    TooManyMembers,
    #[error("an address has 1 to {ADDRESS_BYTES_MAX} bytes")]
    InvalidAddress,
    #[error("broker {0} can't be in sync: it is not alive")]
    ReplicaNotAlive(BrokerId),
    #[error("broker {0} is alive: stop it first")]
    BrokerAlive(BrokerId),
    #[error(
        "broker {broker_id} has the only in-sync replica of {}: start it; if its disk is lost, `millstream \
         cluster status` says what to do",
        counted(partitions, "partition")
    )]
    LastInSync { broker_id: BrokerId, partitions: u64 },
    #[error("no election is needed: the partition already has its leader")]
    ElectionNotNeeded,
    #[error("the preferred leader is not alive, or not in sync")]
    PreferredLeaderNotAvailable,
    #[error("no replica is alive")]
    NoReplicaAlive,
    #[error("the partition is not being moved")]
    NoReassignment,
    #[error("the configuration was changed concurrently: try again")]
    ConfigsChanged,
    #[error("the partition has a newer leader epoch")]
    StaleLeaderEpoch,
    #[error("tiered storage has {CHUNKS_MAX} chunks already: shorten the retention of tiered topics")]
    CatalogFull,
}

/// Returns a number with its noun, like "1 broker" or "2 brokers".
pub(super) fn counted(count: impl ToString, noun: &str) -> String {
    let count = count.to_string();
    let ending = if count == "1" { "" } else { "s" };
    format!("{count} {noun}{ending}")
}
