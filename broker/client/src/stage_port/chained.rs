//! The two roles of a port in a [chain](crate::chains): it adds the commits of followers to its transactions, and its own
//! commits to those of the stage before it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use millstream_port::{Commit, CommittedOffset};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::ClientPort;
use crate::LOG_TARGET;
use crate::backoff::{Backoff, retry};
use crate::chains::{ChainReader, Chains, Follower, Offer, SharedCommit};
use crate::config::ABORT_TIMEOUT;
use crate::error::{ClientError, with_causes};
use crate::producer::{PendingBatch, StoredBatch, TransactionalProducer};

/// After this time, a transaction is aborted and repeated without its followers. A partition that only a follower writes
/// must not stop the stage before it.
const FOLLOWERS_TIME_MAX: Duration = Duration::from_secs(5);

/// The state of a port that is a follower.
pub(super) struct Following {
    follower: Arc<Follower>,
    pub(super) reader: Mutex<ChainReader<SharedCommit>>,
}

pub(super) type Offers = mpsc::Receiver<Offer<SharedCommit>>;

impl ClientPort {
    /// Lets the followers of this pipeline commit in the transactions of this port. If `follows`, and the port reads one
    /// topic, it is a follower itself. Its polls may then return records that are aborted later, whose commit fails, and
    /// it must not seek.
    #[must_use]
    pub fn in_chains(mut self, chains: &Arc<Chains>, pipeline: &str, follows: bool) -> Self {
        self.chains = Some((Arc::clone(chains), pipeline.to_owned()));
        if follows && let [topic] = self.group.config.topics.as_slice() {
            let (offers, offered) = mpsc::channel(1);
            let follower = Arc::new(Follower {
                pipeline: pipeline.to_owned(),
                group: Arc::clone(&self.group),
                cluster: Arc::clone(&self.cluster),
                ownership: self.ownership.clone(),
                offers,
                rest: Mutex::new(None),
            });
            chains.add(topic, &follower);
            self.inbox.get_mut().offers = Some(offered);
            self.following =
                Some(Following { follower, reader: Mutex::new(ChainReader::new(Arc::clone(topic))) });
        }
        self
    }

    /// Waits until a follower has an offer, or its reader's deadline has come. Nothing is lost if it is dropped.
    pub(super) async fn until_offered(&self, offers: Option<&mut Offers>) {
        let Some((following, offers)) = self.following.as_ref().zip(offers) else {
            return std::future::pending().await;
        };
        let deadline = following.reader.lock().deadline();
        let offer = match deadline {
            Some(deadline) => tokio::time::timeout_at(deadline, offers.recv()).await.ok().flatten(),
            None => offers.recv().await,
        };
        if let Some(offer) = offer {
            following.reader.lock().add_offer(offer);
        }
    }

    /// Returns true if the stage before this one has committed these results. Otherwise all their records are committed,
    /// and this port has to commit the results itself.
    pub(super) async fn commit_upstream(
        &self,
        batches: &[PendingBatch],
        offsets: &[CommittedOffset],
    ) -> Result<bool, ClientError> {
        let Some(Following { follower, reader }) = &self.following else { return Ok(false) };
        let Some(mut upstream) = reader.lock().upstream_of(offsets) else { return Ok(false) };
        let (included, mut is_included) = oneshot::channel();
        if let Some((answer, owned)) = upstream.answer.zip(self.owner_of(offsets)?) {
            let follower = Arc::clone(follower);
            // This fails if the transaction no longer waits.
            let _ = answer.send(SharedCommit {
                follower,
                owned,
                batches: batches.to_vec(),
                offsets: offsets.to_vec(),
                included,
            });
        }
        upstream.is_committed.wait_for(|is| *is).await.map_err(|_| ClientError::SharedTransaction)?;
        let is_included = is_included.try_recv().is_ok();
        if is_included {
            reader.lock().note_commit(offsets);
        }
        Ok(is_included)
    }

    /// Offers the stored batches, and adds the commits that come back to the open transaction. Their outputs are offered, too.
    pub(super) async fn add_followers(
        &self,
        producer: &mut TransactionalProducer,
        stored: &[StoredBatch],
        is_committed: &watch::Sender<bool>,
    ) -> Result<(), ClientError> {
        let Some((chains, pipeline)) = &self.chains else { return Ok(()) };
        let mut answers = FuturesUnordered::from_iter(chains.offer(pipeline, stored, is_committed));
        let deadline = Instant::now() + FOLLOWERS_TIME_MAX;
        let mut added = Vec::new();
        while let Some(answer) = answers.next().await {
            let Some(commit) = answer else { continue };
            let stored = tokio::time::timeout_at(deadline, add_commit(producer, &commit)).await;
            let stored = stored.map_err(|_| "the brokers took too long".to_owned());
            let stored = stored.and_then(|stored| stored.map_err(|error| with_causes(&error))).map_err(|reason| {
                let group_id = &commit.follower.group.config.group_id;
                tracing::warn!(target: LOG_TARGET, group_id, reason, "a shared transaction was aborted: the stage commits by itself for a while");
                chains.exclude(group_id);
                ClientError::SharedTransaction
            })?;
            answers.extend(chains.offer(pipeline, &stored, is_committed));
            added.push(commit.included);
        }
        // The offsets of a follower that has stopped may be reset at any moment.
        added
            .into_iter()
            .try_for_each(|included| included.send(()).map_err(|()| ClientError::SharedTransaction))
    }

    /// Commits the markers that wait in a follower, so that a paused stage shows no lag for them.
    pub(super) async fn commit_markers(&self) {
        let Some(following) = &self.following else { return };
        let offsets = following.reader.lock().offsets_behind_markers();
        if !offsets.is_empty() {
            // After an error, the next member reads them.
            let _ = tokio::time::timeout(ABORT_TIMEOUT, self.write(Commit { offsets, ..Commit::default() }))
                .await;
        }
    }
}

async fn add_commit(
    producer: &mut TransactionalProducer,
    commit: &SharedCommit,
) -> Result<Vec<StoredBatch>, ClientError> {
    let SharedCommit { follower, owned, batches, offsets, .. } = commit;
    let transaction = producer.transaction();
    let mut backoff = Backoff::new(FOLLOWERS_TIME_MAX);
    let write = producer.write(&follower.cluster, batches.clone(), &mut backoff);
    let store_offsets =
        retry(FOLLOWERS_TIME_MAX, || follower.group.commit_in(&transaction, &owned.membership, offsets));
    let (stored, has_offsets) = tokio::try_join!(write, store_offsets)?;
    // If the topic was created again, the follower's next membership reads these records.
    if has_offsets { Ok(stored) } else { Err(ClientError::NotMember) }
}
