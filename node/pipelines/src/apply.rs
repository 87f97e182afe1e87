//! Applies pipelines: checks each as a whole, writes it to the metadata, runs it on this node, and waits for the other
//! nodes.
//!
//! ```text
//! millstream apply ── POST /v1/pipelines ──> the admin listener ──> Pipelines::apply_if
//! Pipelines::apply_if ──> Checker ──> run_checked: stage_topics::create, put_document, Runner::run ──> run_everywhere
//! ```

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::builds::BuildOptions;
use millstream_api::pipelines::{ApplyOutcome, ApplyRequest};
use millstream_api::plan::ApplyParameters;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Validated};
use millstream_runtime::runtime::Applied;

use crate::attempts::{ChangeGuard, FilePermit, retry_overtaken, run_to_completion};
use crate::backend::DocumentError;
use crate::builds::ANSWER_WAIT;
use crate::check::building::Building;
use crate::check::copies::Copies;
use crate::check::diagnostics::is_checked_by_apply;
use crate::check::{Checked, FileOptions, add_problems};
use crate::error::PipelineError;
use crate::lost_rows;
use crate::pipelines::Pipelines;
use crate::plugins::store::Unused;
use crate::problems::warning_of;
use crate::proposal::scope::Change;
use crate::stage_topics::{self, is_source, key_moves, repartition, retire, table_places, views};
use crate::stored::builds::{query_topics, remember_builds};
use crate::stored::document::{Basis, PIPELINE, PipelineDocument};
use crate::stored::history::remember_parts;
use crate::stored::rebuilds::{Rebuild, make_way};
use crate::stored::{applied_specs, caught_up, find_spec};

/// A kind of documents of which none is ever written.
const BARRIER: &str = "pipeline-barrier";

impl Pipelines {
    /// Runs the pipeline as its file says. If that is impossible, or if this future is dropped during the check,
    /// nothing changes. Once a change has begun, it is completed.
    pub fn apply(
        self: &Arc<Self>,
        request: ApplyRequest,
    ) -> BoxFuture<'_, Result<ApplyOutcome, PipelineError>> {
        Box::pin(
            async move { self.apply_if(&request, ApplyParameters::default(), Box::new(|_| Ok(()))).await },
        )
    }

    /// Does the same, unless `permit` refuses it. No other change of a pipeline comes between `permit` and this one.
    pub fn apply_if<'a>(
        self: &'a Arc<Self>,
        request: &'a ApplyRequest,
        parameters: ApplyParameters,
        permit: FilePermit<'a>,
    ) -> BoxFuture<'a, Result<ApplyOutcome, PipelineError>> {
        Box::pin(async move {
            let ApplyParameters { update_topics, force, if_version, .. } = parameters;
            // This comes before the lock: a captured server that hangs must delay no other change.
            let inputs = self.checker.inputs_of(request, None).await?;
            // The check refuses a file that can't be parsed.
            let name = self.spec_of(&request.file, &request.text).map(|spec| spec.name).unwrap_or_default();
            let formats = self.queries.state_formats(&name).await;
            let check = async || {
                let applying = self.applying.lock_with_files(&name).await;
                let options = FileOptions {
                    update_topics,
                    building: Building::of(parameters),
                    formats: formats.clone(),
                    ..FileOptions::default()
                };
                let mut checked = self.checker.checked_with(request.clone(), options, &inputs).await?;
                if checked.is_stored && self.node.peers.members().len() > 1 {
                    if let Some(pipeline) = &checked.validated.pipeline {
                        self.require_newest(&pipeline.name, checked.basis.replaces).await?;
                    }
                    // Other brokers restart their failed parts only for a new version.
                    checked.is_stored = !self.restarts_a_part(&checked).await;
                }
                // If another broker has changed a pipeline since the check began, this attempt is overtaken.
                if let Some(Ok(spec)) = checked.document.as_ref().map(PipelineDocument::spec) {
                    permit(&spec).map_err(PipelineError::Forbidden)?;
                }
                checked.require_version(if_version)?;
                if !force {
                    checked.refuse_harms();
                }
                Ok::<_, PipelineError>((applying, checked))
            };
            retry_overtaken(async || {
                let (mut applying, mut checked) = check().await?;
                if let Some(copies) = Copies::of(&checked, &self.node).filter(|_| !checked.is_stored) {
                    // A server that hangs must delay no other change. The file is checked again afterwards.
                    drop(applying);
                    let problems = self.checker.diagnostics.copy_problems(copies).await;
                    (applying, checked) = check().await?;
                    add_problems(&mut checked.validated, problems);
                }
                let mut sinks = Vec::new();
                if let Some(pipeline) = checked.validated.pipeline.as_ref().filter(|_| !checked.is_stored) {
                    sinks.extend(pipeline.stages.iter().filter(|stage| is_checked_by_apply(stage)).cloned());
                }
                let mut outcome = self.apply_checked(applying, checked, parameters).await?;
                // The lock is released by now, so a server that hangs delays no other change.
                let warnings = self.checker.diagnostics.sink_warnings(&outcome.pipeline, sinks).await;
                outcome.warnings.extend(warnings);
                Ok(outcome)
            })
            .await
        })
    }

    /// Runs a checked file at once, or starts its build.
    async fn apply_checked(
        self: &Arc<Self>,
        applying: ChangeGuard,
        mut checked: Checked,
        ApplyParameters { force, hold, swap, .. }: ApplyParameters,
    ) -> Result<ApplyOutcome, PipelineError> {
        let (Some(pipeline), Some(document)) = (&checked.validated.pipeline, &checked.document) else {
            return Err(PipelineError::Problems(checked.validated.problems));
        };
        let mut outcome = ApplyOutcome { pipeline: pipeline.name.clone(), ..ApplyOutcome::default() };
        let running = Rebuild::running(&self.node.snapshot(), &pipeline.name);
        // A node that keeps a directory applied sends the file again after each start.
        if let Some(build) =
            running.filter(|of| !swap && of.brings(document, checked.build.as_ref().map(|of| &of.status)))
        {
            drop(applying);
            outcome.build = Some(match build.is_held == hold {
                true => build.status,
                false => self.set_held(&pipeline.name, hold).await?,
            });
        } else if let Some(proposal) = checked.build.take() {
            let spec = document.spec().map_err(PipelineError::Problems)?;
            let registered = checked.schemas.register(&*self.node.subjects).await;
            outcome.registered_schemas =
                registered.map_err(|problem| PipelineError::Problems(vec![problem]))?;
            let only_topics = Pipeline { stages: Vec::new(), ..document.continuing(&spec, pipeline).1 };
            outcome.created_topics = stage_topics::create(&self.node, &only_topics).await?;
            outcome.warnings.clone_from(&checked.validated.problems);
            outcome.continued = Change::new(&self.node, document)?.continued_states();
            let options = BuildOptions { hold, force, ..BuildOptions::default() };
            outcome.build = Some(self.start_build(applying, checked, proposal, options).await?);
        } else {
            let mut outcome = self.run_checked(applying, checked, Some("apply")).await?;
            if !outcome.rebuilt.is_empty() {
                self.rebuild_applied(&mut outcome).await;
            }
            return Ok(outcome);
        }
        self.await_outcome(&mut outcome, ANSWER_WAIT).await?;
        Ok(outcome)
    }

    /// Returns an error if the version `read` of a pipeline is outdated, also if this node lags behind the cluster.
    /// A write that must fail shows that, and changes nothing.
    pub(crate) async fn require_newest(&self, name: &str, read: u64) -> Result<(), PipelineError> {
        match self.node.documents.put(BARRIER, name, Vec::new(), Some(u64::MAX)).await {
            Ok(_) | Err(DocumentError::Conflict(_) | DocumentError::Missing(_)) => {}
            Err(error) => return Err(PipelineError::Write(error)),
        }
        let version = self.node.snapshot().document(PIPELINE, name).map(|document| document.version);
        if version == Some(read) { Ok(()) } else { Err(PipelineError::Overtaken(name.to_owned())) }
    }

    /// Runs a checked pipeline on all nodes, unless it has errors. That ends its build. If it touches a state, a checkpoint
    /// comes first, for which `reason` names the change.
    pub(crate) async fn run_checked(
        self: &Arc<Self>,
        applying: ChangeGuard,
        checked: Checked,
        reason: Option<&str>,
    ) -> Result<ApplyOutcome, PipelineError> {
        let (Some(Pipeline { name, .. }), Some(document)) = (&checked.validated.pipeline, &checked.document)
        else {
            return Err(PipelineError::Problems(checked.validated.problems));
        };
        let mut warnings = Vec::new();
        let (snapshot, change) = (self.node.snapshot(), Change::new(&self.node, document).ok());
        table_places::keep_rows_in_place(&self.node, &document.spec().map_err(PipelineError::Problems)?)
            .await?;
        let keeps_build = Rebuild::running(&snapshot, name).is_some_and(|build| {
            // A switch may wait for a sink that only this change can mend.
            (build.has_written(&snapshot) && change.as_ref().is_some_and(Change::keeps_stages))
                || (checked.is_stored && !build.is_of_file)
        });
        if !keeps_build && make_way(&*self.node.documents, name).await? {
            warnings.push(warning_of(name, "this change has aborted the pipeline's build".to_owned(), None));
        }
        let touches_state = change.as_ref().is_some_and(|change| !change.touched_states().is_empty());
        if let Some(reason) = reason.filter(|_| touches_state || document.rebuilding.is_some()) {
            let reason = if document.rebuilding.is_some() { "rebuild" } else { reason };
            warnings.extend(self.checkpoints.before_change(name, reason).await.err());
        }
        let mut outcome = self.store_checked(applying, checked).await?;
        outcome.continued = change.map(|change| change.continued_states()).unwrap_or_default();
        outcome.warnings.extend(warnings);
        outcome.warnings.extend(self.queries.run_everywhere(&outcome.pipeline).await);
        Ok(outcome)
    }

    /// Writes a checked pipeline, and runs it on this node. A document that is stored already is not written again.
    pub(crate) async fn store_checked(
        self: &Arc<Self>,
        applying: ChangeGuard,
        checked: Checked,
    ) -> Result<ApplyOutcome, PipelineError> {
        let Checked { validated, document, basis, uploaded, topics, schemas, is_stored, .. } = checked;
        let Validated { problems, pipeline, .. } = validated;
        let (Some(pipeline), Some(document)) = (pipeline, document) else {
            return Err(PipelineError::Problems(problems));
        };
        let state = Arc::clone(self);
        run_to_completion(&self.node.tasks, async move {
            let _applying = applying;
            let after = document.spec().map_err(PipelineError::Problems)?;
            let (spec, continuing) = document.continuing(&after, &pipeline);
            key_moves::keep_keys_with_state(&state.node, &spec).await?;
            state.checker.note_old_states(&spec, &document).await?;
            repartition::check_removed_by(&state.node, &continuing).await?;
            let registered = schemas.register(&*state.node.subjects).await;
            let registered_schemas = registered.map_err(|problem| PipelineError::Problems(vec![problem]))?;
            let (snapshot, mut updated_topics) = (state.node.snapshot(), Vec::new());
            for topic in topics.updates() {
                topic.update(&snapshot, &state.node).await?;
                updated_topics.push(topic.name.clone());
            }
            lost_rows::note_flaws(&state.node, &after, &document).await?;
            let created_topics = stage_topics::create_for(&state.node, &after, &continuing).await?;
            views::check(&state.node, &pipeline)?;
            state.uploads.share(uploaded).await;
            // A script may have deleted the state of a removed stage a moment ago, to let it start over.
            state.node.inputs.release_unused().await.map_err(PipelineError::Write)?;
            if basis.replaces == 0 {
                state.pauser.forget(&pipeline.name).await?;
                caught_up::forget(&*state.node.documents, &pipeline.name, None)
                    .await
                    .map_err(PipelineError::Write)?;
            }
            let before = find_spec(&state.node.snapshot(), &pipeline.name);
            if let Some(before) = &before {
                state.note_change(before, &after, &document).await?;
            }
            lost_rows::note_topics(&state.node, &after, &Default::default()).await?;
            let of_starts = state.start_new_sinks(before.as_ref(), &after).await?;
            let version = if is_stored {
                basis.replaces
            } else {
                state.put_with_builds(&after, document.clone(), basis).await?
            };
            state.node.bindings.release(&pipeline.name, &applied_specs(&state.node.snapshot()));
            state.runner.update_views().await;
            let (stages, not_running) = state.runner.run(&pipeline, version).await;
            retire::retire_topics_of(&state.node, &state.applying, before);
            let warnings = [problems, of_starts, not_running].concat();
            let sources = pipeline.stages.iter().filter(|stage| is_source(stage));
            let elsewhere = not_here(sources.map(|source| source.name.as_str()), &stages);
            Ok::<_, PipelineError>(ApplyOutcome {
                pipeline: pipeline.name,
                created_topics,
                updated_topics,
                registered_schemas,
                pipeline_version: version,
                stages,
                elsewhere,
                rebuilt: document.rebuilding.into_iter().flat_map(|of| of.stages.into_keys()).collect(),
                build: None,
                continued: Vec::new(),
                warnings,
            })
        })
        .await
    }

    /// Notes what later versions must know of the one that ends now.
    async fn note_change(
        &self,
        before: &PipelineSpec,
        after: &PipelineSpec,
        document: &PipelineDocument,
    ) -> Result<(), PipelineError> {
        remember_parts(&*self.node.documents, before, Some(after), self.node.clock.wall_ms()).await?;
        self.checker.note_state_kinds(&document.without_built(after, before.clone()), Some(after)).await?;
        self.pauser.carry_to_new_names(before, after).await?;
        Ok(())
    }

    /// Writes the document of `spec` after those of its readers, and of the builds that it ends. The topics of its file must exist.
    async fn put_with_builds(
        &self,
        spec: &PipelineSpec,
        mut document: PipelineDocument,
        mut basis: Basis,
    ) -> Result<u64, PipelineError> {
        self.checkpoints.keep_version(&document, spec).await;
        // A deploy changes no key and no query.
        if basis.newest.is_some() {
            basis.newest = self.tell_readers(&spec.name, Some(spec), basis.newest).await?;
            remember_builds(&*self.node.documents, &spec.name, Some(&document)).await?;
            document.query_topics = query_topics(&self.node.snapshot(), spec);
        }
        self.put_document(&spec.name, &document, basis).await
    }

    /// Writes the document of a pipeline, unless its basis is outdated.
    pub(crate) async fn put_document(
        &self,
        pipeline: &str,
        document: &PipelineDocument,
        basis: Basis,
    ) -> Result<u64, PipelineError> {
        let mut document = document.clone();
        document.versions.values_mut().for_each(|versions| versions.mark_shipped(&self.node.plugins.shipped));
        let (bytes, Basis { replaces, newest }) = (document.to_bytes(), basis);
        let put = match newest {
            Some(newest) => {
                self.node.documents.put_compared(PIPELINE, pipeline, bytes, replaces, newest).await
            }
            None => self.node.documents.put(PIPELINE, pipeline, bytes, Some(replaces)).await,
        };
        put.map_err(|error| match error {
            DocumentError::Conflict(_) => {
                let now = self.node.snapshot().version(PIPELINE, pipeline);
                // The author of an applied file had not seen the document that it would replace.
                match newest.is_some() && now != replaces {
                    true => PipelineError::Changed(pipeline.to_owned()),
                    false => PipelineError::Overtaken(pipeline.to_owned()),
                }
            }
            error => PipelineError::Write(error),
        })
    }

    /// Writes a document that does not change what runs.
    pub(crate) async fn write_document(
        self: &Arc<Self>,
        applying: ChangeGuard,
        pipeline: &str,
        document: PipelineDocument,
        basis: Basis,
    ) -> Result<(), PipelineError> {
        let (state, pipeline) = (Arc::clone(self), pipeline.to_owned());
        run_to_completion(&self.node.tasks, async move {
            let _applying = applying;
            make_way(&*state.node.documents, &pipeline).await?;
            state.put_document(&pipeline, &document, basis).await?;
            state.uploads.sweep(Unused::Recent);
            Ok(())
        })
        .await
    }
}

/// Returns the sources that this node does not run.
fn not_here<'a>(sources: impl Iterator<Item = &'a str>, applied: &Applied) -> Vec<String> {
    let Applied { started, restarted, swapped, unchanged, paused, .. } = applied;
    let here = [started, restarted, swapped, unchanged, paused];
    let is_here = |source: &str| here.iter().any(|names| names.iter().any(|name| name == source));
    sources.filter(|source| !is_here(source)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Symptom: `millstream apply` did not mention a source. Cause: another broker ran it. Fix: the outcome names it.
    #[test]
    fn sources_of_another_broker_are_named() {
        let applied = Applied { started: vec!["parse".to_owned(), "here".to_owned()], ..Applied::default() };
        assert_eq!(not_here(["here", "there"].into_iter(), &applied), ["there"]);
    }
}
