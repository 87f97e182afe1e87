//! The state of a stage is read from outside: with `millstream state`, and in the status.

use super::*;

/// Counts the records of each key, in its store `counts`.
const TALLY: &str = test_plugins::TALLY;

fn counting() -> String {
    format!(
        "pipeline: p\ntopics: {{in: {{partitions: 2}}, out: {{partitions: 2}}}}\nplugins: {{tally: {TALLY}}}\n\
         stages:\n  count: {{from: in, plugin: tally, to: out}}\n"
    )
}

fn state(node: &Node, args: &[&str]) -> Ended {
    admin(node, &[&["state"], args].concat())
}

fn get(node: &Node, key: &str) -> Ended {
    state(node, &["get", "p/count/counts", key])
}

/// Returns the JSON objects that a command prints, each on a line of its own.
fn entries(ended: &Ended) -> Vec<Value> {
    assert!(ended.status.success(), "{}{}", ended.stdout, ended.stderr);
    ended.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

fn produce_keys(node: &Node, keys: &[&str]) {
    let producer = producer(&node.bootstrap());
    for key in keys {
        let record = BaseRecord::to("in").key(*key).payload("x");
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

#[test]
fn the_state_of_a_stage_can_be_read() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&counting());
    succeed(&apply(&node, &file));
    produce_keys(&node, &["alice", "bob", "alice", "al\x1b"]);
    let counts = [("alice", "2\n"), ("bob", "1\n"), ("al\x1b", "1\n")];
    let is_counted = || counts.iter().all(|(key, count)| get(&node, key).stdout == *count);
    assert!(until(is_counted), "{:#}\n{}", status(&node), node.stderr());

    let missing = get(&node, "carol");
    assert_eq!(missing.status.code(), Some(1));
    assert!(missing.stderr.contains("there is no such key"), "{}", missing.stderr);
    let wrong = state(&node, &["scan", "p/cuont/counts"]);
    assert!(wrong.stderr.contains("has no stage \"cuont\""), "{}", wrong.stderr);

    let all = entries(&state(&node, &["export", "p/count/counts"]));
    assert_eq!(all.len(), 3, "{all:?}");
    let of_prefix = entries(&state(&node, &["scan", "p/count/counts", "--prefix", "al", "--json"]));
    let expected: Vec<&Value> =
        all.iter().filter(|entry| entry["key"].as_str().is_some_and(|key| key.starts_with("al"))).collect();
    assert_eq!(of_prefix.iter().collect::<Vec<_>>(), expected);
    let first = state(&node, &["scan", "p/count/counts", "--limit", "1"]);
    assert!(
        first.stdout.lines().count() == 2 && first.stderr.contains("there may be more"),
        "{}",
        first.stderr
    );
    let text = state(&node, &["scan", "p/count/counts"]).stdout;
    assert!(text.contains("al\u{fffd}") && !text.contains('\x1b'), "{text:?}");

    let partitions = succeed(&state(&node, &["list", "p/count", "--json"]));
    let brokers = [&partitions[0]["broker"], &partitions[1]["broker"]];
    assert_eq!(brokers, [&json!(1), &json!(1)], "{partitions:#}");
    let keys = |partition: usize| partitions[partition]["keys"].as_u64().expect("a number");
    assert_eq!(keys(0) + keys(1), 3, "{partitions:#}");
    assert_eq!(stage_of(&status(&node), "count")["state_partitions"], {
        let part = |of: &Value| {
            json!({
                "partition": of["partition"], "keys": of["keys"], "bytes": of["bytes"], "restoring": null, "broker": 1,
            })
        };
        json!([part(&partitions[0]), part(&partitions[1])])
    });
    assert!(admin(&node, &["status"]).stdout.contains("p/count: state: "));
    assert!(node.stop().status.success());
}

/// While a partition is not open, nobody knows whether it has a key.
#[test]
fn a_key_is_never_reported_as_missing_while_its_partition_is_not_open() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&counting());
    succeed(&apply(&node, &file));
    produce_keys(&node, &["alice"]);
    let is_counted = |node: &Node| {
        let got = get(node, "alice");
        assert!(!got.stderr.contains("there is no such key"), "{}", got.stderr);
        got.stdout == "1\n"
    };
    assert!(until(|| get(&node, "alice").stdout == "1\n"), "{:#}\n{}", status(&node), node.stderr());
    let node = node.kill().start();
    assert!(until(|| is_counted(&node)), "{:#}\n{}", status(&node), node.stderr());
    succeed(&admin(&node, &["pipeline", "pause", "p", "--json"]));
    let paused = get(&node, "alice");
    assert_eq!(paused.status.code(), Some(1));
    assert!(paused.stderr.contains("can't be read now"), "{}", paused.stderr);
    let exported = state(&node, &["export", "p/count/counts"]);
    assert_eq!((exported.status.code(), exported.stdout.as_str()), (Some(1), ""), "{}", exported.stderr);
    assert!(exported.stderr.contains("was not read completely"), "{}", exported.stderr);
    assert!(node.stop().status.success());
}

/// The producer has spread the records of a customer over all partitions.
#[test]
fn a_stage_counts_by_a_field_of_the_value() {
    let node = Node::start();
    let text = counting().replace("from: in", "from: in, by: customer");
    let (_dir, file) = pipeline_file(&text);
    succeed(&apply(&node, &file));
    let produce = |partition| {
        let record = BaseRecord::to("in").partition(partition).key("eve").payload(r#"{"customer":"eve"}"#);
        let producer = producer(&node.bootstrap());
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        producer.flush(patience()).expect("everything is acknowledged");
    };
    [0, 1, 0, 1].into_iter().for_each(produce);
    let has = |count: &str| get(&node, "eve").stdout == count;
    assert!(until(|| has("4\n")), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(entries(&state(&node, &["export", "p/count/counts"])).len(), 1);

    // The topic between the stages has the only copy of a record that the first stage has sent on.
    succeed(&admin(&node, &["pipeline", "pause", "p/count", "--json"]));
    produce(0);
    assert!(until_equal(|| stored(&node, "__by.p.count"), 5), "{:#}\n{}", status(&node), node.stderr());
    for topic in ["__state.p.count", "__by.p.count"] {
        let refused = millstream(&["topic", "delete", topic, "--bootstrap", &node.bootstrap()]);
        assert!(!refused.status.success() && refused.stderr.contains("needs it"), "{}", refused.stderr);
    }
    let (_dir, without_by) = pipeline_file(&counting());
    let refused = apply(&node, &without_by);
    let said = format!("{}{}", refused.stdout, refused.stderr);
    assert!(!refused.status.success() && said.contains("could skip records that wait"), "{said}");
    assert!(admin(&node, &["pipeline", "delete", "p"]).status.success());
    assert!(until(|| node.stderr().contains("keeping the topic")), "{}", node.stderr());
    succeed(&apply(&node, &file));
    assert!(until(|| has("5\n")), "{:#}\n{}", status(&node), node.stderr());

    let described = || {
        let args = ["group", "describe", "p.count.by", "--bootstrap", &node.bootstrap(), "--json"];
        succeed(&millstream(&args))
    };
    assert!(until_equal(|| described()["lag"].clone(), 0), "{:#}", described());
    assert!(admin(&node, &["pipeline", "delete", "p"]).status.success());
    let topics = || millstream(&["topic", "list", "--internal", "--bootstrap", &node.bootstrap()]).stdout;
    assert!(until(|| !topics().contains("__by.p.count")), "{}", node.stderr());

    // The state is still there, because the first stage does not send the old records again.
    succeed(&apply(&node, &file));
    produce(1);
    assert!(until(|| has("6\n")), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(succeed(&apply(&node, &file))["warnings"], json!([]));
    let (_dir, other_by) = pipeline_file(&text.replace("by: customer", "by: shop"));
    // No old record has this field.
    let failed = apply(&node, &other_by);
    assert!(!failed.status.success() && failed.stderr.contains("apply with --swap"), "{}", failed.stderr);
    let swapped = admin(&node, &["apply", "--swap", "--json", &super::text(&other_by)]);
    let warnings = succeed(&swapped)["warnings"].to_string();
    assert!(warnings.contains("pipeline rebuild p"), "{warnings}");
    assert!(node.stop().status.success());
}
