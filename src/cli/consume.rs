//! `millstream consume`: prints the records of topics from any position, with or without a consumer group.

mod format;
pub(super) mod source;

use std::time::Duration;

use clap::Args;
use rdkafka::Message;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

use self::format::Format;
use self::source::{Source, check_stall};
use super::record_schemas::SchemaOptions;
use crate::input::units;
use crate::kafka::connection::Connection;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::Output;
use millstream_api::position::Position;

/// How long to wait for a record before checking interrupts and timeouts again.
pub(super) const POLL: Duration = Duration::from_millis(100);
/// The time between two updates of a group's offsets that no record causes.
const POSITIONS_SECONDS: f64 = 1.0;

#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    connection: Connection,

    /// A topic to read; may be repeated
    #[arg(long = "topic", short, required = true, value_name = "TOPIC")]
    topics: Vec<String>,

    /// Read this partition only; may be repeated
    #[arg(long = "partition", short, value_name = "N", conflicts_with = "group")]
    partitions: Vec<i32>,

    /// Where to begin: beginning, end, an offset, or @TIME (like 2026-01-31T12:00, or seconds or milliseconds since
    /// 1970). With a group, this applies only to partitions without a committed offset [default: end]
    #[arg(long, value_name = "POSITION")]
    from: Option<Position>,

    /// Read as a member of this group: begin at its committed offsets, and commit what was printed
    #[arg(long, short)]
    group: Option<String>,

    /// End after this many records. If --timeout ends the command earlier, it fails
    #[arg(long, short = 'n', value_name = "N")]
    max: Option<u64>,

    /// End if no record arrives for this long, like 30s or in seconds, counted from when partitions are assigned
    #[arg(long, value_name = "TIME", value_parser = units::seconds)]
    timeout: Option<Duration>,

    /// End when all records that existed at the start have been read (one topic, no group)
    #[arg(long, conflicts_with = "group")]
    until_end: bool,

    /// How to print a record: value, json, or a template with %t topic, %p partition, %o offset, %T timestamp, %k key,
    /// %v value, %h headers, \n and \t
    #[arg(long, short, default_value = "value")]
    format: Format,

    #[command(flatten)]
    schemas: SchemaOptions,
}

pub(crate) fn run(args: &ConsumeArgs, output: &mut Output) -> Result<(), Failure> {
    check(args)?;
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let format = if output.json() { &Format::Json } else { &args.format };
    let mut source = Source::open(args)?;
    let printed = print_records(args, format, &mut source, &interrupt, output);
    // The offsets of printed records are committed even if printing failed later.
    let committed = source.close();
    let printed = printed?;
    committed?;
    match args.max {
        Some(max) if printed < max && !interrupt.requested() => {
            Err(Failure::Incomplete(format!("got {printed} of {max} records")))
        }
        _ => Ok(()),
    }
}

fn check(args: &ConsumeArgs) -> Result<(), Failure> {
    if args.group.is_some() && matches!(args.from, Some(Position::Offset(_) | Position::Timestamp(_))) {
        let problem =
            "with --group, --from is beginning or end: use `millstream group reset` to move a group";
        return Err(Failure::usage(problem));
    }
    if args.until_end && args.topics.len() > 1 {
        return Err(Failure::usage("--until-end reads one topic"));
    }
    Ok(())
}

/// Prints records until there is a reason to end. Returns the number of printed records.
fn print_records(
    args: &ConsumeArgs,
    format: &Format,
    source: &mut Source,
    interrupt: &Interrupt,
    output: &mut Output,
) -> Result<u64, Failure> {
    let mut printed = 0;
    let mut decoder = args.schemas.decoder(&args.connection)?;
    let mut quiet = Stopwatch::start();
    let mut stored = Stopwatch::start();
    while !interrupt.requested() && args.max.is_none_or(|max| printed < max) && !source.at_end() {
        if stored.seconds() >= POSITIONS_SECONDS {
            source.store_positions();
            stored = Stopwatch::start();
        }
        // Records that have already arrived are printed together. The output is flushed before waiting for more.
        let next = match source.poll(Duration::ZERO) {
            None => {
                output.flush()?;
                source.poll(POLL)
            }
            next => next,
        };
        match next {
            Some(Ok(message)) => {
                format.write(&message, &mut decoder, output)?;
                source.store_offset(&message)?;
                let (partition, offset) = (message.partition(), message.offset());
                drop(message);
                source.mark_read(partition, offset);
                printed += 1;
                quiet = Stopwatch::start();
            }
            Some(Err(KafkaError::PartitionEOF(partition))) => source.reached_end(partition),
            Some(Err(error)) => {
                return Err(Failure::kafka(format!("consume {}", args.topics.join(", ")), &error));
            }
            None if !source.is_assigned() => quiet = Stopwatch::start(),
            None => {
                if args.timeout.is_some_and(|timeout| quiet.seconds() >= timeout.as_secs_f64()) {
                    break;
                }
                if args.until_end {
                    check_stall(&args.topics.join(", "), quiet.seconds())?;
                }
            }
        }
    }
    output.flush()?;
    source.skip_to_next_record();
    Ok(printed)
}

/// Returns true for errors that the client recovers from by itself: it reconnects, and rejoins its group.
pub(super) fn is_transient(error: &KafkaError) -> bool {
    matches!(
        error.rdkafka_error_code(),
        Some(
            RDKafkaErrorCode::BrokerTransportFailure
                | RDKafkaErrorCode::AllBrokersDown
                // A broker that stops also ends handshakes. Wrong certificates were found at the first contact.
                | RDKafkaErrorCode::SSL
                | RDKafkaErrorCode::OperationTimedOut
                | RDKafkaErrorCode::Resolve
                | RDKafkaErrorCode::LeaderNotAvailable
                | RDKafkaErrorCode::NotLeaderForPartition
                | RDKafkaErrorCode::CoordinatorLoadInProgress
                | RDKafkaErrorCode::CoordinatorNotAvailable
                | RDKafkaErrorCode::NotCoordinator
        )
    )
}
