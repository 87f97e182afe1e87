//! A byte flips on the disk of a single broker.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use rdkafka::config::ClientConfig;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use serde_json::{Value, json};

use crate::committed::Reader;
use crate::http_client;
use crate::node::{self, Ended, Node, Settings, patience, run_to_end, until};

fn client(node: &Node) -> ClientConfig {
    ClientConfig::new().set("bootstrap.servers", node.bootstrap()).clone()
}

fn value(topic: &str, offset: i64) -> String {
    format!("<{topic} {offset}>{}", ".".repeat(5_000))
}

/// Writes a batch for each offset.
fn produce(node: &Node, topic: &str, offsets: std::ops::Range<i64>) {
    let producer: BaseProducer = client(node).set("enable.idempotence", "true").create().unwrap();
    for offset in offsets {
        producer.send(BaseRecord::<str, str>::to(topic).partition(0).payload(&value(topic, offset))).unwrap();
        producer.flush(patience()).unwrap();
    }
}

fn offsets(node: &Node, topic: &str) -> Vec<i64> {
    let records = Reader::start(&client(node), topic, 1).read_to_the_end();
    assert!(records.iter().all(|record| record.value == value(topic, record.offset)));
    records.iter().map(|record| record.offset).collect()
}

/// Flips a byte in each copy of a text, but only in the first one of a page.
fn flip(path: &Path, text: &str) {
    let file = File::options().write(true).open(path).unwrap();
    for (page, bytes) in fs::read(path).unwrap().chunks(4096).enumerate() {
        if let Some(at) = bytes.windows(text.len()).position(|found| found == text.as_bytes()) {
            file.write_all_at(&[!bytes[at]], (page * 4096 + at) as u64).unwrap();
        }
    }
}

fn millstream(args: &[&str]) -> Ended {
    run_to_end(Command::new(env!("CARGO_BIN_EXE_millstream")).args(args))
}

fn status(node: &Node) -> Ended {
    millstream(&["cluster", "status", "--check", "--admin", &node.admin().to_string()])
}

fn start_error(data_dir: &Path) -> String {
    let ended = run_to_end(&mut node::command(data_dir, "127.0.0.1:0", "127.0.0.1:0"));
    assert!(!ended.status.success());
    ended.stderr
}

fn salvage(data_dir: &Path, flags: &[&str]) -> Value {
    let ended = millstream(&[&["storage", "salvage", "--json", data_dir.to_str().unwrap()], flags].concat());
    assert!(ended.status.success(), "{}", ended.stderr);
    serde_json::from_str(ended.stdout.lines().last().unwrap()).unwrap()
}

#[test]
fn a_flipped_byte_is_reported_and_costs_one_batch() {
    // Without a scrub, the consumer finds the damage.
    let node = Node::start_with(Settings::default().with("log.scrub.interval.ms", "-1"));
    produce(&node, "orders", 0..5);
    produce(&node, "other", 0..2);
    let stopped = node.stop();
    let data_dir = stopped.data_dir();
    let segment = data_dir.join("log-0/0000000001.redb");
    flip(&segment, "<orders 2>");
    flip(&segment, "<orders 4>");

    let node = stopped.start();
    let mut stalled = Reader::start(&client(&node), "orders", 1);
    assert!(until(|| stalled.poll().is_some_and(|record| record.offset == 1)));
    assert!(until(|| status(&node).stdout.contains("damaged records of orders-0")));
    assert_eq!(status(&node).status.code(), Some(1));
    drop(stalled);
    let metrics = http_client::metrics(node.admin());
    for name in ["millstream_log_damaged_batches_total", "millstream_log_dir_damaged_partitions"] {
        assert!(metrics.lines().any(|line| line.starts_with(name) && line.ends_with(" 1")), "{name}");
    }
    produce(&node, "other", 2..3);
    let stopped = node.kill();
    let error = start_error(&data_dir);
    assert!(error.contains(&format!("`millstream storage salvage {}`", data_dir.display())), "{error}");

    let original = fs::read(&segment).unwrap();
    let lost = json!([2, 4].map(|offset| json!({
        "topic": "orders", "partition": 0, "first_offset": offset, "last_offset": offset,
        "kind": "records", "producer_id": null,
    })));
    assert_eq!(salvage(&data_dir, &["--dry-run"])["lost"], lost);
    let report = salvage(&data_dir, &[]);
    assert_eq!(report["lost"], lost);
    let kept = Path::new(report["originals"].as_str().unwrap()).join("0000000001.redb");
    assert!(fs::read(kept).unwrap() == original);

    let node = stopped.start();
    assert_eq!(offsets(&node, "other"), [0, 1, 2]);
    assert_eq!(offsets(&node, "orders"), [0, 1, 3]);
    produce(&node, "orders", 5..6);
    assert_eq!(offsets(&node, "orders"), [0, 1, 3, 5]);
    assert!(until(|| status(&node).status.success()));
}

#[test]
fn a_flipped_byte_in_the_metadata_is_corrected() {
    let node = Node::start();
    produce(&node, "orders", 0..1);
    let stopped = node.stop();
    let data_dir = stopped.data_dir();
    flip(&data_dir.join("meta.redb"), "orders");
    let error = start_error(&data_dir);
    assert!(error.contains("meta.redb is damaged") && error.contains("storage salvage"), "{error}");
    assert!(salvage(&data_dir, &[])["originals"].is_string());
    assert_eq!(offsets(&stopped.start(), "orders"), [0]);
}
