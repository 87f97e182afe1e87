//! Runs the conformance kit against this host: see `sdk/conformance/README.md`. All cases run on one node, in one
//! pipeline. Cases that expect the node to refuse their pipeline run first, each by itself.

mod contract;
mod kit;
mod observation;

use rdkafka::message::{Header, Headers as _, OwnedHeaders};
use rdkafka::producer::{BaseProducer, ProducerContext};

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use self::kit::{Case, Place};
use self::observation::Observation;
use super::http::{Request, Server};
use super::*;

const PIPELINE: &str = "conformance";

/// A node that has the secrets, files and hosts that the cases are granted.
struct Bench {
    node: Node,
    granted: TempDir,
    server: Server,
    peer: SocketAddr,
}

/// Answers a request as the kit describes it.
fn answer(mut stream: TcpStream, seen: &Request) {
    let mut line = seen.head.split(' ');
    let (method, path) = (line.next().unwrap_or_default(), line.next().unwrap_or_default());
    let asked = seen.head.lines().find_map(|line| line.strip_prefix("x-asked: ")).unwrap_or_default();
    let (status, body) = match path {
        "/404" => ("404 Not Found", String::new()),
        "/large" => ("200 OK", "x".repeat(5 << 20)),
        // This waits until the client disconnects.
        "/silent" => {
            let _ = stream.read(&mut [0]);
            return;
        }
        _ => ("200 OK", seen.body.clone()),
    };
    let head = format!(
        "HTTP/1.1 {status}\r\nX-Seen: {method} {path} {asked}\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    // A client that has read enough disconnects.
    let _ = stream.write_all(head.as_bytes()).and_then(|()| stream.write_all(body.as_bytes()));
}

impl Bench {
    fn start() -> Self {
        let granted = TempDir::new().expect("a temporary directory");
        let dir = |name: &str| {
            let dir = granted.path().join(name);
            fs::create_dir(&dir).expect("it can be made");
            text(&dir)
        };
        let settings = Settings::default()
            .with("plugin.secrets.dir", &dir("secrets"))
            .with("plugin.files.dirs", &dir("files"))
            .with("plugin.write.dirs", &text(&granted.path().join("files")));
        let server = Server::with_requests(|stream, _, seen| answer(stream, seen));
        Self { node: Node::start_with(settings), granted, server, peer: super::connectors::peer() }
    }

    /// Writes the secrets and files of the case, and returns its grants for the pipeline's file.
    fn grant(&self, case: &Case) -> Value {
        let files = self.granted.path().join("files");
        for (name, text) in &case.files {
            fs::create_dir_all(files.join(&case.id)).expect("it can be made");
            fs::write(files.join(&case.id).join(name), text).expect("it can be written");
        }
        for (name, text) in &case.secrets {
            fs::write(self.granted.path().join("secrets").join(name), text).expect("it can be written");
        }
        let path = |name: &String| (name.clone(), json!(format!("{}/{name}", case.id)));
        let files: serde_json::Map<String, Value> = case.files.keys().map(path).collect();
        let directories = |contents: &BTreeMap<String, BTreeMap<String, String>>| {
            for (name, files) in contents {
                for (file, text) in files {
                    let path = self.granted.path().join("files").join(&case.id).join(name).join(file);
                    fs::create_dir_all(path.parent().expect("it has one")).expect("it can be made");
                    fs::write(path, text).expect("it can be written");
                }
            }
            contents.keys().map(path).collect::<serde_json::Map<String, Value>>()
        };
        json!({
            "files": files, "read": directories(&case.read), "write": directories(&case.write),
            "secrets": case.secrets.keys().collect::<Vec<_>>(), "http": case.hosts, "tcp": case.ports,
        })
    }

    /// Returns the file of a pipeline with these cases.
    fn pipeline(&self, name: &str, cases: &[&Case]) -> (TempDir, PathBuf) {
        let mut pipeline = json!({"pipeline": name, "topics": {}, "plugins": {}});
        for case in cases {
            for (topic, partitions) in &case.topics {
                pipeline["topics"][topic] = json!({"partitions": partitions, "config": {"retention.ms": -1}});
            }
            for (topic, schema) in &case.schemas {
                pipeline["topics"][topic]["schema"] = schema.clone();
            }
            pipeline["plugins"][&case.id] = json!({
                "file": case.component_file(), "config": case.config, "limits": case.limits,
                "grants": self.grant(case),
            });
            let Case { id, from, to, .. } = case;
            let dead_letter = case.dead_letter.as_ref().map(|topic| json!({"dead_letter": topic}));
            let on_error = dead_letter.unwrap_or_else(|| json!("stop"));
            let (section, name, part) = match case.place {
                Place::Source => ("sources", id, json!({"plugin": id, "to": to})),
                Place::Sink => {
                    ("sinks", id, json!({"plugin": id, "from": from, "to": to, "on_error": on_error}))
                }
                Place::Stage => {
                    ("stages", id, json!({"plugin": id, "from": from, "to": to, "on_error": on_error}))
                }
                Place::Ingest => ("ingests", id, json!({"plugin": id, "topic": from[0], "budget_ms": 9_000})),
                Place::View => ("views", &to[0], json!({"plugin": id, "from": from[0], "budget_ms": 9_000})),
            };
            pipeline[section][name] = part;
        }
        // Every JSON text is YAML, too.
        let text = pipeline.to_string().replace("SERVER", &self.server.address.to_string());
        pipeline_file(&text.replace("PEER", &self.peer.to_string()))
    }
}

#[test]
fn this_host_passes_the_conformance_kit() {
    let cases = kit::cases();
    let bench = Bench::start();
    let (refused, applied): (Vec<&Case>, Vec<&Case>) = cases.iter().partition(|case| case.refused.is_some());
    for case in &refused {
        let (_dir, file) = bench.pipeline(&format!("refused-{}", case.id), &[case]);
        let ended = apply(&bench.node, &file);
        let reason = case.refused.as_deref().unwrap_or_default();
        assert!(
            ended.status.code() == Some(1) && ended.stderr.contains(reason),
            "{}: {}",
            case.name,
            ended.stderr
        );
    }
    let (_dir, file) = bench.pipeline(PIPELINE, &applied);
    succeed(&apply(&bench.node, &file));
    for case in &applied {
        produce_input(&bench.node, case);
    }
    check_all(&bench.node, &applied, |seen, case| seen.check(case));
    // Deleting the pipeline stops the plugins that are still running.
    succeed(&admin(&bench.node, &["pipeline", "delete", PIPELINE, "--json"]));
    let last: Vec<&Case> = applied.iter().copied().filter(|case| case.has_last()).collect();
    assert!(last.len() >= 2, "a source and a sink are told to stop");
    check_all(&bench.node, &last, |seen, case| seen.check_last(case));
    assert!(bench.node.stop().status.success());
}

/// Checks all cases until they pass, or until no more of them do.
fn check_all(node: &Node, cases: &[&Case], check: impl Fn(&Observation<'_>, &Case) -> Result<(), String>) {
    let mut open: Vec<(&Case, String)> = cases.iter().map(|case| (*case, String::new())).collect();
    let check_open = || {
        let seen = Observation::new(node, &open.iter().map(|(case, _)| *case).collect::<Vec<_>>());
        open.retain_mut(|(case, problem)| match check(&seen, case) {
            Ok(()) => false,
            Err(found) => {
                *problem = found;
                true
            }
        });
        open.len()
    };
    until_equal(check_open, 0);
    let problem = |(case, problem): &(&Case, String)| {
        format!("{} ({}, {}): {problem}", case.name, case.component, case.id)
    };
    let problems: Vec<String> = open.iter().map(problem).collect();
    assert!(problems.is_empty(), "{} of {} cases:\n{}", problems.len(), cases.len(), problems.join("\n"));
}

/// Produces each input record in its own batch, because an ingest may refuse one of them.
fn produce_input(node: &Node, case: &Case) {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", node.bootstrap()).set("message.timeout.ms", "30000");
    let producer: BaseProducer<Deliveries> =
        config.create_with_context(Deliveries::default()).expect("the configuration is valid");
    for record in &case.input {
        let headers = record.headers.iter().fold(OwnedHeaders::new(), |headers, header| {
            headers.insert(Header { key: &header.key, value: header.value.as_deref() })
        });
        let mut message: BaseRecord<'_, str, str> = BaseRecord::to(&case.from[0]).headers(headers);
        message.key = record.key.as_deref();
        message.payload = record.value.as_deref();
        message.timestamp = record.timestamp;
        message.partition = Some(0);
        producer.send(message).expect("the queue has room");
        producer.flush(patience()).expect("it is answered");
    }
    let refused = producer.context().refused.load(std::sync::atomic::Ordering::Relaxed);
    assert_eq!(refused, case.refused_records, "{}: records that were refused", case.name);
}

/// Counts records that were refused.
#[derive(Default)]
struct Deliveries {
    refused: std::sync::atomic::AtomicUsize,
}

impl rdkafka::ClientContext for Deliveries {}

impl ProducerContext for Deliveries {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &rdkafka::producer::DeliveryResult<'_>, (): ()) {
        if result.is_err() {
            self.refused.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
    }
}
