//! Finds the stages that may commit in the transactions of the stage before them.

use crate::stage::{Delivery, StageSpec};

/// Sets [`KeyUse::follows`](crate::stage::KeyUse::follows) in the stages of a pipeline.
pub(super) fn find_chains(stages: &mut [StageSpec]) {
    for at in 0..stages.len() {
        let chain = std::iter::successors(Some(&stages[at]), |stage| stage_before(stage, stages));
        stages[at].keys.follows = chain.skip(1).take(stages.len()).last().map(StageSpec::chain_id);
        let is_follower =
            |other: &StageSpec| stage_before(other, stages).is_some_and(|of| of.name == stages[at].name);
        let has_checked_follower =
            stages.iter().any(|other| other.keys.checked_rows.is_some() && is_follower(other));
        stages[at].keys.checks_for_follower = has_checked_follower;
    }
}

fn stage_before<'a>(stage: &StageSpec, stages: &'a [StageSpec]) -> Option<&'a StageSpec> {
    let [input] = stage.from.as_slice() else { return None };
    let mut plugins = stage.plugins.iter().chain(stage.canary.as_ref().map(|canary| &canary.plugin));
    // A service must not get records that may be aborted. The checks of copied and inserted rows read topics.
    let needs_committed_input = stage.has_state()
        || stage.keys.copied_rows.is_some()
        || stage.keys.checked_upstream != 0
        || plugins.any(|plugin| !plugin.grants.http.is_empty());
    if needs_committed_input || !shares_commits(stage) {
        return None;
    }
    stages.iter().find(|writer| shares_commits(writer) && writer.to.contains(input))
}

fn shares_commits(stage: &StageSpec) -> bool {
    stage.keys.fuses && stage.runner.is_none() && stage.delivery == Delivery::ExactlyOnce
}
