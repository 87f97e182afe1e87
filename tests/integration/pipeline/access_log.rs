//! The pipeline of the example `access-log` processes a real log, also while the node is killed.

use super::*;
use crate::dice::{Dice, seed};

/// Number of times that the node is killed while the pipeline processes the log.
const KILLS: usize = 4;

/// A log, and the expected numbers of records that the pipeline writes for it.
struct Log {
    lines: Vec<String>,
    parsed: usize,
    rejected: usize,
    by_status: &'static [(u64, usize)],
}

/// Reads the public log that the benchmarks use, or else the example's sample of it.
fn log() -> Log {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let public = public_data("apache_access.log");
    let (path, parsed, rejected, by_status): (_, _, _, &[_]) = if let Some(public) = public {
        (public, 10_000, 0, &[(403, 2), (404, 213), (416, 2), (500, 3)])
    } else {
        let sample = root.join("examples/access-log/access.log");
        (sample, 310, 4, &[(400, 1), (403, 2), (404, 37), (416, 2), (500, 3)])
    };
    let text = fs::read(&path).expect("the log can be read");
    let lines: Vec<_> = String::from_utf8_lossy(&text).lines().map(str::to_owned).collect();
    assert_eq!(lines.len(), parsed + rejected, "{} is another log", path.display());
    Log { lines, parsed, rejected, by_status }
}

#[test]
fn each_line_of_a_log_is_processed_once_even_if_the_node_is_killed() {
    let log = log();
    let expected = clean_run(&log);
    killed_run(&log, &expected);
}

/// The records that a run has written, by value or by the fields that identify them, with the number of times that each
/// is there.
type Counted = BTreeMap<String, usize>;

#[derive(Default, PartialEq)]
struct Outcome {
    parsed: Counted,
    rejected: Counted,
    /// Errors without the field `count`, which depends on the order between partitions.
    errors: Counted,
    by_status: BTreeMap<u64, usize>,
}

impl Outcome {
    fn read(node: &Node) -> Self {
        let mut outcome = Self::default();
        for record in read(node, "access-log.parsed") {
            *outcome.parsed.entry(record).or_default() += 1;
        }
        for record in read(node, "access-log.rejected") {
            *outcome.rejected.entry(record).or_default() += 1;
        }
        let mut counts = Counted::new();
        for record in read(node, "access-log.errors") {
            let mut error: Value = serde_json::from_str(&record).expect("errors are JSON");
            let count = counts.entry(format!("{} {}", error["status"], error["path"])).or_default();
            *count += 1;
            assert_eq!(error["count"], *count, "{error}");
            error.as_object_mut().expect("an object").remove("count");
            *outcome.errors.entry(error.to_string()).or_default() += 1;
            *outcome.by_status.entry(error["status"].as_u64().expect("a status")).or_default() += 1;
        }
        outcome
    }
}

fn clean_run(log: &Log) -> Outcome {
    let node = Node::start();
    let file = access_log_pipeline();
    let applied = succeed(&apply(&node, &file));
    assert_eq!(
        names(&applied["started"]),
        ["errors", "errors.by", "parse", "per-hour", "per-hour.by", "per-minute", "per-minute.by"],
        "{applied}"
    );
    let producer = producer(&node.bootstrap());
    send(&producer, &log.lines);
    producer.flush(patience()).expect("everything is acknowledged");
    wait_until_done(&node, log);
    let outcome = Outcome::read(&node);
    assert_eq!(total(&outcome.parsed), log.parsed);
    assert_eq!(total(&outcome.rejected), log.rejected);
    let by_status: Vec<_> = outcome.by_status.iter().map(|(status, count)| (*status, *count)).collect();
    assert_eq!(by_status, log.by_status);
    let again = succeed(&apply(&node, &file));
    assert_eq!(
        names(&again["unchanged"]),
        ["errors", "errors.by", "parse", "per-hour", "per-hour.by", "per-minute", "per-minute.by"],
        "{again}"
    );
    assert!(node.stop().status.success());
    outcome
}

fn total(counted: &Counted) -> usize {
    counted.values().sum()
}

/// Waits until the first two stages have read all their input.
fn wait_until_done(node: &Node, log: &Log) {
    let lines = log.lines.len();
    let errors: usize = log.by_status.iter().map(|(_, count)| count).sum();
    let counts = || {
        let status = status(node);
        let read = |stage: &str| stage_of(&status, stage)["records_in"].as_u64().unwrap_or_default() as usize;
        [read("parse"), read("errors"), stored(node, "access-log.errors")]
    };
    let done =
        until_observed(counts, |found| found[0] >= lines && found[1] >= log.parsed && found[2] >= errors);
    assert!(done, "{:#}\n{}", status(node), node.stderr());
}

/// Kills the node while lines wait at every stage. Afterwards, consumers must find each record once.
fn killed_run(log: &Log, expected: &Outcome) {
    let seed = seed();
    println!("MILLSTREAM_CRASH_SEED={seed}");
    let mut dice = Dice::new(seed);
    let mut node = Node::start();
    let file = access_log_pipeline();
    succeed(&apply(&node, &file));
    // The same producer is used all the time. It retries the records that the node has not acknowledged.
    let producer = producer(&node.bootstrap());
    for lines in log.lines.chunks(log.lines.len().div_ceil(KILLS)) {
        let before = stored(&node, "access-log.parsed");
        send(&producer, lines);
        let more = usize::try_from(dice.below(lines.len() as u64 / 2)).expect("a small number");
        let grown = until_at_least(|| stored(&node, "access-log.parsed"), before + more);
        assert!(grown, "the pipeline stands still: {:#}\n{}", status(&node), node.stderr());
        node = node.kill().start();
    }
    producer.flush(patience()).expect("everything is acknowledged");
    assert_eq!(stored(&node, "access-log"), log.lines.len(), "the producer is idempotent");
    until_at_least(|| stored(&node, "access-log.parsed"), log.parsed);
    let complete = until(|| Outcome::read(&node) == *expected);
    let found = Outcome::read(&node);
    assert!(complete, "{} parsed: {:#}\n{}", total(&found.parsed), status(&node), node.stderr());
    println!("{KILLS} kills: {} lines, {} parsed", log.lines.len(), total(&found.parsed));
}
