//! Commands that follow plugin logs and taps show those of all brokers, although they connect to one. This must hold
//! while a broker dies and comes back.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use serde_json::Value;
use tempfile::TempDir;

use super::BROKERS;
use super::cluster::Cluster;
use super::network::on_a_network;
use super::node::{Process, until};
use super::pipelines::{apply_everywhere, non_controllers, wait_for_version};

const PARTITIONS: i32 = 6;
const POLLS_PER_RECORD: u32 = 20;
const PIPELINE: &str = "\
pipeline: p
topics: {in: {partitions: 6}, out: {partitions: 6}}
plugins: {hostile: HOSTILE}
stages:
  s: {from: in, plugin: hostile, to: out}
";

/// A running command, and the lines that it has printed.
struct FollowCommand {
    _process: Process,
    lines: Arc<Mutex<Vec<Value>>>,
    stderr: PathBuf,
}

impl FollowCommand {
    fn start(mut command: Command, stderr: PathBuf) -> Self {
        command.arg("--json").stdout(Stdio::piped()).stderr(File::create(&stderr).expect("it can be made"));
        let mut process = Process::spawn(&mut command);
        let stdout = BufReader::new(process.0.stdout.take().expect("it is piped"));
        let lines = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&lines);
        // The thread ends with the command.
        thread::spawn(move || {
            for line in stdout.lines().map_while(Result::ok) {
                let line = serde_json::from_str(&line).expect("JSON");
                received.lock().expect("nobody panics with it").push(line);
            }
        });
        Self { _process: process, lines, stderr }
    }

    /// Returns the brokers and the partitions of all lines whose text begins with `beginning`.
    fn origins(&self, beginning: &str) -> (BTreeSet<i64>, BTreeSet<String>) {
        let lines = self.lines.lock().expect("nobody panics with it");
        let text = |line: &Value| {
            let text = line["text"].as_str().or(line["value"].as_str()).unwrap_or_default();
            Some((line["broker"].as_i64()?, text.strip_prefix(beginning)?.to_owned()))
        };
        lines.iter().filter_map(text).unzip()
    }

    fn remarks(&self) -> String {
        fs::read_to_string(&self.stderr).expect("it was made")
    }
}

#[test]
fn one_broker_shows_plugin_logs_and_taps_of_all_brokers() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let home = TempDir::new().expect("a temporary directory");
        let file = home.path().join("pipeline.yaml");
        fs::write(&file, PIPELINE.replace("HOSTILE", test_plugins::HOSTILE)).expect("it can be written");
        let file = file.to_str().expect("the path is text");
        apply_everywhere(&mut cluster.command(1, &["apply", file]));
        wait_for_version(&cluster, 1, &(1..=BROKERS).collect());

        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", cluster.bootstrap()).set("reconnect.backoff.max.ms", "1000");
        let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
        let send = |word: &str| {
            for partition in 0..PARTITIONS {
                let value = format!("say {word} {partition}");
                let record: BaseRecord<'_, (), str> =
                    BaseRecord::to("in").partition(partition).payload(&value);
                producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
            }
        };
        let start = |name: &str, arguments: &[&str]| {
            FollowCommand::start(cluster.command(1, arguments), home.path().join(name))
        };
        let followers = [
            start("logs", &["plugin", "logs", "p/s", "--follow", "--lines", "0"]),
            start("tap", &["tap", "p/s", "--side", "in"]),
        ];
        let received_by_all = |word: &str, is_enough: &dyn Fn(BTreeSet<i64>, BTreeSet<String>) -> bool| {
            let mut polls = 0;
            let received = until(|| {
                // Records are sent only now and then, because a plugin may log at most a hundred lines per second.
                if polls % POLLS_PER_RECORD == 0 {
                    send(word);
                }
                polls += 1;
                followers.iter().all(|follower| {
                    let (brokers, partitions) = follower.origins(&format!("say {word} "));
                    is_enough(brokers, partitions)
                })
            });
            let all: Vec<_> = followers.iter().map(|follower| follower.origins("say ")).collect();
            assert!(received, "{word}: {all:?}");
        };
        received_by_all("first", &|brokers, _| brokers.len() == BROKERS as usize);

        let victim = non_controllers(&cluster).into_iter().find(|id| *id != 1).expect("there are two");
        cluster.broker(victim).kill();
        received_by_all("then", &|_, partitions| partitions.len() == PARTITIONS as usize);
        for follower in &followers {
            let expected = format!("broker {victim} does not answer");
            until(|| follower.remarks().contains(&expected));
            let remarks = follower.remarks();
            assert_eq!(remarks.matches(&expected).count(), 1, "{remarks}");
        }
        cluster.broker(victim).restart();
        received_by_all("again", &|brokers, _| brokers.contains(&i64::from(victim)));
        drop(followers);
        cluster.stop();
    });
}
