//! Tests the requests of consumer groups (KIP-848): their gate, patterns, permissions, and offsets.

use millstream_wire::ApiKey;
use millstream_wire::api_versions_request::ApiVersionsRequest;
use millstream_wire::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millstream_wire::consumer_group_describe_response::DescribedGroup;
use millstream_wire::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use millstream_wire::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use millstream_wire::create_acls_request::{AclCreation, CreateAclsRequest};
use millstream_wire::list_groups_request::ListGroupsRequest;
use millstream_wire::offset_commit_request::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use millstream_wire::offset_fetch_request::{OffsetFetchRequest, OffsetFetchRequestGroup};

use super::*;
use crate::group::OFFSETS_TOPIC;
use crate::ids::{TopicId, TopicName};

const AUTHORIZER: [(&str, &str); 2] = [
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
    ("allow.everyone.if.no.acl.found", "true"),
];
const TOPIC: i8 = 2;
const GROUP: i8 = 3;

type Heartbeat = ConsumerGroupHeartbeatRequest<'static>;

async fn start(settings: &[(&str, &str)], topics: &[&str]) -> Node {
    let settings = [settings, &[("group.consumer.session.timeout.ms", "60000")]].concat();
    let node = Node::start_with(&settings).await;
    let created = node.running.broker.auto_create_topics(&[TopicName::new(OFFSETS_TOPIC).unwrap()]).await;
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    for topic in topics {
        node.create_topic(topic, 1, &[]).await;
    }
    node
}

/// Lets only alice use a topic or a group.
async fn reserve(node: &Node, resource_type: i8, name: &'static str) {
    let creation = AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 2,
        permission_type: 3,
    };
    let created = node.call(&CreateAclsRequest { creations: vec![creation] }, 3).await;
    assert_eq!(created.results[0].error_code, ErrorCode::NONE);
}

fn join(member_id: &'static str, topics: &[&'static str], pattern: &'static str) -> Heartbeat {
    Heartbeat {
        group_id: "g".into(),
        member_id: member_id.into(),
        rebalance_timeout_ms: 600_000,
        subscribed_topic_names: Some(topics.iter().map(|name| (*name).into()).collect()),
        subscribed_topic_regex: Some(pattern.into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

/// Sends a heartbeat, and retries while groups load or a pattern is matched.
async fn send(node: &Node, user: &Peer, request: &Heartbeat) -> ConsumerGroupHeartbeatResponse<'static> {
    loop {
        let answer = node.call_as(user, request, 1).await;
        if !answer.error_code.is_retriable() {
            return answer;
        }
        tokio::task::yield_now().await;
    }
}

/// Sends heartbeats until the member has partitions of exactly these topics. `request` becomes its next heartbeat.
async fn until_assigned(node: &Node, user: &Peer, request: &mut Heartbeat, expected: &[&str]) {
    let heartbeats = async {
        loop {
            let answer = send(node, user, request).await;
            assert_eq!(answer.error_code, ErrorCode::NONE, "{answer:?}");
            if let Some(assignment) = answer.assignment {
                let topics = assignment.topic_partitions.into_iter();
                let owned =
                    topics.map(|of| TopicPartitions { topic_id: of.topic_id, partitions: of.partitions });
                request.topic_partitions = Some(owned.collect());
            }
            request.member_epoch = answer.member_epoch;
            (request.subscribed_topic_names, request.subscribed_topic_regex) = (None, None);
            let image = node.running.metadata().image();
            let ids = request.topic_partitions.iter().flatten().map(|of| TopicId(of.topic_id));
            let mut names: Vec<_> = ids.map(|id| image.listed_by_id(id).unwrap().name().as_str()).collect();
            names.sort_unstable();
            if names == expected {
                return;
            }
        }
    };
    // This deadline is the assertion: no member may wait for the end of another one's session.
    let ended = tokio::time::timeout(Duration::from_secs(60), heartbeats).await;
    assert!(ended.is_ok(), "{request:?} never got {expected:?}");
}

async fn describe(node: &Node, user: &Peer) -> DescribedGroup<'static> {
    let request = ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    node.call_as(user, &request, 1).await.groups.remove(0)
}

/// Returns the number of listed APIs of the protocol, the level of `group.version`, and the epoch of the features.
async fn offer(node: &Node) -> (usize, Option<i16>, i64) {
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..Default::default()
    };
    let answer = node.call(&request, 4).await;
    let keys = [ApiKey::ConsumerGroupHeartbeat as i16, ApiKey::ConsumerGroupDescribe as i16];
    let feature = answer.finalized_features.iter().find(|feature| feature.name == "group.version");
    (
        answer.api_keys.iter().filter(|api| keys.contains(&api.api_key)).count(),
        feature.map(|feature| feature.max_version_level),
        answer.finalized_features_epoch,
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_protocol_is_offered_from_cluster_level_3_on() {
    let node = Node::start_with(&[("cluster.level.max", "2")]).await;
    let (apis, level, epoch) = offer(&node).await;
    assert_eq!((apis, level), (0, None));
    let refused = node.call(&join("m", &["t"], ""), 1).await;
    assert_eq!(refused.error_code, ErrorCode::UNSUPPORTED_VERSION);
    assert!(refused.error_message.unwrap().ends_with("restart broker 1 without cluster.level.max"));
    assert_eq!(describe(&node, &node.user("bob")).await.error_code, ErrorCode::UNSUPPORTED_VERSION);

    let node = Node::start_on(&node.stop().await, &[]).await.unwrap();
    node.until(|image| image.level() >= 3).await;
    let (apis, level, next_epoch) = offer(&node).await;
    assert_eq!((apis, level, next_epoch > epoch), (2, Some(1), true));

    let classic = [("group.coordinator.rebalance.protocols", "classic")];
    let node = Node::start_on(&node.stop().await, &classic).await.unwrap();
    assert_eq!(offer(&node).await.0, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pattern_follows_the_topics_and_the_permissions_of_its_member() {
    let node = start(&AUTHORIZER, &["eu-1", "eu-secret", "old-eu-1"]).await;
    let (alice, bob) = (node.user("alice"), node.user("bob"));
    reserve(&node, TOPIC, "eu-secret").await;
    let mut of_bob = join("bob", &[], "eu-.*");
    until_assigned(&node, &bob, &mut of_bob, &["eu-1"]).await;
    node.create_topic("eu-2", 1, &[]).await;
    until_assigned(&node, &bob, &mut of_bob, &["eu-1", "eu-2"]).await;
    reserve(&node, TOPIC, "eu-1").await;
    until_assigned(&node, &bob, &mut of_bob, &["eu-2"]).await;
    // This heartbeat confirms that bob has given up the other topic.
    assert_eq!(send(&node, &bob, &of_bob).await.error_code, ErrorCode::NONE);
    until_assigned(&node, &alice, &mut join("alice", &[], "eu-.*"), &["eu-1", "eu-secret"]).await;

    assert_eq!(describe(&node, &alice).await.members.len(), 2);
    let hidden = describe(&node, &bob).await;
    assert_eq!(hidden.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    assert!(!format!("{hidden:?}").contains("eu-"), "{hidden:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wrong_and_forbidden_heartbeats_are_refused() {
    let node = start(&AUTHORIZER, &["t"]).await;
    let (alice, bob) = (node.user("alice"), node.user("bob"));
    reserve(&node, TOPIC, "absent").await;
    reserve(&node, GROUP, "private").await;
    let valid = || join("m", &["t"], "");
    for (request, expected) in [
        (Heartbeat { group_id: "private".into(), ..valid() }, ErrorCode::GROUP_AUTHORIZATION_FAILED),
        (join("m", &["t", "absent"], ""), ErrorCode::TOPIC_AUTHORIZATION_FAILED),
        (join("", &["t"], ""), ErrorCode::INVALID_REQUEST),
        (Heartbeat { group_id: "".into(), ..valid() }, ErrorCode::INVALID_REQUEST),
        (Heartbeat { member_epoch: -3, ..valid() }, ErrorCode::INVALID_REQUEST),
        (Heartbeat { rebalance_timeout_ms: -1, ..valid() }, ErrorCode::INVALID_REQUEST),
        (Heartbeat { server_assignor: Some("sticky".into()), ..valid() }, ErrorCode::UNSUPPORTED_ASSIGNOR),
        (Heartbeat { member_epoch: 5, ..valid() }, ErrorCode::UNKNOWN_MEMBER_ID),
        (join("m", &[], "t["), ErrorCode::INVALID_REGULAR_EXPRESSION),
        (join("m", &[], "(.{1000}){1000}"), ErrorCode::INVALID_REGULAR_EXPRESSION),
    ] {
        let answer = send(&node, &bob, &request).await;
        assert_eq!((answer.error_code, answer.error_message.is_some()), (expected, true), "{request:?}");
    }
    assert_eq!(describe(&node, &bob).await.error_code, ErrorCode::GROUP_ID_NOT_FOUND);
    until_assigned(&node, &alice, &mut join("m", &["t", "absent"], ""), &["t"]).await;
    assert_eq!(describe(&node, &bob).await.members[0].subscribed_topic_names, ["t"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_commits_with_its_epoch_and_its_group_is_listed_and_measured() {
    let node = start(&[], &["t"]).await;
    assert_eq!(node.produce("t", batch(&["a", "b", "c"])).await.error_code, ErrorCode::NONE);
    let mut member = join("m", &["t"], "");
    until_assigned(&node, &node.user("bob"), &mut member, &["t"]).await;
    let epoch = member.member_epoch;
    for (member_id, member_epoch, expected) in [
        ("m", epoch, ErrorCode::NONE),
        ("m", epoch + 1, ErrorCode::STALE_MEMBER_EPOCH),
        ("other", epoch, ErrorCode::UNKNOWN_MEMBER_ID),
    ] {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset: 1, ..Default::default() }];
        let commit = OffsetCommitRequest {
            group_id: "g".into(),
            member_id: member_id.into(),
            generation_id_or_member_epoch: member_epoch,
            topics: vec![OffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }],
            ..Default::default()
        };
        assert_eq!(node.call(&commit, 9).await.topics[0].partitions[0].error_code, expected);
        let member_id = Some(member_id.into());
        let group = OffsetFetchRequestGroup { group_id: "g".into(), member_id, member_epoch, topics: None };
        let fetched = node.call(&OffsetFetchRequest { groups: vec![group], ..Default::default() }, 9).await;
        assert_eq!(fetched.groups[0].error_code, expected);
    }
    for (kind, expected) in [("Consumer", 1), ("classic", 0)] {
        let request = ListGroupsRequest { types_filter: vec![kind.into()], ..Default::default() };
        let mut listed = node.call(&request, 5).await;
        while listed.error_code.is_retriable() {
            listed = node.call(&request, 5).await;
        }
        assert_eq!(listed.groups.len(), expected, "{listed:?}");
    }
    node.running.refresh_gauges().await;
    assert_eq!(node.metric("group_lag_records{group=\"g\",topic=\"t\"}"), 2);
    assert_eq!(node.metric("groups{protocol=\"consumer\",state=\"Stable\"}"), 1);
    node.stop().await;
}
