//! `millstream bench latency`: measures the time from the moment when a record is due until a consumer has it.
//!
//! Sender and consumers run in one process and read one clock. Each record carries its due time and the mark of this
//! run, by which the consumers recognise it among other records of the topic.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use clap::Args;
use rdkafka::consumer::BaseConsumer;
use rdkafka::message::Message;

use super::consume::{assigned_consumer, split_evenly};
use super::load::{Load, nanos_until, rate};
use super::payload::{Shape, Stamp};
use super::percentiles::Latencies;
use super::report::{Report, seconds_between};
use super::topic::{BenchTopic, with_topic};
use super::{LoadArgs, TopicArgs};
use crate::kafka::connection::LogToTracing;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;
use millstream_api::position::Position;

/// Share of the run that is warm-up. It is left out of the percentiles.
const WARM_UP: f64 = 0.3;
/// How long the consumers may receive no record, after the last one was sent, before the missing ones count as lost.
const LOST_AFTER_SECONDS: f64 = 10.0;
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Args)]
pub(crate) struct LatencyArgs {
    #[command(flatten)]
    topic: TopicArgs,

    #[command(flatten)]
    load: LoadArgs,

    /// Records per second
    #[arg(long, default_value_t = 10_000.0, value_name = "N", value_parser = rate)]
    rate: f64,

    /// The topic that the consumers read, such as a view of the topic or the output of a stage that reads it [default:
    /// the topic itself]
    #[arg(long, value_name = "TOPIC")]
    read_from: Option<String>,

    /// Number of consumers; each reads its share of the partitions
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    consumers: u16,
}

/// State that the consumers share with the sender.
struct Shared<'a> {
    watch: Stopwatch,
    mark: u64,
    shape: Shape,
    counted_from_nanos: u64,
    received: AtomicU64,
    /// Number of records to receive; `u64::MAX` until the last one is sent.
    expected: AtomicU64,
    interrupt: &'a Interrupt,
}

pub(super) fn run(args: &LatencyArgs, output: &mut Output) -> Result<(), Failure> {
    let bytes_min = args.load.shape().stamped_bytes_min();
    if args.load.size < bytes_min {
        return Err(Failure::Usage(format!(
            "--size must be at least {bytes_min}: a record carries its time"
        )));
    }
    with_topic(&args.topic, |topic| measure(args, topic, output))
}

fn measure(args: &LatencyArgs, topic: &BenchTopic, output: &mut Output) -> Result<(), Failure> {
    let read = match &args.read_from {
        Some(other) => &topic.cluster.topic(other)?.topic_partitions().collect(),
        None => &topic.partitions,
    };
    let ends = topic.cluster.offsets(read, Position::End)?;
    let mut consumers = Vec::new();
    for share in split_evenly(&ends, args.consumers) {
        consumers.push(assigned_consumer(topic, &share, "false")?);
    }
    // A share of the records at a rate takes as long as all of them at the rate divided by the share.
    let counted_from_nanos = nanos_until(args.load.records, args.rate / WARM_UP);
    let mut load = Load::new(topic, &args.load, counted_from_nanos)?;
    let shared = Shared {
        watch: load.watch,
        mark: RandomState::new().build_hasher().finish(),
        shape: args.load.shape(),
        counted_from_nanos,
        received: AtomicU64::new(0),
        expected: AtomicU64::new(u64::MAX),
        interrupt: topic.interrupt,
    };
    load.rate = Some(args.rate);
    load.stamp = Some(shared.mark);
    let mut latencies = Latencies::default();
    let sent = thread::scope(|scope| {
        let receivers: Vec<_> =
            consumers.iter().map(|consumer| scope.spawn(|| receive(consumer, &shared))).collect();
        let sent = load.send_all("measuring");
        // After a failure, the consumers wait for no record.
        let expected = if sent.is_ok() { load.counts().delivered } else { 0 };
        shared.expected.store(expected, Ordering::Relaxed);
        for receiver in receivers {
            latencies.merge(&receiver.join().expect("a receiver does not panic"));
        }
        sent
    })?;

    let counts = load.counts();
    let received = shared.received.load(Ordering::Relaxed);
    let seconds = seconds_between(sent.started_nanos, latencies.last_nanos);
    let bytes = received * args.load.size as u64;
    let mut report = Report::new("latency", topic, received, bytes, seconds);
    report.add_load(&load, &sent, &counts);
    report.consumers = Some(consumers.len());
    report.end_to_end_ms = latencies.percentiles();
    if report.error.is_none() && received != sent.records && !topic.interrupt.requested() {
        report.error = Some(format!("{} records were sent and {received} received", sent.records));
    }
    report.print(output)
}

fn receive(consumer: &BaseConsumer<LogToTracing>, shared: &Shared<'_>) -> Latencies {
    let mut received = Latencies::default();
    let mut quiet = Stopwatch::start();
    loop {
        match consumer.poll(POLL) {
            Some(Ok(message)) => {
                let now = shared.watch.nanos();
                let stamp = message.payload().and_then(|value| shared.shape.stamp_of(value));
                if let Some(Stamp { due_nanos, .. }) = stamp.filter(|stamp| stamp.mark == shared.mark) {
                    quiet = Stopwatch::start();
                    received.last_nanos = now;
                    shared.received.fetch_add(1, Ordering::Relaxed);
                    if due_nanos >= shared.counted_from_nanos {
                        received.record_nanos(now.saturating_sub(due_nanos));
                    }
                }
            }
            // The client reconnects by itself. Records that never arrive are counted at the end.
            Some(Err(error)) => tracing::warn!(%error, "can't consume now: trying again"),
            None => {}
        }
        let expected = shared.expected.load(Ordering::Relaxed);
        let all_sent = expected != u64::MAX;
        let lost = all_sent && quiet.seconds() > LOST_AFTER_SECONDS;
        if shared.interrupt.requested() || lost || shared.received.load(Ordering::Relaxed) >= expected {
            return received;
        }
    }
}
