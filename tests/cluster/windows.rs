//! Windows stay exact while a fault delays producers. These have librdkafka's default settings.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, thread};

use rdkafka::admin::{AdminClient, AdminOptions, AlterConfig, ResourceSpecifier};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Message as _};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::Value;

use super::BROKERS;
use super::cluster::Cluster;
use super::network::on_a_network;
use super::node::{patience, until};
use super::pipelines::{answer, apply_everywhere};

const PARTITIONS: i32 = 3;
const WINDOW_MS: i64 = 5000;
const PIPELINE: &str = "\
pipeline: p
topics: {in: {partitions: 3}, out: {partitions: 1}}
stages:
  count: {from: in, to: out, plugin: builtin:aggregate, config: {by: [shop], window: 5s, values: {n: count}}}
";

fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().expect("after 1970").as_millis()).expect("it fits")
}

/// Writes to all partitions until the sender of `stopped` is dropped.
fn produce(bootstrap: &str, stopped: &Receiver<()>) {
    let producer: ThreadedProducer<DefaultProducerContext> =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().expect("valid settings");
    for number in 0..i32::MAX {
        if stopped.recv_timeout(Duration::from_millis(20)) != Err(RecvTimeoutError::Timeout) {
            break;
        }
        let value = format!(r#"{{"shop": {}}}"#, number % 7);
        let record = BaseRecord::<(), str>::to("in").payload(&value).partition(number % PARTITIONS);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Returns a field of the stage's status, if the broker answers.
fn shown(cluster: &Cluster<'_>, broker: i32, field: &str) -> Option<Value> {
    let output = cluster.command(broker, &["status", "--json"]).output().expect("the binary runs");
    let status: Value = serde_json::from_slice(&output.stdout).ok()?;
    Some(status["stages"].as_array()?.iter().find(|stage| stage["stage"] == "count")?[field].clone())
}

fn await_reason(cluster: &Cluster<'_>, broker: i32, words: &str) {
    let reason = || shown(cluster, broker, "held_back_by").unwrap_or_default().to_string();
    assert!(until(|| reason().contains(words)), "{}", reason());
}

/// Waits until the event time has passed this moment.
fn await_present(cluster: &Cluster<'_>, broker: i32) {
    let present = Some(now_ms());
    let has_passed = || shown(cluster, broker, "event_time_ms").and_then(|time| time.as_i64()) > present;
    assert!(until(has_passed), "{:?}", shown(cluster, broker, "held_back_by"));
}

/// Reads a topic to its end. `count` returns the window of a record, and the number that it adds to the window.
fn sums(
    cluster: &Cluster<'_>,
    topic: &str,
    partitions: i32,
    count: impl Fn(&BorrowedMessage<'_>) -> (i64, i64),
) -> BTreeMap<i64, i64> {
    let mut sums = BTreeMap::new();
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap()).set("group.id", "nobody");
    config.set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    let consumer: BaseConsumer = config.create().expect("valid settings");
    for partition in 0..partitions {
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("a valid offset");
        consumer.assign(&assignment).expect("a valid assignment");
        loop {
            match consumer.poll(patience()).expect("the partition can be read") {
                Ok(record) => {
                    let (window, number) = count(&record);
                    *sums.entry(window).or_default() += number;
                }
                Err(KafkaError::PartitionEOF(_)) => break,
                // The client recovers by itself.
                Err(_) => {}
            }
        }
    }
    sums
}

fn require_all_replicas(cluster: &Cluster<'_>) {
    let admin: AdminClient<DefaultClientContext> =
        ClientConfig::new().set("bootstrap.servers", cluster.bootstrap()).create().expect("valid settings");
    let change = AlterConfig::new(ResourceSpecifier::Topic("in")).set("min.insync.replicas", "3");
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    assert!(until(|| {
        let changed = runtime.block_on(admin.alter_configs([&change], &AdminOptions::new()));
        changed.is_ok_and(|results| results.iter().all(Result::is_ok))
    }));
}

/// Causes a fault while a producer writes, and compares the windows with the stored records.
fn count_through(cluster: &mut Cluster<'_>, fault: impl FnOnce(&mut Cluster<'_>)) {
    let file = cluster.plugin_files().join("pipeline.yaml");
    fs::write(&file, PIPELINE).expect("the directory is writable");
    apply_everywhere(&mut cluster.command(1, &["apply", file.to_str().expect("a path of ours")]));
    let bootstrap = cluster.bootstrap();
    let (producing, stopped) = mpsc::channel();
    let producer = thread::spawn(move || produce(&bootstrap, &stopped));
    await_present(cluster, 1);
    fault(cluster);
    cluster.wait_until_healthy();
    drop(producing);
    producer.join().expect("the producer has not failed");
    answer(&mut cluster.command(1, &["pipeline", "flush", "p"]));
    let stored = sums(cluster, "in", PARTITIONS, |record| {
        (record.timestamp().to_millis().expect("a timestamp") / WINDOW_MS * WINDOW_MS, 1)
    });
    let counted = sums(cluster, "out", 1, |record| {
        let value: Value = serde_json::from_slice(record.payload().expect("a value")).expect("JSON");
        (value["start"].as_i64().expect("a start"), value["n"].as_i64().expect("a count"))
    });
    assert!(!stored.is_empty());
    assert_eq!(counted, stored);
    cluster.stop();
}

/// Symptom: a quarter of the records were missing. Cause: their partition was idle while the producer waited.
#[test]
fn a_broker_that_hangs_makes_no_record_late() {
    on_a_network(|network| {
        let is_full = std::env::var_os("MILLSTREAM_FULL").is_some();
        count_through(&mut Cluster::start(network, BROKERS), |cluster| {
            let leader = cluster.image().leader("in", 0);
            let other = leader % BROKERS + 1;
            cluster.broker(leader).pause();
            if is_full {
                thread::sleep(Duration::from_secs(50));
            }
            await_reason(cluster, other, &format!("broker {leader} stopped answering"));
            cluster.broker(leader).resume();
            if is_full {
                await_present(cluster, other);
            }
        });
    });
}

#[test]
#[ignore = "it waits for long timeouts: run it with --include-ignored"]
fn a_killed_broker_and_too_few_replicas_make_no_record_late() {
    on_a_network(|network| {
        count_through(&mut Cluster::start(network, BROKERS), |cluster| {
            cluster.broker(3).kill();
            await_present(cluster, 1);
            require_all_replicas(cluster);
            await_reason(cluster, 1, "topic in stopped accepting records");
            cluster.broker(3).restart();
            await_present(cluster, 1);
        });
    });
}
