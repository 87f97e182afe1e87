//! Tests groups whose partition of `__consumer_offsets` gets another leader, or other limits.

use super::*;
use crate::group::{
    CommitOffsets, FetchOffsets, GenerationId, GroupError, GroupId, MemberId, OFFSETS_TOPIC, OffsetToCommit,
};
use crate::ids::{Offset, TopicName};

/// Regression: the broker was elected while its replica was being truncated. After that it led the partition, but did
/// not coordinate its groups.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_are_loaded_after_a_truncation_has_delayed_the_leader() {
    let node = Node::start().await;
    let broker = &node.running.broker;
    let created = broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    let topic = broker.topics.by_name(OFFSETS_TOPIC).unwrap();
    let partition = Arc::clone(topic.partition(0).unwrap());
    let mut image = topic.image().partitions[0].as_ref().clone();
    let mut elect = |leader| {
        (image.leader, image.leader_epoch.0) = (Some(leader), image.leader_epoch.0 + 1);
        partition.update(partition.config(), &image);
        image.leader_epoch
    };
    let epoch = elect(BrokerId(99));
    let cut = partition.restart(epoch, Offset(0), Offset(0)).unwrap();
    elect(broker.config.id());
    broker.lead_coordinators();
    let fetch = || {
        let group_id = GroupId::new("g");
        broker.groups.fetch_offsets(FetchOffsets {
            group_id,
            member: None,
            topics: None,
            require_stable: false,
        })
    };
    assert_eq!(fetch().await, Err(GroupError::NotCoordinator));
    let cuts = broker.fetchers.truncations.clone();
    crate::blocking::blocking(move || cuts.finish(cut)).await;
    let served = async {
        while fetch().await == Err(GroupError::NotCoordinator) {
            tokio::task::yield_now().await;
        }
    };
    in_time(served).await;
    node.stop().await;
}

/// Regression: all commits that shared an append failed together.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_size_limit_for_clients_batches_does_not_apply_to_commits() {
    let node = Node::start_with(&[("message.max.bytes", "1000")]).await;
    let broker = &node.running.broker;
    let created = broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    let offset = OffsetToCommit {
        topic: TopicName::new("t").unwrap(),
        topic_id: None,
        partition: PartitionIndex(0),
        offset: Offset(5),
        leader_epoch: None,
        metadata: "m".repeat(2_000).into(),
    };
    let commit = || {
        broker.groups.commit_offsets(CommitOffsets {
            group_id: GroupId::new("g"),
            generation_id: GenerationId::NONE,
            member_id: MemberId::unknown(),
            group_instance_id: None,
            retention_time_ms: None,
            knows_group_id_not_found: true,
            offsets: vec![offset.clone()],
        })
    };
    let mut committed = commit().await;
    while committed == Err(GroupError::CoordinatorLoadInProgress) {
        tokio::task::yield_now().await;
        committed = commit().await;
    }
    assert_eq!(committed, Ok(vec![Ok(())]));
    node.stop().await;
}

/// A cluster begins with one broker. Without further replicas, the offsets of its groups would be lost with that
/// broker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn groups_get_replicas_on_a_broker_that_joins() {
    let first = Node::start().await;
    let created = first.running.broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    first.create_topic("mine", 1, &[]).await;
    assert_eq!(partition(&first.running.metadata().image(), OFFSETS_TOPIC).replicas[..], [ONE]);
    let second = first.join("2").await;
    second.until(|image| partition(image, OFFSETS_TOPIC).isr.len() == 2).await;
    assert_eq!(partition(&second.running.metadata().image(), "mine").replicas[..], [ONE]);
    second.stop().await;
    first.stop().await;
}

/// Regression: only a coordinator that saw the deletion wrote the tombstones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offsets_of_a_topic_that_was_deleted_without_a_coordinator_are_deleted() {
    let node = Node::start().await;
    let broker = &node.running.broker;
    let names = [OFFSETS_TOPIC, "kept", "gone"].map(|name| TopicName::new(name).unwrap());
    node.create_topic("kept", 1, &[]).await;
    node.create_topic("gone", 1, &[]).await;
    broker.auto_create_topics(&names[..1]).await;
    let image = broker.metadata.image();
    let id_of = |name: &str| image.topic(name).unwrap().id;
    let offset = |topic: &TopicName| OffsetToCommit {
        topic: topic.clone(),
        topic_id: Some(id_of(topic.as_str())),
        partition: PartitionIndex(0),
        offset: Offset(5),
        leader_epoch: None,
        metadata: "".into(),
    };
    let commit = || CommitOffsets {
        group_id: GroupId::new("g"),
        generation_id: GenerationId::NONE,
        member_id: MemberId::unknown(),
        group_instance_id: None,
        retention_time_ms: None,
        knows_group_id_not_found: true,
        offsets: names[1..].iter().map(offset).collect(),
    };
    let scenario = async {
        while broker.groups.commit_offsets(commit()).await != Ok(vec![Ok(()), Ok(())]) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        broker.stopping.cancel();
        broker.groups.shutdown().await;
        broker
            .metadata
            .propose(crate::metadata::Command::DeleteTopic { topic_id: id_of("gone") })
            .await
            .unwrap();
    };
    in_time(scenario).await;

    let node = Node::start_on(&node.stop().await, &[]).await.unwrap();
    let expected = Some([(names[1].clone(), id_of("kept"))].into());
    let swept = async {
        while node.running.broker.groups.topics_with_offsets().await != expected {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    in_time(swept).await;
    node.stop().await;
}
