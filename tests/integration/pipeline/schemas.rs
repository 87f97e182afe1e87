//! Pipelines on topics with schemas. The tests write and read Avro by hand.

use std::net::TcpStream;

use millstream_wire::ErrorCode;

use super::*;
use crate::admin_topics::Http;
use crate::wire_client::{WireClient, batch_of};

pub(super) const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "id", "type": "long"}, {"name": "city", "type": "string"}]}"#;
const CITIES: [&str; 3] = ["Oslo", "Köln", "Lima"];

/// The schemas get their ids in this order: 1 for orders, and 2 for totals.
const SHOP: &str = "\
pipeline: shop
topics:
  orders: {partitions: 2, schema: order.avsc}
  totals:
    partitions: 1
    schema: {format: avro, text: {type: record, name: Total, fields: [{name: n, type: long}, {name: city, type: string}]}}
stages:
  sum:
    from: orders
    idle: never
    plugins:
      - builtin:decode
      - {plugin: builtin:aggregate, config: {by: [city], window: 1h, values: {n: {sum: id}}}}
      - {plugin: builtin:jq, config: {program: '{city, n}'}}
      - builtin:encode
    to: totals
views:
  orders.json: {from: orders, plugin: builtin:decode, budget_ms: 9000}
";

fn long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Returns a record of a long and a string, with the id of its schema.
pub(super) fn avro(schema: u8, number: i64, text: &str) -> Vec<u8> {
    let mut record = vec![0, 0, 0, 0, schema];
    long(number, &mut record);
    long(text.len() as i64, &mut record);
    record.extend_from_slice(text.as_bytes());
    record
}

pub(super) fn send_bytes(node: &Node, topic: &str, values: impl IntoIterator<Item = Vec<u8>>) {
    let producer = producer(&node.bootstrap());
    for value in values {
        let record = BaseRecord::<(), [u8]>::to(topic).payload(&value).timestamp(1_700_000_000_000);
        producer.send(record).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(patience()).unwrap();
}

fn project(pipeline: &str, order: &str) -> (TempDir, PathBuf) {
    let (dir, file) = pipeline_file(pipeline);
    fs::write(dir.path().join("order.avsc"), format!("\u{feff}{order}\r\n")).unwrap();
    (dir, file)
}

#[test]
fn an_avro_topic_is_aggregated_and_viewed_as_json() {
    let (node, (_dir, file)) = (Node::start(), project(SHOP, ORDER));
    assert_eq!(succeed(&apply(&node, &file))["registered_schemas"], json!(["orders-value", "totals-value"]));
    let orders: Vec<(i64, &str)> = (-20..100).zip(CITIES.into_iter().cycle()).collect();
    send_bytes(&node, "orders", orders.iter().map(|(id, city)| avro(1, *id, city)));
    succeed(&admin(&node, &["pipeline", "flush", "shop", "--json"]));

    let total = |city: &str| orders.iter().filter(|order| order.1 == city).map(|order| order.0).sum();
    let mut expected = CITIES.map(|city| avro(2, total(city), city)).to_vec();
    let mut totals = Vec::new();
    each_record(&node, &["totals"], |record| totals.push(record.payload().unwrap().to_vec()));
    expected.sort();
    totals.sort();
    assert_eq!(totals, expected, "{:#}", status(&node));

    let mut viewed: Vec<Value> =
        read(&node, "orders.json").iter().map(|text| text.parse().unwrap()).collect();
    viewed.sort_by_key(|order| order["id"].as_i64());
    assert_eq!(viewed, Vec::from_iter(orders.iter().map(|(id, city)| json!({"id": id, "city": city}))));
}

#[test]
fn a_plugin_follows_an_import_that_gives_an_id_another_schema() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(
        "pipeline: p\ntopics: {in: , out: {partitions: 1}}\nstages: {s: {from: in, plugin: builtin:decode, to: out}}",
    );
    succeed(&apply(&node, &file));
    for (at, field) in ["city", "shop"].into_iter().enumerate() {
        import(&node, field);
        send_bytes(&node, "in", [avro(1, 7, "Oslo")]);
        assert!(until_at_least(|| stored(&node, "out"), at + 1), "{:#}", status(&node));
        assert_eq!(read(&node, "out")[at].parse::<Value>().unwrap(), json!({"id": 7, field: "Oslo"}));
    }
}

/// Gives the id 1 to an order with this field: first `city`, and then another one.
pub(super) fn import(node: &Node, field: &str) {
    let http = Http { node, user: "" };
    if field != "city" {
        http.call("DELETE /registry/subjects/in-value", &Value::Null);
        http.call("DELETE /registry/subjects/in-value?permanent=true", &Value::Null);
    }
    http.call("PUT /registry/mode/in-value", &json!({"mode": "IMPORT"}));
    let schema = json!({"id": 1, "version": 1, "schema": ORDER.replace("city", field)});
    http.call("POST /registry/subjects/in-value/versions", &schema);
}

#[test]
fn a_sink_follows_an_import_when_it_polls_or_sends() {
    let node = Node::start();
    import(&node, "city");
    let sink = |name: &str, wait: Vec<Value>| {
        let begin = vec![
            json!({"call": "schemas.by-id", "id": 1}),
            json!({"call": "producer.send", "messages": [{"value": "begun"}]}),
            json!({"call": "producer.flush"}),
        ];
        let calls = [begin, wait].concat();
        json!({"from": "in", "to": name, "plugin": "calls", "config": {"calls": calls}})
    };
    let poll = json!({"call": "consumer.poll", "max_records": 1, "timeout_ms": 60_000, "until": 1});
    let sends = [
        json!({"call": "timers.sleep", "milliseconds": 500}),
        json!({"call": "producer.send", "messages": []}),
    ];
    let pipeline = json!({
        "pipeline": "p",
        "topics": {"in": {"partitions": 1}, "polls": {"partitions": 1}, "sends": {"partitions": 1}},
        "plugins": {"calls": {"file": test_plugins::CONFORMANCE_SINK}},
        "sinks": {
            "polls": sink("polls", vec![poll, json!({"call": "consumer.commit"})]),
            "sends": sink("sends", sends.into_iter().cycle().take(200).collect()),
        },
    });
    let (_dir, file) = pipeline_file(&pipeline.to_string());
    succeed(&apply(&node, &file));
    assert!(until(|| read(&node, "polls") == ["begun"] && read(&node, "sends") == ["begun"]));
    import(&node, "shop");
    send_bytes(&node, "in", [b"Oslo".to_vec()]);
    assert!(until(|| read(&node, "sends") == ["begun"; 2] && read(&node, "polls").len() == 3));
    let report = &read(&node, "polls")[2];
    assert!(report.contains("shop") && report.contains("Oslo"), "{report}");
}

const GUARDED: &str = "\
pipeline: guarded
topics: {orders: {partitions: 1, schema: order.avsc}}
ingests: {check: {topic: orders, plugin: builtin:validate, budget_ms: 9000}}
";

#[test]
fn an_ingest_names_the_field_and_a_plan_the_incompatible_change() {
    let (node, (dir, file)) = (Node::start(), project(GUARDED, ORDER));
    succeed(&apply(&node, &file));
    let mut client = WireClient::new(TcpStream::connect(node.bootstrap()).unwrap());
    let mut produce = |value: &[u8]| loop {
        let answer = client.produce("orders", batch_of(value));
        // The plugin may not have started yet.
        if answer.error_code != ErrorCode::NOT_ENOUGH_REPLICAS {
            let reasons =
                answer.record_errors.iter().filter_map(|error| error.batch_index_error_message.as_deref());
            break (answer.error_code, reasons.collect::<String>());
        }
    };
    assert_eq!(produce(&avro(1, 7, "Oslo")).0, ErrorCode::NONE);
    let (code, reason) = produce(&avro(1, 7, "Oslo")[..8]);
    assert!(code == ErrorCode::INVALID_RECORD && reason.contains("city"), "{reason}");
    assert_eq!(produce(&avro(2, 7, "Oslo")).0, ErrorCode::INVALID_RECORD);

    let plan = || admin(&node, &["plan", &text(&file), "--json"]);
    assert_eq!(succeed(&plan())["pipelines"][0]["action"], "unchanged");
    let change = |field: &str| {
        fs::write(dir.path().join("order.avsc"), ORDER.replace("}]}", &format!("}}, {field}]}}")))
    };
    change(r#"{"name": "note", "type": "string"}"#).unwrap();
    for ended in [plan(), apply(&node, &file)] {
        let said = ended.stdout + &ended.stderr;
        assert!(
            !ended.status.success() && said.contains("not compatible") && said.contains("note"),
            "{said}"
        );
    }
    let versions = || Http { node: &node, user: "" }.get("/registry/subjects/orders-value/versions");
    change(r#"{"name": "note", "type": "null", "default": null}"#).unwrap();
    let planned = &succeed(&plan())["pipelines"][0]["schemas"];
    assert_eq!(planned[0]["changes"], json!([{"path": "version", "old": 1, "new": 2}]));
    assert_eq!(versions(), json!([1]));
    succeed(&apply(&node, &file));
    assert_eq!(versions(), json!([1, 2]));
    // The id that was unknown a moment ago is found. A null takes no bytes.
    assert_eq!(produce(&avro(2, 7, "Oslo")).0, ErrorCode::NONE);
}

/// A registry that hangs makes a plugin late. Here the short budget does.
#[test]
fn an_ingest_that_reads_schemas_passes_nothing_when_it_is_late() {
    let pipeline = GUARDED.replace("budget_ms: 9000", "budget_ms: 1, on_failure: pass");
    let (node, (_dir, file)) = (Node::start(), project(&pipeline, ORDER));
    succeed(&apply(&node, &file));
    let mut client = WireClient::new(TcpStream::connect(node.bootstrap()).unwrap());
    // One byte is left over after a text that takes longer than the budget.
    let mut value = avro(1, 7, &"\n".repeat(500_000));
    value.push(0);
    loop {
        let answer = client.produce("orders", batch_of(&value));
        assert_ne!(answer.error_code, ErrorCode::NONE);
        // The plugin may not have started yet.
        let is_late = answer.error_message.as_deref().is_some_and(|message| message.contains("budget_ms"));
        if is_late || answer.error_code == ErrorCode::INVALID_RECORD {
            break;
        }
    }
}

const DOUBLING: &str = "\
pipeline: doubling
topics: {orders: {schema: order.avsc}, doubled: {schema: order.avsc}}
stages:
  double:
    from: orders
    plugins: [builtin:decode, {plugin: builtin:jq, config: {program: '.id *= 2'}}, builtin:encode]
    to: doubled
";

#[test]
fn cases_and_trials_use_the_declared_schemas_without_registering_them() {
    let (dir, _) = project(DOUBLING, ORDER);
    let case = "{name: n, input: {orders: [{value: {id: 4, city: Oslo}}]}, output: {doubled: [{value: {id: 8, city: Oslo}}]}}";
    fs::write(dir.path().join("pipeline.test.yaml"), case).unwrap();
    let tested = millstream(&["test", &text(&dir.path().join("pipeline.test.yaml"))]);
    assert!(tested.status.success(), "{}{}", tested.stdout, tested.stderr);

    let node = Node::start();
    let http = Http { node: &node, user: "" };
    let inline = DOUBLING.replace("order.avsc", &json!({"format": "avro", "text": ORDER}).to_string());
    let records = json!([{"value": r#"{"id": 4, "city": "Oslo"}"#}, {"value": r#"{"id": 4, "city": []}"#}]);
    let trial =
        json!({"file": "p.yaml", "text": inline, "stage": "double", "skip_plugins": 1, "records": records});
    let results = &http.call("POST /v1/trials", &trial)["results"];
    assert_eq!(results[0]["outputs"].as_array().map(Vec::len), Some(1), "{results}");
    assert!(results[1]["rejected"].as_str().is_some_and(|reason| reason.contains("city")), "{results}");
    assert_eq!(http.get("/registry/subjects"), json!([]));
}
