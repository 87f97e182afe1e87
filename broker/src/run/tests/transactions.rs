//! Tests transactions on whole brokers: producers, readers of committed records, and offsets of groups.

use std::collections::HashMap;

use millstream_wire::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millstream_wire::add_partitions_to_txn_request::{AddPartitionsToTxnRequest, AddPartitionsToTxnTopic};
use millstream_wire::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use millstream_wire::describe_transactions_request::DescribeTransactionsRequest;
use millstream_wire::end_txn_request::EndTxnRequest;
use millstream_wire::find_coordinator_request::FindCoordinatorRequest;
use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use millstream_wire::list_transactions_request::ListTransactionsRequest;
use millstream_wire::offset_fetch_request::{
    OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use millstream_wire::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use millstream_wire::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::ingest_order::receive;
use super::*;
use crate::transaction::TransactionVersion::{self, V1, V2};

/// The transactional id of the producers.
const ID: &str = "writer";
const TIMEOUT_MS: i32 = 60_000;
/// Longer than any test needs.
pub(super) const WAIT_MS: i32 = 30_000;
const READ_COMMITTED: i8 = 1;
const NOTHING: [(i64, String); 0] = [];

/// A transactional producer. Before version 2 of transactions, it adds partitions to its transactions itself.
pub(super) struct Writer<'a> {
    coordinator: &'a Node,
    version: TransactionVersion,
    producer_id: i64,
    epoch: i16,
    /// The next sequence of each topic.
    sequences: HashMap<&'static str, i32>,
}

impl<'a> Writer<'a> {
    /// Starts a producer in the cluster of these nodes.
    pub(super) async fn start(nodes: &[&'a Node], version: TransactionVersion) -> Self {
        let find = FindCoordinatorRequest { key: ID.into(), key_type: 1, ..Default::default() };
        let init = InitProducerIdRequest {
            transactional_id: Some(ID.into()),
            transaction_timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };
        loop {
            let found = nodes[0].call(&find, 3).await.node_id;
            let mut nodes = nodes.iter().copied();
            if let Some(coordinator) = nodes.find(|node| node.running.metadata().node_id().0 == found) {
                let answer = coordinator.call(&init, 4).await;
                if !answer.error_code.is_retriable() {
                    assert_eq!(answer.error_code, ErrorCode::NONE);
                    let (producer_id, epoch) = (answer.producer_id, answer.producer_epoch);
                    return Self { coordinator, version, producer_id, epoch, sequences: HashMap::new() };
                }
            }
            // The coordinator is being elected or loaded.
            tokio::task::yield_now().await;
        }
    }

    /// Returns the next batch for partition 0 of a topic.
    pub(super) fn batch(&mut self, topic: &'static str, values: &[&str]) -> ProduceRequest<'static> {
        let sequence = self.sequences.entry(topic).or_default();
        let builder = BatchBuilder::new(1 << 20).producer(self.producer_id, self.epoch, *sequence);
        *sequence += values.len() as i32;
        let batch = finished(builder.transactional(true), values);
        ProduceRequest { transactional_id: Some(ID.into()), ..produce_request(topic, 0, ACKS_ALL, batch) }
    }

    pub(super) async fn write(
        &mut self,
        leader: &Node,
        topic: &'static str,
        values: &[&str],
    ) -> PartitionProduceResponse<'static> {
        if !self.version.raises_epoch() {
            assert_eq!(self.add(&[topic]).await, [ErrorCode::NONE]);
        }
        let request = self.batch(topic, values);
        loop {
            let mut answer = leader.call(&request, self.produce_version()).await;
            let written = answer.responses.remove(0).partition_responses.remove(0);
            if !written.error_code.is_retriable() {
                return written;
            }
            tokio::task::yield_now().await;
        }
    }

    fn produce_version(&self) -> i16 {
        if self.version.raises_epoch() { PRODUCE } else { 11 }
    }

    /// Adds partition 0 of each topic to the transaction.
    async fn add(&self, topics: &[&'static str]) -> Vec<ErrorCode> {
        let topic =
            |name: &&'static str| AddPartitionsToTxnTopic { name: (*name).into(), partitions: vec![0] };
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: ID.into(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: topics.iter().map(topic).collect(),
            ..Default::default()
        };
        let added = self.coordinator.call(&request, 3).await.results_by_topic_v3_and_below;
        added.iter().map(|topic| topic.results_by_partition[0].partition_error_code).collect()
    }

    /// Commits an offset of partition 0 of `orders` in the transaction, for the group `readers`.
    pub(super) async fn commit_offset(&self, committed_offset: i64) {
        if !self.version.raises_epoch() {
            let request = AddOffsetsToTxnRequest {
                transactional_id: ID.into(),
                producer_id: self.producer_id,
                producer_epoch: self.epoch,
                group_id: "readers".into(),
            };
            assert_eq!(self.coordinator.call(&request, 3).await.error_code, ErrorCode::NONE);
        }
        let partition = TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() };
        let topic = TxnOffsetCommitRequestTopic {
            name: "orders".into(),
            partitions: vec![partition],
            ..Default::default()
        };
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.into(),
            group_id: "readers".into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let version = if self.version.raises_epoch() { 5 } else { 4 };
        let commit =
            async || self.coordinator.call(&request, version).await.topics[0].partitions[0].error_code;
        let mut committed = commit().await;
        while committed.is_retriable() {
            tokio::task::yield_now().await;
            committed = commit().await;
        }
        assert_eq!(committed, ErrorCode::NONE);
    }

    pub(super) async fn end(&mut self, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let version = if self.version.raises_epoch() { 5 } else { 4 };
        let answer = self.coordinator.call(&request, version).await;
        if self.version.raises_epoch() && !answer.error_code.is_error() {
            assert_eq!((answer.producer_id, answer.producer_epoch), (self.producer_id, self.epoch + 1));
            self.epoch = answer.producer_epoch;
            self.sequences.clear();
        }
        answer.error_code
    }
}

/// Returns the committed records of partition 0, as consumers do: they get all records up to the last stable offset,
/// and drop those of aborted transactions. Waits until there are any, dropped or not.
pub(super) async fn committed(node: &Node, topic: &str, offset: i64, max_wait_ms: i32) -> Vec<(i64, String)> {
    let request =
        FetchRequest { isolation_level: READ_COMMITTED, ..fetch_request(topic, offset, max_wait_ms) };
    let data = node.call(&request, FETCH).await.responses.remove(0).partitions.remove(0);
    assert_eq!(data.error_code, ErrorCode::NONE);
    let mut aborted = data.aborted_transactions.clone().expect("the list is empty if there are none");
    let mut found = Vec::new();
    for batch in batches_of(&data) {
        let transaction = aborted.iter().position(|transaction| {
            transaction.producer_id == batch.producer_id() && transaction.first_offset <= batch.base_offset()
        });
        match transaction {
            // This is the marker that ends it.
            Some(transaction) if batch.is_control() => {
                aborted.remove(transaction);
            }
            None if !batch.is_control() => found.extend(records_in(&batch)),
            _ => {}
        }
    }
    found
}

/// Returns the offset that the group `readers` has committed for partition 0 of `orders`.
pub(super) async fn offset(node: &Node, require_stable: bool) -> (ErrorCode, i64) {
    let topic =
        OffsetFetchRequestTopics { name: "orders".into(), partition_indexes: vec![0], ..Default::default() };
    let group = OffsetFetchRequestGroup {
        group_id: "readers".into(),
        topics: Some(vec![topic]),
        ..Default::default()
    };
    let request = OffsetFetchRequest { groups: vec![group], require_stable, ..Default::default() };
    let mut group = node.call(&request, 8).await.groups.remove(0);
    if group.error_code.is_error() {
        return (group.error_code, -1);
    }
    let partition = group.topics.remove(0).partitions.remove(0);
    (partition.error_code, partition.committed_offset)
}

/// Returns the offset as soon as no open transaction can change it.
pub(super) async fn stable_offset(node: &Node) -> i64 {
    loop {
        match offset(node, true).await {
            (ErrorCode::NONE, offset) => return offset,
            (error, _) if error.is_retriable() => tokio::task::yield_now().await,
            (error, _) => panic!("{error:?}"),
        }
    }
}

#[tokio::test]
async fn readers_of_committed_records_get_whole_transactions() {
    for version in [V1, V2] {
        let node = Node::with_topic("orders", &[]).await;
        let mut writer = Writer::start(&[&node], version).await;
        assert_eq!(writer.write(&node, "orders", &["a"]).await.base_offset, 0);
        assert_eq!(writer.write(&node, "orders", &["b"]).await.base_offset, 1);
        assert_eq!(node.records("orders").await, [at(0, "a"), at(1, "b")]);
        assert_eq!(committed(&node, "orders", 0, 0).await, NOTHING);
        assert_eq!(writer.end(true).await, ErrorCode::NONE);
        assert_eq!(committed(&node, "orders", 0, WAIT_MS).await, [at(0, "a"), at(1, "b")]);

        // The marker has an offset of its own.
        assert_eq!(writer.write(&node, "orders", &["c"]).await.base_offset, 3);
        assert_eq!(writer.end(false).await, ErrorCode::NONE);
        assert_eq!(committed(&node, "orders", 3, WAIT_MS).await, NOTHING);
        assert_eq!(writer.write(&node, "orders", &["d"]).await.base_offset, 5);
        assert_eq!(writer.end(true).await, ErrorCode::NONE);
        assert_eq!(committed(&node, "orders", 5, WAIT_MS).await, [at(5, "d")]);
        assert_eq!(committed(&node, "orders", 0, 0).await, [at(0, "a"), at(1, "b"), at(5, "d")]);
        assert_eq!(node.records("orders").await.len(), 4, "other readers get all records");
        node.stop().await;
    }
}

#[tokio::test]
async fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    let node = Node::with_topic("orders", &[]).await;
    let mut old = Writer::start(&[&node], V2).await;
    assert_eq!(old.write(&node, "orders", &["a"]).await.error_code, ErrorCode::NONE);
    let mut new = Writer::start(&[&node], V2).await;
    assert_eq!(new.producer_id, old.producer_id);
    assert_eq!(old.write(&node, "orders", &["b"]).await.error_code, ErrorCode::INVALID_PRODUCER_EPOCH);
    assert_eq!(old.end(true).await, ErrorCode::PRODUCER_FENCED);
    assert_eq!(new.write(&node, "orders", &["c"]).await.base_offset, 2);
    assert_eq!(new.end(true).await, ErrorCode::NONE);
    assert_eq!(committed(&node, "orders", 2, WAIT_MS).await, [at(2, "c")]);
    assert_eq!(committed(&node, "orders", 0, 0).await, [at(2, "c")]);
    node.stop().await;
}

#[tokio::test]
async fn offsets_of_a_group_are_committed_with_the_transaction() {
    for version in [V1, V2] {
        let node = Node::with_topic("orders", &[]).await;
        let mut writer = Writer::start(&[&node], version).await;
        writer.commit_offset(5).await;
        assert_eq!(offset(&node, true).await, (ErrorCode::UNSTABLE_OFFSET_COMMIT, -1));
        assert_eq!(offset(&node, false).await, (ErrorCode::NONE, -1));
        assert_eq!(writer.end(true).await, ErrorCode::NONE);
        assert_eq!(stable_offset(&node).await, 5);
        writer.commit_offset(7).await;
        assert_eq!(writer.end(false).await, ErrorCode::NONE);
        assert_eq!(stable_offset(&node).await, 5);
        node.stop().await;
    }
}

/// The leader asks the coordinator before the first of them, and they must not overtake it.
#[tokio::test]
async fn batches_keep_their_order_while_a_transaction_begins() {
    let node = Node::with_topic("orders", &[]).await;
    let mut writer = Writer::start(&[&node], V2).await;
    let mut stream = TcpStream::connect(node.running.address()).await.unwrap();
    let values = ["a", "b", "c", "d", "e"];
    for (correlation_id, value) in (0..).zip(values) {
        let request = writer.batch("orders", &[value]);
        let frame = encode_request(&request, PRODUCE, correlation_id, None).unwrap().into_bytes();
        stream.write_all(&frame).await.unwrap();
    }
    for offset in 0..values.len() as i64 {
        let (correlation_id, written) = receive(&mut stream).await;
        assert_eq!((i64::from(correlation_id), written.base_offset), (offset, offset));
    }
    node.stop().await;
}

/// One of the two brokers is the coordinator, and each leads a partition.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_spans_brokers() {
    let first = Node::start().await;
    let second = first.join("2").await;
    first.create_on("here", &[ONE], &[]).await;
    first.create_on("there", &[TWO], &[]).await;
    first.until_leading("here").await;
    second.until_leading("there").await;
    for version in [V1, V2] {
        let mut writer = Writer::start(&[&first, &second], version).await;
        let here = writer.write(&first, "here", &["a"]).await;
        let there = writer.write(&second, "there", &["b"]).await;
        assert_eq!((here.error_code, there.error_code), (ErrorCode::NONE, ErrorCode::NONE));
        assert_eq!(writer.end(true).await, ErrorCode::NONE);
        let (here, there) = (here.base_offset, there.base_offset);
        assert_eq!(committed(&first, "here", here, WAIT_MS).await, [at(here, "a")]);
        assert_eq!(committed(&second, "there", there, WAIT_MS).await, [at(there, "b")]);
    }
    second.stop().await;
    first.stop().await;
}

#[tokio::test]
async fn batches_and_partitions_outside_the_transaction_are_refused() {
    let node = Node::with_topic("orders", &[]).await;
    let mut writer = Writer::start(&[&node], V1).await;
    let added = writer.add(&["orders", "unknown"]).await;
    assert_eq!(added, [ErrorCode::OPERATION_NOT_ATTEMPTED, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION]);
    let request = writer.batch("orders", &["a"]);
    let produced = async |request: &ProduceRequest<'static>, version: i16| {
        node.call(request, version).await.responses[0].partition_responses[0].error_code
    };
    assert_eq!(produced(&request, 10).await, ErrorCode::INVALID_TXN_STATE);
    assert_eq!(produced(&request, 11).await, ErrorCode::TRANSACTION_ABORTABLE);
    // Without its name, nobody checks that the client may write to the transaction.
    let unnamed = ProduceRequest { transactional_id: None, ..request };
    assert_eq!(produced(&unnamed, PRODUCE).await, ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED);
    assert_eq!(node.records("orders").await, NOTHING);
    node.stop().await;
}

/// The requests of `kafka-transactions.sh`.
#[tokio::test]
async fn administrators_find_and_abort_open_transactions() {
    let node = Node::with_topic("orders", &[]).await;
    let mut writer = Writer::start(&[&node], V2).await;
    assert_eq!(writer.write(&node, "orders", &["a"]).await.error_code, ErrorCode::NONE);

    let listed = async |state: &'static str, pattern: &'static str| {
        let request = ListTransactionsRequest {
            state_filters: vec![state.into()],
            transactional_id_pattern: Some(pattern.into()),
            ..Default::default()
        };
        let answer = node.call(&request, 2).await;
        assert_eq!(answer.error_code, ErrorCode::NONE);
        (answer.transaction_states.len(), answer.unknown_state_filters.len())
    };
    assert_eq!(listed("Ongoing", "wri.*").await, (1, 0));
    assert_eq!(listed("Ongoing", "wri").await, (0, 0), "the pattern is for the whole id");
    assert_eq!(listed("Empty", ".*").await, (0, 0));
    assert_eq!(listed("Open", ".*").await, (0, 1));
    let request = DescribeTransactionsRequest { transactional_ids: vec![ID.into(), "unknown".into()] };
    let described = node.call(&request, 0).await.transaction_states;
    assert_eq!((&*described[0].transaction_state, &*described[0].topics[0].topic), ("Ongoing", "orders"));
    assert_eq!(described[1].error_code, ErrorCode::TRANSACTIONAL_ID_NOT_FOUND);

    let producers = async || {
        let topic = TopicRequest { name: "orders".into(), partition_indexes: vec![0] };
        let request = DescribeProducersRequest { topics: vec![topic] };
        node.call(&request, 0).await.topics.remove(0).partitions.remove(0).active_producers
    };
    let open = producers().await.remove(0);
    assert_eq!((open.producer_id, open.current_txn_start_offset), (writer.producer_id, 0));
    let abort = async |producer_id, producer_epoch| {
        let topics = vec![WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] }];
        let marker = WritableTxnMarker { producer_id, producer_epoch, topics, ..Default::default() };
        let answer = node.call(&WriteTxnMarkersRequest { markers: vec![marker] }, 1).await;
        answer.markers[0].topics[0].partitions[0].error_code
    };
    for (producer_id, epoch) in [(-1, 0), (open.producer_id, -1)] {
        assert_eq!(abort(producer_id, epoch).await, ErrorCode::INVALID_REQUEST);
    }
    assert_eq!(abort(open.producer_id, writer.epoch).await, ErrorCode::NONE);
    assert_eq!(producers().await[0].current_txn_start_offset, -1);
    assert_eq!(committed(&node, "orders", 0, WAIT_MS).await, NOTHING);
    node.stop().await;
}
