//! Results don't depend on the partitions that producers choose for their keys, or the stage stops.

use std::ops::Range;

use super::*;

const CRC32: &str = "consistent_random";
const MURMUR2: &str = "murmur2_random";
const FNV1A: &str = "fnv1a_random";

const JOIN: &str = "\
pipeline: p
topics: {orders: {partitions: 6}, payments: {partitions: 6}, out: {partitions: 1}, dead: {partitions: 1}}
stages:
  s:
    from: [orders, payments]
    plugin: builtin:join
    config: {topics: {order: orders, payment: payments}, within: 1h}
    to: out
";

const COUNT: &str = "\
pipeline: p
topics: {in: {partitions: 6}, out: {partitions: 1}}
stages:
  s:
    from: in
    plugin: builtin:aggregate
    config: {values: {n: count}}
    to: out
";

fn try_apply(node: &Node, text: &str) -> Ended {
    let (_dir, file) = pipeline_file(text);
    apply(node, &file)
}

fn start(text: &str) -> Node {
    let node = Node::start();
    succeed(&try_apply(&node, text));
    node
}

/// Sends records, each with a key, a value, and perhaps a partition.
fn send_all(
    node: &Node,
    topic: &str,
    partitioner: &str,
    records: impl Iterator<Item = (String, String, Option<i32>)>,
) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("partitioner", partitioner);
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    for (key, value, partition) in records {
        let mut record = BaseRecord::to(topic).key(&key).payload(&value);
        record.partition = partition;
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Sends a record like `{"id":"c7"}` with the key `c7` for each number.
fn send_ids(node: &Node, topic: &str, partitioner: &str, ids: Range<u32>) {
    let record = |id| (format!("c{id}"), json!({"id": format!("c{id}")}).to_string(), None);
    send_all(node, topic, partitioner, ids.map(record));
}

/// Waits until the output has this many records, and returns them.
fn outputs(node: &Node, count: usize) -> Vec<Value> {
    assert!(until_at_least(|| stored(node, "out"), count), "{:#}\n{}", status(node), node.stderr());
    read(node, "out").iter().map(|value| serde_json::from_str(value).expect("JSON")).collect()
}

#[track_caller]
fn check_pairs(node: &Node, count: u32) {
    let mut pairs: Vec<String> = outputs(node, count as usize).iter().map(Value::to_string).collect();
    let pair =
        |id| json!({"order": {"id": format!("c{id}")}, "payment": {"id": format!("c{id}")}}).to_string();
    let mut expected: Vec<String> = (0..count).map(pair).collect();
    pairs.sort();
    expected.sort();
    assert_eq!(pairs, expected);
}

/// Checks that each of some groups was counted from 1 to `times`.
#[track_caller]
fn check_counts(node: &Node, groups: usize, times: usize) {
    let outputs = outputs(node, groups * times);
    let with = |count| outputs.iter().filter(|output| output["n"] == count).count();
    assert_eq!((1..=times).map(with).collect::<Vec<_>>(), vec![groups; times]);
}

#[track_caller]
fn check_stops(node: &Node, remedy: &str) {
    assert!(until(|| stage_of(&status(node), "s")["state"] == "failed"), "{:#}", status(node));
    let reason = stage_of(&status(node), "s")["reason"].to_string();
    assert!(reason.contains(remedy), "{reason}");
}

#[test]
fn a_join_finds_all_pairs_with_a_key_for_each_input() {
    let text = JOIN.replace("payments: {partitions: 6}", "payments: {partitions: 4}");
    let node = start(&format!(
        "{text}    by: {{orders: id, payments: $key}}\n    on_error: {{dead_letter: dead}}\n"
    ));
    let order = |id| ("shop".to_owned(), json!({"id": format!("c{id}")}).to_string(), Some(id % 6));
    send_all(&node, "orders", CRC32, (0..60).map(order));
    send_ids(&node, "payments", CRC32, 0..60);
    check_pairs(&node, 60);
    each_record(&node, &["out"], |record| assert!(record.headers().is_none()));
}

#[test]
fn a_dead_letter_behind_by_names_the_place_in_the_input() {
    let text = JOIN.replace("builtin:join", "builtin:aggregate");
    let text =
        text.replace("topics: {order: orders, payment: payments}, within: 1h", "values: {n: {sum: n}}");
    let node = start(&format!("{text}    by: $key\n    on_error: {{dead_letter: dead}}\n"));
    let record = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned(), Some(5));
    send_all(&node, "payments", CRC32, [("a", r#"{"n":1}"#), ("b", "plain text")].into_iter().map(record));
    assert!(until_equal(|| stored(&node, "dead"), 1), "{:#}", status(&node));
    let shown = millstream(&["dlq", "show", "dead", "--bootstrap", &node.bootstrap(), "--json"]);
    let error = &succeed(&shown)["error"];
    assert_eq!(
        [&error["topic"], &error["partition"], &error["offset"]],
        [&json!("payments"), &json!(5), &json!(1)]
    );
}

#[test]
fn a_join_of_two_kinds_of_clients_finds_all_pairs() {
    let node = start(JOIN);
    send_ids(&node, "orders", CRC32, 0..60);
    send_ids(&node, "payments", CRC32, 0..20);
    check_pairs(&node, 20);
    send_ids(&node, "payments", MURMUR2, 20..60);
    check_pairs(&node, 60);
}

#[test]
fn the_state_of_a_deleted_pipeline_is_found_with_by() {
    let node = start(COUNT);
    send_ids(&node, "in", CRC32, 0..10);
    check_counts(&node, 10, 1);
    assert!(admin(&node, &["pipeline", "delete", "p"]).status.success());
    succeed(&try_apply(&node, &format!("{COUNT}    by: id\n")));
    send_ids(&node, "in", MURMUR2, 0..10);
    check_counts(&node, 10, 2);
}

#[test]
fn a_count_stops_at_another_client_even_after_a_restart() {
    let node = start(COUNT);
    send_ids(&node, "in", FNV1A, 0..10);
    check_counts(&node, 10, 1);
    let node = node.kill().start();
    send_ids(&node, "in", MURMUR2, 0..10);
    check_stops(&node, "by: $key");
    succeed(&try_apply(&node, &format!("{COUNT}    by: $key\n")));
    check_counts(&node, 10, 2);
    let node = node.kill().start();
    send_ids(&node, "in", CRC32, 0..10);
    check_counts(&node, 10, 3);
}

#[test]
fn a_partitioner_of_the_producer_works_until_a_key_is_in_two_partitions() {
    let node = start(COUNT);
    let record = |id: i32, shift: i32| (format!("c{id}"), "{}".to_owned(), Some((id + shift) % 6));
    send_all(&node, "in", CRC32, (0..30).chain(0..30).map(|id| record(id, 0)));
    check_counts(&node, 30, 2);
    send_all(&node, "in", CRC32, (0..30).map(|id| record(id, 1)));
    check_stops(&node, "by: $key");
    // No known partitioner would find this state again.
    let with_by = format!("{COUNT}    by: $key\n");
    let refused = try_apply(&node, &with_by);
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(!refused.status.success() && said.contains("pipeline reset p/s --to beginning"), "{said}");
    assert_eq!(stored(&node, "out"), 60);
    succeed(&admin(&node, &["pipeline", "pause", "p", "--json"]));
    succeed(&admin(&node, &["pipeline", "reset", "p/s", "--to", "beginning", "--json"]));
    succeed(&try_apply(&node, &with_by));
    succeed(&admin(&node, &["pipeline", "resume", "p", "--json"]));
    assert_eq!(outputs(&node, 150).iter().filter(|output| output["n"] == 3).count(), 30);
}

#[test]
fn a_large_topic_of_an_unknown_partitioner_is_checked_to_its_end() {
    let node = start(COUNT);
    let value = json!({"padding": "x".repeat(30_000)}).to_string();
    let send = |ids: Range<i32>, partition| {
        send_all(&node, "in", CRC32, ids.map(|id| (format!("c{id}"), value.clone(), Some(partition))));
    };
    send(0..100, 0);
    check_counts(&node, 100, 1);
    send(100..101, 0);
    check_counts(&node, 101, 1);
    let warnings = stage_of(&status(&node), "s")["warnings"].to_string();
    assert!(!warnings.contains("can't check"), "{warnings}");
    send(99..100, 1);
    check_stops(&node, "by: $key");
    assert_eq!(stored(&node, "out"), 101);
}

#[test]
fn rekey_places_an_unchanged_key_by_its_hash() {
    let rekey = "  r: {from: raw, to: in, plugins: [{plugin: builtin:rekey, config: {by: id}}, \
                 {plugin: builtin:filter, config: {field: id, exists: true}}]}\n";
    let node = start(&format!("{}{rekey}", COUNT.replace("{in:", "{raw: {partitions: 6}, in:")));
    send_ids(&node, "raw", CRC32, 0..30);
    send_ids(&node, "in", MURMUR2, 0..30);
    check_counts(&node, 30, 2);
}

#[test]
fn a_group_has_one_result_whatever_partitions_its_records_are_in() {
    let node = start(&COUNT.replace("{values", "{by: [shop, {first: 4, of: day}], values"));
    let values = |at: i32| {
        let day = format!("2026-03-0{at}");
        let unnamed = if at % 2 == 0 { json!({"day": day}) } else { json!({"day": day, "shop": null}) };
        [json!({"shop": "kyoto", "day": day}), json!({"shop": "nara", "day": day}), unnamed]
    };
    let records = (0..6).flat_map(|at| values(at).map(|value| ("k".to_owned(), value.to_string(), Some(at))));
    send_all(&node, "in", CRC32, records);
    check_counts(&node, 3, 6);
}

#[test]
fn an_earlier_plugin_can_make_the_field_of_a_group() {
    let plugins = "plugins: [{plugin: builtin:csv-lines, config: {columns: [shop, amount]}}, \
                   {plugin: builtin:aggregate, config: {by: shop, values: {n: count}}}]";
    let node = start(&COUNT.replace("plugin: builtin:aggregate\n    config: {values: {n: count}}", plugins));
    let records = (0..12).map(|at| ("k".to_owned(), format!("shop{},1", at / 6), Some(at % 6)));
    send_all(&node, "in", CRC32, records);
    check_counts(&node, 2, 6);
}

#[test]
fn a_partitioned_table_must_place_its_keys_like_the_input() {
    let text = "\
pipeline: p
topics: {in: {partitions: 6}, rows: {partitions: 6, config: {cleanup.policy: compact}}, out: {partitions: 1}}
stages:
  s:
    from: in
    tables: {row: {topic: rows, partitioned: true}}
    plugin: builtin:enrich
    config: {table: row}
    to: out
";
    let node = start(text);
    send_ids(&node, "rows", MURMUR2, 0..20);
    // The table is complete when the stage starts.
    let node = node.kill().start();
    send_ids(&node, "in", MURMUR2, 0..20);
    outputs(&node, 20);
    send_ids(&node, "in", CRC32, 0..20);
    check_stops(&node, "by: $key");
    succeed(&try_apply(&node, &format!("{text}    by: $key\n")));
    assert!(outputs(&node, 40).iter().all(|output| output["row"]["id"] == output["id"]));
}
