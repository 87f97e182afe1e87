//! Windows close by the clocks of the producers' partitions, when these are idle, and by a flush.

use super::*;

/// 2026-03-01T00:00:00Z
const MARCH: i64 = 1_772_323_200_000;
const KEPT: &str = "config: {retention.ms: -1}";

type Producer = ThreadedProducer<DefaultProducerContext>;

/// Starts a node with a pipeline whose topic `in` has two partitions.
fn start(stages: &str) -> (Node, Producer) {
    let node = Node::start();
    let topics =
        ["in", "between", "out", "bad"].map(|topic| format!("{topic}: {{partitions: 2, {KEPT}}}")).join(", ");
    let (_dir, file) = pipeline_file(&format!("pipeline: p\ntopics: {{{topics}}}\nstages:\n{stages}"));
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    (node, producer)
}

/// Counts by minute, behind a stage that changes the keys.
fn counting(idle: &str) -> (Node, Producer) {
    start(&format!(
        "  mix: {{from: in, plugin: builtin:rekey, config: {{by: shop}}, to: between}}\n  \
         count: {{from: between, idle: {idle}, plugin: builtin:aggregate, to: out, on_error: {{dead_letter: bad}},\n    \
         config: {{window: 1m, late: reject, values: {{n: count}}}}}}\n"
    ))
}

/// Sends records with these seconds since the beginning of March, and waits for their acknowledgement.
fn send_at(producer: &Producer, partition: i32, seconds: &[i64]) {
    for second in seconds {
        let record = BaseRecord::<(), str>::to("in").payload(r#"{"shop": "a"}"#).partition(partition);
        producer
            .send(record.timestamp(MARCH + second * 1000))
            .map_err(|(error, _)| error)
            .expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Returns the start of each window in seconds since the beginning of March, and its count.
fn counts(node: &Node) -> Vec<(i64, i64)> {
    let count = |value: String| {
        let value: Value = serde_json::from_str(&value).expect("JSON");
        ((value["start"].as_i64().expect("a start") - MARCH) / 1000, value["n"].as_i64().expect("a count"))
    };
    let mut counts: Vec<_> = read(node, "out").into_iter().map(count).collect();
    counts.sort_unstable();
    counts
}

fn await_status(node: &Node, key: &str, value: &Value) {
    assert!(
        until(|| stage_of(&status(node), "count")[key] == *value),
        "{:#}\n{}",
        status(node),
        node.stderr()
    );
}

/// Waits until consumers see a window, and returns the counts.
fn first_counts(node: &Node) -> Vec<(i64, i64)> {
    assert!(until_at_least(|| stored(node, "out"), 1), "{:#}\n{}", status(node), node.stderr());
    counts(node)
}

fn flush(node: &Node) {
    assert_eq!(succeed(&admin(node, &["pipeline", "flush", "p", "--json"]))["flushed"], json!(["count"]));
}

#[test]
fn a_window_waits_for_the_slowest_partition_and_ignores_a_fast_clock() {
    let (node, producer) = counting("never");
    send_at(&producer, 0, &[1, 2, 70, 130, 190]);
    send_at(&producer, 1, &[3, 4, 50 * 60]);
    await_status(&node, "event_time_ms", &json!(MARCH + 4000));
    await_status(&node, "held_back_by", &json!("in-1"));
    send_at(&producer, 1, &[5, 61]);
    assert_eq!(first_counts(&node), [(0, 5)]);

    send_at(&producer, 1, &[6]);
    await_status(&node, "records_late", &json!(1));
    assert!(until_equal(|| stored(&node, "bad"), 1), "{:#}", status(&node));
    let shown = admin(&node, &["status"]).stdout;
    assert!(
        shown.contains("p/count: event time 2026-03-01T00:01:01Z, held back by in-1; 1 late record(s)"),
        "{shown}"
    );
    assert!(
        until(|| node.stderr().contains("late records are missing from the results")),
        "{}",
        node.stderr()
    );

    // The clocks survive a crash.
    let node = node.kill().start();
    send_at(&producer, 1, &[62, 121]);
    assert!(until(|| counts(&node) == [(0, 5), (60, 3)]), "{:?}\n{:#}", counts(&node), status(&node));
    flush(&node);
    assert_eq!(counts(&node), [(0, 5), (60, 3), (120, 2), (180, 1), (3000, 1)]);
    assert!(node.stop().status.success());
}

#[test]
fn an_idle_partition_does_not_hold_time_back_and_a_flush_leaves_later_windows_open() {
    let (node, producer) = counting("1s");
    send_at(&producer, 0, &[1, 2, 70]);
    assert_eq!(first_counts(&node), [(0, 2)]);
    flush(&node);
    assert_eq!(counts(&node), [(0, 2), (60, 1)]);
    send_at(&producer, 0, &[71, 125]);
    flush(&node);
    assert_eq!((counts(&node), stored(&node, "bad")), (vec![(0, 2), (60, 1), (120, 1)], 1));

    assert!(admin(&node, &["pipeline", "pause", "p/count"]).status.success());
    let refused = admin(&node, &["pipeline", "flush", "p"]);
    assert!(!refused.status.success() && refused.stderr.contains("p/count is paused"), "{}", refused.stderr);
    assert!(node.stop().status.success());
}

#[test]
fn the_last_window_of_live_records_closes_by_itself_and_a_flush_closes_that_of_today() {
    let count = |name: &str, window: &str, to: &str| {
        let config = format!("{{by: [], window: {window}, values: {{n: count}}}}");
        format!("  {name}: {{from: in, idle: 1s, plugin: builtin:aggregate, config: {config}, to: {to}}}\n")
    };
    let (node, producer) = start(&(count("count", "1s", "out") + &count("long", "100d", "between")));
    produce(&producer, "in", "{}");
    producer.flush(patience()).expect("everything is acknowledged");
    await_status(&node, "records_out", &json!(1));
    succeed(&admin(&node, &["pipeline", "flush", "p", "--json"]));
    assert_eq!((stored(&node, "out"), stored(&node, "between")), (1, 1));
    assert!(node.stop().status.success());
}

/// Waits until no stage has a thread.
fn await_rest(node: &Node) {
    let is_resting = || {
        let mut threads =
            fs::read_dir(format!("/proc/{}/task", node.pid())).expect("the node runs").flatten();
        threads.all(|thread| !fs::read(thread.path().join("comm")).unwrap_or_default().starts_with(b"stage-"))
    };
    assert!(until(is_resting), "{:#}", status(node));
}

#[test]
fn a_stage_without_a_thread_wakes_for_records_for_timers_and_for_a_flush() {
    let (node, producer) = counting("3s");
    send_at(&producer, 0, &[1]);
    await_status(&node, "records_in", &json!(1));
    await_rest(&node);
    // The window closes when the other partition is idle, for which no record wakes the stage.
    send_at(&producer, 0, &[2, 70]);
    assert_eq!(first_counts(&node), [(0, 2)]);
    await_rest(&node);
    flush(&node);
    assert_eq!(counts(&node), [(0, 2), (60, 1)]);
    await_rest(&node);
    assert!(node.stop().status.success());
}

#[test]
fn the_time_can_be_a_field_that_a_plugin_parses() {
    let (node, producer) = start(
        "  parse:\n    from: in\n    time: {field: at, format: '%Y/%m/%d %H:%M', zone: Asia/Tokyo}\n    \
         plugin: builtin:csv-lines\n    config: {columns: [at, shop], key: shop}\n    to: between\n    \
         on_error: {dead_letter: bad}\n  \
         count: {from: between, idle: never, plugin: builtin:aggregate, config: {window: 1m, values: {n: count}}, to: out}\n",
    );
    let lines = ["2026/03/01 09:00,a", "soon,a", "2026/03/01 09:00,a", "2026/03/01 09:01,a"];
    for (partition, line) in (0..2).flat_map(|partition| lines.map(|line| (partition, line))) {
        let record = BaseRecord::<(), str>::to("in").payload(line).partition(partition);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    assert_eq!(first_counts(&node), [(0, 4)]);
    assert!(until(|| read(&node, "bad") == ["soon,a"; 2]), "{:?}", read(&node, "bad"));
    let reason = stage_of(&status(&node), "parse")["last_rejection"].to_string();
    assert!(reason.contains("it has no readable time: the field at is"), "{reason}");
    assert!(node.stop().status.success());
}

#[test]
fn a_time_that_is_a_day_ahead_counts_in_its_own_window_behind_by() {
    let (node, producer) = start(
        "  count: {from: in, time: at, plugin: builtin:aggregate, to: out,\n    \
         config: {by: [shop], window: 1m, values: {n: count}}}\n",
    );
    let now = std::time::UNIX_EPOCH.elapsed().expect("after 1970").as_secs();
    let tomorrow = (i64::try_from(now).expect("fits") / 60 + 24 * 60) * 60_000;
    for at in [MARCH, tomorrow, MARCH + 1000] {
        produce(&producer, "in", &json!({"shop": "a", "at": at}).to_string());
    }
    producer.flush(patience()).expect("everything is acknowledged");
    flush(&node);
    assert_eq!(counts(&node), [(0, 2), ((tomorrow - MARCH) / 1000, 1)]);
}
