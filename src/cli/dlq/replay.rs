//! `millstream dlq replay`: writes dead letters back to the topics that they came from, as the original records.
//!
//! The replay itself is that of the console. A broker of Millstream runs it for the command's Kafka user. On another
//! Kafka, it runs in this process.

mod report;

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use millstream_api::dead_letters::{LetterFilter, LetterPlace, ReplayOutcome, ReplayRequest};
use millstream_api::position::Position;
use millstream_base::gather::Gather as _;
use millstream_codecs::query::Query;
use millstream_dead_letters::replay_without_node;
use millstream_pipelines::dead_letters::{Replayed, replay_group};

use self::report::Report;
use super::reader::Reader;
use crate::kafka::connection::Connection;
use crate::kafka::queries::{Cluster, Ranges};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, joined, remark};

/// The pause after the user's quota was used up.
const QUOTA_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    #[command(flatten)]
    connection: Connection,

    /// The dead letter topic: `millstream dlq list` shows all
    topic: String,

    #[command(flatten)]
    filter: Filter,

    /// Write all records to this topic instead of their original topics
    #[arg(long, value_name = "TOPIC")]
    to: Option<String>,

    /// Use the current time as the records' timestamp, for topics that refuse the original one
    #[arg(long)]
    new_timestamps: bool,

    /// Show which records would be written, and write none
    #[arg(long)]
    dry_run: bool,
}

/// Conditions that a letter must meet, all of them. Without any, a replay continues where the last one ended.
#[derive(Debug, Clone, Args)]
struct Filter {
    /// Replay letters of this partition
    #[arg(long, short, value_name = "P")]
    partition: Option<i32>,

    /// Replay the letter at this offset
    #[arg(long, short, value_name = "O", requires = "partition", conflicts_with = "from")]
    offset: Option<i64>,

    /// Replay letters from this position on: beginning, an offset, or @TIME (like 2026-01-31T12:00, or seconds or
    /// milliseconds since 1970)
    #[arg(long, value_name = "POSITION")]
    from: Option<Position>,

    /// Replay letters that any version of this plugin rejected
    #[arg(long, value_name = "NAME")]
    plugin: Option<String>,

    /// Replay letters of this stage, given as STAGE or PIPELINE.STAGE
    #[arg(long, value_name = "STAGE")]
    stage: Option<String>,

    /// Replay letters whose reason contains this text
    #[arg(long, value_name = "TEXT")]
    reason_contains: Option<String>,
}

impl Filter {
    /// Returns none if no condition is set.
    fn conditions(&self) -> Option<LetterFilter> {
        let Self { partition, offset, from, plugin, stage, reason_contains } = self.clone();
        let filter = LetterFilter { partition, offset, from, plugin, stage, reason_contains };
        (filter != LetterFilter::default()).then_some(filter)
    }
}

pub(super) fn run(args: &ReplayArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let ReplayArgs { connection, topic, .. } = args;
    let reader = Reader { connection, cluster: &Cluster::connect(connection)?, topic, interrupt: &interrupt };
    if args.to.as_ref() == Some(&args.topic) {
        return Err(Failure::usage(
            "--to names the topic that already holds these dead letters: name another one",
        ));
    }
    let held = reader.offset_ranges(args.filter.partition)?;
    // A filtered replay is about some letters only, so it does not commit offsets.
    let group = args.filter.conditions().is_none().then(|| replay_group(&args.topic));
    let progress = group.as_ref().map(|group| Cluster::connect_for_group(connection, group)).transpose()?;
    if let Some(progress) = &progress {
        let replayed = replayed(topic, progress, &held)?;
        let is_new = |partition: &i32| !held[partition].is_empty() && !replayed.contains_key(partition);
        let from_start: Vec<i32> = held.keys().copied().filter(is_new).collect();
        if !from_start.is_empty() {
            remark(format_args!(
                "begins with the first letter of partition {}: no replay is remembered there (it is forgotten when \
                 nobody replays for the cluster's offsets.retention.minutes)",
                joined(from_start, ", ")
            ));
        }
    } else if !args.dry_run {
        remark("a replay with a filter is not remembered: another replay can send the same letters");
    }
    let mut report = Report::new(&args.topic, group, args.dry_run);
    let result = replay(args, &interrupt, &mut report);
    report.interrupted = interrupt.requested();
    // If these numbers can't be read, the replay has still succeeded.
    if let Some(Ok(replayed)) = progress.map(|progress| replayed(topic, &progress, &held)) {
        report.left = left(&reader, &replayed).ok();
        if !args.dry_run {
            report.positions = replayed.iter().map(|(partition, of)| (*partition, of.offset())).gather();
        }
    }
    // The report is printed after a failure, too. Then the replay's failure takes precedence over that of printing.
    let printed = report.print(output);
    result.and(printed)
}

/// Sends requests, which take a few seconds each, until the replay is complete.
fn replay(args: &ReplayArgs, interrupt: &Interrupt, report: &mut Report) -> Result<(), Failure> {
    let requests = args.connection.requests()?;
    let failed = |reason| Failure::client(format!("replay {}", args.topic), reason);
    let mut request = ReplayRequest {
        filter: args.filter.conditions(),
        to: args.to.clone(),
        new_timestamps: args.new_timestamps,
        dry_run: args.dry_run,
        ..ReplayRequest::default()
    };
    while !interrupt.requested() {
        let query = Query::Replay { topic: args.topic.clone(), request: Box::new(request.clone()) };
        let answer = requests
            .query_once(&query)
            .map_err(|error| failed(format!("can't {error}; further letters may have been written")))?;
        let outcome = answer.transpose().map_err(failed)?.flatten().unwrap_or_else(|| {
            requests.with_connector(|connector| replay_without_node(connector, &args.topic, request.clone()))
        });
        report.add(&outcome);
        match &outcome.error {
            Some(_) if outcome.is_throttled && outcome.cursor.is_some() => std::thread::sleep(QUOTA_WAIT),
            Some(why) => {
                return Err(stopped(args, report, &outcome, why).unwrap_or_else(|| failed(why.clone())));
            }
            None if outcome.cursor.is_none() => break,
            None => {}
        }
        request.cursor = outcome.cursor;
    }
    Ok(())
}

/// Returns the letters that earlier replays have sent, by partition.
fn replayed(topic: &str, progress: &Cluster, held: &Ranges) -> Result<BTreeMap<i32, Replayed>, Failure> {
    let partitions: Vec<_> = held.keys().map(|index| (topic.to_owned(), *index)).collect();
    let committed = progress.committed(&partitions)?.into_iter();
    Ok(committed.map(|((_, partition), of)| (partition, Replayed::new(of.offset, &of.metadata))).gather())
}

/// Returns the number of letters that are left for the next replay.
fn left(reader: &Reader<'_>, replayed: &BTreeMap<i32, Replayed>) -> Result<u64, Failure> {
    let mut left = reader.offset_ranges(None)?;
    for (partition, held) in &mut left {
        held.start = replayed.get(partition).map_or(held.start, Replayed::offset).clamp(held.start, held.end);
    }
    reader.count_waiting(&left, replayed)
}

/// Returns the failure of a replay that stopped at a letter. It names the letter, the reason, and what to do.
fn stopped(args: &ReplayArgs, report: &Report, outcome: &ReplayOutcome, why: &str) -> Option<Failure> {
    let LetterPlace { partition, offset } = outcome.stopped_at?;
    let topic = &args.topic;
    let remedy = if outcome.needs_new_timestamps {
        "pass --new-timestamps, or raise the topic's message.timestamp.before.max.ms and \
         message.timestamp.after.max.ms, and replay again"
    } else {
        "replay again when that is fixed, or to another topic with --to"
    };
    let past = match &report.group {
        // A reset would also skip the letters that were withheld.
        Some(_) if report.withheld > 0 => "; to go past it, dismiss it in the console".to_owned(),
        Some(group) => format!(
            "; to go past it: `millstream group reset {group} --topic {topic} --partition {partition} --to {} \
             --execute`",
            offset + 1
        ),
        None => String::new(),
    };
    Some(Failure::Incomplete(format!(
        "stopped at the dead letter in {topic} partition {partition} offset {offset}: {why}; {remedy}{past}"
    )))
}
