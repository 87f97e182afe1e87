//! Plugins that send HTTP requests, to servers in this process.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs as _};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use super::*;
use crate::node::Port;

const CALLER: &str = test_plugins::HTTP_CALLER;
const WEBHOOK: &str = test_plugins::WEBHOOK;
const HTTP_POLL: &str = test_plugins::HTTP_POLL;

/// A request that a server has received.
#[derive(Clone, Debug, Default)]
pub(super) struct Request {
    pub(super) head: String,
    pub(super) body: String,
}

/// An HTTP server that answers each request in a thread of its own.
pub(super) struct Server {
    pub(super) address: SocketAddr,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Server {
    fn start(answer: impl Fn(TcpStream, usize) + Send + Sync + 'static) -> Self {
        Self::with_requests(move |stream, number, _| answer(stream, number))
    }

    /// Starts a server. `answer` gets the number of the request, counted from 1, and the request.
    pub(super) fn with_requests(answer: impl Fn(TcpStream, usize, &Request) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("there is a free port");
        let address = listener.local_addr().expect("it is bound");
        let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
        let (answer, all) = (Arc::new(answer), Arc::clone(&requests));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (answer, all) = (Arc::clone(&answer), Arc::clone(&all));
                thread::spawn(move || {
                    let request = request(&stream);
                    let number = {
                        let mut all = all.lock().expect("nobody panics with it");
                        all.push(request.clone());
                        all.len()
                    };
                    answer(stream, number, &request);
                });
            }
        });
        Self { address, requests }
    }

    fn answering(response: impl Into<String>) -> Self {
        let response = response.into();
        Self::start(move |mut stream, _| _ = stream.write_all(response.as_bytes()))
    }

    fn requests(&self) -> Vec<Request> {
        self.requests.lock().expect("nobody panics with it").clone()
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Returns the server's URL with the host name `localhost`.
    fn local_url(&self) -> String {
        format!("http://localhost:{}", self.address.port())
    }
}

fn request(stream: &TcpStream) -> Request {
    let mut reader = BufReader::new(stream);
    let mut seen = Request::default();
    while !seen.head.ends_with("\r\n\r\n") && reader.read_line(&mut seen.head).is_ok_and(|read| read > 0) {}
    let length = seen.head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.and_then(|length| length.parse().ok()).unwrap_or(0)];
    if reader.read_exact(&mut body).is_ok() {
        seen.body = String::from_utf8_lossy(&body).into_owned();
    }
    seen
}

#[expect(clippy::disallowed_methods, reason = "a plugin's waits end in real time")]
fn now() -> Instant {
    Instant::now()
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn caller(grants: &str, config: &Value) -> (TempDir, PathBuf) {
    pipeline_file(&format!(
        "pipeline: p\ntopics: {{out: {{partitions: 1}}}}\nplugins:\n  caller:\n    file: {CALLER}\n    limits: \
         {{call_timeout_ms: 300}}\n    grants: {grants}\n    config: {config}\nsources:\n  call: {{plugin: caller, to: \
         out}}\n"
    ))
}

fn state(node: &Node, part: &str) -> String {
    stage_of(&status(node), part)["state"].as_str().unwrap_or_default().to_owned()
}

/// Runs the plugin `caller`, and returns the outcomes of its requests.
fn outcomes(node: &Node, grants: &[&str], config: &Value) -> Vec<String> {
    let (_dir, file) = caller(&json!({ "http": grants }).to_string(), config);
    let before = if names_of_topics(node).contains(&"out".to_owned()) { stored(node, "out") } else { 0 };
    succeed(&apply(node, &file));
    assert!(until(|| state(node, "call") == "finished"), "{:#}\n{}", status(node), node.stderr());
    // Consumers see the last transaction when its markers are written, which may be after the source has finished.
    let uncommitted = consumer_settings(node).set("isolation.level", "read_uncommitted").create();
    let (all, committed) = (ends(&uncommitted.expect("valid settings"), "out"), consumer(node));
    assert!(until(|| ends(&committed, "out") >= all), "{:#}", status(node));
    read(node, "out").split_off(before)
}

fn names_of_topics(node: &Node) -> Vec<String> {
    let consumer = consumer(node);
    let metadata = consumer.fetch_metadata(None, patience()).expect("the node serves it");
    metadata.topics().iter().map(|topic| topic.name().to_owned()).collect()
}

fn metrics(node: &Node) -> String {
    let mut stream = TcpStream::connect(node.admin()).expect("the node serves it");
    write!(stream, "GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
        .expect("the node serves it");
    let mut text = String::new();
    stream.read_to_string(&mut text).expect("the node serves it");
    text
}

fn requests_of(node: &Node, outcome: &str) -> u64 {
    let start = format!(
        "millstream_plugin_http_requests_total{{pipeline=\"p\",plugin=\"caller\",outcome=\"{outcome}\"}} "
    );
    metrics(node).lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).unwrap_or(0)
}

fn lines_of(node: &Node) -> String {
    let ended = admin(node, &["plugin", "logs", "p", "-n", "1000"]);
    assert!(ended.status.success(), "{}", ended.stderr);
    ended.stdout
}

#[test]
fn plugins_can_call_only_granted_hosts() {
    let node = Node::start();
    let server = Server::answering(ok("hello"));
    let elsewhere = Server::answering(ok("secret"));
    let redirecting = Server::answering(format!(
        "HTTP/1.1 302 Found\r\nLocation: {}/\r\nContent-Length: 0\r\n\r\n",
        elsewhere.url()
    ));
    let (granted, local, redirect) = (server.url(), server.local_url(), redirecting.url());
    let config = json!({ "urls": [
        format!("{granted}/path?query"), local, format!("{redirect}/"), elsewhere.url(),
        format!("https://{}/", server.address), "http://user@127.0.0.1/", "nonsense",
    ], "body": 70_000 });
    let results = outcomes(&node, &[&granted, &local, &redirect], &config);
    assert_eq!(results[..3], ["200 hello", "200 hello", "302 "]);
    for denied in &results[3..5] {
        assert!(denied.starts_with("stop: POST 127.0.0.1:"), "{results:?}");
        assert!(denied.ends_with("HttpRequestDenied: the pipeline does not grant this host"), "{results:?}");
    }
    assert!(results[5].contains("HttpRequestUriInvalid"), "{results:?}");
    assert!(results[6].contains("a URL begins with"), "{results:?}");
    assert!(elsewhere.requests().is_empty(), "{:?}", elsewhere.requests());
    let seen = server.requests();
    assert!(seen[0].head.starts_with("POST /path?query HTTP/1.1\r\n"), "{seen:?}");
    assert_eq!(seen[0].body.len(), 70_000);
    let lines = lines_of(&node);
    let line = format!("HTTP request to {} denied: the pipeline grants http: [{local}, ", elsewhere.url());
    assert!(lines.contains(&line), "{line}\n{lines}");
    assert_eq!(["2xx", "3xx", "denied"].map(|outcome| requests_of(&node, outcome)), [2, 1, 2]);
    assert!(node.stop().status.success());
}

/// The check applies to the address that a name resolves to. The test uses the name of this machine.
#[test]
fn a_name_that_stands_for_a_private_address_is_refused_unless_the_node_allows_it() {
    let server = Server::answering(ok("hello"));
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
    let addresses = (&*name, 0).to_socket_addrs().map(Iterator::collect::<Vec<_>>).unwrap_or_default();
    // If this machine has no such name, only `runtime/src/http/tests.rs` tests this.
    let is_loopback = addresses.iter().all(|address| address.ip().is_loopback());
    if addresses.is_empty() || name == "localhost" {
        return skip("this machine has no name that resolves to its address");
    }
    let url = format!("http://{name}:{}", server.address.port());
    let config = json!({ "urls": [url] });
    let node = Node::start();
    let results = outcomes(&node, &[&url], &config);
    assert!(results[0].contains("DestinationIpProhibited"), "{results:?}");
    let lines = lines_of(&node);
    assert!(lines.contains("which is not a public address"), "{lines}");
    let node = Node::start_with(Settings::default().with("plugin.http.private.networks", "true"));
    let results = outcomes(&node, &[&url], &config);
    assert!(!results[0].contains("DestinationIpProhibited"), "{results:?}");
    assert!(!is_loopback || results == ["200 hello"], "{results:?}");
}

#[test]
fn misbehaving_servers_fail_the_call_and_do_not_affect_the_node() {
    let mut node = Node::start();
    let endless = Server::start(|mut stream, _| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
        while stream.write_all(&[b'x'; 65_536]).is_ok() {}
    });
    // These two wait until the client disconnects.
    let silent = Server::start(|mut stream, _| _ = stream.read(&mut [0]));
    let half_open = Server::start(|mut stream, _| {
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nabc");
        let _ = stream.read(&mut [0]);
    });
    let large_head = Server::answering(format!("HTTP/1.1 200 OK\r\nx: {}\r\n\r\n", "y".repeat(10_000_000)));
    let large_body = Server::answering(ok(&"z".repeat(2_000_000)));
    let slow = Server::start(|mut stream, _| {
        thread::sleep(Duration::from_secs(1));
        let _ = stream.write_all(ok("late").as_bytes());
    });
    let closed = Port::reserve();
    let before = node.rss_bytes();
    let check = |timeout_ms: u32, cases: &[(SocketAddr, &str)]| {
        let urls: Vec<String> = cases.iter().map(|(address, _)| format!("http://{address}")).collect();
        let granted: Vec<&str> = urls.iter().map(String::as_str).collect();
        let results = outcomes(&node, &granted, &json!({ "urls": urls, "timeout_ms": timeout_ms }));
        assert_eq!(results.len(), cases.len(), "{results:?}");
        for (result, (address, expected)) in results.iter().zip(cases) {
            let expected = expected.replace("ADDRESS", &address.to_string());
            assert!(result.starts_with(&expected), "{result}, not {expected}");
        }
    };
    check(1000, &[silent.address, half_open.address].map(|address| (address, "retry: POST ADDRESS: ")));
    let too_large = "stop: POST ADDRESS: the response has more than 1048576 bytes";
    let answering = [
        (endless.address, too_large),
        (large_head.address, "retry: POST ADDRESS: HttpResponseHeaderSectionSize(Some(65536))"),
        (large_body.address, too_large),
        // It takes three times as long as a call of the plugin may compute.
        (slow.address, "200 late"),
        (closed.address(), "retry: POST ADDRESS: ConnectionRefused"),
    ];
    check(30_000, &answering);
    assert!(node.rss_bytes() < before + 200 * 1024 * 1024, "{} from {before}", node.rss_bytes());
    assert!(node.is_running());
    // Waiting for a server does not count as CPU time.
    let usage = stage_of(&status(&node), "call")["plugins"][0]["usage"].clone();
    assert!(usage["cpu_us"].as_u64().unwrap_or_default() < 5_000_000, "{usage}");
    assert!(node.stop().status.success());
}

#[test]
fn concurrent_requests_are_limited() {
    let node = Node::start();
    let open = Arc::new(AtomicUsize::new(0));
    let most = Arc::new(AtomicUsize::new(0));
    let (now, peak) = (Arc::clone(&open), Arc::clone(&most));
    let server = Server::start(move |mut stream, _| {
        peak.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
        until(|| peak.load(Ordering::SeqCst) >= 8);
        now.fetch_sub(1, Ordering::SeqCst);
        let _ = stream.write_all(ok("hello").as_bytes());
    });
    let results = outcomes(&node, &[&server.url()], &json!({ "urls": [server.url()], "flood": 12 }));
    assert_eq!(results, ["answered 8, refused 4, while held refused true, afterwards answered true"]);
    assert_eq!(most.load(Ordering::SeqCst), 8);
    assert_eq!(requests_of(&node, "limit"), 5);
    assert!(node.stop().status.success());
}

/// In WASI, a method may be a text of any length, and a plugin may create many requests without sending them.
#[test]
fn the_memory_that_requests_take_in_the_host_is_limited() {
    let node = Node::start();
    let results = outcomes(&node, &["http://a.test"], &json!({ "hoard": 255 }));
    assert_eq!(
        results,
        ["methods [true, true, false, false], authorities [true, true, false, false]", "holds 255"]
    );
    let (_dir, file) = caller(&json!({ "http": ["http://a.test"] }).to_string(), &json!({ "hoard": 300 }));
    succeed(&apply(&node, &file));
    let reason = "the plugin holds 256 requests, responses, headers and bodies of HTTP";
    assert!(until(|| status(&node).to_string().contains(reason)), "{:#}\n{}", status(&node), node.stderr());
    assert!(node.stop().status.success());
}

#[test]
fn a_secret_is_sent_and_never_logged() {
    const SECRET: &str = "s3cr3t-of-the-server";
    let secrets = TempDir::new().unwrap();
    fs::write(secrets.path().join("token"), SECRET).unwrap();
    let settings = Settings::default().with("plugin.secrets.dir", &super::text(secrets.path()));
    let node = Node::start_with(settings);
    // The server's answer contains the secret.
    let server = Server::answering(ok(&format!("you are {SECRET}")));
    let url = server.url();
    let grants = json!({ "http": [url], "secrets": ["token"] }).to_string();
    let (_dir, file) = caller(&grants, &json!({ "urls": [url], "secret": "token" }));
    succeed(&apply(&node, &file));
    assert!(until(|| state(&node, "call") == "finished"), "{:#}\n{}", status(&node), node.stderr());
    let seen = server.requests();
    assert!(seen[0].head.contains(&format!("authorization: Bearer {SECRET}\r\n")), "{seen:?}");
    let lines = lines_of(&node);
    assert!(lines.contains("the plugin has secret-"), "{lines}");
    assert!(lines.contains("it answers you are [secret]"), "{lines}");
    assert!(!lines.contains(SECRET) && !node.stderr().contains(SECRET), "{lines}\n{}", node.stderr());
    // If a secret can't be used, the request fails, but not the plugin.
    fs::write(secrets.path().join("token"), "two\nlines").unwrap();
    succeed(&apply(&node, &file));
    assert!(until_equal(|| stored(&node, "out"), 2), "{:#}\n{}", status(&node), node.stderr());
    let records = read(&node, "out");
    assert!(records[1].contains("secret \\\"token\\\" has bytes that a header can't have"), "{records:?}");
    assert_eq!(server.requests().len(), 1);
    assert!(node.stop().status.success());
}

#[test]
fn a_plugin_that_waits_for_a_server_stops_in_time() {
    let node = Node::start();
    let server = Server::start(|_stream, _| thread::sleep(Duration::from_secs(60)));
    let url = server.url();
    let config = json!({ "urls": [url], "repeat": true });
    let (_dir, file) = caller(&json!({ "http": [url] }).to_string(), &config);
    succeed(&apply(&node, &file));
    assert!(until(|| !server.requests().is_empty()), "{:#}\n{}", status(&node), node.stderr());
    let began = now();
    let stopped = node.stop();
    assert!(stopped.status.success());
    // This deadline is the assertion: the request would take 30 s to time out.
    assert!(began.elapsed() < Duration::from_secs(25), "{:?}", began.elapsed());
    assert!(!stopped.stderr().contains("did not stop"), "{}", stopped.stderr());
}

#[test]
fn pipelines_and_versions_need_a_grant_for_http() {
    let node = Node::start();
    let remedy = "add \"grants: {http: [\"https://HOST\"]}\" to the plugin";
    let (_dir, file) = caller("{}", &json!({ "urls": [] }));
    let refused = apply(&node, &file);
    let output = format!("{}{}", refused.stdout, refused.stderr);
    assert!(!refused.status.success() && output.contains("imports http, which is not granted"), "{output}");
    assert!(output.contains(remedy), "{output}");
    // The next plugin has no grant for HTTP, because it needs none.
    let files = TempDir::new().unwrap();
    fs::write(files.path().join("lines"), "a\n").unwrap();
    let settings = Settings::default().with("plugin.files.dirs", &super::text(files.path()));
    let node = Node::start_with(settings);
    let lines = test_plugins::FILE_LINES;
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{out: {{}}}}\nplugins:\n  f: {{file: {lines}, config: {{file: x, follow: true}}, grants: \
         {{files: {{x: lines}}}}}}\nsources:\n  s: {{plugin: f, to: out}}\n"
    ));
    succeed(&apply(&node, &file));
    let server = Server::answering(ok("yes"));
    let config = json!({ "urls": [server.url()] }).to_string();
    let waits = admin(&node, &["plugin", "deploy", "p/f", CALLER, "--config", &config]);
    assert_eq!(waits.status.code(), Some(3), "{}", waits.stderr);
    assert!(waits.stderr.contains("--http https://HOST"), "{}", waits.stderr);
    assert!(server.requests().is_empty());
    succeed(&admin(&node, &["plugin", "approve", "p/f", "--http", &server.url(), "--json"]));
    assert!(until(|| read(&node, "out").last().is_some_and(|last| last == "200 yes")), "{:#}", status(&node));
    for (grant, reason) in [
        ("api.example.com", "does not begin with"),
        ("https://api.example.com/path", "all paths of a host are granted"),
        ("https://*", "allowed only in front of a name"),
        ("https://127.1", "an IP address in full"),
    ] {
        let (_dir, file) = caller(&json!({ "http": [grant] }).to_string(), &json!({ "urls": [] }));
        let refused = apply(&node, &file);
        let output = format!("{}{}", refused.stdout, refused.stderr);
        assert!(!refused.status.success() && output.contains(reason), "{grant}: {output}");
    }
    assert!(node.stop().status.success());
}

#[test]
fn pages_are_polled_and_a_webhook_sends_only_the_bad_record_to_on_error() {
    let secrets = TempDir::new().unwrap();
    fs::write(secrets.path().join("key"), "k3y-of-the-api").unwrap();
    let settings = Settings::default().with("plugin.secrets.dir", &super::text(secrets.path()));
    let node = Node::start_with(settings);
    let last_page = Server::answering(ok("[4,5]"));
    let link = last_page.url();
    let api = Server::start(move |mut stream, number| {
        let answer = match number {
            1 => "HTTP/1.1 301 Moved\r\nLocation: /v2\r\nContent-Length: 0\r\n\r\n".to_owned(),
            _ => format!("HTTP/1.1 200 OK\r\nLink: <{link}>; rel=next\r\n\r\n[1,2,\"bad\"]"),
        };
        let _ = stream.write_all(answer.as_bytes());
    });
    let hook = Server::with_requests(|mut stream, _, request| {
        let status = if request.body.contains("bad") { 400 } else { 200 };
        let _ = write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
    });
    let poll = json!({
        "file": "builtin:http-poll",
        "config": {"url": api.url(), "interval_ms": 3_600_000, "headers": {"X-Key": {"secret": "key"}}},
        "grants": {"http": [api.url(), last_page.url()], "secrets": ["key"]},
    });
    let post =
        json!({"file": "builtin:webhook", "config": {"url": hook.url()}, "grants": {"http": [hook.url()]}});
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{items: {{partitions: 1}}, dead: {{}}}}\nplugins: {{poll: {poll}, hook: {post}}}\nsources: \
         {{poll: {{plugin: poll, to: items}}}}\nsinks: {{hook: {{plugin: hook, from: items, on_error: {{dead_letter: dead}}}}}}\n"
    ));
    succeed(&apply(&node, &file));
    let accepted = || -> Vec<Value> {
        let requests = hook.requests().into_iter().filter(|request| !request.body.contains("bad"));
        let events = requests.flat_map(|request| serde_json::from_str::<Vec<Value>>(&request.body).unwrap());
        events.map(|event| event["value"].clone()).collect()
    };
    assert!(until(|| accepted().len() >= 4 && stored(&node, "dead") > 0), "{:#}", status(&node));
    assert_eq!(accepted(), [1, 2, 4, 5]);
    assert_eq!(read(&node, "dead"), ["\"bad\""]);
    assert!(api.requests()[1].head.contains("x-key: k3y-of-the-api\r\n"), "{:?}", api.requests());
    let head = &last_page.requests()[0].head;
    assert!(head.contains("user-agent: millstream/") && !head.contains("x-key"), "{head}");
    assert!(node.stop().status.success());
}

#[test]
fn a_webhook_gets_every_record_and_a_poll_produces_records() {
    let secrets = TempDir::new().unwrap();
    fs::write(secrets.path().join("token"), "s3cr3t-of-the-hook").unwrap();
    let settings = Settings::default().with("plugin.secrets.dir", &super::text(secrets.path()));
    let node = Node::start_with(settings);
    let api = Server::start(|mut stream, number| {
        let answer = match number {
            1 => format!(
                "{}\r\n\r\n{}",
                "HTTP/1.1 200 OK\r\nETag: \"1\"\r\nContent-Length: 15", "[{\"a\":1},\"two\"]"
            ),
            _ => "HTTP/1.1 304 Not Modified\r\n\r\n".to_owned(),
        };
        let _ = stream.write_all(answer.as_bytes());
    });
    let hook = Server::start(|mut stream, number| {
        let answer = match number {
            1 => "HTTP/1.1 503 Later\r\nRetry-After: 1\r\nContent-Length: 0\r\n\r\n".to_owned(),
            _ => ok(""),
        };
        let _ = stream.write_all(answer.as_bytes());
    });
    let (from, to) = (api.url(), hook.url());
    let (_dir, file) = pipeline_file(&format!(
        "pipeline: p\ntopics: {{items: {{partitions: 1}}}}\nplugins:\n  poll:\n    file: {HTTP_POLL}\n    config: {{url: \
         \"{from}/items\", interval_ms: 200}}\n    grants: {{http: [\"{from}\"]}}\n  hook:\n    file: {WEBHOOK}\n    \
         config: {{url: \"{to}/in\", token: token}}\n    grants: {{http: [\"{to}\"], secrets: [token]}}\nsources:\n  poll: \
         {{plugin: poll, to: items}}\nsinks:\n  hook: {{plugin: hook, from: items}}\n"
    ));
    succeed(&apply(&node, &file));
    let is_done = || {
        let lag = stage_of(&status(&node), "hook")["lag"].as_i64();
        let in_ = stage_of(&status(&node), "hook")["records_in"].as_u64();
        (lag, in_) == (Some(0), Some(2)) && api.requests().len() >= 3
    };
    assert!(until(is_done), "{:#}\n{}", status(&node), node.stderr());
    assert_eq!(read(&node, "items"), [r#"{"a":1}"#, "\"two\""]);
    assert!(api.requests()[1].head.contains("if-none-match: \"1\"\r\n"), "{:?}", api.requests()[1]);
    let delivered = hook.requests();
    assert!(delivered.len() >= 2, "{delivered:?}");
    assert_eq!(delivered[0].body, delivered[1].body);
    for Request { head, .. } in &delivered {
        assert!(head.starts_with("POST /in HTTP/1.1\r\n"), "{head}");
        assert!(head.contains("authorization: Bearer s3cr3t-of-the-hook\r\n"), "{head}");
    }
    let events: Vec<Value> = serde_json::from_str(&delivered[1].body).unwrap();
    assert_eq!((&events[0]["value"], &events[0]["topic"]), (&json!({"a": 1}), &json!("items")));
    assert!(node.stop().status.success());
}

#[test]
fn a_large_page_is_written_once_or_its_source_stops() {
    let node = Node::start();
    // A line that is too large for the topic interrupts the first two answers.
    let api = Server::start(|mut stream, number| {
        let page = format!("{}\n", "x".repeat(10_000)).repeat(1300);
        let noise = |n: u32| std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), n).to_string();
        let last: String = (0..if number <= 2 { 150_000 } else { 1 }).map(noise).collect();
        let _ = stream.write_all(ok(&(page + &last)).as_bytes());
    });
    let run = |limits: &str, delivery: &str| {
        let url = api.url();
        let (_dir, file) = pipeline_file(&format!(
            "pipeline: p\ntopics: {{out: {{partitions: 1}}}}\nplugins:\n  poll:\n    file: {HTTP_POLL}\n    \
             config: {{url: '{url}', split: lines, max_bytes: 20MiB, interval_ms: 1h}}\n    \
             limits: {{call_timeout_ms: 60s, {limits}}}\n    grants: {{http: ['{url}']}}\n\
             sources: {{poll: {{plugin: poll, to: out, delivery: {delivery}}}}}"
        ));
        succeed(&apply(&node, &file));
    };
    let failure = || {
        assert!(until(|| state(&node, "poll") == "failed"), "{:#}", status(&node));
        stage_of(&status(&node), "poll")["reason"].to_string()
    };
    run("", "exactly-once");
    failure();
    assert_eq!(stored(&node, "out"), 0);
    run("output_bytes_max: 8MiB", "exactly-once");
    failure();
    run("", "exactly-once");
    assert!(failure().contains("it would duplicate records"), "{}", failure());
    let ahead = stored(&node, "out");
    run("", "at-least-once");
    assert!(until_equal(|| stored(&node, "out"), ahead + 1301), "{:#}", status(&node));
    run("", "exactly-once");
    assert!(until(|| api.requests().len() == 4), "{:#}", status(&node));
}
