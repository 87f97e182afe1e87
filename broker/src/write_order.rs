//! Lets a write that depends on another one share its commit.
//!
//! A broker that is alone in its cluster and has one log dir has one queue for all writes, and the queue reaches the
//! disk in order. A crash that loses a write loses all later ones, too. So the steps of a transaction need not wait for
//! each other's syncs: each follows as soon as the step before it is queued. `docs/internals/transactions.md` has the
//! argument for each step.
//!
//! **Invariant**: no client outside this process gets a record, an offset or the acknowledgement of a write before it is
//! on disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::OnceCell;

use crate::blocking::blocking;
use crate::metadata::Metadata;
use crate::partition::LocalTopics;

/// The moment at which a caller gets the result of its write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Confirm {
    /// When the write is committed: all replicas in sync have it on disk.
    Committed,
    /// When the write is queued, if [`WriteOrder::is_total`]; otherwise when it is committed. The caller reports
    /// nothing as stored before a later write of its own is committed.
    Queued,
}

/// The order of this broker's writes.
pub(crate) struct WriteOrder {
    metadata: Metadata,
    topics: Arc<LocalTopics>,
    /// Stays true from the first request of a follower on.
    has_follower: AtomicBool,
    /// True if the writes from before that request are on disk, and false if they never will be.
    flushed: OnceCell<bool>,
}

impl WriteOrder {
    pub(crate) fn new(metadata: Metadata, topics: Arc<LocalTopics>) -> Self {
        Self { metadata, topics, has_follower: AtomicBool::new(false), flushed: OnceCell::new() }
    }

    /// Returns true if no later write of the cluster can be committed without the writes that are queued now. Call it
    /// after the write is queued.
    pub(crate) fn is_total(&self) -> bool {
        self.topics.log_dirs.len() == 1
            && !self.has_follower.load(Ordering::SeqCst)
            && self.metadata.image().brokers().nth(1).is_none()
    }

    /// Returns true if a write that is queued may be confirmed now.
    pub(crate) fn confirms(&self, confirm: Confirm) -> bool {
        confirm == Confirm::Queued && self.is_total()
    }

    /// Called before a step of a transaction. If its client needs no sync before the end, the log waits a moment for the
    /// other steps: a commit writes several pages, however little it contains.
    pub(crate) fn expect_steps(&self, confirm: Confirm) {
        if self.confirms(confirm) {
            self.topics.log_dirs[0].linger();
        }
    }

    /// Ends that wait, because a client waits for the queued writes.
    pub(crate) fn hurry(&self) {
        if let [only] = self.topics.log_dirs.as_slice() {
            only.hurry();
        }
    }

    /// Ends the total order, and waits until the writes that relied on it are on disk. A follower must not copy records
    /// before that: it could become the leader of a partition with a write, but without one that the write depends on.
    /// Returns false if the log dir has failed.
    pub(crate) async fn admit_follower(&self) -> bool {
        self.has_follower.store(true, Ordering::SeqCst);
        let topics = Arc::clone(&self.topics);
        let flush = move || match topics.log_dirs.as_slice() {
            [only] => only.flush().is_ok(),
            _ => true,
        };
        *self.flushed.get_or_init(|| blocking(flush)).await
    }

    /// Waits until all partitions show the last commit. They learn of it one after the other, within microseconds. A
    /// client that has seen the end of a transaction in one partition must find its records in all others.
    pub(crate) fn wait_for_partitions(&self) {
        if let [only] = self.topics.log_dirs.as_slice() {
            only.wait_for_listeners();
        }
    }
}
