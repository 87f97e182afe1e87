//! Commands that need no pipeline: `produce` and `plugin inspect`.

use super::*;

/// Symptom: `produce` refused a line of 2 MB, although its topic takes records of 3 MB. Cause: the client library has a
/// lower limit of its own. Fix: the topic decides, and the error names the line.
#[test]
fn the_topic_decides_how_long_a_line_can_be() {
    let node = Node::start();
    let bootstrap = node.bootstrap();
    for (topic, limit) in [("long", "max.message.bytes=3000000"), ("short", "max.message.bytes=1000")] {
        let create =
            ["topic", "create", topic, "--partitions", "1", "--config", limit, "--bootstrap", &bootstrap];
        let created = millstream(&create);
        assert!(created.status.success(), "{}", created.stderr);
    }
    let produce = |topic: &str, bytes: usize| {
        let (_dir, file) = pipeline_file(&format!("a\n{}\nb\n", "x".repeat(bytes)));
        millstream(&["produce", "-t", topic, "-f", &text(&file), "--bootstrap", &bootstrap])
    };
    let taken = produce("long", 2_000_000);
    assert!(taken.status.success(), "{}", taken.stderr);
    // The short lines are in one batch, which is refused as a whole.
    for (topic, bytes) in [("long", 4_000_000), ("short", 2000)] {
        let refused = produce(topic, bytes);
        assert!(!refused.status.success(), "{}", refused.stdout);
        assert!(refused.stderr.contains("line 2: a record is larger than"), "{}", refused.stderr);
    }
    assert_eq!(stored(&node, "long"), 5);
    assert!(node.stop().status.success());
}

#[test]
fn a_plugin_is_inspected_without_a_node() {
    let inspected = millstream(&["plugin", "inspect", FILTER, "--json"]);
    assert!(inspected.status.success(), "{}", inspected.stderr);
    let found: Value = serde_json::from_str(&inspected.stdout).expect("JSON");
    let bytes = fs::metadata(FILTER).expect("the plugin is there").len();
    assert_eq!((&found["form"], &found["bytes"]), (&json!("transform-batch"), &json!(bytes)));
    let (_dir, file) = pipeline_file("not a component");
    let refused = millstream(&["plugin", "inspect", &text(&file)]);
    assert_eq!(refused.status.code(), Some(1));
    assert!(refused.stderr.starts_with(&format!("error: {}: ", file.display())), "{}", refused.stderr);
    assert_eq!(refused.stderr.lines().count(), 1, "{}", refused.stderr);
}
