//! `millstream bench`: measures the throughput and the latency of any Kafka-compatible cluster.
//!
//! Each bench creates a topic of its own and deletes it afterwards, unless the arguments say otherwise. Payloads are
//! generated before the clock starts, and sending a record allocates no memory. With a rate, the load is an open loop:
//! a record is due at its time whether or not the cluster keeps up, and its latency counts from then. So a stall is not
//! hidden because the sender waits for it.

mod consume;
mod latency;
mod load;
mod payload;
mod percentiles;
mod produce;
mod report;
mod topic;

use clap::{Args, Subcommand};
use millstream_units::Unit;

use super::produce::Delivery;
use crate::input::units::{self, within};
use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// Measure how many records per second a topic takes; with --rate, also the delivery latency
    Produce(produce::ProduceArgs),
    /// Measure how many records per second can be read from a topic
    Consume(consume::ConsumeArgs),
    /// Measure the end-to-end latency: from the time when a record is due until a consumer has it
    Latency(latency::LatencyArgs),
}

/// The topic that the records go to.
#[derive(Clone, Debug, Args)]
struct TopicArgs {
    #[command(flatten)]
    connection: Connection,

    /// The topic to use [default: a new one for this bench]. A topic that the bench creates is deleted afterwards
    #[arg(long, short)]
    topic: Option<String>,

    /// Number of partitions of a new topic
    #[arg(long, short, default_value_t = 6, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,

    /// Number of replicas of each partition of a new topic [default: the cluster's default]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    replication_factor: Option<i32>,

    /// A setting of a new topic, such as flush.messages=1; may be repeated
    #[arg(long, value_name = "NAME=VALUE", value_parser = units::topic_setting)]
    config: Vec<(String, String)>,

    /// Keep the topic that the bench creates
    #[arg(long)]
    keep: bool,
}

/// The records to send, and how.
#[derive(Clone, Debug, Args)]
struct LoadArgs {
    /// Total number of records
    #[arg(long, short = 'n', default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    records: u64,

    /// Size of a record's value, like 100 or 64KiB
    #[arg(long, short, default_value_t = 1024, value_name = "BYTES", value_parser = size)]
    size: usize,

    #[command(flatten)]
    delivery: Delivery,

    /// How long the client waits for more records before it sends a batch
    #[arg(long, default_value_t = 5.0, value_name = "MS", value_parser = units::fractional_ms)]
    linger_ms: f64,

    /// Largest size of a batch
    #[arg(long, default_value_t = 262_144, value_name = "BYTES", value_parser = within(Unit::Bytes, 1..=2_147_483_647))]
    batch_bytes: u64,

    /// Memory for records that wait in the client to be sent
    #[arg(long, default_value_t = 268_435_456, value_name = "BYTES", value_parser = within(Unit::Bytes, 1_048_576..=2_147_483_647))]
    buffer_bytes: u64,

    /// Send records without keys: the client then fills a batch for one partition after another
    #[arg(long)]
    no_key: bool,

    /// Number of different keys [default: each record has its own]
    #[arg(long, value_name = "N", conflicts_with = "no_key", value_parser = clap::value_parser!(u64).range(1..))]
    keys: Option<u64>,

    /// Send JSON objects, with a number in `status`, instead of text
    #[arg(long)]
    json_values: bool,

    /// Use an idempotent producer, so that retries leave no duplicates (needs --acks all)
    #[arg(long)]
    idempotent: bool,

    /// Send the records in transactions, and commit each after this time (needs --acks all). The client then holds back
    /// at most 8 MiB of records, or two batches, so that a commit does not wait long for them
    #[arg(long, value_name = "MS", value_parser = within(Unit::Milliseconds, 1..=30_000))]
    transaction_ms: Option<u64>,
}

impl LoadArgs {
    fn is_idempotent(&self) -> bool {
        self.idempotent || self.transaction_ms.is_some()
    }

    fn shape(&self) -> payload::Shape {
        if self.json_values { payload::Shape::Json } else { payload::Shape::Text }
    }

    /// Fails if the value is too small for the members that each JSON object has.
    fn check_size(&self) -> Result<(), Failure> {
        let bytes_min = self.shape().bytes_min();
        if self.size < bytes_min {
            return Err(Failure::Usage(format!("--size must be at least {bytes_min} with --json-values")));
        }
        Ok(())
    }
}

/// Largest value. Payloads are slices of a buffer that is filled before the clock starts.
const RECORD_BYTES_MAX: u64 = 64 * 1024 * 1024;

fn size(text: &str) -> Result<usize, String> {
    within(Unit::Bytes, 0..=RECORD_BYTES_MAX)(text).map(|bytes| bytes as usize)
}

pub(crate) fn run(command: BenchCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        BenchCommand::Produce(args) => produce::run(&args, output),
        BenchCommand::Consume(args) => consume::run(&args, output),
        BenchCommand::Latency(args) => latency::run(&args, output),
    }
}
