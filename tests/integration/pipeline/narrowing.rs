//! Narrow shuffles give the results of whole records, also if their stage changes while records wait.

use millstream_wire::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};

use super::*;
use crate::admin_topics::cli;
use crate::wire_client::WireClient;

const SALES: i64 = 240;
/// 2026-03-01T00:00:00Z
const BEGIN_MS: i64 = 1_772_323_200_000;
const NOTE: &str = "a text that no stage reads";
const DEAD: &str = "{dead_letter: dead}";
const SUM: &str = "window: 1m, values: {v: {sum: a}}";
/// Its records are not combined.
const STRICT_SUM: &str = "window: 1m, late: reject, values: {v: {sum: a}}";

fn change(node: &Node, on_error: &str, config: &str) {
    change_all(node, "retention.ms: -1", &format!("on_error: {on_error}"), &format!("by: shop, {config}"));
}

fn change_all(node: &Node, input: &str, stage: &str, config: &str) {
    let file = format!(
        "pipeline: p
topics: {{in: {{partitions: 2, config: {{{input}}}}}, out: {{partitions: 1}}, dead: {{partitions: 1}}}}
plugins: {{sum: {{file: builtin:aggregate, config: {{{config}}}}}}}
stages: {{sum: {{from: in, plugin: sum, idle: never, {stage}, to: out}}}}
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
    producer.flush(patience()).expect("everything is acknowledged");
}

fn wait_for(node: &Node, stage: &str, counter: &str, count: i64) {
    assert!(
        until_equal(|| stage_of(&status(node), stage)[counter].clone(), count),
        "{:#}\n{}",
        status(node),
        node.stderr()
    );
}

/// Returns a node whose paused stage has all sales in its repartition topic.
fn with_waiting_sales(on_error: &str, config: &str, has_bad: bool) -> Node {
    let node = Node::start();
    change(&node, on_error, config);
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

/// Checks that one in so many sales has a letter, with the whole sale.
fn check_letters(node: &Node, step: usize, has_bad: bool) {
    let mut expected: Vec<String> = (0..SALES).step_by(step).map(|id| sale(id, has_bad)).collect();
    until_at_least(|| stored(node, "dead"), expected.len());
    let mut letters = read(node, "dead");
    letters.sort();
    expected.sort();
    assert_eq!(letters, expected);
}

#[test]
fn a_changed_stage_gets_whole_records_and_writes_whole_dead_letters() {
    let node = with_waiting_sales("skip", STRICT_SUM, true);
    change(&node, DEAD, "window: 1m, values: {v: {sum: b}}");
    check_windows(&node, 60, 2, true);
    check_letters(&node, 3, true);
}

#[test]
fn partials_count_as_their_records_also_if_these_are_late() {
    let node = with_waiting_sales("skip", SUM, false);
    assert!(stored(&node, "__by.p.sum") < 120);
    check_windows(&node, 60, 1, false);
    sell(&node, false);
    wait_for(&node, "sum", "records_late", SALES);
}

#[test]
fn the_records_of_a_rejected_partial_are_judged_one_by_one() {
    check_windows(&with_waiting_sales("skip", SUM, true), 60, 1, true);
}

#[test]
fn partials_are_replaced_by_their_records_for_other_windows_and_fields() {
    let node = with_waiting_sales("skip", SUM, false);
    change(&node, "skip", "window: 10s, values: {v: {sum: b}}");
    check_windows(&node, 10, 2, false);
}

#[test]
fn a_deployed_version_and_a_shadow_get_the_records_of_partials() {
    let node = with_waiting_sales(DEAD, SUM, false);
    let config =
        |field: &str| json!({"by": "shop", "window": "1m", "values": {"v": {"sum": field}}}).to_string();
    succeed(&admin(&node, &["plugin", "deploy", "p/sum", "--config", &config("b"), "--json"]));
    check_windows(&node, 60, 2, false);
    let other = config("a");
    let diff = ["plugin", "diff", "p/sum", "--recent", "-n", "1000", "--config", &other, "--json"];
    assert_eq!(succeed(&admin(&node, &diff))["stages"][0]["records"], SALES);
}

#[test]
fn each_record_of_a_rejected_partial_gets_a_whole_letter() {
    let node = with_waiting_sales(DEAD, SUM, true);
    assert!(stored(&node, "__by.p.sum") < 120);
    check_windows(&node, 60, 1, true);
    check_letters(&node, 3, true);
}

#[test]
fn after_a_crash_on_a_partial_only_the_guilty_records_get_letters() {
    // These are sales of shop 0: the first of a partial, some in its middle, and the one that carries it.
    const GUILTY_STEP: i64 = 39;
    let node = Node::start();
    let file = json!({
        "pipeline": "p",
        "topics": {
            "in": {"partitions": 2, "config": {"retention.ms": -1}},
            "out": {"partitions": 1},
            "dead": {"partitions": 1},
        },
        "plugins": {"sum": test_plugins::FRAGILE},
        "stages": {"sum": {"from": "in", "plugin": "sum", "on_error": {"dead_letter": "dead"}, "to": "out"}},
    });
    succeed(&apply(&node, &pipeline_file(&file.to_string()).1));
    pipeline(&node, "pause", "p/sum");
    sell(&node, false);
    wait_for(&node, "sum.by", "records_out", SALES);
    assert!(stored(&node, "__by.p.sum") < 120);
    pipeline(&node, "resume", "p/sum");

    let good: Vec<i64> = (0..SALES).filter(|id| id % GUILTY_STEP != 0).collect();
    wait_for(&node, "sum", "records_in", SALES);
    wait_for(&node, "sum", "records_rejected", SALES - good.len() as i64);
    check_letters(&node, GUILTY_STEP as usize, false);
    until_at_least(|| stored(&node, "out"), good.len());
    let mut sums: BTreeMap<i64, i64> = BTreeMap::new();
    let mut found = Vec::new();
    for result in read(&node, "out") {
        let [shop, id, sum]: [i64; 3] = serde_json::from_str(&result).expect("three numbers");
        *sums.entry(shop).or_default() += id;
        assert_eq!(sum, sums[&shop], "a discarded call has changed the state before {result}");
        found.push(id);
    }
    found.sort_unstable();
    assert_eq!(found, good);
}

#[test]
fn a_sum_of_over_36_digits_is_rounded_as_with_single_records() {
    let node = Node::start();
    change(&node, "skip", "emit: batch, values: {v: {sum: a}}");
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", r#"{"shop":0,"a":1e38}"#);
    wait_for(&node, "sum", "records_in", 1);
    // The sum is rounded to thousands. No sale changes it, but the total of a partial would.
    sell(&node, false);
    wait_for(&node, "sum", "records_in", 1 + SALES);
    wait_for(&node, "sum", "records_rejected", 0);
    let of_shop = || Vec::from_iter(read(&node, "out").into_iter().filter(|of| of.contains(r#""shop":0"#)));
    assert!(until(|| of_shop().len() > 1));
    for result in of_shop() {
        assert_eq!(result, format!(r#"{{"shop":0,"v":{}}}"#, 10_u128.pow(38)));
    }
}

#[test]
fn each_record_of_a_partial_without_a_key_gets_a_letter() {
    let node = Node::start();
    change_all(&node, "retention.ms: -1", &format!("by: missing, on_error: {DEAD}"), SUM);
    sell(&node, false);
    wait_for(&node, "sum.by", "records_rejected", SALES);
    check_letters(&node, 1, false);
}

#[test]
fn late_records_get_whole_letters() {
    let node = with_waiting_sales(DEAD, STRICT_SUM, false);
    check_windows(&node, 60, 1, false);
    sell(&node, false);
    wait_for(&node, "sum", "records_late", SALES);
    check_letters(&node, 1, false);
}

#[test]
fn the_letter_of_a_bad_number_is_replayed_with_all_fields() {
    let node = Node::start();
    change(&node, DEAD, "emit: batch, values: {v: {sum: a}}");
    let bad = json!({"shop": 1, "a": "many", "b": 7, "note": NOTE}).to_string();
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", &bad);
    assert!(until_equal(|| stored(&node, "dead"), 1));
    assert_eq!(read(&node, "dead"), [bad]);
    assert!(!read(&node, "__by.p.sum")[0].contains(NOTE));
    change(&node, DEAD, "emit: batch, values: {v: {sum: b}}");
    assert_eq!(cli(&node, &["dlq", "replay", "dead"])["to"], json!({"__by.p.sum": 1}));
    assert!(until_equal(|| stored(&node, "out"), 1));
    assert_eq!(read(&node, "out"), [r#"{"shop":1,"v":7}"#]);
}

#[test]
fn records_stay_whole_if_their_input_may_delete_them_before_they_become_letters() {
    for (input, is_whole) in
        [("retention.ms: 1d", false), ("retention.ms: 23h", true), ("retention.bytes: 1000000000", true)]
    {
        let node = Node::start();
        change_all(&node, input, &format!("on_error: {DEAD}"), &format!("by: shop, {SUM}"));
        let producer = producer(&node.bootstrap());
        produce(&producer, "in", &sale(1, false));
        wait_for(&node, "sum", "records_in", 1);
        assert_eq!(read(&node, "__by.p.sum")[0].contains(NOTE), is_whole, "{input}");
    }
}

/// Deletes the input while bad sales wait. Returns the status of the stage that has stopped.
fn without_originals(config: &str) -> (Node, String) {
    let node = with_waiting_sales(DEAD, config, true);
    let partitions =
        [0, 1].map(|partition_index| DeleteRecordsPartition { partition_index, offset: SALES / 2 });
    let topics = vec![DeleteRecordsTopic { name: "in".into(), partitions: partitions.into() }];
    WireClient::new(node.connect()).call(&DeleteRecordsRequest { topics, timeout_ms: 10_000 }, 2);
    admin(&node, &["pipeline", "resume", "p/sum"]);
    assert!(until(|| stage_of(&status(&node), "sum")["state"] == "failed"), "{:#}", status(&node));
    assert_eq!(stored(&node, "dead"), 0);
    let stage = stage_of(&status(&node), "sum").to_string();
    (node, stage)
}

#[test]
fn a_stage_that_lacks_the_originals_of_letters_continues_with_skip() {
    let (node, stage) = without_originals(STRICT_SUM);
    assert!(stage.contains("no longer has their originals") && stage.contains("on_error: skip"), "{stage}");
    change(&node, "skip", STRICT_SUM);
    wait_for(&node, "sum", "records_rejected", SALES / 3);
}

#[test]
fn a_stage_that_lacks_the_originals_of_partials_names_a_reset_that_skips_them() {
    let (node, stage) = without_originals(SUM);
    let rest = stage.split_once("`millstream pipeline reset ").expect(&stage).1;
    let command = format!("pipeline reset {}", rest.split_once('`').expect(&stage).0);
    pipeline(&node, "pause", "p/sum");
    let ended = admin(&node, &command.split(' ').collect::<Vec<_>>());
    assert!(ended.status.success(), "{}", ended.stderr);
    admin(&node, &["pipeline", "resume", "p/sum"]);
    // It may stop again, at a later batch.
    assert!(until(|| {
        let stage = stage_of(&status(&node), "sum").clone();
        stage["lag"] == 0
            || (stage["state"] == "failed" && !stage.to_string().contains(&format!("{command}`")))
    }));
}
