//! Definition of an ingest or a view, independent of where it runs.

use std::time::Duration;

use super::OnFailure;
use crate::stage::StageSpec;

/// An ingest or a view.
#[derive(Debug, Clone)]
pub struct InlineSpec {
    /// The binding as a stage that reads and writes the same topic. It has no consumer group.
    pub stage: StageSpec,
    /// The topic of the ingest, or the name under which consumers read the view.
    pub name: String,
    /// Time limit from the request to the response.
    pub budget: Duration,
    pub on_failure: OnFailure,
}

impl InlineSpec {
    /// True if a binding that runs `self` can continue when `other` is applied. Only the versions of its plugins may
    /// differ.
    pub(crate) fn can_continue_as(&self, other: &Self) -> bool {
        self.stage.may_continue_as(&other.stage)
            && self.name == other.name
            && self.budget == other.budget
            && self.on_failure == other.on_failure
    }
}
