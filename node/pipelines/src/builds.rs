//! Computes the state and the results of stages again, beside their running version, and then switches.
//!
//! ```text
//! layout       the build's own topics and groups
//! driver       runs a build on one node, through these steps:
//!   restore      fills its topics from the checkpoint
//!   catch_up     runs its stages until they have reached the old ones, and then stops both
//!     port         gives them the build's topics under the usual names
//!     batches      takes records out of their input
//!   comparison   finds the rows and the entries of state that differ
//!   last_checks  finds the losses that show only now
//!   switch       writes these, and moves the offsets
//!     resend       copies the events of the build, if the user has asked for them
//! ```
//!
//! The names of topics and groups never change: state and results get only the difference.
//!
//! **Invariant**: before the phase `switching`, a build writes nothing that the running version uses. From then on, each
//! step can be repeated, and the build only goes forwards.

mod batches;
mod catch_up;
mod comparison;
mod driver;
mod last_checks;
mod layout;
mod port;
mod resend;
mod restore;
mod switch;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::builds::{Build, BuildOptions, BuildPhase, RebuildRequest};
use millstream_api::pipelines::ApplyOutcome;
use tokio::time::timeout;

use crate::attempts::{ChangeGuard, Permit, retry_overtaken, run_to_completion};
use crate::check::{Checked, OF_CHECKPOINT};
use crate::error::{PipelineError, TransferError};
use crate::pipelines::Pipelines;
use crate::problems::warning_of;
use crate::proposal::scope::{Change, Seeds};
use crate::proposal::{Proposal, propose};
use crate::stage_topics::table_places::keep_rows_in_place;
use crate::stored::document::{PIPELINE, PipelineDocument};
use crate::stored::read_document;
use crate::stored::rebuilds::{Rebuild, make_way};

/// How long the answer to a change waits for its build. A client follows a longer one by itself.
pub(crate) const ANSWER_WAIT: Duration = Duration::from_secs(10);
/// How long a new build waits until the one before it has deleted its topics.
const TIDY_WAIT: Duration = Duration::from_secs(60);

impl Pipelines {
    /// Starts to compute the results of a pipeline or a stage again, with the versions that run.
    pub fn start_rebuild<'a>(
        self: &'a Arc<Self>,
        pipeline: &'a str,
        request: &'a RebuildRequest,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<Build, PipelineError>> {
        Box::pin(async move {
            let attempt = async || {
                let applying = self.applying.lock(pipeline).await;
                let (document, basis) = read_document(&self.node.snapshot(), pipeline)?;
                permit().map_err(PipelineError::Forbidden)?;
                if Rebuild::running(&self.node.snapshot(), pipeline).is_some() && !request.options.dry_run {
                    return Err(PipelineError::Building(pipeline.to_owned()));
                }
                let seeds = request.stage.clone().map_or(Seeds::All, Seeds::Named);
                self.build_document(applying, document, basis.replaces, seeds, request.options).await
            };
            self.await_build(retry_overtaken(attempt).await?, ANSWER_WAIT).await
        })
    }

    /// Starts the build of a document that differs from the stored one at most in the versions of its plugins.
    pub(crate) async fn build_document(
        self: &Arc<Self>,
        applying: ChangeGuard,
        mut document: PipelineDocument,
        read: u64,
        seeds: Seeds,
        options: BuildOptions,
    ) -> Result<Build, PipelineError> {
        let change = Change::new(&self.node, &document)?;
        let mut proposal = propose(&self.node, &change, &seeds, options).await?;
        document.built.clone_from(&proposal.parts);
        document.built_from = proposal.status.checkpoint;
        let mut checked = self.checker.checked_document(document, read).await?;
        if checked.validated.pipeline.is_none() {
            return Err(PipelineError::Problems(checked.validated.problems));
        }
        proposal
            .status
            .warnings
            .extend(checked.validated.problems.extract_if(.., |of| of.message.contains(OF_CHECKPOINT)));
        if options.dry_run {
            return Ok(proposal.status);
        }
        proposal.require_consent(options.force)?;
        let versions = checked.document.iter().flat_map(|document| document.versions.values());
        checked.uploaded.extend(versions.map(|versions| versions.active().sha256.clone()));
        checked.is_stored = change.is_none();
        self.start_build(applying, checked, proposal, options).await
    }

    /// Stores the build of a checked document. Its node begins with it then.
    pub(crate) async fn start_build(
        self: &Arc<Self>,
        applying: ChangeGuard,
        checked: Checked,
        mut proposal: Proposal,
        BuildOptions { hold, force, .. }: BuildOptions,
    ) -> Result<Build, PipelineError> {
        let state = Arc::clone(self);
        run_to_completion(&self.node.tasks, async move {
            let _applying = applying;
            let Checked { validated, document, basis, uploaded, is_stored, .. } = checked;
            let (Some(pipeline), Some(document)) = (validated.pipeline, document) else {
                return Err(PipelineError::Problems(validated.problems));
            };
            let name = &pipeline.name;
            // Workers apply the same file at the same time. The next attempt joins the other's build.
            let overtaken = || PipelineError::Overtaken(name.clone());
            let is_of_file = basis.newest.is_some();
            if is_of_file
                && Rebuild::running(&state.node.snapshot(), name)
                    .is_some_and(|build| build.brings(&document, Some(&proposal.status)))
            {
                return Err(overtaken());
            }
            make_way(&*state.node.documents, name).await?;
            let replaces = state.until_tidy(name).await?;
            if state.node.snapshot().version(PIPELINE, name) != basis.replaces {
                return Err(overtaken());
            }
            if !is_stored {
                state.uploads.share(uploaded).await;
            }
            keep_rows_in_place(&state.node, &document.spec().map_err(PipelineError::Problems)?).await?;
            let layout = layout::lay_out(&state.node, &document, &pipeline, &proposal)?;
            let mut build = Rebuild {
                status: Build { phase: BuildPhase::Restoring, ..std::mem::take(&mut proposal.status) },
                node: state.node.peers.own_id(),
                basis: basis.replaces,
                next: (!is_stored).then_some(document),
                is_of_file,
                is_held: hold,
                is_forced: force,
                is_tidy: false,
                layout,
            };
            for versions in build.next.iter_mut().flat_map(|next| next.versions.values_mut()) {
                versions.mark_shipped(&state.node.plugins.shipped);
            }
            build.store(&*state.node.documents, replaces).await?;
            Ok(build.status)
        })
        .await
    }

    /// Returns the version of the last build's document, when nothing else is left of that build.
    async fn until_tidy(&self, pipeline: &str) -> Result<u64, PipelineError> {
        let tidy = self.until_build(pipeline, |build| {
            build.is_none_or(|build| build.is_tidy || !build.status.phase.is_over())
        });
        let tidy =
            timeout(TIDY_WAIT, tidy).await.map_err(|_| PipelineError::Building(pipeline.to_owned()))?;
        match tidy {
            Some((build, _)) if !build.is_tidy => Err(PipelineError::Overtaken(pipeline.to_owned())),
            _ => Ok(tidy.map_or(0, |(_, version)| version)),
        }
    }

    /// Waits until the document of a pipeline's build fulfils a condition, or until the node stops.
    async fn until_build(
        &self,
        pipeline: &str,
        is_reached: impl Fn(Option<&Rebuild>) -> bool,
    ) -> Option<(Rebuild, u64)> {
        let mut watch = self.node.documents.watch();
        loop {
            let found = Rebuild::find(&watch.snapshot(), pipeline);
            if is_reached(found.as_ref().map(|(build, _)| build))
                || self.node.stop.run_until_cancelled(watch.changed()).await.flatten().is_none()
            {
                return found;
            }
        }
    }

    /// Returns a build when it is done or held, or after `wait`. Returns an error if it has failed or was aborted.
    pub async fn await_build(&self, build: Build, wait: Duration) -> Result<Build, PipelineError> {
        let is_at_rest = |phase: BuildPhase| phase.is_over() || phase == BuildPhase::Planned;
        if is_at_rest(build.phase) {
            return Ok(build);
        }
        let has_ended = |now: Option<&Rebuild>| {
            now.is_none_or(|now| {
                now.status.id != build.id
                    || is_at_rest(now.shown().phase)
                    || (now.is_held && now.status.phase == BuildPhase::Held)
            })
        };
        let _ = timeout(wait, self.until_build(&build.pipeline, has_ended)).await;
        let mut now = self.build(&build.pipeline)?;
        now.tables.iter_mut().for_each(|table| table.examples.clear());
        let reason = match now.phase {
            _ if now.id != build.id => "another build has replaced it".to_owned(),
            BuildPhase::Aborted | BuildPhase::Failed => now.remark.unwrap_or_default(),
            _ => return Ok(now),
        };
        Err(TransferError::Failed(format!("the build has ended without a switch: {reason}")).into())
    }

    /// Waits for the build of a change, and adds its effects to the outcome.
    pub async fn await_outcome(
        &self,
        outcome: &mut ApplyOutcome,
        wait: Duration,
    ) -> Result<(), PipelineError> {
        let Some(build) = outcome.build.take() else { return Ok(()) };
        let build = self.await_build(build, wait).await?;
        outcome.rebuilt.clone_from(&build.stages);
        outcome.stages.clone_from(&build.changes);
        outcome.pipeline_version = self.version(&build.pipeline);
        if build.phase == BuildPhase::Done {
            outcome.warnings.extend(self.queries.run_everywhere(&build.pipeline).await);
        }
        outcome.build = Some(build);
        Ok(())
    }

    /// Returns the present or the last build of a pipeline, with examples of its rows.
    pub fn build(&self, pipeline: &str) -> Result<Build, PipelineError> {
        let found = Rebuild::find(&self.node.snapshot(), pipeline);
        found.map(|(build, _)| build.shown()).ok_or_else(|| PipelineError::NoBuild(pipeline.to_owned()))
    }

    /// Lets a build switch as soon as it has caught up.
    pub fn promote_build<'a>(&'a self, pipeline: &'a str) -> BoxFuture<'a, Result<Build, PipelineError>> {
        self.set_held(pipeline, false)
    }

    /// Decides whether a running build waits before its switch.
    pub(crate) fn set_held<'a>(
        &'a self,
        pipeline: &'a str,
        is_held: bool,
    ) -> BoxFuture<'a, Result<Build, PipelineError>> {
        Box::pin(retry_overtaken(move || async move {
            let found =
                Rebuild::find(&self.node.snapshot(), pipeline).filter(|of| !of.0.status.phase.is_over());
            let (mut build, version) = found.ok_or_else(|| PipelineError::NoBuild(pipeline.to_owned()))?;
            build.is_held = is_held;
            match build.status.phase {
                BuildPhase::Held if !is_held => build.status.phase = BuildPhase::Building,
                BuildPhase::Switching if is_held => {
                    return Err(PipelineError::Switching(pipeline.to_owned()));
                }
                _ => {}
            }
            build.store(&*self.node.documents, version).await?;
            self.await_build(build.status, ANSWER_WAIT).await
        }))
    }

    pub fn abort_build<'a>(&'a self, pipeline: &'a str) -> BoxFuture<'a, Result<Build, PipelineError>> {
        Box::pin(retry_overtaken(move || async move {
            let found =
                Rebuild::find(&self.node.snapshot(), pipeline).filter(|of| !of.0.status.phase.is_over());
            let (mut build, version) = found.ok_or_else(|| PipelineError::NoBuild(pipeline.to_owned()))?;
            if build.status.phase == BuildPhase::Switching {
                return Err(PipelineError::Switching(pipeline.to_owned()));
            }
            build.end(BuildPhase::Aborted, Some("it was aborted".to_owned()));
            build.store(&*self.node.documents, version).await?;
            if self.until_tidy(pipeline).await.is_err() {
                let message = "the topics of the build are not deleted yet".to_owned();
                build.status.warnings.push(warning_of(pipeline, message, None));
            }
            Ok(build.status)
        }))
    }
}
