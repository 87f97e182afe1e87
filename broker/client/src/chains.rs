//! Lets a chain of stages on one node commit in one transaction.
//!
//! ```text
//! first stage:  write outputs, offsets ──> offer ····················> write these, too ──> (offer ...) ──> commit
//!                                            │ stored batches            ^ outputs, offsets                    │
//! next stage:                                └──> poll ──> plugins ──> commit <────────── outcome ─────────────┘
//! ```
//!
//! The next stage is a *follower*. It stays a member of its own group, with its own principals, and gets the batches and
//! offsets that a fetch would return later. So any commit may be shared or not.
//!
//! **Invariant**: a follower commits an offered record only in the transaction that wrote it, or after that transaction is
//! committed.

mod reader;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_port::CommittedOffset;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use self::reader::OfferedBatches;
pub(crate) use self::reader::{ChainReader, Offer};
use crate::cluster::Cluster;
use crate::membership::GroupClient;
use crate::ownership::{Owned, Ownership};
use crate::producer::{PendingBatch, StoredBatch};

/// How long a transaction waits for the results of a follower. Other readers of its topics wait with it.
const PATIENCE: Duration = Duration::from_millis(25);
/// Larger outputs come from a backlog, in which a commit costs little beside the records.
const OFFER_BYTES_MAX: usize = 256 << 10;
/// A follower that has let a transaction wait in vain gets no offers for a time, which doubles with each repetition.
const REST_MIN: Duration = Duration::from_millis(50);
const REST_MAX: Duration = Duration::from_secs(5);
/// A stage that has made a transaction abort gets no offers for this time.
const EXCLUSION: Duration = Duration::from_secs(600);

/// The followers on one node.
pub struct Chains {
    patience: Duration,
    by_topic: Mutex<HashMap<Arc<str>, Vec<Weak<Follower>>>>,
    /// By group, the time of its last abort. This outlasts the ports, which are opened again after an abort.
    excluded: Mutex<HashMap<String, Instant>>,
}

/// A port that may commit in the transactions of the stage before it.
pub(crate) struct Follower {
    pub(crate) pipeline: String,
    pub(crate) group: Arc<GroupClient>,
    /// Sends requests as the principal that writes.
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) ownership: watch::Receiver<Ownership>,
    pub(crate) offers: mpsc::Sender<Offer<SharedCommit>>,
    /// The beginning and the length of its time without offers.
    pub(crate) rest: Mutex<Option<(Instant, Duration)>>,
}

/// The commit of a follower.
pub(crate) struct SharedCommit {
    pub(crate) follower: Arc<Follower>,
    pub(crate) owned: Arc<Owned>,
    pub(crate) batches: Vec<PendingBatch>,
    pub(crate) offsets: Vec<CommittedOffset>,
    /// Tells the follower that the transaction has all of this.
    pub(crate) included: oneshot::Sender<()>,
}

impl Default for Chains {
    fn default() -> Self {
        Self::with_patience(PATIENCE)
    }
}

impl Chains {
    /// A transaction waits this long for the results of each follower.
    pub fn with_patience(patience: Duration) -> Self {
        Self { patience, by_topic: Mutex::default(), excluded: Mutex::default() }
    }

    /// Adds a follower, until it is dropped.
    pub(crate) fn add(&self, topic: &Arc<str>, follower: &Arc<Follower>) {
        let mut by_topic = self.by_topic.lock();
        by_topic.retain(|_, followers| {
            followers.retain(|follower| follower.strong_count() > 0);
            !followers.is_empty()
        });
        by_topic.entry(Arc::clone(topic)).or_default().push(Arc::downgrade(follower));
    }

    pub(crate) fn exclude(&self, group_id: &str) {
        self.excluded.lock().insert(group_id.to_owned(), Instant::now());
    }

    fn is_excluded(&self, follower: &Follower) -> bool {
        let mut excluded = self.excluded.lock();
        excluded.retain(|_, since| since.elapsed() < EXCLUSION);
        excluded.contains_key(&follower.group.config.group_id)
    }

    /// Offers batches to the pipeline's followers that own their partitions. Returns the commit of each, if it comes in time.
    pub(crate) fn offer(
        &self,
        pipeline: &str,
        stored: &[StoredBatch],
        is_committed: &watch::Sender<bool>,
    ) -> Vec<BoxFuture<'static, Option<SharedCommit>>> {
        let mut topics: Vec<_> = stored.iter().map(|batch| &batch.partition().topic).collect();
        topics.sort_unstable();
        topics.dedup();
        let followers: Vec<_> = {
            let by_topic = self.by_topic.lock();
            topics
                .into_iter()
                .filter_map(|topic| by_topic.get(topic))
                .flatten()
                .filter_map(Weak::upgrade)
                .collect()
        };
        let own = followers
            .into_iter()
            .filter(|follower| follower.pipeline == pipeline && !self.is_excluded(follower));
        own.filter_map(|follower| follower.offer(stored, is_committed, self.patience)).collect()
    }
}

impl Follower {
    fn offer(
        self: Arc<Self>,
        stored: &[StoredBatch],
        is_committed: &watch::Sender<bool>,
        patience: Duration,
    ) -> Option<BoxFuture<'static, Option<SharedCommit>>> {
        if self.rest.lock().is_some_and(|(since, length)| since.elapsed() < length) {
            return None;
        }
        let partitions = self.own_batches(stored)?;
        let (answer, answered) = oneshot::channel();
        // The fetch of the last transaction's marker is usually on its way. Any other gap is lag, or another producer.
        let expires = Instant::now() + patience / 10;
        self.offers
            .try_send(Offer { partitions, expires, answer, is_committed: is_committed.subscribe() })
            .ok()?;
        Some(Box::pin(async move {
            let commit = tokio::time::timeout(patience, answered).await.ok().and_then(Result::ok);
            let mut rest = self.rest.lock();
            if commit.is_some() {
                *rest = None;
            } else if Instant::now() >= expires {
                *rest = Some((Instant::now(), rest.map_or(REST_MIN, |(_, length)| REST_MAX.min(length * 2))));
            }
            commit
        }))
    }

    /// Returns the batches of its partitions, unless they are too large, or another producer has written between them.
    fn own_batches(&self, stored: &[StoredBatch]) -> Option<BTreeMap<i32, OfferedBatches>> {
        let Ownership::Owned(owned) = self.ownership.borrow().clone() else { return None };
        let own = stored
            .iter()
            .filter(|batch| owned.membership.partitions.binary_search(batch.partition()).is_ok());
        if !(1..=OFFER_BYTES_MAX).contains(&own.clone().map(StoredBatch::len).sum()) {
            return None;
        }
        let mut partitions = BTreeMap::new();
        for batch in own {
            let offsets = batch.offsets();
            let empty = OfferedBatches { offsets: offsets.start..offsets.start, bytes: Vec::new() };
            let offered = partitions.entry(batch.partition().partition).or_insert(empty);
            if std::mem::replace(&mut offered.offsets.end, offsets.end) != offsets.start {
                return None;
            }
            batch.append_to(&mut offered.bytes);
        }
        Some(partitions)
    }
}
