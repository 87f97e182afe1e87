//! A node is killed at random moments while producers write transactions to several partitions. Consumers of committed
//! records must get each transaction whole or not at all, also while the node is killed and restarted.
//!
//! Some transactions are aborted, and some are left open by a client that goes away. `outcomes` has the invariants.

mod outcomes;

use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use millstream_broker::clock::SystemClock;
use rdkafka::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer as _, ThreadedProducer};

use self::outcomes::{Outcome, Stored, Transaction, TransactionId, value_of, violations};
use super::{SEGMENT_BYTES, check_panics, check_storage, client};
use crate::committed::{Reader, wait_until_stable};
use crate::dice::{Dice, seed};
use crate::node::{Node, Settings, patience, run_to_end, until_at_least};

/// Number of kills, unless `MILLSTREAM_CRASH_ROUNDS` sets it.
const ROUNDS: u64 = 4;
const TOPIC: &str = "crash-transactions";
const PARTITIONS: i32 = 4;
const PRODUCERS: u32 = 3;
/// Most records of a transaction.
const RECORDS_MAX: u64 = 12;
/// Most committed transactions that are awaited before a kill.
const COMMITTED_MAX: u64 = 60;
/// One in this many nodes is killed as soon as it is ready, while it completes the transactions of the node before.
const KILLED_AT_ONCE_ONE_IN: u64 = 3;
/// The coordinator aborts a transaction that is open for longer.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(5);
/// How much longer that may take on a busy machine. This deadline is the assertion.
const DELAY_MAX: Duration = Duration::from_secs(30);
/// Most violations that are printed. The others are only counted.
const SHOWN_MAX: usize = 20;

type Client = ThreadedProducer<DefaultProducerContext>;

/// State shared by the test and its clients.
#[derive(Default)]
struct Progress {
    /// Number of transactions whose commit was acknowledged.
    committed: AtomicU64,
    is_over: AtomicBool,
}

/// Ends the clients when it is dropped, even if the test has failed.
struct Finish<'a>(&'a Progress);

impl Drop for Finish<'_> {
    fn drop(&mut self) {
        self.0.is_over.store(true, Ordering::Relaxed);
    }
}

#[test]
fn transactions_stay_whole_through_every_kill() {
    let rounds =
        std::env::var("MILLSTREAM_CRASH_ROUNDS").map_or(ROUNDS, |rounds| rounds.parse().expect("a number"));
    let seed = seed();
    println!("transactions: {rounds} rounds, MILLSTREAM_CRASH_SEED={seed}");
    let settings = Settings::default()
        .with("transaction.state.log.num.partitions", "3")
        .with("log.dir.segment.bytes", SEGMENT_BYTES);
    let node = Node::start_with(settings);
    create_topic(&node);
    let (config, progress) = (&client(&node.bootstrap()), &Progress::default());
    let (node, transactions, before) = thread::scope(|scope| {
        let mut node = node;
        let finish = Finish(progress);
        let spawn = |producer| scope.spawn(move || produce(producer, config, progress, seed));
        let producing: Vec<_> = (1..=PRODUCERS).map(spawn).collect();
        let reading = scope.spawn(move || read_until_over(config, progress));
        let mut dice = Dice::new(seed);
        for round in 0..rounds {
            node = kill_and_start(node, progress, round, &mut dice);
        }
        drop(finish);
        let mut transactions = Vec::new();
        for producer in producing {
            transactions.extend(producer.join().expect("its client works"));
        }
        (node, transactions, reading.join().expect("its client works"))
    });

    // The last transactions are open, and their clients are gone. So the next coordinator must abort them in time.
    let node = check_panics(node.kill()).start();
    let clock = SystemClock::shared();
    let is_stable = wait_until_stable(config, TOPIC, PARTITIONS);
    let waited = clock.monotonic();
    assert!(is_stable, "after {waited:.1?}, transactions are still open; the node said:\n{}", node.stderr());
    assert!(waited < TRANSACTION_TIMEOUT + DELAY_MAX, "transactions were open for {waited:.1?}");

    let after: Vec<_> =
        Reader::start(config, TOPIC, PARTITIONS).read_to_the_end().iter().map(Stored::new).collect();
    println!(
        "transactions: {} written, {} acknowledged, {} records, {} of them read before the end; the last ones were \
         aborted after {waited:.1?}",
        transactions.len(),
        progress.committed.load(Ordering::Relaxed),
        after.len(),
        before.len()
    );
    let violations = violations(&transactions, &before, &after);
    let shown = violations.iter().take(SHOWN_MAX).map(String::as_str).collect::<Vec<_>>().join("\n");
    assert!(violations.is_empty(), "{} violations:\n{shown}", violations.len());
    assert!(!before.is_empty(), "nothing was read while the node was killed");
    let stopped = node.stop();
    assert!(stopped.status.success(), "{}", stopped.stderr());
    check_storage(&stopped);
}

fn create_topic(node: &Node) {
    let (partitions, bootstrap) = (PARTITIONS.to_string(), node.bootstrap());
    let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
    command.args(["topic", "create", TOPIC, "--partitions", &partitions, "--bootstrap", &bootstrap]);
    let created = run_to_end(&mut command);
    assert!(created.status.success(), "{}{}", created.stdout, created.stderr);
}

/// Waits until some more transactions are committed, then kills and restarts the node.
fn kill_and_start(node: Node, progress: &Progress, round: u64, dice: &mut Dice) -> Node {
    let more = match (round + 1) % KILLED_AT_ONCE_ONE_IN {
        0 => 0,
        _ => 1 + dice.below(COMMITTED_MAX),
    };
    let committed = progress.committed.load(Ordering::Relaxed) + more;
    let goes_on = until_at_least(|| progress.committed.load(Ordering::Relaxed), committed);
    assert!(
        goes_on,
        "round {round}: no transaction is committed any more; the node said:\n{}",
        node.stderr()
    );
    check_panics(node.kill()).start()
}

/// Returns what a consumer gets while the node is killed and restarted.
fn read_until_over(config: &ClientConfig, progress: &Progress) -> Vec<Stored> {
    let mut reader = Reader::start(config, TOPIC, PARTITIONS);
    let mut stored = Vec::new();
    while !progress.is_over.load(Ordering::Relaxed) {
        stored.extend(reader.poll().as_ref().map(Stored::new));
    }
    stored
}

/// The end that a client gives its transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Commit,
    Abort,
    /// It goes away.
    Leave,
}

/// Writes transactions until the test is over, and leaves the last one open. Returns all of them.
fn produce(producer: u32, config: &ClientConfig, progress: &Progress, seed: u64) -> Vec<Transaction> {
    let mut dice = Dice::new(seed ^ u64::from(producer));
    let mut transactions = Vec::new();
    let mut client = start(producer, config);
    for number in 0.. {
        let id = TransactionId { producer, number };
        let records = 1 + dice.below(RECORDS_MAX);
        let partition = |_| i32::try_from(dice.below(PARTITIONS as u64)).expect("there are few");
        let partitions: Vec<i32> = (0..records).map(partition).collect();
        let end = match dice.below(10) {
            0 => End::Leave,
            1 | 2 => End::Abort,
            _ => End::Commit,
        };
        let is_last = progress.is_over.load(Ordering::Relaxed);
        let (outcome, goes_on) = run(&client, id, &partitions, if is_last { End::Leave } else { end });
        transactions.push(Transaction { id, partitions, outcome });
        if outcome == Outcome::Committed {
            progress.committed.fetch_add(1, Ordering::Relaxed);
        }
        if is_last {
            break;
        }
        if !goes_on {
            client = start(producer, config);
        }
    }
    transactions
}

/// Starts a client. This aborts the transaction that the client before has left open.
fn start(producer: u32, config: &ClientConfig) -> Client {
    let mut config = config.clone();
    config
        .set("transactional.id", format!("crash-{producer}"))
        .set("transaction.timeout.ms", TRANSACTION_TIMEOUT.as_millis().to_string())
        .set("linger.ms", "0");
    let client: Client = config.create().expect("valid settings");
    client.init_transactions(patience()).expect("the coordinator answers");
    client
}

/// Writes a transaction and ends it. Returns its outcome, and false if the client can't write another one.
fn run(client: &Client, id: TransactionId, partitions: &[i32], end: End) -> (Outcome, bool) {
    let is_written = write(client, id, partitions).is_ok();
    if is_written && end == End::Leave {
        // The transaction is open as soon as the node has some of the records, so errors don't matter.
        let _ = client.flush(patience());
        return (Outcome::Aborted, false);
    }
    let is_committing = is_written && end == End::Commit;
    if is_committing {
        match client.commit_transaction(patience()) {
            Ok(()) => return (Outcome::Committed, true),
            // The transaction can only be aborted now.
            Err(KafkaError::Transaction(error)) if error.txn_requires_abort() => {}
            Err(_) => return (Outcome::Unknown, false),
        }
    }
    match client.abort_transaction(patience()) {
        Ok(()) => (Outcome::Aborted, true),
        Err(_) if is_committing => (Outcome::Unknown, false),
        // Nobody has asked to commit it.
        Err(_) => (Outcome::Aborted, false),
    }
}

fn write(client: &Client, id: TransactionId, partitions: &[i32]) -> Result<(), KafkaError> {
    client.begin_transaction()?;
    for (index, partition) in partitions.iter().enumerate() {
        let value = value_of(id, index);
        let record: BaseRecord<'_, (), str> = BaseRecord::to(TOPIC).partition(*partition).payload(&value);
        client.send(record).map_err(|(error, _)| error)?;
    }
    Ok(())
}
