//! The versions of plugins that pipelines run: those that clients deploy, those from the watched directory, and
//! automatic rollbacks by stages.

pub(crate) mod deploy;
mod first_crash;
mod watch;

use std::sync::Arc;

use millstream_api::status::NotDeployed;
use millstream_runtime::clock::SharedClock;
use tokio_util::sync::CancellationToken;

use super::cluster_queries::ClusterQueries;
use super::pipelines::Pipelines;
use crate::apply::Applier;
use crate::backend::{Documents, Peers};
use crate::check::Checker;
use crate::dependencies::Dependencies;
use crate::uploads::Uploads;

pub(crate) use self::watch::WatchedFiles;

/// Deploys plugins, and records their versions.
pub struct Deployments {
    documents: Arc<dyn Documents>,
    peers: Arc<dyn Peers>,
    clock: SharedClock,
    checker: Arc<Checker>,
    applier: Arc<Applier>,
    uploads: Arc<Uploads>,
    queries: Arc<ClusterQueries>,
    watched: Arc<WatchedFiles>,
    /// Fires when the node stops.
    stop: CancellationToken,
}

impl Deployments {
    pub(crate) fn new(
        dependencies: &Dependencies,
        pipelines: &Pipelines,
        uploads: &Arc<Uploads>,
        queries: &Arc<ClusterQueries>,
        watched: Arc<WatchedFiles>,
    ) -> Self {
        Self {
            documents: Arc::clone(&dependencies.documents),
            peers: Arc::clone(&dependencies.peers),
            clock: Arc::clone(&dependencies.clock),
            checker: Arc::clone(&pipelines.checker),
            applier: Arc::clone(&pipelines.applier),
            uploads: Arc::clone(uploads),
            queries: Arc::clone(queries),
            watched,
            stop: dependencies.stop.clone(),
        }
    }

    /// Returns the files in the watched directory that were not deployed.
    pub fn not_deployed(&self) -> Vec<NotDeployed> {
        self.watched.not_deployed()
    }
}
