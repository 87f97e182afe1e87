//! Replays of dead letters by the command and by the admin listener: their targets, teams, order and lateness.

use std::process::Command;

use millstream_record::{BatchBuilder, Header};
use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use serde_json::{Value, json};

use crate::admin_topics::{Http, cli, column};
use crate::node::{Node, run_to_end, until, until_equal};
use crate::startup::admin_access::{User, secured};
use crate::wire_client::WireClient;

/// The beginning of an hour.
const TIME: i64 = 1_600_002_000_000;
const MINUTE: i64 = 60_000;
const REJECT: &str = r#"error("no")"#;

/// A node whose Kafka clients are the team `shop.`. alice is the team `bank.`. Both may use the topic `dead`.
fn teams() -> (Node, User) {
    let node = secured("SASL_PLAINTEXT", &[]);
    let admin = User::at(node.admin().to_string());
    admin.log_in("admin", "password-of-admin");
    for (user, team) in [("ANONYMOUS", "shop."), ("alice", "bank.")] {
        let allow = format!("acl add --allow-principal User:{user}");
        admin.succeeds(&format!(
            "{allow} --resource-pattern-type prefixed --pipeline {team} --topic {team} --group {team}"
        ));
        admin.succeeds(&format!("{allow} --topic dead --group millstream-dlq-replay.dead"));
    }
    (node, admin)
}

fn apply(user: &User, team: &str, stage: &str, program: &str) {
    let text = format!(
        "pipeline: {team}.p\ntopics: {{{team}.in: {{partitions: 3}}, {team}.out: {{partitions: 1}}, dead: {{partitions: 1}}}}\n\
         stages: {{s: {{{stage}, to: {team}.out, plugin: builtin:jq, config: {{program: '{program}'}}, \
         on_error: {{dead_letter: dead}}}}}}"
    );
    user.write("p.yaml", &text);
    user.succeeds("apply p.yaml");
}

fn send(http: &Http<'_>, topic: &str, values: impl IntoIterator<Item = Value>) {
    let records = values.into_iter().map(|value| json!({"partition": 0, "value": value})).collect();
    http.call(&format!("POST /v1/topics/{topic}/records?format=records"), &records);
}

fn records(http: &Http<'_>, topic: &str) -> Value {
    http.get(&format!("/v1/topics/{topic}/records?from=beginning&limit=500"))["records"].clone()
}

fn values(http: &Http<'_>, topic: &str) -> Vec<String> {
    serde_json::from_value(column(&records(http, topic), "value")).unwrap()
}

#[track_caller]
fn await_waiting(http: &Http<'_>, letters: u64) {
    let summary = || http.get("/v1/dead-letters/dead");
    assert!(until_equal(|| summary()["waiting"].clone(), letters), "{}", summary());
}

fn replay(http: &Http<'_>) -> Value {
    http.call("POST /v1/dead-letters/dead/replay", &json!({}))
}

type Record = (String, Vec<(String, String)>);

/// Returns a letter as a user can write it.
fn letter(stage: &str, topic: &str, offset: i64, timestamp: i64, value: &str) -> Record {
    let headers = [
        ("reason", "no"),
        ("stage", stage),
        ("topic", topic),
        ("partition", "0"),
        ("offset", &offset.to_string()),
        ("timestamp", &timestamp.to_string()),
    ];
    (
        value.to_owned(),
        headers.map(|(name, text)| (format!("millstream.error.{name}"), text.to_owned())).into(),
    )
}

fn produce(node: &Node, topic: &str, records: impl IntoIterator<Item = Record>) {
    let mut batch = BatchBuilder::new(1 << 20);
    for (value, headers) in records {
        let headers =
            headers.iter().map(|(key, text)| Header { key: key.as_bytes(), value: Some(text.as_bytes()) });
        batch.append(now_ms(), None, Some(value.as_bytes()), headers).unwrap();
    }
    assert!(!WireClient::new(node.connect()).produce(topic, batch.finish().unwrap()).error_code.is_error());
}

fn now_ms() -> i64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis().try_into().unwrap()
}

#[test]
fn an_administrators_replay_writes_no_record_that_a_team_has_made_up() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    for name in ["bank.in", "payments"] {
        admin.call("POST /v1/topics", &json!({"name": name, "partitions": 1}));
    }
    operator.succeeds("acl add --allow-principal User:ANONYMOUS --operation read --topic payments");
    apply(&operator, "shop", "from: payments", REJECT);
    send(&admin, "payments", [json!(1)]);
    await_waiting(&admin, 1);
    operator.succeeds("pipeline pause shop.p");
    let places =
        [("bank.in", 0), ("__state.shop.p.s", 0), ("payments", -1), ("payments", 0), ("payments", 99)];
    produce(&node, "dead", places.map(|(topic, offset)| letter("shop.p.s", topic, offset, now_ms(), "666")));
    produce(&node, "dead", [letter("shop.p.s", "payments", 0, now_ms(), "1")]);

    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let of_team = run_to_end(command.args(["dlq", "replay", "dead", "--bootstrap", &node.bootstrap()]));
    assert!(
        !of_team.status.success() && of_team.stderr.contains("WRITE on topic payments"),
        "{}",
        of_team.stderr
    );
    let outcome = replay(&admin);
    assert_eq!(outcome["to"], json!({}), "{outcome}");
    assert_eq!((&outcome["withheld"], &outcome["unreplayable"]), (&json!(7), &json!(0)), "{outcome}");
    let single =
        json!({"letter": {"partition": 0, "offset": outcome["named"][1]["offset"]}, "record": {"value": 7}});
    admin.refuses("POST /v1/dead-letters/dead/replay", &single, 403, "bank.in is not an input");
    assert_eq!(replay(&admin)["to"], json!({}));
    assert_eq!(values(&admin, "payments"), ["1"]);
    let real = json!({"letter": {"partition": 0, "offset": outcome["named"][0]["offset"]}, "to": "payments"});
    admin.call("POST /v1/dead-letters/dead/replay", &real);
    assert_eq!(values(&admin, "payments"), ["1", "1"]);
    assert_eq!(records(&admin, "bank.in"), json!([]));
}

#[test]
fn letters_return_to_the_input_of_a_former_part_unless_it_is_a_table() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    apply(&operator, "shop", "from: shop.in", REJECT);
    apply(&operator, "bank", "from: bank.in", REJECT);
    apply(&operator, "rows", "from: rows.in, read: table", REJECT);
    for topic in ["shop.in", "bank.in", "rows.in"] {
        admin.call(
            &format!("POST /v1/topics/{topic}/records?format=records"),
            &json!([{"key": "k", "value": 1}]),
        );
    }
    await_waiting(&admin, 3);
    operator.succeeds("pipeline delete shop.p");
    operator.succeeds("pipeline delete rows.p");
    operator.write("p.yaml", "pipeline: bank.p\nstages: {s: {from: bank.in, to: bank.out}}");
    operator.succeeds("apply p.yaml");
    produce(&node, "dead", [letter("bank.p.s", "bank.in", 0, now_ms(), "666")]);

    let outcome = replay(&admin);
    assert_eq!(outcome["to"], json!({"bank.in": 1, "shop.in": 1}), "{outcome}");
    assert_eq!(values(&admin, "shop.in"), ["1", "1"]);
    assert_eq!(values(&admin, "bank.in"), ["1", "1"]);
    assert_eq!(values(&admin, "rows.in"), ["1"]);
}

#[test]
fn a_letter_that_has_outlived_its_record_keeps_waiting() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    apply(&operator, "shop", "from: shop.in", REJECT);
    send(&admin, "shop.in", [json!(1), json!(2)]);
    await_waiting(&admin, 2);
    apply(&operator, "shop", "from: shop.in", ".");
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 1 }];
    let topics = vec![DeleteRecordsTopic { name: "shop.in".into(), partitions }];
    WireClient::new(node.connect()).call(&DeleteRecordsRequest { topics, timeout_ms: 10_000 }, 2);
    assert_eq!(values(&admin, "shop.in"), ["2"]);

    admin.refuses("POST /v1/dead-letters/dead/replay", &json!({}), 422, "has deleted the record");
    await_waiting(&admin, 2);
    assert_eq!(cli(&node, &["dlq", "replay", "dead", "--to", "shop.in"])["delivered"], 2);
    assert_eq!(values(&admin, "shop.in"), ["2", "1", "2"]);
}

#[test]
fn a_team_replays_its_letters_of_a_stage_with_by() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    admin.call("POST /v1/topics", &json!({"name": "payments", "partitions": 1}));
    operator.succeeds("acl add --allow-principal User:ANONYMOUS --operation read --topic payments");
    let passing = r#""\($topic) \($key) \(.n)""#;

    // A producer can't choose the source that plugins and letters get.
    apply(&operator, "shop", "from: shop.in, by: id", REJECT);
    let source = vec![("__by.source".to_owned(), "bank.in 0 0".to_owned())];
    produce(&node, "shop.in", [(json!({"id": "a", "n": 0}).to_string(), source)]);
    await_waiting(&admin, 1);
    apply(&operator, "shop", "from: shop.in, by: id", passing);
    assert_eq!(cli(&node, &["dlq", "replay", "dead"])["to"], json!({"__by.shop.p.s": 1}));
    assert!(until_equal(|| values(&admin, "shop.out").len(), 1));

    // Now only the team writes letters, so they need no verification.
    operator.succeeds("acl remove --allow-principal User:alice");
    apply(&operator, "shop", "from: [shop.in, payments], by: id", REJECT);
    for (n, topic) in (1..).zip(["payments", "shop.in", "payments"]) {
        send(&admin, topic, [json!({"id": "a", "n": n})]);
        await_waiting(&admin, n);
    }
    apply(&operator, "shop", "from: [shop.in, payments], by: id", passing);
    assert_eq!(cli(&node, &["dlq", "replay", "dead"])["to"], json!({"__by.shop.p.s": 3}));
    assert!(until_equal(|| values(&admin, "shop.out").len(), 4));
    let passed: Vec<String> = values(&admin, "shop.out").iter().map(|text| text.replace('"', "")).collect();
    assert_eq!(passed[1..], ["payments a 1", "shop.in a 2", "payments a 3"]);
    assert_eq!(values(&admin, "payments").len(), 2);
    let partitions = column(&records(&admin, "__by.shop.p.s"), "partition");
    assert_eq!(partitions, json!(vec![&partitions[0]; 8]));
}

#[test]
fn letters_behind_a_narrow_shuffle_are_compared_with_their_originals() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    let file = "pipeline: shop.p
topics: {shop.in: {partitions: 1}, shop.out: {partitions: 1}, dead: {partitions: 1}}
stages: {s: {from: shop.in, to: shop.out, plugin: builtin:aggregate, on_error: {dead_letter: dead},
    config: {by: k, emit: batch, values: {v: {sum: a}}}}}";
    operator.write("p.yaml", file);
    operator.succeeds("apply p.yaml");
    // A bad number, and a partial whose group is rejected.
    let sale =
        |a: Value| json!({"k": [0], "a": a, "note": "a long text that no stage ever reads"}).to_string();
    let sales = [json!("x"), json!(1), json!(1), json!(2), json!(3)].map(sale);
    produce(&node, "shop.in", sales.clone().map(|sale| (sale, Vec::new())));
    await_waiting(&admin, 5);
    operator.succeeds("pipeline pause shop.p");
    let shuffled = values(&admin, "__by.shop.p.s");
    assert_eq!(shuffled.len(), 2);
    let forged = [(0, &sales[0]), (0, &shuffled[0]), (1, &shuffled[1])];
    produce(
        &node,
        "dead",
        forged.map(|(offset, value)| letter("shop.p.s", "__by.shop.p.s", offset, now_ms(), value)),
    );
    let outcome = replay(&admin);
    assert_eq!(outcome["unreplayable"], 3, "{outcome}");
    assert_eq!(values(&admin, "__by.shop.p.s")[2..], sales);
}

#[test]
fn teams_that_share_a_topic_replay_and_dismiss_only_their_own_letters() {
    let (node, operator) = teams();
    let [admin, bank] = ["admin", "alice"].map(|user| Http { node: &node, user });
    for team in ["shop", "bank"] {
        apply(&operator, team, &format!("from: {team}.in"), "empty");
        send(&admin, &format!("{team}.in"), (0..240).map(Value::from));
    }
    let of =
        |team: &str, n: i64| letter(&format!("{team}.p.s"), &format!("{team}.in"), n, TIME, &n.to_string());
    produce(&node, "dead", (0..240).flat_map(|n| [of("bank", n), of("shop", n)]));
    produce(&node, "dead", [letter("bank.p.s", "bank.in", 0, TIME, "666")]);
    let report = cli(&node, &["dlq", "replay", "dead"]);
    assert_eq!((&report["to"], &report["left"]), (&json!({"shop.in": 240}), &json!(241)), "{report}");
    assert_eq!(cli(&node, &["dlq", "replay", "dead", "--to", "shop.out"])["delivered"], 0);
    await_waiting(&bank, 241);
    while !replay(&bank)["cursor"].is_null() {}
    await_waiting(&bank, 0);
    let twice: Vec<String> = (0..240).chain(0..240).map(|n| n.to_string()).collect();
    assert_eq!(values(&admin, "shop.in"), twice);
    assert_eq!(values(&admin, "bank.in"), twice);

    produce(&node, "dead", [of("shop", 1), of("bank", 1)]);
    assert_eq!(bank.call("POST /v1/dead-letters/dead/replay", &json!({"dismiss": true}))["dismissed"], 1);
    let report = cli(&node, &["dlq", "replay", "dead"]);
    assert_eq!((&report["delivered"], &report["positions"]), (&json!(1), &json!({"0": 483})), "{report}");
}

#[test]
fn a_replay_sends_one_record_for_a_letter_and_another_teams_copies() {
    let (node, operator) = teams();
    let admin = Http { node: &node, user: "admin" };
    apply(&operator, "bank", "from: bank.in", REJECT);
    send(&admin, "bank.in", [json!(7), json!(7)]);
    await_waiting(&admin, 2);
    operator.succeeds("pipeline pause bank.p");
    produce(&node, "dead", ["bank.p.s", "other"].map(|stage| letter(stage, "bank.in", 1, now_ms(), "7")));
    let outcome = replay(&admin);
    assert_eq!((&outcome["to"], &outcome["unreplayable"]), (&json!({"bank.in": 2}), &json!(2)), "{outcome}");
    assert_eq!(values(&admin, "bank.in").len(), 4);
}

#[test]
fn a_replay_keeps_the_order_of_a_partition_and_stops_exactly_at_a_refused_letter() {
    let node = Node::start();
    let http = Http { node: &node, user: "anybody" };
    let settings = json!({"message.timestamp.before.max.ms": "3600000"});
    http.call("POST /v1/topics", &json!({"name": "narrow", "partitions": 8, "settings": settings}));
    http.call("POST /v1/topics", &json!({"name": "dead", "partitions": 1}));
    let time = |n| if n == 203 { TIME } else { now_ms() };
    produce(&node, "dead", (0..400).map(|n| letter("p.s", "in", n, time(n), &n.to_string())));
    let numbers = |end| (0..end).map(|n: i32| n.to_string()).collect::<Vec<_>>();
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    let stopped = run_to_end(command.args([
        "dlq",
        "replay",
        "dead",
        "--to",
        "narrow",
        "--bootstrap",
        &node.bootstrap(),
    ]));
    assert!(stopped.stderr.contains("in dead partition 0 offset 203: "), "{}", stopped.stderr);
    assert_eq!(values(&http, "narrow"), numbers(203));
    cli(&node, &["dlq", "replay", "dead", "--to", "narrow", "--new-timestamps"]);
    assert_eq!(values(&http, "narrow"), numbers(400));
    assert_eq!(column(&records(&http, "narrow"), "partition"), json!(vec![0; 400]));
}

#[test]
fn a_replay_predicts_the_records_that_a_later_stage_counts_as_late() {
    let node = Node::start();
    let http = Http { node: &node, user: "anybody" };
    let operator = User::at(node.admin().to_string());
    let text = "pipeline: p
topics: {in: {partitions: 1}, mid: {partitions: 1}, out: {partitions: 1}, dead: {partitions: 1}}
stages:
  first: {from: in, time: at, to: mid, on_error: {dead_letter: dead}}
  count: {from: mid, to: out, idle: never, plugin: builtin:aggregate,
    config: {by: [], window: 10m, grace: 5m, values: {n: count}}}
  total: {from: mid, to: out, plugin: builtin:aggregate, config: {by: [], values: {n: count}}}
";
    operator.write("p.yaml", text);
    operator.succeeds("apply p.yaml");
    let at = |minute: i64| json!({"at": TIME + minute * MINUTE});
    send(&http, "in", (0..=33).map(at));
    let count = || {
        let status = http.get("/v1/status");
        status["stages"].as_array().unwrap().iter().find(|stage| stage["stage"] == "count").unwrap().clone()
    };
    assert!(until(|| count()["event_time_ms"] == TIME + 33 * MINUTE), "{}", count());
    // The window from minute 20 on is within its grace.
    produce(
        &node,
        "dead",
        [3, 19, 20, 31].map(|minute| letter("p.first", "in", 0, now_ms(), &at(minute).to_string())),
    );
    let dry = http.call("POST /v1/dead-letters/dead/replay", &json!({"dry_run": true}));
    for outcome in [dry, cli(&node, &["dlq", "replay", "dead"])] {
        assert_eq!(
            (&outcome["late"], &outcome["maybe_late"]),
            (&json!({"p/count": 2}), &json!({})),
            "{outcome}"
        );
    }
    assert!(until(|| count()["records_in"] == 38 && count()["records_late"] == 2), "{}", count());
}
