//! A stage counts the records of each key. Meanwhile, brokers are killed, hang or restart, the plugin is replaced, and some
//! records crash it. Each key's counts must be 1, 2, 3 and so on, in the output and in the state.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};
use serde_json::Value;

use super::super::cluster::Cluster;
use super::super::committed::{Reader, Record};
use super::super::network::on_a_network;
use super::super::node::{patience, until_at_least, until_observed};
use super::super::pipelines::{answer, apply_everywhere};
use super::super::{BROKERS, dice, rounds};
use super::{INPUT, PARTITIONS, Progress, SetOnDrop, check, client, copy_during};

const PIPELINE: &str = "\
pipeline: p
topics: {in: {partitions: 6}, out: {partitions: 6}, dead: {partitions: 1}}
plugins: {tally: TALLY}
stages:
  count: {from: in, plugin: tally, to: out, on_error: {dead_letter: dead}, standby: STANDBY}
";
/// The value at which the plugin crashes.
const TRAP: &str = "trap";
/// Time between two records that crash the plugin.
const TRAP_INTERVAL: Duration = Duration::from_millis(500);
/// A broker that hangs for this long is fenced, and loses its partitions. The test can't wait for new outputs instead: its own
/// clients wait for the broker's answers for a minute.
const HANG: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The broker is back at once.
    Kill,
    /// The broker stays away until the others have taken over its partitions.
    KillForLong,
    Hang,
    ReplacePlugin,
    RollingRestart,
}

/// One round for each, unless `MILLSTREAM_CLUSTER_ROUNDS` sets their number.
const FAULTS: [Fault; 5] =
    [Fault::Hang, Fault::ReplacePlugin, Fault::Kill, Fault::KillForLong, Fault::RollingRestart];

/// Returns the number of the record that has this count, see [`key_of`](super::key_of).
pub(super) fn counted(record: &Record) -> u64 {
    let (key, count): (u32, u64) =
        (record.key.parse().expect("a number"), record.value.parse().expect("a count"));
    ((2 * count - 1) << key) - 1
}

/// Returns the count of each key, when each partition has got `sent` records.
fn counts(sent: u64) -> BTreeMap<(i64, String), String> {
    let count = |key: u32| (sent >> key) - (sent >> (key + 1));
    let of_partition = |partition: i32| {
        let keys = (0..u64::BITS - 1).filter(move |key| count(*key) > 0);
        keys.map(move |key| ((i64::from(partition), key.to_string()), count(key).to_string()))
    };
    (0..PARTITIONS).flat_map(of_partition).collect()
}

/// Returns what the stage remembers: the counts by partition and key.
fn state(cluster: &Cluster<'_>) -> BTreeMap<(i64, String), String> {
    let (_, exported) = cluster.run(1, &["state", "export", "p/count/counts"]);
    let entries = exported.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), ToOwned::to_owned);
    let entry =
        |entry: Value| Some(((entry["partition"].as_i64()?, text(&entry["key"])), text(&entry["value"])));
    entries.filter_map(entry).collect()
}

/// Sends records that crash the plugin, until the flag is set. Returns their number.
fn set_traps(config: &ClientConfig, is_over: &AtomicBool) -> usize {
    let mut config = config.clone();
    config.set("enable.idempotence", "true").set("message.timeout.ms", "0");
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    let mut sent = 0;
    for partition in (0..PARTITIONS).cycle() {
        if is_over.load(Ordering::Relaxed) {
            break;
        }
        let record: BaseRecord<'_, (), str> = BaseRecord::to(INPUT).partition(partition).payload(TRAP);
        producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        sent += 1;
        thread::sleep(TRAP_INTERVAL);
    }
    producer.flush(patience()).expect("everything is acknowledged");
    sent
}

fn run_fault(cluster: &mut Cluster<'_>, progress: &Progress, fault: Fault, victim: i32) {
    match fault {
        Fault::Kill | Fault::KillForLong => {
            cluster.broker(victim).kill();
            if matches!(fault, Fault::KillForLong) {
                progress.wait_for_copies();
            }
            cluster.broker(victim).restart();
        }
        Fault::Hang => {
            cluster.broker(victim).pause();
            thread::sleep(HANG);
            cluster.broker(victim).resume();
        }
        Fault::RollingRestart => {
            for broker in 1..=BROKERS {
                cluster.broker(broker).stop();
                cluster.broker(broker).restart();
                cluster.wait_until_healthy();
            }
        }
        Fault::ReplacePlugin => {
            let deployed = ["plugin", "deploy", "p/tally", test_plugins::TALLY];
            answer(&mut cluster.command(victim, &deployed));
        }
    }
    progress.wait_for_copies();
    cluster.wait_until_healthy();
}

/// Applies the pipeline, with this number of standbys.
pub(super) fn apply(cluster: &Cluster<'_>, standby: u64) {
    let file = cluster.home().join("counts.yaml");
    let text = PIPELINE.replace("STANDBY", &standby.to_string()).replace("TALLY", test_plugins::TALLY);
    fs::write(&file, text).expect("the directory is writable");
    let file = file.to_str().expect("a path of ours");
    apply_everywhere(&mut cluster.command(1, &["apply", file]));
    cluster.wait_until_healthy();
}

#[test]
fn a_stage_counts_exactly_whatever_dies() {
    on_a_network(|network| {
        let mut cluster = Cluster::start(network, BROKERS);
        apply(&cluster, 0);
        let (config, is_over, mut dice) = (&client(&cluster.bootstrap()), &AtomicBool::new(false), dice());
        let (copies, traps) = thread::scope(|scope| {
            let end = SetOnDrop(is_over);
            let traps = scope.spawn(move || set_traps(config, is_over));
            let copies = copy_during(&mut cluster, counted, |cluster, progress| {
                for (round, fault) in (0..rounds(FAULTS.len() as u64)).zip(FAULTS.into_iter().cycle()) {
                    let victim =
                        1 + i32::try_from(dice.below(BROKERS.unsigned_abs().into())).expect("there are few");
                    // Each fault meets a stage with standbys and one without, in turn.
                    apply(cluster, round % 2);
                    progress.wait_for_copies();
                    println!("round {round}: {fault:?}, broker {victim}");
                    run_fault(cluster, progress, fault, victim);
                }
            });
            drop(end);
            (copies, traps.join().expect("everything is acknowledged"))
        });
        let expected = counts(copies.sent);
        until_observed(|| state(&cluster), |found| *found == expected);
        assert_eq!(state(&cluster), expected);
        let dead = || Reader::start(config, "dead", 1).read_to_the_end().len();
        until_at_least(dead, traps);
        assert_eq!(dead(), traps, "each record that crashes the plugin is a dead letter, once");
        check(&mut cluster, &copies);
    });
}

#[test]
fn counts_tell_the_numbers() {
    let mut found: BTreeMap<(i64, String), u64> = BTreeMap::new();
    for number in 0..100 {
        let key = super::key_of(number);
        let count = found.entry((0, key.clone())).and_modify(|count| *count += 1).or_insert(1);
        let record = Record { key, partition: 0, offset: 0, value: count.to_string() };
        assert_eq!(counted(&record), number);
    }
    let mut expected = counts(100);
    expected.retain(|(partition, _), _| *partition == 0);
    assert!(found.into_iter().map(|(key, count)| (key, count.to_string())).eq(expected));
}
