//! `millstream plugin diff`.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use super::http::Server;
use super::workers::{Worker, runs_on};
use super::*;

const TOPICS: &str =
    "pipeline: p\ntopics: {in: {partitions: 2}, out: {partitions: 1}, names: {partitions: 1}}\n";
const COUNT: &str = r#"{"by": ["shop"], "window": "1h", "values": {"n": "count"}}"#;

fn start(parts: &str) -> Node {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&format!("{TOPICS}{parts}"));
    succeed(&apply(&node, &file));
    node
}

fn diff(node: &Node, args: &[&str]) -> Ended {
    admin(node, &[&["plugin", "diff", "p/f", "--json", "--exit-code"], args].concat())
}

/// Returns the report of the first stage.
#[track_caller]
fn report(ended: &Ended, code: i32) -> Value {
    assert_eq!(ended.status.code(), Some(code), "{}{}", ended.stdout, ended.stderr);
    serde_json::from_str::<Value>(&ended.stdout).expect(&ended.stderr)["stages"][0].take()
}

fn put(node: &Node, values: &[&str]) {
    let producer = producer(&node.bootstrap());
    for value in values {
        producer.send(BaseRecord::to("in").key("k").payload(*value)).expect("the queue has room");
    }
    producer.flush(patience()).expect("the node takes the records");
}

/// Sends numbered sales to the topics until `test` returns. Returns their number.
fn under_load(node: &Node, topics: &[&str], test: impl FnOnce() + Send) -> usize {
    let producer = producer(&node.bootstrap());
    thread::scope(|scope| {
        let test = scope.spawn(test);
        let mut sent = 0;
        while !test.is_finished() {
            let shop = format!("s{}", sent % 7);
            let value =
                json!({"shop": shop, "n": sent, "at": 1_600_000_000_000 + sent * 300_000}).to_string();
            for topic in topics {
                producer.send(BaseRecord::to(topic).key(&shop).payload(&value)).expect("the queue has room");
            }
            sent += 1;
            thread::sleep(Duration::from_millis(10));
        }
        producer.flush(patience()).expect("the node takes the records");
        sent
    })
}

fn live(node: &Node, args: &[&str], code: i32) -> Value {
    report(&diff(node, &[args, &["-n", "20", "--wait", "1m"]].concat()), code)
}

#[test]
fn recent_records_show_fields_and_errors_and_nothing_is_written() {
    let node = start(
        "plugins: {f: {file: builtin:jq, config: {program: '.t = now'}}}\nstages: {s: {from: in, plugin: f, to: out, on_error: skip}}",
    );
    assert!(report(&diff(&node, &["builtin:jq"]), 1)["gaps"].to_string().contains("no recent records"));
    put(&node, &[r#"{"a":{"b":1}}"#, r#"{"a":{"b":2}}"#, r#"{"a":{"b":3}}"#, r#"{"a":{"b":"x"}}"#, "panic"]);
    assert_eq!(report(&diff(&node, &["builtin:jq"]), 0)["equal"], 4, "both versions see the same time");

    let config = r#"{"program": ".t = now | select(.a.b != 3) | .a.b *= .a.b"}"#;
    let found = report(&diff(&node, &["--config", config]), 4);
    assert_eq!(["records", "equal", "changed", "added", "removed"].map(|name| &found[name]), [5, 1, 1, 0, 2]);
    assert_eq!(found["fields"], json!({"value.a.b": 1, "error": 1}));
    assert_eq!([&found["running"]["rejected"], &found["new"]["rejected"]], [1, 2]);
    let shown = admin(&node, &["plugin", "diff", "p/f", "--config", config]);
    assert!(
        shown.status.success() && shown.stdout.contains("  - value.a.b: 2\n  + value.a.b: 4\n"),
        "{}",
        shown.stdout
    );

    let crashed = report(&diff(&node, &[HOSTILE]), 4);
    assert_eq!([&crashed["new"]["failed"], &crashed["new"]["outputs"]], [1, 4]);
    for (args, reason) in
        [(["--stage", "x"], "--stage: s"), (["-n", "0"], "1 to 100000"), (["--config", "7"], "configuration")]
    {
        let refused = diff(&node, &[&["builtin:jq"], &args[..]].concat());
        assert!(refused.stderr.contains(reason), "{}", refused.stderr);
    }
    assert!(until_equal(|| stored(&node, "out"), 4));
    assert_eq!(succeed(&admin(&node, &["plugin", "versions", "p/f", "--json"]))["versions"][1], Value::Null);
}

#[test]
fn live_records_continue_the_open_windows_of_the_stage() {
    let node = start(&format!(
        "plugins: {{f: {{file: builtin:jq, config: {{program: .}}}}, count: {{file: builtin:aggregate, config: {COUNT}}}}}\n\
         stages: {{s: {{from: in, time: at, idle: never, plugins: [count, f], to: out}}}}"
    ));
    put(&node, &[r#"{"shop":"a","at":1600000000000}"#; 50]);
    assert!(until_equal(|| stage_of(&status(&node), "s")["records_in"].clone(), 50));
    assert_eq!(report(&diff(&node, &["builtin:jq", "--wait", "0"]), 1)["records"], 0);
    let negated = r#"{"program": ".n *= -1"}"#;
    let count = |found: Value| {
        found["examples"][0]["changes"][0]["running"].as_str().unwrap().parse::<usize>().unwrap()
    };
    assert_eq!(count(report(&diff(&node, &["--config", negated, "--recent"]), 4)), 50);

    let mut sent = 50;
    thread::scope(|scope| {
        let compared = scope.spawn(|| diff(&node, &["--config", negated, "-n", "1", "--wait", "1m"]));
        while !compared.is_finished() {
            put(&node, &[r#"{"shop":"a","at":1600000000000}"#]);
            sent += 1;
        }
        assert!((51..=sent).contains(&count(report(&compared.join().unwrap(), 4))));
    });
    succeed(&admin(&node, &["pipeline", "flush", "p", "--json"]));
    assert!(until_equal(|| stored(&node, "out"), 1));
    assert_eq!(serde_json::from_str::<Value>(&read(&node, "out")[0]).unwrap()["n"], sent);
}

#[test]
fn a_version_equals_itself_on_two_workers_while_windows_close() {
    let node = Node::start();
    let file = format!(
        "{TOPICS}plugins: {{f: {{file: builtin:aggregate, config: {COUNT}}}}}\nstages: {{s: {{from: in, time: at, plugin: f, to: out, on_error: skip}}}}"
    );
    let first = Worker::spawn(&node.bootstrap(), &file, &[]);
    first.await_stage("s", |stage| stage["state"] == "running");
    let second = Worker::spawn(&node.bootstrap(), &file, &[]);
    second.await_stage("s", runs_on(2));
    under_load(&node, &["in"], || {
        // The group may still rebalance.
        assert!((0..10).any(|_| {
            let ended =
                first.admin(&["plugin", "diff", "p/f", "builtin:aggregate", "-n", "20", "--exit-code"]);
            println!("{}{}", ended.stdout, ended.stderr);
            ended.status.code() != Some(1) && report(&ended, 0)["records"] == 40
        }));
    });
}

#[test]
fn a_version_equals_itself_while_its_table_changes() {
    let node = start(
        "plugins: {f: {file: builtin:enrich, config: {table: names, as: name}}}\n\
         stages: {s: {from: in, plugin: f, to: out, tables: {names: names}}}",
    );
    under_load(&node, &["names", "in"], || assert_eq!(live(&node, &["builtin:enrich"], 0)["equal"], 20));
    let found = report(&diff(&node, &["--recent", "--config", r#"{"table": "names", "as": "row"}"#]), 4);
    assert!(found["examples"][0]["changes"][1]["new"].to_string().contains("shop"), "{found}");
}

#[test]
fn an_ingest_is_compared_on_live_records() {
    let node = start(
        "plugins: {f: {file: builtin:jq, config: {program: del(.n)}}}\ningests: {i: {topic: in, plugin: f}}",
    );
    under_load(&node, &["in"], || {
        assert_eq!(live(&node, &["--config", r#"{"program": "."}"#], 4)["fields"], json!({"value.n": 20}))
    });
    report(&diff(&node, &["builtin:jq", "--recent"]), 1);
}

#[test]
fn calls_get_the_answers_of_the_stage_and_are_never_sent() {
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let server = Server::with_requests(move |mut stream, number, request| {
        counted.fetch_add(usize::from(!request.head.is_empty()), Ordering::Relaxed);
        let _ = write!(stream, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 9\r\n\r\n{number:9}");
    });
    let host = format!("http://{}", server.address);
    let config = |path: &str, field: &str| {
        json!({"url": format!("{host}/{path}/{{value.n}}"), "as": field}).to_string()
    };
    let node = start(&format!(
        "plugins: {{f: {{file: builtin:http, config: {}, grants: {{http: ['{host}']}}}}}}\nstages: {{s: {{from: in, plugin: f, to: out}}}}",
        config("old", "a")
    ));
    let sent = under_load(&node, &["in"], || {
        assert_eq!(live(&node, &["builtin:http"], 0)["equal"], 20);
        assert_eq!(
            live(&node, &["--config", &config("old", "b")], 4)["fields"],
            json!({"value.a": 20, "value.b": 20})
        );
        assert_ne!(live(&node, &["--config", &config("new", "a")], 4)["new_calls"], 0);
        let silent = json!({"url": format!("{host}/{{value.none}}"), "missing": "keep"}).to_string();
        assert!(live(&node, &["--config", &silent], 4)["fields"]["calls that are left out"].is_u64());
    });
    assert!(until_equal(|| stored(&node, "out"), sent));
    assert_eq!(requests.load(Ordering::Relaxed), sent);
}
