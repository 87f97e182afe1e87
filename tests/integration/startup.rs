//! Starting and stopping a node. If it can't start, it prints the reason on one clear line. After a restart, its data
//! is there.

pub(crate) mod admin_access;
mod console;
mod history;
mod local_cluster;
mod secured;
mod seeds;
mod settings;
mod teams;

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use millstream_wire::ErrorCode;
use millstream_wire::describe_cluster_request::DescribeClusterRequest;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition};

use crate::node::{Node, Settings, command, run_to_end};
use crate::wire_client::{WireClient, batch_of};

const ANY_PORT: &str = "127.0.0.1:0";
const FAILED: i32 = 1;
const USAGE: i32 = 2;

/// Checks that the command fails with `code`, and that its only line on stderr contains each of `words`.
fn assert_refused(command: &mut Command, code: i32, words: &[&str]) {
    let ended = run_to_end(command.env("MILLSTREAM_LOG", "off"));
    assert_eq!(ended.status.code(), Some(code), "{}", ended.stderr);
    assert_eq!(ended.stdout, "", "it never was ready");
    let lines: Vec<_> = ended.stderr.lines().collect();
    let [line] = lines[..] else { panic!("{} lines:\n{}", lines.len(), ended.stderr) };
    assert!(line.starts_with("error: "), "{line}");
    for word in words {
        assert!(line.contains(word), "{word:?} is not in: {line}");
    }
}

#[test]
fn sigterm_is_a_clean_end() {
    let stopped = Node::start().stop();
    assert_eq!(stopped.status.code(), Some(0), "{}", stopped.stderr());
}

#[test]
fn a_port_in_use_is_named() {
    let taken = TcpListener::bind(ANY_PORT).unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let home = tempfile::tempdir().unwrap();
    assert_refused(&mut command(home.path(), &address, ANY_PORT), FAILED, &[&address, "--listen"]);
    assert_refused(&mut command(home.path(), ANY_PORT, &address), FAILED, &[&address, "--admin"]);
}

#[test]
fn a_data_directory_has_one_process() {
    let mut node = Node::start();
    let dir = node.data_dir();
    let words = [&dir.display().to_string()[..], "process"];
    assert_refused(&mut command(&dir, ANY_PORT, ANY_PORT), FAILED, &words);
    assert!(node.is_running());
    let mut client = WireClient::new(node.connect());
    client.create_topic("undisturbed", &[]);
    assert_eq!(client.produce("undisturbed", batch_of(b"value")).error_code, ErrorCode::NONE);
}

#[test]
fn a_data_directory_must_be_a_directory() {
    let home = tempfile::tempdir().unwrap();
    let file = home.path().join("file");
    fs::write(&file, "not a directory").unwrap();
    for dir in [file.clone(), file.join("below")] {
        let path = dir.display().to_string();
        assert_refused(&mut command(&dir, ANY_PORT, ANY_PORT), FAILED, &[&path]);
    }
    assert_eq!(fs::read_to_string(file).unwrap(), "not a directory");
}

#[test]
fn unknown_and_invalid_settings_are_usage_errors() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let config = home.path().join("server.properties");
    let cases = [
        ("log.retention.mss=5\n", &["server.properties:1", "log.retention.mss", "log.retention.ms"][..]),
        ("node.id=2\n\nnum.partitions=none\n", &["server.properties:3", "num.partitions", "none"]),
    ];
    for (text, words) in cases {
        fs::write(&config, text).unwrap();
        let mut up = command(&data, ANY_PORT, ANY_PORT);
        assert_refused(up.arg("--config").arg(&config), USAGE, words);
    }
    let mut up = command(&data, ANY_PORT, ANY_PORT);
    let variable = "MILLSTREAM_CONFIG_NO_SUCH_KEY";
    assert_refused(up.env(variable, "1"), USAGE, &[variable, "no.such.key"]);
    assert!(!data.exists(), "nothing was made for a node that can't be");
}

/// Symptom: a configuration file of Kafka was refused because of `process.roles`.
#[test]
fn a_kafka_brokers_file_starts_a_node() {
    let logs = tempfile::tempdir().unwrap();
    let text = format!(
        "process.roles=broker,controller\nnode.id=1\ncontroller.quorum.voters=1@localhost:9093\n\
         listeners=PLAINTEXT://:9092,CONTROLLER://:9093\ncontroller.listener.names=CONTROLLER\n\
         num.io.threads=8\nlog.dirs={}\ntransaction.state.log.min.isr=1\n",
        logs.path().display()
    );
    let node = Node::start_with(Settings::default().with_file(&text));
    let mut client = WireClient::new(node.connect());
    client.create_topic("orders", &[]);
    assert_eq!(client.produce("orders", batch_of(b"value")).error_code, ErrorCode::NONE);
    let stderr = node.stderr();
    let warnings: Vec<&str> = stderr.lines().filter(|line| line.starts_with("warning: ")).collect();
    let [warning] = warnings[..] else { panic!("one warning lists the keys:\n{stderr}") };
    assert!(warning.contains("process.roles") && warning.contains("num.io.threads"), "{warning}");
}

/// Symptom: if `cluster.join` was empty, as from an unset variable of a template, the broker created a new cluster. And
/// if it joined a cluster whose brokers could not reach it, it waited forever.
#[test]
fn a_broker_that_cannot_join_its_cluster_does_not_start() {
    let home = tempfile::tempdir().unwrap();
    let data = home.path().join("data");
    let join = |member: &str| {
        let mut up = command(&data, ANY_PORT, ANY_PORT);
        up.arg(format!("--join={member}"));
        up
    };
    assert_refused(&mut join(""), USAGE, &["cluster.join", "names no broker"]);
    assert_refused(&mut join("host"), USAGE, &["cluster.join", "host:port"]);
    assert_refused(&mut join(":9192"), USAGE, &["cluster.join", "the host and the port"]);
    // This address is reserved for documentation (RFC 5737), so no machine has it.
    assert_refused(&mut join("192.0.2.1:9192"), FAILED, &["192.0.2.1:9192", "--listen HOST:PORT"]);
    assert!(!data.join("meta.redb").exists(), "a cluster has begun");
}

/// The table of a segment whose header row has the format version.
const SEGMENT: TableDefinition<'_, u8, &[u8]> = TableDefinition::new("segment");
const SEGMENT_HEADER: u8 = 0;
const FORMAT_VERSION_AT: usize = 1;

/// Sets the format version of a segment to the highest possible number.
fn raise_format(segment: &Path) {
    let db = Database::open(segment).unwrap();
    let rows = db.begin_read().unwrap().open_table(SEGMENT).unwrap();
    let mut header = rows.get(SEGMENT_HEADER).unwrap().unwrap().value().to_vec();
    header[FORMAT_VERSION_AT..FORMAT_VERSION_AT + 2].copy_from_slice(&u16::MAX.to_le_bytes());
    let write = db.begin_write().unwrap();
    write.open_table(SEGMENT).unwrap().insert(SEGMENT_HEADER, &header[..]).unwrap();
    write.commit().unwrap();
}

#[test]
fn a_segment_of_a_newer_format_is_refused() {
    let node = Node::start();
    WireClient::new(node.connect()).create_topic("stored", &[]);
    let stopped = node.stop();
    let dir = stopped.data_dir();
    let segments = fs::read_dir(dir.join("log-0")).unwrap().map(|entry| entry.unwrap().path());
    let mut segments: Vec<_> =
        segments.filter(|path| path.extension().is_some_and(|e| e == "redb")).collect();
    segments.sort();
    let newest = segments.last().expect("a log dir has a segment");
    raise_format(newest);
    let words = [&newest.display().to_string()[..], "65535"];
    assert_refused(&mut command(&dir, ANY_PORT, ANY_PORT), FAILED, &words);
}

fn cluster_id(client: &mut WireClient) -> String {
    client.call(&DescribeClusterRequest::default(), 0).cluster_id.into_owned()
}

#[test]
fn a_second_start_finds_the_cluster_and_its_records() {
    let node = Node::start_with(Settings::default().with("log.retention.ms", "-1"));
    let mut client = WireClient::new(node.connect());
    let id = cluster_id(&mut client);
    assert!(!id.is_empty());
    client.create_topic("kept", &[]);
    assert_eq!(client.produce("kept", batch_of(b"first")).base_offset, 0);
    let node = node.stop().start();
    let mut client = WireClient::new(node.connect());
    assert_eq!(cluster_id(&mut client), id);
    assert_eq!(client.produce("kept", batch_of(b"second")).base_offset, 1);
    // Acknowledged records survive a kill, too.
    let node = node.kill().start();
    let mut client = WireClient::new(node.connect());
    assert_eq!(cluster_id(&mut client), id);
    assert_eq!(client.produce("kept", batch_of(b"third")).base_offset, 2);
}

/// Symptom: without its metadata, a node took every log for that of a deleted topic, and deleted it.
#[test]
fn a_node_that_lost_its_metadata_deletes_nothing() {
    let node = Node::start_with(Settings::default().with("log.retention.ms", "-1"));
    let mut client = WireClient::new(node.connect());
    client.create_topic("kept", &[]);
    assert_eq!(client.produce("kept", batch_of(b"kept")).error_code, ErrorCode::NONE);
    drop(client);
    let stopped = node.stop();
    let data = stopped.data_dir();
    let (file, elsewhere) = (data.join("meta.redb"), data.join("meta.redb.lost"));
    fs::rename(&file, &elsewhere).unwrap();
    let words = ["log-", "cluster", "restore the data directory that belongs to it"];
    assert_refused(&mut command(&data, ANY_PORT, ANY_PORT), FAILED, &words);
    fs::rename(&elsewhere, &file).unwrap();
    let node = stopped.start();
    let mut client = WireClient::new(node.connect());
    assert_eq!(client.produce("kept", batch_of(b"next")).base_offset, 1);
}
