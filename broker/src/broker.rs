//! The state that request handlers share, and the code that keeps it in line with the metadata. Nothing here starts a
//! task.
//!
//! The modules below it get the parts that they use, and never the struct.

mod image_view;

use std::sync::{Arc, Mutex};

use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use self::image_view::ImageView;
use crate::clock::SharedClock;
use crate::config::BrokerConfig;
use crate::gate::Gate;
use crate::group::{GroupCoordinator, OFFSETS_TOPIC, PatternMatcher};
use crate::hooks::{Hooks, Lanes, ViewReader};
use crate::ids::{LeaderEpoch, PartitionIndex, TopicId};
use crate::memory::{Decompression, FetchSessions, RequestBudget, ResponseBudget};
use crate::metadata::{Metadata, MetadataImage, ViewImage};
use crate::metrics::BrokerMetrics;
use crate::own_problems::OwnProblems;
use crate::partition::{LocalTopic, LocalTopics, Partition};
use crate::quotas::ClientQuotas;
use crate::replication::{Fetchers, Followers};
use crate::security::{Access, Endpoints};
use crate::tiering::Tiering;
use crate::transaction::{TRANSACTIONS_TOPIC, TransactionCoordinator};
use crate::transaction_peers::TransactionPeers;
use crate::write_order::WriteOrder;

/// The state that every request handler gets.
pub(crate) struct Broker {
    pub(crate) config: Arc<BrokerConfig>,
    pub(crate) clock: SharedClock,
    pub(crate) metrics: Arc<BrokerMetrics>,
    pub(crate) metadata: Metadata,
    /// Decides what clients may do.
    pub(crate) access: Access,
    /// Limits how much clients use.
    pub(crate) quotas: ClientQuotas,
    pub(crate) endpoints: Endpoints,
    pub(crate) problems: OwnProblems,
    pub(crate) topics: Arc<LocalTopics>,
    pub(crate) tiering: Tiering,
    pub(crate) write_order: Arc<WriteOrder>,
    pub(crate) groups: GroupCoordinator,
    /// Finds the topics of members that subscribe with a pattern.
    pub(crate) patterns: PatternMatcher<MetadataImage>,
    pub(crate) transactions: TransactionCoordinator,
    pub(crate) transaction_peers: TransactionPeers,
    pub(crate) coordinators_lock: Mutex<()>,
    /// The cut of a backup lets the ends of transactions wait here, and records and offsets at `writes`.
    pub(crate) commits: Gate,
    pub(crate) writes: Gate,
    /// Each backup job of this process holds a read lock.
    pub(crate) backup_jobs: Arc<tokio::sync::RwLock<()>>,
    /// Held while a restore writes logs that have no topic yet.
    pub(crate) restored_logs: tokio::sync::Mutex<()>,
    pub(crate) hooks: Hooks,
    pub(crate) lanes: Arc<Lanes>,
    pub(crate) views: ViewReader,
    pub(crate) request_budget: RequestBudget,
    pub(crate) response_budget: ResponseBudget,
    /// Budget for fetches of views. They hold their lease while hooks run.
    pub(crate) view_response_budget: ResponseBudget,
    pub(crate) decompression: Decompression,
    pub(crate) fetch_sessions: FetchSessions,
    pub(crate) fetchers: Fetchers,
    pub(crate) followers: Arc<Followers>,
    /// Notified to close the connections of all clients.
    pub(crate) hang_up: Notify,
    /// Notified when topics or the local copies of tiered records were deleted, so that their disk space is reclaimed.
    pub(crate) records_deleted: Notify,
    /// Cancelled when the broker begins to stop. Waits end early then.
    pub(crate) stopping: CancellationToken,
}

/// The stored topic that a client reads under a name: the topic itself, or the source of a view.
pub(crate) struct Readable {
    pub(crate) topic: Arc<LocalTopic>,
    pub(crate) view: Option<Arc<ViewImage>>,
}

impl Broker {
    /// Returns the topic that is read under this name.
    pub(crate) fn readable(&self, name: &str) -> Option<Readable> {
        let image = self.metadata.image();
        match image.view(name) {
            Some(view) => self.source_of(view),
            None => Some(Readable { topic: self.topics.by_name(name)?, view: None }),
        }
    }

    pub(crate) fn readable_by_id(&self, id: TopicId) -> Option<Readable> {
        let image = self.metadata.image();
        match image.view_by_id(id) {
            Some(view) => self.source_of(view),
            None => Some(Readable { topic: self.topics.by_id(id)?, view: None }),
        }
    }

    fn source_of(&self, view: &Arc<ViewImage>) -> Option<Readable> {
        Some(Readable { topic: self.topics.by_id(view.source_id)?, view: Some(Arc::clone(view)) })
    }

    /// Applies the metadata to the quotas, partitions and coordinators of this broker.
    pub(crate) fn reconcile(&self) {
        self.quotas.follow(|| self.metadata.image());
        let follow = |partition: &Arc<Partition>, source| self.fetchers.follow(partition, source);
        self.topics.reconcile(|| self.metadata.image(), follow);
        self.lead_coordinators();
    }

    /// Deletes the logs that the metadata does not place here. Returns false if a restore may still publish them.
    pub(crate) fn delete_strays(&self) -> bool {
        let Some(_alone) =
            self.restored_logs.try_lock().ok().filter(|_| !self.metadata.image().is_restoring())
        else {
            return false;
        };
        self.reconcile();
        self.topics.delete_strays();
        true
    }

    /// Loads the groups and the transactions of the partitions that this broker leads, and unloads all others. Must be
    /// called after each change of leadership. The calls run one at a time, so the last one applies the newest state.
    pub(crate) fn lead_coordinators(&self) {
        let Self { groups, transactions, coordinators_lock, .. } = self;
        let _one_at_a_time = coordinators_lock.lock().expect("no code panics while it holds this lock");
        groups.set_cluster(Arc::new(ImageView {
            image: self.metadata.image(),
            config: Arc::clone(&self.config),
        }));
        let lead_groups = |partition, led: Option<_>| match led {
            Some(leader_epoch) => groups.load(partition, leader_epoch),
            None => groups.unload(partition),
        };
        self.coordinate(OFFSETS_TOPIC, |topic| groups.follow_topic(topic), lead_groups);
        let lead_transactions = |partition, led: Option<_>| match led {
            Some(leader_epoch) => transactions.load(partition, leader_epoch),
            None => transactions.unload(partition),
        };
        self.coordinate(TRANSACTIONS_TOPIC, |topic| transactions.follow_topic(topic), lead_transactions);
    }

    /// Applies the newest state of an internal topic to its coordinator. `follow_topic` gets the topic's id and its
    /// number of partitions, if the topic exists. `lead` gets each partition, with its leader epoch if this broker
    /// leads it.
    fn coordinate(
        &self,
        name: &str,
        follow_topic: impl FnOnce(Option<(TopicId, i32)>),
        lead: impl Fn(PartitionIndex, Option<LeaderEpoch>),
    ) {
        let topic = self.topics.by_name(name);
        let image = topic.as_ref().map(|topic| topic.image());
        follow_topic(image.map(|image| (image.id, image.partition_count())));
        let Some(topic) = &topic else { return };
        for (index, _) in topic.image().partitions() {
            lead(index, topic.partition(index.0).ok().map(|partition| partition.leader_epoch()));
        }
    }
}
