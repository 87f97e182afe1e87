//! The requests between the coordinator of a transaction and the leaders of its partitions, which may be on any
//! brokers.
//!
//! ```text
//!   leader of a partition                             coordinator
//!     Produce, first batch --- join ---------------->  adds the partition, or verifies that the client has added it
//!     the transaction ends here <--- Markers::write -  the transaction is decided
//! ```
//! A request to this broker itself is a function call.
//!
//! **Invariant**: each marker is retried until it is committed or its partition is deleted. A duplicated marker does no
//! harm.

mod attempts;
mod calls;
mod markers;
mod members;
mod message;

use futures_util::future::BoxFuture;

use self::calls::Calls;
pub(crate) use self::markers::{EndError, Markers};
use self::members::Members;
use self::message::{EndTransaction, JoinTransaction, TransactionEnded, TransactionJoined};
use crate::codec::{read, written};
use crate::ids::{BrokerId, ProducerId, TopicPartition, TransactionEnd, TransactionalId};
use crate::metadata::Metadata;
use crate::peer::Call as _;
use crate::transaction::{
    AddPartitions, ProducerIds, TRANSACTIONS_TOPIC, TransactionCoordinator, TransactionError,
};
use crate::write_order::Confirm;

pub(crate) struct TransactionPeers {
    metadata: Metadata,
    transactions: TransactionCoordinator,
    markers: Markers,
    calls: Calls,
    members: Members,
}

impl TransactionPeers {
    pub(crate) fn new(metadata: Metadata, transactions: TransactionCoordinator, markers: Markers) -> Self {
        let calls = Calls::new(metadata.clone());
        Self {
            members: Members::new(metadata.clone(), calls.clone()),
            calls,
            metadata,
            transactions,
            markers,
        }
    }

    /// Returns true if all brokers of the cluster can serve transactions.
    pub(crate) async fn all_brokers_serve(&self) -> bool {
        self.members.all_serve(|| self.markers.have_transactions()).await
    }

    /// Asks the coordinator to add partitions to a transaction. In older versions of transactions, asks whether the
    /// client has added them. Returns one result per partition, in the request's order. The caller must write to the
    /// partitions before it reports a success.
    pub(crate) async fn join(&self, request: AddPartitions) -> Vec<Result<(), TransactionError>> {
        let partitions = request.partitions.len();
        let Some(coordinator) = self.coordinator_of(&request.transactional_id) else {
            return unavailable(partitions);
        };
        if coordinator == self.metadata.node_id() {
            return self.join_here(request, Confirm::Queued).await;
        }
        match self.calls.ask(coordinator, &JoinTransaction::from(request)).await {
            Some(TransactionJoined(joined)) => joined,
            None => unavailable(partitions),
        }
    }

    /// Returns the leader of the id's partition of `__transaction_state`.
    fn coordinator_of(&self, id: &TransactionalId) -> Option<BrokerId> {
        let image = self.metadata.image();
        let topic = image.topic(TRANSACTIONS_TOPIC)?;
        image.leader_of(topic.partition(self.transactions.partition_for(id))?)
    }

    async fn join_here(&self, request: AddPartitions, confirm: Confirm) -> Vec<Result<(), TransactionError>> {
        let partitions = request.partitions.len();
        let joined = match request.version.raises_epoch() {
            // The topic may be new. A partition that this broker does not know would count as deleted when the
            // transaction ends.
            true if !self.knows(&request.partitions) => Err(TransactionError::CoordinatorLoadInProgress),
            true if confirm == Confirm::Queued => {
                self.transactions.add_before_write(request).await.map(|()| vec![Ok(()); partitions])
            }
            true => self.transactions.add_partitions(request).await.map(|()| vec![Ok(()); partitions]),
            false => self.transactions.verify_partitions(request).await,
        };
        joined.unwrap_or_else(|error| vec![Err(error); partitions])
    }

    fn knows(&self, partitions: &[TopicPartition]) -> bool {
        let image = self.metadata.image();
        let is_known = |id: &TopicPartition| {
            image.topic(id.topic.as_str()).is_some_and(|topic| topic.partition(id.partition).is_some())
        };
        partitions.iter().all(is_known)
    }

    /// Ends a transaction in a partition that this broker leads. Returns when the marker is committed.
    pub(crate) async fn end_here(
        &self,
        partition: &TopicPartition,
        end: &TransactionEnd,
    ) -> Result<(), EndError> {
        self.markers.end_in(partition, end, Confirm::Committed).await
    }

    /// Answers a [request about a transaction](is_transaction_request) from another broker.
    pub(crate) async fn answer(&self, api_key: i16, body: &[u8]) -> Result<Vec<u8>, String> {
        match api_key {
            EndTransaction::API_KEY => {
                let EndTransaction { partitions, end } = read::<EndTransaction>(body)?;
                written(&TransactionEnded(self.markers.end_here(&partitions, &end, Confirm::Committed).await))
            }
            JoinTransaction::API_KEY => {
                let joined = self.join_here(read::<JoinTransaction>(body)?.into(), Confirm::Committed).await;
                written(&TransactionJoined(joined))
            }
            other => Err(format!("request {other} is not about a transaction")),
        }
    }
}

/// Returns true if [`TransactionPeers::answer`] answers the request.
pub(crate) fn is_transaction_request(api_key: i16) -> bool {
    [EndTransaction::API_KEY, JoinTransaction::API_KEY].contains(&api_key)
}

fn unavailable(partitions: usize) -> Vec<Result<(), TransactionError>> {
    vec![Err(TransactionError::CoordinatorNotAvailable); partitions]
}

impl ProducerIds for Metadata {
    fn next(&self) -> BoxFuture<'_, Option<ProducerId>> {
        Box::pin(async move {
            match self.next_producer_id().await {
                Ok(id) => Some(id),
                Err(error) => {
                    tracing::warn!(error = &error as &dyn std::error::Error, "can't allocate a producer id");
                    None
                }
            }
        })
    }
}
