//! A node starts on a data directory of release 0.2, and its pipeline goes on with its counts. `tests/data-0.2/write.py`
//! shows the records that the directory has.

mod release_0_3;
mod release_0_4;

use super::runners::read_pairs;
use super::*;

/// The start of a minute. Records have their time in seconds after it.
const START_MS: i64 = 1_700_000_040_000;

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data-0.2").join(name)
}

/// Returns the settings with which the directory was written.
fn settings() -> Settings {
    Settings::default()
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
        .with("transaction.state.log.num.partitions", "1")
}

/// Writes records in one transaction, with the transactional id that the older release has used.
fn commit(node: &Node, records: &[(&str, &str, i64, Value)]) {
    let producer: ThreadedProducer<DefaultProducerContext> = ClientConfig::new()
        .set("bootstrap.servers", node.bootstrap())
        .set("transactional.id", "till")
        .set("partitioner", "murmur2")
        .create()
        .expect("valid settings");
    producer.init_transactions(patience()).expect("the coordinator answers");
    producer.begin_transaction().expect("the producer is initialized");
    for (topic, key, second, value) in records {
        let value = value.to_string();
        let record = BaseRecord::to(topic).key(*key).payload(&value).timestamp(START_MS + second * 1000);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.commit_transaction(patience()).expect("the transaction is committed");
}

/// Returns a copy of one directory of an archive.
fn unpack(archive: &Path, directory: &str) -> TempDir {
    let copy = TempDir::new().expect("a temporary directory");
    let arguments = ["-xf", &text(archive), "--strip-components=1", directory];
    let unpacked = run_to_end(Command::new("tar").args(arguments).current_dir(&copy));
    assert!(unpacked.status.success(), "{}", unpacked.stderr);
    copy
}

fn pipeline(node: &Node, command: &str, name: &str) {
    succeed(&admin(node, &["pipeline", command, name, "--json"]));
}

/// Returns a record's key and the values of `fields`, which are paths like `top/0/count`.
fn line((key, value): (String, String), fields: &[&str]) -> String {
    let value: Value = serde_json::from_str(&value).expect("JSON");
    let at = |field| value.pointer(&format!("/{field}")).unwrap_or(&Value::Null);
    fields.iter().fold(key, |line, field| format!("{line} {}", at(field)))
}

/// Waits until a topic has exactly these records, in any order, and in the form of [`line`].
#[track_caller]
fn expect(node: &Node, topic: &str, fields: &[&str], expected: &[&str]) {
    let found = || {
        let mut lines: Vec<String> =
            read_pairs(node, topic).into_iter().map(|record| line(record, fields)).collect();
        lines.sort_unstable();
        lines
    };
    let is_complete = until_at_least(|| found().len(), expected.len());
    assert!(is_complete, "{topic}: {:?}\n{:#}\n{}", found(), status(node), node.stderr());
    assert_eq!(found(), expected, "{topic}\n{}", node.stderr());
}

/// Adds records to the open windows, the totals and the join, resumes the pipeline, and checks all results.
fn counts_go_on(node: &Node) {
    let sale = |item: &str, amount: i64| json!({"item": item, "amount": amount});
    commit(
        node,
        &[
            ("sales", "kyoto", 10, sale("tea", 100)),
            ("sales", "morioka", 11, sale("tea", 200)),
            ("payments", "b", 10, json!(2)),
            ("orders", "d", 10, json!("d")),
        ],
    );
    succeed(&admin(node, &["pipeline", "resume", "shop", "--json"]));
    let totals = [
        "kyoto 1 10 10",
        "kyoto 2 12.5 6.25",
        "kyoto 3 112.5 37.5",
        "morioka 1 20 20",
        "morioka 2 25 12.5",
        "morioka 3 225 75",
    ];
    expect(node, "totals", &["n", "sum", "mean"], &totals);
    let located = [["kyoto \"Kansai\""; 3], ["morioka \"Tohoku\""; 3]];
    expect(node, "located", &["city"], located.as_flattened());
    let pairs = ["a \"a\" 1", "b \"b\" 2", "d \"d\" 4"];
    expect(node, "paid", &["order", "payment"], &pairs);

    // Later records close the windows. The two keys are in different partitions, so every clock moves.
    let mut later = Vec::new();
    for second in 600..610 {
        for key in ["kyoto", "morioka"] {
            later.extend(["tea", "rice"].map(|item| ("sales", key, second, sale(item, 0))));
            later.push(("orders", key, second, json!("later")));
            later.push(("payments", key, second, json!(0)));
        }
    }
    commit(node, &later);
    let minutes = [format!("kyoto {START_MS} 3 112.5 100"), format!("morioka {START_MS} 3 225 200")];
    expect(node, "minutes", &["start", "n", "sum", "most"], &minutes.each_ref().map(String::as_str));
    expect(node, "sessions", &["n"], &["kyoto 3", "morioka 3"]);
    expect(node, "items", &["n", "sum"], &["rice 2 7.5", "tea 4 330"]);
    let unpaid = || read_pairs(node, "paid").into_iter().filter(|(key, _)| key.len() == 1).count();
    assert!(until_at_least(unpaid, pairs.len() + 1), "{:#}\n{}", status(node), node.stderr());
    let mut paid = read_pairs(node, "paid");
    paid.retain(|(key, value)| key.len() == 1 && value.contains("null"));
    assert_eq!(paid, [("c".to_owned(), r#"{"order":"c","payment":null}"#.to_owned())]);
}

fn level(node: &Node) -> Value {
    succeed(&admin(node, &["cluster", "status", "--json"]))["level"]["current"].clone()
}

#[test]
fn a_stored_pipeline_of_release_0_2_goes_on_with_its_counts() {
    let node = Node::start_from(&fixture("data.tar.xz"), settings());
    counts_go_on(&node);
    assert!(admin(&node, &["user", "list"]).stdout.contains("alice"));
    assert_eq!(level(&node), 5);
    assert!(node.stop().status.success());
}

#[test]
fn the_plugins_of_this_release_go_on_with_the_state_of_release_0_2() {
    let node = Node::start_from(&fixture("data.tar.xz"), settings());
    succeed(&admin(&node, &["pipeline", "pause", "shop", "--json"]));
    succeed(&apply(&node, &fixture("shop.yaml")));
    counts_go_on(&node);
    assert!(node.stop().status.success());
}

#[test]
fn below_level_2_a_pipeline_gets_nothing_that_older_brokers_would_misread() {
    let node = Node::start_from(&fixture("data.tar.xz"), settings().with("cluster.level.max", "1"));
    succeed(&admin(&node, &["pipeline", "pause", "shop", "--json"]));
    let remedy = "restart broker 1 without cluster.level.max";
    let shown = admin(&node, &["cluster", "status"]).stdout;
    assert!(shown.contains(&format!("cluster level 1; for level 5, {remedy}")), "{shown}");
    let refused = |arguments: &[&str], what: &str| {
        let ended = admin(&node, arguments);
        let expected = format!("{what} needs cluster level 2, and the cluster has level 1; {remedy}");
        assert!(
            !ended.status.success() && ended.stderr.contains(&expected),
            "{arguments:?}: {}",
            ended.stderr
        );
    };
    let shop = fs::read_to_string(fixture("shop.yaml")).expect("it can be read");
    let other = "pipeline: other\nstages: {s: {from: sales, to: totals, plugin: builtin:aggregate, config: {values: {n: count}}}}";
    for (changed, what) in [
        (shop.replace("by: item", "idle: 1m"), ":26:5: error: \"idle\""),
        (shop.replace("by: item", "by: $key"), "\"by: $key\""),
        (shop.replace("by: [item]", "zone: UTC"), "the setting \"zone\" of builtin:aggregate"),
        (other.to_owned(), "builtin:aggregate of this release"),
    ] {
        let (_dir, file) = pipeline_file(&changed);
        ["validate", "apply"].into_iter().for_each(|command| refused(&[command, &text(&file)], what));
    }
    refused(&["pipeline", "flush", "shop"], "a flush");
    refused(&["plugin", "deploy", "shop/join", "builtin:join"], "builtin:join of this release");

    let versions = |node: &Node| succeed(&admin(node, &["plugin", "versions", "shop/aggregate", "--json"]));
    let before = versions(&node);
    let warnings = succeed(&apply(&node, &fixture("shop.yaml")))["warnings"].to_string();
    assert!(warnings.contains("builtin:aggregate stays at its older release"), "{warnings}");
    assert_eq!(versions(&node), before);

    let node = node.stop().with_settings(settings()).start();
    assert_eq!(level(&node), 5);
    succeed(&apply(&node, &fixture("shop.yaml")));
    assert_eq!(versions(&node)["active"], 2);
    counts_go_on(&node);
    assert!(node.stop().status.success());
}
