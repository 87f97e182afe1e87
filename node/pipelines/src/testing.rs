//! Opens the jobs behind [`Pipelines`] to tests that need a real broker. Those tests are in the node's crate.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_runtime::pipeline::Problem;
use millstream_runtime::stage::{StageSpec, StageStatus};
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;

use crate::client::{ClientError, Cluster};
use crate::node::backend::Snapshot;
use crate::node::checks::CheckError;
pub(crate) use crate::node::document::{Basis, PAUSES, PIPELINE, PipelineDocument};
use crate::node::pipelines::Pipelines;
use crate::node::pipelines::error::PipelineError;
pub(crate) use crate::node::plugin_store::PluginStore;
pub(crate) use crate::node::run_state::Progress;

/// The steps of pipelines that tests hold back, repeat or call by themselves.
pub(crate) struct Internals(pub(crate) Arc<Pipelines>);

impl Internals {
    /// Runs `check` in the turn of a pipeline's check, so that the next checks wait for it.
    pub(crate) fn run_check(
        &self,
        check: Box<dyn FnOnce(&CancellationToken) + Send>,
    ) -> BoxFuture<'_, Result<(), CheckError>> {
        Box::pin(self.0.checker.checks.run(check))
    }

    pub(crate) async fn lock_changes(&self) -> OwnedMutexGuard<()> {
        self.0.applier.applying.lock().await
    }

    /// True while a change holds the lock for changes.
    pub(crate) fn is_applying(&self) -> bool {
        self.0.applier.applying.is_locked()
    }

    pub(crate) async fn lock_pauses(&self) -> OwnedMutexGuard<()> {
        self.0.pauser.lock().await
    }

    pub(crate) async fn forget_pauses(&self, pipeline: &str) -> Result<(), PipelineError> {
        self.0.pauser.forget(pipeline).await
    }

    pub(crate) async fn put_document(
        &self,
        pipeline: &str,
        document: &PipelineDocument,
        basis: Basis,
    ) -> Result<u64, PipelineError> {
        self.0.applier.put_document(pipeline, document, basis).await
    }

    pub(crate) fn progress(&self, pipeline: &str) -> Progress {
        self.0.runner.run_state.progress(pipeline)
    }

    pub(crate) fn runs_sources(&self, snapshot: &Snapshot) -> bool {
        self.0.runner.runs_sources(snapshot)
    }

    pub(crate) async fn sync_views(&self) -> bool {
        self.0.stage_topics.views.sync().await
    }

    pub(crate) async fn ensure_changelog(&self, stage: &StageSpec) -> Result<(), PipelineError> {
        self.0.stage_topics.changelogs.ensure_changelog(stage).await
    }

    pub(crate) fn check_changelog(&self, stage: &StageSpec) -> Result<Option<i32>, Problem> {
        self.0.stage_topics.changelogs.check_changelog(stage, &[])
    }

    pub(crate) fn check_standby(&self, stage: &StageSpec) -> Option<Problem> {
        self.0.stage_topics.changelogs.check_standby(stage)
    }

    pub(crate) async fn lag_of(
        &self,
        cluster: &Arc<Cluster>,
        status: &StageStatus,
    ) -> Result<i64, ClientError> {
        self.0.stalled.lag_of(cluster, status).await
    }
}
