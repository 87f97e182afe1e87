//! Tests the operations of an administrator on two brokers in the process.

use super::*;
use crate::ids::Offset;
use crate::metadata::MoveGoal;

/// Moves share a connection with replicas that are in sync. A move that is throttled to nothing must not block
/// producers with acks=all, and must continue when the throttle is removed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_replicas_that_are_not_in_sync_are_throttled() {
    let first = Node::start().await;
    let second = first.join("2").await;
    first.create_on("moving", &[ONE], &[]).await;
    first.create_on("in-sync", &[ONE, TWO], &[]).await;
    assert_eq!(first.produce("moving", batch(&["a", "b"])).await.error_code, ErrorCode::NONE);

    let partitions = vec![("moving".to_owned(), None)];
    let plan = first.running.plan_moves(&MoveGoal::Onto { partitions, brokers: vec![TWO] }).unwrap();
    first.running.throttle_moves(&plan.moves, 0).await.unwrap();
    let moves = plan
        .moves
        .iter()
        .map(|planned| ((planned.topic.as_str().to_owned(), planned.partition.0), Some(planned.to.clone())));
    let begun = first.running.move_partitions(moves.collect()).await;
    assert!(begun.iter().all(Result::is_ok), "{begun:?}");
    for _ in 0..50 {
        assert_eq!(first.produce("in-sync", batch(&["c"])).await.error_code, ErrorCode::NONE);
    }
    let moving = |image: &MetadataImage| image.reassignments().count();
    assert_eq!(moving(&first.running.metadata().image()), 1);
    let copy = || {
        let topic = second.running.broker.topics.by_name("moving").unwrap();
        topic.replica(0).unwrap().log.log_end_offset()
    };
    assert_eq!(copy(), Offset(0));
    let health = first.running.cluster_health().await;
    assert_eq!((health.moving.count, health.throttle, health.under_replicated.count), (1, Some(0), 0));

    first.running.lift_throttle().await.unwrap();
    second.until(|image| moving(image) == 0).await;
    let image = second.running.metadata().image();
    let partition = partition(&image, "moving");
    assert_eq!((partition.leader, &partition.replicas[..]), (Some(TWO), &[TWO][..]));
    assert_eq!(copy(), Offset(2));
    assert!(image.topic("moving").unwrap().configs.is_empty(), "nothing is left of the throttle");
    second.stop().await;
    first.stop().await;
}

/// Regression: older versions of the responses have no field for the leader's address. Their clients got a closed
/// connection instead of an error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_of_each_version_get_an_error_if_another_broker_leads() {
    let first = Node::start().await;
    let second = first.join("2").await;
    first.create_on("theirs", &[TWO], &[]).await;
    // Later versions identify topics by their ids.
    for version in 4..=FETCH {
        let answer = first.call(&fetch_request("theirs", 0, 0), version).await;
        assert_eq!(answer.responses[0].partitions[0].error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    for version in 3..=PRODUCE {
        let answer = first.call(&produce_request("theirs", 0, ACKS_ALL, batch(&["a"])), version).await;
        let refused = &answer.responses[0].partition_responses[0];
        assert_eq!(refused.error_code, ErrorCode::NOT_LEADER_OR_FOLLOWER);
        let named: Vec<i32> = answer.node_endpoints.iter().map(|endpoint| endpoint.node_id).collect();
        assert_eq!(named, if version < 10 { vec![] } else { vec![2] }, "version {version}");
    }
    second.stop().await;
    first.stop().await;
}
