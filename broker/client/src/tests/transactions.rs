//! Tests of a port whose commits are transactions, with a fake broker that fails on request. Time is paused, and
//! advances only when nothing else can happen.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::{Commit, FetchedPartition, PortError, StagePort, TopicPartition};
use millstream_record::RecordBatch;
use millstream_wire::{ApiKey, ErrorCode};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::fake_broker::{FakeBroker, Fault};
use super::port::{assigned, batch, fetched, offset, output, positions, write};
use crate::config::PortConfig;
use crate::stage_port::ClientPort;

const ID: &str = "test-task-0";
const MOMENT: Duration = Duration::from_secs(1);

fn broker() -> FakeBroker {
    FakeBroker::with_topics(&[("in", 1), ("out", 1)])
}

async fn try_open(
    broker: &FakeBroker,
    transactional_id: &str,
    topics: &[&str],
) -> Result<ClientPort, PortError> {
    let topics = topics.iter().map(|topic| Arc::from(*topic)).collect();
    let mut config = PortConfig::new("test", "group", topics);
    (config.reads_as, config.writes_as) = ("User:reader".to_owned(), "User:writer".to_owned());
    let (connector, tasks) = (Arc::new(broker.clone()), TaskTracker::new());
    ClientPort::open_transactional(connector.clone(), config, transactional_id, &tasks).await
}

async fn open(broker: &FakeBroker, transactional_id: &str, topics: &[&str]) -> ClientPort {
    try_open(broker, transactional_id, topics).await.unwrap()
}

/// Returns the port of a stage that has its partition.
async fn joined(broker: &FakeBroker) -> ClientPort {
    let port = open(broker, ID, &["in"]).await;
    assert_eq!(assigned(&port).await, [0]);
    port
}

/// The outputs of three records, and their offset.
pub(super) fn unit() -> Commit {
    Commit { outputs: vec![output(0, 3)], offsets: vec![offset(0, 3)], position: None }
}

/// Drops a commit just before its transaction ends.
async fn drop_commit(broker: &FakeBroker, port: &ClientPort, commit: Commit) {
    broker.fail(ApiKey::EndTxn, Fault::Slow(2 * MOMENT));
    assert!(tokio::time::timeout(MOMENT, port.commit(commit)).await.is_err(), "the answer takes longer");
    assert!(broker.has_open_transaction("out", 0));
}

#[tokio::test(start_paused = true)]
async fn outputs_and_offsets_are_one_transaction() {
    let broker = broker();
    let port = joined(&broker).await;
    port.commit(unit()).await.unwrap();
    assert_eq!((broker.committed_records("out", 0), broker.committed("in", 0)), (vec![3], Some(3)));
    port.commit(write(vec![output(0, 1), output(0, 2)])).await.unwrap();
    assert_eq!(broker.requests(ApiKey::InitProducerId), ["-1.-1"]);
    assert_eq!(broker.requests(ApiKey::Produce), ["out-0 1.0/0", "out-0 1.1/0", "out-0 1.1/1"]);
    assert_eq!(broker.requests(ApiKey::TxnOffsetCommit), ["in-0 3 by 1"]);
    assert_eq!(broker.requests(ApiKey::EndTxn), ["1.0 commit", "1.1 commit"]);
    assert_eq!(broker.requests(ApiKey::OffsetCommit).len(), 0);
    assert_eq!(broker.principals(ApiKey::TxnOffsetCommit), ["User:reader"]);
    assert_eq!(broker.principals(ApiKey::EndTxn), ["User:writer"]);
}

#[tokio::test(start_paused = true)]
async fn a_retried_request_neither_loses_nor_doubles_anything() {
    let keys = [
        ApiKey::FindCoordinator,
        ApiKey::InitProducerId,
        ApiKey::Produce,
        ApiKey::TxnOffsetCommit,
        ApiKey::EndTxn,
    ];
    for key in keys {
        for fault in [Fault::AnswerLost, Fault::Code(ErrorCode::CONCURRENT_TRANSACTIONS)] {
            let broker = broker();
            broker.fail(key, fault);
            let port = joined(&broker).await;
            port.commit(unit()).await.unwrap();
            port.commit(write(vec![output(0, 1)])).await.unwrap();
            assert_eq!(broker.committed_records("out", 0), [3, 1], "{key} {fault:?}");
            assert_eq!(broker.committed("in", 0), Some(3), "{key} {fault:?}");
            assert_eq!(broker.batches("out", 0).len(), 4, "{key} {fault:?}: two markers");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_aborted_transaction_is_repeated_with_the_next_epoch() {
    for (key, code) in [
        (ApiKey::Produce, ErrorCode::INVALID_TXN_STATE),
        (ApiKey::Produce, ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER),
        (ApiKey::TxnOffsetCommit, ErrorCode::TRANSACTION_ABORTABLE),
        (ApiKey::EndTxn, ErrorCode::INVALID_TXN_STATE),
    ] {
        let broker = broker();
        let port = joined(&broker).await;
        broker.fail(key, Fault::Code(code));
        port.commit(unit()).await.unwrap();
        assert_eq!(broker.committed_records("out", 0), [3], "{key} {code}");
        assert_eq!(broker.committed("in", 0), Some(3), "{key} {code}");
        assert_eq!(broker.requests(ApiKey::EndTxn).last().unwrap(), "1.1 commit", "{key} {code}");
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_of_a_refused_commit_counts() {
    for (key, code) in [
        (ApiKey::TxnOffsetCommit, ErrorCode::ILLEGAL_GENERATION),
        (ApiKey::TxnOffsetCommit, ErrorCode::OFFSET_METADATA_TOO_LARGE),
        (ApiKey::Produce, ErrorCode::MESSAGE_TOO_LARGE),
    ] {
        let broker = broker();
        let port = joined(&broker).await;
        broker.fail(key, Fault::Code(code));
        let refused = port.commit(unit()).await;
        let is_fenced = code == ErrorCode::ILLEGAL_GENERATION;
        assert_eq!(matches!(refused, Err(PortError::Fenced(_))), is_fenced, "{refused:?}");
        assert_eq!(matches!(refused, Err(PortError::Fatal(_))), !is_fenced, "{refused:?}");
        assert_eq!((broker.committed_records("out", 0), broker.committed("in", 0)), (vec![], None));
        assert!(!broker.has_open_transaction("out", 0), "consumers do not wait for it");
    }
}

/// Symptom: the status of a stage showed only PRODUCER_FENCED when its commits failed. Cause: the coordinator had
/// already aborted the slow transaction, and that error took the place of the first one. Fix: the text has both.
#[tokio::test(start_paused = true)]
async fn the_cause_of_a_failed_commit_is_reported_if_the_abort_fails() {
    let broker = broker();
    let port = joined(&broker).await;
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::MESSAGE_TOO_LARGE));
    broker.fail(ApiKey::InitProducerId, Fault::Code(ErrorCode::PRODUCER_FENCED));
    let Err(PortError::Fenced(reason)) = port.commit(unit()).await else { panic!("the port is fenced") };
    assert!(reason.contains("Produce for out-0: MESSAGE_TOO_LARGE"), "{reason}");
}

#[tokio::test(start_paused = true)]
async fn a_port_aborts_its_transaction_when_it_is_closed() {
    let broker = broker();
    let port = joined(&broker).await;
    drop_commit(&broker, &port, unit()).await;
    let begun = Instant::now();
    port.close().await;
    assert!(begun.elapsed() < MOMENT, "{:?}", begun.elapsed());
    assert!(!broker.has_open_transaction("out", 0));
    assert_eq!((broker.committed_records("out", 0), broker.committed("in", 0)), (vec![], None));
}

/// Symptom: after the output topic of a stage was created again with fewer partitions, a task of the stage stood still
/// for 30 s, and its open transaction held up the consumers. Cause: its port took a missing partition for one whose
/// leader is being elected. Fix: the port tells them apart, and gives up early.
#[tokio::test(start_paused = true)]
async fn a_commit_to_a_partition_that_is_gone_fails_early() {
    let broker = broker();
    let port = joined(&broker).await;
    let begun = Instant::now();
    let refused = port.commit(write(vec![output(0, 1), output(1, 1)])).await;
    assert!(matches!(refused, Err(PortError::Unavailable(_))), "{refused:?}");
    assert!(begun.elapsed() < 10 * MOMENT, "{:?}", begun.elapsed());
    assert!(!broker.has_open_transaction("out", 0));
    port.commit(unit()).await.unwrap();
    assert_eq!(broker.committed_records("out", 0), [3]);
}

#[tokio::test(start_paused = true)]
async fn a_port_fences_the_earlier_one_of_its_task() {
    let broker = broker();
    let earlier = open(&broker, ID, &[]).await;
    earlier.commit(write(vec![output(0, 1)])).await.unwrap();
    drop_commit(&broker, &earlier, write(vec![output(0, 2)])).await;
    let later = open(&broker, ID, &[]).await;
    assert!(!broker.has_open_transaction("out", 0), "no timeout was needed");
    let refused = earlier.commit(write(vec![output(0, 4)])).await;
    assert!(matches!(refused, Err(PortError::Fenced(_))), "{refused:?}");
    later.commit(write(vec![output(0, 8)])).await.unwrap();
    assert_eq!(broker.committed_records("out", 0), [1, 8]);
}

/// Symptom: while the coordinator of transactions was not available, the group of a stage rebalanced every 30 s. Cause:
/// each member joined, could not commit, and left. Fix: a port joins when its producer is ready.
#[tokio::test(start_paused = true)]
async fn a_port_that_can_not_commit_does_not_join_its_group() {
    let broker = broker();
    // More often than the port asks.
    (0..10_000).for_each(|_| {
        broker.fail(ApiKey::InitProducerId, Fault::Code(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
    });
    let refused = try_open(&broker, ID, &["in"]).await.err();
    assert!(matches!(refused, Some(PortError::Unavailable(_))), "{refused:?}");
    assert_eq!(broker.requests(ApiKey::JoinGroup).len(), 0);
}

/// Symptom: stages stood still while the brokers of a cluster were upgraded. Cause: they waited for transactions, which
/// all brokers have to know. Fix: until then, they deliver at least once.
#[tokio::test(start_paused = true)]
async fn a_port_works_without_transactions_until_all_brokers_know_them() {
    let broker = broker();
    broker.downgrade(1);
    let begun = Instant::now();
    let port = joined(&broker).await;
    assert!(begun.elapsed() < 2 * MOMENT, "{:?}", begun.elapsed());
    port.commit(unit()).await.unwrap();
    assert_eq!((broker.committed_records("out", 0), broker.committed("in", 0)), (vec![3], Some(3)));
    assert_eq!(broker.requests(ApiKey::OffsetCommit).len(), 1);
    broker.upgrade(1);
    tokio::time::sleep(60 * MOMENT).await;
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    assert_eq!(broker.committed_records("out", 0), [3, 1]);
    assert_eq!(broker.requests(ApiKey::EndTxn).len(), 1, "the second commit is a transaction");
}

#[tokio::test(start_paused = true)]
async fn a_port_works_without_transactions_while_a_broker_may_be_outdated() {
    let broker = broker();
    // It is away, so the others do not list it.
    broker.downgrade(7);
    joined(&broker).await.commit(unit()).await.unwrap();
    assert_eq!((broker.committed_records("out", 0), broker.committed("in", 0)), (vec![3], Some(3)));
}

/// Symptom: a stage duplicated its outputs after most brokers had been away for a minute. Cause: the coordinator could not
/// write, which the port took for an upgrade, so it went on without transactions. Fix: a cluster that has had
/// transactions is not in that upgrade, and the port waits.
#[tokio::test(start_paused = true)]
async fn a_port_waits_for_a_coordinator_that_can_not_write() {
    let broker = FakeBroker::with_topics(&[("in", 1), ("out", 1), ("__transaction_state", 1)]);
    broker.append("__transaction_state", 0, &batch(1));
    // More often than the port asks.
    (0..10_000).for_each(|_| {
        broker.fail(ApiKey::InitProducerId, Fault::Code(ErrorCode::COORDINATOR_NOT_AVAILABLE));
    });
    let refused = try_open(&broker, ID, &["in"]).await.err();
    assert!(matches!(refused, Some(PortError::Unavailable(_))), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn the_next_port_learns_the_outcome_of_an_undecided_commit() {
    let broker = broker();
    broker.append("in", 0, &batch(5));
    let port = joined(&broker).await;
    // More often than the port asks.
    (0..10_000).for_each(|_| broker.fail(ApiKey::EndTxn, Fault::AnswerLost));
    let undecided = port.commit(unit()).await;
    assert!(matches!(undecided, Err(PortError::Undecided(_))), "{undecided:?}");
    port.close().await;
    let port = joined(&broker).await;
    assert_eq!(positions(&fetched(&port).await), [(0, 3)], "the first request has committed it");
    assert_eq!(broker.committed_records("out", 0), [3]);
}

/// Symptom: a leader refused batches of a transaction as out of order. Cause: it appends the first one only when the
/// coordinator has answered, and the next ones overtook it. Fix: the first batch is sent alone in each transaction, not
/// only in the first one.
#[tokio::test(start_paused = true)]
async fn the_first_batch_of_each_transaction_is_sent_alone() {
    let broker = broker();
    let port = open(&broker, ID, &[]).await;
    port.commit(write(vec![output(0, 1)])).await.unwrap();
    broker.fail(ApiKey::Produce, Fault::Code(ErrorCode::NOT_LEADER_OR_FOLLOWER));
    port.commit(write(vec![output(0, 1), output(0, 2), output(0, 4)])).await.unwrap();
    let sent = broker.requests(ApiKey::Produce);
    assert_eq!(sent[1..], ["out-0 1.1/0", "out-0 1.1/0", "out-0 1.1/1", "out-0 1.1/3"]);
}

/// Returns the number of records in each batch that has any, and the offset after the last batch.
fn records(fetched: &[FetchedPartition]) -> (Vec<i32>, i64) {
    let batches = RecordBatch::batches(&fetched[0].batches).map(Result::unwrap);
    let next_offset = batches.clone().last().unwrap().next_offset();
    let with_records = batches.filter(|batch| !batch.is_control());
    (with_records.map(|batch| batch.records_count()).collect(), next_offset)
}

#[tokio::test(start_paused = true)]
async fn only_records_of_committed_transactions_are_read() {
    let broker = broker();
    let writer = open(&broker, ID, &[]).await;
    writer.commit(write(vec![output(0, 3)])).await.unwrap();
    broker.fail(ApiKey::EndTxn, Fault::Code(ErrorCode::INVALID_TXN_STATE));
    writer.commit(write(vec![output(0, 2)])).await.unwrap();
    drop_commit(&broker, &writer, write(vec![output(0, 4)])).await;
    let reader = open(&broker, "reader", &["out"]).await;
    assert_eq!(assigned(&reader).await, [0]);
    let found = fetched(&reader).await;
    // Three records, a marker, two aborted records, a marker, the same records again, and a marker.
    assert_eq!((records(&found), found[0].last_stable_offset), ((vec![3, 2], 10), 10));
    assert!(reader.poll(MOMENT).await.unwrap().fetched.is_empty(), "the next transaction is open");
    writer.close().await;
    assert_eq!(records(&fetched(&reader).await), (vec![], 15), "the position moves past aborted records");
}

/// A source that runs again must know whether the last commit of its predecessor counts.
#[tokio::test(start_paused = true)]
async fn a_last_value_is_read_when_earlier_transactions_are_decided() {
    let broker = broker();
    let (other, port) = (open(&broker, "other", &[]).await, open(&broker, ID, &[]).await);
    drop_commit(&broker, &other, write(vec![output(0, 1)])).await;
    let partition = TopicPartition { topic: "out".into(), partition: 0 };
    let begun = Instant::now();
    let decide = async {
        tokio::time::sleep(5 * MOMENT).await;
        other.close().await;
    };
    let (found, ()) = tokio::join!(port.last_value(&partition, b"key"), decide);
    assert_eq!(found, Ok(None));
    assert!(begun.elapsed() >= 5 * MOMENT, "{:?}", begun.elapsed());
}
