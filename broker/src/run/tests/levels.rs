//! Tests when the cluster level is raised, and which brokers it keeps out.

use tokio_util::sync::CancellationToken;

use super::queries::OldBroker;
use super::*;
use crate::metadata::LEVEL_MAX;
use crate::peer::{TcpAcceptor, listen};

const DEFERRED: (&str, &str) = ("cluster.level.max", "1");

/// Returns the level, the older brokers, and the brokers that defer the next level.
fn level(node: &Node) -> (i32, Vec<BrokerId>, Vec<BrokerId>) {
    let level = node.running.metadata().image().cluster_level();
    let ids = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
    (level.current, ids(level.older_brokers), ids(level.deferring_brokers))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_the_highest_level_and_keeps_it() {
    let node = Node::start().await;
    assert_eq!(level(&node), (LEVEL_MAX, vec![], vec![]));
    let node = Node::start_on(&node.stop().await, &[DEFERRED]).await.unwrap();
    assert_eq!(level(&node), (LEVEL_MAX, vec![], vec![]));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_broker_can_defer_the_level() {
    let one = Node::start_with(&[DEFERRED]).await;
    let two = one.join("2").await;
    assert_eq!(level(&two), (1, vec![], vec![ONE]));
    two.stop().await;
    // Broker 2 is away, and has published its level before.
    let one = Node::start_on(&one.stop().await, &[]).await.unwrap();
    assert_eq!(level(&one), (LEVEL_MAX, vec![], vec![]));
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_broker_holds_the_level_back_until_it_is_removed() {
    let node = Node::start_with(&[DEFERRED]).await;
    // It accepts connections, and answers nothing.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    OldBroker::register(&node, silent.local_addr().unwrap().to_string()).await;
    let node = Node::start_on(&node.stop().await, &[]).await.unwrap();
    node.until(|image| !image.is_alive(TWO)).await;
    assert_eq!(level(&node), (1, vec![TWO], vec![]));
    node.running.remove_broker(TWO, false).await.unwrap();
    node.until(|image| image.level() == LEVEL_MAX).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_broker_is_refused_once_the_level_is_raised() {
    let (node, stop) = (Node::start_with(&[DEFERRED]).await, CancellationToken::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let served = listen(listener, Arc::new(TcpAcceptor), OldBroker::of(&node), stop.clone());
    let checked = async {
        node.running.metadata().check_level_of(TWO, &address).await.unwrap();
        let node = Node::start_on(&node.stop().await, &[]).await.unwrap();
        let refusal = node.running.metadata().check_level_of(TWO, &address).await.unwrap_err();
        let expected =
            "the cluster has level 5, and the release of broker 2 supports only level 1: upgrade broker 2";
        assert_eq!(refusal.to_string(), expected);
        node.stop().await;
        stop.cancel();
    };
    tokio::join!(served, checked);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_stops_at_a_level_that_it_does_not_know() {
    let node = Node::start().await;
    let later = format!("{{\"level\": {}}}", LEVEL_MAX + 1).into_bytes();
    node.running.metadata().put_document("level", "cluster", later, None).await.unwrap();
    let why = in_time(node.running.failed()).await;
    assert!(why.ends_with("upgrade this broker"), "{why}");
    let again = Node::start_on(&node.stop().await, &[]).await;
    assert!(matches!(again, Err(StartError::Level(_))));
}
