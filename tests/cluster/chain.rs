//! Runs plugins of all kinds in a chain, while one broker after another dies:
//!
//! ```text
//! file ─> source ─> ingest, lines ─> sink ─> copies ─> view ─> consumer
//! ```
//!
//! All lines of the file must arrive, whichever broker runs each plugin.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write as _;
use std::time::Duration;

use rdkafka::consumer::BaseConsumer;
use rdkafka::message::Message as _;
use serde_json::{Value, json};

use super::BROKERS;
use super::cluster::Cluster;
use super::network::on_a_network;
use super::node::{until, until_equal};
use super::pipelines::{apply_everywhere, reader};

const FILE: &str = "numbers";
const PARTITIONS: i32 = 3;
/// The ingest drops odd numbers, which are not `wanted`. The view removes the field `wanted`.
const PIPELINE: &str = "\
pipeline: chain
topics: {lines: {partitions: 3}, copies: {partitions: 3}}
plugins:
  read: {file: FILE_LINES, config: {file: numbers, follow: true}, grants: {files: {numbers: numbers}}}
  guard: {file: FILTER, config: {field: wanted, equals: true}}
  copy: {file: RUNNER, config: {mode: copy}}
  hide: {file: MASK, config: {remove: [wanted]}}
sources:
  read: {plugin: read, to: lines}
ingests:
  guard: {topic: lines, plugin: guard, budget_ms: 5000}
sinks:
  copy: {from: lines, plugin: copy, to: copies}
views:
  shown: {from: copies, plugin: hide}
";

/// Writes the input file and reads the view.
struct Chain {
    file: File,
    written: u64,
    reader: BaseConsumer,
    missing: BTreeSet<u64>,
}

impl Chain {
    fn write(&mut self) {
        for number in self.written..self.written + 2 {
            let is_wanted = number % 2 == 0;
            let line = format!("{}\n", json!({"number": number, "wanted": is_wanted}));
            self.file.write_all(line.as_bytes()).expect("the file can be written");
            if is_wanted {
                self.missing.insert(number);
            }
        }
        self.written += 2;
    }

    fn read(&mut self) {
        while let Some(polled) = self.reader.poll(Duration::from_millis(10)) {
            // An error means that a broker is away. The client recovers by itself.
            let Ok(record) = polled else { continue };
            let value: Value =
                serde_json::from_slice(record.payload().expect("every record has a value")).expect("JSON");
            let number = value["number"].as_u64().expect("a number");
            assert_eq!(
                (&value, number % 2),
                (&json!({"number": number}), 0),
                "it has passed a plugin unseen"
            );
            // A record that was being processed when a broker died may arrive twice.
            self.missing.remove(&number);
        }
    }

    /// Writes new lines until one of them has arrived, and all earlier ones, too.
    fn wait_for_progress(&mut self) {
        let before = self.written;
        let goes_on = until(|| {
            self.write();
            self.read();
            self.missing.first().is_none_or(|first| *first > before)
        });
        assert!(goes_on, "of {} numbers, these do not come through: {:?}", self.written, self.missing);
    }
}

#[test]
fn plugins_of_all_kinds_continue_when_a_broker_dies() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        let file = File::create(cluster.plugin_files().join(FILE)).expect("the directory is writable");
        let guests = [
            ("FILE_LINES", test_plugins::FILE_LINES),
            ("FILTER", test_plugins::FILTER),
            ("RUNNER", test_plugins::RUNNER),
            ("MASK", test_plugins::MASK),
        ];
        let text = guests.iter().fold(PIPELINE.to_owned(), |text, (name, path)| text.replace(name, path));
        let pipeline = cluster.plugin_files().join("pipeline.yaml");
        fs::write(&pipeline, text).expect("the directory is writable");
        apply_everywhere(&mut cluster.command(2, &["apply", pipeline.to_str().expect("a path of ours")]));

        let reader = reader(&cluster.bootstrap(), "shown", PARTITIONS);
        let mut chain = Chain { file, written: 0, reader, missing: BTreeSet::new() };
        chain.wait_for_progress();
        let mut has_source_died = false;
        for id in 1..=BROKERS {
            // Then each broker runs a part of the pipeline. The source runs on the leader of the partition with its
            // position.
            cluster.elect_preferred_leaders();
            chain.wait_for_progress();
            has_source_died |= cluster.image().leader("__plugin_positions", 0) == id;
            cluster.broker(id).kill();
            chain.wait_for_progress();
            cluster.broker(id).restart();
            cluster.wait_until_healthy();
        }
        assert!(has_source_died, "it has always run elsewhere");
        let missing = || {
            chain.read();
            chain.missing.len()
        };
        let all = until_equal(missing, 0);
        assert!(all, "these are lost: {:?}", chain.missing);
        // librdkafka 2.16 can deadlock while the brokers hand their partitions over, and then never closes.
        drop(chain);
        cluster.stop();
    });
}
