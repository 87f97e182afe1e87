//! Simulates a whole cluster in one thread, on a simulated network, clocks and disks, from one seed.
//!
//! The simulation runs production code: [`Shipping`](super::shipping::Shipping) and
//! [`Following`](super::following::Following), `LocalTopics` with its partitions, log dirs whose writers advance when
//! the simulation tells them to, and `MetadataImage`. It replaces the environment and the async parts of production:
//! connections, tasks and timers.
//!
//! Raft is replaced by one sequence of commands ([`controller`]). Each broker applies it in order, with its own
//! delay. A proposed command takes effect once or never, whatever answer its proposer receives. Raft promises no more
//! than that.
//!
//! ```text
//! World: events in the order of their (simulated) time, and one source of random numbers
//!   Node: a broker's disk, clock and running Process           Link: both ends of a follower's connection to a leader
//!   Controller: the metadata log, heartbeats, fencing          Producer, Consumer: clients   faults: injected faults
//!   Transactions: those of a producer, and their coordinator
//! invariants/: one file for each invariant
//! ```
//!
//! Deliberate bugs that it finds, and in how many seeds: a follower acknowledges records before it has synced them (2
//! of 100); the leader does not check where a follower's log diverges from its own (19 of 100); proposed replicas do
//! not count as in sync until they are in the ISR (1 of 100); a leader keeps leading after another was elected (15 of
//! 100); producer state is not read again after a truncation (2 of 40); a new leader forgets producer state (21 of
//! 40); a follower reports a position before it has synced it (2 of 40). Forgetting a proposal at once when its
//! answer was lost takes some hundred seeds to find. Not found in the first 100: a follower's position counts before
//! it was accepted.
//!
//! Not simulated: wiped disks, unclean elections, damaged files, several log dirs, compaction, and failures of the
//! transactions' coordinator; nor producers that send several batches before the first one is acknowledged, because a
//! restarted leader can't know their order (neither can Kafka's).
//!
//! A run consists of `CHAOS_US` with faults, then a period without faults in which the cluster must heal.
//! `MILLSTREAM_SIM_SEED=N` replays a seed and prints its events; `MILLSTREAM_SIM_SEEDS=N` runs N seeds, starting at
//! `MILLSTREAM_SIM_FIRST`.

mod clock;
mod consumer;
mod controller;
mod faults;
mod invariants;
mod link;
mod node;
mod producer;
mod transactions;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use self::world::{Summary, Trace, World};

const SEEDS: u64 = 40;
/// Number of a failed seed's last events that are printed.
const LAST_EVENTS: usize = 150;

fn from_env(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|value| value.parse().expect("a number"))
}

/// Runs a seed again and prints its last events.
#[expect(clippy::print_stderr, reason = "the events help to find the bug")]
fn replay(seed: u64, last: usize) -> Result<Summary, String> {
    let trace = Trace::default();
    let outcome = run(seed, Some(trace.clone()));
    let events = trace.lock().expect("it is only added to");
    for event in &events[events.len().saturating_sub(last)..] {
        eprintln!("{event}");
    }
    eprintln!("seed {seed}: {outcome:?}");
    outcome
}

fn run(seed: u64, trace: Option<Trace>) -> Result<Summary, String> {
    let mut world = World::new(seed);
    world.trace = trace;
    let outcome = catch_unwind(AssertUnwindSafe(|| world.run()));
    outcome.map_err(|panic| {
        // Dropping the world could panic again, because the panic has left it in an inconsistent state.
        std::mem::forget(world);
        panic.downcast::<String>().map_or_else(|_| "a panic without a message".to_owned(), |what| *what)
    })
}

/// Runs the seeds on all cores.
#[expect(clippy::print_stderr, reason = "a long run goes on after a failed seed")]
fn run_all(seeds: std::ops::Range<u64>) -> (Summary, Vec<(u64, String)>) {
    let next = AtomicU64::new(seeds.start);
    let work = || {
        let (mut total, mut failed) = (Summary::default(), Vec::new());
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return (total, failed);
            }
            match run(seed, None) {
                Ok(summary) => total.add(&summary),
                Err(why) => {
                    eprintln!("seed {seed}: {why}");
                    failed.push((seed, why));
                }
            }
        }
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        let (mut total, mut failed) = (Summary::default(), Vec::new());
        for thread in threads {
            let (summary, seeds) = thread.join().expect("a seed's panic is caught");
            total.add(&summary);
            failed.extend(seeds);
        }
        failed.sort_unstable();
        (total, failed)
    })
}

#[test]
#[expect(clippy::print_stderr, reason = "the summary shows what the run covered")]
fn the_invariants_hold_under_all_faults() {
    if let Some(seed) = from_env("MILLSTREAM_SIM_SEED") {
        return assert!(replay(seed, usize::MAX).is_ok(), "seed {seed} failed");
    }
    let first = from_env("MILLSTREAM_SIM_FIRST").unwrap_or(0);
    let (total, failed) = run_all(first..first + from_env("MILLSTREAM_SIM_SEEDS").unwrap_or(SEEDS));
    eprintln!("{total:?}");
    if let Some((seed, _)) = failed.first() {
        let _ = replay(*seed, LAST_EVENTS);
        panic!("{} seeds failed; MILLSTREAM_SIM_SEED={seed} replays the first", failed.len());
    }
}

#[test]
fn a_seed_replays_exactly() {
    for seed in 0..3 {
        let trace = || {
            let trace = Trace::default();
            let outcome = run(seed, Some(trace.clone())).map(|summary| summary.events);
            (outcome, std::mem::take(&mut *trace.lock().expect("it is only added to")))
        };
        assert_eq!(trace(), trace());
    }
}
