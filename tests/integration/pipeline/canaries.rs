//! Canaries and rollbacks of plugins with state.

use super::*;

const KEEPING: &str = test_plugins::CONFORMANCE_KEEPING;

/// Returns the configuration of a version that writes a value at the offset `at`, and reads it at the next one.
fn version(format: u32, older: &[u32], at: usize) -> Value {
    json!({
        "init": [{"call": "stores.open", "store": "s", "format": format, "older": older}],
        "calls": [
            {"record": at, "call": "stores.write", "store": "s", "changes": [{"key": "a", "value": "kept"}]},
            {"record": at + 1, "call": "stores.get", "store": "s", "keys": ["a"]},
        ],
    })
}

fn crashing(at: usize) -> Value {
    let mut config = version(2, &[1], at);
    config["trap"] = json!({"record": at + 1});
    config
}

fn start(plugin: &str, config: &Value) -> Node {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{in: {{partitions: 1}}, out: {{partitions: 1}}}}\n\
         plugins: {{f: {{file: '{plugin}', config: {config}}}}}\nstages: {{s: {{from: in, plugin: f, to: out}}}}\n"
    ));
    succeed(&apply(&node, &file));
    node
}

fn deploy(node: &Node, config: &Value, more: &[&str]) -> Ended {
    admin(node, &[&["plugin", "deploy", "p/f", "--json", "--config", &config.to_string()], more].concat())
}

fn assert_refused(ended: &Ended, reason: &str) {
    assert!(!ended.status.success() && ended.stderr.contains(reason), "{}{}", ended.stdout, ended.stderr);
}

fn pass(node: &Node, records: usize) {
    let expected = stored(node, "out") + records;
    let producer = producer(&node.bootstrap());
    (0..records).for_each(|_| produce(&producer, "in", "x"));
    assert!(until_equal(|| stored(node, "out"), expected), "{:#}", status(node));
}

#[test]
fn a_canary_is_refused_until_the_active_version_reads_its_state() {
    let node = start(KEEPING, &version(1, &[], 0));
    let canary = || deploy(&node, &crashing(0), &["--partitions", "0"]);
    assert_refused(&canary(), "it writes format 2 to store \"s\", which version 1 can't read");
    let stateless = deploy(&node, &json!({}), &[HOSTILE, "--partitions", "0"]);
    assert_refused(&stateless, "only one of the two versions keeps state");
    succeed(&deploy(&node, &version(1, &[2], 0), &[]));
    succeed(&canary());
    pass(&node, 1);
    pass(&node, 1);
    let seen = read(&node, "out").remove(1);
    assert!(seen.contains("kept") && seen.contains("\"format\":2"), "{seen}");
}

#[test]
fn a_canary_whose_settings_change_the_state_is_refused() {
    let config = |window: &str| json!({"window": window, "values": {"n": "count"}});
    let node = start("builtin:aggregate", &config("1m"));
    assert_refused(
        &deploy(&node, &config("5m"), &["--partitions", "0"]),
        "is refused, because a rollback would be unsafe: from version",
    );
}

#[test]
fn no_version_is_rolled_back_into_one_that_cannot_read_the_state() {
    let node = start(KEEPING, &version(1, &[], 0));
    pass(&node, 1000);
    succeed(&deploy(&node, &crashing(1000), &[]));
    pass(&node, 1);
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", "x");
    assert!(until(|| stage_of(&status(&node), "s")["state"] == "failed"), "{:#}", status(&node));
    assert!(!node.stderr().contains("rolling back"), "{}", node.stderr());
    // A build gives the old version its own state back, and sends no record again.
    let outcome = succeed(&admin(&node, &["plugin", "rollback", "p/f", "--rebuild", "--json"]));
    assert_eq!([&outcome["version"], &outcome["build"]["checkpoint"]], [1, 1], "{outcome:#}");
    assert!(until_equal(|| stored(&node, "out"), 1002), "{:#}", status(&node));
    pass(&node, 1);
}
