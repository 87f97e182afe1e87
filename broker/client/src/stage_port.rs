//! The port that a stage calls. One poll and one commit may run concurrently.

mod chained;
mod exactly_once;
mod port_producer;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use millstream_port::{
    Commit, CommittedOffset, Polled, PortError, SeekTo, StagePort, TopicInfo, TopicPartition,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use self::chained::{Following, Offers};
use self::port_producer::PortProducer;
use super::backoff::{Backoff, retry};
use super::chains::Chains;
use super::cluster::Cluster;
use super::config::{PortConfig, RETRY_TIMEOUT};
use super::error::ClientError;
use super::eviction::Eviction;
use super::member::{Fetched, Member};
use super::membership::GroupClient;
use super::offsets::NotedOffsets;
use super::ownership::{Owned, Ownership};
use super::producer::{Producer, Transaction};
use super::scan::last_value;
use super::seeks::Seeks;
use super::topic_ids::TopicIds;
use super::topics::{partition_counts, topic_rules};
use super::transport::Connector;
use crate::LOG_TARGET;

/// One member of a stage's group. Only this stage uses the port.
pub struct ClientPort {
    /// Sends requests as the principal that reads.
    group: Arc<GroupClient>,
    /// Sends requests as the principal that writes.
    cluster: Arc<Cluster>,
    producer: tokio::sync::Mutex<PortProducer>,
    /// In a cluster that is being upgraded, this becomes true only later.
    is_transactional: watch::Sender<bool>,
    inbox: tokio::sync::Mutex<Inbox>,
    /// The membership whose partitions were reported to the stage. The stage commits under it.
    reported: Mutex<Option<Arc<Owned>>>,
    ownership: watch::Receiver<Ownership>,
    released: watch::Sender<u64>,
    heartbeat_now: Arc<Notify>,
    seeks: Arc<Seeks>,
    /// None if there are no topics to read, and so no group.
    member: Option<JoinHandle<()>>,
    stop: DropGuard,
    /// The followers on this node, and the name of the port's pipeline.
    chains: Option<(Arc<Chains>, String)>,
    following: Option<Following>,
}

/// The channels that the current poll reads.
struct Inbox {
    ownership: watch::Receiver<Ownership>,
    fetched: mpsc::Receiver<Fetched>,
    /// The membership that was reported as revoked. The stage releases it with its next poll.
    revoked_serial: Option<u64>,
    offers: Option<Offers>,
}

impl ClientPort {
    /// Opens a port that commits without transactions.
    pub fn open(connector: Arc<dyn Connector>, config: PortConfig, tasks: &TaskTracker) -> Self {
        let cluster = Arc::new(Cluster::new(Arc::clone(&connector), &config.client_id, &config.writes_as));
        let producer = PortProducer::idempotent(&cluster, config.producer_epoch);
        Self::start(connector, config, tasks, cluster, producer)
    }

    /// Opens a port whose commits are transactions, as soon as all brokers support them. It fences the earlier port
    /// with the same transactional id, and aborts the transaction that the earlier port may have left open.
    ///
    /// The port joins its group only after that. If the coordinator of transactions is not available, a member could
    /// not commit, and the others would rebalance each time that it joins and leaves.
    pub fn open_transactional<'a>(
        connector: Arc<dyn Connector>,
        config: PortConfig,
        transactional_id: &'a str,
        tasks: &'a TaskTracker,
    ) -> BoxFuture<'a, Result<Self, PortError>> {
        Box::pin(async move {
            let cluster =
                Arc::new(Cluster::new(Arc::clone(&connector), &config.client_id, &config.writes_as));
            let producer = PortProducer::transactional(&cluster, transactional_id).await;
            let producer = producer.map_err(|error| error.to_port_error())?;
            Ok(Self::start(connector, config, tasks, cluster, producer))
        })
    }

    /// Leaves the group.
    pub fn close(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.commit_markers().await;
            let Self { member, stop, producer, .. } = self;
            drop(stop);
            if let PortProducer::Transactional(mut producer) = producer.into_inner()
                // The member leaves its group in the meantime.
                && let Err(error) = producer.abort().await
            {
                tracing::debug!(target: LOG_TARGET, %error, "another producer has taken over the transaction");
            }
            let Some(member) = member else { return };
            if let Err(error) = member.await
                && error.is_panic()
            {
                std::panic::resume_unwind(error.into_panic());
            }
        })
    }

    /// Starts to join the group in a task on `tasks`. The first polls wait for that. Without topics, there is no
    /// group to join.
    fn start(
        connector: Arc<dyn Connector>,
        config: PortConfig,
        tasks: &TaskTracker,
        cluster: Arc<Cluster>,
        producer: PortProducer,
    ) -> Self {
        let config = Arc::new(config.with_valid_instance_id());
        let reader = Cluster::new(connector, &config.client_id, &config.reads_as);
        let group = Arc::new(GroupClient { cluster: Arc::new(reader), config: Arc::clone(&config) });
        let reads = !config.topics.is_empty();
        let (member, channels) = Member::new(Arc::clone(&group));
        let stop = CancellationToken::new();
        let member = reads.then(|| tasks.spawn(member.run(stop.clone())));
        let inbox = Inbox {
            ownership: channels.ownership.clone(),
            fetched: channels.fetched,
            revoked_serial: None,
            offers: None,
        };
        Self {
            group,
            is_transactional: watch::Sender::new(matches!(producer, PortProducer::Transactional(_))),
            producer: tokio::sync::Mutex::new(producer),
            cluster,
            inbox: tokio::sync::Mutex::new(inbox),
            reported: Mutex::new(None),
            ownership: channels.ownership,
            released: channels.released,
            heartbeat_now: channels.heartbeat_now,
            seeks: channels.seeks,
            member,
            stop: stop.drop_guard(),
            chains: None,
            following: None,
        }
    }

    /// Lets `decide` evict other members of the group, in a task on `tasks` that ends with the port. Without
    /// transactions, the port evicts nobody: a member that still lives would repeat its outputs.
    pub fn spawn_evictions<F: Future<Output = ()> + Send + 'static>(
        &self,
        connector: Arc<dyn Connector>,
        tasks: &TaskTracker,
        decide: impl FnOnce(Eviction) -> F,
    ) {
        if self.member.is_none() {
            return;
        }
        let (config, heartbeat_now) = (Arc::clone(&self.group.config), Arc::clone(&self.heartbeat_now));
        let evictions = decide(Eviction { connector, config, heartbeat_now });
        let mut is_transactional = self.is_transactional.subscribe();
        tasks.spawn(self.stop.token().clone().run_until_cancelled_owned(async move {
            if is_transactional.wait_for(|is| *is).await.is_ok() {
                evictions.await;
            }
        }));
    }

    /// Ends the last transaction, if its outcome is not known. Until then, the position in that transaction may still
    /// be committed.
    async fn end_last_transaction(&self) -> Result<(), ClientError> {
        match &mut *self.producer.lock().await {
            PortProducer::Idempotent { .. } => Ok(()),
            PortProducer::Transactional(producer) => producer.prepare(&mut Backoff::new(RETRY_TIMEOUT)).await,
        }
    }

    fn reported(&self) -> Option<Arc<Owned>> {
        self.reported.lock().clone()
    }

    /// Returns a change of the assignment, which the stage must get before any record. None if there is no change.
    fn assignment_change(&self, inbox: &mut Inbox) -> Option<Result<Polled, ClientError>> {
        let current = inbox.ownership.borrow_and_update().clone();
        if let Some(reported) = self.reported() {
            if matches!(&current, Ownership::Owned(owned) if owned.serial == reported.serial) {
                return None;
            }
            inbox.revoked_serial = Some(reported.serial);
            let revoked = reported.membership.partitions.clone();
            return Some(Ok(Polled { revoked, ..Polled::default() }));
        }
        match current {
            Ownership::Joining => None,
            Ownership::Owned(owned) => {
                let assigned = owned.membership.partitions.clone();
                *self.reported.lock() = Some(owned);
                Some(Ok(Polled { assigned, ..Polled::default() }))
            }
            // The membership began and ended between two polls, so the stage has no batches of it.
            Ownership::Revoking(owned) => {
                self.release(owned.serial);
                None
            }
            Ownership::Failed(error) => Some(Err(ClientError::MemberFailed(error))),
        }
    }

    fn release(&self, serial: u64) {
        self.released.send_if_modified(|released| {
            let later = serial > *released;
            if later {
                *released = serial;
            }
            later
        });
    }

    /// Waits for records of the current assignment, or for another one.
    async fn wait(&self, inbox: &mut Inbox) -> Option<Result<Polled, ClientError>> {
        let reported = self.reported().map(|reported| reported.serial);
        tokio::select! {
            biased;
            changed = inbox.ownership.changed() => {
                // Without the task, nothing will ever change.
                if changed.is_err() { Some(Err(ClientError::Closed)) } else { None }
            }
            fetched = inbox.fetched.recv() => match fetched {
                Some(Fetched { serial, seek, mut partitions }) if reported == Some(serial) => {
                    partitions.retain(|found| {
                        self.seeks.number_of(serial, &of(&found.topic, found.partition)) <= seek
                    });
                    if let Some(following) = &self.following {
                        let mut reader = following.reader.lock();
                        partitions.into_iter().for_each(|found| reader.add_fetched(found, Instant::now()));
                        return None;
                    }
                    // All records may have been fetched before a seek.
                    let polled = Polled { fetched: partitions, ..Polled::default() };
                    (!polled.fetched.is_empty()).then_some(Ok(polled))
                }
                // Fetched under an earlier membership. The new owner reads it again.
                Some(_) => None,
                None => Some(Err(ClientError::Closed)),
            },
            () = self.until_offered(inbox.offers.as_mut()) => None,
        }
    }

    async fn poll_inbox(&self) -> Result<Polled, ClientError> {
        let mut inbox = self.inbox.lock().await;
        if let Some(serial) = inbox.revoked_serial.take() {
            *self.reported.lock() = None;
            self.release(serial);
            if let Some(following) = &self.following {
                following.reader.lock().reset();
            }
        }
        loop {
            if let Some(polled) = self.assignment_change(&mut inbox) {
                return polled;
            }
            if let Some(fetched) =
                self.following.as_ref().and_then(|of| of.reader.lock().take(Instant::now()))
            {
                return Ok(Polled { fetched, ..Polled::default() });
            }
            if let Some(polled) = self.wait(&mut inbox).await {
                return polled;
            }
        }
    }

    async fn write(&self, commit: Commit) -> Result<(), ClientError> {
        let mut producer = self.producer.lock().await;
        producer.upgrade().await;
        match &mut *producer {
            PortProducer::Idempotent { producer, .. } => self.write_at_least_once(producer, commit).await,
            PortProducer::Transactional(producer) => {
                self.is_transactional.send_replace(true);
                self.write_exactly_once(producer, commit).await
            }
        }
    }

    async fn write_at_least_once(&self, producer: &mut Producer, commit: Commit) -> Result<(), ClientError> {
        let Commit { outputs, position, offsets } = commit;
        let owned = self.owner_of(&offsets)?;
        producer.produce(outputs).await?;
        // Written after the outputs, because the position implies that they exist.
        producer.produce(position.into_iter().collect()).await?;
        match owned {
            Some(owned) => self.commit_offsets(&owned, &offsets, None).await.map(drop),
            None => Ok(()),
        }
    }

    /// Returns the membership that owns all of these partitions, if it can still commit. Otherwise the outputs would
    /// be written twice, because the new owner processes the same records. None if there are no partitions.
    fn owner_of(&self, offsets: &[CommittedOffset]) -> Result<Option<Arc<Owned>>, ClientError> {
        if offsets.is_empty() {
            return Ok(None);
        }
        let owned = self.reported().ok_or(ClientError::NotMember)?;
        if !self.ownership.borrow().is_valid(owned.serial) {
            return Err(ClientError::NotMember);
        }
        for CommittedOffset { topic, partition, .. } in offsets {
            let wanted = of(topic, *partition);
            // The partitions are sorted since the assignment was decoded.
            if owned.membership.partitions.binary_search(&wanted).is_err() {
                return Err(ClientError::NotOwned(wanted));
            }
        }
        Ok(Some(owned))
    }

    async fn try_describe_topics(&self, topics: &[Arc<str>]) -> Result<Vec<Option<TopicInfo>>, ClientError> {
        let counts = partition_counts(&self.cluster, topics.iter().map(AsRef::as_ref)).await?;
        let rules = topic_rules(&self.cluster, counts.keys().map(String::as_str)).await?;
        let describe = |topic: &Arc<str>| {
            let partitions = *counts.get(&**topic)?;
            Some(TopicInfo { partitions, rules: rules.get(&**topic).cloned().unwrap_or_default() })
        };
        Ok(topics.iter().map(describe).collect())
    }

    /// Returns the group's committed offsets. A lagging broker may not know the topic of an owned partition. That must not
    /// look like a partition without an offset, whose stage deletes its state and begins again.
    async fn fetch_offsets(
        &self,
        partitions: &[TopicPartition],
        require_stable: bool,
    ) -> Result<NotedOffsets, PortError> {
        let owned = self.reported();
        let is_owned = |of| owned.as_ref().is_some_and(|owned| owned.membership.partitions.contains(of));
        let fetch = || async {
            let ids = TopicIds::find(&self.group.cluster, partitions).await?;
            match partitions.iter().find(|of| !ids.exists(&of.topic) && is_owned(of)) {
                Some(of) => Ok(Err(PortError::Unavailable(format!("topic {} does not exist", of.topic)))),
                None => self.group.fetch_offsets(&ids, partitions, require_stable).await.map(Ok),
            }
        };
        retry(RETRY_TIMEOUT, fetch).await.map_err(|error| error.to_port_error())?
    }

    /// Commits offsets, at once or with a transaction. Returns false if a transaction has nothing to commit, because
    /// the topics of all offsets are deleted.
    async fn commit_offsets(
        &self,
        owned: &Owned,
        offsets: &[CommittedOffset],
        transaction: Option<&Transaction>,
    ) -> Result<bool, ClientError> {
        let mut backoff = Backoff::new(RETRY_TIMEOUT);
        loop {
            let committed = match transaction {
                Some(transaction) => self.group.commit_in(transaction, &owned.membership, offsets).await,
                None => self.group.commit(&owned.membership, offsets).await.map(|()| true),
            };
            let error = match committed {
                Ok(stored) => return Ok(stored),
                Err(error) => error,
            };
            if error.is_fenced() {
                self.heartbeat_now.notify_one();
                return Err(error);
            }
            tracing::debug!(target: LOG_TARGET, %error, "retrying the offset commit");
            let again = error.is_retriable() && backoff.wait_after(&error).await;
            if !again || !self.ownership.borrow().is_valid(owned.serial) {
                return Err(error);
            }
        }
    }
}

impl StagePort for ClientPort {
    fn poll(&self, max_wait: Duration) -> BoxFuture<'_, Result<Polled, PortError>> {
        Box::pin(async move {
            match tokio::time::timeout(max_wait, self.poll_inbox()).await {
                Ok(polled) => polled.map_err(|error| error.to_port_error()),
                Err(_) => Ok(Polled::default()),
            }
        })
    }

    fn poll_revoked(&self) -> BoxFuture<'_, Vec<TopicPartition>> {
        Box::pin(async move {
            let mut inbox = self.inbox.lock().await;
            while self.reported().is_some() {
                if let Some(Ok(polled)) = self.assignment_change(&mut inbox) {
                    return polled.revoked;
                }
                if inbox.ownership.changed().await.is_err() {
                    break;
                }
            }
            std::future::pending().await
        })
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<(), PortError>> {
        Box::pin(async move { self.write(commit).await.map_err(|error| error.to_port_error()) })
    }

    fn describe_topics<'a>(
        &'a self,
        topics: &'a [Arc<str>],
    ) -> BoxFuture<'a, Result<Vec<Option<TopicInfo>>, PortError>> {
        Box::pin(async move {
            let described = retry(RETRY_TIMEOUT, || self.try_describe_topics(topics)).await;
            described.map_err(|error| error.to_port_error())
        })
    }

    fn seek(&self, partition: &TopicPartition, to: SeekTo) {
        if let Some(reported) = self.reported() {
            self.seeks.request(reported.serial, partition, to);
        }
    }

    fn committed<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<i64>>, PortError>> {
        Box::pin(async move {
            let found = self.fetch_offsets(partitions, true).await?;
            Ok(partitions.iter().map(|partition| found.get(partition).map(|(offset, _)| *offset)).collect())
        })
    }

    fn last_commits<'a>(
        &'a self,
        partitions: &'a [TopicPartition],
    ) -> BoxFuture<'a, Result<Vec<Option<CommittedOffset>>, PortError>> {
        Box::pin(async move {
            let found = self.fetch_offsets(partitions, false).await?;
            let commit = |of: &TopicPartition| {
                let (next_offset, metadata) = found.get(of)?;
                let (topic, metadata) = (Arc::clone(&of.topic), metadata.as_str().into());
                Some(CommittedOffset { topic, partition: of.partition, next_offset: *next_offset, metadata })
            };
            Ok(partitions.iter().map(commit).collect())
        })
    }

    fn last_value<'a>(
        &'a self,
        partition: &'a TopicPartition,
        key: &'a [u8],
    ) -> BoxFuture<'a, Result<Option<Bytes>, PortError>> {
        Box::pin(async move {
            self.end_last_transaction().await.map_err(|error| error.to_port_error())?;
            let found = retry(RETRY_TIMEOUT, || last_value(&self.cluster, partition, key));
            // A partition without a leader yields neither records nor an error.
            let late = |_| PortError::Unavailable(format!("{} was not read in time", partition.topic));
            let found = tokio::time::timeout(RETRY_TIMEOUT, found).await.map_err(late)?;
            found.map_err(|error| error.to_port_error())
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            Self::close(*self).await;
        })
    }
}

fn of(topic: &Arc<str>, partition: i32) -> TopicPartition {
    TopicPartition { topic: Arc::clone(topic), partition }
}
