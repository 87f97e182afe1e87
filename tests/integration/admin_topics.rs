//! The routes for topics and groups, compared with what the command line finds over Kafka's protocol.

use std::process::Command;

use millstream_api::groups::GroupParameters;
use millstream_api::route::GetGroup;
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use serde_json::{Value, json};

use crate::http_client;
use crate::node::{Node, Settings, run_to_end, until};
use crate::startup::admin_access::{User, secured};
use crate::wire_client::{WireClient, batch_of};

const PIPELINE: &str = "pipeline: bank
topics: {shop.in: {partitions: 1}, bank.out: {partitions: 1}}
plugins: {count: {file: builtin:aggregate, config: {window: 1m, values: {n: count}}}}
stages: {count: {from: shop.in, to: bank.out, plugin: count, on_error: skip, group: shop.taken}}
";

/// A client of the admin listener.
pub(crate) struct Http<'a> {
    pub(crate) node: &'a Node,
    pub(crate) user: &'a str,
}

impl Http<'_> {
    /// Sends a request such as `GET /v1/groups`. Returns the status and the answer.
    fn send(&self, request: &str, body: &Value) -> (u16, Value) {
        let (status, text) = self.send_text(request, (!body.is_null()).then(|| body.to_string()).as_deref());
        (status, serde_json::from_str(&text).unwrap_or_default())
    }

    pub(crate) fn send_text(&self, request: &str, body: Option<&str>) -> (u16, String) {
        let (method, path) = request.split_once(' ').unwrap();
        let request =
            http_client::request_as(self.user, method, format!("http://{}{path}", self.node.admin()))
                .header("content-type", "application/json");
        match body {
            None => http_client::send(request, ()),
            Some(body) => http_client::send(request, body),
        }
    }

    #[track_caller]
    pub(crate) fn call(&self, request: &str, body: &Value) -> Value {
        let (status, answer) = self.send(request, body);
        assert!(status < 300, "{request}: {status} {answer}");
        answer
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Value {
        self.call(&format!("GET {path}"), &Value::Null)
    }

    /// Returns the error.
    #[track_caller]
    pub(crate) fn refuses(&self, request: &str, body: &Value, status: u16, words: &str) -> String {
        let (found, answer) = self.send(request, body);
        let error = answer["error"].as_str().unwrap_or_default();
        assert!(found == status && error.contains(words), "{request}: {found} {answer}");
        error.to_owned()
    }
}

/// Runs a command that is a Kafka client, and returns its JSON.
#[track_caller]
pub(crate) fn cli(node: &Node, arguments: &[&str]) -> Value {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let ended = run_to_end(command.args(arguments).args(["--json", "--bootstrap", &node.bootstrap()]));
    assert!(ended.status.success(), "{arguments:?}: {}", ended.stderr);
    serde_json::from_str(&ended.stdout).unwrap()
}

pub(crate) fn column(rows: &Value, field: &str) -> Value {
    rows.as_array().unwrap().iter().map(|row| row[field].clone()).collect()
}

fn produce(node: &Node, topic: &str, records: usize) {
    let mut client = WireClient::new(node.connect());
    for _ in 0..records {
        assert!(!client.produce(topic, batch_of(b"{}")).error_code.is_error());
    }
}

#[test]
fn topics_are_created_listed_changed_and_deleted() {
    let node = Node::start_with(Settings::default().with("log.retention.hours", "2"));
    let http = Http { node: &node, user: "" };
    let orders = json!({"name": "orders", "partitions": 2, "settings": {"retention.ms": "36500d"}});
    http.call("POST /v1/topics", &orders);
    http.refuses("POST /v1/topics", &orders, 409, "already exists");
    http.refuses("POST /v1/topics", &json!({"name": "a/b"}), 422, "");
    http.refuses(
        "POST /v1/topics",
        &json!({"name": "a", "settings": {"retention.m": "1"}}),
        422,
        "retention.ms",
    );
    for name in ["Old.Orders", "zoo", "__own"] {
        http.call("POST /v1/topics", &json!({"name": name}));
    }
    produce(&node, "orders", 3);

    let page = http.get("/v1/topic-list?search=ORD&offset=1&limit=1");
    assert_eq!((&page["total"], column(&page["topics"], "name")), (&json!(2), json!(["orders"])));
    assert_eq!(page["topics"][0]["records_max"], 3);
    assert!(page["topics"][0]["size_bytes"].as_u64().unwrap() > 0);
    assert_eq!(http.get("/v1/topic-list")["internal_left_out"], 1);
    assert_eq!(http.get("/v1/topic-list?internal=true&search=_")["topics"][0]["kind"], "internal");
    http.refuses("GET /v1/topic-list?limit=501", &Value::Null, 400, "500");

    http.call("POST /v1/topics/orders/partitions?dry_run=true", &json!({"partitions": 9}));
    http.call("POST /v1/topics/orders/partitions", &json!({"partitions": 3}));
    http.refuses("POST /v1/topics/orders/partitions", &json!({"partitions": 2}), 422, "3 partitions already");
    let (shown, truth) = (http.get("/v1/topics/orders"), cli(&node, &["topic", "describe", "orders"]));
    for (ours, theirs) in [("leader", "leader"), ("isr", "isr"), ("end_offset", "log_end_offset")] {
        assert_eq!(column(&shown["partitions"], ours), column(&truth["partitions"], theirs));
    }

    let setting = |name: &str| {
        let settings = http.get("/v1/topics/orders/settings");
        let found = settings.as_array().unwrap().iter().find(|setting| setting["name"] == name).unwrap();
        json!([found["value"], found["default"], found["is_set"]])
    };
    assert_eq!(setting("retention.ms"), json!(["3153600000000", "7200000", true]));
    let changes = json!({"settings": {"retention.ms": null, "retention.bytes": "9007199254740993"}});
    http.call("POST /v1/topics/orders/settings", &changes);
    let half_valid = json!({"settings": {"retention.ms": "5", "segment.ms": "soon"}});
    http.refuses("POST /v1/topics/orders/settings", &half_valid, 422, "segment.ms");
    assert_eq!(setting("retention.ms"), json!(["7200000", "7200000", false]));
    assert_eq!(setting("retention.bytes"), json!(["9007199254740993", "-1", true]));

    http.call("DELETE /v1/topics/orders", &Value::Null);
    for request in ["GET /v1/topics/orders", "DELETE /v1/topics/orders", "GET /v1/group?name=none"] {
        http.refuses(request, &Value::Null, 404, "does not exist");
    }
    assert_eq!(
        http.get("/v1/topics"),
        json!({"Old.Orders": 1, "zoo": 1, "__own": 1}),
        "a GET creates nothing"
    );
}

#[test]
fn groups_of_any_name_have_the_figures_of_the_command_line() {
    let node = Node::start_with(Settings::default().with("group.initial.rebalance.delay.ms", "0"));
    let http = Http { node: &node, user: "" };
    http.call("POST /v1/topics", &json!({"name": "t", "partitions": 2, "settings": {"retention.ms": "-1"}}));
    produce(&node, "t", 5);
    for name in ["..", "a/b %2F+&name=<b>ü"] {
        let path = GetGroup::request().query(&GroupParameters { name: name.to_owned() }).path;
        let reset = format!("POST {}", path.replace('?', "/reset?"));
        http.refuses(&reset, &json!({"to": "end"}), 422, "name the topics");
        http.refuses(
            &reset,
            &json!({"to": "end", "topics": ["t"], "partitions": [2]}),
            422,
            "no partition 2",
        );
        http.call(&reset, &json!({"to": "2", "topics": ["t"]}));
        for to in ["beginning", "end", "99", "@1600000000", "@1800000000"] {
            let preview = http.call(&format!("{reset}&dry_run=true"), &json!({"to": to}));
            let truth = cli(&node, &["group", "reset", name, "--topic", "t", "--to", to]);
            assert_eq!(preview["partitions"], truth["partitions"], "{to}");
        }
        let (shown, truth) = (http.get(&path), cli(&node, &["group", "describe", name]));
        assert_eq!((&shown["lag"], &truth["lag"]), (&json!(3), &json!(3)));
        for field in ["committed_offset", "lag"] {
            assert_eq!(column(&shown["partitions"], field), column(&truth["partitions"], field));
        }
    }
    assert_eq!(column(&http.get("/v1/groups?topic=t")["groups"], "lag"), json!([3, 3]));
    assert_eq!(http.get("/v1/groups?topic=other")["total"], 0);

    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", node.bootstrap())
        .set("group.id", "busy")
        .set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().unwrap();
    consumer.subscribe(&["t"]).unwrap();
    assert!(until(|| {
        crate::polling::poll(&consumer).transpose().unwrap();
        consumer.assignment().unwrap().count() == 2
    }));
    let busy = http.get("/v1/group?name=busy");
    assert_eq!(column(&busy["members"][0]["assignment"], "partition"), json!([0, 1]));
    assert_eq!(busy["partitions"][1]["member_id"], busy["members"][0]["member_id"]);
    http.refuses("POST /v1/group/reset?name=busy", &json!({"to": "end"}), 409, "stop its consumers");
    http.refuses("DELETE /v1/group?name=busy", &Value::Null, 409, "stop its consumers");
    http.call("DELETE /v1/group?name=..", &Value::Null);
    assert_eq!(column(&http.get("/v1/groups")["groups"], "members"), json!([0, 1]));
}

#[test]
fn a_user_sees_and_changes_only_what_entries_allow() {
    let node = secured("SASL_PLAINTEXT", &[]);
    let operator = User::at(node.admin().to_string());
    operator.log_in("admin", "password-of-admin");
    operator.write("bank.yaml", PIPELINE);
    operator.succeeds("apply bank.yaml");
    let allow = |options: &str| operator.succeeds(&format!("acl add --allow-principal User:alice {options}"));
    allow("--operation read --resource-pattern-type prefixed --topic shop. --group shop.");
    let [admin, alice] = ["admin", "alice"].map(|user| Http { node: &node, user });
    for group in ["shop.g", "bank.g"] {
        let both = json!({"to": "end", "topics": ["shop.in", "bank.out"]});
        admin.call(&format!("POST /v1/group/reset?name={group}"), &both);
    }

    assert_eq!(
        admin.get("/v1/topics/shop.in")["stages"],
        json!([{"role": "input", "pipeline": "bank", "stage": "count"}])
    );
    for path in ["/v1/topic-list?internal=true", "/v1/topics/shop.in", "/v1/groups", "/v1/group?name=shop.g"]
    {
        let shown = alice.get(path).to_string();
        assert!(
            shown.contains("shop.in") && !shown.contains("bank") && !shown.contains("__"),
            "{path}: {shown}"
        );
    }
    let topic = alice.get("/v1/topics/shop.in");
    assert_eq!((&topic["allowed"], &topic["size_bytes"]), (&json!(["READ", "DESCRIBE"]), &Value::Null));
    let (none, end) = (Value::Null, json!({"to": "end"}));
    for (request, body, hidden) in [
        ("GET /v1/topics/NAME", &none, "bank.out"),
        ("GET /v1/topics/NAME/settings", &none, "shop.in"),
        ("POST /v1/topics/NAME/settings", &json!({"settings": {}}), "shop.in"),
        ("POST /v1/topics/NAME/partitions", &json!({"partitions": 2}), "shop.in"),
        ("DELETE /v1/topics/NAME", &none, "shop.in"),
        ("GET /v1/groups?topic=NAME", &none, "bank.out"),
        ("GET /v1/group?name=NAME", &none, "bank.g"),
        ("POST /v1/group/reset?name=NAME", &end, "bank.g"),
        ("DELETE /v1/group?name=NAME", &none, "shop.g"),
    ] {
        let [existing, missing] = [hidden, "none"].map(|name| {
            alice.refuses(&request.replace("NAME", name), body, 403, "needs").replace(name, "NAME")
        });
        assert_eq!(existing, missing, "the refusal tells whether it exists");
    }
    alice.refuses("POST /v1/topics", &json!({"name": "shop.new"}), 403, "CREATE on topic shop.new");
    let hidden_topic = json!({"to": "end", "topics": ["bank.out"]});
    alice.refuses("POST /v1/group/reset?name=shop.g", &hidden_topic, 403, "READ on topic bank.out");
    assert_eq!(
        column(&alice.call("POST /v1/group/reset?name=shop.g", &end)["partitions"], "topic"),
        json!(["shop.in"])
    );
    assert!(node.stderr().contains("/v1/group/reset?name=shop.g"), "the audit log names the group");

    admin.refuses("POST /v1/group/reset?name=shop.taken", &end, 409, "pipeline reset bank/count");
    assert!(!alice.refuses("POST /v1/group/reset?name=shop.taken", &end, 409, "a pipeline").contains("bank"));
    admin.refuses("DELETE /v1/topics/__state.bank.count", &none, 422, "stage bank/count needs it");
    allow("--operation alter --topic shop.in");
    for (http, sees_stage) in [(admin, true), (alice, false)] {
        let growth = http.call("POST /v1/topics/shop.in/partitions?dry_run=true", &json!({"partitions": 2}));
        assert_eq!(growth["warnings"][0].as_str().unwrap().contains("bank"), sees_stage, "{growth}");
    }
}
