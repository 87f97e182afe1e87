//! Decides whether a file is built beside the running version of its pipeline, or replaces that at once.

use std::collections::BTreeSet;

use millstream_api::builds::BuildOptions;
use millstream_api::plan::ApplyParameters;
use millstream_runtime::pipeline::{Problem, Severity};

use super::{Checked, Checker, OF_CHECKPOINT, add_problems};
use crate::backend::Snapshot;
use crate::checkpoints::require_level;
use crate::error::PipelineError;
use crate::problems::{error_of, warning_of};
use crate::proposal::scope::{Change, Seeds};
use crate::proposal::{Proposal, propose};
use crate::stored::checkpoints::Checkpoint;
use crate::stored::parts::Part;

/// The user's wishes about a build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Building {
    /// If results follow from tables, or if a state can't continue.
    #[default]
    IfNeeded,
    /// For all changed stages.
    Always(BuildOptions),
    Never,
}

impl Building {
    pub(crate) fn of(parameters: ApplyParameters) -> Self {
        let ApplyParameters { rebuild, swap, hold, resend, since_ms, checkpoint, .. } = parameters;
        let options = BuildOptions { since_ms, checkpoint, hold, resend, ..BuildOptions::default() };
        match (rebuild || options != BuildOptions::default(), swap) {
            (true, _) => Self::Always(options),
            (_, true) => Self::Never,
            _ => Self::IfNeeded,
        }
    }

    /// Returns the running queries that continue the state of the wanted checkpoint, and so can pass it on to their edits. For
    /// any other, only the checkpoint's own query fits.
    pub(super) fn amendable_queries(self, snapshot: &Snapshot, pipeline: &str) -> Vec<String> {
        let Self::Always(BuildOptions { since_ms, checkpoint, .. }) = self else { return Vec::new() };
        let mut wanted = Checkpoint::all_of(snapshot, pipeline);
        wanted.retain(|of| checkpoint.map_or(Some(of.time_ms) <= since_ms, |id| id == of.id));
        let saved = wanted.pop().map(|last| last.parts).unwrap_or_default();
        let continues = |part: &Part| {
            let then =
                saved.iter().find(|of| of.stored_as == part.stored_as).and_then(|of| of.query.as_ref());
            part.pipeline == pipeline
                && part.query.as_ref().zip(then).is_some_and(|(now, then)| now.continues(then))
        };
        Part::applied(snapshot).into_iter().filter(continues).map(|part| part.name).collect()
    }
}

impl Checker {
    /// Returns the build for a file that was checked as if there was none. Otherwise adds a problem if one was called for.
    pub(super) async fn choose_build(&self, checked: &mut Checked, building: Building) -> Option<Proposal> {
        let is_always = matches!(building, Building::Always(_));
        let is_wanted = is_always || (building != Building::Never && !checked.is_stored);
        let document = checked.document.as_ref().filter(|_| is_wanted)?;
        let change = Change::new(&self.node, document).ok()?;
        if checked.is_stored {
            add_problems(&mut checked.validated, vec![applied_warning(change.pipeline())]);
            return None;
        }
        let in_place: BTreeSet<String> =
            document.rebuilding.iter().flat_map(|of| of.stages.keys().cloned()).collect();
        let is_refused = checked.validated.pipeline.is_none();
        let mut wanted = &in_place | &change.changed_tables();
        wanted.extend(change.unfit_states());
        wanted.extend(self.with_earlier_drops(&change).await);
        if is_always {
            wanted.extend(&change.changed_parts() | &change.moved_parts());
        } else if is_refused {
            wanted.extend(change.changed_states());
        }
        // A pipeline without a plan gets one only from an `apply` like this, and its old totals then stop by themselves.
        if (wanted.is_empty() || change.old.spec.plan.is_none()) && !is_always {
            return None;
        }
        let seeds = Seeds::These(wanted);
        let pipeline = change.pipeline();
        let options =
            if let Building::Always(options) = building { options } else { BuildOptions::default() };
        let proposed = match checked.topics.updates() {
            [] => propose(&self.node, &change, &seeds, options).await,
            _ => Err(PipelineError::NotBuildable {
                pipeline: pipeline.to_owned(),
                reason: "the file also changes topics: apply that first".to_owned(),
            }),
        };
        // A rebuild in place would have the same losses, and delete the results first.
        let accepts_losses = is_always || !in_place.is_empty();
        let mut problem = match proposed {
            Ok(proposal) if accepts_losses || proposal.status.warnings.is_empty() => return Some(proposal),
            Err(PipelineError::NothingToBuild(_)) if super::legacy::is_left(&change) => return None,
            Err(error @ PipelineError::NothingToBuild(_)) if is_always => error_of(
                pipeline,
                error.to_string(),
                Some("apply the file without --rebuild, and the options that imply it".to_owned()),
            ),
            Err(error) if is_always || error.may_pass() => error_of(pipeline, error.to_string(), None),
            // The rebuild in place names its own losses.
            _ if !in_place.is_empty() => return None,
            Err(PipelineError::NothingToBuild(_)) => return None,
            Err(error) => swap_warning(pipeline, &error.to_string(), None, is_refused),
            Ok(proposal) => {
                let remedy = "to rebuild all the same, add --rebuild --force".to_owned();
                swap_warning(pipeline, &proposal.status.warnings[0].message, Some(remedy), is_refused)
            }
        };
        // Totals would have rows of both versions. A cluster that can't build at all works as it did.
        if problem.severity == Severity::Warning
            && !is_refused
            && !change.changed_tables().is_empty()
            && !change.touched_states().is_empty()
            && require_level(&self.node).is_ok()
            && self.has_state(&change.old.spec).await
        {
            let own = problem.remedy.take().map(|own| own + "; ").unwrap_or_default();
            problem.remedy = Some(own + "to leave the rows as they are until they change, add --swap");
            checked.harms.push(checked.validated.problems.len());
        }
        add_problems(&mut checked.validated, vec![problem]);
        None
    }
}

fn applied_warning(pipeline: &str) -> Problem {
    let remedy = format!("to compute its results again, run `millstream pipeline rebuild {pipeline}`");
    warning_of(pipeline, "nothing is rebuilt, because this file is applied already".to_owned(), Some(remedy))
}

fn swap_warning(pipeline: &str, reason: &str, remedy: Option<String>, is_refused: bool) -> Problem {
    let effect =
        if is_refused { "the results are not rebuilt" } else { "the change applies only to later records" };
    warning_of(pipeline, format!("{effect}: {reason}"), remedy)
}

impl Checked {
    /// Adds the build with which the file was checked. Its losses need `--force`.
    pub(super) fn add_build(&mut self, proposal: Proposal) {
        let is_of_checkpoint =
            |of: &Problem| of.severity == Severity::Warning && of.message.contains(OF_CHECKPOINT);
        self.harms.extend(
            (0..).zip(&self.validated.problems).filter(|(_, of)| is_of_checkpoint(of)).map(|(at, _)| at),
        );
        for loss in &proposal.status.warnings {
            assert_eq!(loss.severity, Severity::Warning);
            self.harms.push(self.validated.problems.len());
            self.validated.problems.push(loss.clone());
        }
        self.build = Some(proposal);
    }
}
