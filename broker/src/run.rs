//! Starts and stops a broker: opens storage and metadata, joins the cluster, serves, and stops in order.
//!
//! **Invariant**: no other module of this crate imports this one.
//!
//! **Invariant**: a cluster is founded only if all seeds answer that they have no data.

mod access;
mod admin_listener;
mod backups;
mod certificates;
mod damage;
mod disks;
mod files;
mod gauges;
mod isr_changes;
mod joining;
mod listeners;
mod local_connection;
mod log_dir_list;
mod log_dirs;
mod maintenance;
mod operation;
mod peers;
mod queries;
mod readiness;
mod readings;
mod replace_file;
mod seeds;
mod stale_offsets;
mod starting;
#[cfg(test)]
mod tests;
mod token_keys;
mod topics;

use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

pub use self::admin_listener::{AdminConnection, AdminSecurity};
use self::certificates::Certificates;
use self::joining::join_cluster;
use self::listeners::BoundListener;
pub use self::local_connection::{LocalConnection, LocalError};
use self::peers::Peers;
pub use self::readings::Readings;
pub use self::starting::Starting;
use crate::admin::{AccessError, OwnProblems};
pub use crate::api::HttpCaller;
use crate::api::Peer;
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::bucket::{BucketError, SharedBucket};
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, HostPort, INTER_BROKER};
use crate::coordinator::LocalLog;
use crate::gate::Gate;
use crate::group::{GroupConfig, GroupCoordinator, OFFSETS_TOPIC, PatternMatcher};
use crate::hooks::{Hooks, Lanes, ViewReader};
use crate::ids::Principal;
use crate::log;
use crate::memory::{Decompression, FetchSessions, RequestBudget, ResponseBudget};
use crate::metadata::{self, Metadata};
use crate::metrics::BrokerMetrics;
use crate::partition::LocalTopics;
use crate::quotas::ClientQuotas;
use crate::replication::{Fetchers, Followers, keep_isr};
use crate::security::{Access, Endpoints, ListenerError};
use crate::tiering::Tiering;
use crate::transaction::{TRANSACTIONS_TOPIC, TransactionConfig, TransactionCoordinator};
use crate::transaction_peers::{Markers, TransactionPeers};
use crate::write_order::WriteOrder;

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Metadata(#[from] metadata::OpenError),
    #[error(transparent)]
    Log(#[from] log::error::OpenError),
    #[error(
        "the logs of {partitions} are lost, and no other replica is in sync: restore this broker's disk, \
         or, while this broker is down, elect a replica that lags (kafka-leader-election --election-type \
         unclean)"
    )]
    LostLogs { partitions: String },
    #[error(
        "log dir {dir} is missing or empty, and it held the only replicas of {partitions}: restore its disk; \
         only if that is lost for good, write `lost` for its path in {list}, and the partitions start \
         again, empty"
    )]
    AbsentLogDir { dir: String, partitions: String, list: String },
    #[error(
        "log dir {dir} is damaged, and it held the only replicas in sync of {partitions}: run `{command}`, which keeps every \
         intact batch and lists the lost offsets, or restore this broker from a backup; only if neither works, \
         move the directory away, and start again"
    )]
    DamagedLogDir { dir: String, partitions: String, command: String, source: Box<log::error::OpenError> },
    #[error(
        "{join} is on another machine and can't reach this broker, whose inter-broker listener is on \
         {bound}: set an address that it can reach with `--listen HOST:PORT`"
    )]
    OutOfReach { bound: SocketAddr, join: HostPort },
    #[error("can't join the cluster")]
    Join(#[source] metadata::ProposeError),
    #[error("{0}")]
    Level(String),
    #[error("{0}")]
    Seeds(String),
    #[error("{key}: {error}")]
    Bucket { key: &'static str, error: BucketError },
    #[error("can't create the first user")]
    FirstUser(#[source] AccessError),
    #[error(
        "the listener binds every interface: set advertised.listeners to the address that clients can reach"
    )]
    Advertised,
    #[error(
        "the listener has no host, and this machine can't resolve its own name: set advertised.listeners to the \
         address that clients can reach"
    )]
    HostName,
    #[error(transparent)]
    Security(#[from] ListenerError),
    #[error("can't read the listener's address")]
    Listener(#[source] std::io::Error),
}

/// A broker that serves requests.
pub struct RunningBroker {
    broker: Arc<Broker>,
    peers: Peers,
    tasks: TaskTracker,
    address: SocketAddr,
    certificates: Arc<Certificates>,
    /// Time of the last update of the gauges that are set on demand.
    gauges_set: tokio::sync::Mutex<Option<Instant>>,
    /// True once all replicas have been in sync since the start.
    has_caught_up: AtomicBool,
}

/// The sockets on which a broker accepts connections.
pub struct Listeners {
    /// One for each of the configuration's `listeners`, in the same order.
    pub clients: Vec<TcpListener>,
    /// For other brokers.
    pub brokers: TcpListener,
}

impl RunningBroker {
    /// Opens the data directory and serves Kafka clients and other brokers. Calls `hooks` from then on. Returns when
    /// this broker is part of its cluster. Until then, `starting` describes what the broker waits for.
    pub fn start<'a>(
        config: BrokerConfig,
        clock: SharedClock,
        hooks: Hooks,
        registry: &'a mut Registry,
        listeners: Listeners,
        starting: &'a Starting,
    ) -> BoxFuture<'a, Result<Self, StartError>> {
        Box::pin(async move {
            let config = Arc::new(config);
            let bucket = open_buckets(&config, &hooks)?;
            let clients = BoundListener::open_all(&config, listeners.clients, &clock).await?;
            let address = clients[0].listener.local_addr().map_err(StartError::Listener)?;
            let endpoint = clients[0].endpoint(&config);
            let joining =
                join_cluster(&config, &clock, registry, endpoint, &hooks, listeners.brokers, starting);
            let (metadata, peers, dirs) = joining.await?;
            listeners::publish(&metadata, &clients).await?;
            let tasks = TaskTracker::new();
            let joined = Joined { metadata, dirs, bucket, problems: peers.problems.clone() };
            let broker = Arc::new(new_broker(config, clock, hooks, joined, &tasks, registry));
            Ok(Self::serve(broker, peers, clients, tasks, address, registry))
        })
    }

    fn serve(
        broker: Arc<Broker>,
        peers: Peers,
        clients: Vec<BoundListener>,
        tasks: TaskTracker,
        address: SocketAddr,
        registry: &mut Registry,
    ) -> Self {
        broker.reconcile();
        // The metadata is up to date at this point, so it lists every replica that belongs here.
        broker.delete_strays();
        peers.serve(&broker);
        let certificates = Certificates::new(registry);
        for task in
            background(&broker, &tasks).into_iter().chain(listeners::serve(&broker, clients, &certificates))
        {
            tasks.spawn(task);
        }
        certificates.add(INTER_BROKER, peers.certificate.clone());
        Self {
            broker,
            peers,
            tasks,
            address,
            certificates,
            gauges_set: tokio::sync::Mutex::default(),
            has_caught_up: AtomicBool::new(false),
        }
    }

    /// Adds the certificate of the admin listener to the metric and to the problems.
    pub fn watch_certificate(&self, admin: &AdminSecurity) {
        self.certificates.add(&admin.listener.name, admin.listener.certificate());
        self.certificates.report(&self.broker);
    }

    /// Returns the address on which clients are served.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn metadata(&self) -> &Metadata {
        &self.broker.metadata
    }

    /// Returns the problems of this node that `status` and `cluster status` show. Other parts of the node add theirs.
    pub fn problems(&self) -> &OwnProblems {
        &self.broker.problems
    }

    /// Returns an in-process connection for a client that is known to be `principal`.
    pub fn connect(&self, client_id: &str, principal: Principal) -> LocalConnection {
        LocalConnection::new(Arc::clone(&self.broker), client_id, Peer::of_pipeline(principal))
    }

    /// Returns an in-process connection for a client of the admin listener.
    pub fn connect_http_caller(&self, client_id: &str, client: HttpCaller) -> LocalConnection {
        LocalConnection::new(Arc::clone(&self.broker), client_id, Peer::of_http_caller(client))
    }

    /// Waits until the broker can't continue, and returns the reason.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        Box::pin(async move { self.broker.metadata.failed().await })
    }

    /// Moves leadership to other brokers, answers the requests that were read, writes queued records, and closes
    /// everything.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.broker.metadata.leave().await;
            self.broker.reconcile();
            self.broker.stopping.cancel();
            // The end of a transaction needs the groups.
            self.broker.transactions.shutdown().await;
            self.broker.groups.shutdown().await;
            self.tasks.close();
            self.tasks.wait().await;
            let topics = Arc::clone(&self.broker.topics);
            for (dir, error) in blocking(move || topics.close()).await {
                let error = &*error as &dyn std::error::Error;
                tracing::error!(dir = %dir.display(), error, "log dir did not close cleanly");
            }
            self.peers.stop().await;
            self.broker.metadata.shutdown().await;
        })
    }
}

/// The parts that a broker has when it has joined its cluster.
struct Joined {
    metadata: Metadata,
    dirs: Vec<log::dir::LogDir>,
    bucket: Option<SharedBucket>,
    problems: OwnProblems,
}

fn new_broker(
    config: Arc<BrokerConfig>,
    clock: SharedClock,
    hooks: Hooks,
    joined: Joined,
    tasks: &TaskTracker,
    registry: &mut Registry,
) -> Broker {
    let Joined { metadata, dirs, bucket, problems } = joined;
    let topics =
        Arc::new(LocalTopics::new(dirs, Arc::clone(&config), metadata.managed_topics(), Arc::clone(&clock)));
    let stopping = CancellationToken::new();
    let (decompression, metrics) = (Decompression::default(), Arc::new(BrokerMetrics::new(registry)));
    let response_bytes = usize::try_from(config.queued_max_response_bytes).unwrap_or(usize::MAX);
    let write_order = Arc::new(WriteOrder::new(metadata.clone(), Arc::clone(&topics)));
    let (groups, transactions, markers) = coordinators(&config, &clock, &metadata, &topics, &write_order);
    Broker {
        lanes: Arc::new(Lanes::new(tasks.clone(), &decompression, &metrics, &stopping)),
        views: ViewReader::new(
            &config,
            Arc::clone(&hooks.batches),
            tasks.clone(),
            &decompression,
            &metrics,
            &stopping,
        ),
        tiering: Tiering::new(bucket, &config, &clock, &metadata, &topics, &metrics.bucket, &problems),
        hooks,
        metrics,
        write_order,
        groups,
        patterns: PatternMatcher::new(Arc::clone(&clock)),
        transaction_peers: TransactionPeers::new(metadata.clone(), transactions.clone(), markers),
        transactions,
        coordinators_lock: Mutex::default(),
        commits: Gate::default(),
        writes: Gate::default(),
        backup_jobs: Arc::default(),
        restored_logs: tokio::sync::Mutex::default(),
        request_budget: RequestBudget::new(match config.queued_max_request_bytes {
            ..=0 => usize::MAX,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        }),
        response_budget: ResponseBudget::new(response_bytes),
        view_response_budget: ResponseBudget::new(response_bytes / 2),
        decompression,
        fetch_sessions: fetch_sessions(&config),
        fetchers: Fetchers::new(metadata.clone(), tasks.clone(), stopping.clone()),
        followers: Arc::new(Followers::new(
            Arc::clone(&topics),
            metadata.clone(),
            config.replica_selector_class,
            stopping.clone(),
        )),
        hang_up: Notify::new(),
        records_deleted: Notify::new(),
        stopping,
        access: Access::new(&config),
        quotas: ClientQuotas::new(&config),
        endpoints: Endpoints::new(),
        problems,
        config,
        clock,
        metadata,
        topics,
    }
}

/// Returns the tasks that run until the broker stops. As boxes, all tasks have one type: the compiler generates the
/// runtime's code for a task once, not for each.
fn background(broker: &Arc<Broker>, tasks: &TaskTracker) -> [BoxFuture<'static, ()>; 11] {
    [
        Box::pin(maintenance::follow_metadata(Arc::clone(broker))),
        Box::pin(maintenance::enforce_retention(Arc::clone(broker))),
        Box::pin(maintenance::compact(Arc::clone(broker))),
        Box::pin(maintenance::scrub(Arc::clone(broker))),
        Box::pin(maintenance::tier(Arc::clone(broker))),
        Box::pin(crate::backup::watch(Arc::clone(broker), tasks.clone())),
        Box::pin(stale_offsets::sweep(Arc::clone(broker))),
        Box::pin(damage::watch(Arc::clone(broker))),
        Box::pin(maintenance::report_lost_replicas(Arc::clone(broker))),
        Box::pin(maintenance::hang_up_when_cut_off(Arc::clone(broker))),
        Box::pin(keep_isr(
            Arc::clone(&broker.topics),
            broker.metadata.clone(),
            Duration::from_millis(broker.config.replica_lag_time_max_ms.unsigned_abs()),
            broker.stopping.clone(),
        )),
    ]
}

/// Checks the URLs of buckets, and returns the bucket of tiered storage.
fn open_buckets(config: &BrokerConfig, hooks: &Hooks) -> Result<Option<SharedBucket>, StartError> {
    let open = |key, url: &Option<String>| {
        url.as_ref()
            .map(|url| hooks.buckets.open(url))
            .transpose()
            .map_err(|error| StartError::Bucket { key, error })
    };
    open("backup.url", &config.backup_url)?;
    open("remote.log.storage.url", &config.remote_log_storage_url)
}

fn fetch_sessions(config: &BrokerConfig) -> FetchSessions {
    let sessions_max = usize::try_from(config.max_incremental_fetch_session_cache_slots).unwrap_or(0);
    FetchSessions::new(sessions_max)
}

/// Creates the coordinators of groups and transactions, and the writer of markers that connects them.
fn coordinators(
    config: &BrokerConfig,
    clock: &SharedClock,
    metadata: &Metadata,
    topics: &Arc<LocalTopics>,
    order: &Arc<WriteOrder>,
) -> (GroupCoordinator, TransactionCoordinator, Markers) {
    let log = |topic| Arc::new(LocalLog::new(topic, Arc::clone(topics), Arc::clone(clock)).in_order(order));
    let groups = GroupCoordinator::new(
        GroupConfig::new(config),
        config.offsets_topic_num_partitions,
        log(OFFSETS_TOPIC),
        Arc::clone(clock),
    );
    let markers = Markers::new(metadata.clone(), Arc::clone(topics), groups.clone(), Arc::clone(order));
    let transactions = TransactionCoordinator::new(
        TransactionConfig::new(config),
        config.transaction_state_log_num_partitions,
        log(TRANSACTIONS_TOPIC),
        Arc::clone(clock),
        Arc::new(markers.clone()),
    );
    (groups, transactions, markers)
}
