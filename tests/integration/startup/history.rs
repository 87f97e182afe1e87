//! The routes of the history, of a pipeline's graph and of the demo, on a node that teams share.

use std::net::TcpStream;

use serde_json::{Value, json};

use super::admin_access::{User, secured};
use crate::http_client;
use crate::node::{Node, until};
use crate::wire_client::{WireClient, batch_of};

/// Starts a node on which alice has the prefix `shop.`. Each of two teams has a pipeline that copies records.
fn shared_node() -> (Node, User) {
    let node = secured("SASL_PLAINTEXT", &[("super.users", "User:admin;User:ANONYMOUS")]);
    let admin = User::at(node.admin().to_string());
    admin.log_in("admin", "password-of-admin");
    let prefix = "--resource-pattern-type prefixed --pipeline shop. --topic shop. --group shop.";
    admin.succeeds(&format!("acl add --allow-principal User:alice {prefix}"));
    for team in ["shop", "bank"] {
        let text = "pipeline: TEAM.p\ntopics: {TEAM.in: {partitions: 1}, TEAM.out: {partitions: 2}}\n\
                    stages: {s: {from: TEAM.in, to: TEAM.out}}\n";
        admin.write("p.yaml", &text.replace("TEAM", team));
        admin.succeeds("apply p.yaml");
    }
    (node, admin)
}

/// Sends a request like `GET /v1/history`, and returns the status and the body of the answer.
fn call(node: &Node, user: &str, line: &str) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let request = http_client::request_as(user, method, format!("http://{}{path}", node.admin()));
    let (status, text) = http_client::send(request, ());
    (status, serde_json::from_str(&text).unwrap())
}

fn newest(node: &Node, user: &str, query: &str, curve: &str) -> Option<f64> {
    let (status, history) = call(node, user, &format!("GET /v1/history{query}"));
    assert_eq!(status, 200, "{history}");
    history[curve].as_array().unwrap().iter().rev().find_map(Value::as_f64)
}

#[test]
fn each_user_gets_the_history_and_the_graphs_of_what_it_may_describe() {
    let (node, admin) = shared_node();
    let mut client = WireClient::new(TcpStream::connect(node.bootstrap()).unwrap());
    for (team, count) in [("shop", 3), ("bank", 20)] {
        admin.succeeds(&format!("pipeline pause {team}.p"));
        admin.succeeds(&format!("pipeline reset {team}.p --to beginning"));
        for _ in 0..count {
            client.produce(&format!("{team}.in"), batch_of(b"x"));
        }
    }
    assert!(until(|| newest(&node, "admin", "", "lag") == Some(23.0)));
    assert_eq!(newest(&node, "alice", "", "lag"), Some(3.0));
    assert_eq!(newest(&node, "alice", "?pipeline=shop.p&stage=s", "lag"), Some(3.0));
    assert_eq!(newest(&node, "admin", "?group=bank.p.s", "lag"), Some(20.0));
    assert_eq!(newest(&node, "admin", "?group=nobody", "lag"), None);
    assert_eq!(newest(&node, "alice", "?topic=shop.out", "records_in"), Some(0.0));
    assert!(call(&node, "admin", "GET /v1/history").1["disks"][0]["size_bytes"].as_f64() > Some(0.0));
    assert_eq!(call(&node, "alice", "GET /v1/history").1["disks"], json!([]));
    let traffic = call(&node, "alice", "GET /v1/traffic?topics=shop.in,bank.in,shop.none").1;
    assert_eq!(traffic.as_object().unwrap().keys().collect::<Vec<_>>(), ["shop.in"]);

    for path in [
        "history?topic=NAME.in",
        "history?group=NAME.p.s",
        "history?pipeline=NAME.p",
        "pipelines/NAME.p/graph",
    ] {
        let [applied, missing] = ["bank", "none"].map(|name| {
            let (status, body) = call(&node, "alice", &format!("GET /v1/{}", path.replace("NAME", name)));
            (status, body.to_string().replace(name, "NAME"))
        });
        assert_eq!((applied.0, &applied), (403, &missing), "the refusal tells whether the thing exists");
    }
    assert_eq!(call(&node, "admin", "GET /v1/history?stage=s").0, 400);
    let graph = call(&node, "alice", "GET /v1/pipelines/shop.p/graph").1;
    let nodes = graph["nodes"].as_array().unwrap().iter().map(|of| json!([of["name"], of["partitions"]]));
    assert_eq!(nodes.collect::<Value>(), json!([["s", null], ["shop.in", 1], ["shop.out", 2]]));

    // A group shows only its lag in the topics that the user may describe.
    admin.succeeds("acl add --allow-principal User:alice --operation describe --group bank.p.s");
    assert_eq!(newest(&node, "alice", "?group=bank.p.s", "lag"), None);
}

#[test]
fn the_demo_leaves_other_topics_alone_and_can_be_removed() {
    let (node, admin) = shared_node();
    admin.write(
        "p.yaml",
        "pipeline: mine\ntopics: {demo.orders: , b: }\nstages: {s: {from: demo.orders, to: b}}",
    );
    admin.succeeds("apply p.yaml");
    assert_eq!(call(&node, "alice", "POST /v1/demo").0, 403);
    let (status, demo) = call(&node, "admin", "POST /v1/demo");
    assert_eq!((status, &demo["pipeline"]), (200, &json!("demo-2")), "{demo}");
    assert_eq!(call(&node, "admin", "POST /v1/demo").1["pipeline"], "demo-2", "it runs once");
    assert_eq!(call(&node, "alice", "DELETE /v1/demo/demo-2").0, 403);
    assert_eq!(call(&node, "admin", "DELETE /v1/demo/mine").0, 404);

    admin.write("p.yaml", "pipeline: reader\ntopics: {c: }\nstages: {s: {from: demo-2.large, to: c}}");
    admin.succeeds("apply p.yaml");
    assert_eq!(call(&node, "admin", "DELETE /v1/demo/demo-2").1["kept_topics"], json!(["demo-2.large"]));
    let topics = call(&node, "admin", "GET /v1/topics").1;
    let left: Vec<_> = topics.as_object().unwrap().keys().filter(|name| name.contains("demo")).collect();
    assert_eq!(left, ["demo-2.large", "demo.orders"]);
}
