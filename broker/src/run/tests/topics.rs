//! Tests topics that clients create or request.

use std::time::Duration;

use futures_util::FutureExt as _;
use millstream_wire::create_topics_response::CreateTopicsResponse;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::*;
use crate::run::maintenance::follow_metadata;

/// `ConfigResource.Type` of Kafka.
const BROKER: i8 = 4;

impl Node {
    async fn create_all(&self, names: &[&'static str], timeout_ms: i32) -> Vec<ErrorCode> {
        let topic = |name: &&'static str| CreatableTopic {
            name: (*name).into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let topics = names.iter().map(topic).collect();
        let request = CreateTopicsRequest { topics, timeout_ms, ..Default::default() };
        let CreateTopicsResponse { topics, .. } = self.call(&request, 7).await;
        assert!(topics.iter().map(|topic| &*topic.name).eq(names.iter().copied()), "{topics:?}");
        topics.iter().map(|topic| topic.error_code).collect()
    }

    /// Requests the metadata of topics, which creates those that don't exist.
    async fn auto_create(&self, names: &[&'static str]) -> Vec<ErrorCode> {
        let topic =
            |name: &&'static str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let topics = Some(names.iter().map(topic).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        self.call(&request, 12).await.topics.iter().map(|topic| topic.error_code).collect()
    }
}

#[tokio::test]
async fn topics_of_one_request_are_checked_against_each_other() {
    let node = Node::start().await;
    let codes = node.create_all(&["a.b", "a_b", "c"], 30_000).await;
    assert_eq!(codes, [ErrorCode::NONE, ErrorCode::INVALID_TOPIC_EXCEPTION, ErrorCode::NONE]);
    let codes = node.auto_create(&["c", "d", "/", "e"]).await;
    assert_eq!(
        codes,
        [ErrorCode::NONE, ErrorCode::NONE, ErrorCode::INVALID_TOPIC_EXCEPTION, ErrorCode::NONE]
    );
    node.stop().await;
}

/// Regression: without a majority, a request to create topics was answered after minutes, and so was a producer's
/// request for the metadata of new topics. Each topic waited for the controller separately, whatever the request's
/// timeout. So all topics are proposed at once, and the wait ends when the client's timeout does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_new_topics_end_soon_without_a_majority() {
    let first = Node::start().await;
    let (second, third) = (first.join("2").await, first.join("3").await);
    second.stop().await;
    third.stop().await;
    let asked = async {
        assert_eq!(first.create_all(&["a", "b", "c"], 100).await, [ErrorCode::REQUEST_TIMED_OUT; 3]);
        assert_eq!(first.auto_create(&["d", "e", "f"]).await, [ErrorCode::LEADER_NOT_AVAILABLE; 3]);
    };
    // This deadline is the assertion.
    tokio::time::timeout(Duration::from_secs(10), asked).await.expect("there are answers soon");
    first.stop().await;
}

/// Tools read -1 as a number of replicas.
#[tokio::test]
async fn a_replication_factor_is_described_with_its_effective_value() {
    let node = Node::start().await;
    let resource = DescribeConfigsResource {
        resource_type: BROKER,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let described = node.call(&request, 4).await.results.remove(0).configs;
    let factors = described.iter().filter(|config| config.name.ends_with(".replication.factor"));
    let factors: Vec<_> = factors.map(|config| config.value.as_deref()).collect();
    assert_eq!(factors, [Some("1"); 2]);
    node.stop().await;
}

/// Regression: scripts that copy the topics of another cluster by name create `__consumer_offsets` with the policy of
/// other topics. Retention would then delete committed offsets.
#[tokio::test]
async fn the_topics_of_coordinators_are_compacted_if_a_client_creates_them() {
    let node = Node::start().await;
    for name in ["__consumer_offsets", "__transaction_state"] {
        node.create_topic(name, 1, &[]).await;
        let image = node.running.metadata().image();
        let policy = image.topic(name).unwrap().configs.get("cleanup.policy").cloned();
        assert_eq!(policy.as_deref(), Some("compact"));
    }
    node.stop().await;
}

/// Regression: a broker missed the metadata that arrived while it started, and a replica stayed out of the ISR.
#[tokio::test]
async fn a_starting_broker_applies_metadata_that_has_arrived_before_it_watches() {
    let node = Node::start().await;
    let broker = &node.running.broker;
    let at_start = broker.metadata.image();
    node.create_topic("late", 1, &[]).await;
    // Nothing is awaited from here on, so the broker's own task can't apply the image.
    broker.topics.reconcile(|| at_start, |_, _| {});
    assert!(broker.topics.by_name("late").is_none());
    assert_eq!(follow_metadata(Arc::clone(broker)).now_or_never(), None);
    assert!(broker.topics.by_name("late").is_some());
    node.stop().await;
}
