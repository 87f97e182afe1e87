//! The built-in plugins for everyday jobs together: generate, parse, dedupe, throttle, and an aggregate behind them.

use std::collections::BTreeSet;

use rdkafka::message::Headers as _;

use super::*;

/// 2026-03-01T00:00:00Z
const MARCH: i64 = 1_772_323_200_000;
const RECORDS: usize = 1200;

const PIPELINE: &str = "\
pipeline: p
topics:
  lines: {partitions: 3, config: {retention.ms: -1}}
  unique: {partitions: 3}
  few: {partitions: 2}
  rest: {partitions: 1}
  totals: {partitions: 1}
sources:
  lines:
    plugin: builtin:generate
    config:
      count: 1200
      rate: 1000
      start: 2026-03-01T00:00:00Z
      key: $sequence
      value: {$text: ['id=', $sequence, ' user=', {$integer: [1, 40]}]}
    to: lines
stages:
  unique:
    from: lines
    plugins:
      - {plugin: builtin:parse, config: {format: logfmt, types: {id: integer, user: integer}}}
      - {plugin: builtin:dedupe, config: {by: user, within: 1m}}
    to: unique
  few:
    from: unique
    plugin: builtin:throttle
    config: {limit: 5, per: 1m, excess: {to: rest}}
    to: [few, rest]
  totals:
    from: unique
    plugin: builtin:aggregate
    config: {by: [], window: 1h, values: {n: count, users: {distinct: user}, last: {last: id}}}
    to: totals
";

/// Returns the ids in a topic. Each record must still have the key and the time that the source gave it.
fn ids(node: &Node, topic: &str) -> Vec<i64> {
    let mut ids = Vec::new();
    each_record(node, &[topic], |record| {
        let value: Value = serde_json::from_slice(record.payload().expect("a value")).expect("JSON");
        let id = value["id"].as_i64().expect("an id");
        assert_eq!(record.key(), Some(id.to_string().as_bytes()));
        assert_eq!(record.timestamp().to_millis(), Some(MARCH + (id - 1) * 1000));
        // Only `last` needs the order of the origin. No header of a shuffle is left.
        let headers = record.headers().map(|headers| (headers.count(), headers.get(0).key));
        assert_eq!(headers, (topic == "unique").then_some((1, "__order")));
        ids.push(id);
    });
    ids.sort_unstable();
    ids
}

#[test]
fn the_results_are_those_of_a_plain_computation_after_a_crash() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(PIPELINE);
    succeed(&apply(&node, &file));
    assert!(until_at_least(|| stored(&node, "lines"), 1), "{:#}\n{}", status(&node), node.stderr());
    let node = node.kill().start();
    assert!(until_at_least(|| stored(&node, "lines"), RECORDS), "{:#}\n{}", status(&node), node.stderr());
    succeed(&admin(&node, &["pipeline", "flush", "p", "--json"]));

    let numbers = |line: &String| {
        let (id, user) = line.trim_start_matches("id=").split_once(" user=").expect("two fields");
        (id.parse().expect("a number"), user.parse().expect("a number"))
    };
    let mut lines: Vec<(i64, i64)> = read(&node, "lines").iter().map(numbers).collect();
    lines.sort_unstable();
    assert!(lines.iter().map(|(id, _)| *id).eq((1..).take(RECORDS)));
    let (mut passed, mut unique) = (BTreeMap::<i64, i64>::new(), Vec::new());
    for &(id, user) in &lines {
        if passed.get(&user).is_none_or(|before| id - before >= 60) {
            passed.insert(user, id);
            unique.push(id);
        }
    }
    assert_eq!(ids(&node, "unique"), unique);
    let minutes = || unique.chunk_by(|id, next| (id - 1) / 60 == (next - 1) / 60);
    assert_eq!(ids(&node, "few"), Vec::from_iter(minutes().flat_map(|ids| ids.iter().take(5).copied())));
    assert_eq!(ids(&node, "rest"), Vec::from_iter(minutes().flat_map(|ids| ids.iter().skip(5).copied())));
    let users = BTreeSet::from_iter(lines.iter().map(|(_, user)| user)).len();
    let totals = json!({"start": MARCH, "end": MARCH + 3_600_000, "last": unique.last(), "n": unique.len(), "users": users});
    let written: Vec<Value> =
        read(&node, "totals").iter().map(|json| serde_json::from_str(json).expect("JSON")).collect();
    assert_eq!(written, [totals]);
    assert!(node.stop().status.success());
}

const PATHS: &str = "
pipeline: p
topics: {orders: {partitions: 1}, kept: {partitions: 3}, totals: {config: {retention.ms: -1}}}
sources:
  orders:
    plugin: builtin:generate
    config:
      count: 12
      key: shop.name
      value: {shop.name: a, log.at: 1700000000, items: [{n: $sequence, price: '1.25'}, {tag: x}]}
    to: orders
stages:
  keep:
    from: orders
    plugins:
      - {plugin: builtin:filter, config: {field: items.n, gt: 2}}
      - {plugin: builtin:mask, config: {hide: [items.1.tag], round: {items.0.price: 1}}}
    to: kept
  totals:
    from: kept
    time: log.at
    plugin: builtin:aggregate
    config: {by: [shop.name], window: 1s, values: {sum: {sum: items.price}, tag: {last: items.tag}}}
    to: totals
";

#[test]
fn a_path_means_the_same_for_plugins_and_the_host() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(PATHS);
    succeed(&apply(&node, &file));
    assert!(until_equal(|| read(&node, "kept").len(), 10), "{:#}\n{}", status(&node), node.stderr());
    succeed(&admin(&node, &["pipeline", "flush", "p", "--json"]));
    let totals = r#"{"shop.name":"a","start":1700000000000,"end":1700000001000,"sum":13,"tag":"***"}"#;
    assert_eq!(read(&node, "totals"), [totals]);
    assert!(node.stop().status.success());
}
