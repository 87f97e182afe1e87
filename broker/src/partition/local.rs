//! The partitions that have a replica on this broker. Applies metadata to them: opens their logs and sets their
//! roles.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::Partition;
use super::preferred_log_dirs::PreferredLogDirs;
use super::unknown_partition::RejectedBatches;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, TopicConfig};
use crate::ids::{
    BrokerId, LeaderEpoch, PartitionIndex, TopicId, TopicIdPartition, TopicName, TopicPartition,
};
use crate::log::batch::ProducerBatch;
use crate::log::dir::LogDir;
use crate::log::error::StorageError;
use crate::log::partition::Log;
use crate::metadata::{ManagedTopics, MetadataImage, PartitionImage, TopicImage, TopicsDelta};

/// Why a partition can't be served here.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    #[error("the partition does not exist")]
    Unknown,
    #[error("the partition's log dir is offline")]
    Offline,
    #[error("another broker leads the partition")]
    NotLeader,
}

/// This broker's replica of a partition, if it has one.
enum Replica {
    Here(Arc<Partition>),
    /// Its log dir is offline.
    Offline,
    Elsewhere,
}

/// The leader that a replica fetches from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) leader: BrokerId,
    pub(crate) epoch: LeaderEpoch,
}

/// A topic and this broker's replicas of its partitions.
pub struct LocalTopic {
    image: Arc<TopicImage>,
    pub config: Arc<TopicConfig>,
    /// By partition index.
    partitions: Vec<Replica>,
}

impl LocalTopic {
    pub fn image(&self) -> &Arc<TopicImage> {
        &self.image
    }

    pub fn is_internal(&self) -> bool {
        self.image.is_internal()
    }

    /// Returns the partition if this broker leads it.
    pub fn partition(&self, index: i32) -> Result<&Arc<Partition>, Unavailable> {
        let replica = self.replica(index)?;
        if replica.is_leader() { Ok(replica) } else { Err(Unavailable::NotLeader) }
    }

    /// Returns this broker's replica of the partition.
    pub fn replica(&self, index: i32) -> Result<&Arc<Partition>, Unavailable> {
        let replica = usize::try_from(index).ok().and_then(|index| self.partitions.get(index));
        match replica.ok_or(Unavailable::Unknown)? {
            Replica::Here(partition) => Ok(partition),
            Replica::Offline => Err(Unavailable::Offline),
            Replica::Elsewhere => Err(Unavailable::NotLeader),
        }
    }

    /// Returns all replicas on this broker whose log dir is online, by partition index.
    pub fn partitions(&self) -> impl Iterator<Item = &Arc<Partition>> {
        self.partitions.iter().filter_map(|replica| match replica {
            Replica::Here(partition) => Some(partition),
            Replica::Offline | Replica::Elsewhere => None,
        })
    }
}

#[derive(Default)]
struct Tables {
    by_name: HashMap<TopicName, Arc<LocalTopic>>,
    by_id: HashMap<TopicId, Arc<LocalTopic>>,
    /// The topics of which some partition has several replicas.
    replicated: HashMap<TopicId, Arc<LocalTopic>>,
    rejected: RejectedBatches,
}

/// All topics, and this broker's log dirs. The lock on `applied`, the metadata image in effect, serializes changes;
/// readers lock `tables` only.
pub struct LocalTopics {
    clock: SharedClock,
    config: Arc<BrokerConfig>,
    managed: ManagedTopics,
    pub log_dirs: Vec<LogDir>,
    pub(super) preferred_dirs: PreferredLogDirs,
    applied: Mutex<Arc<MetadataImage>>,
    tables: RwLock<Tables>,
}

impl LocalTopics {
    /// Creates an empty table over the log dirs, which it owns from here on. Logs without a partition in the metadata
    /// are deleted by [`delete_strays`](Self::delete_strays).
    pub fn new(
        log_dirs: Vec<LogDir>,
        config: Arc<BrokerConfig>,
        managed: ManagedTopics,
        clock: SharedClock,
    ) -> Self {
        assert!(!log_dirs.is_empty(), "a broker has a log dir");
        let preferred_dirs = PreferredLogDirs::default();
        let (applied, tables) = (Mutex::default(), RwLock::default());
        Self { clock, config, managed, log_dirs, preferred_dirs, applied, tables }
    }

    pub fn by_name(&self, name: &str) -> Option<Arc<LocalTopic>> {
        self.tables().by_name.get(name).cloned()
    }

    pub fn by_id(&self, id: TopicId) -> Option<Arc<LocalTopic>> {
        self.tables().by_id.get(&id).cloned()
    }

    /// Records that a batch was rejected because its partition is unknown here, and that its producer will retry it.
    /// The topic is given by name or by id.
    pub(crate) fn expect_retry(&self, name: &str, id: TopicId, partition: i32, producer: ProducerBatch) {
        let mut tables = self.tables_mut();
        let topic = tables.by_name.get(name).or_else(|| tables.by_id.get(&id));
        match topic.and_then(|topic| topic.replica(partition).ok()) {
            // The metadata has arrived since the rejection.
            Some(replica) => replica.expect_retry(&producer),
            None => tables.rejected.insert(name, id, partition, producer),
        }
    }

    pub fn partition(&self, id: &TopicPartition) -> Result<Arc<Partition>, Unavailable> {
        let topic = self.by_name(id.topic.as_str()).ok_or(Unavailable::Unknown)?;
        topic.partition(id.partition.0).cloned()
    }

    /// Returns this broker's replica of the partition, as leader or follower.
    pub(crate) fn replica(&self, id: &TopicIdPartition) -> Option<Arc<Partition>> {
        self.by_id(id.topic_id)?.replica(id.partition.0).ok().cloned()
    }

    pub fn all(&self) -> Vec<Arc<LocalTopic>> {
        self.tables().by_id.values().cloned().collect()
    }

    /// Returns the topics of which some partition has several replicas. Only their ISRs can change.
    pub(crate) fn replicated(&self) -> Vec<Arc<LocalTopic>> {
        self.tables().replicated.values().cloned().collect()
    }

    /// Applies the latest metadata image to the replicas; returns when the partitions that this broker leads accept
    /// produces. Calls `follow` for each replica whose source may have changed, with the new source, if any.
    pub(crate) fn reconcile(
        &self,
        latest: impl FnOnce() -> Arc<MetadataImage>,
        mut follow: impl FnMut(&Arc<Partition>, Option<Source>),
    ) {
        let mut applied = self.applied();
        // Read under the lock: a newer image may have been applied while this call waited for it, and must not be
        // undone.
        let image = latest();
        self.set_tiers(&image, &applied);
        let mut delta = image.topics_delta(&applied);
        let has_new_defaults = image.broker_configs(None) != applied.broker_configs(None);
        if has_new_defaults {
            let with_old = |topic: &Arc<TopicImage>| {
                Some((Arc::clone(applied.topic_by_id(topic.id)?), Arc::clone(topic)))
            };
            delta.changed = image.topics().filter_map(with_old).collect();
        }
        // Returns a topic's configuration. It is the same `Arc` as before if no value has changed.
        let config_of = |topic: &TopicImage, before: Option<&LocalTopic>| {
            if let Some(before) =
                before.filter(|before| !has_new_defaults && before.image.configs == topic.configs)
            {
                return Arc::clone(&before.config);
            }
            let defaults = image.defaults_of(topic.name.as_str(), &self.config, self.managed);
            let config = TopicConfig::effective(&topic.configs, defaults);
            let same = before.map(|before| &before.config).filter(|before| ***before == config);
            same.map_or_else(|| Arc::new(config), Arc::clone)
        };
        if !delta.is_empty() {
            self.apply(&image, &delta, config_of, &mut follow);
        }
        *applied = image;
    }

    /// Applies only the catalog of the latest image, for a caller that has just changed it.
    pub(crate) fn apply_tiers(&self, latest: impl FnOnce() -> Arc<MetadataImage>) {
        let applied = self.applied();
        self.set_tiers(&latest(), &applied);
    }

    fn set_tiers(&self, image: &MetadataImage, applied: &MetadataImage) {
        for (id, tier) in image.catalog.changed(&applied.catalog) {
            if let Some(replica) = self.replica(id) {
                replica.set_tier(tier);
            }
        }
    }

    /// Returns the replicas to report as failed to the controller: those in the ISR whose log can't be written or is
    /// damaged, if another replica is in sync. A damaged log will be emptied and copied again, so its replica is also
    /// reported if it [may enter the ISR](Partition::may_be_in_isr).
    pub(crate) fn failed_replicas(&self, image: &MetadataImage) -> Vec<TopicIdPartition> {
        let mut failed = Vec::new();
        for topic in self.replicated() {
            for (partition, _) in topic.image.partitions().filter(|(_, state)| state.replicas.len() > 1) {
                let (has_failed, may_be_in_isr) = match topic.replica(partition.0) {
                    Ok(replica) if replica.log.is_damaged() => (true, replica.may_be_in_isr()),
                    // A replica on a full disk enters the ISR again by itself when there is free space.
                    Ok(replica) => (replica.log.has_failed() || replica.log.is_full(), false),
                    Err(unavailable) => (unavailable == Unavailable::Offline, false),
                };
                let id = TopicIdPartition { topic_id: topic.image.id, partition };
                let known = || image.topic_by_id(id.topic_id)?.partition(partition);
                let Some(known) = has_failed.then(known).flatten() else { continue };
                let others_have_it = known.isr.iter().any(|id| *id != self.me());
                if others_have_it && (may_be_in_isr || known.isr.contains(&self.me())) {
                    failed.push(id);
                }
            }
        }
        failed
    }

    /// Reports replicas that a full disk has kept out of the ISR to their leaders again, if there is free space.
    pub(crate) fn check_disk_space(&self) {
        for topic in self.replicated() {
            topic.partitions().for_each(|replica| replica.check_disk_space());
        }
    }

    /// Deletes the logs of partitions that have no replica on this broker in the applied metadata: their topics were
    /// deleted while the broker was down.
    pub fn delete_strays(&self) {
        let applied = self.applied();
        for dir in &self.log_dirs {
            for log in dir.logs() {
                let id = log.topic_id_partition();
                let known = applied.topic_by_id(id.topic_id).and_then(|t| t.partition(id.partition));
                if known.is_none_or(|partition| !partition.replicas.contains(&self.me())) {
                    tracing::info!(partition = %id, dir = %dir.path().display(), "deleting the log of a deleted partition");
                    dir.delete_log(&id).unwrap_or_else(|error| log_failure(&error, id, "delete"));
                }
            }
        }
    }

    /// Opens or creates the log of a partition that a restore will publish. `None` if its topic exists already.
    pub(crate) fn unpublished_log(&self, id: TopicIdPartition) -> Option<Arc<Log>> {
        let applied = self.applied();
        applied
            .topic_by_id(id.topic_id)
            .is_none()
            .then(|| self.preferred_dirs.open_log(&self.log_dirs, id))?
    }

    /// Writes all queued records and closes the log dirs. Returns the log dirs that failed. Blocks.
    pub fn close(&self) -> Vec<(PathBuf, Arc<StorageError>)> {
        let failed = |dir: &LogDir| Some((dir.path().to_owned(), dir.close().err()?));
        self.log_dirs.iter().filter_map(failed).collect()
    }

    fn apply(
        &self,
        cluster: &MetadataImage,
        delta: &TopicsDelta,
        config_of: impl Fn(&TopicImage, Option<&LocalTopic>) -> Arc<TopicConfig>,
        follow: &mut impl FnMut(&Arc<Partition>, Option<Source>),
    ) {
        let mut updated = Vec::with_capacity(delta.created.len() + delta.changed.len());
        for topic in &delta.created {
            updated.push(self.update_topic(cluster, topic, config_of(topic, None), None, follow));
        }
        for (_, topic) in &delta.changed {
            let before = self.by_id(topic.id);
            updated.push(self.update_topic(
                cluster,
                topic,
                config_of(topic, before.as_deref()),
                before.as_deref(),
                follow,
            ));
        }
        let mut tables = self.tables_mut();
        let mut deleted = Vec::with_capacity(delta.deleted.len());
        for topic in &delta.deleted {
            deleted.extend(tables.by_id.remove(&topic.id));
            tables.replicated.remove(&topic.id);
            // The name may belong to a new topic already.
            if tables.by_name.get(&topic.name).is_some_and(|local| local.image.id == topic.id) {
                tables.by_name.remove(&topic.name);
            }
        }
        for topic in updated {
            for (partition, producer) in tables.rejected.take(&topic.image) {
                if let Ok(replica) = topic.replica(partition) {
                    replica.expect_retry(&producer);
                }
            }
            match topic.image.partitions().any(|(_, state)| state.replicas.len() > 1) {
                true => tables.replicated.insert(topic.image.id, Arc::clone(&topic)),
                false => tables.replicated.remove(&topic.image.id),
            };
            tables.by_name.insert(topic.image.name.clone(), Arc::clone(&topic));
            tables.by_id.insert(topic.image.id, topic);
        }
        drop(tables);
        self.preferred_dirs.forget_topics(&delta.deleted.iter().map(|topic| topic.id).collect());
        for topic in deleted {
            for partition in topic.partitions() {
                self.remove_replica(partition, follow);
            }
        }
    }

    /// Closes a replica and deletes its log because the metadata does not place it here.
    fn remove_replica(
        &self,
        partition: &Arc<Partition>,
        follow: &mut impl FnMut(&Arc<Partition>, Option<Source>),
    ) {
        follow(partition, None);
        partition.close();
        let id = partition.log.topic_id_partition();
        for dir in &self.log_dirs {
            dir.delete_log(&id).unwrap_or_else(|error| log_failure(&error, id, "delete"));
        }
    }

    /// Returns the topic with its metadata applied: opens new replicas, updates those that it had `before`, and
    /// removes replicas that are no longer placed here.
    fn update_topic(
        &self,
        cluster: &MetadataImage,
        topic: &Arc<TopicImage>,
        config: Arc<TopicConfig>,
        before: Option<&LocalTopic>,
        follow: &mut impl FnMut(&Arc<Partition>, Option<Source>),
    ) -> Arc<LocalTopic> {
        let configured = before.filter(|before| Arc::ptr_eq(&before.config, &config));
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for (index, image) in topic.partitions() {
            let running = before.and_then(|before| before.replica(index.0).ok());
            if !image.replicas.contains(&self.me()) {
                if let Some(partition) = running {
                    self.preferred_dirs.remember_current(&self.log_dirs, partition.log.topic_id_partition());
                    self.remove_replica(partition, follow);
                }
                partitions.push(Replica::Elsewhere);
                continue;
            }
            let is_same = |before: &LocalTopic| {
                before.image.partition(index).is_some_and(|before| Arc::ptr_eq(before, image))
            };
            let partition = match running {
                // Skips unchanged partitions: each `follow` call sends a message to the partition's leader.
                Some(running) if configured.is_some_and(is_same) => {
                    partitions.push(Replica::Here(Arc::clone(running)));
                    continue;
                }
                Some(running) => {
                    running.update(Arc::clone(&config), image);
                    Some(Arc::clone(running))
                }
                None => self.open(cluster, topic, index, image, &config),
            };
            partitions.push(match partition {
                None => Replica::Offline,
                Some(partition) => {
                    let (leader, epoch) = (image.leader, image.leader_epoch);
                    let source = leader.filter(|leader| *leader != self.me());
                    follow(&partition, source.map(|leader| Source { leader, epoch }));
                    Replica::Here(partition)
                }
            });
        }
        Arc::new(LocalTopic { image: Arc::clone(topic), partitions, config })
    }

    fn open(
        &self,
        cluster: &MetadataImage,
        topic: &TopicImage,
        index: PartitionIndex,
        image: &PartitionImage,
        config: &Arc<TopicConfig>,
    ) -> Option<Arc<Partition>> {
        let id = TopicIdPartition { topic_id: topic.id, partition: index };
        let log = self.preferred_dirs.open_log(&self.log_dirs, id)?;
        let name = TopicPartition { topic: topic.name.clone(), partition: index };
        let tier = cluster.catalog.tier(&id).cloned().unwrap_or_default();
        Some(Partition::open(name, self.me(), log, image, Arc::clone(config), tier, Arc::clone(&self.clock)))
    }

    fn me(&self) -> BrokerId {
        self.config.id()
    }

    fn tables(&self) -> RwLockReadGuard<'_, Tables> {
        self.tables.read().expect("no code panics while it holds this lock")
    }

    fn tables_mut(&self) -> RwLockWriteGuard<'_, Tables> {
        self.tables.write().expect("no code panics while it holds this lock")
    }

    fn applied(&self) -> MutexGuard<'_, Arc<MetadataImage>> {
        self.applied.lock().expect("an invariant broke under this lock; its state can't be trusted")
    }
}

pub(super) fn log_failure(error: &(dyn std::error::Error + 'static), id: TopicIdPartition, action: &str) {
    tracing::error!(partition = %id, error, "can't {action} the log of a partition");
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::super::testing::{Cluster, Node, TOPIC};
    use super::super::{Acks, AppendError, Origin};
    use super::*;
    use crate::ids::Offset;
    use crate::metadata::{Command, ConfigResource};

    fn failed(node: &Node, cluster: &Cluster) -> Vec<i32> {
        node.learn(cluster);
        node.topics.failed_replicas(&cluster.0).iter().map(|id| id.partition.0).collect()
    }

    #[test]
    fn only_changed_partitions_are_followed_again() {
        let mut cluster = Cluster::new(&[&[1, 2], &[2, 1], &[2, 3]], &[]);
        let node = Node::start(1);
        assert_eq!(node.learn(&cluster).len(), 2);
        cluster.change(0, None, Some(&[1]));
        assert_eq!(node.learn(&cluster), [(0, None)]);
        let changes = [("min.insync.replicas".to_owned(), Some("2".to_owned()))].into();
        cluster.command(&Command::ConfigChange { resource: ConfigResource::Topic(TOPIC), changes });
        assert_eq!(node.learn(&cluster).len(), 2);
        assert!(!node.partition(0).has_enough_replicas());
    }

    #[test]
    fn a_default_of_the_cluster_reaches_running_partitions() {
        let mut cluster = Cluster::new(&[&[1, 2]], &[]);
        cluster.change(0, None, Some(&[1]));
        let node = Node::start(1);
        node.learn(&cluster);
        let mut set = |key: &str, value: Option<&str>| {
            let changes = [(key.to_owned(), value.map(str::to_owned))].into();
            cluster.command(&Command::ConfigChange { resource: ConfigResource::Broker(None), changes });
            (node.learn(&cluster).len(), node.partition(0).has_enough_replicas())
        };
        assert_eq!(set("min.insync.replicas", Some("2")), (1, false));
        assert_eq!(set("leader.replication.throttled.rate", Some("2")), (0, false));
        assert_eq!(set("min.insync.replicas", None), (1, true));
    }

    /// Regression: a replica that was alone in the ISR when its disk failed kept leading after others had joined, and
    /// new topics got a leader that could not write.
    #[test]
    fn replicas_on_a_failed_disk_are_reported_once_another_replica_is_in_sync() {
        let mut cluster = Cluster::new(&[&[1, 2], &[1], &[2, 3]], &[]);
        cluster.change(0, None, Some(&[1]));
        let mut node = Node::start(1);
        node.learn(&cluster);
        node.lose_disk();
        assert!(failed(&node, &cluster).is_empty());
        cluster.change(0, None, Some(&[1, 2]));
        let replicas = vec![vec![BrokerId(1), BrokerId(2)]];
        cluster.command(&Command::CreatePartitions { topic_id: TOPIC, expected_count: 3, replicas });
        assert_eq!(failed(&node, &cluster), [0, 3]);
        cluster.change(0, Some(2), Some(&[2]));
        assert_eq!(failed(&node, &cluster), [3]);
    }

    /// Regression: a leader with a full disk rejected all produces, although the other replicas had free space.
    #[test]
    fn a_leader_on_a_full_disk_is_reported_as_failed() {
        let cluster = Cluster::new(&[&[1, 2], &[1]], &[]);
        let mut node = Node::start(1);
        assert!(failed(&node, &cluster).is_empty());
        node.fill_disk();
        assert_eq!(failed(&node, &cluster), [0]);
    }

    /// Regression: if the metadata arrived between two batches, the producer's second batch was appended as its
    /// first, and the first could never be appended.
    #[test]
    fn a_batch_rejected_before_its_topic_was_known_is_appended_first() {
        let cluster = Cluster::new(&[&[1]], &[]);
        for (name, id) in [("tested", TopicId(uuid::Uuid::nil())), ("", TOPIC)] {
            let node = Node::start(1);
            let (first, second) = (node.batch(0, 2), node.batch(2, 1));
            node.topics.expect_retry(name, id, 0, ProducerBatch::read(&first).unwrap());
            node.learn(&cluster);
            let append = |batch: &Bytes| node.partition(0).append(batch.clone(), Origin::Client, Acks::All);
            assert!(matches!(append(&second), Err(AppendError::BehindRejected)));
            assert_eq!(append(&first).unwrap().base_offset, Offset(0));
            assert_eq!(append(&second).unwrap().base_offset, Offset(2));
        }
    }
}
