//! Pauses and resumes the stages, sources and sinks of a pipeline on all brokers.
//!
//! A separate document beside the pipeline's lists what is paused. So a stage stays paused when the pipeline is
//! applied or deployed again, and brokers of releases without pauses can still read the pipeline. This document
//! exists as long as the pipeline: its version shows which brokers have applied it.
//!
//! If a broker can't read the document, for example because a newer release has written it, each stage stays there as
//! it is. The status shows why.

use std::collections::BTreeSet;
use std::sync::Arc;

use millstream_api::pipelines::PauseOutcome;
use millstream_api::stage::StageState;
use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition};
use millstream_runtime::runtime::Pauses;
use millstream_runtime::stage::StoredName;
use tokio::sync::Mutex;

use crate::attempts::{NodeLock, retry_overtaken, run_to_completion};
use crate::backend::DocumentError;
use crate::cluster_queries::ClusterQueries;
use crate::dependencies::Dependencies;
use crate::error::{PauseError, PipelineError, TransferError};
use crate::problems::error_of;
use crate::run_state::RunState;
use crate::stored::document::{PAUSES, PIPELINE};
use crate::stored::{applied_spec, effective_pauses, pauses_of, rebuilding_of, unit_of};

/// Writes the pauses of pipelines, and applies them on this node.
pub(crate) struct Pauser {
    node: Arc<Dependencies>,
    queries: Arc<ClusterQueries>,
    run_state: Arc<RunState>,
    /// Held while pauses are changed or applied through this node.
    pub(crate) pausing: NodeLock,
    /// Pipelines, and stages as `PIPELINE/STAGE`, that were paused through this node before their first `apply`.
    paused_ahead: Mutex<BTreeSet<String>>,
}

impl Pauser {
    pub(crate) fn new(
        node: &Arc<Dependencies>,
        queries: &Arc<ClusterQueries>,
        run_state: &Arc<RunState>,
    ) -> Self {
        Self {
            node: Arc::clone(node),
            queries: Arc::clone(queries),
            run_state: Arc::clone(run_state),
            pausing: NodeLock::default(),
            paused_ahead: Mutex::default(),
        }
    }

    /// Pauses or resumes a stage, a source or a sink, or all of a pipeline. Returns when the paused stages have left
    /// their groups on all live brokers. Warnings name the brokers where they have not.
    pub(crate) async fn pause(
        self: &Arc<Self>,
        pipeline: &str,
        stage: Option<&str>,
        is_paused: bool,
    ) -> Result<PauseOutcome, PipelineError> {
        let (paused, not_paused) = retry_overtaken(async || {
            let pausing = self.pausing.lock().await;
            let spec = applied_spec(&self.node.snapshot(), pipeline)?;
            let first = stages(&spec, stage)?[0];
            let stage = stage.map(|_| unit_of(first));
            let (before, replaces) = pauses_of(&self.node.snapshot(), pipeline);
            // A change of the whole pipeline needs nothing of the document that it replaces.
            let before = if stage.is_some() { Some(before?) } else { before.ok() };
            let mut pauses = before.clone().unwrap_or_default();
            pauses.set(stage, is_paused);
            let paused = |part: &&StageDefinition| {
                part.position == Position::Stream && pauses.is_paused(unit_of(part))
            };
            let (paused, not_paused): (Vec<_>, Vec<_>) = spec.stages.iter().partition(paused);
            let named = (names(paused), names(not_paused));
            let (state, name) = (Arc::clone(self), pipeline.to_owned());
            let changed = run_to_completion(&self.node.tasks, async move {
                let _pausing = pausing;
                if before.as_ref() != Some(&pauses) {
                    state.put_pauses(&name, &pauses, replaces).await?;
                }
                // Another client may have made the same change, which this broker has not applied yet. If the document
                // can't be read again, the status shows that.
                let _ = state.apply_locked(&name).await;
                Ok::<_, PipelineError>(())
            });
            changed.await?;
            Ok(named)
        })
        .await?;
        let warnings = self.queries.run_everywhere(pipeline).await;
        Ok(PauseOutcome { pipeline: pipeline.to_owned(), paused, not_paused, warnings })
    }

    /// Does the same, also for a pipeline or a stage that does not exist yet. It then begins paused, if it is applied
    /// through this node.
    pub(crate) async fn pause_ahead(
        self: &Arc<Self>,
        pipeline: &str,
        stage: Option<&str>,
        is_paused: bool,
    ) -> Result<PauseOutcome, PipelineError> {
        let exists = self.node.snapshot().document(PIPELINE, pipeline).is_some();
        let has_stage =
            applied_spec(&self.node.snapshot(), pipeline).is_ok_and(|spec| stages(&spec, stage).is_ok());
        if has_stage || (stage.is_none() && (exists || !is_paused)) {
            return self.pause(pipeline, stage, is_paused).await;
        }
        retry_overtaken(async || {
            let _pausing = self.pausing.lock().await;
            let mut ahead = self.paused_ahead.lock().await;
            let is_new = self.node.snapshot().document(PIPELINE, pipeline).is_none();
            let (before, replaces) = pauses_of(&self.node.snapshot(), pipeline);
            // A new pipeline does not inherit the pauses of a deleted one.
            let mut pauses = if is_new && !ahead.contains(pipeline) { Pauses::default() } else { before? };
            pauses.set(stage, is_paused);
            self.put_pauses(pipeline, &pauses, replaces).await?;
            if is_new {
                ahead.insert(pipeline.to_owned());
            }
            if let Some(stage) = stage {
                ahead.insert(format!("{pipeline}/{stage}"));
            }
            Ok::<_, PipelineError>(())
        })
        .await?;
        Ok(PauseOutcome { pipeline: pipeline.to_owned(), ..PauseOutcome::default() })
    }

    /// Keeps exactly these stages stopped for the switch of a build. If there are any, returns when they have stopped on
    /// all live nodes.
    pub(crate) async fn stop_for_switch(
        &self,
        pipeline: &str,
        stages: BTreeSet<String>,
    ) -> Result<(), PipelineError> {
        let version = retry_overtaken(async || {
            let _pausing = self.pausing.lock().await;
            let snapshot = self.node.snapshot();
            let (pauses, replaces) = pauses_of(&snapshot, pipeline);
            let mut pauses = pauses?;
            if pauses.switching != stages && snapshot.document(PIPELINE, pipeline).is_some() {
                pauses.switching.clone_from(&stages);
                self.put_pauses(pipeline, &pauses, replaces).await?;
            }
            Ok(self.apply_locked(pipeline).await.map_err(|_| PauseError::Unreadable(pipeline.to_owned()))?)
        });
        let version = version.await?;
        let running =
            if stages.is_empty() { None } else { self.queries.not_paused(pipeline, version).await.pop() };
        let unconfirmed =
            |node| TransferError::Unavailable(format!("broker {node} has not stopped the old stages"));
        running.map_or(Ok(()), |node| Err(unconfirmed(node).into()))
    }

    async fn put_pauses(&self, pipeline: &str, pauses: &Pauses, replaces: u64) -> Result<(), PipelineError> {
        let bytes = serde_json::to_vec(pauses).expect("names and booleans are JSON");
        let put = self.node.documents.put(PAUSES, pipeline, bytes, Some(replaces)).await;
        put.map(drop).map_err(|error| match error {
            DocumentError::Conflict(_) => PipelineError::Overtaken(pipeline.to_owned()),
            error => PipelineError::Write(error),
        })
    }

    /// Deletes the pauses of a deleted pipeline: a later one of the same name starts unpaused.
    pub(crate) async fn forget(&self, pipeline: &str) -> Result<(), PipelineError> {
        if self.paused_ahead.lock().await.remove(pipeline) {
            return Ok(());
        }
        let snapshot = self.node.snapshot();
        let version = snapshot.version(PAUSES, pipeline);
        // If the pipeline exists, somebody else has just created it again, and the pauses are its own.
        if version == 0 || snapshot.document(PIPELINE, pipeline).is_some() {
            return Ok(());
        }
        match self.node.documents.delete(PAUSES, pipeline, Some(version)).await {
            Err(DocumentError::Missing(_)) => Ok(()),
            deleted => deleted.map_err(PipelineError::Write),
        }
    }

    /// Pauses or resumes the new names of renamed stages like their old names.
    pub(crate) async fn carry_to_new_names(
        &self,
        before: &PipelineSpec,
        after: &PipelineSpec,
    ) -> Result<(), PipelineError> {
        let new_name = |stored: StoredName| {
            after
                .stages
                .iter()
                .find(|stage| stage.stored_name(&after.name) == stored)
                .map(|stage| &stage.name)
        };
        let names = before
            .stages
            .iter()
            .filter_map(|old| Some((&old.name, new_name(old.stored_name(&before.name))?)));
        let renamed: Vec<_> = names.filter(|(old, new)| old != new).collect();
        if renamed.is_empty() {
            return Ok(());
        }
        let _pausing = self.pausing.lock().await;
        let (old_pauses, replaces) = pauses_of(&self.node.snapshot(), &after.name);
        let old_pauses = old_pauses?;
        let mut pauses = old_pauses.clone();
        let ahead = self.paused_ahead.lock().await.clone();
        for (old, new) in renamed {
            let is_held = ahead.contains(&format!("{}/{new}", after.name)) && old_pauses.is_paused(new);
            pauses.set(Some(new), is_held || old_pauses.is_paused(old));
            if let Some(backup_ms) = old_pauses.restored_from(old) {
                pauses.set_restored(new, backup_ms);
            }
        }
        if pauses == old_pauses { Ok(()) } else { self.put_pauses(&after.name, &pauses, replaces).await }
    }

    /// Pauses and resumes stages on this broker as the newest metadata says. The pipeline is not checked first: a check
    /// may fail, and pausing must not. If this broker does not run the newest version of the pipeline yet, resumed
    /// stages start when it does, because people pause a stage to replace its plugin. Returns the version of the
    /// document with the pauses, or why that can't be read.
    pub(crate) async fn apply(&self, pipeline: &str) -> Result<u64, Problem> {
        let _pausing = self.pausing.lock().await;
        self.apply_locked(pipeline).await
    }

    /// Does the same for a caller that has locked the pauses.
    pub(crate) async fn apply_locked(&self, pipeline: &str) -> Result<u64, Problem> {
        let snapshot = self.node.snapshot();
        let (pauses, version) = effective_pauses(&snapshot, pipeline);
        let newest = snapshot.document(PIPELINE, pipeline).map(|document| document.version);
        let is_read = pauses.is_ok();
        let mut pauses = pauses.unwrap_or_else(|_| self.current_pauses(pipeline));
        if !is_read && rebuilding_of(&snapshot, pipeline).is_some() {
            pauses.set(None, true);
        }
        match self.run_state.running_version(pipeline) == newest {
            true => self.node.runtime.pause(pipeline, pauses).await,
            false => self.node.runtime.pause_until_applied(pipeline, pauses).await,
        }
        if !is_read {
            let message = "can't read which of its stages are paused: each stays as it is".to_owned();
            let remedy = format!("pause or resume all of them: `millstream pipeline pause {pipeline}`");
            return Err(error_of(pipeline, message, Some(remedy)));
        }
        self.run_state.pauses_applied(pipeline, version);
        Ok(version)
    }

    /// Returns the pauses that change nothing here: the stages that run continue, and no other is started.
    fn current_pauses(&self, pipeline: &str) -> Pauses {
        let mut pauses = Pauses::default();
        pauses.set(None, true);
        for status in self.node.runtime.status() {
            if status.pipeline == pipeline && status.state != StageState::Paused {
                pauses.set(Some(&status.stage), false);
            }
        }
        pauses
    }
}

/// Returns the stages, sources and sinks of a pipeline, or only the one with this name. The name of a query, or of one of
/// its pieces, stands for all its pieces.
pub(crate) fn stages<'a>(
    spec: &'a PipelineSpec,
    name: Option<&str>,
) -> Result<Vec<&'a StageDefinition>, PauseError> {
    let stages: Vec<_> = spec.stages.iter().filter(|stage| stage.position == Position::Stream).collect();
    let Some(name) = name else {
        return if stages.is_empty() { Err(PauseError::NoStages(spec.name.clone())) } else { Ok(stages) };
    };
    let part = spec.stages.iter().find(|part| part.name == name);
    match part.map(|part| (part, part.position)) {
        Some((stage, Position::Stream)) => {
            Ok(stages.into_iter().filter(|other| unit_of(other) == unit_of(stage)).collect())
        }
        Some((_, Position::Ingest)) => Err(PauseError::Ingest(name.to_owned())),
        Some((_, Position::View)) => Err(PauseError::View(name.to_owned())),
        None => {
            let (pipeline, stage, known) = (spec.name.clone(), name.to_owned(), names(stages));
            Err(PauseError::UnknownStage { pipeline, stage, known })
        }
    }
}

fn names(stages: Vec<&StageDefinition>) -> Vec<String> {
    stages.into_iter().map(|stage| stage.name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    #[test]
    fn ingests_and_views_can_not_be_paused() {
        let check = |parts: &str, name: Option<&str>, expected: Result<&[&str], &str>| {
            let text = format!("pipeline: p\nplugins: {{f: {{file: f.wasm}}}}\n{parts}");
            let spec = parse("p.yaml", &text).unwrap();
            let found = stages(&spec, name).map(names).map_err(|error| error.to_string());
            match expected {
                Ok(expected) => assert_eq!(found.unwrap(), expected),
                Err(expected) => assert!(found.as_ref().unwrap_err().contains(expected), "{found:?}"),
            }
        };
        let inlines = "ingests: {i: {topic: t, plugin: f}}\nviews: {v: {from: t, plugin: f}}\n";
        let mixed =
            format!("{inlines}stages: {{s: {{from: t, to: u}}}}\nsinks: {{k: {{from: t, plugin: f}}}}\n");
        check(&mixed, None, Ok(&["s", "k"]));
        check(&mixed, Some("k"), Ok(&["k"]));
        check(&mixed, Some("i"), Err("ingest \"i\" can't be paused or reset: it is in the path of produce"));
        check(&mixed, Some("v"), Err("view \"v\" can't be paused or reset: it is in the path of fetch"));
        check(&mixed, Some("x"), Err("no stage, source or sink \"x\"; it has s, k"));
        check(inlines, None, Err("pipeline \"p\" has only ingests and views"));
    }
}
