//! Routes each request to the actor of its transactional id's partition.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::FutureExt;

use super::config::ID_BYTES_MAX;
use super::markers::write_markers;
use super::reply::{Answer, Reply};
use super::request::{ProducerRequest, Request};
use super::shard::Shard;
use super::{
    AddPartitions, EndTransaction, InitProducer, ListTransactions, ListedTransaction, MarkerWriter,
    ProducerIds, TransactionConfig, TransactionDescription, TransactionError,
};
use crate::clock::SharedClock;
use crate::coordinator::{Slots, TopicLog, partition_for};
use crate::ids::{LeaderEpoch, PartitionIndex, Producer, ProducerId, TopicId, TransactionalId};
use crate::write_order::Confirm;

/// Coordinates the transactions of the loaded partitions of `__transaction_state`.
#[derive(Clone)]
pub struct TransactionCoordinator {
    slots: Slots<Shard>,
    markers: Arc<dyn MarkerWriter>,
}

/// Unwraps an [`Answer`] of the expected kind.
macro_rules! expect_answer {
    ($answer:expr, $kind:ident) => {
        match $answer {
            Answer::$kind(result) => Ok(result),
            other => unreachable!("expected {}, got {other:?}", stringify!($kind)),
        }
    };
}

impl TransactionCoordinator {
    /// Creates a coordinator without loaded partitions. `partition_count` is the number of partitions that
    /// `__transaction_state` will have.
    pub fn new(
        config: TransactionConfig,
        partition_count: i32,
        log: Arc<dyn TopicLog>,
        clock: SharedClock,
        markers: Arc<dyn MarkerWriter>,
    ) -> Self {
        let slots = Slots::new(partition_count, log, clock, move || Shard::new(config.clone()));
        Self { slots, markers }
    }

    /// Sets the id of `__transaction_state`, if the topic exists, and its number of partitions, which determines the
    /// partition of each transactional id. Unloads all transactions of an earlier topic of that name: its records are
    /// deleted.
    pub fn follow_topic(&self, topic: Option<(TopicId, i32)>) {
        self.slots.follow_topic(topic);
    }

    /// Returns the transactional id's partition of `__transaction_state`.
    pub fn partition_for(&self, id: &TransactionalId) -> PartitionIndex {
        partition_for(id.as_str(), self.slots.partition_count())
    }

    /// Loads a partition that this broker leads. Its transactions are served as soon as they are loaded. The markers of
    /// decided ones are written.
    pub fn load(&self, partition: PartitionIndex, leader_epoch: LeaderEpoch) {
        self.slots.load_with(partition, leader_epoch, |inbox| {
            Some(write_markers(inbox, leader_epoch, Arc::clone(&self.markers)).boxed())
        });
    }

    /// Unloads a partition that this broker no longer leads.
    pub fn unload(&self, partition: PartitionIndex) {
        self.slots.unload(partition);
    }

    /// Answers all waiting requests, and stops.
    pub(crate) async fn shutdown(&self) {
        self.slots.shutdown().await;
    }

    /// Calls `new_id` if the producer needs a new id.
    pub(crate) async fn init_producer(
        &self,
        request: InitProducer,
        new_id: &dyn ProducerIds,
    ) -> Result<Producer, TransactionError> {
        let with_id = |id| ProducerRequest::InitProducer(request.clone(), id);
        expect_answer!(self.call_with_id(new_id, with_id).await?, Producer)
    }

    /// Resolves when the partitions belong to the transaction, on disk.
    pub(crate) async fn add_partitions(&self, request: AddPartitions) -> Result<(), TransactionError> {
        self.call(ProducerRequest::AddPartitions(request)).await.map(drop)
    }

    /// Adds the partitions for a caller that writes to them next. Resolves as soon as such a write can't be committed
    /// without them.
    pub(crate) async fn add_before_write(&self, request: AddPartitions) -> Result<(), TransactionError> {
        let early = Request::Producer(ProducerRequest::AddPartitions(request.clone()));
        match self.ask_until(Confirm::Queued, &request.transactional_id, early).await {
            // A client that is fenced gives up, so the state behind this refusal must be on disk.
            Err(TransactionError::ProducerFenced | TransactionError::InvalidProducerIdMapping) => {
                self.add_partitions(request).await
            }
            reply => reply.map(drop),
        }
    }

    /// Checks that the partitions belong to the transaction. One result per partition, in the request's order.
    pub(crate) async fn verify_partitions(
        &self,
        request: AddPartitions,
    ) -> Result<Vec<Result<(), TransactionError>>, TransactionError> {
        expect_answer!(self.call(ProducerRequest::VerifyPartitions(request)).await?, Verified)
    }

    /// Resolves when the outcome is on disk. Returns the producer as it continues: with another epoch in transactions
    /// v2. Calls `new_id` if it needs a new id for that.
    pub(crate) async fn end(
        &self,
        request: EndTransaction,
        new_id: &dyn ProducerIds,
    ) -> Result<Producer, TransactionError> {
        let with_id = |id| ProducerRequest::End(request.clone(), id);
        expect_answer!(self.call_with_id(new_id, with_id).await?, Producer)
    }

    pub(crate) async fn describe(
        &self,
        id: TransactionalId,
    ) -> Result<TransactionDescription, TransactionError> {
        expect_answer!(self.ask(&id, Request::Describe(id.clone())).await?, Described)
    }

    /// Returns the transactions of all partitions that this broker leads.
    pub(crate) async fn list(
        &self,
        request: ListTransactions,
    ) -> Result<Vec<ListedTransaction>, TransactionError> {
        let mut transactions = Vec::new();
        for inbox in self.slots.inboxes() {
            match inbox.ask(Request::List(request.clone())).await {
                Some(Ok(Answer::Listed(listed))) => transactions.extend(listed),
                // The partition has moved to another broker.
                Some(Err(TransactionError::NotCoordinator)) => {}
                // The partition has moved, or its disk is slow. The client asks again.
                None => return Err(TransactionError::CoordinatorLoadInProgress),
                Some(Err(error)) => return Err(error),
                other => unreachable!("asked for a list, got {other:?}"),
            }
        }
        Ok(transactions)
    }

    /// Returns true if the partition is loaded, and each commit that it has got has its markers.
    pub(crate) async fn has_written_commits(&self, partition: PartitionIndex) -> bool {
        let Some(inbox) = self.slots.inbox(|_| partition) else { return false };
        inbox.read(Shard::has_written_commits).await == Some(true)
    }

    /// Sends the request, and sends it again with a new producer id if it needs one.
    async fn call_with_id(
        &self,
        new_id: &dyn ProducerIds,
        request: impl Fn(Option<ProducerId>) -> ProducerRequest,
    ) -> Reply {
        match self.call(request(None)).await {
            Ok(Answer::NeedsProducerId) => {
                let id = new_id.next().await.ok_or(TransactionError::CoordinatorNotAvailable)?;
                self.call(request(Some(id))).await
            }
            reply => reply,
        }
    }

    async fn call(&self, request: ProducerRequest) -> Reply {
        let id = request.transactional_id().clone();
        self.ask(&id, Request::Producer(request)).await
    }

    async fn ask(&self, id: &TransactionalId, request: Request) -> Reply {
        self.ask_until(Confirm::Committed, id, request).await
    }

    async fn ask_until(&self, confirm: Confirm, id: &TransactionalId, request: Request) -> Reply {
        if id.is_empty() || id.as_str().len() > ID_BYTES_MAX {
            return Err(TransactionError::InvalidTransactionalId);
        }
        let inbox = self.slots.inbox(|partition_count| partition_for(id.as_str(), partition_count));
        let inbox = inbox.ok_or(TransactionError::NotCoordinator)?;
        inbox.ask_until(confirm, request).await.unwrap_or(Err(TransactionError::NotCoordinator))
    }
}
