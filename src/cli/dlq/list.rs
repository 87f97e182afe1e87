//! `millstream dlq list`: the number of dead letters in each topic, and their causes.

use std::collections::BTreeMap;

use clap::Args;
use millstream_api::route;
use millstream_api::status::{NotRunning, Status};
use millstream_base::gather::Gather as _;
use millstream_runtime::printable::printable;
use serde::Serialize;

use super::reader::{self, Next, Reader};
use crate::admin::client::{AdminClient, AdminConnection};
use crate::kafka::connection::Connection;
use crate::kafka::queries::Cluster;
use crate::terminal::failure::Failure;
use crate::terminal::interrupt::Interrupt;
use crate::terminal::output::{Output, Table, or_dash, remark};
use millstream_api::timestamp;
use millstream_pipelines::dead_letters::{Error, Letter};

/// Most causes that are counted separately. The others are counted as one.
const CAUSES_MAX: usize = 200;
/// Most causes that the text output shows.
const CAUSES_SHOWN: usize = 10;
/// Longest part of a reason that identifies a cause. The details of a record are often at the end of the reason.
const REASON_BYTES_MAX: usize = 120;
const OTHER: &str = "others";

#[derive(Debug, Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    admin: AdminConnection,

    #[command(flatten)]
    connection: Connection,

    /// How many of a topic's newest letters to read, to count their causes
    #[arg(long, value_name = "N", default_value = "10000")]
    scan: u64,
}

#[derive(Debug, Serialize)]
struct Topic {
    topic: String,
    /// The stages that write to the topic, as PIPELINE.STAGE.
    stages: Vec<String>,
    letters: u64,
    partitions: Vec<Partition>,
    /// Number of letters whose causes were counted.
    scanned: u64,
    /// The most frequent cause first.
    causes: Vec<Count>,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: i32,
    /// Offsets that were not scanned count as letters, although transactions and compaction leave some without one.
    letters: i64,
    start: i64,
    end: i64,
    oldest_ms: Option<i64>,
    newest_ms: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Cause {
    stage: String,
    plugin: Option<String>,
    reason: String,
}

#[derive(Debug, PartialEq, Serialize)]
struct Count {
    #[serde(flatten)]
    cause: Cause,
    letters: u64,
}

pub(super) fn run(args: &ListArgs, output: &mut Output) -> Result<(), Failure> {
    let interrupt = Interrupt::watch().map_err(Failure::Signals)?;
    let status = AdminClient::new(&args.admin).call(&route::GetStatus::request())?;
    for NotRunning { pipeline: name, .. } in &status.not_running {
        remark(format_args!("pipeline {name} does not run: its dead letter topics are not known"));
    }
    let cluster = Cluster::connect(&args.connection)?;
    let mut topics = Vec::new();
    for (topic, stages) in letter_topics(&status) {
        let reader =
            Reader { connection: &args.connection, cluster: &cluster, topic: &topic, interrupt: &interrupt };
        match cluster.find_topic(&topic)? {
            Some(_) => topics.push(inspect(args, &reader, stages)?),
            None => remark(format_args!("topic {topic} of {} does not exist", stages.join(", "))),
        }
    }
    match output.json() {
        true => output.document(&topics),
        false => print(&topics, output),
    }
}

/// Returns the dead letter topics, each with the stages that write to it.
fn letter_topics(status: &Status) -> BTreeMap<String, Vec<String>> {
    let mut topics = BTreeMap::<String, Vec<String>>::new();
    for stage in &status.stages {
        if let Some(topic) = &stage.dead_letter {
            topics.entry(topic.clone()).or_default().push(format!("{}.{}", stage.pipeline, stage.stage));
        }
    }
    topics
}

fn inspect(args: &ListArgs, reader: &Reader<'_>, stages: Vec<String>) -> Result<Topic, Failure> {
    let held = reader.offset_ranges(None)?;
    let mut oldest = BTreeMap::new();
    reader.read(&held, |letter| {
        oldest.insert(letter.partition, letter.timestamp);
        Ok(Next::OtherPartition)
    })?;
    let (mut newest, mut causes) = (BTreeMap::new(), Causes::default());
    let scanned = reader::newest_ranges(&held, args.scan);
    let mut letters: BTreeMap<i32, i64> =
        scanned.iter().map(|(partition, range)| (*partition, range.start - held[partition].start)).gather();
    reader.read(&scanned, |letter| {
        newest.insert(letter.partition, letter.timestamp);
        *letters.entry(letter.partition).or_default() += 1;
        if args.scan > 0 {
            causes.count(&letter);
        }
        Ok(Next::Letter)
    })?;
    let partition = |(partition, range): (i32, std::ops::Range<i64>)| Partition {
        partition,
        letters: letters[&partition],
        start: range.start,
        end: range.end,
        oldest_ms: oldest.get(&partition).copied().flatten(),
        newest_ms: newest.get(&partition).copied().flatten(),
    };
    let partitions: Vec<Partition> = held.into_iter().map(partition).collect();
    let letters = partitions.iter().map(|partition| partition.letters.unsigned_abs()).sum();
    let topic = reader.topic.to_owned();
    Ok(Topic { topic, stages, letters, partitions, scanned: causes.scanned, causes: causes.sorted() })
}

/// Counts letters by cause. Each letter may have a cause of its own, so the number of causes is limited.
#[derive(Default)]
struct Causes {
    scanned: u64,
    counts: BTreeMap<Cause, u64>,
    others: u64,
}

impl Causes {
    fn count(&mut self, letter: &Letter) {
        self.scanned += 1;
        let cause = match &letter.error {
            Some(Error { reason, plugin, stage, .. }) => Cause {
                stage: stage.clone(),
                plugin: plugin.clone(),
                reason: printable(reason, REASON_BYTES_MAX),
            },
            None => Cause { stage: String::new(), plugin: None, reason: "not a dead letter".to_owned() },
        };
        if self.counts.len() >= CAUSES_MAX && !self.counts.contains_key(&cause) {
            self.others += 1;
            return;
        }
        *self.counts.entry(cause).or_default() += 1;
    }

    fn sorted(self) -> Vec<Count> {
        let count = |(cause, letters)| Count { cause, letters };
        let mut counts: Vec<Count> = self.counts.into_iter().map(count).collect();
        counts.sort_by_key(|count| std::cmp::Reverse(count.letters));
        if self.others > 0 {
            let cause = Cause { stage: String::new(), plugin: None, reason: OTHER.to_owned() };
            counts.push(Count { cause, letters: self.others });
        }
        counts
    }
}

fn print(topics: &[Topic], output: &mut Output) -> Result<(), Failure> {
    if topics.is_empty() {
        return output
            .line("no stage has a dead letter topic: `on_error: {dead_letter: TOPIC}` gives it one");
    }
    let time = |ms: Option<i64>| ms.map_or_else(|| "-".to_owned(), timestamp::format);
    let mut table = Table::new(["TOPIC", "PARTITION", "LETTERS", "OLDEST", "NEWEST", "STAGES"]);
    for topic in topics {
        let stages = topic.stages.join(", ");
        for &Partition { partition, letters, oldest_ms, newest_ms, .. } in &topic.partitions {
            table.row([&topic.topic, &partition, &letters, &time(oldest_ms), &time(newest_ms), &stages]);
        }
    }
    output.line(table)?;
    for topic in topics.iter().filter(|topic| topic.scanned > 0) {
        let of = if topic.scanned < topic.letters { format!(" of {}", topic.letters) } else { String::new() };
        output.line(format_args!("\n{}: causes of the newest {}{of}", topic.topic, topic.scanned))?;
        let mut table = Table::new(["LETTERS", "STAGE", "PLUGIN", "REASON"]);
        for Count { cause, letters } in topic.causes.iter().take(CAUSES_SHOWN) {
            table.row([&letters, &cause.stage, &or_dash(cause.plugin.as_ref()), &cause.reason]);
        }
        output.line(table)?;
        if topic.causes.len() > CAUSES_SHOWN {
            output.line(format_args!(
                "and {} more causes: --json has them",
                topic.causes.len() - CAUSES_SHOWN
            ))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use millstream_pipelines::dead_letters::examples::letter;

    #[test]
    fn dead_letter_topics_come_from_the_stages() {
        let status = json!({"stages": [
            {"pipeline": "p", "stage": "a", "dead_letter": "dead"},
            {"pipeline": "p", "stage": "b", "dead_letter": null},
            {"pipeline": "q", "stage": "c", "dead_letter": "dead"},
        ]});
        let topics = letter_topics(&serde_json::from_value(status).unwrap());
        assert_eq!(topics, BTreeMap::from([("dead".to_owned(), vec!["p.a".to_owned(), "q.c".to_owned()])]));
    }

    #[test]
    fn causes_are_safe_to_print() {
        let mut causes = Causes::default();
        let letters = millstream_pipelines::dead_letters::examples::letters_with_control_characters();
        letters.iter().for_each(|letter| causes.count(letter));
        for Count { cause: Cause { stage, plugin, reason }, .. } in causes.sorted() {
            let shown = [stage, plugin.unwrap_or_default(), reason].concat();
            assert!(!shown.contains(char::is_control) && !shown.contains('\u{202e}'), "{shown:?}");
        }
    }

    #[test]
    fn causes_are_counted_and_bounded() {
        let mut causes = Causes::default();
        (0..3).for_each(|_| causes.count(&letter("often")));
        (0..CAUSES_MAX + 4).for_each(|at| causes.count(&letter(&format!("once {at}"))));
        causes.count(&letter("often"));
        assert_eq!(causes.scanned, 4 + CAUSES_MAX as u64 + 4);
        let counts = causes.sorted();
        assert_eq!((counts[0].cause.reason.as_str(), counts[0].letters), ("often", 4));
        let last = counts.last().unwrap();
        assert_eq!((last.cause.reason.as_str(), last.letters), (OTHER, 5));
        assert_eq!(counts.len(), CAUSES_MAX + 1);
    }
}
