//! Tests transactions whose steps share a commit. The tests hold up the writer of the log dir, and so see what happens
//! before the sync.

use std::pin::pin;
use std::sync::{Mutex, mpsc};

use millstream_wire::heartbeat_request::HeartbeatRequest;
use tokio::sync::Notify;
use uuid::Uuid;

use super::transactions::{WAIT_MS, Writer, committed, offset, stable_offset};
use super::*;
use crate::ids::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use crate::log::error::StorageError;
use crate::log::partition::LogListener;
use crate::log::testing::{batch_meta, client_batch};
use crate::transaction::TransactionVersion::V2;

/// Blocks the writer before it writes a commit, until the sender of `released` is dropped.
struct Blocker {
    reached: Notify,
    released: Mutex<mpsc::Receiver<()>>,
}

impl LogListener for Blocker {
    fn in_flight(&self, _end: Offset) {
        self.reached.notify_one();
        let _dropped = self.released.lock().unwrap().recv();
    }

    fn flushed(&self, _log_end_offset: Offset) {}

    fn failed(&self, _error: &Arc<StorageError>) {}
}

/// Holds up the writer until the result is dropped. Nothing that is queued from now on reaches the disk before.
async fn hold_writer(node: &Node) -> mpsc::Sender<()> {
    let (release, released) = mpsc::channel();
    let blocker = Arc::new(Blocker { reached: Notify::new(), released: Mutex::new(released) });
    let id = TopicIdPartition { topic_id: TopicId(Uuid::from_u128(7)), partition: PartitionIndex(0) };
    let log = node.running.broker.topics.log_dirs[0].create_log(id).unwrap();
    log.set_listener(blocker.clone());
    log.set_replicated(true);
    let batch = client_batch(1, TIMESTAMP, None, b"x");
    log.append(batch.clone(), vec![batch_meta(&batch, Offset::ZERO, LeaderEpoch(0))]).unwrap();
    blocker.reached.notified().await;
    release
}

fn fail_log_dir(node: &Node) {
    let dir = &node.running.broker.topics.log_dirs[0];
    dir.fence(StorageError::Closed { path: dir.path().to_owned() });
}

/// Starts a node with one log dir.
async fn start_on(dir: &Arc<TempDir>) -> Node {
    Node::start_on(dir, &[("log.dirs", dir.path().join("log").to_str().unwrap())]).await.unwrap()
}

async fn node_with_topic() -> Node {
    let node = start_on(&Arc::new(tempfile::tempdir().unwrap())).await;
    node.create_topic("orders", 1, &[]).await;
    node
}

/// Starts a node whose client shares commits, as a stage does.
async fn sharing_node() -> Node {
    let mut node = node_with_topic().await;
    node.client = node.client.clone().sharing_commits();
    node
}

/// Commits the record `a` and the offset 5.
async fn after_one_transaction(node: &Node) -> Writer<'_> {
    let mut writer = Writer::start(&[node], V2).await;
    assert_eq!(writer.write(node, "orders", &["a"]).await.base_offset, 0);
    writer.commit_offset(5).await;
    assert_eq!(writer.end(true).await, ErrorCode::NONE);
    assert_eq!(stable_offset(node).await, 5);
    assert_eq!(committed(node, "orders", 0, WAIT_MS).await, [at(0, "a")]);
    writer
}

/// Polls `request`, which must get no answer, until the log of `orders` has this many offsets in its queue or on disk.
async fn until_queued<T: std::fmt::Debug>(node: &Node, end: i64, request: impl Future<Output = T>) {
    let topic = node.running.broker.topics.by_name("orders").unwrap();
    let queued = async {
        while topic.partition(0).unwrap().log.next_offset() < Offset(end) {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        answer = request => panic!("{answer:?} came before the sync"),
        () = queued => {}
    }
}

#[tokio::test]
async fn a_whole_transaction_is_queued_before_one_sync() {
    let node = sharing_node().await;
    {
        let mut writer = after_one_transaction(&node).await;
        let held = hold_writer(&node).await;
        assert_eq!(writer.write(&node, "orders", &["b"]).await.base_offset, 2);
        writer.commit_offset(7).await;
        let mut end = pin!(writer.end(true));
        until_queued(&node, 4, &mut end).await;
        assert_eq!(node.records("orders").await, [at(0, "a")], "readers see only synced records");
        let heartbeat = HeartbeatRequest { group_id: "readers".into(), ..Default::default() };
        assert_eq!(node.call(&heartbeat, 4).await.error_code, ErrorCode::UNKNOWN_MEMBER_ID, "it is not held");
        drop(held);
        assert_eq!(end.await, ErrorCode::NONE);
    }
    assert_eq!(committed(&node, "orders", 2, WAIT_MS).await, [at(2, "b")]);
    assert_eq!(stable_offset(&node).await, 7);
    node.stop().await;
}

#[tokio::test]
async fn no_client_learns_of_a_transaction_whose_commit_is_lost() {
    let node = sharing_node().await;
    {
        let mut writer = after_one_transaction(&node).await;
        let _held = hold_writer(&node).await;
        assert_eq!(writer.write(&node, "orders", &["b"]).await.error_code, ErrorCode::NONE);
        writer.commit_offset(7).await;
        let mut end = pin!(writer.end(true));
        until_queued(&node, 4, &mut end).await;
        let fail = async {
            // Lets the coordinator of the group handle the request first.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
            fail_log_dir(&node);
        };
        let (refused, ()) = tokio::join!(biased; offset(&node, false), fail);
        assert_ne!(refused, (ErrorCode::NONE, 7));
        assert_ne!(end.await, ErrorCode::NONE);
    }
    let node = start_on(&node.stop().await).await;
    node.until_leading("orders").await;
    assert_eq!(node.records("orders").await, [at(0, "a")]);
    assert_eq!(stable_offset(&node).await, 5);
    node.stop().await;
}

#[tokio::test]
async fn other_clients_get_no_answer_before_the_sync() {
    let node = node_with_topic().await;
    {
        let mut writer = after_one_transaction(&node).await;
        let _held = hold_writer(&node).await;
        let request = writer.batch("orders", &["b"]);
        let mut written = pin!(node.call(&request, PRODUCE));
        until_queued(&node, 3, &mut written).await;
        fail_log_dir(&node);
        assert_ne!(written.await.responses[0].partition_responses[0].error_code, ErrorCode::NONE);
    }
    node.stop().await;
}

/// Symptom: each Produce of a transaction had a sync of its own. Cause: the first one waited for its turn, and all
/// behind it waited, too. Fix: the connection starts it when it is read.
#[tokio::test]
async fn the_first_batches_of_a_transaction_do_not_wait_for_each_other() {
    let node = node_with_topic().await;
    let mut writer = after_one_transaction(&node).await;
    let mut stream = tokio::net::TcpStream::connect(node.running.address()).await.unwrap();
    let held = hold_writer(&node).await;
    for (correlation_id, value) in (0..).zip(["b", "c", "d"]) {
        let frame = encode_request(&writer.batch("orders", &[value]), PRODUCE, correlation_id, None).unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut stream, &frame.into_bytes()).await.unwrap();
    }
    until_queued(&node, 5, std::future::pending::<()>()).await;
    drop(held);
    for offset in 2..5 {
        assert_eq!(super::ingest_order::receive(&mut stream).await.1.base_offset, offset);
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_have_no_total_order_with_a_second_broker_or_log_dir() {
    let is_total = |node: &Node| node.running.broker.write_order.is_total();
    let first = node_with_topic().await;
    assert!(is_total(&first));
    let second = first.join("2").await;
    assert!(!is_total(&first));
    second.stop().await;
    first.stop().await;

    let node = Node::start().await;
    assert_eq!((node.running.broker.topics.log_dirs.len(), is_total(&node)), (2, false));
    node.stop().await;
}

#[tokio::test]
async fn a_follower_is_admitted_only_after_the_queued_writes() {
    let node = sharing_node().await;
    let mut writer = after_one_transaction(&node).await;
    let held = hold_writer(&node).await;
    assert_eq!(writer.write(&node, "orders", &["b"]).await.error_code, ErrorCode::NONE);
    {
        let order = &node.running.broker.write_order;
        let mut admitted = pin!(order.admit_follower());
        until_queued(&node, 0, &mut admitted).await;
        assert!(!order.is_total());
        drop(held);
        assert!(admitted.await);
    }
    assert_eq!(node.records("orders").await, [at(0, "a"), at(2, "b")]);
    node.stop().await;
}
