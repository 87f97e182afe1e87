//! Routes each request to the actor of its group's partition.

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;

use tokio::sync::Notify;

use super::{
    ClusterView, CommitOffsets, CommittedTopics, ConsumerGroupDescription, ConsumerHeartbeat,
    ConsumerHeartbeatReply, DeleteOffsets, FetchOffsets, FetchedTopic, GroupConfig, GroupDescription,
    GroupError, GroupId, Heartbeat, JoinGroup, JoinRefused, Joined, LeaveGroup, ListGroups, ListedGroup,
    MemberEpoch, MemberId, MemberLeft, Reply, Request, Shard, SyncGroup, Synced, UpdatePattern,
    VerifiedProducer,
};
use crate::clock::SharedClock;
use crate::coordinator::{Inbox, Slots, TopicLog, partition_for};
use crate::ids::{LeaderEpoch, PartitionIndex, Producer, TopicId, TopicName, TransactionEnd};
use crate::write_order::Confirm;

/// Coordinates the groups of the loaded partitions of `__consumer_offsets`.
#[derive(Clone)]
pub struct GroupCoordinator {
    slots: Slots<Shard>,
    clock: SharedClock,
    loads: Arc<Notify>,
}

/// A commit in a transaction that has not been verified yet.
pub(crate) struct TransactionCommit {
    inbox: Inbox<Shard>,
    /// The number of transactions that had ended in the group's partition.
    since: u64,
}

/// Unwraps a [`Reply`] of the request's kind.
macro_rules! expect_reply {
    ($reply:expr, $kind:ident) => {
        match $reply {
            Reply::$kind(result) => result,
            other => unreachable!("asked for {}, got {other:?}", stringify!($kind)),
        }
    };
}

impl GroupCoordinator {
    /// Creates a coordinator without loaded partitions. `partition_count` is the number of partitions that
    /// `__consumer_offsets` will have.
    pub fn new(
        config: GroupConfig,
        partition_count: i32,
        log: Arc<dyn TopicLog>,
        clock: SharedClock,
    ) -> Self {
        let slots = Slots::new(partition_count, log, Arc::clone(&clock), move || Shard::new(config.clone()));
        Self { slots, clock, loads: Arc::default() }
    }

    /// Sets the id of `__consumer_offsets`, if the topic exists, and its number of partitions, which determines the
    /// partition of each group. Unloads all groups of an earlier topic of that name: its records are deleted.
    pub fn follow_topic(&self, topic: Option<(TopicId, i32)>) {
        self.slots.follow_topic(topic);
    }

    /// Returns the group's partition of `__consumer_offsets`.
    pub fn partition_for(&self, group_id: &GroupId) -> PartitionIndex {
        partition_for(group_id.as_str(), self.slots.partition_count())
    }

    /// Loads a partition that this broker leads. Its groups are served as soon as they are loaded.
    pub fn load(&self, partition: PartitionIndex, leader_epoch: LeaderEpoch) {
        self.slots.load(partition, leader_epoch);
        self.loads.notify_one();
    }

    /// Waits until [`load`](Self::load) was called since the last wait.
    pub(crate) async fn until_load(&self) {
        self.loads.notified().await;
    }

    /// Returns the topics for which groups have offsets here, or `None` while a partition loads.
    pub(crate) async fn topics_with_offsets(&self) -> Option<HashSet<(TopicName, TopicId)>> {
        let mut all = HashSet::new();
        for inbox in self.slots.inboxes() {
            // If the partition is unloaded first, its next leader has these groups.
            if let Some(topics) = inbox.read(Shard::topics_with_offsets).await {
                all.extend(topics?);
            }
        }
        Some(all)
    }

    /// Unloads a partition that this broker no longer leads.
    pub fn unload(&self, partition: PartitionIndex) {
        self.slots.unload(partition);
    }

    /// Exempts these groups from offset expiry while they have no members. The offsets of other groups expire after
    /// `offsets.retention.minutes`. They are the groups of stages, and never become consumer groups.
    pub(crate) fn keep_offsets(&self, groups: HashSet<GroupId>) {
        self.slots.change_settings(|settings| settings.stage_groups = Arc::new(groups));
    }

    /// Gives consumer groups the topics and their configurations. Each group reads them with its next heartbeat.
    pub(crate) fn set_cluster(&self, cluster: Arc<dyn ClusterView>) {
        self.slots.change_settings(|settings| settings.cluster = Some(cluster));
    }

    /// Deletes the offsets committed for deleted topics.
    pub(crate) async fn topics_deleted(&self, topics: Vec<(TopicName, TopicId)>) {
        self.slots.topics_deleted(topics).await;
    }

    /// Returns the committed offsets of all groups that this broker coordinates, for `topics_max` topics at most.
    pub(crate) async fn committed_topics(&self, topics_max: usize) -> CommittedTopics {
        let mut all = CommittedTopics::default();
        for inbox in self.slots.inboxes() {
            // If the partition is unloaded first, its next leader returns these groups.
            if let Some(committed) = inbox.read(move |shard| shard.committed_topics(topics_max)).await {
                all.add(committed, topics_max);
            }
        }
        all
    }

    /// Answers all waiting requests, and stops.
    pub(crate) async fn shutdown(&self) {
        self.slots.shutdown().await;
    }

    /// Sets `request.random`, whatever the caller has put there.
    pub(crate) async fn join_group(&self, mut request: JoinGroup) -> Result<Joined, JoinRefused> {
        request.random = self.clock.random_uuid();
        expect_reply!(self.call(Request::Join(request)).await, Join)
    }

    pub(crate) async fn sync_group(&self, request: SyncGroup) -> Result<Synced, GroupError> {
        expect_reply!(self.call(Request::Sync(request)).await, Sync)
    }

    pub(crate) async fn heartbeat(&self, request: Heartbeat) -> Result<(), GroupError> {
        // The reply promises nothing durable, so a slow disk must not delay it.
        let inbox = self.inbox_of(&request.group_id);
        expect_reply!(call_at(inbox, Confirm::Queued, Request::Heartbeat(request)).await, Heartbeat)
    }

    /// Gives a member that joins an id, if it has none (ConsumerGroupHeartbeat v0).
    pub(crate) async fn consumer_heartbeat(
        &self,
        mut request: ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        if request.member_id.is_empty() && request.member_epoch == MemberEpoch::JOIN {
            request.member_id = MemberId::new(&self.clock.random_uuid().to_string());
        }
        expect_reply!(self.call(Request::ConsumerHeartbeat(request)).await, ConsumerHeartbeat)
    }

    pub(crate) async fn update_pattern(&self, request: UpdatePattern) -> Result<(), GroupError> {
        expect_reply!(self.call(Request::UpdatePattern(request)).await, UpdatePattern)
    }

    /// Fails with [`GroupError::GroupIdNotFound`] for a classic group.
    pub(crate) async fn describe_consumer_group(
        &self,
        group_id: GroupId,
    ) -> Result<ConsumerGroupDescription, GroupError> {
        expect_reply!(self.call(Request::DescribeConsumerGroup(group_id)).await, DescribeConsumerGroup)
    }

    pub(crate) async fn leave_group(&self, request: LeaveGroup) -> Result<Vec<MemberLeft>, GroupError> {
        expect_reply!(self.call(Request::Leave(request)).await, Leave)
    }

    /// Resolves when the offsets are durable; one result per offset, in the request's order.
    pub(crate) async fn commit_offsets(
        &self,
        request: CommitOffsets,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        expect_reply!(self.call(Request::CommitOffsets(request)).await, CommitOffsets)
    }

    /// Prepares to commit a group's offsets in a transaction. This must happen before the transaction's coordinator is
    /// asked whether the transaction is open: it may end after the answer, and before the offsets come.
    pub(crate) async fn begin_transaction_commit(
        &self,
        group_id: &GroupId,
    ) -> Result<TransactionCommit, GroupError> {
        let inbox = self.inbox_of(group_id).ok_or(GroupError::NotCoordinator)?;
        let since = inbox.clone().read(Shard::ended_transactions).await.ok_or(GroupError::NotCoordinator)?;
        Ok(TransactionCommit { inbox, since })
    }

    /// Stores offsets that count when the producer's transaction commits. Returns one result per offset, in the
    /// request's order. Fails if the transaction has ended since `begun`, or if another broker has coordinated the group
    /// meanwhile.
    pub(crate) async fn commit_transaction_offsets(
        &self,
        begun: TransactionCommit,
        request: CommitOffsets,
        producer: Producer,
        confirm: Confirm,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        let TransactionCommit { inbox, since } = begun;
        let request = Request::CommitTransactionOffsets(request, VerifiedProducer { producer, since });
        expect_reply!(call_at(Some(inbox), confirm, request).await, CommitOffsets)
    }

    /// Returns the leader epoch in which the groups of a partition are loaded.
    pub(crate) fn leader_epoch(&self, partition: PartitionIndex) -> Result<LeaderEpoch, GroupError> {
        self.slots.leader_epoch(partition).ok_or(GroupError::NotCoordinator)
    }

    /// Ends a producer's transaction in one partition of `__consumer_offsets`: its offsets are committed or dropped.
    /// Idempotent.
    pub(crate) async fn end_transaction(
        &self,
        partition: PartitionIndex,
        end: TransactionEnd,
        confirm: Confirm,
    ) -> Result<(), GroupError> {
        let inbox = self.slots.inbox(|_| partition).ok_or(GroupError::NotCoordinator)?;
        let reply =
            inbox.ask_until(confirm, Request::EndTransaction(end)).await.ok_or(GroupError::NotCoordinator)?;
        expect_reply!(reply, EndTransaction)
    }

    pub(crate) async fn fetch_offsets(&self, request: FetchOffsets) -> Result<Vec<FetchedTopic>, GroupError> {
        expect_reply!(self.call(Request::FetchOffsets(request)).await, FetchOffsets)
    }

    /// One result per partition, in the request's order.
    pub(crate) async fn delete_offsets(
        &self,
        request: DeleteOffsets,
    ) -> Result<Vec<Result<(), GroupError>>, GroupError> {
        expect_reply!(self.call(Request::DeleteOffsets(request)).await, DeleteOffsets)
    }

    pub(crate) async fn delete_group(&self, group_id: GroupId) -> Result<(), GroupError> {
        expect_reply!(self.call(Request::DeleteGroup(group_id)).await, DeleteGroup)
    }

    /// Fails with [`GroupError::GroupIdNotFound`] for a consumer group.
    pub(crate) async fn describe_group(&self, group_id: GroupId) -> Result<GroupDescription, GroupError> {
        expect_reply!(self.call(Request::DescribeGroup(group_id)).await, DescribeGroup)
    }

    /// Returns the groups of all partitions that this broker leads.
    pub(crate) async fn list_groups(&self, request: ListGroups) -> Result<Vec<ListedGroup>, GroupError> {
        let mut groups = Vec::new();
        for inbox in self.slots.inboxes() {
            // Without a reply, the partition has moved or its disk is slow. The client asks again.
            let reply = inbox.ask(Request::ListGroups(request.clone())).await;
            let reply = reply.ok_or(GroupError::CoordinatorLoadInProgress)?;
            match expect_reply!(reply, ListGroups) {
                Ok(listed) => groups.extend(listed),
                Err(GroupError::NotCoordinator) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(groups)
    }

    async fn call(&self, request: Request) -> Reply {
        let group_id = request.group_id().expect("a request for one group contains its id");
        call_at(self.inbox_of(group_id), Confirm::Committed, request).await
    }

    /// Returns the inbox of the group's partition. `None` if another broker coordinates the group.
    fn inbox_of(&self, group_id: &GroupId) -> Option<Inbox<Shard>> {
        self.slots.inbox(|partition_count| partition_for(group_id.as_str(), partition_count))
    }
}

/// Sends a request for one group to the actor of its partition.
async fn call_at(inbox: Option<Inbox<Shard>>, confirm: Confirm, request: Request) -> Reply {
    if request.needs_named_group() && request.group_id().is_some_and(|group_id| group_id.is_empty()) {
        return request.refuse(GroupError::InvalidGroupId);
    }
    let refusal = request.refuse(GroupError::NotCoordinator);
    match inbox {
        Some(inbox) => inbox.ask_until(confirm, request).await.unwrap_or(refusal),
        None => refusal,
    }
}
