//! Opens the jobs behind [`Pipelines`] to tests that need a real broker. Those tests are in the node's crate.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_runtime::pipeline::Problem;
use millstream_runtime::stage::StageSpec;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit};
use tokio_util::sync::CancellationToken;

use crate::backend::Snapshot;
use crate::check_queue::CheckError;
use crate::error::PipelineError;
use crate::pipelines::Pipelines;
use crate::stage_topics::processed::Trimmer;
use crate::stage_topics::{changelogs, views};
use crate::stored::applied_specs;

pub use crate::attempts::ChangeGuard;
pub use crate::plugins::store::PluginStore;
pub use crate::run_state::Progress;
pub use crate::stored::document::{Basis, PAUSES, PIPELINE, PipelineDocument};

/// The steps of pipelines that tests hold back, repeat or call by themselves.
pub struct Internals(pub Arc<Pipelines>);

impl Internals {
    /// Runs `check` in the turn of a pipeline's check, so that the next checks wait for it.
    pub fn run_check(
        &self,
        check: Box<dyn FnOnce(&CancellationToken) + Send>,
    ) -> BoxFuture<'_, Result<(), CheckError>> {
        Box::pin(self.0.checker.checks.run(check))
    }

    /// Keeps the checks from starting that have nothing to compile.
    pub async fn hold_quick_checks(&self) -> OwnedSemaphorePermit {
        self.0.checker.quick_checks.turn().await
    }

    pub async fn lock_changes(&self, pipeline: &str) -> ChangeGuard {
        self.0.applying.lock_with_files(pipeline).await
    }

    /// True while a change holds the lock for changes.
    pub fn is_applying(&self) -> bool {
        self.0.applying.is_locked()
    }

    pub async fn lock_pauses(&self) -> OwnedMutexGuard<()> {
        self.0.pauser.pausing.lock().await
    }

    pub async fn forget_pauses(&self, pipeline: &str) -> Result<(), PipelineError> {
        self.0.pauser.forget(pipeline).await
    }

    pub async fn put_document(
        &self,
        pipeline: &str,
        document: &PipelineDocument,
        basis: Basis,
    ) -> Result<u64, PipelineError> {
        self.0.put_document(pipeline, document, basis).await
    }

    pub fn progress(&self, pipeline: &str) -> Progress {
        self.0.runner.run_state.progress(pipeline)
    }

    pub fn runs_sources(&self, snapshot: &Snapshot) -> bool {
        self.0.runner.runs_sources(snapshot)
    }

    pub async fn trim_shuffles(&self) {
        Trimmer::new(&self.0.node, &self.0.runner.run_state, &self.0.pauser.pausing).trim_all().await;
    }

    pub async fn sync_views(&self) -> bool {
        views::sync(&self.0.node).await
    }

    pub async fn ensure_changelog(&self, stage: &StageSpec) -> Result<(), PipelineError> {
        changelogs::ensure_changelog(&self.0.node, stage, &applied_specs(&self.0.node.snapshot())).await
    }

    pub fn check_changelog(&self, stage: &StageSpec) -> Result<Option<i32>, Problem> {
        changelogs::check_changelog(&self.0.node, stage, &[], &applied_specs(&self.0.node.snapshot()))
    }

    pub fn check_standby(&self, stage: &StageSpec) -> Option<Problem> {
        changelogs::check_standby(&self.0.node, stage)
    }
}
