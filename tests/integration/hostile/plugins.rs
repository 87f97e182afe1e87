//! Hostile plugins, one after another and all at once. Each must end within its limits and report the reason, and other
//! clients must not be affected.

use millstream_wire::ErrorCode;
use serde_json::{Value, json};

use super::admin::{answer, call, pipeline_with, send_check, upload};
use super::{Node, TOPIC, WireClient, assert_unharmed_within, batch_of, start};
use crate::node::{until, until_equal};

const HOSTILE: &str = test_plugins::HOSTILE;
const MIB: u64 = 1 << 20;
/// Memory limit for the node: the sum of the limits of the plugins below, and the node's own memory.
const RSS_BYTES_MAX: u64 = 1024 * MIB;

/// A plugin that the node accepts, and that misbehaves when it gets a record.
struct Case {
    name: &'static str,
    plugin: fn() -> Vec<u8>,
    /// Value of the record that triggers it.
    value: &'static str,
    limits: &'static str,
    /// The expected failure of the stage: its kind, and a part of the reason. None if the stage must continue.
    failure: Option<(&'static str, &'static str)>,
}

fn hostile() -> Vec<u8> {
    std::fs::read(HOSTILE).expect("the guest was built")
}

/// Returns a plugin that grows its table until that fails.
fn table_eater() -> Vec<u8> {
    guests::batch_guest_of(&guests::Guest {
        init: guests::AGREE,
        items: "(table $t 1 funcref)",
        transform: "(loop $more (br_if $more (i32.ne (table.grow $t (ref.null func) (i32.const 1000)) \
                    (i32.const -1)))) unreachable",
    })
}

/// Returns a case in which a record makes the hostile plugin fail.
const fn record(
    name: &'static str,
    value: &'static str,
    limits: &'static str,
    kind: &'static str,
    reason: &'static str,
) -> Case {
    Case { name, plugin: hostile, value, limits, failure: Some((kind, reason)) }
}

/// Returns a case with a plugin that fails at every record.
const fn guest(
    name: &'static str,
    plugin: fn() -> Vec<u8>,
    kind: &'static str,
    reason: &'static str,
) -> Case {
    Case { name, plugin, value: "", limits: SHORT, failure: Some((kind, reason)) }
}

const SHORT: &str = "{call_timeout_ms: 500}";
/// Most CPU time of a call that is limited to at most half a second. Its real time depends on how busy the machine is.
const SHORT_CALL_CPU_US_MAX: u64 = 2_000_000;
const LONG: &str = "{call_timeout_ms: 60000}";

const CASES: [Case; 18] = [
    record("panic", "panic", SHORT, "trap", "told to panic"),
    record("abort", "abort", SHORT, "trap", "unreachable"),
    record("half-way", "trap half way", SHORT, "trap", "unreachable"),
    record("endless-loop", "loop", SHORT, "timeout", "within 500 ms"),
    record("recursion", "recurse", SHORT, "trap", "stack"),
    record("memory", "eat memory", LONG, "memory_limit", "67108864 bytes"),
    record("outputs", "flood outputs", LONG, "memory_limit", "67108864 bytes"),
    record(
        "giant-output",
        "giant output",
        "{call_timeout_ms: 60000, memory_bytes_max: 201326592}",
        "trap",
        "fuel",
    ),
    record("handles", "flood handles", LONG, "trap", "no free keys"),
    record("sleep", "sleep", SHORT, "timeout", "within 500 ms"),
    record("calls-for-ever", "call for ever", SHORT, "timeout", "within 500 ms"),
    record(
        "huge-argument",
        "huge argument",
        "{call_timeout_ms: 60000, memory_bytes_max: 201326592}",
        "trap",
        "fuel",
    ),
    Case { name: "million-calls", plugin: hostile, value: "a million calls", limits: LONG, failure: None },
    Case { name: "log", plugin: hostile, value: "flood log", limits: LONG, failure: None },
    guest("table", table_eater, "trap", "unreachable"),
    guest("malformed", || guests::returning(&[0x20]), "invalid_output", ""),
    guest("no-such-record", || guests::returning(&[0x00, 0x08]), "invalid_output", ""),
    guest("outside", || guests::batch_guest("(call $ok (i32.const 0x7fff0000) (i32.const 16))"), "trap", ""),
];

/// Returns plugins that the node refuses: the component, its limits, a part of the message, and a description.
fn refused() -> Vec<(Vec<u8>, &'static str, &'static str, &'static str)> {
    let around = |module: &str| {
        guests::other_component(&format!(
            r#"(component (core module $m {module}) (core instance $i (instantiate $m)) (component $inner)
                (instance $e (instantiate $inner)) (export "millstream:plugin/transform-batch@0.2.0" (instance $e)))"#
        ))
    };
    let of = |init, items| guests::batch_guest_of(&guests::Guest { init, items, transform: "unreachable" });
    let endless = "(func $init (param i32 i32) (result i32) (loop $again (br $again)) (i32.const 0))";
    let trapping = "(func $init (param i32 i32) (result i32) unreachable)";
    let greedy = "(func $init (param i32 i32) (result i32) (if (i32.eq (memory.grow (i32.const 2000)) (i32.const -1)) \
                  (then unreachable)) (i32.const 0))";
    let many_tables = "(table 10000000 funcref)";
    vec![
        (around("(memory i64 1)"), "{}", "compile the plugin", "memory64"),
        (around("(memory 1 1 shared)"), "{}", "compile the plugin", "threads"),
        (of(endless, ""), "{init_timeout_ms: 300}", "within 300 ms", "an endless start"),
        (of(trapping, ""), "{}", "unreachable", "a start that traps"),
        (of(greedy, ""), "{}", "memory", "a start that takes 125 MiB"),
        (of(guests::AGREE, many_tables), "{}", "table", "a table of ten million elements"),
    ]
}

/// Starts a node with one pipeline, which has a stage for each case and one that works.
fn node_with_cases() -> Node {
    let node = start();
    let mut text =
        String::from("pipeline: hostile\ntopics:\n  out: {partitions: 1}\n  in-good: {partitions: 1}\n");
    let (mut plugins, mut stages) = (String::new(), String::new());
    let mut files = serde_json::Map::new();
    let mut add = |name: &str, plugin: &[u8], limits: &str| {
        let (sha256, status, response) = upload(&node, plugin);
        assert_eq!(status, 204, "{name}: {response}");
        files.insert(format!("{name}.wasm"), json!(sha256));
        plugins += &format!("  {name}: {{file: {name}.wasm, limits: {limits}}}\n");
        stages += &format!("  {name}: {{from: in-{name}, plugin: {name}, to: out}}\n");
    };
    add("good", &hostile(), "{}");
    for case in &CASES {
        text += &format!("  in-{}: {{partitions: 1}}\n", case.name);
        add(case.name, &(case.plugin)(), case.limits);
    }
    text += &format!("plugins:\n{plugins}stages:\n{stages}");
    let request = json!({"file": "hostile.yaml", "text": text, "plugins": files}).to_string();
    let (status, response) = call(&node, "POST", "/v1/pipelines", request.as_bytes());
    assert_eq!(status, 200, "{response}");
    node
}

fn stage(node: &Node, name: &str) -> Value {
    let (code, response) = call(node, "GET", "/v1/status", b"");
    assert_eq!(code, 200, "{response}");
    let status: Value = serde_json::from_str(&response).expect("the status is JSON");
    let stages = status["stages"].as_array().expect("the status has stages");
    stages.iter().find(|stage| stage["stage"] == name).expect("the stage is there").clone()
}

fn check_cpu_of_failed_calls(node: &Node, name: &str) {
    let usage = &stage(node, name)["plugins"][0]["usage"];
    let [cpu_us, calls] = ["cpu_us", "failed_calls"].map(|key| usage[key].as_u64().expect("a number"));
    assert!(cpu_us <= calls.max(1) * SHORT_CALL_CPU_US_MAX, "{name}: {usage}");
}

impl Case {
    fn trigger(&self, client: &mut WireClient) {
        let produced = client.produce(&format!("in-{}", self.name), batch_of(self.value.as_bytes()));
        assert_eq!(produced.error_code, ErrorCode::NONE, "{}", self.name);
    }

    /// Waits until the stage has failed as expected, or has processed its record.
    fn check(&self, node: &Node) {
        let name = self.name;
        let mut seen = Value::Null;
        let ended = until(|| {
            seen = stage(node, name);
            match self.failure {
                Some(_) => seen["state"] == "failed",
                None => seen["records_out"] == 1,
            }
        });
        assert!(ended, "{name}: {seen:#}");
        if let Some((kind, reason)) = self.failure {
            assert_eq!(seen["kind"], kind, "{name}: {seen:#}");
            assert!(seen["reason"].as_str().is_some_and(|text| text.contains(reason)), "{name}: {seen:#}");
            assert_eq!(seen["plugin"], name, "{seen:#}");
            assert_eq!((&seen["records_out"], &seen["offset"]), (&json!(0), &json!(0)), "{name}: {seen:#}");
        } else {
            assert_eq!(seen["state"], "running", "{name}: {seen:#}");
        }
    }
}

/// Checks that other clients are served, and that a working plugin continues.
fn serve(node: &Node, client: &mut WireClient, served: &mut i64) {
    for _ in 0..10 {
        for topic in [TOPIC, "in-good"] {
            assert_eq!(client.produce(topic, batch_of(b"harmless")).base_offset, *served, "{topic}");
        }
        *served += 1;
    }
    let expected = *served;
    assert!(
        until_equal(|| stage(node, "good")["records_out"].clone(), expected),
        "{:#}",
        stage(node, "good")
    );
}

#[test]
fn each_plugin_ends_within_its_limits_and_reports_the_reason() {
    let node = node_with_cases();
    let mut client = WireClient::new(node.connect());
    let mut served = 0;
    for case in &CASES {
        case.trigger(&mut client);
        case.check(&node);
        if case.limits == SHORT {
            check_cpu_of_failed_calls(&node, case.name);
        }
        serve(&node, &mut client, &mut served);
    }
    assert_unharmed_within(node, RSS_BYTES_MAX);
}

/// A producer gets a response to each record, whatever the plugin does, and the next record is accepted.
#[test]
fn an_ingest_answers_whatever_its_plugin_does() {
    let node = start();
    let (sha256, status, response) = upload(&node, &hostile());
    assert_eq!(status, 204, "{response}");
    let text = "pipeline: hostile\ntopics:\n  in: {partitions: 1}\nplugins:\n  check: {file: check.wasm, limits: \
                {call_timeout_ms: 200}}\ningests:\n  check: {topic: in, plugin: check, budget_ms: 9000}\n";
    let request =
        json!({"file": "hostile.yaml", "text": text, "plugins": {"check.wasm": sha256}}).to_string();
    let (status, response) = call(&node, "POST", "/v1/pipelines", request.as_bytes());
    assert_eq!(status, 200, "{response}");
    let mut client = WireClient::new(node.connect());
    let of_hostile = CASES.iter().filter(|case| !case.value.is_empty() && case.limits == SHORT);
    for (stored, case) in (0..).zip(of_hostile) {
        let refused = client.produce_with_retries("in", &batch_of(case.value.as_bytes()));
        assert_eq!(refused.error_code, ErrorCode::INVALID_RECORD, "{}", case.name);
        let taken = client.produce_with_retries("in", &batch_of(b"harmless"));
        assert_eq!((taken.error_code, taken.base_offset), (ErrorCode::NONE, stored), "{}", case.name);
    }
    let later = client.produce("in", batch_of(b"retry"));
    assert!(
        ![ErrorCode::NONE, ErrorCode::INVALID_RECORD].contains(&later.error_code),
        "{:?}",
        later.error_code
    );
    check_cpu_of_failed_calls(&node, "check");
    assert_unharmed_within(node, RSS_BYTES_MAX);
}

#[test]
fn all_hostile_plugins_at_once_do_not_affect_others() {
    let node = node_with_cases();
    let mut client = WireClient::new(node.connect());
    let checks: Vec<_> = refused()
        .into_iter()
        .map(|(plugin, limits, expected, what)| {
            let (sha256, status, response) = upload(&node, &plugin);
            assert_eq!(status, 204, "{what}: {response}");
            (send_check(&node, &pipeline_with(&sha256, "null", limits)), expected, what)
        })
        .collect();
    let mut served = 0;
    for case in &CASES {
        case.trigger(&mut client);
        serve(&node, &mut client, &mut served);
    }
    for case in &CASES {
        case.check(&node);
    }
    for (check, expected, what) in checks {
        let (status, response) = answer(check);
        assert_eq!(status, 200, "{what}: {response}");
        assert!(response.contains(expected), "{what}: {response}");
    }
    serve(&node, &mut client, &mut served);
    assert_unharmed_within(node, RSS_BYTES_MAX);
}

#[test]
fn an_upload_that_imports_an_unknown_interface_is_refused() {
    let node = start();
    let import = r#"(component (import "wasi:keyvalue/store@0.2.0" (instance)) (component $inner)
        (instance $e (instantiate $inner)) (export "millstream:plugin/transform-batch@0.2.0" (instance $e)))"#;
    let (_, status, response) = upload(&node, &guests::other_component(import));
    assert_eq!(status, 422, "{response}");
    assert!(response.contains("not granted: wasi:keyvalue/store@0.2.0"), "{response}");
    super::assert_unharmed(node);
}

/// Symptom: an upload of 200 MB was answered after 30 seconds, with a timeout. Cause: the node counted the bytes as
/// they arrived, instead of checking the length in the header. Fix: it refuses the upload because of the length, before
/// it reads the body.
#[test]
fn a_component_of_200_megabytes_is_refused_unread() {
    let node = start();
    let path = format!("/v1/plugins/{}", "0".repeat(64));
    let (status, response) = answer(super::admin::send(&node, "PUT", &path, 200 << 20, b"\0asm"));
    assert_eq!(status, 413, "{response}");
    assert!(response.contains("167772160"), "{response}");
    super::assert_unharmed(node);
}
