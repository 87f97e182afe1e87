//! A simulation of a cluster's metadata in one thread. openraft, `Metadata` and `meta.redb` are the production code.
//! The network, clock and disk are simulated. All random choices come from one seed.
//!
//! It tests Raft and the code around it: elections, voters and learners, joining and removing brokers, snapshots and
//! purges. Its disks lose or tear unsynced writes. The simulation of whole nodes adds and removes no brokers.
//!
//! ```text
//! World: machines, network, clients, faults
//!   faults: failures, and actions of operators
//!   client: writes and reads documents, takes producer ids
//!   Machine: a disk and one broker process after the other: opens, joins, registers, and is observed until it ends
//!   Network: the `Connect` of each process: delays bytes, holds them back, or loses them with their connection
//! invariants/: one file for each invariant
//! failover: single faults of the controller, and the time until it is replaced
//! ```
//!
//! The seed determines nearly everything: there is one thread, time stands still while code runs, a task instead of a
//! thread works on `meta.redb`, and Raft gets a fixed election timeout. The exception is the order in which tokio
//! wakes several tasks that wait for the same change. Of 8 seeds that ran three times, 6 had the same history each
//! time. A failure that does not occur again at once does so after some attempts.
//!
//! The simulation was tested with bugs that were added on purpose. Of 24 seeds, so many found each bug: log entries
//! are not synced (21), a response arrives before the image includes the change (22), producer ids are not stored
//! with the state (6), a command with an unknown outcome is reported as failed (3) or proposed again (1), a broker
//! with an empty disk answers for the one that was removed (2). Of 120 seeds, 3 found that the log is purged before
//! the snapshot is installed. Of 140 seeds, none found that votes are not synced.
//!
//! Not simulated: topics and their leaders (see `tests/simulation`), processes that hang and continue
//! later, and clocks that differ.
//!
//! A run has faults for the duration `CHAOS`. Then the faults end, and the cluster must heal.
//! `MILLSTREAM_METADATA_SIM_SEED=N` runs one seed and prints its history, and the log that `RUST_LOG` selects.
//! `MILLSTREAM_METADATA_SIM_SEEDS=N` runs N seeds, starting with `MILLSTREAM_METADATA_SIM_FIRST`.

mod client;
mod clock;
mod failover;
mod faults;
mod invariants;
mod machine;
mod network;
mod world;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use self::world::{History, World};
use crate::log::testing::SeededRandom;

const SEEDS: u64 = 6;

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

fn runtime() -> tokio::runtime::Runtime {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("a runtime can be built")
}

fn run(seed: u64, history: &History) -> Result<usize, String> {
    let mut random = SeededRandom::new(seed);
    let machines = 3 + random.below(3) as usize;
    runtime().block_on(async { World::new(machines, &mut random, History::clone(history)).run(random).await })
}

/// Formats log times like those of the history: since the start of the run.
#[derive(Default)]
struct SimulatedTime(OnceLock<Instant>);

impl FormatTime for SimulatedTime {
    fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
        write!(writer, "{:>6} ms ", self.0.get_or_init(Instant::now).elapsed().as_millis())
    }
}

#[expect(clippy::print_stderr, reason = "prints the history for debugging")]
fn run_and_report(seed: u64, always: bool) -> Result<usize, String> {
    let history = History::default();
    let outcome = run(seed, &history);
    if always || outcome.is_err() {
        let history = history.lock().expect("it is only added to").join("\n");
        eprintln!("{history}\nseed {seed}: {outcome:?}\n");
    }
    outcome
}

#[test]
#[expect(clippy::print_stderr, reason = "prints how much a run has tested")]
fn the_invariants_hold_under_all_faults() {
    if let Some(seed) = from_env("MILLSTREAM_METADATA_SIM_SEED") {
        let log = tracing_subscriber::fmt().with_timer(SimulatedTime::default()).with_writer(std::io::stderr);
        let log = log.with_env_filter(EnvFilter::from_default_env()).finish();
        let outcome = tracing::subscriber::with_default(log, || run_and_report(seed, true));
        return assert!(outcome.is_ok(), "seed {seed} failed");
    }
    let first = from_env("MILLSTREAM_METADATA_SIM_FIRST").unwrap_or(0);
    let end = first + from_env("MILLSTREAM_METADATA_SIM_SEEDS").unwrap_or(SEEDS);
    let next = AtomicU64::new(first);
    let work = || {
        let (mut acknowledged, mut failed) = (0, Vec::new());
        while let seed @ 0.. = next.fetch_add(1, Ordering::Relaxed)
            && seed < end
        {
            match run_and_report(seed, false) {
                Ok(writes) => acknowledged += writes,
                Err(_) => failed.push(seed),
            }
        }
        (acknowledged, failed)
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let (acknowledged, failed) = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        threads.into_iter().fold((0, Vec::new()), |(writes, mut failed), thread| {
            let (more, others) = thread.join().expect("a run does not panic");
            failed.extend(others);
            (writes + more, failed)
        })
    });
    eprintln!("{acknowledged} writes were acknowledged");
    assert!(failed.is_empty(), "seeds {failed:?} failed; MILLSTREAM_METADATA_SIM_SEED runs one again");
}
