//! The coordinator's errors. One enum for all requests, because each can fail with most of them.

use serde::{Deserialize, Serialize};

use crate::coordinator::AppendError;

/// Corresponds to Kafka's error of the same name.
///
/// Brokers send it to each other, and the place of a variant is its number. So add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum TransactionError {
    #[error("the coordinator is still loading the partition of this transactional id")]
    CoordinatorLoadInProgress,
    #[error("this broker does not coordinate the transactional id")]
    NotCoordinator,
    #[error("the coordinator can't serve the transactional id now")]
    CoordinatorNotAvailable,
    #[error("the transactional id is not valid")]
    InvalidTransactionalId,
    #[error("the transaction timeout is outside the allowed range")]
    InvalidTimeout,
    #[error("the transactional id does not exist")]
    UnknownTransactionalId,
    #[error("the transactional id belongs to another producer id")]
    InvalidProducerIdMapping,
    #[error("the producer has another epoch now")]
    ProducerFenced,
    #[error("the previous transaction is not complete yet")]
    ConcurrentTransactions,
    #[error("the transaction is in a state that does not allow this")]
    InvalidState,
    #[error("the partition does not belong to the transaction")]
    NotAdded,
}

impl AppendError {
    /// Returns the error for a client whose transaction could not be written.
    pub(super) fn for_transaction(self) -> TransactionError {
        match self {
            Self::UnknownPartition | Self::NotEnoughReplicas | Self::TimedOut | Self::TooLarge => {
                TransactionError::CoordinatorNotAvailable
            }
            Self::NotLeader | Self::StorageFailed => TransactionError::NotCoordinator,
        }
    }
}
