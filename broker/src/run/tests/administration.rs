//! Tests requests of administrators that Kafka refuses, or reads in a certain way.

use millstream_wire::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource, AlterableConfig};
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_topics_request::CreatableReplicaAssignment;
use millstream_wire::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::incremental_alter_configs_request as incremental;

use super::*;

/// `ConfigResource.Type` of Kafka.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;

#[tokio::test]
async fn an_empty_list_of_keys_requests_all() {
    let node = Node::with_topic("orders", &[]).await;
    for (resource_type, name) in [(TOPIC, "orders"), (BROKER, "1")] {
        let described = async |keys: Option<&[&'static str]>| {
            let configuration_keys = keys.map(|keys| keys.iter().map(|key| (*key).into()).collect());
            let resource =
                DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys };
            let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
            node.call(&request, 4).await.results.remove(0).configs.len()
        };
        assert!(described(None).await > 20);
        assert_eq!(described(Some(&[])).await, described(None).await);
        assert_eq!(described(Some(&["min.insync.replicas", "nothing"])).await, 1);
    }
    node.stop().await;
}

#[tokio::test]
async fn loggers_and_metrics_of_clients_have_no_keys() {
    let node = Node::start().await;
    let described = async |resource_type, name: &'static str| {
        let resource =
            DescribeConfigsResource { resource_type, resource_name: name.into(), configuration_keys: None };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        let result = node.call(&request, 4).await.results.remove(0);
        assert!(result.configs.is_empty());
        result.error_code
    };
    let (broker_logger, client_metrics, group, unknown) = (8, 16, 32, 99);
    assert_eq!(described(group, "").await, ErrorCode::INVALID_REQUEST);
    assert_eq!(described(client_metrics, "all").await, ErrorCode::NONE);
    assert_eq!(described(broker_logger, "1").await, ErrorCode::NONE);
    assert_eq!(described(broker_logger, "9").await, ErrorCode::INVALID_REQUEST);
    assert_eq!(described(unknown, "readers").await, ErrorCode::INVALID_REQUEST);
    node.stop().await;
}

#[tokio::test]
async fn a_topic_to_delete_is_named_once_and_by_name_or_id() {
    let node = Node::start().await;
    for name in ["a", "b", "c"] {
        node.create_topic(name, 1, &[]).await;
    }
    let id = |name: &str| node.running.metadata().image().topic(name).unwrap().id.0;
    let named = |name: &'static str| DeleteTopicState { name: Some(name.into()), ..Default::default() };
    let by_id = |topic_id| DeleteTopicState { name: None, topic_id };
    let topics = vec![
        DeleteTopicState { topic_id: id("a"), ..named("a") },
        DeleteTopicState::default(),
        named("b"),
        by_id(id("b")),
        named("none"),
        named("none"),
        by_id(id("c")),
    ];
    let request = DeleteTopicsRequest { topics, ..Default::default() };
    let answers = node.call(&request, 6).await.responses;
    let answers: Vec<_> = answers.iter().map(|topic| (topic.name.as_deref(), topic.error_code)).collect();
    let refused = ErrorCode::INVALID_REQUEST;
    let expected = [
        (Some("a"), refused),
        (None, refused),
        (Some("b"), refused),
        (Some("none"), refused),
        (Some("c"), ErrorCode::NONE),
    ];
    assert_eq!(answers, expected);
    let image = node.running.metadata().image();
    assert!(image.topic("a").is_some() && image.topic("b").is_some() && image.topic("c").is_none());
    node.stop().await;
}

#[tokio::test]
async fn an_assignment_excludes_the_numbers_of_partitions_and_replicas() {
    let node = Node::start().await;
    let create = async |num_partitions: i32, replication_factor: i16| {
        let assignment = CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![1] };
        let topic = CreatableTopic {
            name: "assigned".into(),
            num_partitions,
            replication_factor,
            assignments: vec![assignment],
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
        node.call(&request, 7).await.topics[0].error_code
    };
    assert_eq!(create(1, -1).await, ErrorCode::INVALID_REQUEST);
    assert_eq!(create(-1, 1).await, ErrorCode::INVALID_REQUEST);
    assert_eq!(create(-1, -1).await, ErrorCode::NONE);
    node.stop().await;
}

#[tokio::test]
async fn a_topic_that_is_named_twice_gets_no_partitions() {
    let node = Node::with_topic("orders", &[]).await;
    let topic = |count| CreatePartitionsTopic { name: "orders".into(), count, ..Default::default() };
    let request = CreatePartitionsRequest { topics: vec![topic(2), topic(3)], ..Default::default() };
    let codes: Vec<_> = node.call(&request, 3).await.results.iter().map(|topic| topic.error_code).collect();
    assert_eq!(codes, [ErrorCode::INVALID_REQUEST]);
    assert_eq!(node.running.metadata().image().topic("orders").unwrap().partition_count(), 1);
    node.stop().await;
}

#[tokio::test]
async fn a_configuration_that_is_named_twice_or_has_no_value_is_refused() {
    let node = Node::with_topic("orders", &[("retention.ms", "7000")]).await;
    let config = |name: &'static str, value: Option<&'static str>| AlterableConfig {
        name: name.into(),
        value: value.map(Into::into),
    };
    let resource = |configs: &[AlterableConfig<'static>]| AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "orders".into(),
        configs: configs.to_vec(),
    };
    let alter = async |resources: Vec<AlterConfigsResource<'static>>| {
        let answer = node.call(&AlterConfigsRequest { resources, ..Default::default() }, 2).await;
        answer.responses.iter().map(|resource| resource.error_code).collect::<Vec<_>>()
    };
    let refused = ErrorCode::INVALID_REQUEST;
    let shorter = config("retention.ms", Some("5000"));
    assert_eq!(alter(vec![resource(&[config("retention.ms", None)])]).await, [refused]);
    assert_eq!(alter(vec![resource(&[shorter.clone(), shorter.clone()])]).await, [refused]);
    assert_eq!(alter(vec![resource(std::slice::from_ref(&shorter)), resource(&[])]).await, [refused; 2]);

    let resource = || incremental::AlterConfigsResource {
        resource_type: TOPIC,
        resource_name: "orders".into(),
        configs: vec![incremental::AlterableConfig {
            name: "retention.ms".into(),
            config_operation: 0,
            value: Some("5000".into()),
        }],
    };
    let request = incremental::IncrementalAlterConfigsRequest {
        resources: vec![resource(), resource()],
        ..Default::default()
    };
    let codes: Vec<_> = node.call(&request, 1).await.responses.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [refused; 2]);
    let retention = || {
        let image = node.running.metadata().image();
        image.topic("orders").unwrap().configs.get("retention.ms").cloned()
    };
    assert_eq!(retention().as_deref(), Some("7000"));
    node.stop().await;
}
