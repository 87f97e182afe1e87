//! The permits and the tasks that the requests of a node share.

use std::sync::Arc;

use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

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
    pub(super) replays: Semaphore,
    pub(super) log_waiters: Semaphore,
    pub(super) state_reads: Semaphore,
    pub(super) taps: Arc<Semaphore>,
    pub(super) scans: Arc<Semaphore>,
    pub(super) sql_queries: Arc<Semaphore>,
    pub(super) follows: Arc<Semaphore>,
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
            replays: Semaphore::new(REPLAYS_MAX),
            log_waiters: Semaphore::new(WAITERS_MAX),
            state_reads: Semaphore::new(READS_MAX),
            taps: Semaphore::new(TAPS_MAX).into(),
            scans: Semaphore::new(SCANS_MAX).into(),
            sql_queries: Semaphore::new(SQL_QUERIES_MAX).into(),
            follows: Semaphore::new(FOLLOWS_MAX).into(),
            scan_threads: Semaphore::new(1).into(),
            page_threads: Semaphore::new(2).into(),
            tasks: TaskTracker::new(),
        }
    }
}
