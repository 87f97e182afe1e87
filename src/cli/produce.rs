//! `millstream produce`: sends each line as a record.
//!
//! One thread reads chunks of whatever input is available. So a line that is typed at a terminal is sent at once, and a
//! file is read at the speed of the disk. The main thread sends the lines, and stops in an orderly way if it is
//! interrupted.

mod encoding;
mod full_disk;
mod records;
mod refusal;
mod summary;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

use clap::{Args, ValueEnum};
use millstream_base::clock::{SharedClock, SystemClock};
use millstream_csv::OneLineArray;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer, ProducerContext, PurgeConfig};

use self::encoding::Encoding;
use self::full_disk::Stall;
pub(super) use self::records::records_of_file;
use self::summary::{Deliveries, SentLine, Summary};
use super::record_schemas::SchemaOptions;
use crate::input::lines::{Format, Line, LineSource, has_csv_extension, read_lines};
use crate::input::units::{name_and_value, word_of};
use crate::kafka::connection::{Connection, LogToTracing};
use crate::kafka::delivery::{enqueue, fatal_reason};
use crate::kafka::queries::Cluster;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;

/// How long to wait for input, or for room in the client's queue, before checking the delivery reports again.
const POLL: Duration = Duration::from_millis(10);

/// The largest record that the client sends. The topic's limit decides about all records below this one. A larger one
/// would exceed the size of a request, for which brokers close the connection.
const MESSAGE_BYTES_MAX: &str = "100000000";
/// How long the client retries a record before it counts as not delivered.
const MESSAGE_TIMEOUT_MS: &str = "60000";
/// How long to wait for delivery reports after an interrupt.
const INTERRUPTED_SECONDS_MAX: f64 = 5.0;
/// How long to wait for an unknown topic. The cluster may create it on first use, which takes a moment.
const TOPIC_CREATION_MS: &str = "10000";

#[derive(Debug, Args)]
pub(crate) struct ProduceArgs {
    #[command(flatten)]
    connection: Connection,

    /// The topic that receives the records
    #[arg(long, short)]
    topic: String,

    /// Read lines from this file instead of stdin. Text in UTF-16 with a byte order mark is decoded
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,

    /// The input is a CSV file: a line break in quotes does not end a record, and each record gets the file's header
    /// line as the header csv-header, for builtin:csv-lines [default: true for --file *.csv and *.tsv]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    csv: Option<bool>,

    /// The input is JSON in any layout, and each element of an array is a record. With false, each line is a record, even
    /// a blank one [default: the beginning of the input decides]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    split_json: Option<bool>,

    /// The text that separates key and value in a line, such as '\t'. Lines without it have no key
    #[arg(long, short, value_name = "TEXT")]
    key_separator: Option<String>,

    /// Send all records to this partition [default: chosen from the key]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,

    /// A header for each record; may be repeated
    #[arg(long, short = 'H', value_name = "NAME=VALUE", value_parser = name_and_value)]
    header: Vec<(String, String)>,

    #[command(flatten)]
    delivery: Delivery,

    #[command(flatten)]
    schemas: SchemaOptions,

    /// If the topic has a Protobuf schema: the message that the values are [default: its first one]
    #[arg(long, value_name = "NAME", conflicts_with = "raw")]
    message: Option<String>,
}

/// Settings for the delivery of records.
#[derive(Clone, Debug, Args)]
pub(crate) struct Delivery {
    /// Which replicas must acknowledge a record before it counts as delivered
    #[arg(long, value_enum, default_value_t = Acks::All)]
    pub(crate) acks: Acks,

    /// How batches are compressed
    #[arg(long, value_enum, default_value_t = Codec::None)]
    pub(crate) compression: Codec,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Acks {
    /// None: records may be lost unnoticed
    #[value(name = "0")]
    None,
    /// The partition's leader
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
pub(crate) enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

fn input_format(args: &ProduceArgs) -> Format {
    let is_csv = args.csv.unwrap_or_else(|| args.file.as_deref().is_some_and(has_csv_extension));
    let one_line = match &args.file {
        Some(file) => OneLineArray::of_name(&file.to_string_lossy()),
        None if Path::new("/dev/stdin").is_file() => OneLineArray::SplitIfObjects,
        // `echo '[{"a": 1}]' | millstream produce` sends one record, as the console producers of Kafka do.
        None => OneLineArray::Keep,
    };
    Format::new(is_csv, args.split_json, args.key_separator.is_some(), one_line)
}

pub(crate) fn run(args: &ProduceArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let lines = read_lines(args.file.as_deref(), args.key_separator.as_deref(), input_format(args))?;
    let producer = connect(args)?;
    let deliveries = &producer.context().0;
    check_partition(args)?;
    let codecs = args.schemas.codecs(&args.connection)?;
    let encoding =
        Encoding::of_topic(codecs, &args.topic, args.key_separator.is_some(), args.message.as_deref())?;

    let watch = Stopwatch::start();
    let mut sending = Sending {
        args,
        producer: &producer,
        deliveries,
        headers: headers(args),
        interrupt: &interrupt,
        encoding,
        clock: SystemClock::shared(),
        lines: 0,
        sent: 0,
        stall: Stall::new(),
        full_disk: None,
    };
    let read = sending.send_all(lines);
    deliver_rest(&producer, &args.topic, &interrupt, || sending.has_full_disk())?;
    sending.explain_refusal();
    let mut summary = Summary::new(&args.topic, deliveries, watch.seconds());
    summary.value_schema_id = sending.encoding.value.as_ref().map(|encoder| encoder.id());
    // With acks=0, brokers acknowledge nothing: the records are sent, but may not have arrived.
    summary.confirmed = args.delivery.acks != Acks::None;
    let full_disk =
        sending.full_disk.take().or_else(|| deliveries.timed_out().then(|| full_disk::reason(&sending))?);
    if full_disk.is_some() {
        summary.first_error.clone_from(&full_disk);
    }
    if summary.first_error.is_some()
        && let Some(reason) = fatal_reason(&producer)
    {
        summary.first_error = Some(reason);
    }
    output.result(&summary, summary.line())?;
    match (read, full_disk) {
        (Err(Failure::Incomplete(what)), Some(reason)) => {
            return Err(Failure::Incomplete(format!("{what}: {reason}")));
        }
        (read, _) => read?,
    }
    match summary.first_error {
        None => Ok(()),
        Some(error) => {
            Err(Failure::Incomplete(format!("{} record(s) were not delivered: {error}", summary.failed)))
        }
    }
}

fn connect(args: &ProduceArgs) -> Result<Arc<BaseProducer<LogToTracing<Deliveries>>>, Failure> {
    // With acks=all, the producer is idempotent: retries neither duplicate nor reorder records.
    let idempotent = if args.delivery.acks == Acks::All { "true" } else { "false" };
    let settings = [
        ("acks", &*word_of(args.delivery.acks)),
        ("compression.type", &*word_of(args.delivery.compression)),
        ("enable.idempotence", idempotent),
        ("message.max.bytes", MESSAGE_BYTES_MAX),
    ];
    producer(&args.connection, &settings, LogToTracing::default())
}

/// Creates a producer with `settings`, and the settings of all commands that send records.
pub(super) fn producer<C: ProducerContext + 'static>(
    connection: &Connection,
    settings: &[(&str, &str)],
    context: C,
) -> Result<Arc<BaseProducer<C>>, Failure> {
    let common = [
        ("linger.ms", "5"),
        ("message.timeout.ms", MESSAGE_TIMEOUT_MS),
        ("topic.metadata.propagation.max.ms", TOPIC_CREATION_MS),
        // Chooses the same partition for a key as Java clients do.
        ("partitioner", "murmur2_random"),
    ];
    connection.client(&[settings, &common].concat(), context)
}

/// Returns an error if the given partition does not exist. Otherwise records for it would wait until they time out.
fn check_partition(args: &ProduceArgs) -> Result<(), Failure> {
    let Some(partition) = args.partition else { return Ok(()) };
    // The cluster may create a missing topic when the first record arrives.
    let Some(topic) = Cluster::connect(&args.connection)?.find_topic(&args.topic)? else { return Ok(()) };
    topic.partition(partition, &format!("produce to {}", args.topic)).map(drop)
}

fn headers(args: &ProduceArgs) -> Option<OwnedHeaders> {
    let headers = args.header.iter().map(|(key, value)| Header { key, value: Some(value) });
    (!args.header.is_empty()).then(|| headers.fold(OwnedHeaders::new(), OwnedHeaders::insert))
}

struct Sending<'a> {
    args: &'a ProduceArgs,
    producer: &'a BaseProducer<LogToTracing<Deliveries>>,
    deliveries: &'a Deliveries,
    headers: Option<OwnedHeaders>,
    interrupt: &'a Interrupt,
    encoding: Encoding,
    clock: SharedClock,
    lines: usize,
    sent: u64,
    stall: Stall,
    /// The message about a disk that refuses the records.
    full_disk: Option<String>,
}

impl Sending<'_> {
    fn send_all(&mut self, lines: LineSource) -> Result<(), Failure> {
        while !self.interrupt.requested() {
            self.producer.poll(Duration::ZERO);
            self.explain_refusal();
            self.check_cluster()?;
            match lines.recv_timeout(POLL) {
                Ok(chunk) => {
                    for line in chunk?.lines() {
                        self.send(&line)?;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
        }
        Ok(())
    }

    /// The leader keeps only the last reasons, so this does not wait for the end of the input.
    fn explain_refusal(&self) {
        self.deliveries.explain_refusal(|batch| refusal::reason(self, batch));
    }

    /// Returns true if a disk refuses the records that wait. They need no more time then.
    fn has_full_disk(&mut self) -> bool {
        if self.full_disk.is_none() && self.stall.is_due(self.sent, self.deliveries.reported()) {
            self.full_disk = full_disk::reason(self);
        }
        self.full_disk.is_some()
    }

    /// Returns an error if a record has timed out, or if a disk is full. Later lines would only wait as well.
    fn check_cluster(&mut self) -> Result<(), Failure> {
        if !self.deliveries.timed_out() && !self.has_full_disk() {
            return Ok(());
        }
        let reason = "gave up: the cluster did not acknowledge a record in time, and no more lines were read";
        Err(Failure::Incomplete(reason.to_owned()))
    }

    fn send(&mut self, line: &Line<'_>) -> Result<(), Failure> {
        self.lines += 1;
        if line.is_skipped {
            return Ok(());
        }
        let number = self.lines;
        let encoded = self.encoding.encode(line).map_err(|why| {
            Failure::Incomplete(format!(
                "line {number}: {why}; no more lines were sent: --raw sends lines as they are"
            ))
        })?;
        let Some((key, value)) = encoded else { return Ok(()) };
        let timestamp = self.clock.wall_ms();
        let sent = Box::new(SentLine { number, timestamp });
        let mut record =
            BaseRecord::<[u8], [u8], _>::with_opaque_to(&self.args.topic, sent).timestamp(timestamp);
        record.partition = self.args.partition;
        record.key = key.as_deref();
        record.payload = value.as_deref();
        record.headers.clone_from(&self.headers);
        for (key, value) in line.headers() {
            let headers = record.headers.take().unwrap_or_default();
            record.headers = Some(headers.insert(Header { key, value: Some(value) }));
        }
        let is_queued = enqueue(self.producer, record, POLL, || match self.interrupt.requested() {
            true => Ok(false),
            false => self.check_cluster().map(|()| true),
        })?;
        self.sent += u64::from(is_queued);
        Ok(())
    }
}

/// Waits for the delivery reports of all records that were sent. The client gives up a record after
/// `message.timeout.ms`. After an interrupt, this waits at most [`INTERRUPTED_SECONDS_MAX`], and the remaining records
/// are reported as not delivered. So they are as soon as `is_in_vain` returns true.
pub(super) fn deliver_rest<C: ProducerContext>(
    producer: &BaseProducer<C>,
    topic: &str,
    interrupt: &Interrupt,
    mut is_in_vain: impl FnMut() -> bool,
) -> Result<(), Failure> {
    let mut interrupted: Option<Stopwatch> = None;
    loop {
        match producer.flush(POLL) {
            // `in_flight_count` would not do: it also counts the client's events about its connections.
            Ok(()) => return Ok(()),
            Err(KafkaError::Flush(RDKafkaErrorCode::OperationTimedOut)) => {}
            Err(error) => return Err(Failure::kafka(format!("produce to {topic}"), &error)),
        }
        let is_late = interrupt.requested()
            && interrupted.get_or_insert_with(Stopwatch::start).seconds() > INTERRUPTED_SECONDS_MAX;
        if is_late || is_in_vain() {
            producer.purge(PurgeConfig::default().queue().inflight());
        }
    }
}
