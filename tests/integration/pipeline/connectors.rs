//! The host's functions for connectors: checks of connections, status, warnings and progress keys. The plugin is a component
//! of the conformance kit, which makes the calls in its configuration.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

use super::*;

const PASSWORD: &str = "correct horse";

/// Starts the TCP server that the conformance kit describes.
pub(super) fn peer() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(stream));
        }
    });
    address
}

fn serve(mut stream: TcpStream) -> std::io::Result<u64> {
    let mut first = [0];
    stream.read_exact(&mut first)?;
    match &first {
        b"=" => return std::io::copy(&mut stream.try_clone()?, &mut stream),
        b"!" => return Ok(0),
        b"?" => {}
        _ => stream.write_all(b"unknown command\r\n")?,
    }
    std::io::copy(&mut stream, &mut std::io::sink())
}

/// Returns a pipeline with these sources and sinks, whose plugin may connect to `server`.
fn file(server: SocketAddr, secrets: &[&str], parts: Value) -> (TempDir, PathBuf) {
    let mut pipeline = parts;
    pipeline["pipeline"] = json!("p");
    pipeline["topics"] = json!({"in": {"partitions": 1}, "out": {"partitions": 1}});
    let grants = json!({"tcp": [server], "secrets": secrets});
    pipeline["plugins"] = json!({"c": {"file": test_plugins::CONFORMANCE_CONNECTING, "grants": grants}});
    pipeline_file(&pipeline.to_string())
}

fn source(config: &Value) -> Value {
    json!({"plugin": "c", "to": "out", "config": config})
}

fn node_with_password() -> (TempDir, Node) {
    let secrets = TempDir::new().expect("a temporary directory");
    fs::write(secrets.path().join("password"), PASSWORD).expect("it can be written");
    let node = Node::start_with(Settings::default().with("plugin.secrets.dir", &text(secrets.path())));
    (secrets, node)
}

fn reveal() -> Value {
    json!({"call": "secrets.secret.reveal", "name": "password"})
}

#[test]
fn validate_prints_what_each_plugin_finds_and_hides_secrets() {
    let ((_secrets, node), server) = (node_with_password(), peer());
    let sources = json!({
        "good": source(&json!({"check": [{"call": "tcp.connect", "address": server}, reveal()]})),
        "bad": source(&json!({"check": [{"call": "positions.load"}]})),
        "silent": source(&json!({})),
    });
    let (_dir, file) = file(server, &["password"], json!({"sources": sources}));
    let ended = admin(&node, &["validate", "--connect", &text(&file)]);
    assert_eq!(ended.status.code(), Some(1), "{}", ended.stderr);
    for expected in [
        r#"source good: ok: {"call":"tcp.connect","ok":null}"#,
        r#""ok":"[secret]""#,
        r#"source bad: error: {"call":"positions.load","err":"unavailable""#,
        "source silent: not checked",
    ] {
        assert!(ended.stdout.contains(expected), "{expected}: {}", ended.stdout);
    }
    assert!(ended.stderr.contains("source \"bad\" has failed its check"), "{}", ended.stderr);
    assert!(!ended.stdout.contains(PASSWORD) && !ended.stderr.contains("\"good\""));
    assert_eq!(status(&node)["pipelines"], json!([]));
}

#[test]
fn a_plugin_shows_its_status_and_warns_when_it_is_stopped() {
    let ((_secrets, node), server) = (node_with_password(), peer());
    let set =
        json!({"call": "status.set", "text": format!("as {PASSWORD}"), "bytes": {"lag": 2048, "nan": null}});
    let slot = source(&json!({"calls": [reveal(), set], "last": [], "stop_warning": "the slot keeps WAL"}));
    let down = source(&json!({"calls": [reveal()], "end": {"retry": format!("{PASSWORD} is wrong")}}));
    let (_dir, both) = file(server, &["password"], json!({"sources": {"slot": slot, "down": down}}));
    succeed(&apply(&node, &both));
    until(|| {
        let status = status(&node);
        stage_of(&status, "slot")["reports"].is_array()
            && stage_of(&status, "down")["last_retry"]["reason"] == "[secret] is wrong"
    });
    let figures = json!([{"name": "lag", "value": 2048.0, "unit": "bytes"}]);
    assert_eq!(
        stage_of(&status(&node), "slot")["reports"],
        json!([{"text": "as [secret]", "figures": figures}])
    );
    assert!(admin(&node, &["status"]).stdout.contains("p/slot: as [secret], lag 2"));

    let warns = |args: &[&str]| {
        let ended = admin(&node, args);
        assert!(ended.status.success(), "{}", ended.stderr);
        format!("{}{}", ended.stdout, ended.stderr).contains("slot: the slot keeps WAL")
    };
    assert!(!warns(&["pipeline", "pause", "p/down"]) && !warns(&["plan", &text(&both)]));
    assert!(warns(&["pipeline", "pause", "p"]) && warns(&["pipeline", "pause", "p/slot"]));
    assert_eq!(stage_of(&status(&node), "slot")["reports"], Value::Null);
    let (_dir, without) = file(server, &["password"], json!({"sources": {"down": down}}));
    assert!(warns(&["plan", &text(&without)]) && warns(&["pipeline", "delete", "p"]));
}

#[test]
fn a_pipeline_is_deleted_only_after_its_clean_up_has_succeeded() {
    let node = Node::start();
    let server = peer();
    let delete = |clean_up: &str, flags: &[&str]| {
        let sources = json!({
            "a": source(&json!({"leftover": "the slot stays", "clean_up": clean_up})),
            "b": source(&json!({"stop_warning": "the queue grows"})),
        });
        let (_dir, file) = file(server, &[], json!({"sources": sources}));
        succeed(&apply(&node, &file));
        admin(&node, &[&["pipeline", "delete", "p"], flags].concat())
    };
    for (clean_up, reason) in [("error", "a: it is in use"), ("trap", "can't clean up: a: ")] {
        let ended = delete(clean_up, &["--clean-up"]);
        assert!(!ended.status.success() && ended.stderr.contains(reason), "{}", ended.stderr);
        assert_eq!(stage_of(&status(&node), "a")["state"], "paused");
    }

    let kept = delete("trap", &[]);
    assert_eq!(kept.stdout, "deleted p\n");
    assert!(
        kept.stderr.contains("a: the slot stays") && kept.stderr.contains("--clean-up"),
        "{}",
        kept.stderr
    );

    let cleaned = delete("dropped the slot", &["--clean-up"]);
    assert_eq!(cleaned.stdout, "deleted p\n  a: dropped the slot\n");
    assert!(cleaned.stderr.contains("b: the queue grows") && !cleaned.stderr.contains("stays"));
    assert_eq!(status(&node)["pipelines"], json!([]));
}

#[test]
fn a_restored_cluster_refuses_to_clean_up_after_the_original() {
    let original = Node::start();
    let sources = json!({"a": source(&json!({"leftover": "drop the slot", "clean_up": "dropped the slot"}))});
    let (_dir, file) = file(peer(), &[], json!({"sources": sources}));
    succeed(&apply(&original, &file));
    let bucket = TempDir::new().expect("a temporary directory");
    succeed(&admin(&original, &["backup", "create", "--to", &text(bucket.path()), "--json"]));
    let restored = Node::start();
    succeed(&admin(&restored, &["backup", "restore", "--from", &text(bucket.path()), "--json"]));

    let refused = admin(&restored, &["pipeline", "delete", "p", "--clean-up"]);
    assert!(
        !refused.status.success() && refused.stderr.contains("p/a was not resumed"),
        "{}",
        refused.stderr
    );
    let kept = admin(&restored, &["pipeline", "delete", "p"]);
    assert_eq!(kept.stdout, "deleted p\n");
    assert!(!kept.stderr.contains("drop the slot") && !kept.stderr.contains("--clean-up"), "{}", kept.stderr);
}

#[test]
fn a_sink_refuses_the_tables_that_reach_it_before_anything_changes() {
    let node = Node::start();
    let server = peer();
    let captured = json!([["s", "t", ""], ["s", "elsewhere", "in"], ["s", "x".repeat(257), ""]]);
    let attempt = |command: &[&str], refusal: &str| {
        let sources = json!({"capture": source(&json!({"captured": captured}))});
        let sinks = json!({
            "a": {"plugin": "c", "from": "out", "config": {"refusal": refusal}},
            "b": {"plugin": "c", "from": "out", "config": {}},
        });
        let (_dir, file) = file(server, &[], json!({"sources": sources, "sinks": sinks}));
        let ended = admin(&node, &[command, &[&text(&file)]].concat());
        (ended.status.success(), ended.stderr)
    };
    for command in [&["apply"][..], &["validate", "--connect"]] {
        let (is_accepted, errors) = attempt(command, "refuse");
        let feeds = r#"sink "a": [["s","t","out",true,null],["s","t","out",true,"{}"]]"#;
        assert!(!is_accepted && errors.contains(feeds), "{errors}");
    }
    assert_eq!(status(&node)["pipelines"], json!([]));
    for failure in ["error", "trap"] {
        let (is_accepted, errors) = attempt(&["apply"], failure);
        assert!(is_accepted && errors.contains("can't check the captured tables"), "{errors}");
    }
}

#[test]
fn a_source_gives_a_query_the_columns_of_its_table() {
    let node = Node::start();
    for (columns, is_accepted, expected) in [
        (json!([["id", "bigint", true], ["mood", "feeling", false]]), true, "is read as text"),
        (json!([["x".repeat(257), "text", false]]), false, "more than 256 bytes"),
        (json!("error"), false, "no columns of t"),
        (json!("trap"), false, "can't describe its table"),
    ] {
        let sources = json!({"capture": source(&json!({"captured": [["s", "t", ""]], "columns": columns}))});
        let stages = json!({"query": {"sql": "SELECT id + 1 AS n, mood FROM \"out\"", "to": "in"}});
        let (_dir, file) = file(peer(), &[], json!({"sources": sources, "stages": stages}));
        let ended = admin(&node, &["validate", &text(&file)]);
        let output = format!("{}{}", ended.stdout, ended.stderr);
        assert!(ended.status.success() == is_accepted && output.contains(expected), "{output}");
    }
}

#[test]
fn a_bad_description_refuses_its_pipeline() {
    let node = Node::start();
    for (description, expected) in [
        (&*" ".repeat(9000), "9000 bytes, more than 8192"),
        (r#"{"grants": 1}"#, "unknown field `grants`"),
        ("error", "no description"),
        ("trap", "unreachable"),
    ] {
        let (_dir, file) =
            file(peer(), &[], json!({"sources": {"s": source(&json!({"description": description}))}}));
        let errors = admin(&node, &["apply", &text(&file)]).stderr;
        assert!(
            errors.contains("the description of plugin \"c\" is invalid") && errors.contains(expected),
            "{errors}"
        );
    }
    assert_eq!(status(&node)["pipelines"], json!([]));
}

#[test]
fn a_progress_key_outlasts_a_pause_but_not_a_reset() {
    let node = Node::start();
    let calls = json!([
        {"call": "consumer.poll", "max_records": 1, "timeout_ms": 60_000, "until": 1},
        {"call": "progress.key", "topic": "in", "partition": 0},
        {"call": "consumer.commit"},
    ]);
    let sink = json!({"plugin": "c", "from": "in", "to": "out", "config": {"calls": calls, "last": []}});
    let (_dir, file) = file(peer(), &[], json!({"sinks": {"s": sink}}));
    succeed(&apply(&node, &file));
    let producer = producer(&node.bootstrap());
    ["a", "b"].into_iter().for_each(|value| produce(&producer, "in", value));
    producer.flush(patience()).expect("the node answers");
    // Returns the offset and the key of a run, and pauses the sink.
    let run = |number: usize| {
        until_equal(|| stored(&node, "out"), number);
        succeed(&admin(&node, &["pipeline", "pause", "p", "--json"]));
        let report: Value = serde_json::from_str(&read(&node, "out")[number - 1]).expect("JSON");
        (report[0]["ok"][0]["offset"].clone(), report[1]["ok"]["key"].as_str().expect("a key").to_owned())
    };
    let resume = || succeed(&admin(&node, &["pipeline", "resume", "p", "--json"]));
    let (_, first) = run(1);
    resume();
    assert_eq!(run(2), (json!(1), first.clone()));
    succeed(&admin(&node, &["pipeline", "reset", "p/s", "--to", "beginning", "--json"]));
    resume();
    let (offset, key) = run(3);
    assert!(offset == 0 && key != first, "{offset} {key}");
}
