//! The versions of plugins that pipelines run: those that clients deploy, those from the watched directory, and
//! automatic rollbacks by stages.

pub(crate) mod deploy;
mod diff;
mod first_crash;
mod watch;

use std::sync::Arc;

use millstream_api::status::NotDeployed;

use super::pipelines::Pipelines;
use crate::dependencies::Dependencies;

pub(crate) use self::watch::WatchedFiles;

/// Deploys plugins, and records their versions.
pub struct Deployments {
    node: Arc<Dependencies>,
    pipelines: Arc<Pipelines>,
    watched: Arc<WatchedFiles>,
}

impl Deployments {
    pub(crate) fn new(pipelines: &Arc<Pipelines>, watched: Arc<WatchedFiles>) -> Self {
        Self { node: Arc::clone(&pipelines.node), pipelines: Arc::clone(pipelines), watched }
    }

    /// Returns the files in the watched directory that were not deployed.
    pub fn not_deployed(&self) -> Vec<NotDeployed> {
        self.watched.not_deployed()
    }
}
