//! Pipeline files with mistakes: the node refuses them, and the running pipeline continues.

use super::*;

/// Mistakes: a text in `FILTERING`, its replacement, and the expected position, message and remedy.
const MISTAKES: [(&str, &str, &str); 7] = [
    ("topics:", "topcis:", ":2:1: error: unknown key \"topcis\" in the pipeline; did you mean \"topics\"?"),
    ("from: all", "from: al", ":9:11: error: topic \"al\" does not exist; did you mean \"all\"?"),
    ("    to: some\n", "", ":9:5: error: stage \"keep\" has no \"to\"; add \"to: ...\""),
    ("FILTER", "gone.wasm", ":6:11: error: cannot read \"gone.wasm\" of plugin \"filter\""),
    ("FILTER", "pipeline.yaml", ":6:11: error: \"pipeline.yaml\" of plugin \"filter\""),
    (
        "plugin: filter",
        "plugin: fliter",
        ":10:13: error: plugin \"fliter\" is not declared; did you mean \"filter\"?",
    ),
    ("field: status, gte", "feld: status, gte", ":10:13: error: plugin \"filter\" in stage \"keep\""),
];

#[test]
fn a_pipeline_keeps_running_if_later_files_have_mistakes() {
    let node = Node::start();
    let producer = producer(&node.bootstrap());
    let (dir, file) = pipeline_file(&FILTERING.replace("FILTER", FILTER));
    succeed(&apply(&node, &file));
    let validated = admin(&node, &["validate", &text(&file)]);
    assert!(validated.status.success(), "{}", validated.stderr);
    check_filter(&node, &producer, 1);
    for (turn, (from, to, expected)) in (2..).zip(MISTAKES) {
        assert!(FILTERING.contains(from), "{from}");
        let bad = dir.path().join("pipeline.yaml");
        fs::write(&bad, FILTERING.replacen(from, to, 1).replace("FILTER", FILTER))
            .expect("a writable directory");
        for command in ["validate", "apply"] {
            let ended = admin(&node, &[command, &text(&bad)]);
            assert_eq!(ended.status.code(), Some(1), "{command} {to}: {}", ended.stderr);
            assert!(
                ended.stderr.contains(&format!("{}{expected}", bad.display())),
                "{command}: {}",
                ended.stderr
            );
            let lines: Vec<_> = ended.stderr.lines().filter(|line| line.contains(": error: ")).collect();
            assert!(lines.iter().all(|line| line.contains("; ")), "no remedy: {lines:?}");
        }
        check_filter(&node, &producer, turn);
    }
    let listed = admin(&node, &["pipeline", "list"]);
    assert_eq!(listed.stdout.trim(), "filtering");
    assert!(node.stop().status.success());
}

/// Produces three records, and checks that the filter keeps the one with an error status.
fn check_filter(node: &Node, producer: &ThreadedProducer<DefaultProducerContext>, turn: usize) {
    for status in [200, 404, 399] {
        produce(producer, "all", &json!({"turn": turn, "status": status}).to_string());
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_at_least(|| stored(node, "some"), turn), "{:#}", status(node));
    let kept: Vec<Value> =
        read(node, "some").iter().map(|value| serde_json::from_str(value).expect("JSON")).collect();
    let expected: Vec<_> = (1..=turn).map(|turn| json!({"turn": turn, "status": 404})).collect();
    assert_eq!(kept, expected);
}

/// The node checks a file against its settings, its topics, and the other pipelines.
#[test]
fn a_file_is_checked_against_the_node() {
    let node = Node::start();
    let copy = |name: &str, from: &str, to: &str, more: &str| {
        pipeline_file(&format!(
            "pipeline: {name}\ntopics:\n  {to}: {{partitions: 1{more}}}\nstages:\n  copy: {{from: {from}, to: {to}, group: g-{from}}}\n"
        ))
    };
    let (_dir, source) = pipeline_file(
        "pipeline: source\ntopics:\n  a: {partitions: 1}\n  b: {partitions: 1}\nstages:\n  copy: {from: a, to: b, group: g}\n",
    );
    succeed(&apply(&node, &source));
    let refused = |file: &(TempDir, PathBuf), expected: &str| {
        for command in ["validate", "apply"] {
            let ended = admin(&node, &[command, &text(&file.1)]);
            assert_eq!(ended.status.code(), Some(1), "{command}: {}", ended.stderr);
            assert!(ended.stderr.contains(expected), "{command}: {}", ended.stderr);
        }
    };
    refused(
        &copy("back", "b", "a", ""),
        ":5:16: error: stage \"copy\" is in a cycle: what it writes comes back to \"b\" by way of pipeline \"source\"",
    );
    refused(
        &copy("loop", "__consumer_offsets", "never", ""),
        ":5:16: error: topic \"__consumer_offsets\" is an internal topic of the broker",
    );
    refused(
        &copy("typo", "b", "never", ", config: {retention.msx: 5}"),
        ":3:3: error: topic \"never\" cannot be created: unknown key \"retention.msx\"",
    );
    let (dir, shared) = copy("other", "a", "never", "");
    fs::write(&shared, fs::read_to_string(&shared).expect("readable").replace("g-a", "g")).expect("writable");
    refused(
        &(dir, shared),
        ":5:3: error: stages \"copy\" of pipeline \"source\" and \"copy\" have the same group \"g\"",
    );
    let (_dir, late) = copy("late", "a", "b", ", config: {retention.ms: 5}");
    let warned = admin(&node, &["validate", &text(&late)]);
    assert!(warned.status.success(), "{}", warned.stderr);
    let expect = "topic \"b\" exists with retention.ms = \"604800000\", not \"5\"";
    assert!(warned.stderr.contains(expect), "{}", warned.stderr);
    let topics = millstream(&["topic", "list", "--bootstrap", &node.bootstrap()]);
    assert!(topics.status.success() && !topics.stdout.contains("never"), "{}", topics.stdout);
    assert!(node.stop().status.success());
}
