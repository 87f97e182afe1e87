//! Pipelines are renamed, reset and removed while they have results, and each input record counts once.

use super::runners::FILE_LINES;
use super::*;

/// `sum` adds the amounts that `copy` passes on.
const TOTALS: &str = "pipeline: p
topics: {in: {partitions: 3}, mid: {partitions: 2}, out: {partitions: 1}}
stages:
  copy: {from: in, to: mid}
  sum: {from: mid, by: shop, plugin: builtin:aggregate, config: {by: [shop], values: {total: {sum: amount}}}, to: out}
";

/// 2015-05-17T10:00:00Z.
const LONG_AGO_MS: i64 = 1_431_856_800_000;

/// Applies a file, and returns its warnings. `validate` must have the same.
fn change(node: &Node, file: &str) -> String {
    let (_dir, file) = pipeline_file(file);
    let validated = succeed(&admin(node, &["validate", &text(&file), "--json"]));
    let applied = succeed(&apply(node, &file));
    assert_eq!(applied["warnings"], validated);
    warnings(&applied)
}

/// Returns the errors for which `apply` refuses a file that it takes with `--force`.
#[track_caller]
fn refusal(node: &Node, file: &str) -> String {
    let (_dir, file) = pipeline_file(file);
    assert_eq!(succeed(&admin(node, &["plan", &text(&file), "--json"]))["pipelines"][0]["needs_force"], true);
    let ended = admin(node, &["apply", &text(&file)]);
    assert!(!ended.status.success() && ended.stderr.contains("--force"), "{}", ended.stderr);
    ended.stderr
}

/// Applies a file that needs `--force`, and returns its warnings.
#[track_caller]
fn force(node: &Node, file: &str) -> String {
    refusal(node, file);
    let (_dir, file) = pipeline_file(file);
    warnings(&succeed(&admin(node, &["apply", &text(&file), "--force", "--json"])))
}

fn warnings(outcome: &Value) -> String {
    let all = outcome["warnings"].as_array().into_iter().flatten();
    let text = |warning: &Value, key: &str| warning[key].as_str().unwrap_or_default().to_owned();
    all.map(|warning| format!("{}; {}\n", text(warning, "message"), text(warning, "remedy"))).collect()
}

/// Returns what `validate` prints about a file.
fn validate(node: &Node, file: &str) -> String {
    let (_dir, file) = pipeline_file(file);
    admin(node, &["validate", &text(&file)]).stderr
}

fn pipeline(node: &Node, args: &[&str]) -> Value {
    succeed(&admin(node, &[&["pipeline"], args, &["--json"]].concat()))
}

/// Returns the warnings of a reset that is refused without `--force`.
fn forced_reset(node: &Node, name: &str) -> String {
    let refused = admin(node, &["pipeline", "reset", name, "--to", "beginning"]);
    assert!(!refused.status.success() && refused.stderr.contains("--force"), "{}", refused.stderr);
    warnings(&pipeline(node, &["reset", name, "--to", "beginning", "--force"]))
}

/// Produces sales of one shop, each to another partition. The timestamp is the present if it is none.
fn sell_at(node: &Node, topic: &str, amounts: &[i32], timestamp: Option<i64>) {
    let producer = producer(&node.bootstrap());
    for amount in amounts {
        let value = json!({"shop": "kyoto", "amount": amount}).to_string();
        let mut record: BaseRecord<'_, (), str> = BaseRecord::to(topic).partition(amount % 2).payload(&value);
        record.timestamp = timestamp;
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

fn sell(node: &Node, topic: &str, amounts: &[i32]) {
    sell_at(node, topic, amounts, None);
}

/// Waits for this number of results, one for each sale that was added. The last one must have the total.
#[track_caller]
fn check_total(node: &Node, results: usize, total: i32) {
    assert!(until_at_least(|| stored(node, "out"), results), "{:#}\n{}", status(node), node.stderr());
    let all = read(node, "out");
    let last: Value = serde_json::from_str(&all[all.len() - 1]).expect("JSON");
    assert_eq!((all.len(), last["total"].as_f64()), (results, Some(f64::from(total))), "{all:?}");
}

#[track_caller]
fn check_has(text: &str, expected: &str) {
    assert!(text.contains(expected), "{text}");
}

#[test]
fn a_renamed_stage_keeps_its_offsets_and_its_state() {
    let mut node = Node::start();
    assert_eq!(change(&node, TOTALS), "");
    sell(&node, "in", &[1, 2, 3, 4, 5]);
    check_total(&node, 5, 15);
    check_has(&refusal(&node, &TOTALS.replace("sum: {from", "b: {from")), "add \"was: sum\"");
    check_has(&refusal(&node, &TOTALS.replace("copy: {", "copy: {group: g, ")), "write \"group: p.copy\"");
    check_has(&refusal(&node, &TOTALS.replace("pipeline: p", "pipeline: q")), "add \"was: p/copy\"");

    let named = |sum: &str| TOTALS.replace("sum: {from", &format!("{sum}from"));
    for (turn, sum) in (1..).zip(["b: {was: sum, ", "c: {was: b, ", "c: {"]) {
        assert_eq!(change(&node, &named(sum)), "", "{sum}");
        sell(&node, "in", &[10]);
        check_total(&node, 5 + turn as usize, 15 + 10 * turn);
    }
    node = node.kill().start();
    let state = || admin(&node, &["state", "export", "p/c/totals"]).stdout;
    assert!(until(|| state().lines().count() == 1), "{:#}", status(&node));

    // A sale waits in the topic of `by`.
    pipeline(&node, &["pause", "p/c"]);
    sell(&node, "in", &[10]);
    assert!(until_equal(|| stored(&node, "__by.p.sum"), 9), "{:#}", status(&node));
    assert_eq!(change(&node, &named("d: {was: c, ")), "");
    assert_eq!(stage_of(&status(&node), "d")["state"], "paused");

    let moved = named("d: {was: p/d, ")
        .replace("pipeline: p", "pipeline: q")
        .replace("copy: {", "copy: {was: p/copy, ");
    check_has(&validate(&node, &moved), "run `millstream pipeline delete p`");
    assert_eq!(warnings(&pipeline(&node, &["delete", "p"])), "");
    check_has(&refusal(&node, &TOTALS.replace("pipeline: p", "pipeline: q")), "add \"was: p/d\"");
    assert_eq!(change(&node, &moved), "");
    check_total(&node, 9, 55);

    pipeline(&node, &["pause", "q"]);
    pipeline(&node, &["reset", "q", "--to", "beginning"]);
    pipeline(&node, &["resume", "q"]);
    check_total(&node, 18, 55);
    assert!(node.stop().status.success());
}

#[test]
fn only_a_change_that_duplicates_records_needs_force() {
    let node = Node::start();
    change(&node, &TOTALS.replace("copy:", "unused:"));
    change(&node, TOTALS);
    sell(&node, "in", &[1, 2]);
    check_total(&node, 2, 3);
    refusal(&node, &TOTALS.replace("sum: {from", "b: {from").replace("shop", "city"));
    force(&node, &TOTALS.replace("copy:", "again:"));
    check_total(&node, 4, 6);
}

#[test]
fn a_source_keeps_its_position_and_its_lines_count_once_after_a_reset() {
    let files = TempDir::new().expect("a temporary directory");
    let write = |amounts: &[i32]| {
        let lines = amounts.iter().map(|amount| format!("{}\n", json!({"shop": "kyoto", "amount": amount})));
        fs::write(files.path().join("x"), lines.collect::<String>()).expect("the directory is writable");
    };
    write(&[1, 2]);
    let node = Node::start_with(Settings::default().with("plugin.files.dirs", &text(files.path())));
    let file = |source: &str| {
        format!(
            "{TOTALS}plugins: {{lines: {{file: {FILE_LINES}, config: {{file: x}}, grants: {{files: {{x: x}}}}}}}}\n\
             sources: {{{source}plugin: lines, to: in}}}}\n"
        )
    };
    assert_eq!(change(&node, &file("a: {")), "");
    check_total(&node, 2, 3);
    check_has(&refusal(&node, &file("b: {")), "add \"was: a\"");
    write(&[1, 2, 4]);
    assert_eq!(change(&node, &file("b: {was: a, ")), "");
    check_total(&node, 3, 7);
    pipeline(&node, &["pause", "p"]);
    assert_eq!(pipeline(&node, &["reset", "p", "--to", "beginning"])["rewritten"], json!(["in", "mid"]));
    pipeline(&node, &["resume", "p"]);
    check_total(&node, 6, 7);
    assert!(node.stop().status.success());
}

#[test]
fn each_record_counts_once_after_a_reset_of_the_whole_pipeline() {
    let node = Node::start();
    change(&node, TOTALS);
    sell_at(&node, "in", &[1, 2, 3], Some(LONG_AGO_MS));
    sell(&node, "in", &[4, 5]);
    check_total(&node, 5, 15);
    let reset = |name: &str, to: &str| warnings(&pipeline(&node, &["reset", name, "--to", to]));
    for (results, to, total) in [(10, "beginning", 15), (12, "@2020-01-01T00:00", 9), (17, "beginning", 15)] {
        pipeline(&node, &["pause", "p"]);
        let said = reset("p", to);
        assert!(
            if to == "beginning" { said.is_empty() } else { said.contains("will lack the records") },
            "{said}"
        );
        // A reset can be repeated.
        assert_eq!(reset("p", to), "");
        pipeline(&node, &["resume", "p"]);
        check_total(&node, results, total);
    }

    pipeline(&node, &["pause", "p"]);
    check_has(&forced_reset(&node, "p/sum.by"), "an earlier reset has written records of topic mid twice");
    check_has(&forced_reset(&node, "p/copy"), "stage \"sum\" will get records a second time");
    assert_eq!(reset("p", "beginning"), "");
    pipeline(&node, &["resume", "p"]);
    check_total(&node, 22, 15);
    assert!(node.stop().status.success());
}

#[test]
fn a_reset_does_not_skip_what_producers_have_written_between_stages() {
    let node = Node::start();
    change(&node, TOTALS);
    sell(&node, "in", &[1, 2]);
    sell(&node, "mid", &[4]);
    check_total(&node, 3, 7);
    change(&node, "pipeline: q\ntopics: {archive: }\nstages: {keep: {from: out, to: archive}}");
    pipeline(&node, &["pause", "p"]);
    let said = warnings(&pipeline(&node, &["reset", "p", "--to", "beginning"]));
    check_has(&said, "not reset: copy; topic mid also has records of others");
    check_has(&said, "stage \"q/keep\" will get records a second time");
    pipeline(&node, &["resume", "p"]);
    check_total(&node, 6, 7);
    assert!(node.stop().status.success());
}

#[test]
fn a_reset_finds_producers_with_transactions_between_stages() {
    let node = Node::start();
    change(&node, TOTALS);
    sell(&node, "in", &[1, 2]);
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("transactional.id", "till");
    let till: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    till.init_transactions(patience()).expect("the node answers");
    till.begin_transaction().expect("no transaction is open");
    produce(&till, "mid", r#"{"shop": "kyoto", "amount": 4}"#);
    till.commit_transaction(patience()).expect("the node answers");
    check_total(&node, 3, 7);
    pipeline(&node, &["pause", "p"]);
    let said = warnings(&pipeline(&node, &["reset", "p", "--to", "beginning"]));
    check_has(&said, "not reset: copy; topic mid also has records of others");
    pipeline(&node, &["resume", "p"]);
    check_total(&node, 6, 7);
}

#[test]
fn a_reset_says_which_records_it_can_not_read_again() {
    let node = Node::start();
    change(&node, &TOTALS.replace("to: mid}", "to: mid, delivery: at-least-once}"));
    sell(&node, "in", &[1, 2]);
    check_total(&node, 2, 3);
    pipeline(&node, &["pause", "p"]);
    let reset = |name: &str| warnings(&pipeline(&node, &["reset", name, "--to", "beginning"]));
    check_has(&reset("p/sum"), "stage \"sum\" reads only what sum.by has passed on");
    check_has(&forced_reset(&node, "p"), "topic mid is written at least once");
}

#[test]
fn open_windows_are_dropped_only_by_force() {
    let node = Node::start();
    let windows = TOTALS.replace("values:", "window: 1h, emit: change, values:");
    let (without_stage, _) = windows.split_once("  sum:").expect("the file has the stage");
    let without_plugin = format!("{without_stage}  sum: {{from: mid, by: shop, to: out}}\n");
    change(&node, &windows);
    assert_eq!(validate(&node, without_stage), "", "no window is open yet");
    sell(&node, "in", &[1]);
    check_total(&node, 1, 1);
    let lost = "while it has open windows or waiting records: their results will be lost; to write them, run \
                `millstream pipeline flush p` first";
    check_has(&validate(&node, &without_plugin), &format!("\"sum\" loses its plugin with state {lost}"));
    let renamed = validate(&node, &windows.replace("sum: {from", "b: {from"));
    assert!(renamed.contains("add \"was: sum\"") && !renamed.contains(lost), "{renamed}");
    let same_group = windows.replace("sum: {from", "b: {group: p.sum, from");
    check_has(&refusal(&node, &same_group), "but without its state; to keep the state, add \"was: sum\"");
    pipeline(&node, &["pause", "p"]);
    check_has(&force(&node, without_stage), &format!("\"sum\" is removed {lost}"));

    // The window is still there.
    pipeline(&node, &["resume", "p"]);
    assert_eq!(change(&node, &windows), "");
    check_has(&admin(&node, &["pipeline", "delete", "p"]).stderr, lost);
    assert!(node.stop().status.success());
}

#[test]
fn results_with_old_timestamps_stay_for_the_retention_of_their_topic() {
    let node = Node::start_with(Settings::default().with("log.retention.check.interval.ms", "50"));
    let topics = "in: {partitions: 3, config: {retention.ms: -1}}, plain: {partitions: 2}, \
                  brief: {config: {retention.ms: 1}}";
    let file = TOTALS.replace("in: {partitions: 3}", topics) + "  other: {from: in, to: brief}\n";
    change(&node, &file.replace("to: mid", "to: mid, delivery: at-least-once"));
    // Returns after a whole retention check: a topic that no pipeline writes loses its old records.
    let check_retention = |node: &Node| {
        for _ in 0..2 {
            sell_at(node, "plain", &[1], Some(LONG_AGO_MS));
            assert!(until(|| start_of(node, "plain", 1) == ends(&consumer(node), "plain")[1].1));
        }
    };
    pipeline(&node, &["pause", "p/sum"]);
    sell_at(&node, "in", &[1, 2, 3, 4, 5], Some(LONG_AGO_MS));
    assert!(until_equal(|| stored(&node, "__by.p.sum"), 5), "{:#}", status(&node));
    check_retention(&node);
    pipeline(&node, &["resume", "p/sum"]);
    check_total(&node, 5, 15);
    assert!(until(|| start_of(&node, "brief", 0) > 0), "retention still deletes results");
    pipeline(&node, &["delete", "p"]);
    let node = node.kill().start();
    check_retention(&node);
    assert_eq!([stored(&node, "mid"), stored(&node, "out")], [5, 5]);
    assert!(node.stop().status.success());
}

#[test]
fn the_status_shows_input_that_was_deleted_before_it_was_read() {
    let node = Node::start_with(Settings::default().with("log.retention.check.interval.ms", "50"));
    change(&node, TOTALS);
    sell(&node, "in", &[1]);
    check_total(&node, 1, 1);
    pipeline(&node, &["pause", "p/copy"]);
    pipeline(&node, &["reset", "p/copy", "--to", "end"]);
    sell_at(&node, "in", &[2], Some(LONG_AGO_MS));
    assert!(until(|| start_of(&node, "in", 0) == 1), "{}", node.stderr());
    pipeline(&node, &["resume", "p"]);
    let deleted =
        "records of topic in were deleted before they were read, last at offsets 0 to 0 of partition 0";
    assert!(until(|| admin(&node, &["status"]).stdout.contains(deleted)), "{:#}", status(&node));
    assert!(node.stop().status.success());
}

fn start_of(node: &Node, topic: &str, partition: i32) -> i64 {
    consumer(node).fetch_watermarks(topic, partition, patience()).expect("the node answers").0
}
