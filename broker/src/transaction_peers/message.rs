//! The messages between brokers about transactions.

use serde::{Deserialize, Serialize};

use crate::ids::{Producer, ProducerEpoch, ProducerId, TopicPartition, TransactionEnd, TransactionalId};
use crate::peer::calls;
use crate::transaction::{AddPartitions, TransactionError, TransactionVersion};

/// Ends a transaction in partitions that the receiver leads.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct EndTransaction {
    pub(super) partitions: Vec<TopicPartition>,
    pub(super) end: TransactionEnd,
}

/// True for each partition in which the transaction has ended, in the order of the request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TransactionEnded(pub(super) Vec<bool>);

/// Asks the coordinator of a transaction for the membership of partitions.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JoinTransaction {
    transactional_id: String,
    producer: Producer,
    partitions: Vec<TopicPartition>,
    /// True if the coordinator adds the partitions. False if it only says whether they belong to the transaction.
    adds_partitions: bool,
}

/// One result per partition, in the order of the request.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct TransactionJoined(pub(super) Vec<Result<(), TransactionError>>);

calls! {
    EndTransaction -> TransactionEnded;
    JoinTransaction -> TransactionJoined;
}

impl EndTransaction {
    pub(super) fn new(partitions: Vec<TopicPartition>, end: &TransactionEnd) -> Self {
        Self { partitions, end: *end }
    }

    /// Returns a request that ends nothing. Only releases with transactions answer it.
    pub(super) fn nowhere() -> Self {
        let producer = Producer { id: ProducerId(0), epoch: ProducerEpoch(0) };
        let end = TransactionEnd {
            producer,
            is_commit: false,
            coordinator_epoch: 0,
            raises_epoch: false,
            attempt: None,
        };
        Self { partitions: Vec::new(), end }
    }
}

impl From<AddPartitions> for JoinTransaction {
    fn from(request: AddPartitions) -> Self {
        let AddPartitions { transactional_id, producer, partitions, version } = request;
        let (transactional_id, adds_partitions) = (transactional_id.to_string(), version.raises_epoch());
        Self { transactional_id, producer, partitions, adds_partitions }
    }
}

impl From<JoinTransaction> for AddPartitions {
    fn from(request: JoinTransaction) -> Self {
        let JoinTransaction { transactional_id, producer, partitions, adds_partitions } = request;
        let version = if adds_partitions { TransactionVersion::V2 } else { TransactionVersion::V0 };
        Self { transactional_id: TransactionalId::new(&transactional_id), producer, partitions, version }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{self, Encoded};
    use crate::ids::{PartitionIndex, TopicName};

    /// Brokers of several releases talk to each other during an upgrade.
    #[test]
    fn golden_bytes() {
        fn check<T: Encoded>(value: &T, expected: &str) {
            let bytes = codec::encode(value).unwrap();
            let body = hex::encode(&bytes[6..]);
            assert_eq!(body, expected);
        }
        let partitions =
            vec![TopicPartition { topic: TopicName::new("t").unwrap(), partition: PartitionIndex(3) }];
        let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(1) };
        let (is_commit, coordinator_epoch, raises_epoch, attempt) = (true, 4, false, Some(5));
        let end = TransactionEnd { producer, is_commit, coordinator_epoch, raises_epoch, attempt };
        check(&EndTransaction::new(partitions.clone(), &end), "010174060e020108000105");
        check(&TransactionEnded(vec![true, false]), "020100");
        let request = AddPartitions {
            transactional_id: TransactionalId::new("x"),
            producer,
            partitions,
            version: TransactionVersion::V2,
        };
        check(&JoinTransaction::from(request), "01780e020101740601");
        let joined = vec![Ok(()), Err(TransactionError::NotAdded)];
        check(&TransactionJoined(joined), "0200010a");
    }
}
