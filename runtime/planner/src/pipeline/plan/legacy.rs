//! The guards that only the parts of earlier releases need. `docs/reference/legacy-plans.md` lists their faults.

use std::collections::BTreeSet;

use millstream_description::Waits;

use super::super::order::{is_gathered_later, spreads_results};
use super::super::problem::Problems;
use super::super::spec::PipelineSpec;
use super::facts::{Cluster, adds_events, continues, rebuild_of};
use super::lost_order::warn;
use super::planner::continued_totals;
use super::spreading::Spreading;
use super::{Facts, Plan};

pub(super) fn check(spec: &PipelineSpec, plan: &Plan, cluster: &Cluster<'_>, problems: &mut Problems) {
    if spec.legacy_parts.is_empty() {
        return;
    }
    check_earlier_drops(spec, plan, cluster, problems);
    if let Ok(split) = spec.with_plan(plan).map(|split| split.with_implied_topics(cluster.topics)) {
        check_lost_order(Spreading { spec: &split, topics: Some(cluster.topics) }, problems);
    }
}

/// Returns the stages whose states have been made of events since before there were plans, and which continue behind a check.
pub(super) fn old_totals(spec: &PipelineSpec, facts: &Facts, all: &[PipelineSpec]) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let Some(applied) = all.iter().find(|other| other.name == spec.name) else { return names };
    for old in applied.stages.iter().filter(|old| adds_events(old)) {
        if applied.plan.as_ref().is_none_or(|plan| plan.has_old_totals(&old.name)) {
            names
                .extend(spec.stages.iter().filter(|part| continues(part, old)).map(|part| part.name.clone()));
        }
    }
    continued_totals(spec, facts, &names)
}

/// Returns the sinks of an applied pipeline that began before there were plans.
pub(super) fn old_sinks(applied: &PipelineSpec) -> BTreeSet<String> {
    let sinks = applied.stages.iter().filter(|old| old.runner.is_some()).map(|old| old.name.clone());
    applied.plan.as_ref().map_or_else(|| sinks.collect(), |plan| plan.facts.old_sinks.clone())
}

/// Says how to delete the rows that a stage has dropped before it wrote deletes. With the current rules, `apply`
/// rebuilds the stage instead.
fn check_earlier_drops(spec: &PipelineSpec, plan: &Plan, cluster: &Cluster<'_>, problems: &mut Problems) {
    let applied =
        cluster.others.iter().filter(|other| other.name == spec.name).flat_map(|other| &other.stages);
    let legacy = spec.stages.iter().filter(|part| plan.rules_of(&part.name).is_legacy());
    for part in legacy.filter(|part| !plan.is_regrouped(&part.name)) {
        let old = applied.clone().find(|old| continues(part, old));
        if old.is_some_and(|old| plan.adds_deletes(&part.name, old)) {
            let message = format!(
                "stage {:?} now deletes the rows that it drops, but not those that it has dropped so far",
                part.name
            );
            problems.warning(part.place, message, Some(rebuild_of(spec)));
        }
    }
}

/// Warns of the orders that the current rules would keep.
fn check_lost_order(own: Spreading<'_>, problems: &mut Problems) {
    for part in own.spec.stages.iter().filter(|part| part.reading.rules.is_legacy()) {
        let name = part.name_in_file();
        if spreads_results(part) && own.spreads(part) && is_gathered_later(own.spec, part) {
            let reason = format!("behind stage {name:?}: it gives new keys to the results of its state");
            warn(problems, part.place, &reason, "set the keys in a stage of their own");
        }
        let has_numbers = part.descriptions().any(|of| of.needs_order);
        let sorting = part.descriptions().find(|of| of.waits == Waits::ForOrder);
        let sorting = sorting.filter(|_| !has_numbers && part.sql.is_none());
        if let Some(before) = sorting.and_then(|plugin| own.ways_to(part, plugin).spreader) {
            let reason = format!("behind stage {before:?}, and stage {name:?} takes them as they arrive");
            let remedy = "if that matters, put branches, new keys and wider topics behind it";
            warn(problems, part.place, &reason, remedy);
        }
    }
}
