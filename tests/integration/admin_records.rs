//! The routes for records and dead letters, compared with what librdkafka and the command line write and read.

use std::collections::BTreeMap;
use std::process::Command;

use millstream_wire::alter_client_quotas_request::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use rdkafka::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};

use crate::admin_topics::{Http, cli, column};
use crate::node::{Node, patience, run_to_end, until, until_equal};
use crate::startup::admin_access::{User, secured};
use crate::wire_client::WireClient;

const PIPELINE: &str = "pipeline: shop
topics: {shop.in: {partitions: 1}, shop.out: {partitions: 1}, shop.dead: {partitions: 1}, checked: {partitions: 1}}
plugins: {jq: {file: builtin:jq, config: {program: 'if .bad then error(.bad) else . end'}}}
stages: {check: {from: shop.in, to: shop.out, plugin: jq, on_error: {dead_letter: shop.dead}}}
ingests: {door: {topic: checked, plugin: jq, on_error: refuse, budget_ms: 5000}}
views: {odd: {from: checked, plugin: builtin:jq, config: {program: 'select(.n % 2 == 1)'}}}
";
const TIME: i64 = 4_000_000_000_000;

impl Http<'_> {
    fn post(&self, path: &str, body: &str) -> (u16, Value) {
        let (status, text) = self.send_text(&format!("POST {path}"), Some(body));
        (status, serde_json::from_str(&text).unwrap())
    }

    fn lines(&self, path: &str) -> Vec<Value> {
        let (status, text) = self.send_text(&format!("GET {path}"), None);
        assert_eq!(status, 200, "{path}: {text}");
        parsed(&text)
    }
}

fn parsed(lines: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

/// Returns the committed records of a topic as the command line reads them, by time.
fn consume(node: &Node, topic: &str) -> Vec<Value> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["consume", "--topic", topic, "--from", "beginning", "--until-end", "--format", "json"]);
    let ended = run_to_end(command.args(["--bootstrap", &node.bootstrap()]));
    assert!(ended.status.success(), "{}", ended.stderr);
    let mut records = parsed(&ended.stdout);
    records.sort_by_key(|record| record["timestamp"].as_i64());
    records
}

/// Writes 100 records in each codec and transaction. The transactions of `lz4` and `none` are aborted.
fn fill(node: &Node, topic: &str) {
    for (round, codec) in (0..).zip(["gzip", "lz4", "snappy", "zstd", "none"]) {
        let producer: BaseProducer = ClientConfig::new()
            .set("bootstrap.servers", node.bootstrap())
            .set("transactional.id", "filler")
            .set("compression.type", codec)
            .set("partitioner", "murmur2_random")
            .set("batch.num.messages", "20")
            .create()
            .unwrap();
        producer.init_transactions(patience()).unwrap();
        producer.begin_transaction().unwrap();
        for n in round * 100..round * 100 + 100 {
            let (key, value) = (format!("k{}", n % 7), format!("{{\"n\":{n},\"codec\":\"{codec}\"}}"));
            let value = if n == 42 { &b"\xff\x00"[..] } else { value.as_bytes() };
            producer.send(BaseRecord::to(topic).key(&key).payload(value).timestamp(TIME + n)).unwrap();
        }
        producer.flush(patience()).unwrap();
        match codec {
            "lz4" | "none" => producer.abort_transaction(patience()).unwrap(),
            _ => producer.commit_transaction(patience()).unwrap(),
        }
    }
}

/// Follows the cursors of a direction, and returns all records.
fn pages(http: &Http<'_>, first: &str, direction: &str) -> Vec<Value> {
    let (mut records, mut query) = (Vec::new(), first.to_owned());
    loop {
        let page = http.get(&format!("/v1/topics/t/records?limit=37&{query}"));
        records.extend(page["records"].as_array().unwrap().clone());
        match page[direction].as_str().filter(|_| direction == "older" || page["is_newest"] == false) {
            Some(cursor) => query = format!("cursor={cursor}"),
            None => return records,
        }
    }
}

/// Continues a search until it is complete. Returns the matches, and the number of records on which it has failed.
fn search(http: &Http<'_>, conditions: &str) -> (Vec<Value>, u64) {
    let (mut matches, mut failed, mut cursor) = (Vec::new(), 0, String::new());
    loop {
        let lines = http.lines(&format!("/v1/topics/t/search?limit=30&{conditions}{cursor}"));
        matches.extend(lines.iter().filter_map(|line| line.get("record")).cloned());
        let progress = &lines.last().unwrap()["progress"];
        failed += progress["failed"].as_u64().unwrap();
        match progress["cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => break,
        }
    }
    matches.sort_by_key(|record| record["timestamp"].as_i64());
    (matches, failed)
}

#[test]
fn pages_searches_and_exports_have_the_committed_records() {
    let node = Node::start();
    let http = Http { node: &node, user: "anybody" };
    for name in ["t", "copy"] {
        http.call("POST /v1/topics", &json!({"name": name, "partitions": 3}));
        let settings = json!({"settings": {"message.timestamp.after.max.ms": i64::MAX.to_string()}});
        http.call(&format!("POST /v1/topics/{name}/settings"), &settings);
    }
    fill(&node, "t");
    let all = consume(&node, "t");
    assert_eq!(all.len(), 300);
    let reversed = |records: &[Value]| records.iter().rev().cloned().collect::<Vec<_>>();
    assert_eq!(pages(&http, "", "older"), reversed(&all));
    assert_eq!(pages(&http, "from=beginning", "newer"), all);
    let from = format!("from=@{}", TIME + 150);
    assert_eq!(pages(&http, &from, "newer"), all[100..]);
    assert_eq!(pages(&http, &format!("{from}&direction=older"), "older"), reversed(&all[..100]));
    let Value::Object(one) = &all[42] else { panic!() };
    assert_eq!(http.get(&format!("/v1/topics/t/records/{}/{}", one["partition"], one["offset"])), all[42]);
    let of_partition = all.iter().filter(|record| record["partition"] == one["partition"]);
    let marker = of_partition.take_while(|record| record["timestamp"].as_i64() < Some(TIME + 100)).count();
    for offset in [marker, marker + 1] {
        let request = format!("GET /v1/topics/t/records/{}/{offset}", one["partition"]);
        http.refuses(&request, &Value::Null, 404, "aborted");
    }

    let those = |keep: &dyn Fn(i64) -> bool| -> Vec<Value> {
        all.iter().filter(|record| keep(record["timestamp"].as_i64().unwrap() - TIME)).cloned().collect()
    };
    assert_eq!(search(&http, "key=k3"), (those(&|n| n % 7 == 3), 0));
    assert_eq!(search(&http, "text=snappy&from=beginning"), (those(&|n| n / 100 == 2), 0));
    assert_eq!(search(&http, "text=lz4"), (Vec::new(), 0));
    assert_eq!(search(&http, "jq=.n%252==0"), (those(&|n| n % 2 == 0 && n != 42), 1));
    http.refuses("GET /v1/topics/t/search?jq=.n%20%2B", &Value::Null, 422, "");
    http.refuses("GET /v1/topics/t/records?cursor=x", &Value::Null, 400, "cursor");
    http.refuses("GET /v1/topics/t/records?partition=3", &Value::Null, 404, "no partition 3");

    // Without their partitions, the keys must lead to those that librdkafka has chosen.
    let mut exported = http.lines("/v1/topics/t/export");
    exported.iter_mut().for_each(|record| drop(record.as_object_mut().unwrap().remove("partition")));
    let body: Vec<String> = exported.iter().map(Value::to_string).collect();
    let (status, sent) = http.post("/v1/topics/copy/records?format=records", &body.join("\r\n"));
    assert_eq!((status, &sent["written"]), (200, &json!(300)));
    let (copy, all) = (Value::from(consume(&node, "copy")), Value::from(all));
    for field in ["partition", "timestamp", "key", "value", "value_base64", "headers"] {
        assert_eq!(column(&copy, field), column(&all, field), "{field}");
    }
    for (record, sent) in exported.iter().zip(sent["records"].as_array().unwrap()).step_by(29) {
        let stored = http.get(&format!("/v1/topics/copy/records/{}/{}", sent["partition"], sent["offset"]));
        assert_eq!(stored["timestamp"], record["timestamp"]);
    }
}

#[test]
fn the_answer_tells_which_records_were_written() {
    let node = Node::start();
    let http = Http { node: &node, user: "anybody" };
    let topic = json!({"name": "small", "partitions": 2, "settings": {"max.message.bytes": "1000"}});
    http.call("POST /v1/topics", &topic);
    let record =
        |(partition, bytes): (i32, usize)| json!({"partition": partition, "value": "x".repeat(bytes)});
    let body = Value::from([(0, 600), (0, 600), (1, 600), (0, 2000), (0, 1), (1, 600)].map(record).to_vec());
    let (status, sent) = http.post("/v1/topics/small/records?format=records", &body.to_string());
    assert_eq!((status, column(&sent["records"], "offset")), (413, json!([0, 1, 0, null, null, 1])));
    assert!(sent["error"].as_str().unwrap().starts_with("record 4: "), "{sent}");
    assert_eq!(http.post("/v1/topics/small/records", "{}\n{").0, 400);
    assert_eq!(http.post("/v1/topics/none/records", "{}").0, 404);
    assert_eq!(consume(&node, "small").len(), 4);
}

#[test]
fn no_dead_letter_is_replayed_twice() {
    let node = Node::start();
    let (http, operator) = (Http { node: &node, user: "anybody" }, User::at(node.admin().to_string()));
    operator.write("shop.yaml", PIPELINE);
    operator.succeeds("apply shop.yaml");

    // Ingests and views hold as for a Kafka client.
    let (status, sent) = http.post("/v1/topics/checked/records", r#"{"n":1} {"bad":"no way"}"#);
    assert_eq!((status, column(&sent["records"], "state")), (422, json!(["not_written", "not_written"])));
    assert!(sent["records"][1]["error"].as_str().unwrap().contains("no way"), "{sent}");
    assert_eq!(http.post("/v1/topics/checked/records", r#"{"n":1} {"n":2} {"n":3} {"n":4}"#).0, 200);
    assert_eq!(column(&http.get("/v1/topics/odd/records")["records"], "offset"), json!([2, 0]));

    let bad = |n: usize| json!({"bad": format!("{} {n}", ["late by", "short of"][n % 2])}).to_string();
    assert_eq!(http.post("/v1/topics/shop.in/records", &(0..8).map(bad).collect::<String>()).0, 200);
    let summary = || http.get("/v1/dead-letters/shop.dead");
    assert!(until_equal(|| summary()["waiting"].clone(), 8));
    operator.succeeds("pipeline pause shop/check");
    assert_eq!(
        http.get("/v1/dead-letters")["topics"][0]["stages"],
        json!([{"pipeline": "shop", "stage": "check"}])
    );
    let causes = summary()["causes"].clone();
    assert_eq!(column(&causes, "letters"), json!([4, 4]));
    let late = causes.as_array().unwrap().iter().find(|of| of["reason"].as_str().unwrap().contains("late"));
    let letters = http.get("/v1/dead-letters/shop.dead/letters")["letters"].clone();
    let place = |n: usize| json!({"partition": 0, "offset": letters[7 - n]["record"]["offset"]});
    let request = "POST /v1/dead-letters/shop.dead/replay";
    http.refuses(request, &json!({"cursor": "newer.0-5"}), 400, "cursor");
    http.call(request, &json!({"letter": place(2)}));
    http.refuses(request, &json!({"letter": place(2)}), 409, "already");
    http.call(request, &json!({"letter": place(3), "record": {"value": "corrected"}}));
    assert_eq!(http.call(request, &json!({"letter": place(5), "dismiss": true}))["dismissed"], 1);
    assert_eq!(http.call(request, &json!({"cause": late.unwrap()["id"]}))["to"], json!({"shop.in": 3}));
    assert_eq!(summary()["waiting"], 2);
    assert_eq!(cli(&node, &["dlq", "replay", "shop.dead"])["delivered"], 2);
    assert_eq!((&http.call(request, &json!({}))["to"], &summary()["waiting"]), (&json!({}), &json!(0)));

    let mut counts = BTreeMap::<String, usize>::new();
    for record in consume(&node, "shop.in") {
        *counts.entry(record["value"].as_str().unwrap().to_owned()).or_default() += 1;
    }
    let expected = (0..8).map(|n| (bad(n), if [3, 5].contains(&n) { 1 } else { 2 }));
    assert_eq!(counts, expected.chain([("corrected".to_owned(), 1)]).collect());
}

#[test]
fn permissions_and_quotas_are_those_of_the_users_kafka_client() {
    let node = secured("SASL_PLAINTEXT", &[("super.users", "User:admin;User:ANONYMOUS")]);
    let operator = User::at(node.admin().to_string());
    operator.log_in("admin", "password-of-admin");
    operator.write("shop.yaml", PIPELINE);
    operator.succeeds("apply shop.yaml");
    let allow = |options: &str| operator.succeeds(&format!("acl add --allow-principal User:alice {options}"));
    let [admin, alice] = ["admin", "alice"].map(|user| Http { node: &node, user });
    assert_eq!(admin.post("/v1/topics/shop.in/records", r#"{"bad":"x"}"#).0, 200);
    assert!(until(|| admin.get("/v1/dead-letters/shop.dead")["waiting"] == 1));
    operator.succeeds("pipeline pause shop/check");
    for name in ["shop.dead", "none"] {
        for path in ["records", "records/0/0", "follow", "search", "export"] {
            alice.refuses(&format!("GET /v1/topics/{name}/{path}"), &Value::Null, 403, "needs READ");
        }
        alice.refuses(&format!("GET /v1/dead-letters/{name}"), &Value::Null, 403, "needs READ");
        alice.refuses(&format!("GET /v1/dead-letters/{name}/letters"), &Value::Null, 403, "needs READ");
        alice.refuses(&format!("POST /v1/topics/{name}/records"), &json!({}), 403, "needs WRITE");
    }
    allow("--operation read --topic shop.dead");
    assert_eq!(alice.get("/v1/dead-letters")["total"], 0, "she may not see the pipeline");
    assert_eq!(alice.get("/v1/dead-letters/shop.dead")["stages"], json!([]));
    let replay = "POST /v1/dead-letters/shop.dead/replay";
    alice.refuses(replay, &json!({}), 403, "group millstream-dlq-replay.shop.dead");
    allow("--operation read --group millstream-dlq-replay.shop.dead");
    alice.refuses(replay, &json!({}), 403, "to shop.in");
    allow("--operation describe --topic shop.in");
    alice.refuses(replay, &json!({}), 403, "to shop.in");
    allow("--operation write --topic shop.in");
    assert_eq!(alice.call(replay, &json!({}))["to"], json!({"shop.in": 1}));

    let entity = vec![EntityData { entity_type: "user".into(), entity_name: Some("alice".into()) }];
    let ops = vec![OpData { key: "producer_byte_rate".into(), value: 100.0, remove: false }];
    let request = AlterClientQuotasRequest { entries: vec![EntryData { entity, ops }], validate_only: false };
    assert!(!WireClient::new(node.connect()).call(&request, 1).entries[0].error_code.is_error());
    let large = json!("x".repeat(200_000));
    alice.call("POST /v1/topics/shop.in/records", &large);
    alice.refuses("POST /v1/topics/shop.in/records", &large, 429, "quota");
    admin.call("POST /v1/topics/shop.in/records", &large);
    let records = admin.get("/v1/topics/shop.in/records")["records"].clone();
    assert_eq!(column(&records, "offset"), json!([3, 2, 1, 0]));
    assert_eq!(records[0]["cut"]["value_bytes"], 200_002);
}
