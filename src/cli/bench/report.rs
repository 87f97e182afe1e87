//! The results of a bench, for people and as JSON.

use serde::Serialize;

use super::TopicArgs;
use super::load::{Counts, Load, Sent};
use super::percentiles::Percentiles;
use crate::input::units::word_of;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes};

#[derive(Default, Serialize)]
pub(super) struct Report<'a> {
    pub(super) bench: &'static str,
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
    #[expect(clippy::cast_precision_loss, reason = "rates are shown with few digits")]
    pub(super) fn new(
        bench: &'static str,
        args: &'a TopicArgs,
        topic: &'a super::topic::BenchTopic,
        (records, bytes, seconds): (u64, u64, f64),
    ) -> Self {
        let per_second = |amount: u64| if seconds > 0.0 { amount as f64 / seconds } else { 0.0 };
        Self {
            bench,
            bootstrap: args.connection.bootstrap(),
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
        self.commit_ms = sent.commits.as_ref().and_then(|commits| commits.latencies.percentiles());
        self.failed = counts.failed;
        self.delivery_ms = counts.latencies.percentiles();
        self.sender_late_ms_max = rate.map(|_| millis(sent.late_nanos_max));
        let undelivered = |error| format!("{} record(s) were not delivered: {error}", counts.failed);
        self.error = counts.first_error.as_ref().map(undelivered);
    }

    /// Prints the report. Fails if the report has an error.
    pub(super) fn print(&self, output: &mut Output) -> Result<(), Failure> {
        if output.json() {
            output.document(self)?;
        } else {
            self.print_for_people(output)?;
        }
        match &self.error {
            None => Ok(()),
            Some(error) => Err(Failure::Incomplete(error.clone())),
        }
    }

    fn print_for_people(&self, output: &mut Output) -> Result<(), Failure> {
        output.line(format_args!(
            "{}: {} records, {} over {} partition(s) in {:.2} s",
            self.bench,
            self.records,
            human_bytes(self.bytes),
            self.partitions,
            self.seconds
        ))?;
        output.line(format_args!(
            "throughput  {:.0} records/s  {:.1} MB/s",
            self.records_per_second, self.megabytes_per_second
        ))?;
        if let Some(ms) = self.first_record_ms {
            output.line(format_args!("first record after {ms:.1} ms"))?;
        }
        if let Some(percentiles) = &self.delivery_ms {
            output.line(format_args!("delivery    {percentiles}"))?;
        }
        if let Some(percentiles) = &self.commit_ms {
            output.line(format_args!("commit      {percentiles}  ({} transactions)", percentiles.count))?;
        }
        if let Some(percentiles) = &self.end_to_end_ms {
            output.line(format_args!("end to end  {percentiles}"))?;
        }
        if let Some(late) = self.sender_late_ms_max {
            output.line(format_args!("the sender was late by {late:.3} ms at most"))?;
        }
        Ok(())
    }
}

#[expect(clippy::cast_precision_loss, reason = "shown with few digits")]
pub(super) fn seconds_between(start_nanos: u64, end_nanos: u64) -> f64 {
    end_nanos.saturating_sub(start_nanos) as f64 / 1e9
}

#[expect(clippy::cast_precision_loss, reason = "shown with few digits")]
pub(super) fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}
