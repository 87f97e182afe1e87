//! The markers of decided transactions, and the worker that passes them to their writer.
//!
//! Owner: [`Slots`](crate::coordinator::Slots), which runs a worker for each loaded partition. A worker ends when its
//! partition is unloaded, and drops the writes that are under way. The next coordinator repeats them.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};

use super::TransactionError;
use super::reply::Answer;
use super::request::Request;
use super::shard::Shard;
use crate::coordinator::Inbox;
use crate::ids::{LeaderEpoch, Producer, TopicPartition, TransactionalId};
use crate::write_order::Confirm;

/// Writes markers to the partitions of transactions.
pub trait MarkerWriter: Send + Sync + 'static {
    /// Writes the markers of a transaction. Resolves when no later write can be committed without them, or their
    /// partitions are deleted. Retries until then. No marker may arrive after that: without transactions v2, it would end
    /// the next transaction. Dropping the future ends it.
    fn write(&self, decided: DecidedTransaction) -> BoxFuture<'static, ()>;

    /// Called when the last write of a transaction is queued.
    fn completed(&self) {}
}

/// A transaction whose outcome is on disk, or gets there before any later write. It may not be in its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DecidedTransaction {
    pub transactional_id: TransactionalId,
    /// As the markers have it.
    pub producer: Producer,
    pub is_commit: bool,
    pub coordinator_epoch: i32,
    /// True if the markers have a higher epoch than the transaction's batches.
    pub raises_epoch: bool,
    pub partitions: Vec<TopicPartition>,
}

/// Passes the decided transactions of a partition to the writer, which writes the markers of several transactions at
/// the same time: of one for each transactional id at most.
pub(super) async fn write_markers(
    inbox: Inbox<Shard>,
    leader_epoch: LeaderEpoch,
    markers: Arc<dyn MarkerWriter>,
) {
    let next_decided =
        || inbox.clone().ask_until(Confirm::Queued, Request::NextDecided(leader_epoch)).boxed();
    let mut next = next_decided();
    let mut writes = FuturesUnordered::new();
    loop {
        tokio::select! {
            answer = &mut next => match answer {
                Some(Ok(Answer::Decided(decided))) => {
                    for decided in decided {
                        writes.push(complete(inbox.clone(), &*markers, decided));
                    }
                    next = next_decided();
                }
                Some(Err(TransactionError::NotCoordinator)) | None => return,
                other => unreachable!("asked for decided transactions, got {other:?}"),
            },
            Some(()) = writes.next() => {}
        }
    }
}

/// Completes a transaction when its markers are written.
async fn complete(inbox: Inbox<Shard>, markers: &dyn MarkerWriter, decided: DecidedTransaction) {
    let id = decided.transactional_id.clone();
    markers.write(decided).await;
    // If the partition is unloaded first, its next coordinator completes the transaction.
    let _unloaded = inbox.ask_until(Confirm::Queued, Request::MarkersWritten(id)).await;
    markers.completed();
}
