//! Decides what happens to a running stage when its pipeline is applied. A plan asks before, and gets the same answer.

use super::{Running, Runtime, key};
use crate::grants::{Grants, RunnerKind};
use crate::inline::{Inline, InlineSpec};
use crate::stage::{StageShared, StageSpec, StageState};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Keep,
    /// It continues with other versions or configurations of its plugins.
    Swap,
    Restart,
}

impl Runtime {
    /// Returns what `apply` would do to a stage that is not paused; none if this node does not have it.
    pub fn change_of(&self, spec: &StageSpec) -> Option<Change> {
        let running = self.running.lock().get(&key(&spec.pipeline, &spec.name)).cloned();
        running.map(|running| running.change_to(spec))
    }

    /// Returns the same for an ingest or a view.
    pub fn change_of_inline(&self, spec: &InlineSpec) -> Option<Change> {
        let running = self.inlines.find(&spec.stage.pipeline, &spec.stage.name);
        running.map(|running| inline_change(&running, spec))
    }
}

impl Running {
    pub(super) fn change_to(&self, spec: &StageSpec) -> Change {
        if !self.shared.spec.may_continue_as(spec) {
            return Change::Restart;
        }
        let is_done = || stays_finished(spec) && matches!(self.shared.state(), StageState::Finished);
        match plugin_change(&self.shared, spec) {
            change if !self.is_over() => change,
            Change::Keep if is_done() => Change::Keep,
            _ => Change::Restart,
        }
    }
}

/// True for a source that does not run again after it has finished, unless it is changed. It has no grants, so it could
/// only repeat itself. Other sources may find new input.
pub fn stays_finished(spec: &StageSpec) -> bool {
    spec.runner.as_ref().is_some_and(|runner| runner.kind == RunnerKind::Source)
        && spec.plugins.iter().all(|plugin| plugin.grants == Grants::default())
}

pub(super) fn inline_change(running: &Inline, spec: &InlineSpec) -> Change {
    if running.spec().can_continue_as(spec) {
        plugin_change(&running.shared, &spec.stage)
    } else {
        Change::Restart
    }
}

fn plugin_change(shared: &StageShared, spec: &StageSpec) -> Change {
    let is_same = shared.deployments.current().same_as(&spec.plugins, spec.canary.as_ref());
    if is_same { Change::Keep } else { Change::Swap }
}
