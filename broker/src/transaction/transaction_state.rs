//! The states of a transaction, and the versions of the protocol.

use derive_more::Display;

/// ```text
///   Empty ---------> Ongoing ---> PrepareCommit ---> CompleteCommit
///                     ^   |                            |
///                     |   +-----> PrepareAbort ----> CompleteAbort
///                     +--------------------------------+  the next transaction
/// ```
/// The numbers are those of Kafka's records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Display)]
pub enum TransactionState {
    /// The producer has had no transaction yet.
    Empty = 0,
    Ongoing = 1,
    /// The transaction is committed. Its markers are being written.
    PrepareCommit = 2,
    /// The transaction is aborted. Its markers are being written.
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
    /// The transactional id is being deleted. Only Kafka's coordinator has this state, and it does not store it.
    Dead = 6,
    /// Like `Dead`, only in the memory of Kafka's coordinator.
    PrepareEpochFence = 7,
}

impl TransactionState {
    pub const ALL: [Self; 8] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
        Self::Dead,
        Self::PrepareEpochFence,
    ];

    /// Returns Kafka's name for the state, as clients and tools print it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
            Self::Dead => "Dead",
            Self::PrepareEpochFence => "PrepareEpochFence",
        }
    }

    /// True if the transaction is decided, but its markers may not be written yet.
    pub(super) fn is_decided(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Returns true for a committed transaction, and false for an aborted one.
    pub(super) fn outcome(self) -> Option<bool> {
        match self {
            Self::PrepareCommit | Self::CompleteCommit => Some(true),
            Self::PrepareAbort | Self::CompleteAbort => Some(false),
            Self::Empty | Self::Ongoing | Self::Dead | Self::PrepareEpochFence => None,
        }
    }
}

/// The version of the protocol that a client uses (`transaction.version`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransactionVersion {
    V0 = 0,
    V1 = 1,
    /// Each transaction has a producer epoch of its own (KIP-890).
    V2 = 2,
}

impl TransactionVersion {
    /// True if the end of a transaction raises the producer's epoch.
    pub fn raises_epoch(self) -> bool {
        self == Self::V2
    }
}
