//! A broker's replicas over an in-memory disk, for tests. Each test decides when the broker receives metadata and
//! when it writes.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millstream_record::BatchBuilder;
use uuid::Uuid;

use super::{LocalTopics, Partition, Source};
use crate::clock::{Clock as _, ManualClock};
use crate::config::BrokerConfig;
use crate::ids::{BrokerId, ClusterId, PartitionIndex, TopicId, TopicName};
use crate::log::Writer;
use crate::log::config::LogDirConfig;
use crate::log::dir::{LogDir, LogDirContext};
use crate::log::metrics::NoMetrics;
use crate::log::testing::{Faults, FaultyDisk};
use crate::metadata::{Command, ManagedTopics, MetadataImage, PartitionChange, PartitionImage};

pub(crate) const TOPIC: TopicId = TopicId(Uuid::from_u128(7));

/// The metadata of a cluster with brokers 1 to 3.
pub(crate) struct Cluster(pub(crate) Arc<MetadataImage>);

impl Cluster {
    /// Creates a cluster with one topic, whose partitions have these replicas.
    pub(crate) fn new(replicas: &[&[i32]], configs: &[(&str, &str)]) -> Self {
        let mut cluster = Self(Arc::new(MetadataImage::of_cluster(ClusterId(Uuid::from_u128(1)))));
        for id in 1..=3 {
            let (broker_id, host) = (BrokerId(id), String::new());
            cluster.command(&Command::RegisterBroker { broker_id, host, port: 1, rack: None });
        }
        let replicas = replicas.iter().map(|ids| brokers(ids)).collect();
        let configs = configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let name = TopicName::new("tested").unwrap();
        cluster.command(&Command::CreateTopic { name, topic_id: TOPIC, replicas, configs });
        cluster
    }

    pub(crate) fn command(&mut self, command: &Command) {
        self.0 = Arc::new(self.0.after(command).unwrap().0);
    }

    pub(crate) fn partition(&self, index: i32) -> Arc<PartitionImage> {
        let topic = self.0.topic_by_id(TOPIC).unwrap();
        Arc::clone(topic.partition(PartitionIndex(index)).unwrap())
    }

    /// Changes a partition in its current partition epoch.
    pub(crate) fn change(&mut self, partition: i32, leader: Option<i32>, isr: Option<&[i32]>) {
        let change = PartitionChange {
            topic_id: TOPIC,
            partition: PartitionIndex(partition),
            expected_partition_epoch: self.partition(partition).partition_epoch,
            leader: leader.map(|id| Some(BrokerId(id))),
            isr: isr.map(brokers),
            replicas: None,
        };
        self.command(&Command::PartitionChange(change));
    }
}

fn brokers(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// One broker.
pub(crate) struct Node {
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) topics: LocalTopics,
    disk: FaultyDisk,
    writer: Writer,
}

impl Node {
    pub(crate) fn start(id: i32) -> Self {
        let (clock, disk) = (Arc::new(ManualClock::default()), FaultyDisk::new(1));
        let (clock_of_dir, disk_of_dir) = (clock.clone(), Arc::new(disk.clone()));
        let context = LogDirContext { clock: clock_of_dir, disk: disk_of_dir, metrics: Arc::new(NoMetrics) };
        let (dir, writer) =
            LogDir::open_without_thread(Path::new("/logs"), LogDirConfig::default(), context).unwrap();
        let config = Arc::new(BrokerConfig::from_flags(&[("node.id", &id.to_string())]).unwrap());
        let topics = LocalTopics::new(vec![dir], config, ManagedTopics::default(), clock.clone());
        Self { clock, topics, disk, writer }
    }

    /// Applies the cluster's metadata. Returns each partition whose source may have changed, with the new source.
    pub(crate) fn learn(&self, cluster: &Cluster) -> Vec<(i32, Option<Source>)> {
        let mut changed = Vec::new();
        let follow = |partition: &Arc<Partition>, source| changed.push((partition.id.partition.0, source));
        self.topics.reconcile(|| Arc::clone(&cluster.0), follow);
        changed
    }

    pub(crate) fn partition(&self, index: i32) -> Arc<Partition> {
        Arc::clone(self.topics.by_id(TOPIC).unwrap().replica(index).unwrap())
    }

    /// Writes all queued records to the disk.
    pub(crate) fn write(&mut self) {
        while !self.writer.is_idle() {
            let begun = self.writer.begin().expect("the log dir is open");
            self.writer.finish(begun);
        }
    }

    /// Leaves less free space than the broker reserves.
    pub(crate) fn fill_disk(&mut self) {
        let capacity_bytes = Some(self.disk.used_bytes() + 1);
        self.disk.set_faults(Faults { capacity_bytes, ..Faults::default() });
        self.topics.log_dirs[0].check_space();
    }

    /// Undoes [`Self::fill_disk`].
    pub(crate) fn make_room(&mut self) {
        self.disk.set_faults(Faults::default());
        self.topics.log_dirs[0].check_space();
    }

    /// Makes every later write to the disk fail.
    pub(crate) fn lose_disk(&mut self) {
        self.disk.set_faults(Faults { fail_syncs_after: Some(0), ..Faults::default() });
        let log = Arc::clone(&self.partition(0).log);
        log.advance_log_start_offset(log.log_start_offset()).unwrap();
        self.write();
        assert!(self.topics.log_dirs[0].failure().is_some(), "the disk has failed");
    }

    /// Builds a batch of an idempotent producer.
    pub(crate) fn batch(&self, base_sequence: i32, records: usize) -> Bytes {
        self.batch_of(BatchBuilder::new(10_000).producer(5, 0, base_sequence), records)
    }

    /// Builds a batch of another producer's transaction.
    pub(crate) fn transactional(&self, epoch: i16, base_sequence: i32, records: usize) -> Bytes {
        let builder = BatchBuilder::new(10_000).producer(6, epoch, base_sequence);
        self.batch_of(builder.transactional(true), records)
    }

    pub(crate) fn batch_of(&self, builder: BatchBuilder, records: usize) -> Bytes {
        let now_ms = self.clock.wall_ms();
        let mut builder = builder.base_timestamp(now_ms);
        for _ in 0..records {
            builder.append(now_ms, None, Some(b"value"), []).unwrap();
        }
        builder.finish().unwrap().into()
    }
}
