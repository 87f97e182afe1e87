//! Stores the offsets of a group in a transaction. They take effect when the transaction commits.

use std::borrow::Cow;
use std::sync::Arc;

use millstream_port::CommittedOffset;
use millstream_wire::ApiKey;
use millstream_wire::txn_offset_commit_request::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};

use super::by_topic::by_topic;
use super::error::ClientError;
use super::membership::{GroupClient, Membership};
use super::offsets::StoredOffsets;
use super::producer::Transaction;

impl GroupClient {
    /// Stores offsets as a member of the generation; fails if any of the partitions was refused. Returns false if all
    /// of their topics are deleted. Then the transaction may not have begun.
    pub(crate) async fn commit_in(
        &self,
        transaction: &Transaction,
        membership: &Membership,
        offsets: &[CommittedOffset],
    ) -> Result<bool, ClientError> {
        let ids = &membership.topics;
        let topics = by_topic(offsets.iter().map(|offset| (Arc::clone(&offset.topic), offset)));
        let topics = topics.iter().map(|(name, offsets)| TxnOffsetCommitRequestTopic {
            name: Cow::Borrowed(name),
            topic_id: ids.id(name),
            partitions: offsets.iter().copied().map(stored_partition).collect(),
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: Cow::Borrowed(&transaction.transactional_id),
            group_id: Cow::Borrowed(&self.config.group_id),
            producer_id: transaction.producer_id,
            producer_epoch: transaction.producer_epoch,
            generation_id_or_member_epoch: membership.generation_id,
            member_id: Cow::Borrowed(&membership.member_id),
            group_instance_id: self.config.group_instance_id.as_deref().map(Cow::Borrowed),
            topics: topics.collect(),
        };
        let answer = self.call(transaction.limits(), &request, |response, _| {
            let partitions = response.topics.into_iter().flat_map(|topic| {
                let name = ids.name_in_answer(&topic.name, topic.topic_id);
                topic.partitions.into_iter().map(move |found| (name, found.partition_index, found.error_code))
            });
            StoredOffsets::read(ApiKey::TxnOffsetCommit, ids, offsets.len(), partitions)
        });
        answer.await?.check(self, ids).await
    }
}

fn stored_partition(offset: &CommittedOffset) -> TxnOffsetCommitRequestPartition<'_> {
    TxnOffsetCommitRequestPartition {
        partition_index: offset.partition,
        committed_offset: offset.next_offset,
        committed_metadata: Some(Cow::Borrowed(&offset.metadata)),
        ..Default::default()
    }
}
