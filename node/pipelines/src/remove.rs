//! Deletes pipelines, with or without the things that their sources and sinks keep in other systems.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::{Leftovers, RemoveOutcome};
use millstream_runtime::pipeline::{Problem, Stopping};
use millstream_runtime::runtime::Applied;

use crate::attempts::run_to_completion;
use crate::check::losses;
use crate::error::PipelineError;
use crate::pipelines::Pipelines;
use crate::stage_topics::retire;
use crate::stored::builds::remember_builds;
use crate::stored::document::PIPELINE;
use crate::stored::history::remember_parts;
use crate::stored::rebuilds::make_way;
use crate::stored::{applied_spec, applied_specs, caught_up, find_spec, pauses_of, restored_runners};

impl Pipelines {
    /// Returns what [`Self::remove`] would leave in other systems.
    pub fn leftovers<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Leftovers, PipelineError>> {
        Box::pin(async move {
            applied_spec(&self.node.snapshot(), name)?;
            Ok(self.checker.diagnostics.stop_warnings(name, Stopping::Removed, |_, _| true).await)
        })
    }

    /// Stops and deletes a pipeline. Its topics and offsets stay.
    pub fn remove(self: &Arc<Self>, name: String) -> BoxFuture<'_, Result<RemoveOutcome, PipelineError>> {
        Box::pin(async move {
            let mut warnings = self.losses(&name).await;
            let left = self.checker.diagnostics.stop_warnings(&name, Stopping::Removed, |_, _| true).await;
            warnings.extend(left.warnings);
            let stages = self.delete(name).await?;
            Ok(RemoveOutcome { stages, warnings, has_leftovers: left.can_clean_up, cleaned_up: Vec::new() })
        })
    }

    /// Does the same after its sources and sinks have removed their leftovers. The deletion comes last, because another
    /// attempt needs the pipeline's plugins and grants.
    pub fn clean_up(self: &Arc<Self>, name: String) -> BoxFuture<'_, Result<RemoveOutcome, PipelineError>> {
        Box::pin(async move {
            let restored = restored_runners(&self.node.snapshot(), &name);
            if let Some(part) = restored.into_iter().next() {
                return Err(PipelineError::CleanUpAfterRestore { pipeline: name, part });
            }
            let diagnostics = &self.checker.diagnostics;
            let mut warnings = self.losses(&name).await;
            let mut cleaned_up = Vec::new();
            let has_runners =
                applied_spec(&self.node.snapshot(), &name)?.stages.iter().any(|stage| stage.runner.is_some());
            if has_runners {
                let failed = |reason| PipelineError::CleanUp { pipeline: name.clone(), reason };
                // A plugin that still runs would create its things again.
                self.pauser.pause(&name, None, true).await?;
                let (_, version) = pauses_of(&self.node.snapshot(), &name);
                if let Some(broker) = self.queries.not_paused(&name, version).await.first() {
                    return Err(failed(format!("broker {broker} has not confirmed the pause")));
                }
                cleaned_up = diagnostics.clean_up(&name).await.map_err(failed)?;
                warnings.extend(
                    diagnostics.stop_warnings(&name, Stopping::CleanedUp, |_, _| true).await.warnings,
                );
            }
            let stages = self.delete(name).await?;
            Ok(RemoveOutcome { stages, warnings, has_leftovers: false, cleaned_up })
        })
    }

    async fn losses(&self, name: &str) -> Vec<Problem> {
        match find_spec(&self.node.snapshot(), name) {
            Some(spec) => losses::check(&self.node, &spec, None).await,
            None => Vec::new(),
        }
    }

    async fn delete(self: &Arc<Self>, name: String) -> Result<Applied, PipelineError> {
        let applying = self.applying.lock_with_files(&name).await;
        let state = Arc::clone(self);
        run_to_completion(&self.node.tasks, async move {
            let _applying = applying;

            if state.node.snapshot().document(PIPELINE, &name).is_none() {
                return Err(PipelineError::Unknown(name));
            }
            let before = find_spec(&state.node.snapshot(), &name);
            if let Some(before) = &before {
                remember_parts(&*state.node.documents, before, None, state.node.clock.wall_ms()).await?;
                state.checker.note_state_kinds(before, None).await?;
                state.node.inputs.before_removal(before).await;
            }
            state.tell_readers(&name, None, None).await?;
            remember_builds(&*state.node.documents, &name, None).await?;
            match make_way(&*state.node.documents, &name).await {
                // The stages of an unfinished switch are rebuilt if they are applied again.
                Ok(_) | Err(PipelineError::Switching(_)) => {}
                Err(error) => return Err(error),
            }
            state.node.documents.delete(PIPELINE, &name, None).await.map_err(PipelineError::Write)?;
            if let Err(error) = state.pauser.forget(&name).await {
                // The next pipeline of that name deletes them before it starts.
                tracing::warn!(pipeline = name, %error, "can't delete the pauses of a deleted pipeline");
            }
            if let Err(error) = caught_up::forget(&*state.node.documents, &name, None).await {
                tracing::warn!(pipeline = name, %error, "can't delete the catch-up status");
            }
            if let Err(error) = state.checkpoints.remove_all(&name).await {
                tracing::warn!(pipeline = name, %error, "can't delete the checkpoints of a deleted pipeline yet");
            }
            state.node.bindings.release(&name, &applied_specs(&state.node.snapshot()));
            state.runner.update_views().await;
            let removed = state.runner.remove(&name).await;
            // The watcher does this too, but a script may delete the inputs and apply the file again before that.
            if let Err(error) = state.node.inputs.release_unused().await {
                tracing::warn!(pipeline = name, %error, "can't release the inputs of a deleted pipeline");
            }
            retire::retire_topics_of(&state.node, &state.applying, before);
            Ok(removed)
        })
        .await
    }
}
