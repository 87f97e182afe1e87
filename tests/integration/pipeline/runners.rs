//! Sources and sinks on a node: plugins that produce and consume by themselves.

use std::sync::atomic::{AtomicUsize, Ordering};

use rdkafka::ClientContext;
use rdkafka::consumer::{ConsumerContext, Rebalance};

use super::*;

pub(super) const FILE_LINES: &str = test_plugins::FILE_LINES;
pub(super) const COUNTER: &str = test_plugins::COUNTER;
const RUNNER: &str = test_plugins::RUNNER;

const SINK: &str = "pipeline: p\ntopics: {in: {partitions: 4}, out: {partitions: 1}}\nplugins:\n  runner: {file: FILE, \
                    config: CONFIG}\nsinks:\n  work: {from: in, to: out, plugin: runner, group: workers}\n";

fn sink(config: &str) -> (TempDir, PathBuf) {
    pipeline_file(&SINK.replace("FILE", RUNNER).replace("CONFIG", config))
}

fn state(node: &Node, part: &str) -> String {
    let status = status(node);
    stage_of(&status, part)["state"].as_str().unwrap_or_default().to_owned()
}

/// Returns the public catalogue of earthquakes, or else similar lines.
fn quakes() -> String {
    let public = public_data("earthquakes.csv").and_then(|file| fs::read_to_string(file).ok());
    public.unwrap_or_else(|| {
        let line =
            |at: usize| format!("2026-11-{:02},{}.5,0,{},2.5,M{}\n", at % 28 + 1, at % 90, at % 9, at % 7);
        "DateTime,Latitude,Longitude,Depth,Magnitude,MagType\n".to_owned()
            + &(0..5000).map(line).collect::<String>()
    })
}

/// Counts the lines for each value of a field. The first line is left out.
fn counted(text: &str, field: usize) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    for line in text.lines().skip(1) {
        *counts.entry(line.split(',').nth(field).unwrap_or_default().to_owned()).or_default() += 1;
    }
    counts
}

#[test]
fn a_source_and_a_sink_lose_nothing_when_the_node_is_killed() {
    let text = quakes();
    let lines = text.lines().count() - 1;
    let files = TempDir::new().unwrap();
    fs::write(files.path().join("quakes.csv"), &text).unwrap();
    let settings = Settings::default().with("plugin.files.dirs", &super::text(files.path()));
    let mut node = Node::start_with(settings);
    // The index of the field with the type of the magnitude.
    let field = 5;
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: quakes\ntopics: {{raw: {{partitions: 3}}, counts: {{partitions: 1}}}}\nplugins:\n  lines:\n    file: \
         {FILE_LINES}\n    config: {{file: quakes, skip_lines: 1, follow: true}}\n    grants: {{files: {{quakes: \
         quakes.csv}}}}\n  counter: {{file: {COUNTER}, config: {{field: {field}}}}}\nsources:\n  lines: {{plugin: lines, \
         to: raw}}\nsinks:\n  count: {{from: raw, to: counts, plugin: counter, parallelism: 2}}\n"
    ));
    succeed(&apply(&node, &file));
    for _ in 0..2 {
        assert!(until_at_least(|| stored(&node, "raw"), 1), "{:#}\n{}", status(&node), node.stderr());
        node = node.kill().start();
    }
    assert!(until_at_least(|| stored(&node, "raw"), lines), "{:#}\n{}", status(&node), node.stderr());
    let lag = |node: &Node| stage_of(&status(node), "count")["lag"].as_i64();
    assert!(until(|| state(&node, "count") == "running" && lag(&node) == Some(0)), "{:#}", status(&node));
    let mut raw = read(&node, "raw");
    let mut expected: Vec<String> = text.lines().skip(1).map(str::to_owned).collect();
    raw.sort_unstable();
    expected.sort_unstable();
    assert_eq!(raw, expected, "the source delivers exactly once");
    // A new line at the end of the file is produced, too: the source has stored its position.
    let before = raw.len();
    let mut grown = text.clone();
    grown.push_str("last,0.5,9,1,2.5,ML\n");
    let mut appending = fs::OpenOptions::new().append(true).open(files.path().join("quakes.csv")).unwrap();
    std::io::Write::write_all(&mut appending, &grown.as_bytes()[text.len()..]).unwrap();
    assert!(until_equal(|| stored(&node, "raw"), before + 1), "{:#}\n{}", status(&node), node.stderr());
    let totals = || {
        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        for (key, value) in read_pairs(&node, "counts") {
            *totals.entry(key).or_default() += value.parse::<u64>().unwrap();
        }
        totals
    };
    // The sink delivers at least once.
    let counts = counted(&grown, field);
    let is_counted = || {
        let totals = totals();
        counts.iter().all(|(value, count)| totals.get(value) >= Some(count))
    };
    assert!(until(is_counted), "{:?}\n{:#}", totals(), status(&node));
    assert!(node.stop().status.success());
}

#[test]
fn without_kills_every_line_is_produced_and_counted_once() {
    let text = quakes();
    let files = TempDir::new().unwrap();
    fs::write(files.path().join("quakes.csv"), &text).unwrap();
    let node = Node::start_with(Settings::default().with("plugin.files.dirs", &super::text(files.path())));
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: quakes\ntopics: {{raw: {{partitions: 3}}, counts: {{partitions: 1}}}}\nplugins:\n  lines:\n    file: \
         {FILE_LINES}\n    config: {{file: quakes, skip_lines: 1}}\n    grants: {{files: {{quakes: \
         quakes.csv}}}}\n  counter: {{file: {COUNTER}, config: {{field: 5}}}}\nsources:\n  lines: {{plugin: lines, to: \
         raw}}\nsinks:\n  count: {{from: raw, to: counts, plugin: counter}}\n"
    ));
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "lines") == "finished"), "{:#}\n{}", status(&node), node.stderr());
    // Consumers see the last transaction when its markers are written, which may be after the source has finished.
    assert!(until(|| stored(&node, "raw") + 1 >= text.lines().count()), "{:#}", status(&node));
    let mut raw = read(&node, "raw");
    let mut expected: Vec<String> = text.lines().skip(1).map(str::to_owned).collect();
    raw.sort_unstable();
    expected.sort_unstable();
    assert_eq!(raw, expected);
    let expected = counted(&text, 5);
    let totals = || {
        let mut totals: BTreeMap<String, u64> = BTreeMap::new();
        for (key, value) in read_pairs(&node, "counts") {
            *totals.entry(key).or_default() += value.parse::<u64>().unwrap();
        }
        totals
    };
    assert!(until(|| totals() == expected), "{:#}\n{}", status(&node), node.stderr());
    // The source has stored that it is done, so it finishes at once.
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "lines") == "finished"), "{:#}", status(&node));
    assert_eq!(stored(&node, "raw"), raw.len());
    let metrics = || http_text(&node, "/metrics");
    let line = format!(
        "millstream_plugin_counter_total{{pipeline=\"quakes\",plugin=\"counter\",name=\"counted\"}} {}",
        raw.len()
    );
    assert!(until(|| metrics().contains(&line)), "{line}\n{}", metrics());
    assert!(node.stop().status.success());
}

/// Returns the keys and values of a topic's records.
pub(super) fn read_pairs(node: &Node, topic: &str) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    each_record(node, &[topic], |record| {
        let text = |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).into_owned();
        pairs.push((text(record.key()), text(record.payload())));
    });
    pairs
}

pub(super) fn http_text(node: &Node, path: &str) -> String {
    use std::io::{Read as _, Write as _};
    let mut stream = std::net::TcpStream::connect(node.admin()).expect("the node serves it");
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .expect("the node serves it");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("the node serves it");
    text
}

#[test]
fn a_plugin_and_a_plain_consumer_share_a_group() {
    let node = Node::start();
    let (_dir, file) = sink("{mode: copy}");
    succeed(&apply(&node, &file));
    let lines = |prefix: &str| (0..200).map(|at| format!("{prefix}{at}")).collect::<Vec<_>>();
    let producer = producer(&node.bootstrap());
    let spread = |prefix: &str| {
        for (line, partition) in lines(prefix).iter().zip((0..4).cycle()) {
            let record: BaseRecord<'_, (), str> = BaseRecord::to("in").partition(partition).payload(line);
            producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        }
        producer.flush(patience()).expect("everything is acknowledged");
    };
    spread("a");
    assert!(until_equal(|| stored(&node, "out"), 200), "{:#}\n{}", status(&node), node.stderr());

    // A consumer of librdkafka joins the group and gets its share of the partitions.
    let other: BaseConsumer = ClientConfig::new()
        .set("bootstrap.servers", node.bootstrap())
        .set("group.id", "workers")
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.commit", "false")
        .set("session.timeout.ms", "6000")
        .create()
        .unwrap();
    other.subscribe(&["in"]).unwrap();
    let share = || {
        let _ = other.poll(std::time::Duration::from_millis(100));
        other.assignment().unwrap().count()
    };
    assert!(until(|| share() == 2), "{} partitions", share());
    let theirs: Vec<i32> = other.assignment().unwrap().elements().iter().map(|of| of.partition()).collect();
    let mine: Vec<i32> = (0..4).filter(|partition| !theirs.contains(partition)).collect();
    spread("b");
    let ends: BTreeMap<i32, i64> = ends(&other, "in").into_iter().collect();
    let committed = |partitions: &[i32]| {
        let mut list = TopicPartitionList::new();
        partitions.iter().for_each(|partition| {
            list.add_partition("in", *partition);
        });
        let committed = other.committed_offsets(list, patience()).unwrap();
        committed.elements().iter().all(|of| of.offset() == Offset::Offset(ends[&of.partition()]))
    };
    // Any client can see the offsets that the plugin has committed. It commits none for the other consumer's
    // partitions.
    assert!(until(|| committed(&mine)), "{:#}\n{}", status(&node), node.stderr());
    assert!(!committed(&theirs));
    // The other consumer leaves without a commit, and the plugin reads its partitions.
    drop(other);
    assert!(until_equal(|| stored(&node, "out"), 400), "{:#}\n{}", status(&node), node.stderr());
    let mut out = read(&node, "out");
    let mut expected = [lines("a"), lines("b")].concat();
    out.sort_unstable();
    expected.sort_unstable();
    assert_eq!(out, expected);
    assert!(node.stop().status.success());
}

#[derive(Default)]
struct RebalanceCounter(AtomicUsize);

impl ClientContext for RebalanceCounter {}

impl ConsumerContext for RebalanceCounter {
    fn post_rebalance(&self, _: &BaseConsumer<Self>, _: &Rebalance<'_>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn versions_are_swapped_without_a_rebalance_and_nothing_is_lost_or_duplicated() {
    let node = Node::start();
    let (_dir, file) = sink("{mode: copy, max: 7}");
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    // Another member of the group would notice a rebalance.
    let other: BaseConsumer<RebalanceCounter> = ClientConfig::new()
        .set("bootstrap.servers", node.bootstrap())
        .set("group.id", "workers")
        .create_with_context(RebalanceCounter::default())
        .unwrap();
    other.subscribe(&["out"]).unwrap();
    let rebalances = || {
        let _ = other.poll(std::time::Duration::from_millis(100));
        other.context().0.load(Ordering::Relaxed)
    };
    let members = |node: &Node| {
        let group = succeed(&admin_kafka(node, &["group", "describe", "workers", "--json"]));
        let members = group["members"].as_array().cloned().unwrap_or_default();
        members.iter().map(|member| member["member_id"].clone()).collect::<Vec<_>>()
    };
    // If the consumer joins first, the second member starts a rebalance, which ends only while the consumer polls.
    let is_stable = || {
        let group = succeed(&admin_kafka(&node, &["group", "describe", "workers", "--json"]));
        group["state"] == "Stable" && group["members"].as_array().is_some_and(|members| members.len() == 2)
    };
    let is_assigned = || other.assignment().is_ok_and(|assigned| assigned.count() > 0);
    assert!(until(|| rebalances() > 0 && is_stable() && is_assigned()), "{:?}", members(&node));
    produce(&producer, "in", "first");
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), 1), "{:#}\n{}", status(&node), node.stderr());
    let (before, joined) = (members(&node), rebalances());
    let mut sent = 1;
    for max in 8..12 {
        for _ in 0..100 {
            produce(&producer, "in", &format!("record {sent}"));
            sent += 1;
        }
        let config = format!("{{\"mode\": \"copy\", \"max\": {max}}}");
        let deployed =
            succeed(&admin(&node, &["plugin", "deploy", "p/runner", RUNNER, "--config", &config, "--json"]));
        assert_eq!(deployed["swapped"], json!(["work"]), "{deployed}");
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), sent), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!((members(&node), rebalances()), (before, joined), "nobody has joined again");
    // The consumer leaves its group while the broker is still running.
    drop(other);
    let mut out = read(&node, "out");
    out.sort_unstable();
    out.dedup();
    assert_eq!(out.len(), sent);
    assert!(node.stop().status.success());
}

/// Runs a command that uses Kafka's protocol.
fn admin_kafka(node: &Node, args: &[&str]) -> Ended {
    millstream(&[args, &["--bootstrap", &node.bootstrap()]].concat())
}

#[test]
fn the_status_shows_how_a_run_has_ended() {
    let node = Node::start();
    for (mode, expected) in [
        ("done", ("finished", "")),
        ("retry", ("waiting", "not now")),
        ("stop", ("failed", "a person should look")),
        ("foreign-topic", ("failed", "not in \\\"to\\\"")),
    ] {
        let (_dir, file) = sink(&format!("{{mode: {mode}}}"));
        succeed(&apply(&node, &file));
        let (state, reason) = expected;
        let reached = || {
            let status = status(&node);
            let work = stage_of(&status, "work");
            work["state"] == state && work.to_string().contains(reason)
        };
        assert!(until(reached), "{mode}: {:#}\n{}", status(&node), node.stderr());
    }
    // A plugin that computes without ever calling the host is stopped and restarted several times, and then fails.
    let limits = "config: {mode: spin}, limits: {call_timeout_ms: 100}";
    let spinning = SINK.replace("pipeline: p", "pipeline: q").replace("workers", "others");
    assert!(admin(&node, &["pipeline", "delete", "p"]).status.success());
    let (_dir, file) = pipeline_file(&spinning.replace("config: CONFIG", limits).replace("FILE", RUNNER));
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "work") == "failed"), "{:#}", status(&node));
    let status = status(&node);
    assert_eq!(stage_of(&status, "work")["kind"], "timeout", "{status:#}");
    assert!(node.stop().status.success());
}

#[test]
fn uncommitted_records_are_read_again_after_seeks_and_crashes() {
    let node = Node::start();
    let (_dir, file) = sink("{mode: twice}");
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    for value in ["a", "b", "c"] {
        produce(&producer, "in", value);
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_at_least(|| stored(&node, "out"), 4), "{:#}\n{}", status(&node), node.stderr());

    let (_dir, file) = sink("{mode: copy}");
    succeed(&apply(&node, &file));
    // After enough records, this version counts as stable.
    let before = stored(&node, "out");
    for _ in 0..1000 {
        produce(&producer, "in", "proof");
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_at_least(|| stored(&node, "out"), before + 1000), "{:#}\n{}", status(&node), node.stderr());
    let (_dir, file) = sink("{mode: crash-on-poison, max: 1}");
    succeed(&apply(&node, &file));
    for value in ["d", "poison", "e"] {
        produce(&producer, "in", value);
        producer.flush(patience()).expect("everything is acknowledged");
    }
    // The new version crashes at the same record each time. The node rolls back, and the old version reads that record.
    let rolled_back = || {
        let status = status(&node);
        stage_of(&status, "work")["last_rollback"].as_str().is_some_and(|text| text.contains("poison"))
    };
    assert!(until(rolled_back), "{:#}\n{}", status(&node), node.stderr());
    let all = ["d", "e", "poison"];
    let out = || read(&node, "out");
    assert!(until(|| all.iter().all(|value| out().iter().any(|found| found == value))), "{:?}", out());

    // Without a previous version, the stage fails with the reason.
    assert!(admin(&node, &["pipeline", "delete", "p"]).status.success());
    let text = SINK.replace("pipeline: p", "pipeline: q").replace("workers", "others");
    let (_dir, file) =
        pipeline_file(&text.replace("FILE", RUNNER).replace("CONFIG", "{mode: crash-on-poison}"));
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "work") == "failed"), "{:#}\n{}", status(&node), node.stderr());
    let status = status(&node);
    let work = stage_of(&status, "work");
    assert_eq!(work["kind"], "trap", "{work:#}");
    assert!(work["reason"].as_str().unwrap().contains("poison"), "{work:#}");
    assert!(node.stop().status.success());
}

#[test]
fn plugins_that_lack_a_grant_are_refused() {
    let node = Node::start();
    for (text, expected) in [
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}}}\nplugins: {{a: {{file: {RUNNER}, config: {{mode: copy}}}}}}\nsinks:\n  s: {{from: in, plugin: a}}\n"
            ),
            "imports producer, which is not granted in sink \"s\"; add \"to: TOPIC\"",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}}}\nplugins: {{a: {{file: {RUNNER}, config: {{mode: copy}}}}}}\nsources:\n  s: {{to: in, plugin: a}}\n"
            ),
            "imports consumer, which is not granted in source \"s\"",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}}}\nplugins: {{a: {{file: {FILE_LINES}, config: {{file: x}}}}}}\nsources:\n  s: {{to: in, plugin: a}}\n"
            ),
            "imports files, which is not granted",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}}}\nplugins: {{a: {{file: {FILE_LINES}, config: {{file: x}}, grants: {{files: {{x: x.csv}}}}}}}}\nsources:\n  s: {{to: in, plugin: a}}\n"
            ),
            "this node gives plugins no access to files",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}, out: {{}}}}\nplugins: {{a: {{file: {RUNNER}, config: {{mode: copy}}}}}}\nstages:\n  s: {{from: in, to: out, plugin: a}}\n"
            ),
            "is a producer or consumer, not a transform",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}, out: {{}}}}\nplugins: {{a: {FILTER}}}\nsinks:\n  s: {{from: in, to: out, plugin: a}}\n"
            ),
            "is a transform, which sink \"s\" can't run",
        ),
        (
            format!(
                "pipeline: p\ntopics: {{in: {{}}, out: {{}}}}\nplugins: {{a: {{file: {RUNNER}}}}}\nsinks:\n  s: {{from: in, to: out, plugin: a}}\n"
            ),
            "missing field `mode`",
        ),
    ] {
        let (_dir, file) = pipeline_file(&text);
        let ended = admin(&node, &["validate", &super::text(&file)]);
        assert_eq!(ended.status.code(), Some(1), "{text}: {}", ended.stderr);
        let flat = ended.stderr.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            flat.contains(expected) || flat.replace("remedy: ", "").contains(expected),
            "{text}\n{expected}\n{}",
            ended.stderr
        );
    }
    assert!(node.stop().status.success());
}

/// This runs on a node, with the commands that its users have: the dead letter topic is listed, and the record is
/// replayed after the plugin was corrected.
#[test]
fn a_record_that_crashes_a_sink_is_a_dead_letter_and_can_be_replayed() {
    let node = Node::start();
    let text = SINK
        .replace("out: {partitions: 1}", "out: {partitions: 1}, dead: {partitions: 1}")
        .replace("group: workers", "group: workers, on_error: {dead_letter: dead}")
        .replace("FILE", RUNNER);
    let (_dir, file) = pipeline_file(&text.replace("CONFIG", "{mode: crash-on-poison}"));
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    for value in ["a", "poison", "b"] {
        let record: BaseRecord<'_, (), str> = BaseRecord::to("in").partition(0).payload(value);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
    let is_done = || {
        let status = status(&node);
        let work = stage_of(&status, "work");
        work["records_in"] == 3 && work["records_rejected"] == 1 && work["lag"] == 0
    };
    assert!(until(is_done), "{:#}\n{}", status(&node), node.stderr());
    assert!(until(|| read(&node, "out").contains(&"b".to_owned())), "{:?}", read(&node, "out"));
    let (bootstrap, address) = (node.bootstrap(), node.admin().to_string());
    let listed =
        succeed(&millstream(&["dlq", "list", "--json", "--bootstrap", &bootstrap, "--admin", &address]));
    assert_eq!((&listed[0]["topic"], &listed[0]["stages"]), (&json!("dead"), &json!(["p.work"])), "{listed}");
    let cause = &listed[0]["causes"][0];
    assert_eq!((&cause["letters"], &cause["plugin"]), (&json!(1), &json!("runner")), "{listed}");
    assert!(cause["reason"].as_str().is_some_and(|reason| reason.contains("poison")), "{listed}");

    let (_dir, file) = pipeline_file(&text.replace("CONFIG", "{mode: copy}"));
    succeed(&apply(&node, &file));
    let replayed = succeed(&admin_kafka(&node, &["dlq", "replay", "dead", "--json"]));
    assert_eq!(replayed["delivered"], 1, "{replayed}");
    assert!(until(|| read(&node, "out").contains(&"poison".to_owned())), "{:?}", read(&node, "out"));
    let metrics = http_text(&node, "/metrics");
    for line in [
        "millstream_stage_records_rejected_total{pipeline=\"p\",stage=\"work\"} 1",
        "millstream_stage_plugin_records_in_total{pipeline=\"p\",stage=\"work\",plugin=\"runner\"}",
    ] {
        assert!(metrics.contains(line), "{line}\n{metrics}");
    }
    assert!(node.stop().status.success());
}
