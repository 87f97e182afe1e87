//! Builds the services of pipelines from their dependencies, and starts their tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millstream_base::own_problems::OwnProblems;
use millstream_client::Connector;
use millstream_runtime::clock::SharedClock;
use millstream_runtime::environment::Environment;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::runtime::Runtime;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::backend::{Documents, Peers, Topics};
use crate::cluster_queries::ClusterQueries;
use crate::deployments::{Deployments, WatchedFiles};
use crate::flows::NodeFlows;
use crate::pipelines::Pipelines;
use crate::plugins::Plugins;
use crate::plugins::store::Unused;
use crate::plugins::uploads::Uploads;
use crate::prefix_limits;
use crate::prefix_limits::Limits;
use crate::run::bindings::Bindings;
use crate::run::state::RunState;
use crate::state_stores::StateStores;
use crate::stored::applied_specs;

/// Everything that pipelines get from the node. Each job keeps only the parts that it uses.
pub struct Dependencies {
    pub documents: Arc<dyn Documents>,
    pub topics: Arc<dyn Topics>,
    pub peers: Arc<dyn Peers>,
    /// Connects Kafka clients to the brokers.
    pub connector: Arc<dyn Connector>,
    pub runtime: Arc<Runtime>,
    pub flows: Arc<NodeFlows>,
    pub engine: Arc<PluginEngine>,
    pub clock: SharedClock,
    /// The files, secrets and HTTP client that plugins of this node can be granted.
    pub environment: Environment,
    pub bindings: Bindings,
    pub plugins: Arc<Plugins>,
    pub state_stores: Arc<StateStores>,
    /// The problems of this node that `status` shows.
    pub problems: OwnProblems,
    /// The longest time for which the answer to a change waits until the other nodes run the change.
    pub peer_wait_max: Duration,
    /// The node waits for these tasks when it stops.
    pub tasks: TaskTracker,
    /// Fires when the node stops.
    pub stop: CancellationToken,
}

/// The services that the admin listener calls.
#[derive(Clone)]
pub struct Services {
    pub uploads: Arc<Uploads>,
    pub pipelines: Arc<Pipelines>,
    pub deployments: Arc<Deployments>,
    pub queries: Arc<ClusterQueries>,
    pub limits: Arc<Limits>,
}

impl Services {
    /// Creates the services. No pipeline runs before [`Self::spawn_tasks`].
    pub fn new(dependencies: &Dependencies) -> Self {
        dependencies.bindings.expect(&applied_specs(&dependencies.documents.snapshot()));
        let uploads = Arc::new(Uploads::new(dependencies));
        let run_state = Arc::new(RunState::default());
        let queries = Arc::new(ClusterQueries::new(dependencies, Arc::clone(&run_state)));
        let watched = Arc::new(WatchedFiles::default());
        let retried = Arc::clone(&watched);
        let on_run = Box::new(move |pipeline: &str| retried.retry(pipeline));
        let pipelines = Arc::new(Pipelines::new(dependencies, &uploads, &queries, &run_state, on_run));
        let deployments = Arc::new(Deployments::new(dependencies, &pipelines, &uploads, &queries, watched));
        let limits = Arc::new(Limits::new(dependencies));
        Self { uploads, pipelines, deployments, queries, limits }
    }

    /// Deletes the plugins and the local state that no pipeline needs. Call it before clients can upload plugins.
    pub fn remove_unused(&self) {
        self.uploads.sweep(Unused::None);
        self.pipelines.runner.sweep_state();
    }

    /// Starts the applied pipelines, and the tasks that run as long as the node. Plugins that are put into `watch_dir`
    /// are deployed.
    pub fn spawn_tasks(&self, dependencies: &Dependencies, watch_dir: Option<PathBuf>) {
        let Dependencies { documents, runtime, state_stores, problems, tasks, stop, .. } = dependencies;
        tasks.spawn(prefix_limits::follow(documents.watch(), Arc::clone(runtime), stop.clone()));
        tasks.spawn(Arc::clone(state_stores).keep(problems.clone(), stop.clone()));
        self.pipelines.spawn_tasks(dependencies);
        let events = runtime.events().expect("the events are taken only here");
        tasks.spawn(Arc::clone(&self.deployments).follow_stages(events));
        tasks.spawn(Arc::clone(&self.queries).close_unread_taps());
        if let Some(dir) = watch_dir {
            tasks.spawn(Arc::clone(&self.deployments).watch_plugins(dir));
        }
    }
}
