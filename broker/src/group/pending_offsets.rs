//! The offsets of open transactions in one group.
//!
//! If a partition has several commits, in transactions or not, the latest one counts, as in Kafka. The order is that of
//! the records in the log, so that a new coordinator reaches the same result.

use std::collections::BTreeMap;

use super::{GroupRecord, OffsetKey, PendingOffset};
use crate::ids::{PartitionIndex, ProducerId, TopicName, TopicPartition, TransactionEnd};

#[derive(Debug, Default)]
pub(super) struct PendingOffsets {
    /// Each partition has at most one entry per producer. The latest one is the last.
    by_partition: BTreeMap<TopicPartition, Vec<Pending>>,
}

/// The offset that a producer has committed in its open transaction.
#[derive(Debug)]
pub(super) struct Pending {
    producer_id: ProducerId,
    pub(super) value: PendingOffset,
    /// True if a later commit or deletion of the partition's offset counts, however the transaction ends.
    is_superseded: bool,
}

impl PendingOffsets {
    pub(super) fn is_empty(&self) -> bool {
        self.by_partition.is_empty()
    }

    pub(super) fn put(&mut self, at: TopicPartition, producer_id: ProducerId, value: PendingOffset) {
        let pending = self.by_partition.entry(at).or_default();
        pending.retain(|pending| pending.producer_id != producer_id);
        pending.push(Pending { producer_id, value, is_superseded: false });
    }

    pub(super) fn remove(&mut self, at: &TopicPartition, producer_id: ProducerId) {
        if let Some(pending) = self.by_partition.get_mut(at) {
            pending.retain(|pending| pending.producer_id != producer_id);
            if pending.is_empty() {
                self.by_partition.remove(at);
            }
        }
    }

    /// Must be called when the partition's offset is committed or deleted.
    pub(super) fn supersede(&mut self, topic: &TopicName, partition: PartitionIndex) {
        let at = TopicPartition { topic: topic.clone(), partition };
        for pending in self.by_partition.get_mut(&at).into_iter().flatten() {
            pending.is_superseded = true;
        }
    }

    pub(super) fn at(&self, topic: &TopicName, partition: PartitionIndex) -> &[Pending] {
        let at = TopicPartition { topic: topic.clone(), partition };
        self.by_partition.get(&at).map(Vec::as_slice).unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &Pending)> {
        self.by_partition.iter().flat_map(|(at, pending)| pending.iter().map(move |pending| (at, pending)))
    }

    /// Returns the records that end a transaction for one offset. Returns none if the transaction has no offset there.
    /// An offset of a later epoch belongs to the next transaction: the request was repeated.
    pub(super) fn end(&self, key: &OffsetKey, end: TransactionEnd) -> Vec<GroupRecord> {
        let pending = self.at(&key.topic, key.partition);
        let is_ended = |pending: &Pending| {
            pending.producer_id == end.producer.id && pending.value.producer_epoch <= end.transaction_epoch()
        };
        let Some(position) = pending.iter().position(is_ended) else { return Vec::new() };
        let (ended, later) = (&pending[position], &pending[position + 1..]);
        let tombstone = ended.tombstone(key.clone());
        // An offset of an earlier epoch is left over from a transaction that nobody has committed.
        let is_committed = end.is_commit && ended.value.producer_epoch == end.transaction_epoch();
        if !is_committed || ended.is_superseded {
            return vec![tombstone];
        }
        let commit = GroupRecord::OffsetCommit { key: key.clone(), value: Some(ended.value.offset.clone()) };
        // The new record supersedes the offsets of all other transactions. Those that were committed after this one
        // must still count, so they are written again.
        let later = later.iter().map(|pending| GroupRecord::PendingOffset {
            producer_id: pending.producer_id,
            key: key.clone(),
            value: Some(pending.value.clone()),
        });
        [commit, tombstone].into_iter().chain(later).collect()
    }
}

impl Pending {
    /// True if the partition's offset depends on how the transaction ends.
    pub(super) fn is_unstable(&self) -> bool {
        !self.is_superseded
    }

    pub(super) fn tombstone(&self, key: OffsetKey) -> GroupRecord {
        GroupRecord::PendingOffset { producer_id: self.producer_id, key, value: None }
    }
}
