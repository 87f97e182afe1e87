//! `millstream bench consume`.
//!
//! Partitions are assigned by hand, so that the bench measures fetching without a rebalance.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use millstream_base::gather::Gather as _;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::Message;

use super::load::Load;
use super::report::{Report, millis, seconds_between};
use super::topic::{BenchTopic, with_topic};
use super::{LoadArgs, TopicArgs};
use crate::kafka::connection::LogToTracing;
use crate::kafka::queries::{Offsets, offset_list};
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;
use crate::terminal::progress::{self, RECORDS_PER_STEP};

/// How long a consumer may receive no record before the bench gives up.
const STALLED_SECONDS: f64 = 30.0;
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    topic: TopicArgs,

    /// The records that fill a new topic. From a topic that exists, --records is the most that is read
    #[command(flatten)]
    load: LoadArgs,

    /// Number of consumers; each reads its share of the partitions
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    consumers: u16,
}

pub(super) fn run(args: &ConsumeArgs, output: &mut Output) -> Result<(), Failure> {
    args.load.check_size()?;
    with_topic(&args.topic, |topic| {
        if topic.created {
            let load = Load::new(topic, &args.load, 0)?;
            load.send_all("filling")?;
            if let Some(error) = &load.counts().first_error {
                return Err(Failure::Incomplete(format!("the topic could not be filled: {error}")));
            }
        }
        let (read, wanted) = read_all(args, topic)?;
        let mut report = Report::new("consume", topic, read.records, read.bytes, read.seconds());
        report.consumers = Some(usize::from(args.consumers));
        report.first_record_ms = read.first_nanos.map(millis);
        if read.stalled {
            report.error = Some(format!(
                "got {} of {wanted} records and then nothing for {STALLED_SECONDS} s",
                read.records
            ));
        }
        report.print(output)
    })
}

/// The records that the consumers have read.
#[derive(Default)]
struct Read {
    records: u64,
    bytes: u64,
    first_nanos: Option<u64>,
    last_nanos: u64,
    stalled: bool,
}

impl Read {
    fn seconds(&self) -> f64 {
        self.first_nanos.map_or(0.0, |first| seconds_between(first, self.last_nanos))
    }

    fn merge(&mut self, other: &Self) {
        self.records += other.records;
        self.bytes += other.bytes;
        self.first_nanos = [self.first_nanos, other.first_nanos].into_iter().flatten().min();
        self.last_nanos = self.last_nanos.max(other.last_nanos);
        self.stalled |= other.stalled;
    }
}

/// Also returns the number of records that were to be read.
fn read_all(args: &ConsumeArgs, topic: &BenchTopic) -> Result<(Read, u64), Failure> {
    let held = topic.cluster.held(&topic.partitions)?;
    let there: u64 = held.values().map(|range| range.end.abs_diff(range.start)).sum();
    let wanted = there.min(args.load.records);
    let full = held.iter().filter(|(_, range)| !range.is_empty());
    let starts = full.map(|(key, range)| (key.clone(), range.start)).gather();
    let mut readers = Vec::new();
    for share in split_evenly(&starts, args.consumers) {
        let unread = share.keys().map(|key| (key.1, held[key].end)).gather();
        readers.push(Reader { consumer: assigned_consumer(topic, &share, "true")?, unread });
    }
    let bar = progress::bar("consuming", wanted);
    let interrupt = topic.interrupt;
    let progress =
        Progress { watch: Stopwatch::start(), read: AtomicU64::new(0), wanted, interrupt, bar: &bar };
    let mut total = Read::default();
    thread::scope(|scope| {
        let running: Vec<_> =
            readers.into_iter().map(|reader| scope.spawn(|| reader.read(&progress))).collect();
        for reader in running {
            total.merge(&reader.join().expect("a reader does not panic"));
        }
    });
    bar.finish_and_clear();
    Ok((total, wanted))
}

/// The state that the consumers share.
struct Progress<'a> {
    watch: Stopwatch,
    read: AtomicU64,
    wanted: u64,
    interrupt: &'a Interrupt,
    bar: &'a indicatif::ProgressBar,
}

struct Reader {
    consumer: Arc<BaseConsumer<LogToTracing>>,
    /// The end offset of each partition that is not read up to it yet.
    unread: BTreeMap<i32, i64>,
}

impl Reader {
    fn read(mut self, progress: &Progress<'_>) -> Read {
        let mut read = Read::default();
        let mut unreported = 0;
        let mut last_advance = progress.watch.nanos();
        while !self.unread.is_empty() {
            match self.consumer.poll(POLL) {
                Some(Ok(message)) => {
                    read.first_nanos.get_or_insert_with(|| progress.watch.nanos());
                    read.records += 1;
                    read.bytes += message.payload_len() as u64;
                    unreported += 1;
                    let (partition, next) = (message.partition(), message.offset() + 1);
                    drop(message);
                    if self.unread.get(&partition).is_some_and(|&end| next >= end) {
                        self.unread.remove(&partition);
                    }
                    if unreported == RECORDS_PER_STEP {
                        unreported = 0;
                        last_advance = progress.watch.nanos();
                        let so_far = progress.read.fetch_add(RECORDS_PER_STEP, Ordering::Relaxed);
                        progress.bar.set_position(so_far);
                        if so_far + RECORDS_PER_STEP >= progress.wanted || progress.interrupt.requested() {
                            break;
                        }
                    }
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => {
                    self.unread.remove(&partition);
                }
                // The client reconnects by itself. If it can't, the bench stops after `STALLED_SECONDS`.
                Some(Err(error)) => tracing::warn!(%error, "can't consume now: trying again"),
                None => {
                    let done = progress.read.load(Ordering::Relaxed) >= progress.wanted;
                    read.stalled = seconds_between(last_advance, progress.watch.nanos()) > STALLED_SECONDS;
                    if done || read.stalled || progress.interrupt.requested() {
                        break;
                    }
                }
            }
        }
        read.last_nanos = progress.watch.nanos();
        read
    }
}

/// Returns a consumer that reads the partitions of `share` from their offsets on.
pub(super) fn assigned_consumer(
    topic: &BenchTopic,
    share: &Offsets,
    partition_eof: &str,
) -> Result<Arc<BaseConsumer<LogToTracing>>, Failure> {
    let settings = [
        // librdkafka needs a group id even if the consumer neither joins nor commits.
        ("group.id", "millstream-bench"),
        ("enable.auto.commit", "false"),
        ("enable.partition.eof", partition_eof),
        ("auto.offset.reset", "error"),
        ("queued.max.messages.kbytes", "262144"),
    ];
    let consumer: Arc<BaseConsumer<_>> = topic.connection.client(&settings, LogToTracing(()))?;
    let list = offset_list(share)?;
    consumer.assign(&list).map_err(|error| Failure::kafka("assign the bench's partitions", &error))?;
    Ok(consumer)
}

/// Distributes the partitions over at most `consumers` shares, none of them empty.
pub(super) fn split_evenly(offsets: &Offsets, consumers: u16) -> Vec<Offsets> {
    let mut shares = vec![BTreeMap::new(); usize::from(consumers).min(offsets.len())];
    for (index, (key, offset)) in offsets.iter().enumerate() {
        let share = index % shares.len();
        shares[share].insert(key.clone(), *offset);
    }
    shares
}
