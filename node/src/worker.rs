//! A worker: a node without a broker, which runs one pipeline on an existing Kafka cluster.
//!
//! ```text
//! admin ──> pipelines ──> KafkaBackend ──> the cluster     documents, topics and the other workers
//!           stages ─────> ports ─────────> the cluster     records and offsets
//! ```

mod ports;

use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use millstream_api::pipelines::ApplyRequest;
use millstream_broker::config::{BrokerConfig, SecurityProtocol};
use millstream_broker::run::Starting;
use millstream_client::{ClusterChangelogs, Connector, SocketConnector};
use millstream_codecs::registry_client::RegistryAddress;
use millstream_pipelines::backend::{Subjects, Watch};
use millstream_pipelines::{
    Bindings, Dependencies, JoinError, Joining, KafkaBackend, Pipelines, Plugins, Services,
};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::engine::register_metrics;
use millstream_runtime::grants::Grants;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::state::StateBackend;
use millstream_stores::StateStores;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

use self::ports::{AnyWorker, KafkaPorts};
use crate::admin::{AdminListener, AdminParts, Host, Owner};
use crate::buckets::BucketAccess;
use crate::config::NodeConfig;
use crate::metrics::{self, NodeMetrics};
use crate::schema_sources::{HttpSchemas, Place, TopicSchemas};
use crate::{NodeError, PEER_WAIT_MAX, open_files};

/// The file in the data directory that has its id, and that a running worker locks.
const HOME_FILE: &str = "worker.id";
/// The open files that are reserved for connections: each task has several to each broker.
const CONNECTIONS: i32 = 256;

/// The reason why a worker has not started.
#[derive(Debug, thiserror::Error)]
pub enum WorkerError {
    #[error(transparent)]
    Node(#[from] NodeError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("another worker uses directory {}: give each worker a --data-dir of its own", .0.display())]
    DataDirInUse(PathBuf),
    #[error("a worker has no users, so its admin listener can't have a login: use --admin 127.0.0.1:PORT")]
    AdminLogin,
}

/// The cluster that a worker joins, and the pipeline that it runs there.
pub struct WorkerRequest {
    pub connector: SocketConnector,
    /// None if the cluster's topic `_schemas` is to be read.
    pub registry: Option<RegistryAddress>,
    pub file: ApplyRequest,
    /// True if the file may replace the one that other workers run.
    pub replaces: bool,
    /// The other pipelines that share topics with this one. By default, any may.
    pub other_pipelines: Option<BTreeSet<String>>,
    pub owner: Owner,
}

impl WorkerRequest {
    fn joining(&self, home: Uuid, plugins: &Arc<Plugins>, clock: &SharedClock) -> Joining {
        Joining {
            connector: self.connector.clone(),
            file: self.file.clone(),
            replaces: self.replaces,
            other_pipelines: self.other_pipelines.clone(),
            home,
            plugins: Arc::clone(plugins),
            clock: Arc::clone(clock),
        }
    }
}

pub struct Worker {
    /// False if other workers run the file already. Applying it again would undo their deployments.
    pub has_to_apply: bool,
    backend: Arc<KafkaBackend>,
    dependencies: Arc<Dependencies>,
    admin: AdminListener,
    /// Ends the readers of changelogs. Stages that are told to stop still save their state, so this comes after them.
    stop_reading: CancellationToken,
    _home: File,
}

impl Worker {
    /// Joins the workers of a pipeline, and starts what was applied. Of `config`, the data directory, the admin listener
    /// and the keys `plugin.*`, `state.*`, `aws.*` and `s3.*` take effect.
    pub fn start(
        config: BrokerConfig,
        request: WorkerRequest,
    ) -> LocalBoxFuture<'static, Result<Self, WorkerError>> {
        Box::pin(Self::open(config, request))
    }

    async fn open(config: BrokerConfig, request: WorkerRequest) -> Result<Self, WorkerError> {
        let (home_file, home) = lock_home(&config.data_dir)?;
        let (tasks, mut registry) = (TaskTracker::new(), metrics::registry());
        let mut admin = crate::serve_admin(&config, &mut registry, Starting::default(), &tasks).await?;
        require_no_login(&config, &admin)?;
        let clock = millstream_runtime::clock::SystemClock::shared();
        let node_config = NodeConfig::new(&config);
        let signatures = crate::signature_policy(&node_config);
        let plugins = Plugins::open(&config.data_dir.join("plugins"), signatures, Arc::clone(&clock));
        let plugins = Arc::new(plugins.map_err(NodeError::from)?);
        let open_files::OpenFiles { stores_max, calls_max, .. } = open_files::divide(CONNECTIONS);
        let state_stores = crate::state_stores(&node_config, stores_max, &clock, &mut registry);
        let engine = Arc::new(PluginEngine::new(crate::engine_config(&node_config)?));
        let access = BucketAccess::new(&config).map_err(NodeError::from)?;
        let environment = crate::environment(&node_config, &access, calls_max)?;
        let joining = request.joining(home, &plugins, &clock);
        let WorkerRequest { connector, registry: address, owner, .. } = request;
        let bootstrap = connector.bootstrap();
        let connector: Arc<dyn Connector> = Arc::new(connector);
        let (backend, has_to_apply) = KafkaBackend::join(joining).await?;
        admin.owner = Some(if has_to_apply { owner } else { owner.applying([]) });
        state_stores.follow_tombstone_retention(backend.tombstone_retention());
        let (stop, stop_reading) = (CancellationToken::new(), CancellationToken::new());
        let schemas = crate::registry::open_to_read(Arc::clone(&connector));
        let has_url = address.is_some();
        let subjects: Arc<dyn Subjects> = match address {
            Some(address) => Arc::new(HttpSchemas::new(address)),
            None => Arc::new(TopicSchemas::new(&schemas, Place::Worker, &tasks, &stop_reading)),
        };
        let environment = environment.with_cluster_id(&backend.cluster_id()).with_schemas(subjects.clone());
        let state = state_backend(&backend, &connector, &state_stores, &tasks, &stop_reading);
        let ports =
            KafkaPorts { backend: backend.clone(), connector: connector.clone(), tasks: tasks.clone() };
        let (runtime, flows, inputs) = crate::new_runtime(
            ports,
            &backend,
            connector.clone(),
            state,
            &environment,
            &clock,
            &mut registry,
        );
        register_metrics(&engine, &mut registry);
        let dependencies = Arc::new(Dependencies {
            documents: backend.clone(),
            topics: backend.clone(),
            peers: backend.clone(),
            subjects,
            connector,
            runtime,
            flows,
            inputs,
            engine,
            clock,
            environment,
            bindings: Bindings::default(),
            plugins,
            state_stores,
            problems: backend.problems().clone(),
            peer_wait_max: PEER_WAIT_MAX,
            tasks,
            stop,
        });
        let metrics = Arc::new(NodeMetrics::new(None, &dependencies, registry, metrics::process_registry()));
        serve(&dependencies, &backend, bootstrap, metrics, schemas, has_url, &admin);
        Ok(Self { has_to_apply, backend, dependencies, admin, stop_reading, _home: home_file })
    }

    pub fn admin_address(&self) -> SocketAddr {
        self.admin.address
    }

    /// Returns a function that gives the reason why the worker can't continue, once there is one.
    pub fn failure(&self) -> Box<dyn Fn() -> Option<String>> {
        let backend = Arc::clone(&self.backend);
        Box::new(move || backend.failure())
    }

    /// Stops the stages, which leave their groups. Then hands the sources over to another worker.
    pub fn stop(self) -> LocalBoxFuture<'static, ()> {
        Box::pin(async move {
            let Self { backend, dependencies, admin, stop_reading, _home, .. } = self;
            dependencies.stop.cancel();
            dependencies.runtime.shutdown().await;
            stop_reading.cancel();
            drop(admin);
            dependencies.tasks.close();
            dependencies.tasks.wait().await;
            backend.leave().await;
        })
    }
}

fn require_no_login(config: &BrokerConfig, admin: &AdminListener) -> Result<(), WorkerError> {
    let is_local = admin.address.ip().to_canonical().is_loopback();
    (config.admin_protocol() == SecurityProtocol::Plaintext && is_local)
        .then_some(())
        .ok_or(WorkerError::AdminLogin)
}

/// Returns what stages with state need. The readers of changelogs end with `stop`.
fn state_backend(
    backend: &Arc<KafkaBackend>,
    connector: &Arc<dyn Connector>,
    stores: &Arc<StateStores>,
    tasks: &TaskTracker,
    stop: &CancellationToken,
) -> StateBackend {
    StateBackend {
        changelogs: Arc::new(ClusterChangelogs::new(Arc::clone(connector), tasks.clone(), stop.clone())),
        stores: Arc::clone(stores) as _,
        placement: Arc::new(AnyWorker(Arc::clone(backend))),
    }
}

/// Creates the services of pipelines, connects the other workers and the admin listener to them, and starts the pipeline.
fn serve(
    dependencies: &Arc<Dependencies>,
    backend: &Arc<KafkaBackend>,
    bootstrap: String,
    metrics: Arc<NodeMetrics>,
    schemas: Arc<millstream_registry::Registry>,
    has_registry_url: bool,
    admin: &AdminListener,
) {
    let services = Services::new(dependencies);
    backend.answer_with(&services.queries);
    services.prepare(admin.owner.as_ref().map_or(&[], |owner| &owner.to_apply));
    let connector = Arc::clone(&dependencies.connector);
    let host = Host::Worker { backend: Arc::clone(backend), bootstrap, connector };
    let mut parts = AdminParts::new(host, &services, metrics, schemas);
    parts.named_registry = has_registry_url.then(|| Arc::clone(&dependencies.subjects) as _);
    admin.serve_node(parts);
    services.spawn_tasks(None);
    crate::sampler::spawn(None, &services.queries, dependencies);
    if let Some(owner) = admin.owner.clone() {
        let noting = note_grants(dependencies.documents.watch(), services.pipelines, owner);
        dependencies.tasks.spawn(dependencies.stop.clone().run_until_cancelled_owned(noting));
    }
}

/// Tells the owner when a plugin has grants. They can come with the file of another worker.
async fn note_grants(mut watch: Box<dyn Watch>, pipelines: Arc<Pipelines>, owner: Owner) {
    let has_grants = |pipeline: &String| {
        let mut plugins = pipelines.spec(pipeline).into_iter().flat_map(|spec| spec.plugins);
        plugins.any(|plugin| pipelines.grants(pipeline, &plugin.name) != Grants::default())
    };
    while !pipelines.names().iter().any(has_grants) {
        if watch.changed().await.is_none() {
            return;
        }
    }
    owner.note_grants();
}

/// Creates and locks the data directory. Returns the locked file, and the id of the directory.
fn lock_home(dir: &Path) -> Result<(File, Uuid), WorkerError> {
    crate::create_data_dir(dir)?;
    let failed = |source: io::Error| WorkerError::Node(NodeError::DataDir { path: dir.to_owned(), source });
    let mut file =
        File::options().read(true).append(true).create(true).open(dir.join(HOME_FILE)).map_err(failed)?;
    file.try_lock().map_err(|error| match error {
        TryLockError::WouldBlock => WorkerError::DataDirInUse(dir.to_owned()),
        TryLockError::Error(source) => failed(source),
    })?;
    let mut text = Vec::new();
    (&file).take(64).read_to_end(&mut text).map_err(failed)?;
    if let Ok(home) = Uuid::try_parse_ascii(text.trim_ascii()) {
        return Ok((file, home));
    }
    let home = Uuid::new_v4();
    file.set_len(0).and_then(|()| writeln!(file, "{home}")).map_err(failed)?;
    Ok((file, home))
}
