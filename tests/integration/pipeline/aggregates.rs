//! `builtin:aggregate` on a node: changes of its configuration, and late records.

use super::*;

/// 1 January 2020, which begins a day.
const START_MS: i64 = 1_577_836_800_000;

fn file(config: &str) -> (TempDir, PathBuf) {
    let topic = "{partitions: 1, config: {retention.ms: -1}}";
    pipeline_file(&format!(
        "pipeline: p\ntopics: {{in: {topic}, out: {topic}, dead: {topic}}}\n\
         plugins: {{sum: {{file: builtin:aggregate, config: {config}}}}}\n\
         stages:\n  s: {{from: in, plugin: sum, to: out, on_error: {{dead_letter: dead}}}}\n"
    ))
}

/// Applies a configuration, and returns the warnings.
fn change(node: &Node, config: &str) -> String {
    let (_dir, file) = file(config);
    succeed(&apply(node, &file))["warnings"].to_string()
}

fn sell(node: &Node, seconds: impl IntoIterator<Item = i64>) {
    let producer = producer(&node.bootstrap());
    for second in seconds {
        let record = BaseRecord::to("in").key("k").payload(r#"{"a":"1.50","b":10}"#);
        producer
            .send(record.timestamp(START_MS + second * 1000))
            .map_err(|(error, _)| error)
            .expect("there is room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Waits for these windows, each as `START-END COUNT SUM` with times in seconds.
#[track_caller]
fn check(node: &Node, expected: &[&str]) {
    let window = |text: String| {
        let window: Value = serde_json::from_str(&text).expect("JSON");
        let second = |name: &str| (window[name].as_i64().expect("a time") - START_MS) / 1000;
        format!("{}-{} {} {}", second("start"), second("end"), window["n"], window["sum"])
    };
    let windows = || read(node, "out").into_iter().map(window).collect::<Vec<_>>();
    until_at_least(|| windows().len(), expected.len());
    assert_eq!(windows(), expected, "{:#}\n{}", status(node), node.stderr());
}

#[test]
fn an_aggregate_writes_whole_windows_after_changes_and_apply_says_what_is_lost() {
    let node = Node::start();
    change(&node, "{window: 10s, late: reject, values: {n: count, sum: {sum: a}}}");
    sell(&node, 0..15);
    check(&node, &["0-10 10 15"]);

    // The closed window stays closed, and the open one goes on.
    let warnings = change(&node, "{window: 30s, grace: 8s, late: reject, values: {n: count, sum: {sum: a}}}");
    assert!(warnings.contains("are completed and written with the old setting"), "{warnings}");
    sell(&node, [9].into_iter().chain(15..75));
    let mut expected = vec!["0-10 10 15", "10-20 10 15", "20-30 10 15", "30-60 30 45"];
    check(&node, &expected);
    assert_eq!(read(&node, "dead").len(), 1);

    let config = r#"{"window": "30s", "grace": "8s", "values": {"n": "count", "sum": {"sum": "b"}}}"#;
    let deployed = succeed(&admin(&node, &["plugin", "deploy", "p/sum", "--config", config, "--json"]));
    assert!(
        deployed["warnings"].to_string().contains("will be null for the windows that are open"),
        "{deployed}"
    );
    sell(&node, 75..135);
    expected.extend(["60-90 30 null", "90-120 30 300"]);
    check(&node, &expected);

    let warnings = change(&node, "{by: b, window: 30s, grace: 8s, values: {n: count, sum: {sum: b}}}");
    assert!(warnings.contains("its open windows and totals are lost"), "{warnings}");
    sell(&node, 135..200);
    let has_stopped = || status(&node).to_string().contains("the state was made with another `by`");
    assert!(until(has_stopped), "{:#}\n{}", status(&node), node.stderr());
    check(&node, &expected);
    assert!(node.stop().status.success());
}
