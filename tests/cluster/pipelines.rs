//! A pipeline on several brokers. All of them run a part of it, with the version of its plugins that was deployed last.
//! This also holds for a broker that was down during the deployment.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::Message as _;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::BROKERS;
use super::cluster::Cluster;
use super::http_client;
use super::image;
use super::network::on_a_network;
use super::node::{patience, until, until_equal};

const PARTITIONS: i32 = 6;
/// The ingest drops every second record, and the stage none.
const PIPELINE: &str = "\
pipeline: p
topics: {in: {partitions: 6}, out: {partitions: 6}}
plugins:
  guard: {file: FILTER, config: {field: wanted, equals: false, action: drop}}
  f: {file: FILTER, config: {field: wanted, exists: true}}
ingests:
  i: {topic: in, plugin: guard, budget_ms: 5000}
stages:
  s: {from: in, plugin: f, to: out}
";
/// Time between two records of each partition.
const BEAT: Duration = Duration::from_millis(20);

/// Runs a command and returns its JSON output.
pub(crate) fn answer(command: &mut Command) -> Value {
    let ended = command.arg("--json").output().expect("the binary runs");
    read_answer(&ended)
}

/// Runs `apply` until all brokers run the pipeline. On a busy machine, an election or a slow broker can interrupt it.
pub(crate) fn apply_everywhere(command: &mut Command) {
    command.arg("--json");
    let mut apply = || command.output().expect("the binary runs");
    let is_whole =
        |ended: &std::process::Output| ended.status.success() && read_answer(ended)["warnings"] == json!([]);
    let mut ended = apply();
    for _ in 0..2 {
        if !is_whole(&ended) {
            println!("applying again: {}", String::from_utf8_lossy(&ended.stderr));
            ended = apply();
        }
    }
    assert_eq!(read_answer(&ended)["warnings"], json!([]));
}

fn read_answer(ended: &std::process::Output) -> Value {
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    serde_json::from_slice(&ended.stdout).expect("JSON")
}

/// Returns the status of the stage on each broker.
fn parts(cluster: &Cluster<'_>) -> Vec<Value> {
    let receiver = cluster.brokers.iter().find(|broker| broker.is_running()).expect("one is there");
    let status = answer(&mut cluster.command(receiver.id, &["status"]));
    let stages = status["stages"].as_array().into_iter().flatten();
    let stage = stages.into_iter().find(|stage| stage["stage"] == "s").expect("the stage is known");
    stage["brokers"].as_array().expect("brokers").clone()
}

/// Returns the brokers that are not the controller. If the controller dies, an answer may be lost. And sending requests
/// to another broker shows that they need not go to the controller.
pub(crate) fn non_controllers(cluster: &Cluster<'_>) -> [i32; 2] {
    let controller = cluster.image().controller;
    let others: Vec<i32> = (1..=BROKERS).filter(|id| *id != controller).collect();
    others.try_into().expect("there are three")
}

/// Makes a change while a broker is paused. After the answer, the change must be active on each broker that is alive,
/// so the answer must wait until the paused one is fenced.
fn change_without(cluster: &mut Cluster<'_>, silent: i32, receiver: i32, change: &[&str]) -> Value {
    cluster.broker(silent).pause();
    let changed = answer(&mut cluster.command(receiver, change));
    let image = image::fetch(cluster.broker(receiver).addresses.kafka).expect("it has just answered");
    assert!(!image.brokers.contains(&silent), "it may not know of {change:?}, and is there");
    cluster.broker(silent).resume();
    changed
}

pub(crate) fn wait_for_version(cluster: &Cluster<'_>, version: u32, brokers: &BTreeSet<i32>) {
    let mut found = Vec::new();
    let runs = until(|| {
        found = parts(cluster);
        let run =
            found.iter().filter(|part| part["versions"] == json!([version]) && part["state"] == "running");
        let run = run.filter_map(|part| i32::try_from(part["broker"].as_i64()?).ok());
        run.collect::<BTreeSet<_>>() == *brokers
    });
    assert!(runs, "not version {version} on brokers {brokers:?}: {found:#?}");
}

/// Sends records until `stop` is set, and waits until all are acknowledged. Returns the highest number plus one.
fn load(bootstrap: &str, stop: &AtomicBool) -> u64 {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("message.timeout.ms", "0");
    config.set("reconnect.backoff.max.ms", "1000");
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        for partition in 0..PARTITIONS {
            for is_wanted in [true, false] {
                let value = json!({"number": number, "wanted": is_wanted}).to_string();
                let record: BaseRecord<'_, (), str> =
                    BaseRecord::to("in").partition(partition).payload(&value);
                producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
            }
            number += 1;
        }
        thread::sleep(BEAT);
    }
    producer.flush(patience()).expect("everything is acknowledged");
    number
}

/// Returns a consumer that reads all partitions of a topic or a view from their beginning.
pub(crate) fn reader(bootstrap: &str, topic: &str, partitions: i32) -> BaseConsumer {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "nobody").set("enable.auto.commit", "false");
    let consumer: BaseConsumer = config.create().expect("valid settings");
    let mut assignment = TopicPartitionList::new();
    for partition in 0..partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning).expect("a valid offset");
    }
    consumer.assign(&assignment).expect("a valid assignment");
    consumer
}

/// Reads the output until all numbers below `count` have arrived, each once.
fn read_all(bootstrap: &str, count: u64) {
    let consumer = reader(bootstrap, "out", PARTITIONS);
    let mut missing: BTreeSet<u64> = (0..count).collect();
    let read = || {
        while let Some(polled) = consumer.poll(Duration::from_millis(100)) {
            // An error means that a broker is away. The client recovers by itself.
            let Ok(record) = polled else { continue };
            let value = record.payload().expect("every record has a value");
            let value: Value = serde_json::from_slice(value).expect("JSON");
            assert_eq!(value["wanted"], json!(true), "it has passed the ingest unseen: {value}");
            let is_new = missing.remove(&value["number"].as_u64().expect("a number"));
            assert!(is_new, "it arrives twice: {value}");
        }
        missing.len()
    };
    let complete = until_equal(read, 0);
    assert!(complete, "{} of {count} records are lost: {missing:?}", missing.len());
}

#[test]
fn all_brokers_run_the_deployed_version_even_if_one_dies_meanwhile() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let home = TempDir::new().expect("a temporary directory");
        let file = home.path().join("pipeline.yaml");
        fs::write(&file, PIPELINE.replace("FILTER", test_plugins::FILTER)).expect("it can be written");
        let file = file.to_str().expect("the path is text");
        let all: BTreeSet<i32> = (1..=BROKERS).collect();
        let [receiver, _] = non_controllers(&cluster);
        apply_everywhere(&mut cluster.command(receiver, &["apply", file]));

        let (bootstrap, stop) = (cluster.bootstrap(), AtomicBool::new(false));
        let sent = thread::scope(|scope| {
            let load = scope.spawn(|| load(&bootstrap, &stop));
            let _stop = StopAtTheEnd(&stop);
            wait_for_version(&cluster, 1, &all);
            let at_work = || parts(&cluster).iter().all(|part| part["records_in"].as_u64() > Some(0));
            assert!(until(at_work), "a broker has no part in the stage: {:#?}", parts(&cluster));

            let [victim, receiver] = non_controllers(&cluster);
            let deploy = ["plugin", "deploy", "p/f", test_plugins::HOSTILE, "--config", "{}", "--json"];
            let mut deploy = cluster.command(receiver, &deploy);
            let deploying = deploy.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
            cluster.broker(victim).kill();
            let deployed =
                deploying.expect("the binary runs").wait_with_output().expect("it can be waited for");
            assert_eq!(read_answer(&deployed)["version"], json!(2));
            let others = all.iter().copied().filter(|id| *id != victim).collect();
            wait_for_version(&cluster, 2, &others);
            cluster.broker(victim).restart();
            wait_for_version(&cluster, 2, &all);

            // A broker that was down gets the plugin from other brokers, even if the one that it was uploaded to is
            // gone.
            cluster.wait_until_healthy();
            let [away, receiver] = non_controllers(&cluster);
            cluster.broker(away).stop();
            let deploy = ["plugin", "deploy", "p/f", test_plugins::IDENTITY];
            assert_eq!(answer(&mut cluster.command(receiver, &deploy))["version"], json!(3));
            cluster.broker(receiver).kill();
            cluster.broker(away).restart();
            let others = all.iter().copied().filter(|id| *id != receiver).collect();
            wait_for_version(&cluster, 3, &others);
            cluster.broker(receiver).restart();
            wait_for_version(&cluster, 3, &all);
            stop.store(true, Ordering::Relaxed);
            load.join().expect("everything is acknowledged")
        });
        read_all(&bootstrap, sent);

        // A broker that hangs is fenced, and catches up when it continues.
        cluster.wait_until_healthy();
        let [receiver, silent] = non_controllers(&cluster);
        let applied = change_without(&mut cluster, silent, receiver, &["apply", file]);
        assert_eq!((&applied["swapped"], &applied["warnings"]), (&json!(["s"]), &json!([])), "{applied:#}");
        wait_for_version(&cluster, 1, &all);
        // The same holds for a broker that is still starting.
        cluster.wait_until_healthy();
        let [silent, receiver] = non_controllers(&cluster);
        cluster.broker(silent).stop();
        cluster.broker(silent).launch();
        assert!(until(|| cluster.image().brokers.contains(&silent)), "it does not register");
        let changed =
            change_without(&mut cluster, silent, receiver, &["plugin", "rollback", "p/f", "--to", "2"]);
        cluster.broker(silent).wait_until_ready();
        wait_for_version(&cluster, 2, &all);
        assert_eq!(changed["version"], json!(2));
        cluster.stop();
    });
}

/// Sets the flag when it is dropped, so that the producer also stops if the test fails.
struct StopAtTheEnd<'a>(&'a AtomicBool);

impl Drop for StopAtTheEnd<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn replays_on_all_brokers_at_once_send_each_letter_once() {
    on_a_network(|network| {
        let cluster = Cluster::start(network, BROKERS);
        let file = cluster.home().join("p.yaml");
        let text = "pipeline: p\ntopics: {in: , out: , dead: , again: {partitions: 1}}\nstages: {s: {from: in, to: out, \
                    plugin: builtin:filter, config: {field: n, gte: 1}, on_error: {dead_letter: dead}}}";
        fs::write(&file, text).unwrap();
        apply_everywhere(cluster.command(1, &["apply"]).arg(&file));
        let producer: ThreadedProducer<DefaultProducerContext> = ClientConfig::new()
            .set("bootstrap.servers", cluster.bootstrap())
            .set("enable.idempotence", "true")
            .create()
            .unwrap();
        for _ in 0..500 {
            producer.send(BaseRecord::<(), str>::to("in").payload("broken")).unwrap();
        }
        producer.flush(patience()).unwrap();
        let replay = |admin, is_dry: bool| {
            let request = http_client::agent(None)
                .post(format!("http://{admin}/v1/dead-letters/dead/replay"))
                .content_type("application/json");
            let request = request.config().http_status_as_error(true).build();
            let mut response = request.send(json!({"to": "again", "dry_run": is_dry}).to_string()).ok()?;
            let outcome: Value = response.body_mut().read_to_string().ok()?.parse().ok()?;
            Some(outcome["to"]["again"].as_u64().unwrap_or(0))
        };
        let admins: Vec<_> = cluster.brokers.iter().map(|broker| broker.addresses.admin).collect();
        assert!(until(|| replay(admins[0], true) == Some(500)));
        thread::scope(|scope| {
            for admin in &admins {
                scope.spawn(|| assert!(until(|| replay(*admin, false) == Some(0))));
            }
        });
        assert_eq!(producer.client().fetch_watermarks("again", 0, patience()).unwrap(), (0, 500));
    });
}
