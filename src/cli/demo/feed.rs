//! The Kafka clients of the demo: one produces the log's lines, the others consume the errors and the counts.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millstream_api::position::Position;
use rdkafka::ClientContext;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::{INPUT_TOPIC, SAMPLE};
use crate::cli::consume::source::Source;
use crate::cli::produce::{deliver_rest, producer};
use crate::input::text::Utf8Reader;
use crate::kafka::connection::Connection;
use crate::kafka::delivery::enqueue;
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;

/// Longest line that is read. The broker refuses larger records anyway.
const LINE_BYTES_MAX: u64 = 1_000_000;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Number and size of the lines that were produced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) lines: u64,
    pub(super) bytes: u64,
}

/// An output record of the second plugin.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct ErrorRecord {
    pub(super) status: u16,
    pub(super) path: Option<String>,
    pub(super) count: u64,
}

/// An output record of the third plugin: how many errors a minute has so far.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct MinuteRecord {
    /// The minute in the log, like `2015-05-17T10:05`.
    pub(super) time: Option<String>,
    pub(super) errors: u64,
}

/// An output record of the windows: the requests of one status in one hour.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct HourRecord {
    pub(super) status: u16,
    /// Milliseconds since 1970.
    pub(super) start: i64,
    pub(super) requests: u64,
}

/// Number of lines that were not acknowledged.
#[derive(Default)]
struct Lost(AtomicU64);

impl ClientContext for Lost {}

impl ProducerContext for Lost {
    type DeliveryOpaque = ();

    fn delivery(&self, delivery: &DeliveryResult<'_>, (): ()) {
        if delivery.is_err() {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Produces each line of the input, and returns when the last one is acknowledged.
pub(super) fn send_lines(
    connection: &Connection,
    input: Option<&Path>,
    interrupt: &Interrupt,
) -> Result<Sent, Failure> {
    let unreadable = Failure::reading(input.unwrap_or(Path::new("sample")));
    let reader: Box<dyn Read> = match input {
        Some(path) => Box::new(Utf8Reader::new(File::open(path).map_err(unreadable)?)),
        None => Box::new(SAMPLE),
    };
    let mut lines = BufReader::with_capacity(1 << 20, reader);
    let producer = producer(connection, &[("enable.idempotence", "true")], Lost::default())?;
    let (mut sent, mut line) = (Sent::default(), Vec::new());
    while !interrupt.requested() {
        line.clear();
        let read = lines.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        if read.map_err(unreadable)? == 0 {
            break;
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if !text.is_empty() {
            let record = BaseRecord::to(INPUT_TOPIC).payload(text);
            enqueue(&producer, record, POLL_INTERVAL, || Ok(!interrupt.requested()))?;
            producer.poll(Duration::ZERO);
            sent.lines += 1;
            sent.bytes += text.len() as u64;
        }
    }
    deliver_rest(&producer, INPUT_TOPIC, interrupt, || false)?;
    match producer.context().0.load(Ordering::Relaxed) {
        0 => Ok(sent),
        lost => Err(Failure::Incomplete(format!("{lost} of {} lines were not acknowledged", sent.lines))),
    }
}

/// Starts to consume the records that a topic gets from now on.
pub(super) fn follow(connection: &Connection, topic: &str) -> Result<Source, Failure> {
    let ends = Cluster::connect(connection)?.offsets(&[(topic.to_owned(), 0)], Position::End)?;
    Source::of_partitions(connection, &ends, None)
}

/// Returns the next result, if one has arrived.
pub(super) fn arrived<T: DeserializeOwned>(source: &Source) -> Result<Option<T>, Failure> {
    let Some(polled) = source.poll(Duration::ZERO) else { return Ok(None) };
    let message = polled.map_err(|error| Failure::kafka("consume the results", &error))?;
    let result = serde_json::from_slice(message.payload().unwrap_or_default()).map(Some);
    result.map_err(|error| Failure::Incomplete(format!("a result is not as expected: {error}")))
}
