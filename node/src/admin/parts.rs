//! The parts of a node or a worker that the handlers use.

use std::sync::Arc;

use millstream_api::status::Status;
use millstream_broker::run::RunningBroker;
use millstream_client::Connector;
use millstream_pipelines::backend::{Documents as _, Peers as _, Snapshot};
use millstream_pipelines::{
    ClusterQueries, Deployments, KafkaBackend, Limits, Pipelines, Sandbox, Services, Uploads,
};
use millstream_registry::Registry;
use millstream_runtime::schemas::SchemaSource;

use super::dead_letters::summary::Summaries;
use super::permits::Permits;
use crate::broker_backend::snapshot_of;
use crate::metrics::NodeMetrics;

/// The way in which this process is part of its cluster.
#[derive(Clone)]
pub(crate) enum Host {
    Broker(Arc<RunningBroker>),
    /// The broker is in another process. The admin listener of a worker has no logins.
    Worker {
        backend: Arc<KafkaBackend>,
        bootstrap: String,
        connector: Arc<dyn Connector>,
    },
}

impl Host {
    pub(super) fn own(&self) -> Option<&Arc<RunningBroker>> {
        match self {
            Self::Broker(broker) => Some(broker),
            Self::Worker { .. } => None,
        }
    }

    pub(super) fn snapshot(&self) -> Snapshot {
        match self {
            Self::Broker(broker) => snapshot_of(broker.metadata().image()),
            Self::Worker { backend, .. } => backend.snapshot(),
        }
    }

    /// Returns the status of the node and its cluster, without pipelines.
    pub(super) fn status(&self) -> Status {
        let (node_id, cluster_id, kafka, topics, partitions) = match self {
            Self::Broker(broker) => {
                let (image, id) = (broker.metadata().image(), broker.metadata().node_id());
                let address = broker.address().to_string();
                (id.0, image.cluster_id().to_string(), address, image.topic_count(), image.partition_count())
            }
            Self::Worker { backend, bootstrap, .. } => {
                let snapshot = backend.snapshot();
                let topics = snapshot.topics();
                let partitions =
                    topics.iter().map(|topic| usize::try_from(topic.partitions).unwrap_or(0)).sum();
                (backend.own_id().0, backend.cluster_id(), bootstrap.clone(), topics.len(), partitions)
            }
        };
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Status { node_id, cluster_id, version, kafka, topics, partitions, ..Status::default() }
    }
}

/// The state of the handlers. Clones share it.
#[derive(Clone)]
pub struct AdminParts {
    pub(super) broker: Host,
    pub uploads: Arc<Uploads>,
    pub pipelines: Arc<Pipelines>,
    pub(crate) deployments: Arc<Deployments>,
    pub queries: Arc<ClusterQueries>,
    pub(crate) limits: Arc<Limits>,
    pub(super) sandbox: Arc<Sandbox>,
    pub(super) permits: Arc<Permits>,
    pub(super) summaries: Arc<Summaries>,
    pub(crate) metrics: Arc<NodeMetrics>,
    pub registry: Arc<Registry>,
    /// The registry that a worker uses in place of the topic `_schemas`.
    pub(crate) named_registry: Option<Arc<dyn SchemaSource>>,
}

impl AdminParts {
    pub(crate) fn new(
        broker: Host,
        services: &Services,
        metrics: Arc<NodeMetrics>,
        registry: Arc<Registry>,
    ) -> Self {
        let Services { uploads, pipelines, deployments, queries, limits, sandbox } = services.clone();
        Self {
            broker,
            uploads,
            pipelines,
            deployments,
            queries,
            limits,
            sandbox,
            permits: Arc::default(),
            summaries: Arc::default(),
            metrics,
            registry,
            named_registry: None,
        }
    }

    /// Returns the broker, for the routes that only a broker serves and for clients that have logged in.
    pub(super) fn broker(&self) -> &RunningBroker {
        self.broker.own().expect("a worker has no logins, and refuses the routes of brokers")
    }
}
