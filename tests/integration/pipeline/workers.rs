//! `millstream run --bootstrap`, with a node as the existing cluster. The node's own pipelines play no part.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rdkafka::producer::Producer as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::http::Server;
use super::schemas::{ORDER, avro, send_bytes};
use super::{FILTER, millstream, produce, producer, read, stage_of, stored, succeed};
use crate::node::{Ended, Node, patience, until, until_equal, wait};

/// Counts the sales of each shop and minute. The source sends 50 sales of the first minute.
const SALES: &str = "\
pipeline: sales
topics: {sales: {partitions: 4}, minutes: {partitions: 2}}
plugins: {old: {file: builtin:file-lines, config: {file: old}, grants: {files: {old: old.jsonl}}}}
sources: {old: {plugin: old, to: sales}}
stages:
  count: {from: sales, time: at, idle: never, to: minutes,
    plugin: builtin:aggregate, config: {by: [shop], window: 1m, values: {n: count}}}
";

const LARGE: &str = "\
pipeline: large
topics: {all: {partitions: 2}, large: {partitions: 1}}
stages: {keep: {from: all, plugin: filter, to: large}}
plugins: {filter: {file: filter.wasm, config: {field: n, gte: 10}}}
";

/// A worker with a directory of its own. It is killed when it is dropped.
pub(super) struct Worker {
    dir: TempDir,
    child: Child,
}

impl Worker {
    pub(super) fn spawn(cluster: &str, pipeline: &str, args: &[&str]) -> Self {
        let dir = TempDir::new().expect("a temporary directory");
        fs::write(dir.path().join("p.yaml"), pipeline).expect("the directory is writable");
        fs::write(dir.path().join("old.jsonl"), "{\"shop\":\"old\",\"at\":1600000020000}\n".repeat(50))
            .expect("the directory is writable");
        fs::copy(FILTER, dir.path().join("filter.wasm")).expect("the directory is writable");
        Self::spawn_in(dir, cluster, args)
    }

    /// Runs the file `p.yaml` of a directory.
    pub(super) fn spawn_in(dir: TempDir, cluster: &str, args: &[&str]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(["run", "p.yaml", "--json", "--data-dir", "data", "--bootstrap", cluster]).args(args);
        command.current_dir(dir.path()).env_clear().stdin(Stdio::null()).stdout(Stdio::null());
        command.env("MILLSTREAM_CONFIG_PLUGIN_CACHE_DIR", crate::node::COMPILED);
        let child = command
            .stderr(File::create(dir.path().join("stderr")).expect("the directory is writable"))
            .spawn()
            .expect("the binary runs");
        Self { dir, child }
    }

    fn stderr(&self) -> String {
        fs::read_to_string(self.dir.path().join("stderr")).expect("the messages are text")
    }

    pub(super) fn admin(&self, args: &[&str]) -> Ended {
        let address = || {
            let of_line =
                |line: &str| Some(serde_json::from_str::<Value>(line).ok()?["admin"].as_str()?.to_owned());
            self.stderr().lines().find_map(of_line)
        };
        assert!(until(|| address().is_some()), "{}", self.stderr());
        millstream(&[args, &["--json", "--admin", &address().expect("it is ready")]].concat())
    }

    /// Waits until the status of a stage on all workers meets a condition.
    #[track_caller]
    pub(super) fn await_stage(&self, name: &str, condition: impl Fn(&Value) -> bool) {
        let mut status = Value::Null;
        let is_met = until(|| {
            status = succeed(&self.admin(&["status"]));
            condition(stage_of(&status, name))
        });
        assert!(is_met, "{status}\n{}", self.stderr());
    }

    /// Waits until the worker has failed, and returns its messages.
    #[track_caller]
    fn failure(mut self) -> String {
        assert_eq!(wait(&mut self.child).and_then(|status| status.code()), Some(1), "{}", self.stderr());
        self.stderr()
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub(super) fn runs_on(workers: usize) -> impl Fn(&Value) -> bool {
    move |stage| {
        let parts = stage["brokers"].as_array().into_iter().flatten();
        parts.filter(|part| part["state"] == "running").count() == workers
    }
}

fn send(node: &Node, topic: &str, values: impl Iterator<Item = Value>) {
    let producer = producer(&node.bootstrap());
    values.for_each(|value| produce(&producer, topic, &value.to_string()));
    producer.flush(patience()).expect("the node takes the records");
}

#[test]
fn workers_share_a_pipeline_and_count_exactly_after_one_is_killed() {
    let node = Node::start();
    let first = Worker::spawn(&node.bootstrap(), SALES, &[]);
    first.await_stage("old", |source| source["state"] == "finished");
    let second = Worker::spawn(&node.bootstrap(), SALES, &[]);
    second.await_stage("count", runs_on(2));
    // Later sales are in later minutes, so none is late.
    let (shop, at) = (|n: i64| format!("s{}", n % 7), |n: i64| 1_600_000_080_000 + n * 500);
    let sales = |range: std::ops::Range<i64>| range.map(move |n| json!({"shop": shop(n), "at": at(n)}));
    send(&node, "sales", sales(0..1000));
    first.await_stage("count", |stage| stage["records_in"].as_u64() >= Some(1050));
    send(&node, "sales", sales(1000..2000));
    drop(first);
    send(&node, "sales", sales(2000..3000));
    second.await_stage("old", |source| source["state"] == "finished");
    succeed(&second.admin(&["pipeline", "flush", "sales"]));

    let mut expected = BTreeMap::from([(("old".to_owned(), 1_600_000_020_000), 50)]);
    (0..3000).for_each(|n| *expected.entry((shop(n), at(n) / 60_000 * 60_000)).or_default() += 1);
    let result = |text: &String| {
        let result: Value = serde_json::from_str(text).unwrap();
        let number = |field: &str| result[field].as_i64().unwrap();
        ((result["shop"].as_str().unwrap().to_owned(), number("start")), number("n"))
    };
    let mut results: Vec<_> = read(&node, "minutes").iter().map(result).collect();
    results.sort();
    assert_eq!(results, Vec::from_iter(expected));
    assert_eq!(succeed(&second.admin(&["status"]))["silent_brokers"], json!([]));
}

#[test]
fn event_time_passes_from_the_pipeline_of_another_worker() {
    let node = Node::start();
    let merge = "pipeline: a\ntopics: {fast: {partitions: 1}, slow: {partitions: 1}, both: {partitions: 1}}\n\
                 stages: {merge: {from: [fast, slow], time: at, to: both}}";
    let count = "pipeline: b\ntopics: {out: }\nstages: {count: {from: both, idle: never, to: out, \
                 plugin: builtin:aggregate, config: {by: [], window: 1m, values: {n: count}}}}";
    let first = Worker::spawn(&node.bootstrap(), merge, &[]);
    first.await_stage("merge", runs_on(1));
    let second = Worker::spawn(&node.bootstrap(), count, &[]);
    let seconds = || (0..180_i64).map(|n| json!({"at": 1_600_000_020_000 + n * 1000}));
    send(&node, "fast", seconds());
    second.await_stage("count", |stage| stage["records_in"] == 180 && stage["held_back_by"] == "slow-0");
    send(&node, "slow", seconds());
    succeed(&second.admin(&["pipeline", "flush", "b"]));
    let counts = read(&node, "out").into_iter().map(|text| text.parse::<Value>().unwrap()["n"].clone());
    assert_eq!(Vec::from_iter(counts), [120; 3]);
}

#[test]
fn a_key_that_a_plugin_has_made_gets_no_state_on_two_workers() {
    let node = Node::start();
    let file = format!(
        "pipeline: p\ntopics: {{in: {{partitions: 2}}, out: }}\nplugins: {{tally: {}}}\n\
         stages: {{s: {{from: in, plugins: [{{plugin: builtin:rekey, config: {{by: [shop]}}}}, tally], to: out}}}}",
        test_plugins::TALLY
    );
    let first = Worker::spawn(&node.bootstrap(), &file, &[]);
    first.await_stage("s", runs_on(1));
    let second = Worker::spawn(&node.bootstrap(), &file, &[]);
    second.await_stage("s", runs_on(2));
    send(&node, "in", std::iter::once(json!({"shop": "kyoto"})));
    second.await_stage("s", |stage| stage.to_string().contains("would not meet in one state"));
    assert_eq!(stored(&node, "out"), 0);
}

#[test]
fn another_file_is_refused_unless_it_replaces_the_one_that_runs() {
    let node = Node::start();
    let start = |pipeline: &str, args: &[&str]| Worker::spawn(&node.bootstrap(), pipeline, args);
    let mut first = start(LARGE, &[]);
    first.await_stage("keep", runs_on(1));
    let changed = LARGE.replace("gte: 10", "gte: 20");
    let refusal = start(&changed, &[]).failure();
    assert!(
        refusal.contains("on worker(s) 1 with another file") && refusal.contains("--replace"),
        "{refusal}"
    );
    let unrelated = start("pipeline: copy\ntopics: {a: {}, b: {}}\nstages: {copy: {from: a, to: b}}\n", &[]);
    unrelated.await_stage("copy", runs_on(1));
    assert_eq!(succeed(&first.admin(&["pipeline", "list"])), json!(["large"]));
    let count_is = |count: usize| until_equal(|| read(&node, "large").len(), count);
    send(&node, "all", (0..30).map(|n| json!({"n": n})));
    assert!(count_is(20));

    succeed(&first.admin(&["pipeline", "pause", "large"]));
    let second = start(&changed, &["--replace"]);
    let versions = || succeed(&first.admin(&["plugin", "list"]));
    assert!(until(|| versions()["large"]["filter"]["active"] == 2), "{}", versions());
    // The third worker gets its plugin from the cluster, because it applies nothing.
    let third = start(&changed.replace('\n', "\r\n"), &[]);
    succeed(&third.admin(&["pipeline", "resume", "large"]));
    second.await_stage("keep", runs_on(3));
    kill_process(Pid::from_child(&first.child), Signal::TERM).unwrap();
    assert!(wait(&mut first.child).is_some_and(|status| status.success()), "{}", first.stderr());
    send(&node, "all", (0..30).map(|n| json!({"n": n})));
    assert!(count_is(30));
}

#[test]
fn a_backlog_passes_only_through_the_file_of_the_worker_that_starts() {
    let node = Node::start();
    let run = |plugin: &str| {
        let file =
            format!("pipeline: p\ntopics: {{a: {{}}, b: {{}}}}\nstages: {{s: {{from: a, to: b{plugin}}}}}\n");
        let mut worker = Worker::spawn(&node.bootstrap(), &file, &["--until-end"]);
        assert!(wait(&mut worker.child).is_some_and(|status| status.success()), "{}", worker.stderr());
    };
    run("");
    // The second time, the file is unchanged.
    for count in 1..=2 {
        send(&node, "a", [json!({"card": count})].into_iter());
        run(", plugin: builtin:mask, config: {hide: [card]}");
        assert_eq!(read(&node, "b"), vec![r#"{"card":"***"}"#; count]);
    }
}

#[test]
fn an_undeclared_topic_with_records_of_another_pipeline_is_refused() {
    let node = Node::start();
    let file = |name: &str, declared: &str| {
        format!(
            "pipeline: {name}\ntopics: {{lines: {{}}, {name}: {{}}{declared}}}\n\
             stages: {{a: {{from: lines, to: between}}, b: {{from: between, to: {name}}}}}\n"
        )
    };
    let start = |file: &str, args: &[&str]| Worker::spawn(&node.bootstrap(), file, args);
    let first = start(&file("first", ""), &[]);
    first.await_stage("b", runs_on(1));
    send(&node, "lines", (0..3).map(|n| json!({"n": n})));
    assert!(until_equal(|| read(&node, "first").len(), 3));

    let refusal = start(&file("second", ""), &[]).failure();
    assert!(refusal.contains("has records that pipeline second has not written"), "{refusal}");
    // The pipeline that has written the records may be applied again, and a declared topic may be shared.
    start(&file("first", ""), &["--replace"]).await_stage("b", runs_on(2));
    start(&file("third", ", between: {}"), &[]).await_stage("b", runs_on(1));
}

#[test]
fn ingests_and_views_are_refused_before_a_topic_is_created() {
    let node = Node::start();
    let mask = "plugin: builtin:mask, config: {hide: [a]}";
    let file =
        format!("pipeline: p\ningests: {{i: {{topic: t, {mask}}}}}\nviews: {{v: {{from: t, {mask}}}}}\n");
    let refusal = Worker::spawn(&node.bootstrap(), &file, &[]).failure();
    for part in ["ingest \"i\"", "view \"v\""] {
        assert!(refusal.contains(&format!("{part} can't run with --bootstrap")), "{refusal}");
    }
    let topics = millstream(&["topic", "list", "--bootstrap", &node.bootstrap()]);
    assert!(topics.status.success() && !topics.stdout.contains("__millstream"), "{}", topics.stdout);
}

const DECODING: &str = "\
pipeline: decoding
topics: {orders: {partitions: 1}, plain: {partitions: 1}, bad: {partitions: 1}}
stages: {decode: {from: orders, plugin: builtin:decode, to: plain, retries: 0, on_error: {dead_letter: bad}}}
";

#[test]
fn a_stage_waits_for_its_registry_and_rejects_only_unknown_ids() {
    let is_up = Arc::new(AtomicBool::new(false));
    let answers = Arc::clone(&is_up);
    let registry = Server::with_requests(move |mut stream, _, seen| {
        let (status, body) = match answers.load(Ordering::SeqCst) {
            false => (503, Value::Null),
            true if seen.head.starts_with("GET /schemas/ids/1 ") => (200, json!({"schema": ORDER})),
            true => (404, json!({"error_code": 40403, "message": "Schema not found"})),
        };
        let body = body.to_string();
        let head =
            format!("HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {}\r\n\r\n", body.len());
        // The worker may have ended.
        let _ = stream.write_all((head + &body).as_bytes());
    });
    let (node, url) = (Node::start(), format!("http://{}", registry.address));
    let worker = Worker::spawn(&node.bootstrap(), DECODING, &["--registry", &url]);
    worker.await_stage("decode", runs_on(1));
    send_bytes(&node, "orders", [avro(1, 7, "Oslo"), avro(2, 8, "Lima")]);
    let waits =
        |stage: &Value| stage["state"] == "waiting" && stage["reason"].to_string().contains("answers 503");
    worker.await_stage("decode", waits);
    is_up.store(true, Ordering::SeqCst);
    assert!(until_equal(|| stored(&node, "bad"), 1), "{}", worker.stderr());
    assert!(until(|| read(&node, "plain") == [r#"{"id":7,"city":"Oslo"}"#]), "{}", worker.stderr());
}

#[test]
fn a_worker_follows_an_import_in_its_registry() {
    let node = Node::start();
    let url = format!("http://{}/registry", node.admin());
    let worker = Worker::spawn(&node.bootstrap(), DECODING, &["--registry", &url]);
    worker.await_stage("decode", runs_on(1));
    for field in ["city", "shop"] {
        super::schemas::import(&node, field);
        send_bytes(&node, "orders", [avro(1, 7, "Oslo")]);
        assert!(until(|| read(&node, "plain").contains(&format!(r#"{{"id":7,"{field}":"Oslo"}}"#))));
    }
}

#[test]
fn the_letters_of_a_worker_are_replayed_after_it_has_stopped() {
    let node = Node::start();
    let text = "pipeline: w\ntopics: {in: {partitions: 1}, out: {partitions: 1}, dead: {partitions: 1}}\n\
                stages: {s: {from: in, time: at, to: out, on_error: {dead_letter: dead}}}";
    let worker = Worker::spawn(&node.bootstrap(), text, &[]);
    worker.await_stage("s", runs_on(1));
    send(&node, "in", (1..3).map(Value::from));
    assert!(until_equal(|| read(&node, "dead").len(), 2));
    drop(worker);
    succeed(&millstream(&["dlq", "replay", "dead", "--json", "--bootstrap", &node.bootstrap()]));
    assert_eq!(read(&node, "in"), ["1", "2", "1", "2"]);
}
