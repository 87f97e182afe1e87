//! `builtin:jq` on a node: in all positions, at its limits, and with mistakes in its program.

use rdkafka::message::Headers as _;

use super::*;

const PIPELINE: &str = r#"
pipeline: shop
topics: {orders: {partitions: 2}, items: {partitions: 2}, gifts: , counts: , rejected: }
ingests:
  check:
    {topic: orders, plugin: builtin:jq, config: {program: 'del(.card)'}, budget_ms: 9000}
stages:
  split:
    from: orders
    plugins:
      - {plugin: builtin:jq, config: {program: 'select(.id != $test)', args: {test: 0}}}
      - plugin: builtin:jq
        config:
          program: |
            def forever: 1 + forever;
            .id as $order | .items[]
            | if .sku == "loop" then until(false; .) elif .sku == "recurse" then forever end
            | .order.id = $order
            | emit({topic: (if .price == 0 then "gifts" else "items" end)})
    to: [items, gifts]
    on_error: {dead_letter: rejected}
  count:
    from: items
    plugins:
      - {plugin: builtin:jq, config: {program: 'emit({key: .sku})'}}
      - {plugin: builtin:aggregate, config: {emit: change, values: {n: count}}}
    to: counts
views:
  skus:
    {from: orders, plugin: builtin:jq, config: {program: '.items[].sku', raw_output: true}, budget_ms: 9000}
plugins:
  jq: {file: builtin:jq, limits: {call_timeout_ms: 60s}}
"#;

fn sorted(node: &Node, topic: &str) -> Vec<String> {
    let mut values = read(node, topic);
    values.sort();
    values
}

#[test]
fn programs_run_in_ingests_chains_and_views() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(PIPELINE);
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    let orders = [
        r#"{"id":0,"items":[{"sku":"test"}]}"#,
        r#"{"id":12345678901234567890,"card":"4111","items":[{"sku":"a","price":1.10},{"sku":"b","price":0}]}"#,
        r#"{"id":2,"items":[{"sku":"a","price":1},{"sku":"loop"}]}"#,
        r#"{"id":3,"items":[{"sku":"recurse"}]}"#,
        r#"{"id":4,"items":[{"sku":"a","price":2}]}"#,
    ];
    for (partition, order) in [0, 0, 1, 1, 1].into_iter().zip(orders) {
        let record = BaseRecord::<(), _>::to("orders").partition(partition).payload(order);
        producer.send(record).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
    let is_done = || ["counts", "rejected"].iter().all(|topic| stored(&node, topic) == 2);
    assert!(until(is_done), "{:#}", status(&node));

    let items = [
        r#"{"sku":"a","price":1.10,"order":{"id":12345678901234567890}}"#,
        r#"{"sku":"a","price":2,"order":{"id":4}}"#,
    ];
    assert_eq!(sorted(&node, "items"), items);
    assert_eq!(read(&node, "gifts"), [r#"{"sku":"b","price":0,"order":{"id":12345678901234567890}}"#]);
    assert!(!read(&node, "orders").concat().contains("card"));
    // The two items came from different partitions.
    assert!(read(&node, "counts")[1].contains(r#""n":2"#), "{:?}", read(&node, "counts"));
    // A view rejects the orders with two outputs.
    assert_eq!(sorted(&node, "skus"), ["a", "recurse", "test"]);
    let mut reasons = Vec::new();
    each_record(&node, &["rejected"], |letter| {
        let reason = letter.headers().expect("a letter has headers").get(0).value.expect("a reason");
        reasons.push(String::from_utf8_lossy(reason).into_owned());
    });
    assert!(reasons[0].contains("100000 steps") && reasons[1].contains("recurses too deeply"), "{reasons:?}");

    check_places_of_mistakes(&node);
    assert!(node.stop().status.success());
}

/// In each file, the mistake is at `oops`.
fn check_places_of_mistakes(node: &Node) {
    let stage = "stages:\n  a:\n    from: orders\n    to: items\n    plugin: builtin:jq\n";
    for rest in [
        "    config: {program: .a | oops}\n",
        "    config:\n      program: |  # é\n\n        \"a\" |\n          \"é\" | oops\n",
        "    config:\r\n      program: >-\r\n        .a |\r\n\r\n        .b |\r\n        oops\r\n",
        "    config:\n      program: '\"it''s\" |\n        oops'\n",
        "    config: {\"program\": \"\\\"\\u00e9\\\" |\\n oops\"}\n",
        "plugins:\n  jq: {file: builtin:jq, config: {program: '1, oops'}}\n",
    ] {
        let content = format!("\u{feff}pipeline: wrong\n{stage}{rest}");
        let (_dir, file) = pipeline_file(&content);
        let before = content.split("oops").next().expect("a first part");
        let column = before.lines().last().expect("a line").chars().count() + 1;
        let place = format!("pipeline.yaml:{}:{column}: error: ", before.lines().count());
        let ended = admin(node, &["validate", &text(&file)]);
        assert_eq!(ended.status.code(), Some(1));
        assert!(ended.stderr.contains(&place), "{place}\n{rest}\n{}", ended.stderr);
        assert!(ended.stderr.contains("\"program\": the function oops/0 is not defined"), "{}", ended.stderr);
    }
}
