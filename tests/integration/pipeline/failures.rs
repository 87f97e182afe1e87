//! Stages whose plugin fails, whose records are refused, or whose topic is deleted.

use super::*;

/// `tests/integration/hostile/plugins.rs` tests each kind of failure.
#[test]
fn a_failed_stage_is_reported_with_its_position_and_others_continue() {
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: misbehaving\nplugins: {{hostile: {HOSTILE}}}\n\
         topics: {{in-good: {{partitions: 1}}, in-bad: {{partitions: 1}}, out: {{partitions: 1}}}}\n\
         stages:\n  good: {{from: in-good, plugin: hostile, to: out}}\n  bad: {{from: in-bad, plugin: hostile, to: out}}\n"
    ));
    let node = Node::start();
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    for value in ["harmless", "panic"] {
        produce(&producer, "in-bad", value);
        producer.flush(patience()).expect("everything is acknowledged");
    }
    let mut stage = Value::Null;
    until(|| {
        stage = stage_of(&status(&node), "bad").clone();
        stage["state"] == "failed"
    });
    assert_eq!((&stage["topic"], &stage["partition"]), (&json!("in-bad"), &json!(0)), "{stage:#}");
    let readable = admin(&node, &["status"]);
    assert!(
        readable.stdout.contains("misbehaving/bad: failed in plugin hostile at in-bad-0"),
        "{}",
        readable.stdout
    );
    produce(&producer, "in-good", "later");
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), 2), "{:#}", status(&node));
    assert_eq!(read(&node, "out"), ["harmless", "later"]);
    assert_eq!(stage_of(&status(&node), "good")["state"], "running");
    assert!(node.stop().status.success());
}

/// A record that the output topic refuses becomes a dead letter. A stage whose input topic is deleted waits until the
/// topic exists again.
#[test]
fn a_stage_handles_refused_records_and_deleted_topics() {
    let (_dir, file) = pipeline_file(
        "pipeline: narrow\ntopics:\n  in: {partitions: 1}\n  out: {partitions: 1, config: {max.message.bytes: 2000}}\n  dead: {partitions: 1}\n\
         stages:\n  copy: {from: in, to: out, on_error: {dead_letter: dead}}\n",
    );
    let node = Node::start();
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    // The digits hardly repeat, so that no codec can compress them well.
    let large: String =
        (0_u64..10_000).map(|at| at.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_string()).collect();
    for value in ["before", &large, "behind"] {
        produce(&producer, "in", value);
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until(|| stored(&node, "out") == 2 && stored(&node, "dead") == 1), "{:#}", status(&node));
    assert_eq!(read(&node, "dead"), [large]);
    // A stage counts records after their commit, so consumers may see them first.
    assert!(until_equal(|| stage_of(&status(&node), "copy")["records_in"].clone(), 3), "{:#}", status(&node));
    let stage = stage_of(&status(&node), "copy").clone();
    assert_eq!((&stage["state"], &stage["records_rejected"]), (&json!("running"), &json!(1)), "{stage:#}");

    let deleted = millstream(&["topic", "delete", "in", "--bootstrap", &node.bootstrap()]);
    assert!(deleted.status.success(), "{}", deleted.stderr);
    let waits = || {
        let stage = stage_of(&status(&node), "copy").clone();
        stage["state"] == "waiting"
            && stage["reason"].as_str().is_some_and(|why| why.contains("\"in\" does not exist"))
    };
    assert!(until(waits), "{:#}", status(&node));
    succeed(&apply(&node, &file));
    assert!(until(|| stage_of(&status(&node), "copy")["state"] == "running"), "{:#}", status(&node));
    produce(&producer, "in", "again");
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), 3), "{:#}", status(&node));
    assert!(node.stop().status.success());
}
