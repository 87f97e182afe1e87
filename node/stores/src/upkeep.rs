//! The work on all local stores that is due each second: caches, the disk, and memory that was freed.

use std::sync::Arc;
use std::time::Duration;

use millstream_base::own_problems::{OwnProblems, Problem};
use millstream_os::{allocator, memory};
use tokio_util::sync::CancellationToken;

use super::{FULL_DISK_REMEDY, StateStores};

const INTERVAL: Duration = Duration::from_secs(1);
/// A disk with less room counts as full: a write of a store would hardly fit.
const DISK_FREE_BYTES_MIN: u64 = 1 << 20;
/// Freed memory is returned to the system whenever the process has grown by this fraction (1/16) of the budget.
const GROWTH_DIVISOR: u64 = 16;
/// While no store is used, freed memory is returned after this much growth.
const IDLE_GROWTH_BYTES: u64 = 2 << 20;
/// That growth also suffices after this many rounds: deploys and commits leave free memory in the heaps of many threads.
const KEPT_ROUNDS_MAX: u64 = 30;

/// The numbers after the last round.
#[derive(Clone, Copy, Default)]
struct Round {
    stores: usize,
    /// The number of calls of all stores.
    calls: u64,
    /// The least memory of the process since memory was last returned.
    resident_bytes: u64,
    /// The number of rounds since then.
    kept_rounds: u64,
}

impl StateStores {
    /// Runs until `stop` is cancelled.
    pub async fn keep(self: Arc<Self>, problems: OwnProblems, stop: CancellationToken) {
        let mut last = Round::default();
        while stop.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            let (stores, problems) = (Arc::clone(&self), problems.clone());
            last =
                tokio::task::spawn_blocking(move || stores.keep_once(&problems, last)).await.unwrap_or(last);
        }
    }

    fn keep_once(&self, problems: &OwnProblems, last: Round) -> Round {
        self.check_disk(problems);
        let stores = self.files.divide_caches();
        if stores == 0 && last.stores == 0 {
            return last;
        }
        let resident_bytes = resident();
        let calls = self.files.calls();
        let kept_rounds = last.kept_rounds + 1;
        let growth_max = if calls == last.calls || kept_rounds >= KEPT_ROUNDS_MAX {
            IDLE_GROWTH_BYTES
        } else {
            self.budget.bytes_max() / GROWTH_DIVISOR
        };
        let has_grown = resident_bytes > last.resident_bytes + growth_max;
        if stores >= last.stores && !has_grown {
            return Round {
                stores,
                calls,
                resident_bytes: resident_bytes.min(last.resident_bytes),
                kept_rounds,
            };
        }
        allocator::return_free_memory();
        Round { stores, calls, resident_bytes: resident(), kept_rounds: 0 }
    }

    /// Reports a full disk before a write fails: stores are written only every few seconds.
    fn check_disk(&self, problems: &OwnProblems) {
        // Some file systems report no sizes.
        let disk = rustix::fs::statvfs(&self.dir).ok().filter(|disk| disk.f_blocks > 0);
        let is_full =
            disk.is_some_and(|disk| disk.f_bavail.saturating_mul(disk.f_frsize) < DISK_FREE_BYTES_MIN);
        let problem = is_full.then(|| Problem {
            what: format!(
                "the disk of {} is full, so stages with state wait when their changes no longer fit into memory",
                self.dir.display()
            ),
            remedy: FULL_DISK_REMEDY.to_owned(),
        });
        self.budget
            .set_disk_problem(problem.as_ref().map(|Problem { what, remedy }| format!("{what}: {remedy}")));
        problems.set("disk of state", problem);
    }
}

fn resident() -> u64 {
    memory::usage().map_or(0, |usage| usage.resident_bytes)
}
