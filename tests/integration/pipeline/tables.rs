//! Tables, and partitions that are added to the topics of stages with state.

use super::*;

const ENRICHING: &str = "\
pipeline: p
topics: {customers: {partitions: 2, config: {cleanup.policy: compact}}, in: {partitions: 2}, out: {partitions: 1}}
stages:
  add: {from: in, to: out, plugin: builtin:enrich, tables: {customer: customers}, config: {table: customer}}
";

fn counting(by: &str) -> String {
    format!(
        "pipeline: p\ntopics: {{in: {{partitions: 2}}, out: {{partitions: 1}}}}\nplugins: {{tally: {}}}\n\
         stages:\n  count: {{from: in, {by} plugin: tally, to: out}}\n",
        test_plugins::TALLY
    )
}

fn start(text: &str) -> Node {
    let node = Node::start();
    succeed(&apply_text(&node, text));
    node
}

fn apply_text(node: &Node, text: &str) -> Ended {
    let (_dir, file) = pipeline_file(text);
    apply(node, &file)
}

fn alter(node: &Node, topic: &str, partitions: &str, more: &[&str]) -> Ended {
    let args =
        ["topic", "alter", topic, "--partitions", partitions, "--json", "--bootstrap", &node.bootstrap()];
    admin(node, &[&args[..], more].concat())
}

type Client = ThreadedProducer<DefaultProducerContext>;

fn write(producer: &Client, record: BaseRecord<'_, str, str>) {
    producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Writes an order, and returns the customer that the stage adds to it.
fn customer_of(node: &Node, partition: i32, key: &str) -> Value {
    let before = stored(node, "out");
    write(&producer(&node.bootstrap()), BaseRecord::to("in").partition(partition).key(key).payload("{}"));
    assert!(until_at_least(|| stored(node, "out"), before + 1), "{:#}\n{}", status(node), node.stderr());
    serde_json::from_str::<Value>(&read(node, "out")[before]).expect("JSON")["customer"].clone()
}

#[test]
fn the_status_shows_the_tables_of_a_stage() {
    let node = start(ENRICHING);
    for key in ["eve", "@bob", "eve"] {
        write(&producer(&node.bootstrap()), BaseRecord::to("customers").key(key).payload("1"));
    }
    assert_eq!(customer_of(&node, 0, "eve"), 1);
    assert!(until(|| stage_of(&status(&node), "add")["tables"][0]["keys"] == 2), "{:#}", status(&node));
    let shown = admin(&node, &["status"]).stdout;
    assert!(shown.contains("p/add: table customer (topic customers): 2 keys, "), "{shown}");
}

#[test]
fn the_newest_value_wins_in_old_and_added_partitions() {
    let node = start(ENRICHING);
    let set = |partition, timestamp, value: Option<&str>| {
        let mut record = BaseRecord::to("customers").partition(partition).timestamp(timestamp).key("eve");
        record.payload = value;
        write(&producer(&node.bootstrap()), record);
    };
    for (partition, timestamp, value) in [(0, 1, "1"), (1, 2, "2"), (0, 3, "3")] {
        set(partition, timestamp, Some(value));
        assert_eq!(customer_of(&node, 0, "eve").to_string(), value);
    }
    assert_eq!(succeed(&alter(&node, "customers", "4", &[]))["warnings"], json!([]));
    set(3, 4, Some("4"));
    assert_eq!(customer_of(&node, 1, "eve"), 4);
    set(2, 5, None);
    assert_eq!(customer_of(&node, 1, "eve"), Value::Null);

    // The stage has no state of its own, so its input may grow.
    set(0, 6, Some("6"));
    assert_eq!(succeed(&alter(&node, "in", "3", &[]))["warnings"], json!([]));
    succeed(&apply_text(&node, ENRICHING));
    assert_eq!(customer_of(&node, 2, "eve"), 6);
    assert!(node.stop().status.success());
}

#[test]
fn an_order_finds_the_customer_that_was_written_just_before_it() {
    const ORDERS: usize = 300;
    let node = start(ENRICHING);
    let producer = producer(&node.bootstrap());
    assert_eq!(customer_of(&node, 0, "nobody"), Value::Null);
    for key in (0..ORDERS).map(|number| number.to_string()) {
        producer.send(BaseRecord::to("customers").key(&key).payload(&key)).expect("the queue has room");
        // `flush` would wait for longer than the acknowledgement takes.
        while producer.in_flight_count() > 0 {
            std::thread::yield_now();
        }
        producer.send(BaseRecord::to("in").key(&key).payload("{}")).expect("the queue has room");
    }
    assert!(until_equal(|| stored(&node, "out"), 1 + ORDERS), "{:#}", status(&node));
    assert_eq!(read(&node, "out").iter().filter(|order| order.contains("null")).count(), 1);
    assert!(node.stop().status.success());
}

#[test]
fn a_stage_says_that_it_waits_for_a_transaction_in_its_table() {
    let mut node = start(ENRICHING);
    assert_eq!(customer_of(&node, 0, "eve"), Value::Null);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("transactional.id", "slow");
    let slow: Client = config.set("transaction.timeout.ms", "600000").create().expect("valid settings");
    slow.init_transactions(patience()).expect("the node answers");
    slow.begin_transaction().expect("no transaction is open");
    write(&slow, BaseRecord::to("customers").partition(0).key("bob").payload("0"));
    let producer = producer(&node.bootstrap());
    write(&producer, BaseRecord::to("customers").partition(0).key("eve").payload("1"));
    write(&producer, BaseRecord::to("in").key("eve").payload("{}"));
    for restarts in [false, true] {
        if restarts {
            node = node.kill().start();
        }
        let reason = || stage_of(&status(&node), "add")["reason"].to_string();
        let waits = || reason().contains("an open transaction at offset 0 of table customers-0");
        assert!(until(waits), "{:#}\n{}", status(&node), node.stderr());
        assert_eq!(stored(&node, "out"), 1);
    }
    slow.abort_transaction(patience()).expect("the node answers");
    assert!(until_equal(|| stored(&node, "out"), 2), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(read(&node, "out")[1], r#"{"customer":1}"#);
    assert_eq!(customer_of(&node, 0, "bob"), Value::Null);
    assert_eq!(stage_of(&status(&node), "add")["state"], "running");
    assert!(node.stop().status.success());
}

const KEYS: usize = 20;

/// Writes one record of each key, with a new producer that knows all partitions.
fn write_keys(node: &Node) {
    let producer = producer(&node.bootstrap());
    for key in (0..KEYS).map(|number| format!("k{number}")) {
        producer.send(BaseRecord::to("in").key(&key).payload("{}")).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Waits until the state has each key once, with this count.
fn expect_counts(node: &Node, count: u32) {
    let exported = || admin(node, &["state", "export", "p/count/counts"]).stdout;
    let is_right = |line: &str| {
        let entry: Value = serde_json::from_str(line).expect("JSON");
        entry["value"].to_string().trim_matches('"') == count.to_string()
    };
    let are_right = |text: String| text.lines().count() == KEYS && text.lines().all(is_right);
    assert!(until(|| are_right(exported())), "{}\n{:#}", exported(), status(node));
}

fn expect_failure(node: &Node, remedy: &str) {
    let has_failed =
        |stage: &Value| stage["state"] == "failed" && stage["reason"].to_string().contains(remedy);
    assert!(until(|| has_failed(stage_of(&status(node), "count"))), "{:#}", status(node));
}

fn expect_refusal(ended: &Ended, reason: &str) {
    let said = format!("{}{}", ended.stdout, ended.stderr);
    assert!(!ended.status.success() && said.contains(reason), "{said}");
}

#[test]
fn a_stage_stops_before_it_counts_in_added_partitions_and_the_remedy_works() {
    let node = start(&counting(""));
    let pipeline = |args: &[&str]| admin(&node, &[&["pipeline"], args, &["--json"]].concat());
    write_keys(&node);
    expect_counts(&node, 1);
    let tried = succeed(&alter(&node, "in", "3", &["--dry-run"]));
    assert!(tried["warnings"][0].to_string().contains("stage p/count has state"), "{tried}");
    let altered = succeed(&alter(&node, "in", "3", &[]));
    assert_eq!((&altered["partitions_before"], &altered["altered"]), (&json!(2), &json!(true)));
    write_keys(&node);
    expect_failure(&node, "by: $key");
    assert_eq!(stored(&node, "out"), KEYS);

    expect_refusal(&apply_text(&node, &counting("")), "by: $key");
    succeed(&pipeline(&["pause", "p"]));
    for name in ["p", "p/count"] {
        expect_refusal(&pipeline(&["reset", name, "--to", "beginning"]), "by: $key");
    }
    succeed(&pipeline(&["resume", "p"]));
    let applied = succeed(&apply_text(&node, &counting("by: $key,")));
    assert!(applied["warnings"].to_string().contains("reset p/count.by"), "{applied}");
    expect_failure(&node, "run `millstream pipeline pause p`");
    assert_eq!(stored(&node, "out"), KEYS);
    succeed(&pipeline(&["pause", "p"]));
    expect_refusal(&pipeline(&["reset", "p/count", "--to", "beginning"]), "reset p/count.by");
    succeed(&pipeline(&["reset", "p/count.by", "--to", "beginning"]));
    succeed(&pipeline(&["resume", "p"]));
    expect_counts(&node, 2);

    // With `by`, the stage just continues.
    assert_eq!(succeed(&alter(&node, "in", "5", &[]))["warnings"], json!([]));
    write_keys(&node);
    expect_counts(&node, 3);
    succeed(&apply_text(&node, &counting("by: $key,")));
    for topic in ["__by.p.count", "__state.p.count"] {
        expect_refusal(&alter(&node, topic, "9", &[]), "the node chooses its partitions");
    }
    expect_refusal(&alter(&node, "in", "4", &[]), "partitions can't be removed");
    expect_refusal(&alter(&node, "missing", "4", &[]), "missing");
    assert_eq!(succeed(&alter(&node, "in", "5", &[]))["altered"], false);
    assert!(node.stop().status.success());
}

#[test]
fn alter_warns_about_state_behind_other_stages() {
    let text = counting("").replace("from: in", "from: mid").replace("{in:", "{mid: {partitions: 2}, in:");
    let node = start(&format!("{text}  copy: {{from: in, to: mid}}\n"));
    let warnings = succeed(&alter(&node, "in", "3", &["--dry-run"]))["warnings"].to_string();
    assert!(warnings.contains("stage p/count has state, and can stop"), "{warnings}");
    assert!(node.stop().status.success());
}

#[test]
fn a_deployed_configuration_names_only_tables_of_its_stage() {
    let stage = ENRICHING.replace("builtin:enrich", "e").replace(", config: {table: customer}", "");
    let node =
        start(&format!("{stage}plugins: {{e: {{file: builtin:enrich, config: {{table: customer}}}}}}\n"));
    let config = r#"{"table": "customers"}"#;
    let refused = admin(&node, &["plugin", "deploy", "p/e", "builtin:enrich", "--config", config]);
    assert!(!refused.status.success() && refused.stderr.contains("not its topic"), "{}", refused.stderr);
}
