//! Tests the metrics of topics and groups.

use super::*;
use crate::group::{
    CommitOffsets, GenerationId, GroupError, GroupId, MemberId, OFFSETS_TOPIC, OffsetToCommit,
};
use crate::ids::{Offset, TopicName};

async fn commit(node: &Node, group: &str, topic: &str, offset: i64) {
    let commit = || {
        node.running.broker.groups.commit_offsets(CommitOffsets {
            group_id: GroupId::new(group),
            generation_id: GenerationId::NONE,
            member_id: MemberId::unknown(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_group_id_not_found: true,
            offsets: vec![OffsetToCommit {
                topic: TopicName::new(topic).unwrap(),
                topic_id: None,
                partition: PartitionIndex(0),
                offset: Offset(offset),
                leader_epoch: None,
                metadata: "".into(),
            }],
        })
    };
    let mut committed = commit().await;
    while committed == Err(GroupError::CoordinatorLoadInProgress) {
        tokio::task::yield_now().await;
        committed = commit().await;
    }
    assert_eq!(committed, Ok(vec![Ok(())]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_and_traffic_are_shown_by_topic() {
    let node = Node::with_topic("orders", &[]).await;
    let broker = &node.running.broker;
    let created = broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    assert_eq!(node.produce("orders", batch(&["a", "b", "c"])).await.error_code, ErrorCode::NONE);
    assert_eq!(node.records("orders").await.len(), 3);
    node.delete_records("orders", 1).await;
    commit(&node, "billing", "orders", 1).await;
    commit(&node, "late", "orders", 0).await;
    node.running.set_gauges().await;
    assert_eq!(node.metric("group_lag_records{group=\"billing\",topic=\"orders\"}"), 2);
    assert_eq!(
        node.metric("group_lag_records{group=\"late\",topic=\"orders\"}"),
        2,
        "deleted records don't count"
    );
    assert_eq!(node.metric("topic_in_records_total{topic=\"orders\"}"), 3);
    assert_eq!(node.metric("topic_out_records_total{topic=\"orders\"}"), 3);
    assert_eq!(node.metric("cluster_partitions_without_leader"), 0);
    assert_eq!(node.metric("group_lag_unknown_partitions"), 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_records_do_not_count_as_lag() {
    let node = Node::with_topic("orders", &[]).await;
    let broker = &node.running.broker;
    let created = broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    assert_eq!(node.produce("orders", batch(&["a", "b", "c"])).await.error_code, ErrorCode::NONE);
    commit(&node, "billing", "orders", 0).await;
    {
        let orders = broker.readable("orders").unwrap().topic;
        let log = &orders.replica(0).unwrap().log;
        log.advance_log_start_offset(Offset(2)).unwrap();
        log.flush().unwrap();
    }
    node.running.set_gauges().await;
    assert_eq!(node.metric("group_lag_records{group=\"billing\",topic=\"orders\"}"), 1);
    node.stop().await;
}
