//! `millstream dlq replay`: writes dead letters back to the topics that they came from, as the original records.
//!
//! Letters are sent in chunks. When the cluster has acknowledged a chunk, the offsets after it are committed for a
//! consumer group of the replay. A replay ends at a letter that can't be sent. Then each partition's offset is
//! committed up to its first letter that failed. The next replay continues from there, and repeats later letters even
//! if the cluster has already acknowledged them.

mod delivery;
mod filter;
mod report;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

use clap::Args;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord};

use self::delivery::{Deliveries, Place, Refused, positions};
use self::filter::Filter;
use self::report::Report;
use super::reader::{self, Next};
use crate::cli::produce::{deliver_rest, fatal_reason, not_sent, producer};
use crate::kafka::connection::Connection;
use crate::kafka::delivery::DeliveryContext;
use crate::kafka::queries::{Cluster, Committed, TopicPartition};
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, remark};
use millstream_api::position::Position;
use millstream_pipelines::dead_letters::{Error, Letter, Replayed, replay_group};

/// Most letters, and most bytes, that are sent before the replay waits for the cluster.
const CHUNK_LETTERS_MAX: u64 = 500;
const CHUNK_BYTES_MAX: usize = 8 * 1024 * 1024;

/// High enough that the client refuses no record. The client would compare the limit with the uncompressed record,
/// while the topic's limit is about the compressed one. So the cluster decides.
const MESSAGE_BYTES_MAX: &str = "1000000000";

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

pub(super) fn run(args: &ReplayArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let cluster = Cluster::connect(&args.connection)?;
    if args.to.as_ref() == Some(&args.topic) {
        return Err(Failure::Usage(
            "--to names the topic that already holds these dead letters: name another one".to_owned(),
        ));
    }
    let held = reader::offset_ranges(&cluster, &args.topic, args.filter.partition)?;
    // A filtered replay is about some letters only, so it does not commit offsets.
    let group = args.filter.is_empty().then(|| replay_group(&args.topic));
    let progress = match &group {
        Some(group) => Some(Cluster::connect_for_group(&args.connection, group)?),
        None => None,
    };
    let replayed = progress.as_ref().map(|progress| replayed(args, progress, &held)).transpose()?;
    let ranges = ranges(args, &cluster, held, replayed.as_ref())?;
    let deliveries = Arc::new(Deliveries::default());
    let settings = [
        ("acks", "all"),
        ("enable.idempotence", "true"),
        // A record may have fitted its topic only because it was compressed.
        ("compression.type", "zstd"),
        ("message.max.bytes", MESSAGE_BYTES_MAX),
    ];
    let mut replay = Replay {
        args,
        interrupt: &interrupt,
        cluster: &cluster,
        producer: producer(&args.connection, &settings, DeliveryContext(Arc::clone(&deliveries)))?,
        deliveries,
        progress,
        replayed: replayed.unwrap_or_default(),
        targets: BTreeMap::new(),
        chunk: Chunk::default(),
        report: Report::new(&args.topic, group, args.dry_run),
    };
    let read =
        reader::read(&args.connection, &args.topic, &ranges, &interrupt, |letter| replay.visit(&letter));
    let replayed = match read {
        Ok(whole) => replay.end(whole, &ranges),
        // Letters that were sent before the failure count. If one of them was refused, it comes first, and its failure
        // is reported.
        Err(failure) => replay.end_chunk().and(Err(failure)),
    };
    let Replay { mut report, deliveries, .. } = replay;
    if !args.dry_run {
        report.delivered = deliveries.delivered();
    }
    report.interrupted = interrupt.requested();
    if report.group.is_some() {
        // If this number can't be read, the replay has still succeeded.
        report.left = left(args, &cluster, &ranges, &report.positions, &interrupt).ok();
    }
    // The report is printed after a failure, too. Then the replay's failure takes precedence over that of printing.
    let printed = report.print(output);
    replayed.and(printed)
}

/// Returns the letters that earlier replays have sent, by partition.
fn replayed(
    args: &ReplayArgs,
    progress: &Cluster,
    held: &BTreeMap<i32, Range<i64>>,
) -> Result<BTreeMap<i32, Replayed>, Failure> {
    let partitions: Vec<TopicPartition> = held.keys().map(|index| (args.topic.clone(), *index)).collect();
    let committed = progress.committed(&partitions)?.into_iter();
    Ok(committed.map(|((_, partition), of)| (partition, Replayed::new(of.offset, &of.metadata))).collect())
}

/// Returns the offsets to read: from the end of the last replay on, or those that the filter selects.
fn ranges(
    args: &ReplayArgs,
    cluster: &Cluster,
    mut held: BTreeMap<i32, Range<i64>>,
    replayed: Option<&BTreeMap<i32, Replayed>>,
) -> Result<BTreeMap<i32, Range<i64>>, Failure> {
    if let Some(replayed) = replayed {
        let committed = replayed.iter().map(|(partition, replayed)| (*partition, replayed.offset()));
        let from_start = skip_replayed(&mut held, &committed.collect());
        if !from_start.is_empty() {
            remark(first_replay_remark(&from_start));
        }
        return Ok(held);
    }
    if let (Some(partition), Some(offset)) = (args.filter.partition, args.filter.offset) {
        let range = held.get(&partition).filter(|range| range.contains(&offset));
        if range.is_none() {
            let action = format!("read {}", args.topic);
            let reason = format!("there is no letter at partition {partition} offset {offset}");
            return Err(Failure::Client { action, reason });
        }
        return Ok(BTreeMap::from([(partition, offset..offset + 1)]));
    }
    reader::ranges_from(cluster, &args.topic, held, args.filter.from.unwrap_or(Position::Beginning))
}

/// Moves the start of each range in `held` to the committed offset. Returns the partitions that have letters but no
/// committed offset.
fn skip_replayed(held: &mut BTreeMap<i32, Range<i64>>, committed: &BTreeMap<i32, i64>) -> Vec<i32> {
    let mut from_start = Vec::new();
    for (partition, range) in held {
        match committed.get(partition) {
            Some(offset) => range.start = (*offset).clamp(range.start, range.end),
            None if range.is_empty() => {}
            None => from_start.push(*partition),
        }
    }
    from_start
}

fn first_replay_remark(partitions: &[i32]) -> String {
    let partitions: Vec<String> = partitions.iter().map(i32::to_string).collect();
    format!(
        "begins with the first letter of partition {}: no replay is remembered there (it is forgotten when nobody \
         replays for the cluster's offsets.retention.minutes)",
        partitions.join(", ")
    )
}

/// Returns the number of letters that are left for the next replay.
fn left(
    args: &ReplayArgs,
    cluster: &Cluster,
    ranges: &BTreeMap<i32, Range<i64>>,
    positions: &BTreeMap<i32, i64>,
    interrupt: &Interrupt,
) -> Result<u64, Failure> {
    let mut left = reader::offset_ranges(cluster, &args.topic, None)?;
    for (partition, held) in &mut left {
        let from = positions.get(partition).copied().or(ranges.get(partition).map(|range| range.start));
        held.start = from.unwrap_or(held.start).clamp(held.start, held.end);
    }
    reader::count(&args.connection, &args.topic, &left, interrupt)
}

struct Replay<'a> {
    args: &'a ReplayArgs,
    interrupt: &'a Interrupt,
    cluster: &'a Cluster,
    producer: BaseProducer<DeliveryContext<Deliveries>>,
    deliveries: Arc<Deliveries>,
    /// Commits the offsets up to which letters are replayed; none for a filtered replay.
    progress: Option<Cluster>,
    /// The letters that are done, including single ones that were replayed through the admin listener.
    replayed: BTreeMap<i32, Replayed>,
    /// Number of partitions of each topic that was written to.
    targets: BTreeMap<String, i32>,
    chunk: Chunk,
    report: Report,
}

/// Letters that were sent since the replay last waited for the cluster.
#[derive(Default)]
struct Chunk {
    letters: u64,
    bytes: usize,
    /// The topic of the last record, for error messages.
    topic: String,
    /// The next offset to read in each partition of the dead letter topic.
    next: BTreeMap<i32, i64>,
}

impl Replay<'_> {
    fn visit(&mut self, letter: &Letter) -> Result<Next, Failure> {
        if !self.args.filter.matches(letter) {
            self.report.others += 1;
            return Ok(Next::Letter);
        }
        match (letter.incomplete(), &letter.error) {
            _ if self.replayed.get(&letter.partition).is_some_and(|replayed| replayed.has(letter)) => {}
            (None, Some(error)) => {
                self.send(letter, error)
                    .map_err(|failure| self.stopped(letter.partition, letter.offset, &failure))?;
            }
            (why, _) => self.report.count_unreplayable(letter, why.unwrap_or_default()),
        }
        self.chunk.next.insert(letter.partition, letter.offset + 1);
        if self.chunk.letters >= CHUNK_LETTERS_MAX || self.chunk.bytes >= CHUNK_BYTES_MAX {
            self.end_chunk()?;
        }
        Ok(Next::Letter)
    }

    fn send(&mut self, letter: &Letter, error: &Error) -> Result<(), Failure> {
        let topic = self.args.to.as_ref().unwrap_or(&error.topic);
        let partitions = self.partitions_of(topic)?;
        // The original partition, so that records with the same key stay together, whatever partitioner their producer
        // used.
        let partition =
            (*topic == error.topic && (0..partitions).contains(&error.partition)).then_some(error.partition);
        self.report.count(topic, letter, error);
        if self.args.dry_run {
            return Ok(());
        }
        let bytes = letter.key.as_ref().map_or(0, Vec::len) + letter.value.as_ref().map_or(0, Vec::len);
        let place = Box::new(Place { partition: letter.partition, offset: letter.offset });
        let mut record = BaseRecord::<[u8], [u8], Box<Place>>::with_opaque_to(topic, place);
        record.partition = partition;
        record.key = letter.key.as_deref();
        record.payload = letter.value.as_deref();
        record.timestamp = if self.args.new_timestamps { None } else { letter.original_timestamp() };
        record.headers = headers(letter);
        self.producer.send(record).map_err(|(error, _)| not_sent(&self.producer, topic, &error))?;
        self.chunk.letters += 1;
        self.chunk.bytes += bytes;
        self.chunk.topic.clone_from(topic);
        Ok(())
    }

    fn partitions_of(&mut self, topic: &str) -> Result<i32, Failure> {
        if let Some(partitions) = self.targets.get(topic) {
            return Ok(*partitions);
        }
        let Some(found) = self.cluster.find_topic(topic)? else {
            return Err(Failure::Client {
                action: format!("replay to {topic}"),
                reason: "the topic does not exist: create it, or name another one with --to".to_owned(),
            });
        };
        let partitions = i32::try_from(found.partitions.len()).unwrap_or(i32::MAX);
        self.targets.insert(topic.to_owned(), partitions);
        Ok(partitions)
    }

    /// Waits until the cluster has acknowledged the chunk, and commits the offsets after it.
    fn end_chunk(&mut self) -> Result<(), Failure> {
        let chunk = std::mem::take(&mut self.chunk);
        if self.args.dry_run {
            return Ok(());
        }
        deliver_rest(&self.producer, &chunk.topic, self.interrupt, || false)?;
        let mut refused = self.deliveries.take_refused();
        if let Some(reason) = fatal_reason(&self.producer) {
            refused.values_mut().for_each(|refused| refused.reason.clone_from(&reason));
        }
        let next = positions(chunk.next, &refused);
        if let Some(progress) = &self.progress
            && !next.is_empty()
        {
            let committed = |(partition, offset): (&i32, &i64)| {
                let replayed = self.replayed.entry(*partition).or_default();
                replayed.advance(*offset);
                (
                    (self.args.topic.clone(), *partition),
                    Committed { offset: *offset, metadata: replayed.metadata() },
                )
            };
            progress.commit_with_metadata(&next.iter().map(committed).collect())?;
            self.report.positions.extend(next);
        }
        match refused.first_key_value() {
            Some((partition, first)) => Err(self.stopped(*partition, first.offset, &remedy(first))),
            None => Ok(()),
        }
    }

    /// Returns the failure of a replay that stopped at a letter. It names the letter, the reason, and the command that
    /// skips the letter.
    fn stopped(&self, partition: i32, offset: i64, why: &dyn Display) -> Failure {
        let topic = &self.args.topic;
        let past = match &self.report.group {
            Some(group) => format!(
                "; to go past it: `millstream group reset {group} --topic {topic} --partition {partition} --to {} \
                 --execute`",
                offset + 1
            ),
            None => String::new(),
        };
        Failure::Incomplete(format!(
            "stopped at the dead letter in {topic} partition {partition} offset {offset}: {why}{past}"
        ))
    }

    /// Ends the replay. `whole` is true if all letters in `ranges` have been read.
    fn end(&mut self, whole: bool, ranges: &BTreeMap<i32, Range<i64>>) -> Result<(), Failure> {
        if whole {
            // This also commits the end of ranges without letters. A group's offsets expire unless they are committed
            // again, and then the next replay would begin with the first letter.
            self.chunk.next.extend(ranges.iter().map(|(partition, range)| (*partition, range.end)));
        }
        self.end_chunk()
    }
}

fn headers(letter: &Letter) -> Option<OwnedHeaders> {
    if letter.headers.is_empty() {
        return None;
    }
    let empty = OwnedHeaders::new_with_capacity(letter.headers.len());
    let insert = |headers: OwnedHeaders, (key, value): &(String, Option<Vec<u8>>)| {
        headers.insert(Header { key, value: value.as_ref() })
    };
    Some(letter.headers.iter().fold(empty, insert))
}

/// Formats the reason why the cluster refused a letter, and what to do.
fn remedy(Refused { reason, code, .. }: &Refused) -> String {
    let remedy = match code {
        Some(RDKafkaErrorCode::InvalidTimestamp) => {
            "the topic does not take the records' original timestamps: pass --new-timestamps, or raise the topic's \
             message.timestamp.before.max.ms and message.timestamp.after.max.ms, and replay again"
        }
        _ => "replay again when that is fixed, or to another topic with --to",
    };
    format!("the cluster refused the record ({reason}): {remedy}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_goes_on_where_the_last_one_ended() {
        let mut held = BTreeMap::from([(0, 5..9), (1, 5..9), (2, 5..9), (3, 5..9), (4, 9..9)]);
        let from_start = skip_replayed(&mut held, &BTreeMap::from([(0, 7), (1, 3), (2, 12)]));
        assert_eq!(held, BTreeMap::from([(0, 7..9), (1, 5..9), (2, 9..9), (3, 5..9), (4, 9..9)]));
        assert_eq!(from_start, [3], "one without letters has no first one");
        assert!(first_replay_remark(&[0, 3]).starts_with("begins with the first letter of partition 0, 3: "));
    }

    #[test]
    fn a_refused_timestamp_has_advice_of_its_own() {
        let of = |code| remedy(&Refused { offset: 0, reason: "r".to_owned(), code });
        assert!(of(Some(RDKafkaErrorCode::InvalidTimestamp)).contains("--new-timestamps"));
        assert!(of(Some(RDKafkaErrorCode::MessageSizeTooLarge)).contains("(r): replay again"));
        assert!(!of(None).contains("--new-timestamps"));
    }
}
