//! Commands with which operators observe plugins: `top`, `dlq`, `plugin logs` and `tap`.

use rdkafka::message::{Header, OwnedHeaders};

use super::*;
use crate::node::count_unavailable;

/// `top` shows rates, errors, CPU time and memory, as text and as JSON, for a stage, an ingest and their plugin.
#[test]
fn top_shows_stages_and_plugins_at_work() {
    let node = Node::start();
    let none = admin(&node, &["top", "--once", "--interval", "0.1"]);
    assert!(none.stdout.contains("no pipeline is applied"), "{}{}", none.stdout, none.stderr);
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: busy\ntopics: {{in: {{partitions: 1}}, out: {{partitions: 1}}}}\nplugins: {{hostile: {HOSTILE}}}\n\
         stages:\n  pass: {{from: in, plugin: hostile, to: out, on_error: skip}}\n\
         ingests:\n  check: {{topic: in, plugin: hostile}}\n"
    ));
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    ["one", "two", "three"].iter().for_each(|value| produce(&producer, "in", value));
    producer.flush(patience()).expect("everything is acknowledged");
    assert!(until_equal(|| stored(&node, "out"), 3), "{:#}", status(&node));
    // A stage counts records after their commit, so consumers may see them first.
    let is_counted = |stage: &Value| stage["records_in"] == 3 && stage["lag"] == 0;
    assert!(until(|| is_counted(stage_of(&status(&node), "pass"))), "{:#}", status(&node));

    let status = status(&node);
    for stage in ["pass", "check"] {
        let usage = &stage_of(&status, stage)["plugins"][0]["usage"];
        let number = |key: &str| usage[key].as_u64().expect("a number");
        assert_eq!((number("records_in"), number("failed_calls"), number("instances")), (3, 0, 1), "{usage}");
        assert!(number("cpu_us") > 0 && number("memory_bytes") >= 65_536, "{usage}");
        assert!(number("call_us_p99") >= number("call_us_p50") && number("call_us_p50") > 0, "{usage}");
    }

    let frame = admin(&node, &["top", "--once", "--interval", "0.1"]);
    assert!(frame.status.success(), "{}", frame.stderr);
    assert!(!frame.stdout.contains('\x1b'), "not a terminal: {}", frame.stdout);
    for expected in ["STAGE/PLUGIN", "busy/pass", "  hostile@v1", "busy/check (ingest)"] {
        assert!(frame.stdout.contains(expected), "{expected}: {}", frame.stdout);
    }
    let rows = succeed(&admin(&node, &["top", "--once", "--interval", "0.1", "--json"]));
    let row = &rows["rows"][0];
    assert_eq!((&row["stage"], &row["state"], &row["lag"]), (&json!("pass"), &json!("running"), &json!(0)));
    assert_eq!(row["records_in_per_s"], json!(0.0), "nobody sends anything now: {rows}");
    assert!(rows["seconds"].as_f64().is_some_and(|seconds| seconds >= 0.1), "{rows}");

    let refused = admin(&node, &["top", "--interval", "0"]);
    assert_eq!(refused.status.code(), Some(2), "{}", refused.stderr);
    assert!(node.stop().status.success());
}

/// Applies a pipeline whose stage writes rejected records to the topic `dead`. `more` has further topics.
fn pipeline_with_dead_letters(node: &Node, more: &str) -> (TempDir, PathBuf) {
    let (dir, file) = pipeline_file(&format!(
        "pipeline: orders\ntopics:\n  in: {{partitions: 2}}\n  out: {{partitions: 2}}\n  dead: {{partitions: 1}}\n{more}\
         plugins: {{hostile: {HOSTILE}}}\n\
         stages:\n  check: {{from: in, plugin: hostile, to: out, on_error: {{dead_letter: dead}}}}\n"
    ));
    succeed(&apply(node, &file));
    (dir, file)
}

/// Produces a record with a key, a value, a timestamp and headers.
fn produce_whole(node: &Node, topic: &str, partition: i32, key: &str, value: &str, timestamp: i64) {
    let producer = producer(&node.bootstrap());
    let headers = OwnedHeaders::new()
        .insert(Header { key: "trace", value: Some("t1") })
        .insert(Header { key: "none", value: None::<&str> });
    let record = BaseRecord::to(topic)
        .partition(partition)
        .key(key)
        .payload(value)
        .timestamp(timestamp)
        .headers(headers);
    producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Returns the records that `consume --json` prints, sorted by partition and offset.
fn consumed(node: &Node, topic: &str) -> Vec<Value> {
    let bootstrap = node.bootstrap();
    let args = ["consume", "-b", &bootstrap, "-t", topic, "--from", "beginning", "--until-end", "--json"];
    let ended = millstream(&args);
    assert!(ended.status.success(), "{}", ended.stderr);
    let mut records: Vec<Value> =
        ended.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect();
    records.sort_by_key(|record| (record["partition"].as_i64(), record["offset"].as_i64()));
    records
}

fn dlq(node: &Node, args: &[&str]) -> Ended {
    millstream(&[&["dlq"], args, &["--bootstrap", &node.bootstrap()]].concat())
}

#[expect(clippy::disallowed_methods, reason = "topics hold timestamps against the real time")]
fn now_ms() -> i64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).expect("after 1970");
    i64::try_from(since.as_millis()).expect("not so late")
}

/// Starts a node whose pipeline has written two dead letters. Also returns the timestamp of the first original record.
fn with_two_letters() -> (Node, TempDir, i64) {
    let node = Node::start();
    let (dir, _) = pipeline_with_dead_letters(&node, "");
    let time = now_ms() - 5000;
    produce_whole(&node, "in", 0, "k0", "fine", time);
    produce_whole(&node, "in", 1, "k1", "reject", time);
    produce_whole(&node, "in", 0, "k0", "panic", time + 1);
    assert!(until_equal(|| stored(&node, "dead"), 2), "{:#}\n{}", status(&node), node.stderr());
    (node, dir, time)
}

/// Returns the dead letter of the record with this key.
fn letter_of(node: &Node, key: &str) -> Value {
    let shown = dlq(node, &["show", "dead", "--json"]);
    let mut letters = shown.stdout.lines().map(|line| serde_json::from_str(line).expect("JSON"));
    letters.find(|letter: &Value| letter["key"] == key).unwrap_or_else(|| panic!("{}", shown.stderr))
}

fn own_headers() -> Value {
    json!([{"key": "trace", "value": "t1"}, {"key": "none", "value": null}])
}

#[test]
fn dead_letters_are_listed_and_shown() {
    let (node, _dir, time) = with_two_letters();
    let listed = succeed(&millstream(&[
        "dlq",
        "list",
        "--json",
        "--admin",
        &node.admin().to_string(),
        "--bootstrap",
        &node.bootstrap(),
    ]));
    let topic = &listed[0];
    assert_eq!(
        (&topic["topic"], &topic["letters"], &topic["scanned"]),
        (&json!("dead"), &json!(2), &json!(2))
    );
    assert_eq!(topic["stages"], json!(["orders.check"]));
    assert_eq!(topic["causes"].as_array().map(Vec::len), Some(2), "{listed:#}");
    assert!(topic["partitions"][0]["oldest_ms"].as_i64().is_some_and(|oldest| oldest == time), "{listed:#}");

    let rejected = letter_of(&node, "k1");
    let error = &rejected["error"];
    assert_eq!(
        (&error["topic"], &error["partition"], &error["offset"]),
        (&json!("in"), &json!(1), &json!(0))
    );
    assert_eq!((&error["stage"], &error["plugin"]), (&json!("orders.check"), &json!("hostile")), "{error}");
    let sha256 = error["sha256"].as_str().expect("a hash");
    let version =
        error["version"].as_str().and_then(|version| version.strip_prefix("v1:")).expect("a version");
    assert!(sha256.len() == 64 && sha256.starts_with(version), "{error}");
    assert_eq!(rejected["headers"], own_headers());
    let offset = rejected["offset"].to_string();
    let readable = dlq(&node, &["show", "dead", "--partition", "0", "--offset", &offset]);
    for expected in
        ["  from      in partition 1 offset 0", "  plugin    hostile", "  value     reject", "trace=t1"]
    {
        assert!(readable.stdout.contains(expected), "{expected}: {}{}", readable.stdout, readable.stderr);
    }

    assert!(node.stop().status.success());
}

#[test]
fn dead_letters_are_replayed_as_the_original_records() {
    let (node, _dir, time) = with_two_letters();
    let offset = letter_of(&node, "k1")["offset"].to_string();
    // Replays with a filter or to another topic commit no offsets.
    let dry = dlq(&node, &["replay", "dead", "--plugin", "hostile", "--dry-run"]);
    assert!(dry.stdout.contains("would replay 2 to in: nothing was written"), "{}{}", dry.stdout, dry.stderr);
    let some = dlq(&node, &["replay", "dead", "--reason-contains", "unreachable-reason", "--json"]);
    assert_eq!(succeed(&some)["others"], 2, "{}", some.stdout);
    let some = succeed(&dlq(&node, &["replay", "dead", "-p", "0", "-o", &offset, "--to", "out", "--json"]));
    assert_eq!((&some["delivered"], &some["group"], &some["left"]), (&json!(1), &Value::Null, &Value::Null));
    let out = consumed(&node, "out");
    let replayed = out.iter().find(|record| record["value"] == "reject").expect("it is there");
    assert_eq!((&replayed["key"], &replayed["headers"]), (&json!("k1"), &own_headers()), "{replayed}");
    assert_eq!(replayed["timestamp"], time);

    // All letters are replayed, and rejected again. The next replay begins with the new letters.
    let all = dlq(&node, &["replay", "dead", "--json"]);
    assert!(all.stderr.contains("begins with the first letter of partition 0: "), "{}", all.stderr);
    let all = succeed(&all);
    assert_eq!(
        (&all["delivered"], &all["group"]),
        (&json!(2), &json!("millstream-dlq-replay.dead")),
        "{all}"
    );
    let records = consumed(&node, "in");
    let again: Vec<_> = records.iter().filter(|record| record["value"] == "reject").collect();
    let [first, second] = again[..] else { panic!("twice: {records:?}") };
    for field in ["partition", "key", "timestamp", "headers"] {
        assert_eq!(first[field], second[field], "{field}");
    }
    assert!(until_equal(|| stored(&node, "dead"), 4), "{:#}", status(&node));
    let twice = dlq(&node, &["show", "dead", "-n", "1", "--json"]);
    let twice: Value = serde_json::from_str(&twice.stdout).expect("JSON");
    assert_eq!(twice["headers"], own_headers(), "one block of headers, however often: {twice}");
    let next = succeed(&dlq(&node, &["replay", "dead", "--to", "out", "--json"]));
    assert_eq!((&next["delivered"], &next["left"]), (&json!(2), &json!(0)), "{next}");
    let done = dlq(&node, &["replay", "dead"]);
    assert!(done.stdout.contains("dead: nothing to replay\n0 letters are left"), "{}", done.stdout);
    assert!(!done.stderr.contains("begins with the first letter"), "{}", done.stderr);
    // A replay without letters commits the offsets, too, so that they do not expire.
    let again = succeed(&dlq(&node, &["replay", "dead", "--json"]));
    let [(0, end)] = ends(&consumer(&node), "dead")[..] else { panic!("the topic has one partition") };
    assert_eq!((&again["delivered"], &again["positions"]), (&json!(0), &json!({"0": end})), "{again}");
    assert!(node.stop().status.success());
}

/// If a letter can't be replayed, the reason is reported, and the letter is kept.
#[test]
fn a_letter_that_cannot_be_replayed_is_reported_and_kept() {
    let node = Node::start();
    let narrow = "  narrow: {partitions: 1, config: {message.timestamp.before.max.ms: 3600000}}\n";
    let (_dir, _) = pipeline_with_dead_letters(&node, narrow);
    produce_whole(&node, "in", 0, "k", "reject", now_ms() - 7_200_000);
    assert!(until_equal(|| stored(&node, "dead"), 1), "{:#}\n{}", status(&node), node.stderr());
    let refused = dlq(&node, &["replay", "dead", "--to", "narrow"]);
    assert_eq!(refused.status.code(), Some(1));
    for expected in [
        "stopped at the dead letter in dead partition 0 offset 0: ",
        "pass --new-timestamps",
        "`millstream group reset millstream-dlq-replay.dead --topic dead --partition 0 --to 1 --execute`",
    ] {
        assert!(refused.stderr.contains(expected), "{expected}: {}", refused.stderr);
    }
    assert!(refused.stdout.contains("1 letters are left for the next replay"), "{}", refused.stdout);
    let taken = succeed(&dlq(&node, &["replay", "dead", "--to", "narrow", "--new-timestamps", "--json"]));
    assert_eq!((&taken["delivered"], &taken["left"]), (&json!(1), &json!(0)), "{taken}");
    assert_eq!(read(&node, "narrow"), ["reject"]);

    // The topic also has a record that no stage has written. It follows the letter and the marker of its transaction.
    produce_whole(&node, "dead", 0, "k", "not a letter", now_ms());
    let passed = dlq(&node, &["replay", "dead"]);
    assert!(passed.status.success(), "{}", passed.stderr);
    assert!(
        passed.stderr.contains("not replayed: partition 0 offset 2: no stage has written it"),
        "{}",
        passed.stderr
    );
    for (args, reason) in [
        (["replay", "dead", "--to", "gone", "--from", "beginning"], "the topic does not exist"),
        (["replay", "dead", "--to", "dead", "--from", "beginning"], "already holds these dead letters"),
        (["replay", "gone", "--to", "out", "--from", "beginning"], "topic gone does not exist"),
        (["replay", "dead", "--partition", "7", "--from", "end"], "there is no partition 7"),
        (["show", "dead", "--partition", "0", "--offset", "99"], "offset 99"),
    ] {
        let refused = dlq(&node, &args);
        assert!(!refused.status.success() && refused.stderr.contains(reason), "{args:?}: {}", refused.stderr);
    }
    assert!(node.stop().status.success());
}

/// `plugin logs` shows the lines of a stage or an ingest, and follows new ones. Requests that wait for lines are
/// limited in number and time.
#[test]
fn lines_of_plugins_are_shown_and_followed() {
    let node = Node::start();
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: noisy\ntopics: {{in: {{partitions: 1}}, checked: {{partitions: 1}}, out: {{partitions: 1}}}}\n\
         plugins: {{hostile: {HOSTILE}}}\n\
         stages:\n  pass: {{from: in, plugin: hostile, to: out}}\ningests:\n  check: {{topic: checked, plugin: hostile}}\n"
    ));
    succeed(&apply(&node, &file));
    let none = admin(&node, &["plugin", "logs", "noisy/pass"]);
    assert!(none.status.success() && none.stderr.contains("there are no lines"), "{}", none.stderr);
    let mut follower = Command::new(env!("CARGO_BIN_EXE_millstream"))
        .args(["plugin", "logs", "noisy/pass/hostile", "--follow", "--admin", &node.admin().to_string()])
        // It may start after the plugin has logged.
        .args(["-n", "1000"])
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut lines = std::io::BufReader::new(follower.stdout.take().expect("it is piped"));

    // The plugin logs more lines than it may in a second.
    let producer = producer(&node.bootstrap());
    produce(&producer, "in", "flood log");
    producer.flush(patience()).expect("everything is acknowledged");
    let mut line = String::new();
    std::io::BufRead::read_line(&mut lines, &mut line).expect("a line comes");
    assert!(line.ends_with("ERROR pass/hostile@v1: \u{fffd}[31mline 0\n"), "{line:?}");
    follower.kill().expect("it runs");
    follower.wait().expect("a child can be waited for");

    let logs = |of: &str, n: &str| {
        let ended = admin(&node, &["plugin", "logs", of, "-n", n, "--json"]);
        assert!(ended.status.success(), "{}", ended.stderr);
        ended
            .stdout
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON"))
            .collect::<Vec<_>>()
    };
    assert!(until_equal(|| stored(&node, "out"), 1), "{:#}", status(&node));
    let last = logs("noisy/pass", "2");
    assert_eq!((last.len(), &last[0]["stage"]), (2, &json!("pass")));
    let dropped =
        |line: &Value| line["text"].as_str().is_some_and(|text| text.contains("lines of this plugin were"));
    assert!(
        until(|| logs("noisy", "1000").iter().any(dropped)),
        "the limits of the node's log hold here, too"
    );
    assert_eq!(last[1]["seq"].as_u64(), last[0]["seq"].as_u64().map(|seq| seq + 1));
    assert_eq!(logs("noisy/check", "10"), Vec::<Value>::new());
    // The batch is refused, but the plugin's log lines are kept.
    produce(&producer, "checked", "panic");
    producer.flush(patience()).expect("everything is answered");
    let panicked = |line: &Value| line["text"].as_str().is_some_and(|text| text.contains("told to panic"));
    assert!(until(|| logs("noisy/check/hostile", "10").iter().any(panicked)));
    assert_eq!(logs("noisy/check/other", "1"), Vec::<Value>::new());

    // Only a few requests may wait for lines, and they do not keep the node from stopping.
    let get = |query: &str| {
        let stream = std::net::TcpStream::connect(node.admin()).expect("the node accepts connections");
        stream.set_read_timeout(Some(patience())).expect("a timeout can be set");
        let head = format!("GET /v1/logs?{query} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        std::io::Write::write_all(&mut &stream, head.as_bytes()).expect("the node reads");
        stream
    };
    let answer = |mut stream: std::net::TcpStream| {
        let mut text = String::new();
        let _ = std::io::Read::read_to_string(&mut stream, &mut text);
        text
    };
    assert!(answer(get("after=x")).starts_with("HTTP/1.1 400"));
    let waiting: Vec<_> = (0..24).map(|_| get("pipeline=none&after=%5B%5D&wait_ms=30000")).collect();
    assert!(until(|| count_unavailable(&waiting) >= 8), "not all of them may wait");
    assert!(answer(get("pipeline=none")).starts_with("HTTP/1.1 200"));
    let before = now_ms();
    assert!(node.stop().status.success());
    assert!(now_ms() - before < 25_000, "it took {} ms", now_ms() - before);
    drop(waiting);
}

type Tap = (std::process::Child, std::io::Lines<std::io::BufReader<std::process::ChildStdout>>);

/// Starts `millstream tap`, and waits until the tap is open, because it misses earlier records. Tries again while the
/// stage has too many taps. Returns the process and its output lines.
fn tap(node: &Node, args: &[&str]) -> Tap {
    use std::io::{BufRead as _, BufReader};
    let (mut open, mut said) = (None, String::new());
    until(|| {
        let mut client = Command::new(env!("CARGO_BIN_EXE_millstream"))
            .args([&["tap"], args, &["--json", "--admin", &node.admin().to_string()]].concat())
            .env("MILLSTREAM_LOG", "millstream::cli::tap=debug")
            .stdout(std::process::Stdio::piped())
            .stderr(std::process::Stdio::piped())
            .spawn()
            .expect("the binary runs");
        said.clear();
        BufReader::new(client.stderr.as_mut().expect("it is piped"))
            .read_line(&mut said)
            .expect("it is text");
        if said.contains("the tap is open") {
            let lines = BufReader::new(client.stdout.take().expect("it is piped")).lines();
            open = Some((client, lines));
        } else {
            client.wait().expect("a child can be waited for");
        }
        !said.contains("taps are open at this stage already")
    });
    open.unwrap_or_else(|| panic!("the tap does not open: {said}"))
}

/// A tap shows the records that pass a stage, and what happened to them. It ends when its client disconnects, after the
/// requested number of records, or when the stage is deleted.
#[test]
fn taps_show_records_and_what_happened_to_them() {
    let node = Node::start();
    let (_dir, _) = pipeline_with_dead_letters(&node, "");
    let place = |record: &Value| {
        let text = |key: &str| record[key].as_str().unwrap_or("-").to_owned();
        format!(
            "{} {}-{} {} {} {}",
            text("side"),
            text("topic"),
            record["partition"],
            record["offset"],
            text("fate"),
            text("value")
        )
    };
    let (mut client, lines) = tap(&node, &["orders/check", "-n", "3"]);
    let (mut dead, dead_lines) =
        tap(&node, &["orders/check", "--filter", "fate=dead_lettered", "-f", "partition=1"]);
    let (mut gone, _) = tap(&node, &["orders/check"]);
    produce_whole(&node, "in", 1, "k", "fine", now_ms());
    produce_whole(&node, "in", 1, "k", "reject", now_ms());
    let seen: Vec<Value> =
        lines.map(|line| serde_json::from_str(&line.expect("a line")).expect("JSON")).collect();
    let expected = ["in in-1 0 passed fine", "out out-1 0 - fine", "in in-1 1 dead_lettered reject"];
    assert_eq!(seen.iter().map(place).collect::<Vec<_>>(), expected);
    assert_eq!((&seen[2]["plugin"], &seen[2]["reason"]), (&json!("hostile"), &json!("told to reject")));
    assert_eq!(seen[2]["headers"], own_headers());
    assert!(client.wait().expect("a child can be waited for").success());

    // A stage has at most four taps. When a client disconnects, another one can connect.
    gone.kill().expect("it runs");
    gone.wait().expect("a child can be waited for");
    let more: Vec<_> = (0..3).map(|_| tap(&node, &["orders/check"])).collect();
    let full = admin(&node, &["tap", "orders/check", "-n", "1"]);
    assert!(full.stderr.contains("4 taps are open at this stage already"), "{}", full.stderr);

    // The others end with the stage.
    assert!(admin(&node, &["pipeline", "delete", "orders"]).status.success());
    let dead_lines: Vec<String> = dead_lines.map(|line| line.expect("a line")).collect();
    assert_eq!(dead_lines.len(), 1, "{dead_lines:?}");
    assert!(dead.wait().expect("a child can be waited for").success());
    for (mut client, _) in more {
        assert!(client.wait().expect("a child can be waited for").success());
    }
    let unknown = admin(&node, &["tap", "orders/check"]);
    assert!(unknown.stderr.contains("no stage, ingest or view"), "{}", unknown.stderr);
    assert!(node.stop().status.success());
}
