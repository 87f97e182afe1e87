//! Tests of a port while leaders and the coordinator move between brokers. Time is paused, and advances only when
//! nothing else can happen.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Changelog, Changelogs, Commit, PortError, StagePort, TopicPartition};
use millstream_record::RecordBatch;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;

use super::fake_broker::{FakeBroker, Fault, Gone};
use super::port::{assigned, batch, fetched, offset, open, output, positions, write};
use crate::config::HEARTBEAT_INTERVAL;
use crate::{Cluster, ClusterChangelogs, TIMESTAMP_LATEST, offsets_at};

/// How long a failover may take in addition to the election, if the old broker returns an error.
const MOMENT: Duration = Duration::from_millis(150);
/// How long it may take if the old broker does not answer at all.
const SILENCE: Duration = Duration::from_millis(1_200);

fn records(broker: &FakeBroker) -> Vec<i32> {
    let batches = broker.batches("out", 0);
    batches.iter().map(|bytes| RecordBatch::new(bytes).unwrap().records_count()).collect()
}

#[tokio::test(start_paused = true)]
async fn records_of_each_leader_are_read_without_delay() {
    let broker = FakeBroker::with_topics(&[("in", 3)]);
    broker.lead("in", 1, 1);
    broker.lead("in", 2, 2);
    let port = open(&broker);
    assert_eq!(assigned(&port).await, [0, 1, 2]);
    let begun = Instant::now();
    for (place, partition) in [(0, 1), (0, 0), (1, 1), (0, 2), (1, 0)] {
        broker.append("in", partition, &batch(1));
        assert_eq!(positions(&fetched(&port).await), [(i32::try_from(partition).unwrap(), place)]);
    }
    broker.take_down(2, Gone::Silent);
    broker.append("in", 1, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(1, 2)], "a silent broker does not delay others");
    assert!(begun.elapsed() < MOMENT, "{:?}", begun.elapsed());
    assert_eq!(broker.servers(ApiKey::Fetch), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_partition_is_read_from_its_new_leader() {
    let broker = FakeBroker::with_topics(&[("in", 2)]);
    broker.lead("in", 0, 1);
    let port = open(&broker);
    assigned(&port).await;
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
    let begun = Instant::now();
    broker.lead("in", 0, 2);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 1)]);
    // Broker 0 has a waiting fetch of the other partition, which must not delay this one.
    broker.lead("in", 0, 0);
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 2)]);
    assert!(begun.elapsed() < MOMENT, "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_comes_back_is_read_again() {
    let broker = FakeBroker::with_topics(&[("in", 2)]);
    broker.lead("in", 1, 1);
    let port = open(&broker);
    assigned(&port).await;
    broker.take_down(1, Gone::Unreachable);
    broker.append("in", 1, &batch(1));
    broker.append("in", 0, &batch(1));
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
    assert!(port.poll(Duration::from_secs(90)).await.unwrap().fetched.is_empty());
    let begun = Instant::now();
    broker.bring_back(1);
    assert_eq!(positions(&fetched(&port).await), [(1, 0)]);
    assert!(begun.elapsed() <= Duration::from_millis(250), "{:?}", begun.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_leader_moves_while_batches_are_written() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 2)]);
    broker.lead("out", 1, 2);
    let port = open(&broker);
    port.commit(write(vec![output(0, 8), output(1, 1)])).await.unwrap();
    // The first batch is at the old leader when the leadership moves, so that the later batches are out of order.
    broker.fail(ApiKey::Produce, Fault::Slow(Duration::from_millis(50)));
    let begun = Instant::now();
    let commit = port.commit(write(vec![output(0, 1), output(0, 2), output(1, 1), output(0, 4)]));
    let election = async {
        tokio::time::sleep(Duration::from_millis(20)).await;
        broker.lead("out", 0, -1);
        tokio::time::sleep(Duration::from_millis(500)).await;
        broker.lead("out", 0, 1);
    };
    tokio::join!(async { commit.await.unwrap() }, election);
    assert!(begun.elapsed() < Duration::from_millis(520) + MOMENT, "{:?}", begun.elapsed());
    // The new leader recognises batches that the old one has written without answering.
    broker.fail(ApiKey::Produce, Fault::AnswerLost);
    let commit = port.commit(write(vec![output(0, 16), output(0, 32)]));
    broker.lead("out", 0, 2);
    commit.await.unwrap();
    assert_eq!(records(&broker), [8, 1, 2, 4, 16, 32]);
    assert_eq!(broker.batches("out", 1).len(), 2);
    let sent = broker.requests(ApiKey::Produce);
    assert!(sent.iter().all(|sent| sent.contains(" 1/")), "the producer stays the same: {sent:?}");
    assert_eq!(broker.servers(ApiKey::Produce), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_silent_leader_is_replaced_without_its_answer() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    broker.lead("out", 0, 1);
    broker.lead("in", 0, 1);
    broker.coordinate(1);
    let port = open(&broker);
    assigned(&port).await;
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    broker.take_down(1, Gone::Silent);
    broker.lead("out", 0, 2);
    broker.lead("in", 0, 2);
    broker.coordinate(2);
    broker.append("in", 0, &batch(1));
    let begun = Instant::now();
    port.commit(write(vec![output(0, 2)])).await.unwrap();
    assert!(begun.elapsed() < SILENCE, "{:?}", begun.elapsed());
    assert_eq!(positions(&fetched(&port).await), [(0, 0)]);
    assert!(begun.elapsed() < 2 * SILENCE, "{:?}", begun.elapsed());
    let begun = Instant::now();
    port.commit(Commit { offsets: vec![offset(0, 1)], ..Commit::default() }).await.unwrap();
    assert!(begun.elapsed() < SILENCE, "{:?}", begun.elapsed());
    assert_eq!(records(&broker), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn producing_to_a_missing_topic_fails_with_its_name() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let refused = open(&broker).commit(write(vec![output(0, 1)])).await;
    let Err(PortError::Unavailable(reason)) = refused else { panic!("{refused:?}") };
    assert!(reason.contains("out-0: UNKNOWN_TOPIC_OR_PARTITION"), "{reason}");
    assert_eq!(broker.requests(ApiKey::Produce).len(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_member_follows_its_coordinator() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.coordinate(1);
    let port = open(&broker);
    assigned(&port).await;
    let begun = Instant::now();
    broker.coordinate(2);
    port.commit(Commit { offsets: vec![offset(0, 1)], ..Commit::default() }).await.unwrap();
    broker.take_down(2, Gone::Unreachable);
    broker.coordinate(0);
    port.commit(Commit { offsets: vec![offset(0, 2)], ..Commit::default() }).await.unwrap();
    assert!(begun.elapsed() < MOMENT, "{:?}", begun.elapsed());
    assert_eq!(broker.committed("in", 0), Some(2));
    broker.coordinate(1);
    let quiet = port.poll(10 * HEARTBEAT_INTERVAL).await.unwrap();
    assert_eq!(quiet.revoked, [], "it stays a member");
    assert_eq!(broker.requests(ApiKey::JoinGroup).len(), 2, "once for its id, once to join");
    assert_eq!(broker.servers(ApiKey::Heartbeat), [0, 1, 2]);
    port.close().await;
    assert_eq!(broker.requests(ApiKey::LeaveGroup), ["member-1"]);
}

#[tokio::test(start_paused = true)]
async fn a_last_value_is_read_from_the_leader() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    broker.lead("in", 0, 2);
    let mut builder = millstream_record::BatchBuilder::new(1 << 20);
    builder.append(0, Some(b"key"), Some(b"value"), []).unwrap();
    broker.append("in", 0, &builder.finish().unwrap().into());
    let port = open(&broker);
    let partition = TopicPartition { topic: "in".into(), partition: 0 };
    let found = port.last_value(&partition, b"key").await.unwrap();
    assert_eq!(found.as_deref(), Some(&b"value"[..]));
}

/// Symptom: the lag of a stalled stage was too high for a moment when a leader moved. Cause: a partition whose log
/// start was not known counted from offset 0. Fix: offsets are those of all partitions, or an error.
#[tokio::test(start_paused = true)]
async fn offsets_of_only_some_partitions_are_an_error() {
    let broker = FakeBroker::with_topics(&[("in", 2)]);
    broker.append("in", 1, &batch(3));
    broker.lead("in", 1, -1);
    let cluster = Cluster::new(Arc::new(broker.clone()), "test", "User:test");
    let partitions = [0, 1].map(|partition| TopicPartition { topic: "in".into(), partition });
    let refused = offsets_at(&cluster, &partitions, TIMESTAMP_LATEST).await.unwrap_err();
    assert!(refused.is_retriable(), "{refused}");
    broker.lead("in", 1, 1);
    let offsets = offsets_at(&cluster, &partitions, TIMESTAMP_LATEST).await.unwrap();
    assert_eq!(partitions.map(|of| offsets[&of]), [0, 3]);
}

/// Symptom: a stage read nothing more, without an error. Cause: a slow fetch checked its leader under a lock, and was not
/// polled while the fetcher waited for that lock. Fix: the fetcher polls its requests while it looks up leaders.
#[tokio::test(start_paused = true)]
async fn reading_continues_while_a_slow_fetch_checks_its_leader() {
    let broker = FakeBroker::with_topics(&[("in", 2)]);
    broker.lead("in", 1, 1);
    broker.take_down(1, Gone::Silent);
    let port = open(&broker);
    assigned(&port).await;
    tokio::time::sleep(MOMENT).await;
    (0..100).for_each(|_| broker.fail(ApiKey::Metadata, Fault::Slow(MOMENT)));
    for place in 0..100 {
        tokio::time::sleep(MOMENT / 3).await;
        let begun = Instant::now();
        broker.append("in", 0, &batch(1));
        assert_eq!(positions(&fetched(&port).await), [(0, place)]);
        assert!(begun.elapsed() <= 2 * MOMENT, "{:?}", begun.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_look_up_of_leaders_that_nobody_polls_stops_no_other() {
    for slow in [ApiKey::ApiVersions, ApiKey::Metadata] {
        let broker = FakeBroker::with_topics(&[("in", 1)]);
        let cluster = Cluster::new(Arc::new(broker.clone()), "test", "User:test");
        let partitions = [TopicPartition { topic: "in".into(), partition: 0 }];
        broker.fail(slow, Fault::Slow(SILENCE));
        let mut first = Box::pin(cluster.leaders(&partitions));
        assert!(tokio::time::timeout(MOMENT, &mut first).await.is_err());
        let second = tokio::time::timeout(2 * SILENCE, cluster.leaders(&partitions)).await;
        assert_eq!(second.unwrap().unwrap(), [Ok(0)]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_lacks_a_topic_hides_no_offset_of_an_owned_partition() {
    let broker = FakeBroker::with_topics(&[("in", 1)]);
    let port = open(&broker);
    assigned(&port).await;
    port.commit(Commit { offsets: vec![offset(0, 7)], ..Commit::default() }).await.unwrap();
    tokio::time::sleep(MOMENT).await;
    let partitions = ["in", "other"].map(|topic| TopicPartition { topic: topic.into(), partition: 0 });
    broker.fail(ApiKey::Metadata, Fault::Code(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION));
    assert!(matches!(port.committed(&partitions).await, Err(PortError::Unavailable(_))));
    assert_eq!(port.committed(&partitions).await.unwrap(), [Some(7), None]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_table_is_read_while_its_bounds_are_asked_for() {
    let broker = FakeBroker::with_topics(&[("names", 1)]);
    broker.append("names", 0, &batch(3));
    (0..20).for_each(|_| broker.fail(ApiKey::Fetch, Fault::Slow(SILENCE)));
    let changelogs = ClusterChangelogs::new(Arc::new(broker), Default::default(), Default::default());
    let of = Changelog {
        pipeline: "p".into(),
        stage: "s@names".into(),
        topic: "names".into(),
        partition: 0,
        reads_as: "User:test".into(),
        is_strict: false,
    };
    let mut next_offset = 0;
    for _ in 0..20 {
        let interrupt = async {
            tokio::time::sleep(MOMENT).await;
            changelogs.bounds(&of).await.unwrap();
        };
        next_offset = tokio::join!(changelogs.read(&of, next_offset), interrupt).0.unwrap().next_offset;
    }
    assert_eq!(next_offset, 3);
}

#[tokio::test(start_paused = true)]
async fn batches_keep_their_order_on_a_slow_new_connection() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1)]);
    let port = open(&broker);
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    tokio::time::sleep(SILENCE).await;
    broker.lead("out", 0, 1);
    broker.fail(ApiKey::ApiVersions, Fault::Slow(2 * SILENCE));
    port.commit(write(vec![output(0, 2), output(0, 3)])).await.unwrap();
    assert_eq!(records(&broker), [1, 2, 3]);
    let sent = broker.requests(ApiKey::Produce);
    assert!(sent.iter().all(|sent| sent.contains(" 1/")), "the producer stays the same: {sent:?}");
}
