//! Requests of idempotent and transactional producers, and the code that these requests share.

pub(super) mod add_offsets_to_txn;
pub(super) mod add_partitions_to_txn;
pub(super) mod describe_producers;
pub(super) mod describe_transactions;
pub(super) mod end_txn;
pub(super) mod init_producer_id;
pub(super) mod list_transactions;
pub(super) mod txn_offset_commit;
pub(super) mod write_txn_markers;

use millstream_wire::{ApiKey, ErrorCode};

use super::RequestContext;
use crate::broker::Broker;
use crate::group::{GroupId, OFFSETS_TOPIC};
use crate::ids::{Producer, ProducerEpoch, ProducerId, TopicName, TopicPartition};
use crate::security::Resource;
use crate::security::acl::Operation;
use crate::transaction::TransactionVersion;

impl RequestContext {
    /// Returns the version of transactions that the client uses. As in Kafka, the version of its request shows it.
    pub(super) fn transaction_version(&self) -> TransactionVersion {
        match (self.api, self.version) {
            (ApiKey::Produce, 12..)
            | (ApiKey::AddPartitionsToTxn, 4..)
            | (ApiKey::EndTxn | ApiKey::TxnOffsetCommit, 5..) => TransactionVersion::V2,
            _ => TransactionVersion::V0,
        }
    }

    /// Checks that the client may do this with a transactional id.
    pub(super) fn check_transactional_id(&self, operation: Operation, id: &str) -> Result<(), ErrorCode> {
        match self.may(operation, Resource::TransactionalId(id)) {
            true => Ok(()),
            false => Err(ErrorCode::TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
        }
    }
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id: ProducerId(id), epoch: ProducerEpoch(epoch) }
}

/// Returns the partition that stores the offsets of a group. Its topic may not exist yet, if the first offsets of the
/// cluster belong to a transaction.
async fn offsets_partition(broker: &Broker, group_id: &str) -> Result<TopicPartition, ErrorCode> {
    let created = broker.create_coordinated_topic(OFFSETS_TOPIC).await;
    created.map_err(|_| ErrorCode::COORDINATOR_NOT_AVAILABLE)?;
    let topic = TopicName::new(OFFSETS_TOPIC).expect("the name is valid");
    Ok(TopicPartition { topic, partition: broker.groups.partition_for(&GroupId::new(group_id)) })
}
