//! A node: the broker, the pipelines and the admin listener, started and stopped in order.
//!
//! The broker does not depend on WebAssembly, nor do pipelines on the broker: only this crate connects them.
//!
//! ```text
//! admin ──> pipelines ──> broker_backend ──> broker     documents, topics and the other nodes
//!           stages ─────> ports ───────────> broker     records and offsets, through a Kafka client
//!           plugins <──── hooks <─────────── broker     ingests, views, and the queries of other nodes
//! ```
//!
//! A [`Worker`] has the same pipelines and admin listener, and no broker.
//!
//! **Clients of pipelines** connect inside the cluster, without a listener (`Peer::of_pipeline` in
//! `broker/src/api.rs`). They may do what their pipeline says, unless an access control entry denies it. So the user
//! who applies a pipeline needs the same permissions (`admin/team_access.rs`), also on the topics from which its state
//! was made (`node/pipelines/src/stored/lineage.rs`).

mod admin;
mod broker_backend;
mod buckets;
mod config;
mod exposure;
mod fetch_url;
mod file_links;
mod hooks;
mod inline_hooks;
mod metrics;
mod open_files;
mod plugin_pieces;
mod ports;
mod refusals;
mod registry;
mod sampler;
mod schema_sources;
#[cfg(test)]
mod tests;
mod worker;

use std::fs::DirBuilder;
use std::io;
use std::net::SocketAddr;
use std::ops::Deref;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use millstream_broker::clock::SystemClock;
use millstream_broker::config::BrokerConfig;
use millstream_broker::hooks::Hooks;
use millstream_broker::run::{AdminSecurity, Listeners, RunningBroker, StartError, Starting};
use millstream_broker::security::certificate_names;
use millstream_client::Connector;
use millstream_pipelines::backend::{Documents, Topics};
use millstream_pipelines::backups::original_cluster_id;
use millstream_pipelines::signature::SignaturePolicy;
use millstream_pipelines::{
    Bindings, Dependencies, GuardedPorts, Inputs, NodeFlows, PluginStoreError, Plugins, Services,
};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::engine::compile_plugin;
use millstream_runtime::engine::{
    Compiler, EngineConfig, InProcessCompiler, machine_cores, register_metrics,
};
use millstream_runtime::environment::Environment;
use millstream_runtime::http::{HttpClient, TrustError};
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::runtime::Runtime;
use millstream_runtime::stage::{PortFactory, RuntimeMetrics};
use millstream_runtime::state::StateBackend;
use millstream_stores::{StateStores, state_bytes_default};
use prometheus_client::registry::Registry;
use rustix::process::geteuid;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::broker_backend::{BrokerBackend, snapshot_of};
use self::buckets::BucketAccess;
use self::config::NodeConfig;
use self::hooks::NodeHooks;
use self::metrics::NodeMetrics;
use self::ports::{LocalPorts, NodeConnector, state_backend};
use self::schema_sources::{Place, TopicSchemas};
use crate::admin::{AdminListener, Host, OwnNames};

pub use self::admin::{AdminParts, Owner};
pub use self::exposure::{OpenListener, SECURITY_DIR};
pub use self::worker::{Worker, WorkerError, WorkerRequest};

/// How long the answer to a change waits for the other brokers, which compile the plugins. Clients wait for this time
/// in addition to that of the check.
const PEER_WAIT_MAX: Duration = Duration::from_secs(if cfg!(test) { 60 } else { 15 });

#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error("can't listen on {address}: {}", bind_remedy(.source, .flag))]
    Bind { address: String, flag: &'static str, source: io::Error },
    #[error(transparent)]
    Broker(#[from] StartError),
    #[error(transparent)]
    Plugins(#[from] PluginStoreError),
    #[error("can't use data directory {}", path.display())]
    DataDir { path: PathBuf, source: io::Error },
    #[error("can't keep compiled plugins in {}, which plugin.cache.dir names", path.display())]
    CacheDir { path: PathBuf, source: io::Error },
    #[error("can't watch {} for plugins: correct plugin.watch.dir", path.display())]
    WatchDir { path: PathBuf, source: io::Error },
    #[error("can't trust plugin.http.ca.file")]
    HttpTrust(#[from] TrustError),
    #[error(transparent)]
    OpenListener(#[from] OpenListener),
    #[error(transparent)]
    Buckets(#[from] millstream_bucket::SettingsError),
}

pub struct Node {
    pub parts: Parts,
    dependencies: Arc<Dependencies>,
    admin: AdminListener,
    /// Ends the readers of changelogs. Stages that are told to stop still save their state, so this comes after them.
    stop_reading: CancellationToken,
}

/// The parts of a node. Clones share their state.
#[derive(Clone)]
pub struct Parts {
    pub broker: Arc<RunningBroker>,
    served: Arc<AdminParts>,
}

impl Deref for Parts {
    type Target = AdminParts;

    fn deref(&self) -> &AdminParts {
        &self.served
    }
}

impl Node {
    /// Opens the data directory, serves clients and the admin listener, and starts the pipelines that were applied.
    pub fn start(config: BrokerConfig) -> LocalBoxFuture<'static, Result<Self, NodeError>> {
        Self::start_with_file(config, None)
    }

    /// Starts a node whose configuration comes from `file`. No granted directory lets a plugin reach that file.
    pub fn start_with_file(
        config: BrokerConfig,
        file: Option<PathBuf>,
    ) -> LocalBoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::open(config, file, None))
    }

    /// Starts a node to which only `owner` may apply pipelines.
    pub fn start_owned(
        config: BrokerConfig,
        owner: Owner,
    ) -> LocalBoxFuture<'static, Result<Self, NodeError>> {
        Box::pin(Self::open(config, None, Some(owner)))
    }

    async fn open(
        mut config: BrokerConfig,
        file: Option<PathBuf>,
        owner: Option<Owner>,
    ) -> Result<Self, NodeError> {
        let open_files = open_files::divide(config.max_connections);
        config.max_connections = open_files.connections_max;
        let path = config.data_dir.clone();
        create_data_dir(&path)?;
        let clients = bind_for_clients(&config).await?;
        let brokers = bind(&config.inter_broker().to_string(), "--inter-broker").await?;
        let (tasks, starting) = (TaskTracker::new(), Starting::default());
        let (mut registry, process) = (metrics::registry(), metrics::process_registry());
        let mut admin = serve_admin(&config, &mut registry, starting.clone(), &tasks).await?;
        admin.owner = owner;
        exposure::check(&config, &clients, &brokers, admin.address, admin.registry_address())?;
        let clock = millstream_runtime::clock::SystemClock::shared();
        let node_config = NodeConfig::new(&config).with_file(file);
        let signatures = signature_policy(&node_config);
        let plugins = Arc::new(Plugins::open(&path.join("plugins"), signatures, Arc::clone(&clock))?);
        let state_stores = state_stores(&node_config, open_files.stores_max, &clock, &mut registry);
        let node_id = config.id();
        let engine = Arc::new(PluginEngine::new(engine_config(&node_config)?));
        let watch_dir = node_config.plugin_watch_dir.clone();
        watch_dir.as_deref().map_or(Ok(()), create_watch_dir)?;
        let access = BucketAccess::new(&config)?;
        let environment = environment(&node_config, &access, open_files.calls_max)?;
        let bindings = Bindings::default();
        let hooks = Arc::new(NodeHooks::new(bindings.clone(), Arc::clone(&plugins)));
        let (listeners, time) = (Listeners { clients, brokers }, SystemClock::shared());
        let broker_hooks =
            Hooks { backups: hooks.clone(), buckets: access.buckets, ..Hooks::of(hooks.clone()) };
        let broker = RunningBroker::start(config, time, broker_hooks, &mut registry, listeners, &starting);
        let broker = Arc::new(broker.await?);
        let (backend, schemas) = (Arc::new(BrokerBackend(Arc::clone(&broker))), registry::open(&broker));
        let connector = Arc::new(NodeConnector::new(Arc::clone(&broker), node_id, tasks.clone()));
        let (stop, stop_reading) = (CancellationToken::new(), CancellationToken::new());
        let place = Place::Broker { has_authorizer: broker.has_authorizer() };
        let subjects = Arc::new(TopicSchemas::new(&schemas, place, &tasks, &stop_reading));
        let environment = of_broker(environment, &broker).with_schemas(subjects.clone());
        let state = state_backend(&connector, Arc::clone(&state_stores), stop_reading.clone());
        // Its connections to other brokers last as long as the runtime, so a stop must not wait for their tasks.
        let untracked = Arc::new(NodeConnector::new(Arc::clone(&broker), node_id, TaskTracker::new()));
        let ports = LocalPorts(Arc::clone(&connector));
        let (runtime, flows, inputs) =
            new_runtime(ports, &backend, untracked, state, &environment, &clock, &mut registry);
        register_metrics(&engine, &mut registry);
        let dependencies = Arc::new(Dependencies {
            documents: backend.clone(),
            topics: backend.clone(),
            peers: backend,
            subjects,
            connector,
            runtime,
            flows,
            inputs,
            engine,
            clock,
            environment,
            bindings,
            plugins,
            state_stores,
            problems: broker.problems().clone(),
            peer_wait_max: PEER_WAIT_MAX,
            tasks,
            stop,
        });
        let metrics = Arc::new(NodeMetrics::new(Some(Arc::clone(&broker)), &dependencies, registry, process));
        let parts = Parts::start(broker, &dependencies, metrics, schemas, &hooks, &admin, watch_dir);
        Ok(Self { parts, dependencies, admin, stop_reading })
    }

    /// Returns the address for Kafka clients.
    pub fn kafka_address(&self) -> SocketAddr {
        self.parts.broker.address()
    }

    /// Returns the address of the admin listener.
    pub fn admin_address(&self) -> SocketAddr {
        self.admin.address
    }

    /// Returns the address of `registry.listener`, if it is set.
    pub fn registry_address(&self) -> Option<SocketAddr> {
        self.admin.registry_address()
    }

    /// Returns the URL of the admin listener.
    pub fn admin_url(&self) -> String {
        self.admin.url()
    }

    /// Stops the stages, then the admin listener, then the broker. Cancels the checks of pipelines.
    pub async fn stop(self) {
        self.dependencies.stop.cancel();
        self.dependencies.runtime.shutdown().await;
        self.stop_reading.cancel();
        drop(self.admin);
        self.dependencies.tasks.close();
        self.dependencies.tasks.wait().await;
        self.parts.broker.stop().await;
    }
}

impl Parts {
    /// Creates the services of pipelines, connects the hooks and the admin listener to them, and starts the pipelines.
    fn start(
        broker: Arc<RunningBroker>,
        dependencies: &Arc<Dependencies>,
        metrics: Arc<NodeMetrics>,
        schemas: Arc<millstream_registry::Registry>,
        hooks: &NodeHooks,
        admin: &AdminListener,
        watch_dir: Option<PathBuf>,
    ) -> Self {
        let services = Services::new(dependencies);
        hooks.queries.set(Arc::downgrade(&services.queries)).expect("it is set here");
        hooks.schemas.set((Arc::downgrade(&broker), Arc::downgrade(&schemas))).expect("it is set here");
        services.prepare(admin.owner.as_ref().map_or(&[], |owner| &owner.to_apply));
        let served = AdminParts::new(Host::Broker(Arc::clone(&broker)), &services, metrics, schemas);
        admin.serve_node(served.clone());
        let served = Arc::new(served);
        hooks.node.set(Arc::downgrade(&served)).expect("it is set here");
        services.spawn_tasks(watch_dir);
        sampler::spawn(Some(Arc::clone(&broker)), &services.queries, dependencies);
        Self { broker, served }
    }
}

fn create_data_dir(path: &Path) -> Result<(), NodeError> {
    // Other users of the machine may not read the records.
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|source| NodeError::DataDir { path: path.to_owned(), source })
}

fn create_watch_dir(path: &Path) -> Result<(), NodeError> {
    std::fs::create_dir_all(path).map_err(|source| NodeError::WatchDir { path: path.to_owned(), source })
}

async fn bind_for_clients(config: &BrokerConfig) -> Result<Vec<TcpListener>, NodeError> {
    let mut bound = Vec::with_capacity(config.listeners.len());
    for listener in &config.listeners {
        bound.push(bind(&listener.address.to_string(), "--listen").await?);
    }
    Ok(bound)
}

/// Starts the admin listener.
async fn serve_admin(
    config: &BrokerConfig,
    registry: &mut Registry,
    starting: Starting,
    tasks: &TaskTracker,
) -> Result<AdminListener, NodeError> {
    let address = config.admin_listener.to_string();
    let listener = bind(&address, "--admin").await?;
    let of_registry = match &config.registry_listener {
        Some(address) => Some(bind(&address.to_string(), "--registry").await?),
        None => None,
    };
    let security = AdminSecurity::open(config, SystemClock::shared()).map_err(StartError::from)?;
    let certified = certificate_names(&config.of_listener(BrokerConfig::ADMIN_LISTENER));
    let names = OwnNames::new(config, certified);
    let served = AdminListener::serve(listener, of_registry, security, names, registry, starting, tasks);
    served.map_err(|source| NodeError::Bind { address, flag: "--admin", source })
}

/// Creates the runtime of a node or a worker, and the two parts through which its stages see the cluster.
fn new_runtime(
    ports: impl PortFactory,
    backend: &Arc<impl Documents + Topics + 'static>,
    connector: Arc<dyn Connector>,
    state: StateBackend,
    environment: &Environment,
    clock: &SharedClock,
    registry: &mut Registry,
) -> (Arc<Runtime>, Arc<NodeFlows>, Arc<Inputs>) {
    let flows = Arc::new(NodeFlows::new(Arc::clone(backend), Arc::clone(&connector), Arc::clone(clock)));
    let inputs = Arc::new(Inputs::new(Arc::clone(backend), Arc::clone(&flows), connector, Arc::clone(clock)));
    let ports = GuardedPorts { ports, inputs: Arc::clone(&inputs) };
    let (metrics, handle) = (RuntimeMetrics::register(registry), tokio::runtime::Handle::current());
    let runtime = Runtime::new(ports, metrics, Arc::clone(clock), environment.clone(), handle);
    (Arc::new(runtime.with_state(state).with_flows(Arc::clone(&flows) as _)), flows, inputs)
}

fn state_stores(
    config: &NodeConfig,
    open_max: usize,
    clock: &SharedClock,
    registry: &mut Registry,
) -> Arc<StateStores> {
    let bytes_max = config.state_memory_bytes_max.unwrap_or_else(state_bytes_default);
    let stores = Arc::new(StateStores::new(&config.data_dir, bytes_max, open_max, Arc::clone(clock)));
    stores.register_metrics(registry);
    stores
}

fn engine_config(config: &NodeConfig) -> Result<EngineConfig, NodeError> {
    let shared_dir = config.plugin_cache_dir.as_deref();
    if let Some(dir) = shared_dir {
        ensure_private(dir).map_err(|source| NodeError::CacheDir { path: dir.to_owned(), source })?;
    }
    let cores_max = config.plugin_cores_max.unwrap_or(machine_cores() - 1);
    let memory_bytes_max = config.plugin_memory_bytes_max;
    let compiler: Box<dyn Compiler> = match cfg!(test) {
        // The test binary has no subcommand that compiles.
        true => Box::new(InProcessCompiler),
        false => Box::new(compile_plugin::compiler(config.plugin_compile_time_max)),
    };
    Ok(EngineConfig {
        cache_dir: Some(shared_dir.map_or_else(|| config.data_dir.join("compiled"), Path::to_path_buf)),
        shares_cache: shared_dir.is_some(),
        cores_max: cores_max.max(1),
        has_spare_core: config.plugin_cores_max.is_none() && cores_max > 0,
        memory_bytes_max: memory_bytes_max
            .or_else(|| Some(millstream_os::memory::limit()? / 2))
            .unwrap_or(u64::MAX),
        compiler,
        ..EngineConfig::default()
    })
}

/// Creates the directory for compiled plugins. Returns an error if other users can write to it: they could make the
/// node run any machine code.
fn ensure_private(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let metadata = dir.metadata()?;
    let is_own = [0, geteuid().as_raw()].contains(&metadata.uid()) && metadata.mode() & 0o022 == 0;
    let error =
        || io::Error::other("other users can write to it: make this user its owner, and run `chmod go-w`");
    is_own.then_some(()).ok_or_else(error)
}

/// Returns the policy for signatures. A list of keys that can't be read does not keep the node from serving its
/// clients.
fn signature_policy(config: &NodeConfig) -> SignaturePolicy {
    let policy = SignaturePolicy::new(config.plugin_signature_keys.clone());
    if let Err(error) = policy.check_keys() {
        tracing::error!(%error, "can't read the trusted keys: no plugin is started until they can be read");
    }
    policy
}

/// Returns the files, the secrets and the HTTP client that the operator lets plugins use.
fn environment(
    config: &NodeConfig,
    access: &BucketAccess,
    calls_max: usize,
) -> Result<Environment, NodeError> {
    let files = config.plugin_files_dirs.clone();
    for dir in files.iter().filter(|dir| !dir.is_dir()) {
        tracing::warn!(?dir, "a directory of plugin.files.dirs does not exist: commas separate directories");
    }
    let http = HttpClient::new(config.plugin_http_ca_file.as_deref(), config.plugin_http_private_networks)?;
    let environment = Environment::new(config.plugin_secrets_dir.clone(), files)
        .with_http(access.for_plugins(http.with_call_connections(calls_max)));
    Ok(environment
        .with_write_dirs(config.plugin_write_dirs.clone())
        .with_closed_paths(access.closed_paths.clone())
        .with_private_paths(config.private_paths.clone()))
}

/// Adds what plugins need to know of the broker.
fn of_broker(environment: Environment, broker: &Arc<RunningBroker>) -> Environment {
    let cluster_id = broker.metadata().image().cluster_id().to_string();
    let weak = Arc::downgrade(broker);
    let environment = environment
        .with_original_cluster(move || original_cluster_id(&snapshot_of(weak.upgrade()?.metadata().image())));
    environment.with_link_check(file_links::check(broker)).with_cluster_id(&cluster_id)
}

fn bind_remedy(error: &io::Error, flag: &str) -> String {
    let question = match error.kind() {
        io::ErrorKind::AddrInUse => "is another process using it?",
        io::ErrorKind::PermissionDenied => "may this user open the port?",
        _ => "is it an address of this machine?",
    };
    format!("{question} choose another address with {flag}")
}

/// Binds a listener. `flag` is the command-line flag that sets its address.
pub async fn bind(address: &str, flag: &'static str) -> Result<TcpListener, NodeError> {
    // An empty host stands for all interfaces.
    let wanted = if address.starts_with(':') { format!("0.0.0.0{address}") } else { address.to_owned() };
    let bound = TcpListener::bind(&wanted).await.map_err(|source| NodeError::Bind {
        address: address.to_owned(),
        flag,
        source,
    })?;
    exposure::warn_if_hidden(address, flag, &bound);
    Ok(bound)
}
