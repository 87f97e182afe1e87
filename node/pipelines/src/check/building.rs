//! Decides whether a file is built beside the running version of its pipeline, or replaces that at once.

use std::collections::BTreeSet;

use millstream_api::builds::BuildOptions;
use millstream_api::plan::ApplyParameters;
use millstream_runtime::pipeline::{Problem, Severity};

use super::{Checked, Checker, add_problems};
use crate::error::PipelineError;
use crate::problems::{error_of, warning_of};
use crate::proposal::scope::{Change, Seeds};
use crate::proposal::{Proposal, propose};

/// The user's wishes about a build.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Building {
    /// If results follow from tables, or if a state can't continue.
    #[default]
    IfNeeded,
    /// The same, also with losses if the only other way is a rebuild in place, which has them too.
    Forced,
    /// For all changed stages.
    Always,
    Never,
}

impl Building {
    pub(crate) fn of(ApplyParameters { force, rebuild, swap, hold, .. }: ApplyParameters) -> Self {
        match (rebuild || hold, swap, force) {
            (true, ..) => Self::Always,
            (_, true, _) => Self::Never,
            (.., true) => Self::Forced,
            _ => Self::IfNeeded,
        }
    }
}

impl Checker {
    /// Returns the build for a file that was checked as if there was none. Otherwise adds a problem if one was called for.
    pub(super) async fn choose_build(&self, checked: &mut Checked, building: Building) -> Option<Proposal> {
        let is_wanted = building == Building::Always || (building != Building::Never && !checked.is_stored);
        let document = checked.document.as_ref().filter(|_| is_wanted)?;
        let change = Change::new(&self.node, document).ok()?;
        if checked.is_stored {
            let (pipeline, message) =
                (change.pipeline(), "nothing is rebuilt, because this file is applied already");
            let remedy =
                format!("to compute its results again, run `millstream pipeline rebuild {pipeline}`");
            add_problems(
                &mut checked.validated,
                vec![warning_of(pipeline, message.to_owned(), Some(remedy))],
            );
            return None;
        }
        let in_place: BTreeSet<String> =
            document.rebuilding.iter().flat_map(|of| of.stages.keys().cloned()).collect();
        let is_refused = checked.validated.pipeline.is_none();
        let mut wanted = &in_place | &change.changed_tables();
        wanted.extend(change.unfit_states());
        if is_refused || building == Building::Always {
            wanted.extend(change.changed_states());
        }
        let seeds = match building {
            Building::Always if in_place.is_empty() => Seeds::Changed,
            _ if wanted.is_empty() => return None,
            _ => Seeds::These(wanted),
        };
        let pipeline = change.pipeline();
        let proposed = match checked.topics.updates() {
            [] => propose(&self.node, &change, &seeds, BuildOptions::default()).await,
            _ => Err(PipelineError::NotBuildable {
                pipeline: pipeline.to_owned(),
                reason: "the file also changes topics: apply that first".to_owned(),
            }),
        };
        let accepts_losses =
            building == Building::Always || (building == Building::Forced && !in_place.is_empty());
        let problem = match proposed {
            Ok(proposal) if accepts_losses || proposal.status.warnings.is_empty() => return Some(proposal),
            Err(error @ PipelineError::NothingToBuild(_)) if building == Building::Always => error_of(
                pipeline,
                error.to_string(),
                Some("apply the file without --rebuild and --hold".to_owned()),
            ),
            Err(error) if building == Building::Always || error.may_pass() => {
                error_of(pipeline, error.to_string(), None)
            }
            // The rebuild in place names its own losses.
            _ if !in_place.is_empty() => return None,
            Err(PipelineError::NothingToBuild(_)) => return None,
            Err(error) => swap_warning(pipeline, &error.to_string(), None, is_refused),
            Ok(proposal) => {
                let remedy = "to rebuild all the same, add --rebuild --force".to_owned();
                swap_warning(pipeline, &proposal.status.warnings[0].message, Some(remedy), is_refused)
            }
        };
        add_problems(&mut checked.validated, vec![problem]);
        None
    }
}

fn swap_warning(pipeline: &str, reason: &str, remedy: Option<String>, is_refused: bool) -> Problem {
    let effect =
        if is_refused { "the results are not rebuilt" } else { "the change applies only to later records" };
    warning_of(pipeline, format!("{effect}: {reason}"), remedy)
}

impl Checked {
    /// Adds the build with which the file was checked. Its losses need `--force`.
    pub(super) fn add_build(&mut self, proposal: Proposal) {
        for loss in &proposal.status.warnings {
            assert_eq!(loss.severity, Severity::Warning);
            self.harms.push(self.validated.problems.len());
            self.validated.problems.push(loss.clone());
        }
        self.build = Some(proposal);
    }
}
