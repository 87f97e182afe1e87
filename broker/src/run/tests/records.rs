//! Tests that records are produced, read and found as in Kafka.

use futures_util::future::join;
use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};

use super::fakes::rewritten;
use super::*;
use crate::hooks::IngestOutcome;
use crate::log::testing::misdated_batch;

const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

impl Node {
    /// Returns the offset and the timestamp of ListOffsets for partition 0.
    async fn list_offset(&self, topic: &str, timestamp: i64) -> (i64, i64) {
        let partition = ListOffsetsPartition { timestamp, current_leader_epoch: -1, ..Default::default() };
        let topic = ListOffsetsTopic { name: topic.to_owned().into(), partitions: vec![partition] };
        let request = ListOffsetsRequest { topics: vec![topic], ..Default::default() };
        let found = self.call(&request, 7).await.topics.remove(0).partitions.remove(0);
        assert_eq!(found.error_code, ErrorCode::NONE);
        (found.offset, found.timestamp)
    }

    pub(super) async fn delete_records(&self, topic: &str, offset: i64) {
        let partition = DeleteRecordsPartition { partition_index: 0, offset };
        let topic = DeleteRecordsTopic { name: topic.to_owned().into(), partitions: vec![partition] };
        let request = DeleteRecordsRequest { topics: vec![topic], timeout_ms: 10_000 };
        assert_eq!(self.call(&request, 2).await.topics[0].partitions[0].error_code, ErrorCode::NONE);
    }
}

fn dated(compression: Compression, timestamps: &[i64]) -> Vec<u8> {
    let mut builder = BatchBuilder::new(1 << 20).compression(compression);
    for timestamp in timestamps {
        builder.append(*timestamp, Some(b"key"), Some(b"value"), []).unwrap();
    }
    builder.finish().unwrap()
}

/// Regression: the client's timeout, which is for other replicas, was applied to the disk too. The response for a
/// stored record was REQUEST_TIMED_OUT.
#[tokio::test]
async fn a_produce_without_a_timeout_is_acknowledged() {
    let node = Node::with_topic("orders", &[]).await;
    for (offset, acks) in [(0, 1), (1, ACKS_ALL), (2, 1), (3, ACKS_ALL)] {
        let request = ProduceRequest { timeout_ms: 0, ..produce_request("orders", 0, acks, batch(&["a"])) };
        let answer = node.call(&request, PRODUCE).await.responses.remove(0).partition_responses.remove(0);
        assert_eq!((answer.error_code, answer.base_offset), (ErrorCode::NONE, offset));
    }
    node.stop().await;
}

/// Regression: a client wrote the time of an old record into the header of a batch that also has a new one. Retention
/// deleted both.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_record_outlives_an_old_one_in_its_batch() {
    let node = Node::start_with(&[("log.retention.check.interval.ms", "20")]).await;
    let now = node.running.broker.clock.wall_ms();
    for topic in ["mixed", "old"] {
        node.create_topic(topic, 1, &[("retention.ms", "3600000")]).await;
    }
    let compressed = misdated_batch(&[TIMESTAMP, now], TIMESTAMP);
    assert_eq!(node.produce("mixed", compressed.to_vec()).await.error_code, ErrorCode::NONE);
    assert_eq!(node.produce("mixed", dated(Compression::None, &[TIMESTAMP])).await.base_offset, 2);
    assert_eq!(node.produce("old", dated(Compression::Lz4, &[TIMESTAMP])).await.base_offset, 0);
    // When the old records of the other topic are gone, retention has run twice.
    for offset in 0..2 {
        let deleted = async {
            while node.list_offset("old", EARLIEST).await.0 == offset {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        in_time(deleted).await;
        node.produce("old", dated(Compression::None, &[TIMESTAMP])).await;
    }
    assert_eq!(node.list_offset("mixed", EARLIEST).await.0, 0);
    node.stop().await;
}

#[tokio::test]
async fn a_search_by_time_finds_a_readable_record() {
    for compression in [Compression::None, Compression::Zstd] {
        let node = Node::with_topic("orders", &[]).await;
        for timestamps in [&[10, 50, 20, 30][..], &[40, 45]] {
            let produced = node.produce("orders", dated(compression, timestamps)).await;
            assert_eq!(produced.error_code, ErrorCode::NONE);
        }
        assert_eq!(node.list_offset("orders", 0).await, (0, 10));
        assert_eq!(node.list_offset("orders", 35).await, (1, 50));
        assert_eq!(node.list_offset("orders", MAX_TIMESTAMP).await, (1, 50));
        node.delete_records("orders", 2).await;
        assert_eq!(node.list_offset("orders", EARLIEST).await.0, 2);
        assert_eq!(node.list_offset("orders", 0).await, (2, 20));
        assert_eq!(node.list_offset("orders", 25).await, (3, 30));
        // The record of the first batch that is late enough is deleted.
        assert_eq!(node.list_offset("orders", 35).await, (4, 40));
        assert_eq!(node.list_offset("orders", 46).await, (-1, -1));
        assert_eq!(node.list_offset("orders", MAX_TIMESTAMP).await, (5, 45));
        node.stop().await;
    }
}

/// Regression: a filter had dropped the last records of a batch. A consumer that had read the others got the same batch
/// again. sarama needed a fetch for each dropped record, and librdkafka gave up with MSG_SIZE_TOO_LARGE. So a batch
/// without records for the reader is left out.
#[tokio::test]
async fn a_reader_behind_the_last_record_of_a_batch_advances() {
    for compression in [Compression::None, Compression::Gzip] {
        let node = Node::with_topic("orders", &[]).await;
        node.fakes.ingest("orders", |request| {
            let keep = |value: &str| (!value.starts_with('-')).then(|| value.to_owned());
            IngestOutcome::Rewritten(rewritten(&request.batch, request.rewrite, keep))
        });
        let produce = async |values: &[&str]| {
            let produced = node.produce("orders", compressed_batch(compression, values)).await;
            assert_eq!(produced.error_code, ErrorCode::NONE);
        };
        produce(&["a", "-b", "c", "-d", "-e"]).await;
        // There is no other batch yet, so a marker takes the reader to the end.
        let marker = node.fetch("orders", 3).await;
        let found = batches_of(&marker);
        assert_eq!((found.len(), found[0].is_control(), found[0].next_offset()), (1, true, 5));
        produce(&["f"]).await;
        for offset in [3, 4, 5] {
            assert_eq!(records_of(&node.fetch("orders", offset).await), [at(5, "f")], "from {offset}");
        }
        for offset in [1, 2] {
            let expected = [at(0, "a"), at(2, "c"), at(5, "f")];
            assert_eq!(records_of(&node.fetch("orders", offset).await), expected, "whole, from {offset}");
        }
        // A limit that lets only one batch through also lets the reader advance.
        let mut small = fetch_request("orders", 3, 0);
        small.max_bytes = 1;
        let answer = node.call(&small, FETCH).await.responses.remove(0).partitions.remove(0);
        assert_eq!(batches_of(&answer)[0].next_offset(), 5);
        node.stop().await;
    }
}

/// A fetch without new records waits, even if the reader is behind the last record of a batch.
#[tokio::test]
async fn a_reader_at_the_end_waits() {
    let node = Node::with_topic("orders", &[]).await;
    node.produce("orders", batch(&["a"])).await;
    let request = fetch_request("orders", 1, 60_000);
    let (answer, _) = join(node.call(&request, FETCH), node.produce("orders", batch(&["b"]))).await;
    assert_eq!(records_of(&answer.responses[0].partitions[0]), [at(1, "b")]);
    node.stop().await;
}

/// Symptom: consumers reset their positions after a leader had been suspended. Cause: it did not know of its successor
/// yet, and answered OFFSET_OUT_OF_RANGE for the successor's records. Fix: the controller confirms the leader first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_confirmed_leader_says_that_an_offset_is_beyond_its_log() {
    let one = Node::start().await;
    let two = one.join("2").await;
    one.until(|image| image.is_alive(TWO)).await;
    one.create_on("orders", &[TWO], &[]).await;
    two.until_leading("orders").await;
    assert_eq!(two.produce("orders", batch(&["x"])).await.error_code, ErrorCode::NONE);
    assert_eq!(two.fetch("orders", 5).await.error_code, ErrorCode::OFFSET_OUT_OF_RANGE);

    // Without a controller, broker 2 can't tell whether it still leads.
    one.running.metadata().shutdown().await;
    let mut diverging = fetch_request("orders", 5, 0);
    diverging.topics[0].partitions[0].last_fetched_epoch = 0;
    let (beyond, diverging) = join(two.fetch("orders", 5), two.call(&diverging, FETCH)).await;
    assert_eq!(beyond.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(diverging.responses[0].partitions[0].error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    assert_eq!(records_of(&two.fetch("orders", 0).await), [at(0, "x")]);
    join(two.stop(), one.stop()).await;
}

/// Symptom: a producer failed after it had come back to a leader that was cut off. Cause: that one lacked the batches of
/// its successor, and answered OUT_OF_ORDER_SEQUENCE_NUMBER. Fix: the controller confirms the leader first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_confirmed_leader_says_that_a_sequence_has_a_gap() {
    let one = Node::start().await;
    let two = one.join("2").await;
    one.until(|image| image.is_alive(TWO)).await;
    one.create_on("orders", &[TWO], &[]).await;
    two.until_leading("orders").await;
    let produce =
        async |sequence| two.produce("orders", sequenced_batch(0, sequence, &["x"])).await.error_code;
    assert_eq!(produce(0).await, ErrorCode::NONE);
    assert_eq!(produce(5).await, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);

    // Without a controller, broker 2 can't tell whether it still leads.
    one.running.metadata().shutdown().await;
    assert_eq!(produce(5).await, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    join(two.stop(), one.stop()).await;
}
