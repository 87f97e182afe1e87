//! Implements the traits of [`backend`](crate::backend) on any Kafka cluster, for the workers of one pipeline.
//!
//! Workers have no connection to each other. They share three topics with one partition each, which carry the
//! pipeline's name, so the workers of different pipelines never meet:
//!
//! | topic | has | module |
//! | --- | --- | --- |
//! | `__millstream.PIPELINE.documents` | the pipeline, its pauses, the workers | `documents`, `members` |
//! | `__millstream.PIPELINE.plugins` | the components, in chunks | `files` |
//! | `__millstream.PIPELINE.workers` | heartbeats, queries and answers | `messages` |
//!
//! A Millstream broker keeps results for `retention.ms` after they were written, and never lets the offsets of a
//! pipeline expire. Kafka does neither: `retention` and `expiry` make up for that.

mod applied;
mod document_log;
mod documents;
mod expiry;
mod files;
pub(crate) mod growth;
mod members;
mod messages;
mod missing_topics;
mod needs;
mod neighbours;
mod policy;
mod retention;
mod state;
mod topics;
mod upstream;
mod used_topics;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::error::FileProblem;
use millstream_api::pipelines::ApplyRequest;
use millstream_base::ids::BrokerId;
use millstream_base::own_problems::{OwnProblems, Problem};
use millstream_client::{
    ClientError, Cluster, Connector, GroupClient, SinglePartition, SocketConnector, TopicAdmin,
};
use millstream_runtime::clock::SharedClock;
use millstream_runtime::pipeline::parse;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use uuid::Uuid;

pub use self::applied::pipelines_of_workers;
use self::members::Heartbeats;
use self::messages::OpenQueries;
use self::state::State;
use crate::client_ids::PRINCIPAL;
use crate::cluster_queries::ClusterQueries;
use crate::offsets::group_client;
use crate::plugins::Plugins;

/// The beginning of the names of the topics that workers share.
const TOPIC_PREFIX: &str = "__millstream.";
const CLEANUP_POLICY: &str = "cleanup.policy";
const CLIENT_ID: &str = "millstream-worker";
/// How long a request is retried before its caller gets the error.
const RETRY_TIME_MAX: Duration = Duration::from_secs(30);
/// The wait before a task tries again after an error.
const RETRY_WAIT: Duration = Duration::from_millis(250);
/// How often old records and plugins are looked for, and groups with offsets are noted.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The reason why a worker can't begin.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The file can't run on this cluster.
    #[error("{}", FileProblem::join(.0, "\n"))]
    Problems(Vec<FileProblem>),
    /// The cluster denies a right, or refuses a topic.
    #[error("{0}")]
    Refused(String),
    #[error(
        "the cluster does not answer: {0}; check that all of its brokers can be reached, and start again"
    )]
    Unavailable(String),
    #[error(
        "pipeline {pipeline} already runs on worker(s) {workers} with another file, other plugins or other \
         variables, and nothing was changed. To join them, start with the same file. To make all workers run this \
         file, start with --replace, or change the file of a running worker. To run both, give this pipeline another \
         name"
    )]
    OtherFile { pipeline: String, workers: String },
}

/// The worker that wants to join.
pub struct Joining {
    pub connector: SocketConnector,
    /// The file that the worker was started with.
    pub file: ApplyRequest,
    /// True if the file may replace the one that other workers run.
    pub replaces: bool,
    /// The other pipelines that share topics with this one. By default, any may.
    pub other_pipelines: Option<BTreeSet<String>>,
    /// The id of the worker's data directory. A worker that starts again with it takes its old place at once.
    pub home: Uuid,
    pub plugins: Arc<Plugins>,
    pub clock: SharedClock,
}

/// The connection of one worker to its cluster.
pub struct KafkaBackend {
    pipeline: String,
    /// Tells this process from all others.
    instance: Uuid,
    /// Set when the worker has registered.
    id: OnceLock<BrokerId>,
    connector: SocketConnector,
    admin: TopicAdmin,
    documents: SinglePartition,
    files: SinglePartition,
    messages: SinglePartition,
    plugins: Arc<Plugins>,
    clock: SharedClock,
    state: watch::Sender<Arc<State>>,
    /// The topics whose partitions and configuration are kept up to date.
    followed: Mutex<BTreeSet<String>>,
    /// The topics that a checked file writes.
    written: Mutex<BTreeSet<String>>,
    /// Locked while topics are described, so that an older description never replaces a newer one.
    describing: tokio::sync::Mutex<()>,
    /// Locked while a document is written, because concurrent writes would void each other.
    writing: tokio::sync::Mutex<()>,
    heartbeats: Mutex<Heartbeats>,
    open_queries: OpenQueries,
    neighbourhood: neighbours::Neighbourhood,
    upstream: upstream::Upstream,
    queries: OnceLock<Weak<ClusterQueries>>,
    problems: OwnProblems,
    /// The reason why the worker can't continue.
    failure: OnceLock<String>,
    tasks: TaskTracker,
    stop: CancellationToken,
}

impl KafkaBackend {
    /// Checks the worker's rights, creates the shared topics, and registers the worker. Also returns true if the worker
    /// has to apply its file, and false if other workers run that file already.
    pub fn join(joining: Joining) -> BoxFuture<'static, Result<(Arc<Self>, bool), JoinError>> {
        Box::pin(async move {
            let spec = parse(&joining.file.file, &joining.file.text).map_err(JoinError::Problems)?;
            let refusals = needs::refusals(&spec, &spec.name);
            if !refusals.is_empty() {
                return Err(JoinError::Problems(refusals));
            }
            let backend = Arc::new(Self::new(&spec.name, &joining));
            backend.check_rights(&spec, None).await.map_err(JoinError::Refused)?;
            let joined = async {
                match backend.create_shared_topics().await {
                    Err(refusal @ JoinError::Refused(_)) => {
                        let missing = backend.missing_topics(&spec).await;
                        return Err(if missing.is_empty() { refusal } else { JoinError::Problems(missing) });
                    }
                    created => created?,
                }
                backend.spawn(Arc::clone(&backend).follow_documents());
                backend.spawn(Arc::clone(&backend).follow_messages().await?);
                backend.spawn(Arc::clone(&backend).send_heartbeats());
                backend.register(&joining).await
            };
            let applies = joined.await.inspect_err(|_| backend.stop.cancel())?;
            backend.spawn(Arc::clone(&backend).follow_topics());
            backend.spawn(Arc::clone(&backend).keep_up());
            backend.spawn(Arc::clone(&backend).follow_writers());
            Ok((backend, applies))
        })
    }

    fn new(pipeline: &str, joining: &Joining) -> Self {
        let connector: Arc<dyn Connector> = Arc::new(joining.connector.clone());
        let shared = |purpose: &str| {
            let topic = format!("{TOPIC_PREFIX}{pipeline}.{purpose}");
            SinglePartition::new(Arc::clone(&connector), CLIENT_ID, PRINCIPAL, &topic)
        };
        Self {
            pipeline: pipeline.to_owned(),
            instance: Uuid::new_v4(),
            id: OnceLock::new(),
            connector: joining.connector.clone(),
            admin: TopicAdmin(Arc::new(Cluster::new(Arc::clone(&connector), CLIENT_ID, PRINCIPAL))),
            documents: shared("documents"),
            files: shared("plugins"),
            messages: shared("workers"),
            plugins: Arc::clone(&joining.plugins),
            clock: Arc::clone(&joining.clock),
            state: watch::Sender::default(),
            followed: Mutex::default(),
            written: Mutex::default(),
            describing: tokio::sync::Mutex::default(),
            writing: tokio::sync::Mutex::default(),
            heartbeats: Mutex::default(),
            open_queries: OpenQueries::default(),
            neighbourhood: neighbours::Neighbourhood::new(joining.other_pipelines.clone()),
            upstream: upstream::Upstream::default(),
            queries: OnceLock::new(),
            problems: OwnProblems::default(),
            failure: OnceLock::new(),
            tasks: TaskTracker::new(),
            stop: CancellationToken::new(),
        }
    }

    /// Answers the queries of other workers from now on.
    pub fn answer_with(&self, queries: &Arc<ClusterQueries>) {
        self.queries.get_or_init(|| Arc::downgrade(queries));
    }

    /// Returns a function that looks up the `delete.retention.ms` of a topic.
    pub fn tombstone_retention(&self) -> impl Fn(&str) -> Option<i64> + Send + Sync + use<> {
        let state = self.state.subscribe();
        move |topic| state.borrow().configs.get(topic)?.get("delete.retention.ms")?.parse().ok()
    }

    pub fn cluster_id(&self) -> String {
        self.state().cluster_id.clone()
    }

    /// Returns the problems of this worker that `status` shows.
    pub fn problems(&self) -> &OwnProblems {
        &self.problems
    }

    /// Returns the reason why the worker can't continue, if there is one.
    pub fn failure(&self) -> Option<String> {
        self.failure.get().cloned()
    }

    /// Tells the other workers that this one has stopped, and ends all tasks. Its stages must have stopped.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.deregister().await;
            self.stop.cancel();
            self.tasks.close();
            self.tasks.wait().await;
        })
    }

    fn state(&self) -> Arc<State> {
        Arc::clone(&self.state.borrow())
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.stop.clone().run_until_cancelled_owned(task));
    }

    fn group(&self, group: &str) -> GroupClient {
        group_client(&self.admin.0, group)
    }

    /// Does the housekeeping. Only the worker that runs the sources changes topics.
    async fn keep_up(self: Arc<Self>) {
        let mut unused_files = files::UnusedFiles::default();
        loop {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            self.share_missing_files().await;
            if self.state().senior_worker() != self.id.get().copied() {
                self.problems.set("retention", None);
                continue;
            }
            let remedy =
                "the worker tries again; if a right is missing, grant Delete on the topic".to_owned();
            let trimmed = self.trim_topics().await;
            self.problems.set("retention", trimmed.err().map(|what| Problem { what, remedy }));
            for done in [self.note_offsets().await, self.delete_unused_files(&mut unused_files).await] {
                if let Err(error) = done {
                    tracing::debug!(error, "housekeeping has failed: retrying");
                }
            }
        }
    }
}

/// Describes an error of the client, with its causes.
fn text_of(error: ClientError) -> String {
    error.to_port_error().to_string()
}

fn to_json(value: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("texts, numbers and lists are JSON")
}
