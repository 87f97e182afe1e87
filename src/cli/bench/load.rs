//! The sending side of a bench.

mod transactions;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rdkafka::producer::{BaseProducer, BaseRecord, DeliveryResult, Producer, ProducerContext};

use self::transactions::Transactions;
use super::LoadArgs;
use super::payload::{Payload, Stamp};
use super::percentiles::Latencies;
use super::topic::{BenchTopic, unique_name};
use crate::cli::produce::Acks;
use crate::input::units::word_of;
use crate::kafka::connection::LogToTracing;
use crate::kafka::delivery::enqueue;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::{Failure, explain};
use crate::terminal::progress::{self, RECORDS_PER_STEP};

/// Number of records between two polls for delivery reports, if the sender has no time to spare.
const RECORDS_PER_POLL: u64 = 64;
/// How long to wait for room in the client's queue, or for delivery reports.
const POLL: Duration = Duration::from_millis(1);
/// The sender sleeps until a due time that is further away than this, and busy-waits for a nearer one.
const AWAKE_NANOS: u64 = 200_000;
const NAP: Duration = Duration::from_micros(100);
/// Largest number of records that wait in the client, whatever their size.
const RECORDS_WAITING_MAX: &str = "2000000";
/// Memory for records that wait in a client with transactions, if that has room for two batches. A commit waits until
/// they are delivered: with more of them, a transaction would take much longer than it should.
const TRANSACTION_BUFFER_BYTES: u64 = 8 * 1024 * 1024;

type LoadProducer = BaseProducer<LogToTracing<Deliveries>>;

/// Counts delivered and failed records as the reports arrive.
pub(super) struct Deliveries {
    watch: Stopwatch,
    /// End of the warm-up: latencies of records that were due earlier are not counted.
    counted_from_nanos: u64,
    counts: Mutex<Counts>,
}

#[derive(Default)]
pub(super) struct Counts {
    pub(super) delivered: u64,
    pub(super) failed: u64,
    pub(super) first_error: Option<String>,
    pub(super) latencies: Latencies,
}

impl ProducerContext for LogToTracing<Deliveries> {
    /// The record's due time, in nanoseconds on the bench's stopwatch.
    type DeliveryOpaque = usize;

    fn delivery(&self, result: &DeliveryResult<'_>, due_nanos: usize) {
        let now = self.0.watch.nanos();
        let due_nanos = due_nanos as u64;
        let mut counts = self.0.counts.lock();
        counts.latencies.last_nanos = now;
        match result {
            Ok(_) => {
                counts.delivered += 1;
                if due_nanos >= self.0.counted_from_nanos {
                    counts.latencies.record_nanos(now.saturating_sub(due_nanos));
                }
            }
            Err((error, _)) => {
                counts.failed += 1;
                counts.first_error.get_or_insert_with(|| {
                    error.rdkafka_error_code().map_or_else(|| error.to_string(), explain)
                });
            }
        }
    }
}

/// Creates the producer for `load`.
fn producer(
    topic: &BenchTopic,
    load: &LoadArgs,
    deliveries: Deliveries,
) -> Result<Arc<LoadProducer>, Failure> {
    if load.is_idempotent() && load.delivery.acks != Acks::All {
        let option = if load.idempotent { "--idempotent" } else { "--transaction-ms" };
        return Err(Failure::Usage(format!("{option} needs --acks all")));
    }
    // A request must have room for a batch, and for a record.
    let message_max = load.batch_bytes.max(load.size as u64 + 1024).clamp(1_000_000, 1_000_000_000);
    let transactional_id = load.transaction_ms.map(|_| unique_name());
    let buffer_bytes = match transactional_id {
        Some(_) => load.buffer_bytes.min(TRANSACTION_BUFFER_BYTES.max(2 * message_max)),
        None => load.buffer_bytes,
    };
    let settings = [
        ("acks", &*word_of(load.delivery.acks)),
        ("compression.type", &*word_of(load.delivery.compression)),
        ("linger.ms", &load.linger_ms.to_string()),
        ("batch.size", &load.batch_bytes.to_string()),
        ("batch.num.messages", "1000000"),
        ("message.max.bytes", &message_max.to_string()),
        ("queue.buffering.max.messages", RECORDS_WAITING_MAX),
        ("queue.buffering.max.kbytes", &(buffer_bytes / 1024).to_string()),
        ("enable.idempotence", if load.is_idempotent() { "true" } else { "false" }),
    ];
    let of_transactions = transactional_id.as_deref().map(|id| ("transactional.id", id));
    let settings: Vec<_> = settings.into_iter().chain(of_transactions).collect();
    topic.connection.client(&settings, LogToTracing(deliveries))
}

/// A load that is about to be sent.
pub(super) struct Load<'a> {
    producer: Arc<LoadProducer>,
    topic: &'a BenchTopic<'a>,
    pub(super) args: &'a LoadArgs,
    payload: Payload,
    /// Records per second. None sends as fast as possible.
    pub(super) rate: Option<f64>,
    /// If set, each value carries its due time and this mark.
    pub(super) stamp: Option<u64>,
    pub(super) watch: Stopwatch,
}

/// The outcome of sending a load.
pub(super) struct Sent {
    pub(super) records: u64,
    pub(super) started_nanos: u64,
    pub(super) late_nanos_max: u64,
    /// How long each commit took, with the delivery of the records that it waited for.
    pub(super) commits: Latencies,
}

impl<'a> Load<'a> {
    /// Makes the values, starts the clock, and connects. Latencies count from `counted_from_nanos` on.
    pub(super) fn new(
        topic: &'a BenchTopic,
        args: &'a LoadArgs,
        counted_from_nanos: u64,
    ) -> Result<Self, Failure> {
        let payload = Payload::new(args.size, args.shape());
        let watch = Stopwatch::start();
        let producer =
            producer(topic, args, Deliveries { watch, counted_from_nanos, counts: Mutex::default() })?;
        Ok(Self { producer, topic, args, payload, rate: None, stamp: None, watch })
    }

    pub(super) fn counts(&self) -> MutexGuard<'_, Counts> {
        self.producer.context().0.counts.lock()
    }

    /// Sends all records and waits for the delivery reports. An interrupt ends it earlier, with fewer records sent.
    pub(super) fn send_all(&self, verb: &'static str) -> Result<Sent, Failure> {
        let bar = progress::bar(verb, self.args.records);
        let transactions =
            self.args.transaction_ms.map(|ms| Transactions::new(&self.producer, self.watch, ms));
        let mut transactions = transactions.transpose()?;
        let commits = Latencies::default();
        let started_nanos = self.watch.nanos();
        let mut sent = Sent { records: 0, started_nanos, late_nanos_max: 0, commits };
        let mut stamped = vec![0; if self.stamp.is_some() { self.args.size } else { 0 }];
        while sent.records < self.args.records {
            let sequence = sent.records;
            if sequence.is_multiple_of(RECORDS_PER_STEP) {
                bar.set_position(sequence);
                if self.topic.interrupt.requested() {
                    break;
                }
            }
            if let Some(transactions) = &mut transactions {
                transactions.open()?;
            }
            let due_nanos = match self.rate {
                None => self.watch.nanos(),
                Some(rate) => {
                    let due_nanos = started_nanos + nanos_until(sequence, rate);
                    let late_nanos = self.wait_until(due_nanos);
                    sent.late_nanos_max = sent.late_nanos_max.max(late_nanos);
                    due_nanos
                }
            };
            let value = match self.stamp {
                None => self.payload.value(sequence),
                Some(mark) => {
                    stamped.copy_from_slice(self.payload.value(sequence));
                    self.args.shape().put_stamp(&mut stamped, Stamp { due_nanos, mark });
                    &stamped
                }
            };
            if !self.send(sequence, value, due_nanos)? {
                break;
            }
            sent.records += 1;
            if sequence.is_multiple_of(RECORDS_PER_POLL) {
                self.producer.poll(Duration::ZERO);
            }
        }
        sent.commits = transactions.map(Transactions::finish).transpose()?.unwrap_or_default();
        while self.producer.in_flight_count() > 0 && !self.topic.interrupt.requested() {
            self.producer.poll(POLL);
        }
        bar.finish_and_clear();
        Ok(sent)
    }

    /// Sends one record. Returns false if the user has interrupted.
    fn send(&self, sequence: u64, value: &[u8], due_nanos: u64) -> Result<bool, Failure> {
        let mut digits = itoa::Buffer::new();
        let key = digits.format(self.args.keys.map_or(sequence, |keys| sequence % keys));
        let due = usize::try_from(due_nanos).unwrap_or(usize::MAX);
        let mut record =
            BaseRecord::<[u8], [u8], usize>::with_opaque_to(&self.topic.name, due).payload(value);
        if !self.args.no_key {
            record = record.key(key.as_bytes());
        }
        enqueue(&self.producer, record, POLL, || Ok(!self.topic.interrupt.requested()))
    }

    /// Handles delivery reports until `due_nanos`. Returns by how many nanoseconds it is late.
    fn wait_until(&self, due_nanos: u64) -> u64 {
        loop {
            let now = self.watch.nanos();
            if now >= due_nanos {
                return now - due_nanos;
            }
            self.producer.poll(Duration::ZERO);
            if due_nanos.saturating_sub(self.watch.nanos()) > AWAKE_NANOS {
                thread::sleep(NAP);
            }
        }
    }
}

/// Returns the time from the start until record number `sequence` is due.
pub(super) fn nanos_until(sequence: u64, rate: f64) -> u64 {
    (sequence as f64 / rate * 1e9) as u64
}

/// Parses `--rate`.
pub(super) fn rate(text: &str) -> Result<f64, &'static str> {
    match text.parse::<f64>() {
        Ok(rate) if rate.is_finite() && rate > 0.0 => Ok(rate),
        _ => Err("not a number of records per second above 0"),
    }
}
