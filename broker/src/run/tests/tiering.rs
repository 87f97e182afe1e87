//! Tests tiered storage in a directory, on whole brokers.

use std::fs;
use std::path::PathBuf;

use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

use super::transactions::{WAIT_MS, Writer, committed};
use super::*;
use crate::ids::Offset;
use crate::metadata::Command;
use crate::partition::Partition;
use crate::transaction::TransactionVersion::V2;

pub(super) const TIERED: [(&str, &str); 2] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "0")];

pub(super) struct Bucket(TempDir);

impl Bucket {
    pub(super) fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    pub(super) fn flags(&self) -> Vec<(&str, &str)> {
        let url = self.0.path().to_str().unwrap();
        vec![
            ("backup.url", url),
            ("remote.log.storage.url", url),
            ("remote.log.manager.task.interval.ms", "10"),
            ("log.cleaner.backoff.ms", "10"),
        ]
    }

    pub(super) async fn start(&self) -> Node {
        Node::start_with(&self.flags()).await
    }

    pub(super) async fn join(&self, first: &Node, id: &str) -> Node {
        let address = first.running.metadata().address_of(ONE).unwrap();
        Node::start_with(&[self.flags(), vec![("node.id", id), ("cluster.join", &address)]].concat()).await
    }

    pub(super) fn objects(&self, node: &Node, folder: &str) -> Vec<PathBuf> {
        let folder =
            self.0.path().join(node.running.metadata().image().cluster_id().to_string()).join(folder);
        fs::read_dir(folder).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }
}

impl Node {
    pub(super) fn replica_of(&self, topic: &str) -> Arc<Partition> {
        self.running.broker.reconcile();
        Arc::clone(self.running.broker.topics.by_name(topic).unwrap().replica(0).unwrap())
    }

    pub(super) async fn until_cold(&self, topic: &str) {
        let log = &self.replica_of(topic).log;
        eventually("the log is empty", || log.log_start_offset() == log.next_offset()).await;
    }

    /// Returns all committed records of partition 0. Fetches from each offset, which must make no difference.
    pub(super) async fn all_committed(&self, topic: &str) -> Vec<(i64, String)> {
        let replica = self.replica_of(topic);
        eventually("all records are stable", || replica.bounds().last_stable == replica.log.next_offset())
            .await;
        let mut records = Vec::new();
        for offset in replica.bounds().log_start.0..replica.bounds().last_stable.0 {
            records.extend(
                committed(self, topic, offset, WAIT_MS).await.into_iter().filter(|(at, _)| *at >= offset),
            );
        }
        records.sort();
        records.dedup();
        records
    }

    pub(super) async fn delete_before(&self, topic: &str, offset: i64) {
        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![DeleteRecordsTopic { name: topic.to_owned().into(), partitions }];
        let answer = self.call(&DeleteRecordsRequest { topics, timeout_ms: WAIT_MS }, 2).await;
        assert_eq!(answer.topics[0].partitions[0].low_watermark, offset);
    }

    pub(super) async fn drop_topic(&self, topic: &str) {
        self.running.delete_own_topic(topic).await.unwrap();
    }
}

#[tokio::test]
async fn merged_chunks_keep_their_aborted_transactions_through_a_restart() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &TIERED).await;
    let mut writer = Writer::start(&[&node], V2).await;
    let mut expected = Vec::new();
    for number in 0..20 {
        let offset = writer.write(&node, "orders", &["a"]).await.base_offset;
        assert_eq!(writer.end(number % 3 > 0).await, ErrorCode::NONE);
        expected.extend((number % 3 > 0).then(|| at(offset, "a")));
        node.until_cold("orders").await;
    }
    let chunks = node.replica_of("orders").tier().chunks.len();
    assert!(chunks < 10, "{chunks} chunks");
    let node = Node::start_on(&node.stop().await, &bucket.flags()).await.unwrap();
    eventually("the merged objects are deleted", || bucket.objects(&node, "tiered").len() == chunks).await;
    assert_eq!(node.all_committed("orders").await, expected);
    node.drop_topic("orders").await;
    eventually("the bucket is empty", || bucket.objects(&node, "tiered").is_empty()).await;
    node.stop().await;
}

#[tokio::test]
async fn a_search_by_time_equals_a_plain_one() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &[TIERED[0], ("local.retention.bytes", "100")]).await;
    let times = [3, 19, 1, 7, 5, 15, 15, 2, 11, 4, 9, 15, 6, 12, 8];
    let replica = node.replica_of("orders");
    for times in times.chunks(3) {
        let mut builder = BatchBuilder::new(1000);
        times.iter().for_each(|time| builder.append(*time, None, None, []).unwrap());
        node.produce("orders", builder.finish().unwrap()).await;
    }
    eventually("three batches are cold", || replica.log.log_start_offset() == Offset(9)).await;
    let broker = &node.running.broker;
    for start in [0, 2, 6, 7, 10] {
        node.delete_before("orders", start as i64).await;
        for time in (0..21).map(Some).chain([None]) {
            let least = time.unwrap_or(*times[start..].iter().max().unwrap());
            let found =
                broker.tiering.search(&replica, &broker.decompression, time, Offset(15)).await.unwrap();
            let expected = (start..15).find(|offset| times[*offset] >= least);
            assert_eq!(found.map(|found| found.offset.0 as usize), expected, "{time:?} from {start}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn a_missing_object_is_a_storage_error_until_it_is_back() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &TIERED).await;
    node.produce("orders", batch(&["a"])).await;
    node.until_cold("orders").await;
    let object = bucket.objects(&node, "tiered").remove(0);
    let bytes = fs::read(&object).unwrap();
    fs::remove_file(&object).unwrap();
    let mut error = ErrorCode::NONE;
    while error == ErrorCode::NONE {
        error = node.call(&fetch_request("orders", 0, 20), FETCH).await.responses[0].partitions[0].error_code;
    }
    assert_eq!(error, ErrorCode::KAFKA_STORAGE_ERROR);
    eventually("the read, the sweep and the metadata report it", || {
        node.running.problems().list().len() == 3
    })
    .await;
    fs::write(&object, bytes).unwrap();
    assert_eq!(node.all_committed("orders").await, [at(0, "a")]);
    eventually("the problems are gone", || node.running.problems().list().is_empty()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_replica_knows_the_producers_of_tiered_batches() {
    let bucket = Bucket::new();
    let first = bucket.start().await;
    let second = bucket.join(&first, "2").await;
    first.create_on("orders", &[ONE], &TIERED).await;
    first.produce("orders", sequenced_batch(0, 0, &["a"])).await;
    first.until_cold("orders").await;
    let id = first.replica_of("orders").log.topic_id_partition();
    let moved = Command::ReassignPartition {
        topic_id: id.topic_id,
        partition: id.partition,
        replicas: Some(vec![TWO]),
    };
    first.running.metadata().propose(moved).await.unwrap();
    second.until(|image| image.partition(&id).is_some_and(|it| it.leader == Some(TWO))).await;
    assert_eq!(second.replica_of("orders").log.size_in_bytes(), 0);
    assert_eq!(second.produce("orders", sequenced_batch(0, 0, &["a"])).await.base_offset, 0);
    assert_eq!(second.all_committed("orders").await, [at(0, "a")]);
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unclean_leader_continues_after_the_tiered_records() {
    let bucket = Bucket::new();
    let first = bucket.start().await;
    first.running.choose_controllers(&[ONE].into()).await.unwrap();
    let second = bucket.join(&first, "2").await;
    let third = bucket.join(&first, "3").await;
    first
        .create_on(
            "orders",
            &[TWO, THREE],
            &[TIERED[0], TIERED[1], ("unclean.leader.election.enable", "true")],
        )
        .await;
    let third = third.stop().await;
    second.until_leading("orders").await;
    second.produce("orders", batch(&["a", "b"])).await;
    second.until_cold("orders").await;
    second.stop().await;
    let third = Node::start_on(&third, &[bucket.flags(), vec![("node.id", "3")]].concat()).await.unwrap();
    eventually("broker 3 leads", || third.replica_of("orders").is_leader()).await;
    assert_eq!(third.produce("orders", batch(&["c"])).await.base_offset, 2);
    assert_eq!(third.all_committed("orders").await, [at(0, "a"), at(1, "b"), at(2, "c")]);
    third.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn tiered_records_are_deleted_only_on_request() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &TIERED).await;
    node.produce("orders", batch(&["a"])).await;
    node.until_cold("orders").await;
    let set = async |key: &str, value: &str| {
        let edit = crate::admin::ConfigEdit {
            changes: [(key.to_owned(), Some(value.to_owned()))].into(),
            based_on: None,
        };
        node.running
            .broker
            .alter_topic_configs("orders", edit, false)
            .await
            .map_err(|error| error.to_string())
    };
    assert!(set("cleanup.policy", "compact").await.unwrap_err().contains("compacted"));
    assert!(
        set("remote.storage.enable", "false").await.unwrap_err().contains("remote.log.delete.on.disable")
    );
    set("remote.log.copy.disable", "true").await.unwrap();
    set("remote.log.delete.on.disable", "true").await.unwrap();
    node.produce("orders", batch(&["b"])).await;
    assert_eq!(node.all_committed("orders").await, [at(0, "a"), at(1, "b")]);
    set("remote.storage.enable", "false").await.unwrap();
    eventually("the bucket is empty", || bucket.objects(&node, "tiered").is_empty()).await;
    assert_eq!(node.all_committed("orders").await, [at(1, "b")]);
    node.stop().await;
}

#[tokio::test]
async fn a_sweep_keeps_the_objects_of_a_cloned_cluster() {
    let bucket = Bucket::new();
    let node = bucket.start().await;
    node.create_topic("orders", 1, &TIERED).await;
    node.produce("orders", batch(&["a"])).await;
    node.until_cold("orders").await;
    let writer = *node.running.metadata().image().catalog.rounds.writers.first().unwrap();
    let name = format!("{:08x}-{:016x}-{:016x}", !writer, 1, 1);
    let foreign = bucket.objects(&node, "tiered")[0].with_file_name(name);
    fs::write(&foreign, "records").unwrap();
    eventually("the sweep reports it", || node.running.problems().list().len() == 1).await;
    assert!(foreign.exists());
    node.stop().await;
}
