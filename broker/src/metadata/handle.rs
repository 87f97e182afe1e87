//! The `Metadata` handle: opens the store, runs Raft, proposes commands and returns the image.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use openraft::{BasicNode, ServerState};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::cluster::{Commands, MemberAddresses, Peers, cluster_of};
use super::command::{Command, Outcome, Rejection, Response};
use super::configs::validate;
use super::controller::Sessions;
use super::disk_waits::DiskWaits;
use super::election::Elections;
use super::failover::Failovers;
use super::failure::Failure;
use super::image::MetadataImage;
use super::internal_topics::ManagedTopics;
use super::log_store::LogStore;
use super::peer_network::PeerNetwork;
use super::placement::{PlacementError, place};
use super::predecessor::LastAppend;
use super::producer_ids::ProducerIds;
use super::proposer::{self, COMMAND_BYTES_MAX, Proposal, QUEUE_COMMANDS_MAX};
use super::raft::{Identity, Origin, Raft, raft_config};
use super::registration::Registration;
use super::retry::outcome_of_retry;
use super::state_machine::{Published, StateMachine};
use super::store::{
    Closed, Expected, FILE_NAME, OpenError, Opened, Store, WeakStore, damaged, is_member_dir, open_file,
};
use crate::clock::SharedClock;
use crate::codec;
use crate::config::{ConfigError, TopicConfigs};
use crate::ids::{BrokerId, ClusterId, ProducerId, TopicId, TopicName};
use crate::log::error::with_causes;
use crate::peer::{Connect, ConnectionPool, Hello, Member};

/// A command that takes longer has no majority, or the disk hangs.
const PROPOSE_TIME_MAX: Duration = Duration::from_secs(60);
/// The time limit for a committed entry to reach the broker that has proposed it.
const LEARN_TIME_MAX: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct MetadataConfig {
    /// The directory of `meta.redb`.
    pub dir: PathBuf,
    pub node_id: BrokerId,
    /// The address at which other brokers reach this one.
    pub address: String,
    /// The id that the cluster must have. With `None`, a new cluster gets a random id.
    pub cluster_id: Option<ClusterId>,
    /// Addresses of brokers in the cluster to join. If this is empty, a new broker creates a cluster.
    pub join: Vec<String>,
    /// Alternative addresses of the same brokers, for a `join` that names their client listeners.
    pub join_beside: Vec<String>,
    pub limits: ControllerLimits,
}

impl MetadataConfig {
    fn join_addresses(&self) -> Vec<String> {
        self.join.iter().chain(&self.join_beside).cloned().collect()
    }
}

/// Timeouts and policies of the controller.
#[derive(Debug, Clone, Copy)]
pub struct ControllerLimits {
    /// The controller fences a broker after this time without a heartbeat.
    pub broker_session_timeout: Duration,
    pub broker_heartbeat_interval: Duration,
    /// The time between two checks that preferred replicas lead.
    pub leader_imbalance_check_interval: Duration,
    /// The default for topics that don't set `unclean.leader.election.enable`. If true, a replica that is not in sync
    /// may lead when no other replica is alive.
    pub unclean_leader_election: bool,
    /// True if internal topics get more replicas when brokers join.
    pub grow_internal_topics: bool,
    /// The topics that count as internal for that.
    pub managed_topics: ManagedTopics,
}

impl Default for ControllerLimits {
    fn default() -> Self {
        Self {
            broker_session_timeout: Duration::from_millis(1500),
            broker_heartbeat_interval: Duration::from_millis(300),
            leader_imbalance_check_interval: Duration::from_secs(300),
            unclean_leader_election: false,
            grow_internal_topics: false,
            managed_topics: ManagedTopics::default(),
        }
    }
}

/// The reason why a command failed. After `Stopped` and `Unknown`, the command may have taken effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    #[error(transparent)]
    Rejected(#[from] Rejection),
    #[error(transparent)]
    InvalidConfig(#[from] ConfigError),
    #[error(transparent)]
    Placement(#[from] PlacementError),
    #[error("the command has {0} bytes, more than {COMMAND_BYTES_MAX}")]
    TooLarge(usize),
    /// No controller was found in time.
    #[error("no controller accepted the command")]
    NotController { leader: Option<BrokerId> },
    /// The controller received the command, but its response did not arrive. The command may have taken effect.
    #[error("the controller may or may not have made the change: {0}")]
    Unknown(String),
    #[error("the cluster refuses this broker: {0}")]
    Refused(String),
    #[error("this broker is not registered")]
    NotRegistered,
    #[error("the metadata has stopped: {0}")]
    Stopped(String),
}

/// A handle to the cluster's metadata; copies are cheap.
#[derive(Clone)]
pub struct Metadata {
    pub(super) inner: Arc<Inner>,
}

pub(super) struct Inner {
    raft: Raft,
    node_id: BrokerId,
    peers: Peers,
    clock: SharedClock,
    proposals: mpsc::Sender<Proposal>,
    published: watch::Receiver<Published>,
    pub(super) producer_ids: ProducerIds,
    pub(super) registration: Registration,
    pub(super) sessions: Sessions,
    pub(super) failovers: Failovers,
    pub(super) elections: Elections,
    pub(super) disk_waits: DiskWaits,
    pub(super) last_append: LastAppend,
    pub(super) failure: Failure,
    pub(super) limits: ControllerLimits,
    tasks: TaskTracker,
    stop: CancellationToken,
    store: WeakStore,
    closed: tokio::sync::Mutex<Option<Closed>>,
}

impl Metadata {
    /// Opens or creates `meta.redb`. If this node is the only voter, returns when it leads and has applied its whole
    /// log. A new cluster consists of this node. A node that joins a cluster becomes a member through
    /// `become_member`.
    pub(crate) async fn open(
        config: MetadataConfig,
        clock: SharedClock,
        connector: Arc<dyn Connect>,
    ) -> Result<Self, OpenError> {
        let dir = config.dir.clone();
        let incarnation = clock.random_uuid();
        let is_new = !is_member_dir(&dir);
        let is_founder = config.join.is_empty();
        let cluster_id = if is_new && !is_founder && config.cluster_id.is_none() {
            let member = Member { id: config.node_id, incarnation };
            cluster_of(&connector, &config.join_addresses(), member).await?
        } else {
            config.cluster_id.unwrap_or_else(|| ClusterId(clock.random_uuid()))
        };
        let identity = Identity { node_id: config.node_id, cluster_id };
        let origin = Origin { incarnation, is_founder };
        let expected = Expected { node_id: config.node_id, cluster_id: config.cluster_id };
        let open = move || open_file(&dir, identity, origin);
        let opened = Store::open(&config.dir.join(FILE_NAME), expected, open).await?;
        Self::open_with(config, raft_config(), clock, connector, origin, opened).await
    }

    /// Opens the metadata with a store that the caller has opened, for example on a simulated disk.
    pub(super) async fn open_with(
        config: MetadataConfig,
        raft_config: Arc<openraft::Config>,
        clock: SharedClock,
        connector: Arc<dyn Connect>,
        fresh: Origin,
        (store, identity, closed): Opened,
    ) -> Result<Self, OpenError> {
        let path = config.dir.join(FILE_NAME);
        // A file without an origin was written when a cluster had one broker, which had created the cluster.
        let origin = store.origin(Origin { is_founder: true, ..fresh }).await;
        let origin = origin.map_err(|error| damaged(&path, &error))?;
        let loaded = StateMachine::load(store.clone(), identity.cluster_id).await;
        let (machine, published) = loaded.map_err(|error| damaged(&path, &error))?;
        let member = Member { id: config.node_id, incarnation: origin.incarnation };
        // A broker that knows other members belongs to their cluster, even if another cluster has taken over an
        // address.
        if published.borrow().image.members().all(|other| other.id == member.id) {
            check_cluster_id(&config, &connector, member, identity.cluster_id).await?;
        }
        let addresses = Arc::new(MemberAddresses::new(published.clone()));
        let hello = Hello { cluster_id: Some(identity.cluster_id), from: member, to: None };
        let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
        let network =
            PeerNetwork::new(Arc::clone(&connector), addresses.clone(), hello, tasks.clone(), stop.clone());
        let disk_waits = network.disk_waits.clone();
        let is_busy = store.is_busy.clone();
        let node_id = u64::try_from(config.node_id.0).expect("node.id is not negative");
        let log = LogStore::new(store.clone(), published.clone());
        let raft = Raft::new(node_id, raft_config, network, log, machine).await.map_err(raft_error)?;
        let has_founded = match elect_only_voter(&raft, node_id, &config.address, origin.is_founder).await {
            Ok(has_founded) => has_founded,
            Err(error) => {
                stop.cancel();
                stop_raft(&raft).await;
                return Err(error);
            }
        };

        let (proposals, queue) = mpsc::channel(QUEUE_COMMANDS_MAX);
        tasks.spawn(proposer::run(raft.clone(), queue, stop.clone()));
        let inner = Inner {
            raft,
            node_id: config.node_id,
            peers: Peers {
                pool: ConnectionPool::new(connector),
                member,
                address: config.address,
                join: config.join,
                join_beside: config.join_beside,
                addresses,
                is_admitted: watch::Sender::new(origin.is_founder),
            },
            clock,
            proposals,
            published,
            producer_ids: ProducerIds::default(),
            registration: Registration::default(),
            sessions: Sessions::default(),
            failovers: Failovers::default(),
            elections: Elections::default(),
            disk_waits,
            last_append: LastAppend::default(),
            store: WeakStore::of(&store),
            failure: Failure::new(has_founded.then_some(store)),
            limits: config.limits,
            tasks,
            stop,
            closed: tokio::sync::Mutex::new(Some(closed)),
        };
        let metadata = Self { inner: Arc::new(inner) };
        metadata.spawn(Box::pin(metadata.clone().control()));
        metadata.spawn(Box::pin(metadata.clone().send_heartbeats()));
        metadata.spawn(Box::pin(metadata.clone().watch_syncs(is_busy)));
        Ok(metadata)
    }

    pub fn node_id(&self) -> BrokerId {
        self.inner.node_id
    }

    /// The Raft leader that this broker knows of.
    pub fn controller(&self) -> Option<BrokerId> {
        let leader = self.inner.raft.metrics().borrow().current_leader?;
        i32::try_from(leader).ok().map(BrokerId)
    }

    /// The newest image on this broker.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.inner.published.borrow().image.clone()
    }

    /// Returns a watch on new images. It may skip intermediate ones.
    pub fn watch(&self) -> ImageWatch {
        ImageWatch { published: self.inner.published.clone() }
    }

    /// Proposes a command to the controller, which may be this broker. When this returns, `image` includes the
    /// change. Cancelling the future does not cancel the command.
    pub fn propose(&self, command: Command) -> BoxFuture<'_, Result<Response, ProposeError>> {
        Box::pin(async move {
            let mut outcomes = self.propose_all(vec![command]).await?;
            Ok(outcomes.pop().expect("a command has an outcome")?)
        })
    }

    /// Proposes several commands. Each succeeds or fails on its own.
    pub(crate) async fn propose_all(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Result<Response, Rejection>>, ProposeError> {
        commands.iter().try_for_each(validate)?;
        let commands = Commands(commands);
        let (outcomes, was_retried) = self.propose_with_retries(&commands).await?;
        // A broker that was removed receives this rejection, but no further entries. Its image never reaches the
        // index.
        let is_sent = |outcome: &Result<_, _>| !matches!(outcome, Err(Rejection::UnknownMember(_)));
        let last = outcomes.iter().filter(|(_, outcome)| is_sent(outcome)).map(|(index, _)| *index).max();
        let registered = outcomes.iter().find_map(|(_, response)| match response {
            Ok(Response::BrokerRegistered { epoch }) => Some(*epoch),
            _ => None,
        });
        // The leader has applied the entry already. On other brokers the entry may still be on its way.
        let mut published = self.inner.published.clone();
        let seen = async { published.wait_for(|published| published.applied_index >= last).await.map(drop) };
        let seen = match registered {
            Some(epoch) => self.with_heartbeats(epoch, seen).await,
            // The controller may have stopped before it could tell this broker that the entry is committed.
            None => tokio::time::timeout(LEARN_TIME_MAX, seen).await.map_err(|_| {
                ProposeError::Unknown(
                    "it has confirmed the change, but this broker has not got it".to_owned(),
                )
            })?,
        };
        seen.map_err(|_| ProposeError::Stopped("the state machine is gone".to_owned()))?;
        let responses = outcomes.into_iter().map(|(_, response)| response);
        if !was_retried {
            return Ok(responses.collect());
        }
        let image = self.image();
        let both = commands.0.iter().zip(responses);
        both.map(|(command, response)| outcome_of_retry(command, response, &image)).collect()
    }

    /// Proposes a command on this broker, which must be the controller. Returns the outcome with the index of the
    /// entry.
    pub(super) async fn propose_here(&self, command: Command) -> Result<Outcome, ProposeError> {
        validate(&command)?;
        let too_large = |_| ProposeError::TooLarge(codec::VALUE_BYTES_MAX);
        let bytes = codec::encode(&command).map_err(too_large)?.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge(bytes));
        }
        let stopped = |what: &str| ProposeError::Stopped(what.to_owned());
        let (answer, answered) = oneshot::channel();
        let proposal = Proposal { command, bytes, answer };
        self.inner.proposals.send(proposal).await.map_err(|_| stopped("it is shutting down"))?;
        // A controller that is cut off from the other voters does not know that it has lost its majority.
        let answered = tokio::time::timeout(PROPOSE_TIME_MAX, answered).await;
        let answered = answered.map_err(|_| ProposeError::Unknown("no majority has answered".to_owned()))?;
        answered.map_err(|_| stopped("it is shutting down"))?
    }

    pub(super) fn raft(&self) -> &Raft {
        &self.inner.raft
    }

    pub(super) fn peers(&self) -> &Peers {
        &self.inner.peers
    }

    pub(super) fn clock(&self) -> &SharedClock {
        &self.inner.clock
    }

    pub(super) fn stop(&self) -> &CancellationToken {
        &self.inner.stop
    }

    /// Spawns a task that `shutdown` waits for. The task is boxed so that all tasks have one type, and the compiler
    /// generates the runtime's code for a task only once.
    pub(super) fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.inner.tasks.spawn(task);
    }

    pub(super) fn published(&self) -> watch::Receiver<Published> {
        self.inner.published.clone()
    }

    /// Returns the command that creates a topic, with placed replicas and a new id. Nothing changes until the command
    /// is proposed. `image().after(..)` validates it.
    pub fn create_topic_command(
        &self,
        name: TopicName,
        partitions: i32,
        replication_factor: i16,
        configs: TopicConfigs,
    ) -> Result<Command, ProposeError> {
        let id = self.inner.clock.random_uuid();
        // Placement starts at a different broker for each topic, so that partition 0 of all topics is not on one
        // broker.
        let replicas = place(&self.image(), partitions, replication_factor, id.as_u128() as u32 as usize)?;
        let command = Command::CreateTopic { name, topic_id: TopicId(id), replicas, configs };
        validate(&command)?;
        Ok(command)
    }

    /// Returns the command that raises a topic's number of partitions to `total`, with placed replicas. Nothing
    /// changes until the command is proposed.
    pub fn create_partitions_command(&self, topic_id: TopicId, total: i32) -> Result<Command, ProposeError> {
        let image = self.image();
        let topic = image.topic_by_id(topic_id).ok_or(Rejection::UnknownTopicId(topic_id))?;
        let found = topic.partition_count();
        if total <= found {
            return Err(PlacementError::NoIncrease { found, wanted: total }.into());
        }
        let factor = i16::try_from(image.factor_of(topic)).unwrap_or(i16::MAX);
        // Placement continues about where it stopped for the last partition. Brokers may have joined since.
        let start = topic_id.0.as_u128() as u32 as usize + topic.partitions.len();
        let replicas = place(&image, total - found, factor, start)?;
        Ok(Command::CreatePartitions { topic_id, expected_count: found, replicas })
    }

    /// Returns a producer id that no broker of the cluster has assigned before.
    pub(crate) async fn next_producer_id(&self) -> Result<ProducerId, ProposeError> {
        self.inner.producer_ids.next(self).await
    }

    /// Writes an empty commit. After a crash, redb takes a damaged last commit for a torn one, and silently undoes it.
    pub(crate) fn confirm_last_commit(&self) {
        self.inner.store.confirm();
    }

    /// Stops the tasks and Raft, and returns when the file is closed. Pending commands may or may not take effect.
    pub(crate) async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.close();
        self.inner.tasks.wait().await;
        self.inner.failure.release_store();
        stop_raft(self.raft()).await;
        if let Some(closed) = self.inner.closed.lock().await.take() {
            match closed.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::error!(%error, "the metadata file did not close cleanly"),
                Err(_) => tracing::error!("the thread of the metadata file ended without closing it"),
            }
        }
    }
}

#[cfg(test)]
impl Metadata {
    pub(crate) async fn create_topic(
        &self,
        name: TopicName,
        partitions: i32,
        replication_factor: i16,
        configs: TopicConfigs,
    ) -> Result<TopicId, ProposeError> {
        let command = self.create_topic_command(name, partitions, replication_factor, configs)?;
        let Command::CreateTopic { topic_id, .. } = command else {
            unreachable!("create_topic_command makes nothing else");
        };
        self.propose(command).await.map(|_| topic_id)
    }

    pub(crate) async fn create_partitions(&self, topic_id: TopicId, total: i32) -> Result<(), ProposeError> {
        let command = self.create_partitions_command(topic_id, total)?;
        self.propose(command).await.map(drop)
    }

    /// Sets (`Some`) or resets (`None`) configurations of a topic.
    pub(crate) async fn change_topic_configs(
        &self,
        topic_id: TopicId,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<(), ProposeError> {
        let resource = super::ConfigResource::Topic(topic_id);
        self.propose(Command::ConfigChange { resource, changes }).await.map(drop)
    }

    pub(super) async fn wait_for_purge(&self, index: u64) {
        let purged = |id: Option<openraft::LogId<u64>>| id.is_some_and(|id| id.index >= index);
        let mut metrics = self.inner.raft.metrics();
        metrics.wait_for(|now| purged(now.purged)).await.expect("raft runs");
    }
}

/// A watch on new images.
#[derive(Debug, Clone)]
pub struct ImageWatch {
    published: watch::Receiver<Published>,
}

impl ImageWatch {
    /// The newest image.
    pub fn image(&mut self) -> Arc<MetadataImage> {
        self.published.borrow_and_update().image.clone()
    }

    /// Waits for an image that `image` has not returned yet; `None` after shutdown.
    pub fn changed(&mut self) -> BoxFuture<'_, Option<Arc<MetadataImage>>> {
        Box::pin(async move {
            self.published.changed().await.ok()?;
            Some(self.image())
        })
    }
}

/// Checks that a broker which knows no other members belongs to the cluster that it is to join. If no broker answers,
/// the check passes, because all of them may be starting.
async fn check_cluster_id(
    config: &MetadataConfig,
    connector: &Arc<dyn Connect>,
    member: Member,
    own: ClusterId,
) -> Result<(), OpenError> {
    match cluster_of(connector, &config.join_addresses(), member).await {
        Ok(other) if other != own => {
            let path = config.dir.join(FILE_NAME).display().to_string();
            Err(OpenError::WrongCluster { path, expected: other.to_string(), found: own.to_string() })
        }
        // Without this error the broker would run on its own, and its operator would believe that it had joined.
        Err(refused @ OpenError::Refused(_)) => Err(refused),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Creates a cluster of this node if there is none. If this node is the only voter, makes it lead at once. Returns
/// true if the cluster is new.
async fn elect_only_voter(
    raft: &Raft,
    node_id: u64,
    address: &str,
    is_founder: bool,
) -> Result<bool, OpenError> {
    let is_new = !raft.is_initialized().await.map_err(raft_error)?;
    if is_new {
        if !is_founder {
            return Ok(false);
        }
        let node = BasicNode::new(address);
        raft.initialize(BTreeMap::from([(node_id, node)])).await.map_err(raft_error)?;
    }
    // Read the state from Raft's core, because the metrics lag behind. If `initialize` has started an election or a
    // leadership was restored from disk, a second election would interrupt it.
    let state = raft.with_raft_state(move |state| {
        let alone = state.membership_state.effective().membership().voter_ids().eq([node_id]);
        (alone, state.server_state)
    });
    match state.await.map_err(raft_error)? {
        (false, _) => return Ok(false),
        (true, ServerState::Leader | ServerState::Candidate) => {}
        (true, _) => raft.trigger().elect().await.map_err(raft_error)?,
    }
    let mut metrics = raft.metrics();
    let leading = |now: &openraft::RaftMetrics<u64, BasicNode>| {
        now.state == ServerState::Leader || now.running_state.is_err()
    };
    metrics.wait_for(leading).await.map_err(raft_error)?;
    raft.ensure_linearizable().await.map_err(raft_error)?;
    Ok(is_new)
}

async fn stop_raft(raft: &Raft) {
    if let Err(error) = raft.shutdown().await {
        tracing::error!(%error, "raft did not stop cleanly");
    }
}

fn raft_error(error: impl std::error::Error) -> OpenError {
    OpenError::Raft(with_causes(&error))
}
