//! The Kafka clients of the demo: one produces the log's lines, the others consume the errors and the counts.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::{BaseProducer, BaseRecord, ProducerContext};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::cli::consume::is_transient;
use crate::cli::produce::deliver_rest;
use crate::input::text::Utf8Reader;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;

/// Longest line that is read. The broker refuses larger records anyway.
const LINE_BYTES_MAX: u64 = 1_000_000;
/// How long the client retries a line before it counts as not acknowledged.
const MESSAGE_TIMEOUT_MS: &str = "60000";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Most results that wait to be shown.
const RESULTS_AHEAD_MAX: usize = 10_000;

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
#[derive(Clone, Default)]
struct Lost(Arc<AtomicU64>);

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
    bootstrap: &str,
    topic: &str,
    input: Option<&Path>,
    sample: &[u8],
    interrupt: &Interrupt,
) -> Result<Sent, Failure> {
    let reader: Box<dyn Read + '_> = match input {
        Some(path) => {
            let opened = File::open(path);
            let file = opened.map_err(|source| Failure::Input { path: path.to_owned(), source })?;
            Box::new(Utf8Reader::new(file))
        }
        None => Box::new(sample),
    };
    let mut lines = BufReader::with_capacity(1 << 20, reader);
    let lost = Lost::default();
    let producer: BaseProducer<Lost> = ClientConfig::new()
        .set("bootstrap.servers", bootstrap)
        .set("enable.idempotence", "true")
        .set("linger.ms", "5")
        .set("message.timeout.ms", MESSAGE_TIMEOUT_MS)
        .create_with_context(lost.clone())
        .map_err(|error| Failure::kafka("make a producer", &error))?;
    let (mut sent, mut line) = (Sent::default(), Vec::new());
    while !interrupt.requested() {
        line.clear();
        let read = lines.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
        let unreadable =
            |source| Failure::Input { path: input.unwrap_or(Path::new("sample")).to_owned(), source };
        if read.map_err(unreadable)? == 0 {
            break;
        }
        let text = line.strip_suffix(b"\n").unwrap_or(&line);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if !text.is_empty() {
            send(&producer, topic, text, interrupt)?;
            sent.lines += 1;
            sent.bytes += text.len() as u64;
        }
    }
    deliver_rest(&producer, topic, interrupt, || false)?;
    match lost.0.load(Ordering::Relaxed) {
        0 => Ok(sent),
        lost => Err(Failure::Incomplete(format!("{lost} of {} lines were not acknowledged", sent.lines))),
    }
}

fn send(
    producer: &BaseProducer<Lost>,
    topic: &str,
    line: &[u8],
    interrupt: &Interrupt,
) -> Result<(), Failure> {
    loop {
        match producer.send(BaseRecord::<(), [u8]>::to(topic).payload(line)) {
            Ok(()) => break,
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), _)) => {
                if interrupt.requested() {
                    return Ok(());
                }
                producer.poll(POLL_INTERVAL);
            }
            Err((error, _)) => return Err(Failure::kafka("produce the input", &error)),
        }
    }
    producer.poll(Duration::ZERO);
    Ok(())
}

/// Reads a topic of one partition from its current end on, in a thread of its own.
pub(super) struct Follower<T> {
    results: mpsc::Receiver<Result<T, Failure>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl<T: DeserializeOwned + Send + 'static> Follower<T> {
    pub(super) fn start(bootstrap: &str, topic: &str) -> Result<Self, Failure> {
        let action = || format!("consume {topic}");
        let consumer: BaseConsumer = ClientConfig::new()
            .set("bootstrap.servers", bootstrap)
            .set("group.id", "millstream-demo")
            .set("enable.auto.commit", "false")
            .set("fetch.wait.max.ms", "50")
            .create()
            .map_err(|error| Failure::kafka(action(), &error))?;
        let (_, end) = consumer
            .fetch_watermarks(topic, 0, Duration::from_secs(10))
            .map_err(|error| Failure::kafka(action(), &error))?;
        let mut assignment = TopicPartitionList::new();
        let added = assignment.add_partition_offset(topic, 0, Offset::Offset(end));
        added
            .and_then(|()| consumer.assign(&assignment))
            .map_err(|error| Failure::kafka(action(), &error))?;
        let (sender, results) = mpsc::sync_channel(RESULTS_AHEAD_MAX);
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let follow = move || {
            while !stopped.load(Ordering::Relaxed) {
                let taken = match consumer.poll(POLL_INTERVAL) {
                    None => continue,
                    Some(Err(error)) if is_transient(&error) => continue,
                    Some(Ok(message)) => decoded(message.payload().unwrap_or_default()),
                    Some(Err(error)) => Err(Failure::kafka("consume the results", &error)),
                };
                if sender.send(taken).is_err() {
                    return;
                }
            }
        };
        let thread = std::thread::Builder::new().name("demo-results".to_owned()).spawn(follow);
        let thread = thread.map_err(|error| Failure::Node(format!("can't start a thread: {error}")))?;
        Ok(Self { results, stop, thread: Some(thread) })
    }

    /// Calls `show` for each result that has arrived since the last call.
    pub(super) fn take(&mut self, mut show: impl FnMut(T) -> Result<(), Failure>) -> Result<(), Failure> {
        self.results.try_iter().try_for_each(|result| show(result?))
    }
}

impl<T> Drop for Follower<T> {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        // The thread may be waiting for room in the channel.
        self.results.try_iter().for_each(drop);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the thread only moves results");
        }
    }
}

fn decoded<T: DeserializeOwned>(value: &[u8]) -> Result<T, Failure> {
    serde_json::from_slice(value)
        .map_err(|error| Failure::Incomplete(format!("a result is not as expected: {error}")))
}
