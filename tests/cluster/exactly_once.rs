//! A topic is copied to another one while brokers are killed. Consumers of committed records must get each copy once.
//!
//! ```text
//! load ─> in ─> clients in a group, or a stage ─> out ─> consumer of committed records
//! ```
//!
//! The records of each partition are numbered, and each is copied to the partition with the same index. So a partition
//! of `out` must have all numbers in their order, whoever has copied them. A stage that counts the records of each key
//! writes the count instead, which tells the number.

mod clients;
mod counts;
mod stage;
mod standbys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};

use super::cluster::Cluster;
use super::committed::{Reader, Record, wait_until_stable};
use super::node::{patience, until_at_least};

const INPUT: &str = "in";
const OUTPUT: &str = "out";
const PARTITIONS: i32 = 6;
/// Interval in which one record is sent to each partition, or as many as `MILLSTREAM_CLUSTER_LOAD` says.
const BEAT: Duration = Duration::from_millis(20);
/// Most numbers that are printed for each violation. The others are only counted.
const SHOWN_MAX: usize = 10;

/// State shared by the test and its clients.
#[derive(Default)]
struct Progress {
    /// Number of records that were sent to each partition.
    sent: AtomicU64,
    /// The lowest number of which some partition has no copy yet.
    copied: AtomicU64,
    is_loaded: AtomicBool,
    is_read: AtomicBool,
}

/// Sets the flag when it is dropped, even if the test has failed.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Progress {
    /// Waits until each partition has a copy of a record that is sent from now on.
    fn wait_for_copies(&self) {
        let sent = self.sent.load(Ordering::Relaxed);
        let goes_on = until_at_least(|| self.copied.load(Ordering::Relaxed), sent + 1);
        let copied = self.copied.load(Ordering::Relaxed);
        assert!(goes_on, "a partition has no copy of record {copied}, long after record {sent} was sent");
    }
}

/// Returns the number of the record that this is a copy of.
type NumberOf = fn(&Record) -> u64;

/// The records that a consumer received while brokers were killed.
struct Copies {
    /// The partition and the number of each copy.
    read: Vec<(i32, u64)>,
    /// Number of records that were sent to each partition.
    sent: u64,
    number_of: NumberOf,
}

/// Sends records and reads their copies while `faults` runs, and until all have been copied.
fn copy_during(
    cluster: &mut Cluster<'_>,
    number_of: NumberOf,
    faults: impl FnOnce(&mut Cluster<'_>, &Progress),
) -> Copies {
    let (config, progress) = (&client(&cluster.bootstrap()), &Progress::default());
    thread::scope(|scope| {
        let reading = scope.spawn(move || read(config, number_of, progress));
        let loading = scope.spawn(move || load(config, progress));
        let end_of_reading = SetOnDrop(&progress.is_read);
        let end_of_load = SetOnDrop(&progress.is_loaded);
        // A fault before the first copies would prove nothing.
        progress.wait_for_copies();
        faults(cluster, progress);
        drop(end_of_load);
        loading.join().expect("everything is acknowledged");
        let sent = progress.sent.load(Ordering::Relaxed);
        // If some copies never arrive, `check` names them.
        until_at_least(|| progress.copied.load(Ordering::Relaxed), sent);
        drop(end_of_reading);
        Copies { read: reading.join().expect("the copies are numbers"), sent, number_of }
    })
}

/// Sends the same number to each partition, then the next one. At the end, waits until all are acknowledged.
fn load(config: &ClientConfig, progress: &Progress) {
    let mut config = config.clone();
    config.set("enable.idempotence", "true").set("message.timeout.ms", "0");
    let producer: ThreadedProducer<DefaultProducerContext> = config.create().expect("valid settings");
    let each_beat =
        std::env::var("MILLSTREAM_CLUSTER_LOAD").map_or(1, |load| load.parse().expect("a number"));
    while !progress.is_loaded.load(Ordering::Relaxed) {
        let number = progress.sent.load(Ordering::Relaxed);
        let (key, number) = (key_of(number), number.to_string());
        for partition in 0..PARTITIONS {
            let record = BaseRecord::to(INPUT).partition(partition).key(&key).payload(&number);
            producer.send(record).map_err(|(error, _)| error).expect("the queue has room");
        }
        if progress.sent.fetch_add(1, Ordering::Relaxed).is_multiple_of(each_beat) {
            thread::sleep(BEAT);
        }
    }
    producer.flush(patience()).expect("everything is acknowledged");
}

/// Returns the key of the record with this number. Each key is half as frequent as the one before it, so that some
/// values of a state change all the time, and others hardly ever.
fn key_of(number: u64) -> String {
    (number + 1).trailing_zeros().to_string()
}

fn read(config: &ClientConfig, number_of: NumberOf, progress: &Progress) -> Vec<(i32, u64)> {
    let mut reader = Reader::start(config, OUTPUT, PARTITIONS);
    let mut ends: BTreeMap<i32, u64> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
    let mut copies = Vec::new();
    while !progress.is_read.load(Ordering::Relaxed) {
        let Some(record) = reader.poll() else { continue };
        let (partition, number) = (record.partition, number_of(&record));
        copies.push((partition, number));
        ends.insert(partition, number + 1);
        progress.copied.store(ends.values().copied().min().unwrap_or(0), Ordering::Relaxed);
    }
    copies
}

/// Returns the number that a record has as its value.
fn number_in(record: &Record) -> u64 {
    record.value.parse().expect("a number")
}

/// Reads all copies again, and checks what both consumers have got. Nobody may write copies any more. Then stops the
/// brokers.
fn check(cluster: &mut Cluster<'_>, Copies { read, sent, number_of }: &Copies) {
    let config = client(&cluster.bootstrap());
    let is_stable = wait_until_stable(&config, OUTPUT, PARTITIONS);
    let all = Reader::start(&config, OUTPUT, PARTITIONS).read_to_the_end();
    let all: Vec<_> = all.iter().map(|record| (record.partition, number_of(record))).collect();
    println!("{sent} records sent to each of {PARTITIONS} partitions, {} copies", all.len());
    let during = violations(read, *sent);
    let after = violations(&all, *sent);
    assert!(
        is_stable && during.is_empty() && after.is_empty(),
        "read while brokers were killed:\n{}\nread at the end:\n{}\nno transaction is open: {is_stable}",
        during.join("\n"),
        after.join("\n")
    );
    cluster.stop();
}

/// Returns a line for each violation. Each partition must have the numbers below `sent`, once and in their order.
fn violations(copies: &[(i32, u64)], sent: u64) -> Vec<String> {
    let mut violations = Vec::new();
    for partition in 0..PARTITIONS {
        let here = copies.iter().filter(|copy| copy.0 == partition);
        let numbers: Vec<u64> = here.map(|copy| copy.1).collect();
        let mut found = BTreeSet::new();
        let duplicated: Vec<u64> = numbers.iter().copied().filter(|number| !found.insert(*number)).collect();
        let lost: Vec<u64> = (0..sent).filter(|number| !found.contains(number)).collect();
        let late: Vec<u64> =
            numbers.windows(2).filter(|pair| pair[0] > pair[1]).map(|pair| pair[1]).collect();
        for (problem, numbers) in [("lost", lost), ("duplicated", duplicated), ("out of order", late)] {
            if !numbers.is_empty() {
                let shown = &numbers[..numbers.len().min(SHOWN_MAX)];
                violations.push(format!("partition {partition}: {} {problem}: {shown:?}", numbers.len()));
            }
        }
    }
    violations
}

/// Returns the settings of all clients.
fn client(bootstrap: &str) -> ClientConfig {
    let mut config = ClientConfig::new();
    // Faults follow each other so fast that longer waits would only make the test slower.
    config.set("bootstrap.servers", bootstrap).set("reconnect.backoff.max.ms", "1000");
    config
}

#[test]
fn each_copy_must_be_there_once_and_in_order() {
    let check = |numbers: &[u64], expected: &[&str]| {
        // All other partitions are as they must be.
        let others = (1..PARTITIONS).flat_map(|partition| (0..3).map(move |number| (partition, number)));
        let copies: Vec<_> = numbers.iter().map(|number| (0, *number)).chain(others).collect();
        assert_eq!(violations(&copies, 3), expected, "{numbers:?}");
    };
    check(&[0, 1, 2], &[]);
    check(&[0, 2], &["partition 0: 1 lost: [1]"]);
    check(&[0, 1, 1, 2], &["partition 0: 1 duplicated: [1]"]);
    check(&[0, 2, 1], &["partition 0: 1 out of order: [1]"]);
    check(&[], &["partition 0: 3 lost: [0, 1, 2]"]);
}
