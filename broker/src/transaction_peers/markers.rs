//! Writes the markers that end a transaction, wherever the leaders of its partitions are.
//!
//! A partition that lacks its marker hides all later records from consumers that read only committed ones. So each
//! marker is tried until it is committed, or until its partition is deleted. Writing a marker twice has no effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use super::attempts::Attempts;
use super::calls::Calls;
use super::message::{EndTransaction, TransactionEnded};
use crate::group::{GroupCoordinator, GroupError, OFFSETS_TOPIC};
use crate::ids::{BrokerId, Offset, TopicPartition, TransactionEnd};
use crate::metadata::{Metadata, MetadataImage};
use crate::partition::{EndTransactionError, LocalTopics, Unacknowledged, Unavailable};
use crate::transaction::{DecidedTransaction, MarkerWriter, TRANSACTIONS_TOPIC};
use crate::write_order::{Confirm, WriteOrder};

/// Time between two attempts at the same marker.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Attempts after which the log has a warning, and again after as many.
const ATTEMPTS_PER_WARNING: u32 = 200;
/// Longest time that an attempt waits until a marker is committed. The markers of other partitions may have failed, and
/// are tried again only after that.
const COMMIT_TIME_MAX: Duration = Duration::from_secs(5);

/// Why a transaction has not ended in a partition of this broker.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EndError {
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error(transparent)]
    Partition(#[from] EndTransactionError),
    #[error(transparent)]
    Group(#[from] GroupError),
    /// The marker is in the log, and may be committed later.
    #[error(transparent)]
    Uncommitted(#[from] Unacknowledged),
    #[error("the marker was not committed in time")]
    Late,
}

impl EndError {
    /// Returns true if this transaction had ended before, by a later epoch of its producer or of its coordinator. Then
    /// a new attempt would fail, too.
    fn is_outdated(&self) -> bool {
        matches!(
            self,
            Self::Partition(
                EndTransactionError::CoordinatorFenced | EndTransactionError::InvalidProducerEpoch
            ) | Self::Group(GroupError::CoordinatorFenced)
        )
    }
}

/// A handle; copies are cheap.
#[derive(Clone)]
pub(crate) struct Markers {
    metadata: Metadata,
    topics: Arc<LocalTopics>,
    groups: GroupCoordinator,
    order: Arc<WriteOrder>,
    calls: Calls,
    attempts: Arc<Attempts>,
}

impl MarkerWriter for Markers {
    fn write(&self, decided: DecidedTransaction) -> BoxFuture<'static, ()> {
        let markers = self.clone();
        Box::pin(async move { markers.write_all(decided).await })
    }

    fn completed(&self) {
        self.order.hurry();
    }
}

impl Markers {
    pub(crate) fn new(
        metadata: Metadata,
        topics: Arc<LocalTopics>,
        groups: GroupCoordinator,
        order: Arc<WriteOrder>,
    ) -> Self {
        Self {
            calls: Calls::new(metadata.clone()),
            metadata,
            topics,
            groups,
            order,
            attempts: Arc::default(),
        }
    }

    /// Returns true if this broker has records about transactions.
    pub(super) fn have_transactions(&self) -> bool {
        let topic = self.topics.by_name(TRANSACTIONS_TOPIC);
        topic.is_some_and(|topic| {
            topic.partitions().any(|replica| replica.log.log_end_offset() > Offset::ZERO)
        })
    }

    async fn write_all(&self, decided: DecidedTransaction) {
        let DecidedTransaction { producer, is_commit, coordinator_epoch, raises_epoch, .. } = decided;
        let mut missing = decided.partitions;
        for count in 1_u32.. {
            let attempt = Some(self.attempts.next(self.metadata.broker_epoch()));
            let end = TransactionEnd { producer, is_commit, coordinator_epoch, raises_epoch, attempt };
            missing = self.attempt(&end, missing).await;
            if missing.is_empty() {
                return;
            }
            if count.is_multiple_of(ATTEMPTS_PER_WARNING) {
                let (id, partitions, first) = (&decided.transactional_id, missing.len(), &missing[0]);
                tracing::warn!(%id, partitions, %first, "can't end a transaction in some partitions yet: trying again");
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Tries to write each marker once. Returns the partitions that may lack theirs.
    async fn attempt(&self, end: &TransactionEnd, partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
        let (mut of_leaders, mut missing) = (BTreeMap::<BrokerId, Vec<_>>::new(), Vec::new());
        let image = self.metadata.image();
        for id in partitions {
            let topic = image.topic(id.topic.as_str());
            // A partition that was deleted needs no marker.
            let Some(partition) = topic.and_then(|topic| topic.partition(id.partition)) else { continue };
            match image.leader_of(partition) {
                Some(leader) => of_leaders.entry(leader).or_default().push(id),
                None => missing.push(id),
            }
        }
        let attempts = of_leaders.into_iter().map(|(leader, ids)| self.attempt_at(leader, end, ids));
        missing.extend(join_all(attempts).await.into_iter().flatten());
        missing
    }

    /// Tries to write the markers of partitions that have the same leader.
    async fn attempt_at(
        &self,
        leader: BrokerId,
        end: &TransactionEnd,
        partitions: Vec<TopicPartition>,
    ) -> Vec<TopicPartition> {
        let ended = if leader == self.metadata.node_id() {
            // The next write is the one that completes the transaction.
            self.end_here(&partitions, end, Confirm::Queued).await
        } else {
            let answer = self.calls.ask(leader, &EndTransaction::new(partitions.clone(), end)).await;
            answer.map_or_else(Vec::new, |TransactionEnded(ended)| ended)
        };
        // Without an answer, all markers may be missing.
        let ended = ended.into_iter().chain(std::iter::repeat(false));
        partitions.into_iter().zip(ended).filter(|(_, ended)| !ended).map(|(id, _)| id).collect()
    }

    /// Ends a transaction in partitions that this broker leads. Returns true for each partition in which it has ended.
    pub(super) async fn end_here(
        &self,
        partitions: &[TopicPartition],
        end: &TransactionEnd,
        confirm: Confirm,
    ) -> Vec<bool> {
        join_all(partitions.iter().map(|partition| self.has_ended(partition, end, confirm))).await
    }

    async fn has_ended(&self, partition: &TopicPartition, end: &TransactionEnd, confirm: Confirm) -> bool {
        match self.end_in(partition, end, confirm).await {
            Ok(()) => true,
            Err(error) => {
                let (producer, is_outdated) = (end.producer, error.is_outdated());
                tracing::debug!(%partition, %producer, %error, is_outdated, "can't end a transaction");
                is_outdated
            }
        }
    }

    /// Ends a transaction in one partition that this broker leads.
    pub(super) async fn end_in(
        &self,
        partition: &TopicPartition,
        end: &TransactionEnd,
        confirm: Confirm,
    ) -> Result<(), EndError> {
        let ended = timeout(COMMIT_TIME_MAX, self.until_ended(partition, end, confirm)).await;
        ended.unwrap_or(Err(EndError::Late))
    }

    async fn until_ended(
        &self,
        id: &TopicPartition,
        end: &TransactionEnd,
        confirm: Confirm,
    ) -> Result<(), EndError> {
        if id.topic.as_str() == OFFSETS_TOPIC {
            let current = async {
                match self.order.confirms(confirm) {
                    true => Some(self.metadata.image()),
                    false => Box::pin(self.metadata.current_image()).await.ok(),
                }
            };
            return end_in_groups(&self.groups, &self.topics, id, end, confirm, current).await;
        }
        let partition = self.topics.partition(id)?;
        match partition.end_transaction(end)? {
            Some(_) if self.order.confirms(confirm) && partition.has_enough_replicas() => Ok(()),
            // Without an outcome, the partition was deleted.
            Some(marker) => Ok(marker.done.await.map_err(|_| Unavailable::Unknown)??),
            None => Ok(()),
        }
    }
}

/// Ends a transaction in the groups of a partition of `__consumer_offsets`.
///
/// Groups that know no offsets of the transaction write nothing. So they would not notice a successor, whose groups may have
/// such offsets. A write that is committed meanwhile proves that there is none, and otherwise the `current` metadata must.
async fn end_in_groups(
    groups: &GroupCoordinator,
    topics: &LocalTopics,
    id: &TopicPartition,
    end: &TransactionEnd,
    confirm: Confirm,
    current: impl Future<Output = Option<Arc<MetadataImage>>>,
) -> Result<(), EndError> {
    let (epoch, partition) = (groups.leader_epoch(id.partition)?, topics.partition(id)?);
    let log_end = partition.log.next_offset();
    groups.end_transaction(id.partition, *end, confirm).await?;
    if partition.bounds().high_watermark > log_end && partition.led_epoch() == Some(epoch) {
        return Ok(());
    }
    match current.await.and_then(|image| image.leadership(id.topic.as_str(), id.partition)) {
        Some((_, current)) if current == epoch => Ok(()),
        _ => Err(Unavailable::NotLeader.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::LocalLog;
    use crate::group::GroupConfig;
    use crate::ids::{LeaderEpoch, PartitionIndex, Producer, ProducerEpoch, ProducerId, TopicName};
    use crate::partition::testing::{Cluster, Node};

    /// Symptom: offsets of a committed transaction stayed pending, so their group could not read them. Cause: the
    /// group's former broker did not know them, and confirmed that the transaction had ended there. Fix: it must prove that
    /// it still leads the partition.
    #[tokio::test]
    async fn a_broker_that_has_lost_a_group_does_not_end_its_transactions() {
        let mut cluster = Cluster::new(&[&[1, 2]], &[]);
        let node = Node::start(1);
        node.learn(&cluster);
        let (clock, topics) = (node.clock, Arc::new(node.topics));
        let log = LocalLog::new("tested", Arc::clone(&topics), clock.clone());
        let groups = GroupCoordinator::new(GroupConfig::default(), 1, Arc::new(log), clock);
        groups.load(PartitionIndex(0), LeaderEpoch(0));
        let id = TopicPartition { topic: TopicName::new("tested").unwrap(), partition: PartitionIndex(0) };
        let producer = Producer { id: ProducerId(7), epoch: ProducerEpoch(1) };
        let end = TransactionEnd {
            producer,
            is_commit: true,
            coordinator_epoch: 0,
            raises_epoch: true,
            attempt: None,
        };
        let end_with = |current: Option<&Cluster>| {
            let current = std::future::ready(current.map(|cluster| Arc::clone(&cluster.0)));
            end_in_groups(&groups, &topics, &id, &end, Confirm::Committed, current)
        };
        let is_refused = |ended| matches!(ended, Err(EndError::Unavailable(Unavailable::NotLeader)));
        while end_with(Some(&cluster)).await.is_err() {
            // The groups are being loaded.
            tokio::task::yield_now().await;
        }
        assert!(is_refused(end_with(None).await), "no controller answers");
        cluster.change(0, Some(2), Some(&[1, 2]));
        assert!(is_refused(end_with(Some(&cluster)).await), "it does not know of its successor");
        topics.reconcile(|| Arc::clone(&cluster.0), |_, _| {});
        assert!(is_refused(end_with(Some(&cluster)).await), "it has not unloaded its groups yet");
        cluster.change(0, Some(1), Some(&[1, 2]));
        topics.reconcile(|| Arc::clone(&cluster.0), |_, _| {});
        assert!(is_refused(end_with(Some(&cluster)).await), "its groups lack what the successor has written");
    }
}
