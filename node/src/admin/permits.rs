//! The permits and the tasks that the requests of a node share. The limits are those of one team: see [`Slots`].

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::slots::{Shares, Slots};

/// Fewer than the listener answers at a time, and more than a team's taps, follows and waits for lines together.
const REQUESTS_MAX: usize = 56;
/// The limit for requests that may check a pipeline: fewer than the queue of checks holds.
const CHECKS_MAX: usize = 12;
/// Fewer than a node runs.
const DIFFS_MAX: usize = 2;
/// Each replay holds a chunk of letters in memory.
const REPLAYS_MAX: usize = 16;
/// The limit for searches and exports at a time.
pub(super) const SCANS_MAX: usize = 4;
/// Each SQL query occupies a core, and has its state in memory.
const SQL_QUERIES_MAX: usize = 2;
/// The limit for topics that are followed. Each occupies one of the requests that the listener answers at a time.
pub(super) const FOLLOWS_MAX: usize = 16;
/// The limit for requests that wait for lines. Each occupies one of the requests that the listener answers at a time.
pub(super) const WAITERS_MAX: usize = 16;
/// The limit for open taps. Each tap occupies one of the requests that the listener answers at a time.
pub(super) const TAPS_MAX: usize = 16;
/// The number of reads of state that are answered at a time. Others wait, because each needs memory for its entries.
const READS_MAX: usize = 8;

pub(super) struct Permits {
    pub(super) requests: Shares,
    pub(super) checks: Shares,
    pub(super) diffs: Shares,
    pub(super) replays: Slots,
    pub(super) log_waiters: Slots,
    pub(super) state_reads: Slots,
    pub(super) taps: Slots,
    pub(super) scans: Slots,
    pub(super) sql_queries: Slots,
    pub(super) follows: Slots,
    /// All searches and exports together decode on one thread at a time.
    pub(super) scan_threads: Arc<Semaphore>,
    /// All other requests decode on two.
    pub(super) page_threads: Arc<Semaphore>,
    /// The tasks of scans, replays and SQL queries.
    pub(super) tasks: TaskTracker,
}

impl Default for Permits {
    fn default() -> Self {
        Self {
            requests: Shares::new(REQUESTS_MAX),
            checks: Shares::new(CHECKS_MAX),
            diffs: Shares::new(DIFFS_MAX),
            replays: Slots::new(REPLAYS_MAX),
            log_waiters: Slots::new(WAITERS_MAX),
            state_reads: Slots::new(READS_MAX),
            taps: Slots::new(TAPS_MAX),
            scans: Slots::new(SCANS_MAX),
            sql_queries: Slots::new(SQL_QUERIES_MAX),
            follows: Slots::new(FOLLOWS_MAX),
            scan_threads: Semaphore::new(1).into(),
            page_threads: Semaphore::new(2).into(),
            tasks: TaskTracker::new(),
        }
    }
}
