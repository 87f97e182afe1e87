//! Answers to a client that may not do what it asks for. It must not learn which topics there are.

use millstream_wire::add_raft_voter_request::AddRaftVoterRequest;
use millstream_wire::alter_client_quotas_request::{self as quotas, AlterClientQuotasRequest};
use millstream_wire::alter_configs_request::{AlterConfigsRequest, AlterConfigsResource};
use millstream_wire::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millstream_wire::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic, AlterReplicaLogDirsRequest,
};
use millstream_wire::create_acls_request::{AclCreation, CreateAclsRequest};
use millstream_wire::create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic};
use millstream_wire::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use millstream_wire::delete_topics_request::{DeleteTopicState, DeleteTopicsRequest};
use millstream_wire::describe_client_quotas_request::DescribeClientQuotasRequest;
use millstream_wire::describe_cluster_request::DescribeClusterRequest;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::describe_log_dirs_request::DescribeLogDirsRequest;
use millstream_wire::describe_quorum_request::DescribeQuorumRequest;
use millstream_wire::describe_topic_partitions_request::{DescribeTopicPartitionsRequest, TopicRequest};
use millstream_wire::elect_leaders_request::{ElectLeadersRequest, TopicPartitions};
use millstream_wire::incremental_alter_configs_request as incremental;
use millstream_wire::list_config_resources_request::ListConfigResourcesRequest;
use millstream_wire::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use millstream_wire::remove_raft_voter_request::RemoveRaftVoterRequest;
use millstream_wire::unregister_broker_request::UnregisterBrokerRequest;
use millstream_wire::{ErrorCode, Request};

use super::{Node, Settings, client};
use crate::wire_client::WireClient;

const EXISTING: &str = "hidden-there";
const ABSENT: &str = "hidden-absent";
const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;
/// Every operation on the cluster, as bits.
const EVERYTHING: i32 = 0b1_1111_1010_0000;

/// Lets only alice use the cluster, and topics whose names begin with "hidden". Others may do everything else.
fn hide(client: &mut WireClient) {
    let creation = |resource_type, name: &'static str, pattern_type| AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: pattern_type,
        principal: "User:alice".into(),
        host: "*".into(),
        operation: 2,
        permission_type: 3,
    };
    let creations = vec![creation(TOPIC_RESOURCE, "hidden", 4), creation(4, "kafka-cluster", 3)];
    let response = client.call(&CreateAclsRequest { creations }, 3);
    assert!(response.results.iter().all(|result| result.error_code == ErrorCode::NONE), "{response:?}");
}

fn start() -> Node {
    let settings = Settings::default()
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("allow.everyone.if.no.acl.found", "true");
    Node::start_with(settings)
}

/// Names an existing topic and an absent one. The answers must be the same but for the name.
fn check_hidden<R: Request<'static>>(client: &mut WireClient, request: impl Fn(&'static str) -> R) {
    let mut ask = |name: &'static str| {
        let response = client.call(&request(name), *R::API_KEY.versions().end());
        format!("{response:?}").replace(name, "TOPIC")
    };
    let (existing, absent) = (ask(EXISTING), ask(ABSENT));
    assert_eq!(existing, absent, "{}", R::NAME);
    assert!(existing.contains("TOPIC_AUTHORIZATION_FAILED"), "{}: {existing}", R::NAME);
}

#[test]
fn a_topic_that_a_client_may_not_describe_looks_like_an_absent_one() {
    let node = start();
    let mut client = client(&node);
    client.create_topic(EXISTING, &[]);
    hide(&mut client);
    check_hidden(&mut client, |name| DescribeConfigsRequest {
        resources: vec![DescribeConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: name.into(),
            configuration_keys: None,
        }],
        ..Default::default()
    });
    check_hidden(&mut client, |name| AlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: name.into(),
            configs: Vec::new(),
        }],
        validate_only: false,
    });
    check_hidden(&mut client, |name| incremental::IncrementalAlterConfigsRequest {
        resources: vec![incremental::AlterConfigsResource {
            resource_type: TOPIC_RESOURCE,
            resource_name: name.into(),
            configs: Vec::new(),
        }],
        validate_only: false,
    });
    check_hidden(&mut client, |name| DescribeTopicPartitionsRequest {
        topics: vec![TopicRequest { name: name.into() }],
        ..Default::default()
    });
    check_hidden_changes(&mut client);
    let everything = client.call(&DescribeTopicPartitionsRequest::default(), 0);
    assert!(!format!("{everything:?}").contains("hidden"), "{everything:?}");
}

fn check_hidden_changes(client: &mut WireClient) {
    check_hidden(client, |name| CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        }],
        ..Default::default()
    });
    check_hidden(client, |name| CreatePartitionsRequest {
        topics: vec![CreatePartitionsTopic { name: name.into(), count: 2, assignments: None }],
        timeout_ms: 10_000,
        validate_only: false,
    });
    check_hidden(client, |name| DeleteTopicsRequest {
        topics: vec![DeleteTopicState { name: Some(name.into()), ..Default::default() }],
        timeout_ms: 10_000,
        ..Default::default()
    });
    check_hidden(client, |name| DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic {
            name: name.into(),
            partitions: vec![DeleteRecordsPartition { partition_index: 0, offset: 0 }],
        }],
        timeout_ms: 10_000,
    });
}

/// Asks in every version. In the newest one, the answer must name the error.
fn check_denied<R: Request<'static>>(client: &mut WireClient, request: &R) {
    let mut newest = String::new();
    for version in R::API_KEY.versions() {
        newest = format!("{:?}", client.call(request, version));
    }
    assert!(newest.contains("CLUSTER_AUTHORIZATION_FAILED"), "{}: {newest}", R::NAME);
}

#[test]
fn the_cluster_is_changed_only_by_those_who_may() {
    let node = start();
    let mut client = client(&node);
    let describe =
        DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    assert_eq!(client.call(&describe, 2).cluster_authorized_operations, EVERYTHING);
    hide(&mut client);
    let described = client.call(&describe, 2);
    assert_eq!((described.cluster_authorized_operations, described.brokers.len()), (0, 1), "{described:?}");
    let client = &mut client;
    check_denied(client, &DescribeQuorumRequest::default());
    check_denied(client, &AddRaftVoterRequest::default());
    check_denied(client, &RemoveRaftVoterRequest::default());
    check_denied(client, &UnregisterBrokerRequest::default());
    check_denied(client, &DescribeLogDirsRequest::default());
    check_denied(client, &ListConfigResourcesRequest::default());
    check_denied(client, &ListPartitionReassignmentsRequest::default());
    check_denied(client, &DescribeClientQuotasRequest::default());
    let broker = DescribeConfigsResource {
        resource_type: BROKER_RESOURCE,
        resource_name: "1".into(),
        configuration_keys: None,
    };
    check_denied(client, &DescribeConfigsRequest { resources: vec![broker], ..Default::default() });
    let topic_partitions = Some(vec![TopicPartitions { topic: "t".into(), partitions: vec![0] }]);
    check_denied(client, &ElectLeadersRequest { topic_partitions, ..Default::default() });
    let partitions = vec![ReassignablePartition { partition_index: 0, replicas: Some(vec![1]) }];
    let topics = vec![ReassignableTopic { name: "t".into(), partitions }];
    check_denied(client, &AlterPartitionReassignmentsRequest { topics, ..Default::default() });
    let topics = vec![AlterReplicaLogDirTopic { name: "t".into(), partitions: vec![0] }];
    let dirs = vec![AlterReplicaLogDir { path: "/".into(), topics }];
    check_denied(client, &AlterReplicaLogDirsRequest { dirs });
    let entity = vec![quotas::EntityData { entity_type: "user".into(), entity_name: None }];
    let entries = vec![quotas::EntryData { entity, ops: Vec::new() }];
    check_denied(client, &AlterClientQuotasRequest { entries, validate_only: false });
}
