//! The schema registry of a node: its listeners, its topic and its permissions. `broker/registry` tests the rules.

use millstream_record::BatchBuilder;
use millstream_wire::ErrorCode;
use millstream_wire::describe_acls_request::DescribeAclsRequest;
use serde_json::{Value, json};

use crate::node::{Node, Port, Settings, until};
use crate::registry_client::RegistryClient;
use crate::startup::admin_access::{User, secured};
use crate::wire_client::WireClient;

/// Returns the answer to a GET of the admin listener's own API.
fn admin_get(node: &Node, path: &str) -> Value {
    RegistryClient { url: format!("http://{}", node.admin()), login: None }
        .call(&format!("GET {path}"))
        .unwrap()
}

fn keyed(key: &Value, value: &Value) -> Vec<u8> {
    let mut batch = BatchBuilder::new(1 << 20);
    batch.append(1, Some(key.to_string().as_bytes()), Some(value.to_string().as_bytes()), []).unwrap();
    batch.finish().unwrap()
}

#[test]
fn an_id_is_not_given_out_again_after_a_hard_delete_compaction_and_a_restart() {
    let settings = Settings::default()
        .with("log.cleaner.backoff.ms", "50")
        .with("log.cleaner.max.compaction.lag.ms", "1")
        .with("log.cleaner.delete.retention.ms", "0")
        .with("log.roll.ms", "1");
    let node = Node::start_with(settings);
    let registry = RegistryClient::at(node.admin());
    assert_eq!(registry.call("GET /subjects"), Ok(json!([])));
    assert_eq!(registry.call("GET /schemas/ids/1"), Err(40403));
    let topics = User::at(node.admin().to_string()).succeeds("status --json");
    assert_eq!(serde_json::from_str::<Value>(&topics).unwrap()["topics"], 0, "reads create no topic");
    assert_eq!([registry.register("kept", "a"), registry.register("gone", "forgotten")], [Ok(1), Ok(2)]);
    registry.call("DELETE /subjects/gone").unwrap();
    registry.call("DELETE /subjects/gone?permanent=true").unwrap();
    assert!(until(|| {
        // A new record closes the segment, which can then be compacted.
        registry.send("PUT /mode", &json!({ "mode": "READWRITE" })).unwrap();
        let records = admin_get(&node, "/v1/topics/_schemas/records?from=beginning").to_string();
        records.contains("kept") && !records.contains("forgotten")
    }));
    let node = node.kill().start();
    let registry = RegistryClient::at(node.admin());
    assert_eq!(registry.call("GET /schemas/ids/2"), Err(40403));
    assert_eq!([registry.register("new", "a"), registry.register("new", "b")], [Ok(1), Ok(3)]);
}

#[test]
fn a_copied_topic_is_served_and_kept() {
    let node = Node::start();
    let mut client = WireClient::new(node.connect());
    client.create_topic("_schemas", &[]);
    assert_eq!(RegistryClient::at(node.admin()).call("GET /subjects"), Ok(json!([])));
    assert!(!node.stderr().contains("setting cleanup.policy=compact"), "the topic may be a user's own");
    let key = json!({ "keytype": "SCHEMA", "subject": "s", "version": 4, "magic": 1 });
    let value = json!({ "subject": "s", "version": 4, "id": 41, "schema": "\"int\"", "deleted": false });
    assert_eq!(client.produce("_schemas", keyed(&key, &value)).error_code, ErrorCode::NONE);
    let registry = RegistryClient::at(node.admin());
    assert_eq!(registry.call("GET /subjects/s/versions/latest").unwrap()["id"], 41);
    assert_eq!(registry.register("t", "a"), Ok(42));
    assert!(admin_get(&node, "/v1/topics/_schemas/settings").to_string().contains("\"compact\""));
    assert!(node.stderr().contains("setting cleanup.policy=compact"));
}

#[test]
fn the_registrys_own_listener_applies_logins_and_the_permissions_of_topics() {
    let port = Port::reserve();
    let address = port.address().to_string();
    let node = secured("SASL_PLAINTEXT", &[("registry.listener", &address)]);
    let of = |login: Option<&str>| RegistryClient {
        url: format!("http://{address}"),
        login: login.map(Into::into),
    };
    let (admin, alice) = (of(Some("admin:password-of-admin")), of(Some("alice:password-of-alice")));
    assert_eq!(of(None).call("GET /subjects"), Err(401));
    assert_eq!(of(Some("alice:wrong")).call("GET /subjects"), Err(401));
    assert_eq!(RegistryClient::at(node.admin()).call("GET /subjects"), Err(401));
    assert_eq!(admin.call("GET /v1/status"), Err(404));
    assert_eq!(admin.register("bank-value", "a"), Ok(1));
    assert_eq!(alice.register("shop-value", "b"), Err(40301));

    let operator = User::at(node.admin().to_string());
    operator.log_in("admin", "password-of-admin");
    operator.succeeds("acl add --allow-principal User:alice --producer --topic shop");
    assert_eq!(alice.register("shop-value", "b"), Ok(2));
    assert_eq!(alice.call("GET /subjects"), Ok(json!(["shop-value"])));
    assert_eq!(alice.call("GET /schemas/ids/1"), Err(40301));
    assert_eq!(alice.call("DELETE /subjects/shop-value"), Err(40301));
    operator.succeeds("acl add --allow-principal User:alice --operation read --subject bank-value");
    assert!(alice.call("GET /schemas/ids/1").is_ok());
    assert!(operator.succeeds("acl list").contains("bank-value"));

    operator.succeeds("acl add --allow-principal User:ANONYMOUS --topic *");
    operator.succeeds("acl add --allow-principal User:ANONYMOUS --operation describe --cluster");
    let mut client = WireClient::new(node.connect());
    let forged =
        client.produce("_schemas", keyed(&json!({ "keytype": "MODE" }), &json!({ "mode": "IMPORT" })));
    assert_eq!(forged.error_code, ErrorCode::TOPIC_AUTHORIZATION_FAILED);
    let any = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let described = client.call(&any, 3).resources;
    assert!(!described.is_empty() && described.iter().all(|resource| resource.resource_name != "bank-value"));
    operator.succeeds("acl add --deny-principal User:* --topic _schemas");
    assert_eq!(alice.register("shop-value", "c"), Ok(3));
}
