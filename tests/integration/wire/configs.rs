//! Defaults of topics that change while the node runs, and configurations of groups.

use std::collections::BTreeSet;
use std::process::Command;

use millstream_wire::ErrorCode;
use millstream_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use millstream_wire::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use millstream_wire::list_config_resources_request::ListConfigResourcesRequest;
use millstream_wire::metadata_request::{MetadataRequest, MetadataRequestTopic};

use super::{FETCH_BY_NAME, Node, Settings, client, fetch_request, start};
use crate::node::{run_to_end, until};
use crate::wire_client::{WireClient, batch_of};

/// A type of resource, and a name.
type Resource = (i8, &'static str);
const CLUSTER: Resource = (4, "");
const GROUP: Resource = (32, "readers");
const fn topic(name: &'static str) -> Resource {
    (2, name)
}

const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

/// Kafka's numbers for the sources of a value.
const OF_CLUSTER: i8 = 3;
const OF_FILE: i8 = 4;
const OF_NOBODY: i8 = 5;
const OF_GROUP: i8 = 8;

fn request(
    of: Resource,
    operation: i8,
    key: &'static str,
    value: &str,
) -> IncrementalAlterConfigsRequest<'static> {
    let config = AlterableConfig {
        name: key.into(),
        config_operation: operation,
        value: Some(value.to_owned().into()),
    };
    let resource =
        AlterConfigsResource { resource_type: of.0, resource_name: of.1.into(), configs: vec![config] };
    IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false }
}

#[track_caller]
fn alter(client: &mut WireClient, of: Resource, operation: i8, key: &'static str, value: &str) {
    let response = client.call(&request(of, operation, key, value), 1);
    assert_eq!(response.responses[0].error_code, ErrorCode::NONE, "{response:?}");
}

#[track_caller]
fn check_refused(client: &mut WireClient, of: Resource, key: &'static str, value: &str, expected: &str) {
    let result = client.call(&request(of, SET, key, value), 1).responses.remove(0);
    assert_eq!(result.error_code, ErrorCode::INVALID_CONFIG, "{result:?}");
    assert!(result.error_message.as_deref().is_some_and(|text| text.contains(expected)), "{result:?}");
}

/// Returns a key's value and its source.
fn described(client: &mut WireClient, of: Resource, key: &'static str) -> (String, i8) {
    let configuration_keys = Some(vec![key.into()]);
    let resource =
        DescribeConfigsResource { resource_type: of.0, resource_name: of.1.into(), configuration_keys };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let config = client.call(&request, 4).results.remove(0).configs.remove(0);
    (config.value.unwrap_or_default().into_owned(), config.config_source)
}

#[test]
fn a_default_holds_at_once_and_after_a_restart() {
    let node = start();
    let mut admin = client(&node);
    admin.create_topic("plain", &[]);
    admin.create_topic("own", &[("max.message.bytes", "9000")]);
    let produce =
        |client: &mut WireClient, topic: &str| client.produce(topic, batch_of(&[7; 3000])).error_code;
    let only_checked = IncrementalAlterConfigsRequest {
        validate_only: true,
        ..request(CLUSTER, SET, "message.max.bytes", "2000")
    };
    assert_eq!(admin.call(&only_checked, 1).responses[0].error_code, ErrorCode::NONE);
    assert_eq!(produce(&mut admin, "plain"), ErrorCode::NONE);
    alter(&mut admin, CLUSTER, SET, "message.max.bytes", "2000");
    assert_eq!(produce(&mut admin, "plain"), ErrorCode::MESSAGE_TOO_LARGE);
    assert_eq!(produce(&mut admin, "own"), ErrorCode::NONE);

    let node = node.kill().start();
    let mut admin = client(&node);
    assert!(until(|| produce(&mut admin, "plain") == ErrorCode::MESSAGE_TOO_LARGE));
    assert_eq!(described(&mut admin, topic("plain"), "max.message.bytes"), ("2000".into(), OF_CLUSTER));
    alter(&mut admin, CLUSTER, DELETE, "message.max.bytes", "");
    assert_eq!(produce(&mut admin, "plain"), ErrorCode::NONE);

    check_refused(&mut admin, CLUSTER, "log.retention.hours", "1", "set log.retention.ms instead");
    check_refused(&mut admin, CLUSTER, "max.connections", "1", "restart the broker");
    check_refused(&mut admin, CLUSTER, "min.insync.replicas", "0", "at least 1");
    check_refused(&mut admin, (CLUSTER.0, "1"), "log.retention.ms", "1", "--entity-default");
}

#[test]
fn a_short_retention_spares_the_topics_of_the_node() {
    let settings =
        Settings::default().with("log.retention.hours", "-1").with("log.retention.check.interval.ms", "50");
    let node = Node::start_with(settings);
    let mut admin = client(&node);
    let mut fill = |name: &str| {
        admin.create_topic(name, &[]);
        assert_eq!(admin.produce(name, batch_of(b"old")).error_code, ErrorCode::NONE);
    };
    fill("plain");
    fill("_schemas");
    let is_deleted = |client: &mut WireClient, name: &'static str| {
        let response = client.call(&fetch_request(name, 0, 0, 0), FETCH_BY_NAME);
        response.responses[0].partitions[0].error_code == ErrorCode::OFFSET_OUT_OF_RANGE
    };
    assert_eq!(described(&mut admin, topic("plain"), "retention.ms"), ("-1".into(), OF_FILE));
    alter(&mut admin, CLUSTER, SET, "log.retention.ms", "1000");
    assert!(until(|| is_deleted(&mut admin, "plain")));
    assert!(!is_deleted(&mut admin, "_schemas"));
    assert_eq!(described(&mut admin, topic("_schemas"), "retention.ms"), ("-1".into(), OF_FILE));
}

#[test]
fn concurrent_changes_of_a_list_lose_nothing() {
    const LIST: &str = "leader.replication.throttled.replicas";
    let node = start();
    let mut admin = client(&node);
    admin.create_topic("listed", &[]);
    let items: BTreeSet<String> = (0..8).map(|partition| format!("{partition}:1")).collect();
    std::thread::scope(|scope| {
        for item in &items {
            let mut other = client(&node);
            scope.spawn(move || alter(&mut other, topic("listed"), APPEND, LIST, item));
        }
    });
    let (list, _) = described(&mut admin, topic("listed"), LIST);
    assert_eq!(list.split(',').map(str::to_owned).collect::<BTreeSet<_>>(), items);

    alter(&mut admin, CLUSTER, APPEND, "log.cleanup.policy", "compact");
    assert_eq!(described(&mut admin, CLUSTER, "log.cleanup.policy").0, "delete,compact");
    alter(&mut admin, CLUSTER, SUBTRACT, "log.cleanup.policy", "delete");
    assert_eq!(described(&mut admin, topic("listed"), "cleanup.policy"), ("compact".into(), OF_CLUSTER));
}

#[test]
fn the_command_changes_the_defaults_of_new_topics() {
    let node = start();
    let defaults = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        let ended = run_to_end(
            command.args(["topic", "defaults", "--json", "--bootstrap", &node.bootstrap()]).args(arguments),
        );
        assert!(ended.status.success(), "{}", ended.stderr);
        ended.stdout
    };
    let partitions = |name: &'static str| {
        let topics = Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: true, ..Default::default() };
        client(&node).call(&request, 9).topics[0].partitions.len()
    };
    defaults(&["--set", "num.partitions=3", "--set", "retention.ms=2d"]);
    assert!(until(|| partitions("wide") == 3));
    let shown = defaults(&[]);
    assert!(
        shown.contains(r#"{"name":"log.retention.ms","value":"172800000","source":"cluster""#),
        "{shown}"
    );
    defaults(&["--set", "auto.create.topics.enable=false", "--unset", "num.partitions"]);
    assert_eq!(partitions("absent"), 0);
}

#[test]
fn a_group_has_its_own_timeouts() {
    const SESSION: &str = "consumer.session.timeout.ms";
    let listed = |client: &mut WireClient| {
        let response = client.call(&ListConfigResourcesRequest { resource_types: vec![GROUP.0] }, 1);
        response
            .config_resources
            .into_iter()
            .map(|group| group.resource_name.into_owned())
            .collect::<Vec<_>>()
    };
    let node = start();
    let mut admin = client(&node);
    alter(&mut admin, GROUP, SET, SESSION, "6000");
    check_refused(&mut admin, GROUP, SESSION, "1", "must be from 5000 to 60000");
    check_refused(&mut admin, GROUP, "consumer.heartbeat.interval.ms", "7000", "is not less than");

    let node = node.kill().start();
    let mut admin = client(&node);
    assert_eq!(described(&mut admin, GROUP, SESSION), ("6000".into(), OF_GROUP));
    assert_eq!(listed(&mut admin), [GROUP.1]);
    alter(&mut admin, GROUP, DELETE, SESSION, "");
    assert_eq!(described(&mut admin, GROUP, SESSION), ("45000".into(), OF_NOBODY));
    assert!(listed(&mut admin).is_empty());
}

#[test]
fn both_wait_for_the_cluster_level() {
    let node = Node::start_with(Settings::default().with("cluster.level.max", "2"));
    let mut admin = client(&node);
    check_refused(&mut admin, CLUSTER, "log.retention.ms", "1000", "need cluster level 3: restart broker 1");
    check_refused(&mut admin, GROUP, "consumer.session.timeout.ms", "6000", "need cluster level 3");
    admin.create_topic("listed", &[]);
    alter(&mut admin, topic("listed"), APPEND, "cleanup.policy", "compact");
}
