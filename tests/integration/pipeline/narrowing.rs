//! Narrow shuffles give the results of whole records, also if their stage changes while records wait.

use super::*;

const SALES: i64 = 240;
/// 2026-03-01T00:00:00Z
const BEGIN_MS: i64 = 1_772_323_200_000;
const NOTE: &str = "a text that no stage reads";

fn change(node: &Node, on_error: &str, config: &str) {
    let file = format!(
        "pipeline: p
topics: {{in: {{partitions: 2, config: {{retention.ms: -1}}}}, out: {{partitions: 1}}, dead: {{partitions: 1}}}}
stages:
  sum: {{from: in, plugin: builtin:aggregate, config: {{by: shop, {config}}}, idle: never, on_error: {on_error}, to: out}}
"
    );
    succeed(&apply(node, &pipeline_file(&file).1));
}

fn pipeline(node: &Node, command: &str, name: &str) {
    let ended = admin(node, &["pipeline", command, name]);
    assert!(ended.status.success(), "{}{}\n{}", ended.stdout, ended.stderr, node.stderr());
}

/// The shop of each third sale is an array, which `aggregate` rejects if `has_bad` is set.
fn sale(id: i64, has_bad: bool) -> String {
    let shop = if has_bad && id % 3 == 0 { json!([0]) } else { json!(id % 3) };
    json!({"shop": shop, "a": id, "b": 2 * id, "note": NOTE}).to_string()
}

/// Sends a sale for each second, in few batches.
fn sell(node: &Node, has_bad: bool) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("linger.ms", "1000");
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    for id in 0..SALES {
        let value = sale(id, has_bad);
        let record: BaseRecord<'_, (), str> = BaseRecord::to("in").payload(&value);
        let record = record.partition(i32::from(id % 2 == 0)).timestamp(BEGIN_MS + 1000 * id);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(PATIENCE).expect("everything is acknowledged");
}

fn wait_for(node: &Node, stage: &str, counter: &str, count: i64) {
    assert!(
        until(|| stage_of(&status(node), stage)[counter] == count),
        "{:#}\n{}",
        status(node),
        node.stderr()
    );
}

/// Returns a node whose paused stage has all sales in its repartition topic.
fn with_waiting_sales(config: &str, has_bad: bool) -> Node {
    let node = Node::start();
    change(&node, "skip", config);
    pipeline(&node, "pause", "p/sum");
    sell(&node, has_bad);
    wait_for(&node, "sum.by", "records_out", SALES);
    assert!(read(&node, "__by.p.sum").iter().all(|value| !value.contains(NOTE)));
    node
}

/// Resumes the stage, and compares its windows of so many seconds. Each sale adds a multiple of its id.
fn check_windows(node: &Node, seconds: i64, factor: i64, has_bad: bool) {
    pipeline(node, "resume", "p/sum");
    pipeline(node, "flush", "p");
    let mut sums: BTreeMap<(i64, i64), i64> = BTreeMap::new();
    for id in (0..SALES).filter(|id| !has_bad || id % 3 != 0) {
        *sums.entry((id % 3, BEGIN_MS + 1000 * (id - id % seconds))).or_default() += factor * id;
    }
    let mut found = Vec::new();
    for result in read(node, "out") {
        let result: Value = serde_json::from_str(&result).expect("JSON");
        let [shop, start, sum] = ["shop", "start", "v"].map(|name| result[name].as_i64().expect("a number"));
        found.push(((shop, start), sum));
    }
    found.sort_unstable();
    assert_eq!(found, Vec::from_iter(sums));
    wait_for(node, "sum", "records_in", SALES);
    wait_for(node, "sum", "records_rejected", if has_bad { SALES / 3 } else { 0 });
}

#[test]
fn a_changed_stage_gets_whole_records_and_writes_whole_dead_letters() {
    let node = with_waiting_sales("window: 1m, late: reject, values: {v: {sum: a}}", true);
    change(&node, "{dead_letter: dead}", "window: 1m, values: {v: {sum: b}}");
    check_windows(&node, 60, 2, true);
    let mut letters = read(&node, "dead");
    let mut expected: Vec<String> = (0..SALES).step_by(3).map(|id| sale(id, true)).collect();
    letters.sort();
    expected.sort();
    assert_eq!(letters, expected);
}

#[test]
fn partials_count_as_their_records_also_if_these_are_late() {
    let node = with_waiting_sales("window: 1m, values: {v: {sum: a}}", false);
    assert!(stored(&node, "__by.p.sum") < 120);
    check_windows(&node, 60, 1, false);
    sell(&node, false);
    wait_for(&node, "sum", "records_late", SALES);
}

#[test]
fn the_records_of_a_rejected_partial_are_judged_one_by_one() {
    check_windows(&with_waiting_sales("window: 1m, values: {v: {sum: a}}", true), 60, 1, true);
}

#[test]
fn partials_are_replaced_by_their_records_for_other_windows_and_fields() {
    let node = with_waiting_sales("window: 1m, values: {v: {sum: a}}", false);
    change(&node, "skip", "window: 10s, values: {v: {sum: b}}");
    check_windows(&node, 10, 2, false);
}
