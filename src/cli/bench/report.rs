//! The results of a bench, for people and as JSON.

use serde::Serialize;

use super::load::{Counts, Load, Sent};
use super::percentiles::Percentiles;
use super::topic::BenchTopic;
use crate::input::units::word_of;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes};

#[derive(Default, Serialize)]
pub(super) struct Report<'a> {
    pub(super) bench: &'a str,
    bootstrap: &'a str,
    topic: &'a str,
    partitions: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<LoadSettings>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) consumers: Option<usize>,
    /// Records that arrived, and the bytes of their values.
    pub(super) records: u64,
    pub(super) bytes: u64,
    pub(super) failed: u64,
    pub(super) seconds: f64,
    records_per_second: f64,
    megabytes_per_second: f64,
    /// Time from the start until the first record was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) first_record_ms: Option<f64>,
    /// Time from a record's due time until it was acknowledged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) delivery_ms: Option<Percentiles>,
    /// Time that a commit took, with the delivery of the records that it waited for. The sender waits for it, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    commit_ms: Option<Percentiles>,
    /// Time from a record's due time until a consumer had it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) end_to_end_ms: Option<Percentiles>,
    /// Largest delay of the sender itself. Without transactions, more than a few milliseconds mean that this machine was
    /// the limit, not the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sender_late_ms_max: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
}

#[derive(Serialize)]
struct LoadSettings {
    records: u64,
    size: usize,
    rate: Option<f64>,
    acks: String,
    compression: String,
    linger_ms: f64,
    batch_bytes: u64,
    keys: bool,
    idempotent: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction_ms: Option<u64>,
}

impl<'a> Report<'a> {
    /// Creates a report of `records` records, whose values have `bytes` bytes in total.
    pub(super) fn new(bench: &'a str, topic: &'a BenchTopic, records: u64, bytes: u64, seconds: f64) -> Self {
        let per_second = |amount: u64| if seconds > 0.0 { amount as f64 / seconds } else { 0.0 };
        Self {
            bench,
            bootstrap: topic.connection.bootstrap(),
            topic: &topic.name,
            partitions: topic.partitions.len(),
            records,
            bytes,
            seconds,
            records_per_second: per_second(records),
            megabytes_per_second: per_second(bytes) / 1e6,
            ..Self::default()
        }
    }

    /// Adds the load that was sent, and the commits of its transactions.
    pub(super) fn add_load(&mut self, load: &Load<'_>, sent: &Sent, counts: &Counts) {
        let Load { args, rate, .. } = *load;
        self.load = Some(LoadSettings {
            records: args.records,
            size: args.size,
            rate,
            acks: word_of(args.delivery.acks),
            compression: word_of(args.delivery.compression),
            linger_ms: args.linger_ms,
            batch_bytes: args.batch_bytes,
            keys: !args.no_key,
            idempotent: args.is_idempotent(),
            transaction_ms: args.transaction_ms,
        });
        self.commit_ms = sent.commits.percentiles();
        self.failed = counts.failed;
        self.delivery_ms = counts.latencies.percentiles();
        self.sender_late_ms_max = rate.map(|_| millis(sent.late_nanos_max));
        let undelivered = |error| format!("{} record(s) were not delivered: {error}", counts.failed);
        self.error = counts.first_error.as_ref().map(undelivered);
    }

    /// Prints the report. Fails if the report has an error.
    pub(super) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        output.result(self, self.lines().join("\n"))?;
        self.error.clone().map_or(Ok(()), |error| Err(Failure::Incomplete(error)))
    }

    fn lines(&self) -> Vec<String> {
        let Self { bench, records, partitions, seconds, records_per_second, megabytes_per_second, .. } = self;
        let size = human_bytes(self.bytes);
        let lines = [
            Some(format!(
                "{bench}: {records} records, {size} over {partitions} partition(s) in {seconds:.2} s"
            )),
            Some(format!("throughput  {records_per_second:.0} records/s  {megabytes_per_second:.1} MB/s")),
            self.first_record_ms.map(|ms| format!("first record after {ms:.1} ms")),
            self.delivery_ms.as_ref().map(|ms| format!("delivery    {ms}")),
            self.commit_ms.as_ref().map(|ms| format!("commit      {ms}  ({} transactions)", ms.count)),
            self.end_to_end_ms.as_ref().map(|ms| format!("end to end  {ms}")),
            self.sender_late_ms_max.map(|ms| format!("the sender was late by {ms:.3} ms at most")),
        ];
        lines.into_iter().flatten().collect()
    }
}

pub(super) fn seconds_between(start_nanos: u64, end_nanos: u64) -> f64 {
    end_nanos.saturating_sub(start_nanos) as f64 / 1e9
}

pub(super) fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}
