//! Tests that no transaction begins while a broker of the cluster can't serve it.

use millstream_wire::init_producer_id_request::InitProducerIdRequest;
use tokio_util::sync::CancellationToken;

use super::queries::OldBroker;
use super::transactions::Writer;
use super::*;
use crate::peer::{TcpAcceptor, listen};
use crate::transaction::TransactionVersion::V2;

/// Broker 2 sends no heartbeats.
const FLAGS: [(&str, &str); 1] = [("broker.session.timeout.ms", "600000")];

async fn init(node: &Node) -> ErrorCode {
    let request = InitProducerIdRequest {
        transactional_id: Some("writer".into()),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    node.call(&request, 4).await.error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_of_an_older_release_keeps_transactions_from_beginning() {
    let (node, stop) = (Node::start_with(&FLAGS).await, CancellationToken::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let served = listen(listener, Arc::new(TcpAcceptor), OldBroker::of(&node), stop.clone());
    let refused = async {
        OldBroker::register(&node, address).await;
        for _ in 0..2 {
            assert_eq!(init(&node).await, ErrorCode::COORDINATOR_NOT_AVAILABLE);
        }
        stop.cancel();
    };
    tokio::join!(served, refused);
}

/// Nobody knows the release of a broker that is away. But a cluster that has transactions was upgraded before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_is_away_keeps_only_the_first_transaction_from_beginning() {
    // It accepts connections, and answers nothing.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let new = Node::start_with(&FLAGS).await;
    OldBroker::register(&new, address.clone()).await;
    assert_eq!(init(&new).await, ErrorCode::COORDINATOR_NOT_AVAILABLE);

    let used = Node::start_with(&FLAGS).await;
    Writer::start(&[&used], V2).await;
    let used = Node::start_on(&used.stop().await, &FLAGS).await.unwrap();
    OldBroker::register(&used, address).await;
    in_time(Writer::start(&[&used], V2)).await;
}
