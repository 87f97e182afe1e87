//! Hostile requests to the admin interface, and hostile plugins that are uploaded through it.

use std::fmt::Write as _;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{Node, TOPIC, WireClient, assert_unharmed, batch_of, start, start_with};
use crate::node::{count_unavailable, patience, until};

const HOSTILE: &str = test_plugins::HOSTILE;

/// Sends a request. If the body is incomplete and the node does not read it, sending stops after two seconds.
pub(super) fn send(node: &Node, method: &str, path: &str, content_length: usize, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(node.admin()).expect("the node accepts connections");
    stream.set_read_timeout(Some(patience())).expect("a timeout can be set");
    let write_time = if body.len() < content_length { Duration::from_secs(2) } else { patience() };
    stream.set_write_timeout(Some(write_time)).expect("a timeout can be set");
    let head = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\n\
         Content-Length: {content_length}\r\nConnection: close\r\n\r\n"
    );
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body));
    stream
}

/// Returns the status and the body of an answer.
pub(super) fn answer(mut stream: TcpStream) -> (u16, String) {
    let mut answer = Vec::new();
    let _ = stream.read_to_end(&mut answer);
    let answer = String::from_utf8(answer).expect("answers are text");
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let body = answer.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    (status.unwrap_or_else(|| panic!("no answer: {answer:?}")), body.unwrap_or_default())
}

pub(super) fn call(node: &Node, method: &str, path: &str, body: &[u8]) -> (u16, String) {
    answer(send(node, method, path, body.len(), body))
}

pub(super) fn upload(node: &Node, plugin: &[u8]) -> (String, u16, String) {
    let sha256 = hex::encode(Sha256::digest(plugin));
    let (status, body) = call(node, "PUT", &format!("/v1/plugins/{sha256}"), plugin);
    (sha256, status, body)
}

/// Returns a request that validates a pipeline of one stage with this plugin.
pub(super) fn pipeline_with(sha256: &str, config: &str, limits: &str) -> Vec<u8> {
    let text = format!(
        "pipeline: p\nplugins: {{a: {{file: a.wasm, config: {config}, limits: {limits}}}}}\n\
         stages: {{s: {{from: {TOPIC}, plugin: a, to: {TOPIC}-out}}}}\ntopics: {{{TOPIC}-out: {{partitions: 1}}}}\n"
    );
    json!({"file": "p.yaml", "text": text, "plugins": {"a.wasm": sha256}}).to_string().into_bytes()
}

/// Returns a component with a transform's export and one function of about `function_bytes` bytes. All its variables
/// are always in use, so the memory and the time for register allocation grow faster than the function.
fn bomb(function_bytes: usize) -> Vec<u8> {
    const VARIABLES: usize = 2000;
    let mut body = String::new();
    // An iteration takes 18 bytes in binary.
    for i in 0..function_bytes / 18 {
        let variable = |step: usize| 1 + (i * step) % VARIABLES;
        let (a, b, c) = (variable(7919), variable(104_729), variable(31));
        write!(
            body,
            "(block (br_if 0 (local.get {a})) (local.set {a} (i32.add (local.get {b}) (local.get {c}))))"
        )
        .expect("a string takes what is written");
    }
    let locals = "i32 ".repeat(VARIABLES);
    let text = format!(
        r#"(component (core module (func (param i32) (result i32) (local {locals}) {body} (local.get 1)))
            (component $c) (instance $i (instantiate $c))
            (export "millstream:plugin/transform-batch@0.2.0" (instance $i)))"#
    );
    wat::parse_str(text).expect("it is a component")
}

/// Symptom: a component of 7 MB took 6 GB of the node's memory, and minutes. Cause: it was compiled in the node's own
/// process, without a limit. Fix: components with functions that are too large are refused before they are compiled.
/// The others are compiled in a process that has limits.
#[test]
fn compiling_a_hostile_component_does_not_affect_the_node() {
    let node = start_with("plugin.compile.cpu.ms.max", "5000");
    let (_, status, response) = upload(&node, &bomb(7_000_000));
    assert_eq!(status, 422, "{response}");
    assert!(response.contains("has a function of"), "{response}");
    let (sha256, status, response) = upload(&node, &bomb(1_000_000));
    assert_eq!(status, 204, "{response}");
    let check = send_check(&node, &pipeline_with(&sha256, "null", "{}"));
    let mut client = WireClient::new(node.connect());
    for value in 0..10_u8 {
        assert_eq!(client.produce(TOPIC, batch_of(&[value])).base_offset, i64::from(value));
    }
    let (status, response) = answer(check);
    let problems: Vec<Value> = serde_json::from_str(&response).expect("problems are JSON");
    assert_eq!((status, problems.len()), (200, 1), "{response}");
    let message = problems[0]["message"].as_str().unwrap_or_default();
    assert!(message.contains("compiling the plugin took more than"), "{message}");
    assert_unharmed(node);
}

pub(super) fn send_check(node: &Node, request: &[u8]) -> TcpStream {
    send(node, "POST", "/v1/pipelines/validate", request.len(), request)
}

/// Symptom: consumers of old records got no response, during and long after the validation of pipelines whose plugin
/// never starts. Cause: validation occupied the threads for such reads, for as long as a plugin may take to start. Fix:
/// validation has one thread, and ends when the client disconnects.
#[test]
fn plugins_that_never_start_do_not_block_other_clients() {
    let node = start();
    let plugin = std::fs::read(HOSTILE).expect("the guest was built");
    let (sha256, status, response) = upload(&node, &plugin);
    assert_eq!(status, 204, "{response}");
    let endless = pipeline_with(&sha256, "{never_start: true}", "{init_timeout_ms: 30000}");
    let checks: Vec<_> = (0..40).map(|_| send_check(&node, &endless)).collect();
    let mut client = WireClient::new(node.connect());
    // This deadline is the assertion: it ends before the time of the plugins.
    client.stream.set_read_timeout(Some(Duration::from_secs(25))).expect("a timeout can be set");
    for value in 0..10_u8 {
        assert_eq!(client.produce(TOPIC, batch_of(&[value])).base_offset, i64::from(value));
    }
    // Some requests wait, and the others were refused at once.
    assert!(until(|| count_unavailable(&checks) >= 20), "not all of them may wait");
    drop(checks);
    // All those clients have disconnected. The next request is served long before their plugins' time is over.
    let mut answered = (0, String::new());
    until(|| {
        let harmless = send_check(&node, &pipeline_with(&sha256, "null", "{}"));
        harmless.set_read_timeout(Some(Duration::from_secs(25))).expect("a timeout can be set");
        answered = answer(harmless);
        // The node may not have noticed yet that they are gone.
        answered.0 != 503
    });
    assert_eq!(answered, (200, "[]".to_owned()));
    // A node that stops cancels a validation that is running.
    let _waiting = send_check(&node, &endless);
    assert_unharmed(node);
}

/// Symptom: SIGTERM did not stop the node. Cause: the node waited for every client of the admin interface to send the
/// rest of its request. Fix: it waits only for a few seconds.
#[test]
fn an_incomplete_request_does_not_keep_the_node_from_stopping() {
    let node = start();
    let _body = send(&node, "POST", "/v1/pipelines", 100, b"{");
    let mut head = TcpStream::connect(node.admin()).expect("the node accepts connections");
    head.write_all(b"POST /v1/pipelines HTTP/1.1\r\nHost: loc").expect("the node reads");
    let _nothing = TcpStream::connect(node.admin()).expect("the node accepts connections");
    assert_unharmed(node);
}

/// Symptom: sixty clients took two gigabytes of the node's memory. Cause: the size of each upload was limited, but not
/// that of all together. Fix: the node accepts two uploads at a time.
#[test]
fn many_uploads_are_accepted_a_few_at_a_time() {
    let node = start();
    let half = vec![0; 20 << 20];
    let path = format!("/v1/plugins/{}", "0".repeat(64));
    std::thread::scope(|scope| {
        let uploads: Vec<_> =
            (0..40).map(|_| scope.spawn(|| send(&node, "PUT", &path, 30 << 20, &half))).collect();
        let uploads: Vec<_> = uploads.into_iter().map(|upload| upload.join().expect("it was sent")).collect();
        let (status, _) = call(&node, "GET", "/v1/status", b"");
        assert_eq!(status, 200);
        drop(uploads);
    });
    assert_unharmed(node);
}

/// Symptom: a megabyte of random bytes was stored as a plugin. Cause: only its hash was checked. Fix: files that can't
/// be a plugin are refused.
#[test]
fn random_bytes_are_refused_as_a_plugin() {
    let node = start();
    let noise = super::Noise(7).bytes(1_000_000);
    let (_, status, response) = upload(&node, &noise);
    assert_eq!(status, 422);
    assert!(response.contains("not a WebAssembly component"), "{response}");
    assert_eq!(call(&node, "GET", "/v1/plugins", b"").1, "[]");
    assert_unharmed(node);
}

/// Symptom: some errors had plain text or no body, although the API promises JSON. Cause: the web framework created
/// them. Fix: each of them is converted.
#[test]
fn every_error_is_json() {
    let node = start();
    let too_large = vec![b' '; 3 << 20];
    let cases: [(&str, &str, &[u8], u16); 8] = [
        ("PUT", "/v1/plugins/short", b"bytes", 422),
        ("PUT", "/v1/plugins/%ff", b"bytes", 400),
        ("DELETE", "/v1/pipelines/%ff", b"", 400),
        ("DELETE", "/v1/pipelines/none", b"", 404),
        ("PATCH", "/v1/pipelines", b"", 405),
        ("GET", "/v2", b"", 404),
        ("POST", "/v1/pipelines", b"{", 400),
        ("POST", "/v1/pipelines/validate", &too_large, 413),
    ];
    for (method, path, body, expected) in cases {
        let (status, response) = call(&node, method, path, body);
        assert_eq!(status, expected, "{method} {path}: {response}");
        let report: Value = serde_json::from_str(&response).expect("errors are JSON");
        assert!(report["error"].as_str().is_some_and(|error| !error.is_empty()), "{method} {path}: {report}");
    }
    assert_unharmed(node);
}
