//! Pipelines with a prefix share limits. A stage at a limit waits, and continues without a gap when the limit is raised.

use super::*;

/// Applies a pipeline whose stage has the name `name`. It reads `name-in`, writes `name-out`, and would skip bad records.
fn start(node: &Node, prefix: &str, name: &str, rest: &str) {
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: {prefix}{name}\ntopics: {{{name}-in: {{partitions: 1}}, {name}-out: {{partitions: 1}}, \
         rows: {{partitions: 1, config: {{cleanup.policy: compact}}}}}}\n\
         stages:\n  {name}: {{from: {name}-in, to: {name}-out, on_error: skip, {rest}}}\nplugins: {{tally: {}}}\n",
        test_plugins::TALLY
    ));
    succeed(&apply(node, &file));
}

fn limits(node: &Node, args: &[&str]) -> Value {
    succeed(&admin(node, &[&["limits"], args, &["--json"]].concat()))
}

/// Writes records with keys of 1,000 bytes.
fn write(node: &Node, topic: &str, keys: std::ops::Range<usize>) {
    let producer = producer(&node.bootstrap());
    for key in keys {
        let key = format!("{key:01000}");
        let record = BaseRecord::to(topic).key(&key).payload("{}");
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

fn await_reason(node: &Node, stage: &str, expected: &str) {
    let has_reason =
        || stage_of(&status(node), stage)["reason"].as_str().is_some_and(|why| why.contains(expected));
    assert!(until(has_reason), "{:#}\n{}", status(node), node.stderr());
}

fn await_records(node: &Node, topic: &str, count: usize) {
    assert!(until_equal(|| stored(node, topic), count), "{:#}\n{}", status(node), node.stderr());
}

#[test]
fn limits_are_set_listed_and_deleted() {
    let node = Node::start();
    limits(&node, &["set", "shop.*", "--cpu", "50", "--state", "1GB"]);
    limits(&node, &["set", "shop.", "--memory", "1MiB", "--cpu", "none"]);
    let node = node.kill().start();
    let shop =
        json!({"cpu_percent_max": null, "memory_bytes_max": 1 << 20, "state_bytes_max": 1_000_000_000});
    assert_eq!(limits(&node, &["list"]), json!({"shop.": shop}));
    let refused = |args: &[&str], expected: &str| {
        let ended = admin(&node, &[&["limits"], args].concat());
        assert!(!ended.status.success() && ended.stderr.contains(expected), "{args:?}: {}", ended.stderr);
    };
    refused(&["set", "a b", "--cpu", "1"], "no pipeline's name can begin with \"a b\"");
    refused(&["set", "a", "--state", "0"], "more than 0");
    refused(&["delete", "shop"], "has no limits");
    limits(&node, &["delete", "shop."]);
    assert_eq!(limits(&node, &["list"]), json!({}));
}

#[test]
fn the_pipelines_of_a_prefix_share_its_state() {
    let node = Node::start();
    limits(&node, &["set", "shop.", "--state", "100kB"]);
    for (prefix, name) in [("shop.", "a"), ("shop.", "b"), ("other.", "c")] {
        start(&node, prefix, name, "plugin: tally");
    }
    write(&node, "a-in", 0..70);
    await_records(&node, "a-out", 70);
    write(&node, "b-in", 0..70);
    await_reason(&node, "b", "`millstream limits set shop. --state SIZE`");
    assert!(stored(&node, "b-out") < 30);
    // Keys that the state has can still be changed, and other prefixes have no limit.
    write(&node, "a-in", 0..70);
    write(&node, "c-in", 0..200);
    await_records(&node, "a-out", 140);
    await_records(&node, "c-out", 200);
    succeed(&admin(&node, &["pipeline", "delete", "shop.a", "--json"]));
    await_records(&node, "b-out", 70);
    assert_eq!(read(&node, "b-out"), ["1"; 70]);
}

#[test]
fn tables_count_as_state() {
    let node = Node::start();
    limits(&node, &["set", "shop.", "--state", "10kB"]);
    start(
        &node,
        "shop.",
        "a",
        "plugin: builtin:enrich, tables: {row: rows}, config: {table: row, missing: drop}",
    );
    write(&node, "rows", 0..20);
    write(&node, "a-in", 0..20);
    await_reason(&node, "a", "10000 bytes of state");
    limits(&node, &["delete", "shop."]);
    await_records(&node, "a-out", 20);
}

#[test]
fn a_running_stage_keeps_to_new_limits_of_memory_and_cpu() {
    let node = Node::start();
    start(&node, "shop.", "a", "plugin: tally");
    write(&node, "a-in", 0..1);
    await_records(&node, "a-out", 1);
    limits(&node, &["set", "shop.", "--memory", "64KiB"]);
    write(&node, "a-in", 1..5);
    await_reason(&node, "a", "`millstream limits set shop. --memory SIZE`");
    limits(&node, &["set", "shop.", "--memory", "none", "--cpu", "1"]);
    let mut written = 5;
    let is_throttled = until(|| {
        write(&node, "a-in", written..written + 500);
        written += 500;
        stage_of(&status(&node), "a")["warnings"].to_string().contains("1 % of a CPU core")
    });
    assert!(is_throttled, "{:#}", status(&node));
    limits(&node, &["delete", "shop."]);
    await_records(&node, "a-out", written);
}
