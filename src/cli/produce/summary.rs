//! Counts delivered and failed records, and prints the summary.

use parking_lot::Mutex;
use rdkafka::Message as _;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::producer::{DeliveryResult, ProducerContext};
use serde::Serialize;

use super::refusal::RefusedBatch;
use crate::kafka::connection::LogToTracing;
use crate::terminal::failure::explain;
use crate::terminal::output::human_bytes;

/// Counters that the client updates as delivery reports arrive.
#[derive(Debug, Default)]
pub(crate) struct Deliveries(Mutex<Summary>);

#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Summary {
    topic: String,
    records: u64,
    bytes: u64,
    pub(super) failed: u64,
    seconds: f64,
    /// True if the cluster has acknowledged the records.
    pub(super) confirmed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) value_schema_id: Option<u32>,
    #[serde(rename = "error")]
    pub(super) first_error: Option<String>,
    /// The size of the record that `first_error` names, if it is about a size.
    #[serde(skip)]
    too_large: Option<usize>,
    /// True if a record was given up after its time limit.
    #[serde(skip)]
    timed_out: bool,
    /// Set while `first_error` is a refusal whose reason was not asked for.
    #[serde(skip)]
    refused: Option<RefusedBatch>,
}

/// A line that waits for its delivery report.
pub(crate) struct SentLine {
    /// Counts from 1.
    pub(super) number: usize,
    /// The report of a record that has failed does not have it.
    pub(super) timestamp: i64,
}

impl Summary {
    pub(super) fn new(topic: &str, deliveries: &Deliveries, seconds: f64) -> Self {
        Self { topic: topic.to_owned(), seconds, ..deliveries.0.lock().clone() }
    }

    pub(super) fn line(&self) -> String {
        let Self { topic, records, bytes, seconds, .. } = self;
        let verb = if self.confirmed { "delivered" } else { "sent, unconfirmed," };
        let schema = self.value_schema_id.map(|id| format!(", encoded with schema {id}")).unwrap_or_default();
        format!("{verb} {records} record(s), {}, to {topic} in {seconds:.1} s{schema}", human_bytes(*bytes))
    }

    fn add_refused(&mut self, partition: i32, line: &SentLine) {
        if self.first_error.is_none() {
            self.first_error = Some(explain(RDKafkaErrorCode::InvalidRecord));
            self.refused =
                Some(RefusedBatch { partition, first_timestamp: line.timestamp, lines: Vec::new() });
        }
        if let Some(batch) = self.refused.as_mut().filter(|batch| batch.partition == partition) {
            batch.lines.push(line.number);
        }
    }
}

impl Deliveries {
    /// Returns true if records were given up because the cluster did not acknowledge them in time.
    pub(super) fn timed_out(&self) -> bool {
        self.0.lock().timed_out
    }

    /// Replaces the first error by the result of `reason`, if it is a refusal. Calls `reason` only once.
    pub(super) fn explain_refusal(&self, reason: impl FnOnce(&RefusedBatch) -> Option<String>) {
        let refused = self.0.lock().refused.take();
        if let Some(reason) = refused.as_ref().and_then(reason) {
            self.0.lock().first_error = Some(reason);
        }
    }

    /// Returns the number of records that were delivered or given up.
    pub(super) fn reported(&self) -> u64 {
        let counts = self.0.lock();
        counts.records + counts.failed
    }
}

impl ProducerContext for LogToTracing<Deliveries> {
    type DeliveryOpaque = Box<SentLine>;

    fn delivery(&self, result: &DeliveryResult<'_>, sent: Box<SentLine>) {
        let line = sent.number;
        let mut counts = self.0.0.lock();
        match result {
            Ok(record) => {
                counts.records += 1;
                let bytes = record.key_len() + record.payload_len();
                counts.bytes += u64::try_from(bytes).unwrap_or(u64::MAX);
            }
            Err((error, record)) => {
                let code = error.rdkafka_error_code();
                counts.failed += 1;
                counts.timed_out |= code == Some(RDKafkaErrorCode::MessageTimedOut);
                if matches!(
                    code,
                    Some(RDKafkaErrorCode::InvalidRecord | RDKafkaErrorCode::InvalidDifferentRecord)
                ) {
                    counts.add_refused(record.partition(), &sent);
                    return;
                }
                let reason = || code.map_or_else(|| error.to_string(), explain);
                if code != Some(RDKafkaErrorCode::MessageSizeTooLarge) {
                    counts.first_error.get_or_insert_with(reason);
                    return;
                }
                // Brokers refuse a whole batch. Its longest line is the one to name.
                let bytes = record.key_len() + record.payload_len();
                if counts.first_error.is_none() || counts.too_large.is_some_and(|known| bytes > known) {
                    counts.first_error = Some(format!("line {line}: {}", reason()));
                    counts.too_large = Some(bytes);
                }
            }
        }
    }
}
