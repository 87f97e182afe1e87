//! Tests of the `Metadata` handle, on real files and on a disk that loses unsynced writes.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use redb::Database;
use tempfile::TempDir;
use uuid::Uuid;

use super::super::raft::{Identity, raft_config};
use super::super::schema::{FORMAT, META};
use super::super::snapshot;
use super::super::store::{Expected, FILE_NAME, Store};
use super::super::*;
use super::MetadataDisk;
use crate::clock::{SharedClock, SystemClock};
use crate::ids::{BrokerId, ClusterId, PartitionIndex, TopicName};
use crate::log::testing::{Faults, SeededRandom};
use crate::peer::TcpConnector;

fn config(dir: &Path, node_id: i32) -> MetadataConfig {
    let address = "127.0.0.1:9092".to_owned();
    MetadataConfig {
        dir: dir.to_owned(),
        node_id: BrokerId(node_id),
        address,
        cluster_id: None,
        join: Vec::new(),
        join_beside: Vec::new(),
        limits: ControllerLimits::default(),
    }
}

fn endpoint() -> Endpoint {
    Endpoint { host: "127.0.0.1".to_owned(), port: 9092, rack: None }
}

fn clock() -> SharedClock {
    SystemClock::shared()
}

async fn open(dir: &Path) -> Metadata {
    let metadata = Metadata::open(config(dir, 1), clock(), Arc::new(TcpConnector)).await.unwrap();
    metadata.register_broker(endpoint()).await.unwrap();
    metadata
}

async fn create(metadata: &Metadata, name: &str) -> Result<crate::ids::TopicId, ProposeError> {
    metadata.create_topic(TopicName::new(name).unwrap(), 3, 1, BTreeMap::new()).await
}

fn bytes(image: &MetadataImage) -> Vec<u8> {
    snapshot::encode(image).unwrap()
}

fn names(image: &MetadataImage) -> BTreeSet<String> {
    image.topics().map(|topic| topic.name.to_string()).collect()
}

#[tokio::test]
async fn changes_are_visible_at_once_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = open(dir.path()).await;
    let cluster_id = metadata.image().cluster_id();
    let mut watch = metadata.watch();
    watch.image();
    let id = create(&metadata, "a").await.unwrap();
    assert_eq!(metadata.image().topic("a").unwrap().id, id);
    assert_eq!(watch.changed().await.unwrap().topic("a").unwrap().partition_count(), 3);
    let exists = Rejection::TopicExists(TopicName::new("a").unwrap());
    assert_eq!(create(&metadata, "a").await, Err(ProposeError::Rejected(exists)));
    let changes = |value: &str| [("retention.ms".to_owned(), Some(value.to_owned()))].into();
    metadata.change_topic_configs(id, changes("7")).await.unwrap();
    let refused = metadata.change_topic_configs(id, changes("soon")).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "invalid value \"soon\" for configuration retention.ms: not a number of type long"
    );
    assert_eq!(metadata.put_document("pipeline", "p", b"yaml".to_vec(), Some(0)).await, Ok(1));
    let grown = metadata.create_partitions(id, 5).await.map(|()| metadata.image());
    assert_eq!(grown.unwrap().topic_by_id(id).unwrap().partition_count(), 5);
    let shrunk = metadata.create_partitions(id, 5).await.unwrap_err().to_string();
    assert_eq!(shrunk, "the topic has 5 partitions already: 5 would not be an increase");
    let resource = ConfigResource::Broker(None);
    let fixed = metadata.propose(Command::ConfigChange { resource, changes: changes("7") }).await;
    let fixed = fixed.unwrap_err().to_string();
    assert_eq!(
        fixed,
        "retention.ms can't be set for all brokers while they run: set log.retention.ms instead"
    );
    let before = bytes(&metadata.image());
    metadata.shutdown().await;
    assert!(matches!(create(&metadata, "b").await, Err(ProposeError::Stopped(_))));

    let metadata = Metadata::open(config(dir.path(), 1), clock(), Arc::new(TcpConnector)).await.unwrap();
    assert_eq!(bytes(&metadata.image()), before);
    assert_eq!(metadata.image().cluster_id(), cluster_id);
    assert_eq!(metadata.image().topic("a").unwrap().configs["retention.ms"], "7");
    metadata.shutdown().await;
}

/// New partitions got as many replicas as the first partition had during its reassignment: the old and the new ones
/// together.
#[tokio::test]
async fn partitions_that_are_added_during_a_reassignment_have_as_many_replicas_as_the_others() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = open(dir.path()).await;
    metadata.propose(super::register(2)).await.unwrap();
    let topic_id = metadata.create_topic(TopicName::new("a").unwrap(), 1, 1, BTreeMap::new()).await.unwrap();
    let image = metadata.image();
    let other_broker = BrokerId(3 - image.topic("a").unwrap().partitions[0].replicas[0].0);
    let (partition, replicas) = (PartitionIndex(0), Some(vec![other_broker]));
    metadata.propose(Command::ReassignPartition { topic_id, partition, replicas }).await.unwrap();
    let Ok(Command::CreatePartitions { replicas, .. }) = metadata.create_partitions_command(topic_id, 3)
    else {
        panic!("partitions can be added");
    };
    assert!(replicas.iter().all(|replicas| replicas.len() == 1), "{replicas:?}");
    metadata.shutdown().await;
}

/// Some commands right after `open` were refused: a second election started during the one that initialization
/// starts, and interrupted the new leadership.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn a_new_cluster_of_one_leads_without_interruption() {
    for _ in 0..20 {
        let dir = tempfile::tempdir().unwrap();
        let disk = MetadataDisk::new(4, true);
        for _ in 0..2 {
            let metadata = open_on(&disk, &dir).await;
            metadata.register_broker(endpoint()).await.unwrap();
            metadata.shutdown().await;
        }
    }
}

#[tokio::test]
async fn concurrent_commands_share_log_entries() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = open(dir.path()).await;
    let many = (0..300).map(|n| {
        let metadata = metadata.clone();
        async move { create(&metadata, &format!("t{n}")).await }
    });
    let created = futures_util::future::join_all(many).await;
    assert!(created.iter().all(Result::is_ok));
    assert_eq!(metadata.image().topic_count(), 300);
    let entries = metadata.last_log_index();
    assert!(entries < 50, "300 commands took {entries} entries");
    metadata.shutdown().await;
}

#[tokio::test]
async fn producer_ids_are_never_reused() {
    let dir = tempfile::tempdir().unwrap();
    let metadata = Metadata::open(config(dir.path(), 1), clock(), Arc::new(TcpConnector)).await.unwrap();
    assert_eq!(metadata.next_producer_id().await, Err(ProposeError::NotRegistered));
    metadata.shutdown().await;
    let mut seen = BTreeSet::new();
    for _ in 0..3 {
        let metadata = open(dir.path()).await;
        for _ in 0..1100 {
            assert!(seen.insert(metadata.next_producer_id().await.unwrap().0));
        }
        metadata.shutdown().await;
    }
    assert_eq!(seen.len(), 3300);
}

#[tokio::test]
async fn the_log_is_purged_and_the_file_stays_small() {
    let dir = tempfile::tempdir().unwrap();
    let disk = MetadataDisk::new(3, true);
    let metadata = open_on(&disk, &dir).await;
    for n in 0..1300 {
        metadata.put_document("pipeline", "p", vec![n as u8; 1000], None).await.unwrap();
    }
    metadata.wait_for_purge(1200).await;
    let before = bytes(&metadata.image());
    metadata.shutdown().await;
    let used = disk.disk.used_bytes();
    assert!(used < 8 * 1024 * 1024, "{used} bytes for 1300 versions of 1 KB");
    let metadata = open_on(&disk, &dir).await;
    assert_eq!(bytes(&metadata.image()), before);
    metadata.shutdown().await;
}

async fn refused(config: MetadataConfig) -> String {
    match Metadata::open(config, clock(), Arc::new(TcpConnector)).await {
        Ok(_) => panic!("it opened"),
        Err(error) => error.to_string(),
    }
}

/// Changes a file's format version to that of a later program.
fn set_format(path: &Path, format: u32) {
    let db = Database::open(path).unwrap();
    let transaction = db.begin_write().unwrap();
    transaction.open_table(META).unwrap().insert(FORMAT, format.to_le_bytes().as_slice()).unwrap();
    transaction.commit().unwrap();
}

#[tokio::test]
async fn a_data_directory_of_another_owner_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join(FILE_NAME);
    let shown = path.display();
    let metadata = open(dir.path()).await;
    let cluster_id = metadata.image().cluster_id();
    assert_eq!(refused(config(dir.path(), 1)).await, format!("{shown} is in use by another process"));
    metadata.shutdown().await;

    let other_node = refused(config(dir.path(), 2)).await;
    assert_eq!(
        other_node,
        format!(
            "{shown} belongs to node 1, not 2: use another data directory, or start as node 1 (node.id=1)"
        )
    );
    let other = ClusterId(Uuid::from_u128(1));
    let other_cluster = refused(MetadataConfig { cluster_id: Some(other), ..config(dir.path(), 1) }).await;
    assert_eq!(
        other_cluster,
        format!("{shown} belongs to cluster {cluster_id}, not {other}: use another data directory")
    );

    // A refused start changes nothing in the directory.
    open(dir.path()).await.shutdown().await;
    set_format(&path, 2);
    assert_eq!(
        refused(config(dir.path(), 1)).await,
        format!("{shown} has format 2, this program knows up to 1: use a newer one")
    );
    std::fs::write(&path, vec![7; 100_000]).unwrap();
    let junk = refused(config(dir.path(), 1)).await;
    assert!(junk.starts_with(&format!("{shown} is damaged: ")), "{junk}");
}

#[tokio::test]
async fn an_incomplete_new_file_is_replaced() {
    let dir = tempfile::tempdir().unwrap();
    for leftover in [&b""[..], &[0; 8192], b"redb"] {
        std::fs::write(dir.path().join("meta.redb.new"), leftover).unwrap();
        open(dir.path()).await.shutdown().await;
        assert!(!dir.path().join("meta.redb.new").exists());
        std::fs::remove_file(dir.path().join(FILE_NAME)).unwrap();
    }
}

/// Opens the metadata on a simulated disk. `dir` is only for messages.
async fn open_on(disk: &MetadataDisk, dir: &TempDir) -> Metadata {
    let config = config(dir.path(), 1);
    if disk.is_empty() {
        let cluster_id = ClusterId(Uuid::from_u128(7));
        disk.create(Identity { node_id: config.node_id, cluster_id }).unwrap();
    }
    let database = disk.open();
    let expected = Expected { node_id: config.node_id, cluster_id: None };
    let opened = Store::open(&config.dir.join(FILE_NAME), expected, move || database).await;
    let opened = opened.unwrap_or_else(|error| panic!("{error}"));
    let connector = Arc::new(TcpConnector);
    let metadata = Metadata::open_with(config, raft_config(), clock(), connector, disk.origin, opened).await;
    metadata.unwrap_or_else(|error| panic!("{error}"))
}

/// All changes that were acknowledged before a power failure exist after it, whichever unsynced writes are lost.
#[tokio::test]
async fn acknowledged_commands_survive_a_power_failure() {
    let dir = tempfile::tempdir().unwrap();
    let (disk, mut random) = (MetadataDisk::new(1, true), SeededRandom::new(1));
    let (mut acknowledged, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for round in 0..60 {
        let metadata = open_on(&disk, &dir).await;
        let found = names(&metadata.image());
        let lost: Vec<_> = acknowledged.difference(&found).collect();
        assert!(lost.is_empty(), "round {round} lost {} topics, {:?} the first", lost.len(), lost[0]);
        metadata.register_broker(endpoint()).await.unwrap();
        disk.disk.set_faults(Faults { crash_after: Some(random.below(150)), ..Faults::default() });
        for n in 0.. {
            let name = format!("t{round}-{n}");
            if create(&metadata, &name).await.is_err() {
                break;
            }
            acknowledged.insert(name);
            let Ok(id) = metadata.next_producer_id().await else { break };
            assert!(ids.insert(id), "round {round} gives out {id:?} again");
        }
        metadata.shutdown().await;
        disk.disk.restart();
    }
    assert!(acknowledged.len() > 60, "{}", acknowledged.len());
}

/// A disk failure stops the metadata. It must not continue in memory.
#[tokio::test]
async fn a_disk_failure_stops_the_metadata() {
    let dir = tempfile::tempdir().unwrap();
    let disk = MetadataDisk::new(2, true);
    let metadata = open_on(&disk, &dir).await;
    metadata.register_broker(endpoint()).await.unwrap();
    disk.disk.set_faults(Faults { crash_after: Some(0), ..Faults::default() });
    assert!(matches!(create(&metadata, "a").await, Err(ProposeError::Stopped(_))));
    let why = metadata.failed().await;
    assert!(why.contains("the metadata file can't be read or written"), "{why}");
    assert!(matches!(create(&metadata, "a").await, Err(ProposeError::Stopped(_))));
    metadata.shutdown().await;
}
