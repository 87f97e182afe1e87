//! The versions of plugins that pipelines run: those that clients deploy, those from the watched directory, and
//! automatic rollbacks by stages.

pub(crate) mod deploy;
mod first_crash;
mod watch;

use std::sync::Arc;

use millstream_api::status::NotDeployed;

use super::cluster_queries::ClusterQueries;
use super::pipelines::Pipelines;
use crate::apply::Applier;
use crate::check::Checker;
use crate::dependencies::Dependencies;
use crate::uploads::Uploads;

pub(crate) use self::watch::WatchedFiles;

/// Deploys plugins, and records their versions.
pub struct Deployments {
    node: Arc<Dependencies>,
    checker: Arc<Checker>,
    applier: Arc<Applier>,
    uploads: Arc<Uploads>,
    queries: Arc<ClusterQueries>,
    watched: Arc<WatchedFiles>,
}

impl Deployments {
    pub(crate) fn new(
        node: &Arc<Dependencies>,
        pipelines: &Pipelines,
        uploads: &Arc<Uploads>,
        queries: &Arc<ClusterQueries>,
        watched: Arc<WatchedFiles>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            checker: Arc::clone(&pipelines.checker),
            applier: Arc::clone(&pipelines.applier),
            uploads: Arc::clone(uploads),
            queries: Arc::clone(queries),
            watched,
        }
    }

    /// Returns the files in the watched directory that were not deployed.
    pub fn not_deployed(&self) -> Vec<NotDeployed> {
        self.watched.not_deployed()
    }
}
