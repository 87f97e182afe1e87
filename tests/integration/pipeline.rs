//! Pipelines on a running node, controlled by the command line. This file has the helpers that its modules share.

#![expect(clippy::print_stdout, reason = "a failed run is repeated with the seed that it printed")]

mod access_log;
mod aggregates;
mod approval;
mod builtin;
mod canaries;
mod cases;
mod chains;
mod changes;
mod commands;
mod conformance;
mod connectors;
mod csv;
mod demo;
mod descriptions;
mod dev;
mod diffs;
mod earthquakes;
mod editing;
mod event_time;
mod everyday;
mod failures;
mod files;
mod graphs;
mod http;
mod inlines;
mod jobs;
mod jq;
mod keys;
mod limits;
mod markers;
mod mistakes;
mod narrowing;
mod operations;
mod pauses;
mod plans;
mod projects;
mod random;
mod redpanda;
mod run;
mod runners;
mod schemas;
mod signatures;
mod state;
mod tables;
mod tools;
mod upgrade;
mod versions;
mod warnings;
mod whole_cases;
mod workers;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use millstream_base::testing::skip;
use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::node::{
    Ended, Node, Settings, patience, run_to_end, until, until_at_least, until_equal, until_observed,
};
use crate::polling;

const FILTER: &str = test_plugins::FILTER;
const HOSTILE: &str = test_plugins::HOSTILE;

/// Returns the names in alphabetical order, because their order in the answer has no meaning.
fn names(list: &Value) -> Vec<&str> {
    let mut names: Vec<_> = list.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    names.sort_unstable();
    names
}

/// Returns the path of a large public data set. Without it, reports a skip, and the caller uses a sample.
fn public_data(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("MILLSTREAM_TEST_DATA").map(|dir| Path::new(&dir).join(name));
    let path = path.filter(|path| path.exists());
    if path.is_none() {
        skip(&format!("it reads only a sample, because MILLSTREAM_TEST_DATA names no directory with {name}"));
    }
    path
}

fn access_log_pipeline() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("examples/access-log/pipeline.yaml")
}

fn pipeline_file(text: &str) -> (TempDir, PathBuf) {
    let dir = TempDir::new().expect("a temporary directory");
    let file = dir.path().join("pipeline.yaml");
    fs::write(&file, text).expect("the directory is writable");
    (dir, file)
}

const FILTERING: &str = "\
pipeline: filtering
topics:
  all: {partitions: 1}
  some: {partitions: 1}
plugins:
  filter: FILTER
stages:
  keep:
    from: all
    plugin: filter
    config: {field: status, gte: 400}
    to: some
";

fn text(path: &Path) -> String {
    path.to_str().expect("the path is text").to_owned()
}

fn millstream(args: &[&str]) -> Ended {
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    run_to_end(command.args(args).env_remove("MILLSTREAM_ADMIN").env_remove("MILLSTREAM_LOG"))
}

/// Runs a command that uses the node's admin interface.
fn admin(node: &Node, args: &[&str]) -> Ended {
    millstream(&[args, &["--admin", &node.admin().to_string()]].concat())
}

fn apply(node: &Node, file: &Path) -> Ended {
    admin(node, &["apply", &text(file), "--json"])
}

fn succeed(ended: &Ended) -> Value {
    assert!(ended.status.success(), "{}{}", ended.stdout, ended.stderr);
    serde_json::from_str(&ended.stdout).expect("JSON")
}

fn status(node: &Node) -> Value {
    succeed(&admin(node, &["status", "--json"]))
}

fn stage_of<'a>(status: &'a Value, name: &str) -> &'a Value {
    let stages = status["stages"].as_array().into_iter().flatten();
    stages.into_iter().find(|stage| stage["stage"] == name).unwrap_or(&Value::Null)
}

fn producer(bootstrap: &str) -> ThreadedProducer<DefaultProducerContext> {
    ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "0")
        // With small batches, stages commit often.
        .set("batch.num.messages", "50")
        .set("linger.ms", "0")
        .set("reconnect.backoff.ms", "10")
        .set("reconnect.backoff.max.ms", "100")
        .create()
        .expect("valid settings")
}

fn produce(producer: &ThreadedProducer<DefaultProducerContext>, topic: &str, value: &str) {
    let record: BaseRecord<'_, (), str> = BaseRecord::to(topic).payload(value);
    producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
}

fn send(producer: &ThreadedProducer<DefaultProducerContext>, lines: &[String]) {
    lines.iter().for_each(|line| produce(producer, "access-log", line));
}

fn consumer(node: &Node) -> BaseConsumer {
    consumer_settings(node).create().expect("valid settings")
}

fn consumer_settings(node: &Node) -> ClientConfig {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", node.bootstrap())
        .set("group.id", "reader")
        .set("enable.auto.commit", "false");
    config
}

/// Returns the end offset of each partition.
fn ends(consumer: &BaseConsumer, topic: &str) -> Vec<(i32, i64)> {
    let metadata = consumer.fetch_metadata(Some(topic), patience()).expect("the node answers");
    let partitions = metadata.topics()[0].partitions().iter().map(|partition| partition.id());
    let end = |partition| Ok((partition, consumer.fetch_watermarks(topic, partition, patience())?.1));
    partitions.map(end).collect::<Result<_, KafkaError>>().expect("the node answers")
}

/// Calls a function with each record that these topics have at the moment. Their end offsets do not tell the number of
/// records, because each transaction takes one more offset.
fn each_record(node: &Node, topics: &[&str], mut visit: impl FnMut(&BorrowedMessage<'_>)) {
    let mut config = consumer_settings(node);
    // The client reports the end of a partition after the node has waited for more records.
    config.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "1");
    let consumer: BaseConsumer = config.create().expect("valid settings");
    let mut assignment = TopicPartitionList::new();
    // The number of topics whose partition with this index was not read to its end.
    let mut left: BTreeMap<i32, usize> = BTreeMap::new();
    for topic in topics {
        for (partition, _) in ends(&consumer, topic).into_iter().filter(|(_, end)| *end > 0) {
            assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("a valid offset");
            *left.entry(partition).or_default() += 1;
        }
    }
    consumer.assign(&assignment).expect("a valid assignment");
    while left.values().any(|topics| *topics > 0) {
        match polling::next(&consumer) {
            Ok(record) => visit(&record),
            Err(KafkaError::PartitionEOF(partition)) => {
                let topics = left.entry(partition).or_default();
                // A partition that grows meanwhile ends several times.
                *topics = topics.saturating_sub(1);
            }
            Err(error) => panic!("the records can't be read: {error}"),
        }
    }
}

/// Returns the number of records that are stored at the moment.
fn stored(node: &Node, topic: &str) -> usize {
    let mut stored = 0;
    each_record(node, &[topic], |_| stored += 1);
    stored
}

/// Returns the values of all records that are stored at the moment.
fn read(node: &Node, topic: &str) -> Vec<String> {
    let mut values = Vec::new();
    each_record(node, &[topic], |record| {
        let value = record.payload().expect("every record has a value");
        values.push(String::from_utf8(value.to_vec()).expect("it is text"));
    });
    values
}
