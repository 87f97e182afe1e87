//! Tests consumers that read from the replica in their rack (KIP-392).

use futures_util::future::join;
use millstream_wire::fetch_response::AbortedTransaction;

use super::transactions::Writer;
use super::*;
use crate::transaction::TransactionVersion::V2;

/// Long enough for all that a test waits for.
const WAIT_MS: i32 = 60_000;
const READ_COMMITTED: i8 = 1;
const SELECTOR: (&str, &str) =
    ("replica.selector.class", "org.apache.kafka.common.replica.RackAwareReplicaSelector");

/// Starts broker 1 in rack `a`, and broker 2 in rack `b`. Broker 1 leads the topic `orders`, and broker 2 follows.
async fn start() -> [Node; 2] {
    let first = Node::start_with(&[SELECTOR, ("broker.rack", "a")]).await;
    let image = first.running.metadata().image();
    let address = image.member(ONE).unwrap().address.as_str();
    let more = [SELECTOR, ("broker.rack", "b"), ("node.id", "2"), ("cluster.join", address)];
    let second = Node::start_with(&more).await;
    first.create_on("orders", &[ONE, TWO], &[]).await;
    let request = FetchRequest { max_wait_ms: 0, ..request_from("b", 0) };
    let follows = async {
        while ask(&first, &request, FETCH).await.preferred_read_replica != TWO.0 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time(follows).await;
    [first, second]
}

fn request_from(rack: &'static str, offset: i64) -> FetchRequest<'static> {
    FetchRequest { rack_id: rack.into(), ..fetch_request("orders", offset, WAIT_MS) }
}

async fn ask(node: &Node, request: &FetchRequest<'static>, version: i16) -> PartitionData<'static> {
    node.call_as(&node.user("reader"), request, version).await.responses.remove(0).partitions.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leader_sends_consumers_to_the_follower_in_their_rack() {
    let [first, second] = start().await;
    assert_eq!(first.produce("orders", batch(&["x"])).await.error_code, ErrorCode::NONE);
    for rack in ["", "a", "c"] {
        let served = ask(&first, &request_from(rack, 0), FETCH).await;
        assert_eq!((served.preferred_read_replica, records_of(&served)), (-1, vec![at(0, "x")]), "{rack:?}");
    }
    for offset in [0, 1] {
        let redirected = ask(&first, &request_from("b", offset), FETCH).await;
        assert_eq!((redirected.error_code, redirected.preferred_read_replica), (ErrorCode::NONE, 2));
        assert!(redirected.records.is_none_or(|records| records.is_empty()));
    }
    let refused = ask(&first, &request_from("b", 2), FETCH).await;
    assert_eq!((refused.error_code, refused.preferred_read_replica), (ErrorCode::OFFSET_OUT_OF_RANGE, -1));

    let reader = first.user("reader");
    let begin = FetchRequest { session_epoch: 0, ..request_from("b", 0) };
    let session_id = first.call_as(&reader, &begin, FETCH).await.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, topics: Vec::new(), ..begin };
    let answer = first.call_as(&reader, &next, FETCH).await;
    assert_eq!(answer.responses[0].partitions[0].preferred_read_replica, 2, "a session repeats it");
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_serves_consumers() {
    let [first, second] = start().await;
    assert_eq!(first.produce("orders", batch(&["x"])).await.error_code, ErrorCode::NONE);
    assert_eq!(records_of(&ask(&second, &request_from("b", 0), FETCH).await), [at(0, "x")]);
    let next = request_from("b", 1);
    let (found, produced) = join(ask(&second, &next, FETCH), first.produce("orders", batch(&["y"]))).await;
    assert_eq!((produced.error_code, records_of(&found)), (ErrorCode::NONE, vec![at(1, "y")]));
    assert_eq!(second.metric("topic_out_records_total{topic=\"orders\"}"), 2);

    let mut unknown_epoch = request_from("b", 0);
    unknown_epoch.topics[0].partitions[0].current_leader_epoch = 7;
    let of_replica = FetchRequest { replica_id: 1, ..request_from("b", 0) };
    for (request, version, expected) in [
        (request_from("b", 99), FETCH, ErrorCode::OFFSET_OUT_OF_RANGE),
        (unknown_epoch, FETCH, ErrorCode::UNKNOWN_LEADER_EPOCH),
        (of_replica, FETCH, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (request_from("b", 0), 10, ErrorCode::NOT_LEADER_OR_FOLLOWER),
        (request_from("", 0), FETCH, ErrorCode::NOT_LEADER_OR_FOLLOWER),
    ] {
        assert_eq!(ask(&second, &request, version).await.error_code, expected);
    }
    let of_pipeline = second.fetch("orders", 0).await;
    assert_eq!(of_pipeline.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_names_aborted_transactions() {
    let [first, second] = start().await;
    let mut writer = Writer::start(&[&first, &second], V2).await;
    let written = writer.write(&first, "orders", &["x"]).await;
    assert_eq!((written.error_code, written.base_offset), (ErrorCode::NONE, 0));
    assert_eq!(writer.end(false).await, ErrorCode::NONE);
    let request = FetchRequest { isolation_level: READ_COMMITTED, ..request_from("b", 0) };
    let found = ask(&second, &request, FETCH).await;
    assert_eq!((found.error_code, found.last_stable_offset), (ErrorCode::NONE, 2));
    let aborted = found.aborted_transactions.expect("the list is empty if there are none");
    assert!(matches!(aborted[..], [AbortedTransaction { first_offset: 0, .. }]), "{aborted:?}");
    second.stop().await;
    first.stop().await;
}
