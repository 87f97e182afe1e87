//! Finds the applied stages whose plans don't fit their inputs: release 0.3 has applied them, or an input has changed its
//! kind since.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millstream_base::gather::Gather as _;
use millstream_description::Takes;

use super::super::problem::{Problem, Problems, Severity};
use super::super::spec::{PipelineSpec, PluginUse, StageDefinition};
use super::changed_keys::joins_with_other_keys;
use super::facts::{TopicConfig, of_cluster};
use super::planner::decide;
use super::readers::check_readers;
use super::spreading::reordered_since;
use super::{PartPlan, Plan};
use crate::stage::Deletes;

#[derive(Debug, Clone)]
pub struct Outdated {
    pub message: String,
    /// False if the stage runs on with a warning.
    pub stops: bool,
}

/// By pipeline, and by the stage's name in its file.
pub type OutdatedStages = BTreeMap<String, BTreeMap<String, Outdated>>;

/// `all` are the applied pipelines.
pub fn outdated_stages(mut all: Vec<PipelineSpec>, config_of: TopicConfig<'_>) -> OutdatedStages {
    let mut found = OutdatedStages::new();
    // The rounds tell the plans of their new writers, so this comes first.
    let reordered =
        all.iter().map(|spec| (spec.name.clone(), reordered_since(spec, &spec.with_neighbours(&all))));
    let reordered = Vec::from_iter(reordered);
    // In each round, a new kind passes at least one more pipeline.
    for _ in 0..all.len() {
        let mut is_settled = true;
        for at in 0..all.len() {
            let spec = &all[at];
            let mut facts = of_cluster(spec, config_of, &spec.deciding_kinds(&all));
            let mut problems = Problems::new("");
            let Some(applied) = spec.plan.as_deref() else {
                let described =
                    spec.stages.iter().map(|of| (of.name.clone(), of.descriptions().cloned().collect()));
                facts.descriptions = described.gather();
                let parts = decide(spec, &facts, &mut problems);
                found.insert(spec.name.clone(), compare(spec, &parts, &problems));
                continue;
            };
            // A topic keeps its records, and so its kind, when its writer is deleted.
            let mut plan = Plan::clone(applied);
            plan.facts.origins.retain(|topic, _| !facts.foreign.contains_key(topic));
            plan.facts.origins.extend(facts.origins);
            plan.facts.foreign.extend(facts.foreign);
            plan.facts.kinds.extend(facts.kinds);
            plan.facts.compacted.extend(facts.compacted);
            if plan == *applied && plan.deployed.is_none() {
                continue;
            }
            plan.facts.on_events = facts.on_events;
            let parts = plan.derive_outputs(&spec.unsplit(), &mut problems);
            found.insert(spec.name.clone(), compare(spec, &parts, &problems));
            is_settled &= plan.parts == applied.parts;
            all[at].plan = Some(Arc::new(plan));
        }
        if is_settled {
            break;
        }
    }
    for spec in &all {
        let others = spec.with_neighbours(&all);
        if let Some(plan) = spec.plan.as_ref().filter(|_| spec.edition > 1) {
            let mut problems = Problems::new("");
            check_readers(&spec.unsplit(), &plan.facts, &others, &mut problems);
            for error in &problems.list {
                stop_at(spec, error, found.entry(spec.name.clone()).or_default());
            }
        }
        for join in joins_with_other_keys(spec, &others) {
            let message = "the key of one of its inputs has other columns now, or another writer, so it could pair the wrong rows: apply \
                           its file again, on workers with --replace";
            let outdated = Outdated { message: message.to_owned(), stops: true };
            found.entry(spec.name.clone()).or_default().insert(join, outdated);
        }
    }
    for (pipeline, stages) in reordered {
        for stage in stages {
            let message = "another pipeline reorders its input now, so the wrong records could pass: apply its file again";
            let outdated = Outdated { message: message.to_owned(), stops: true };
            found.entry(pipeline.clone()).or_default().insert(stage, outdated);
        }
    }
    found
}

/// Compares the stages as they run with the decisions and the problems of a new plan.
fn compare(
    spec: &PipelineSpec,
    parts: &BTreeMap<String, PartPlan>,
    problems: &Problems,
) -> BTreeMap<String, Outdated> {
    let errors = || problems.list.iter().filter(|problem| problem.severity == Severity::Error);
    let has_error = |place| errors().any(|error| error.place == place);
    let is_refused = |used: &PluginUse| {
        matches!(used.step.description.takes, Takes::Events | Takes::Rows) && has_error(used.place)
    };
    let mut found = BTreeMap::new();
    for part in spec.stages.iter().filter(|part| part.runner.is_none()) {
        let Some(new) = parts.get(&part.name).or(parts.get(part.name_in_file())) else { continue };
        let lacks_check = part
            .from
            .iter()
            .any(|(topic, _)| new.only_inserts.contains(topic) && !part.takes_only_inserts(topic));
        let lacks_origin = |(input, origins): (&String, &BTreeSet<String>)| {
            let checked = spec.plan.as_ref().and_then(|plan| plan.origins(part.name_in_file(), input));
            checked.is_none_or(|checked| !origins.is_subset(checked))
        };
        let misreads = new.is_regrouped != part.reading.is_regrouped
            || lacks_check
            || new.origins.iter().any(lacks_origin)
            || part.plugins.iter().any(is_refused);
        let fault = match (misreads, part.reading.is_regrouped) {
            _ if part.piece.is_some() && part.from.iter().any(|(_, place)| has_error(*place)) => {
                "has a query that was planned for another kind of input"
            }
            (true, true) => "takes records as the rows of a table, which they no longer are",
            (true, false) => "takes the updates of a table as new records",
            _ if missing_deletes(part, new) != Deletes::Ignored => {
                "does not delete the rows of a table that it drops"
            }
            _ => continue,
        };
        let message = format!(
            "it {fault}, so results can be wrong: apply its file again, after those of the pipelines before it; \
             `millstream plan FILE` shows what that changes"
        );
        found.insert(part.name_in_file().to_owned(), Outdated { message, stops: spec.plan.is_some() });
    }
    // The first edition has only warnings for doubts, and runs on.
    if spec.edition > 1 {
        errors().for_each(|error| stop_at(spec, error, &mut found));
    }
    found
}

/// Stops the parts that an error of a new plan concerns, unless they have another reason already.
fn stop_at(spec: &PipelineSpec, error: &Problem, found: &mut BTreeMap<String, Outdated>) {
    let is_named = |part: &&StageDefinition| {
        let topics = part.from.iter().chain(&part.to).map(|(_, place)| *place);
        let plugins = part.plugins.iter().map(|used| used.place);
        topics.chain(plugins).chain([part.place]).any(|place| place == error.place)
    };
    let message = format!(
        "its topics have changed since it was applied, and now {}: `millstream plan FILE` shows what to do",
        error.message
    );
    for part in spec.stages.iter().filter(is_named) {
        let outdated = Outdated { message: message.clone(), stops: true };
        found.entry(part.name_in_file().to_owned()).or_insert(outdated);
    }
}

impl Plan {
    /// True if a part deletes the rows that it drops, and the applied stage that it continues has not.
    pub fn adds_deletes(&self, part: &str, applied: &StageDefinition) -> bool {
        self.parts.get(part).is_some_and(|new| missing_deletes(applied, new) >= Deletes::Written)
    }
}

/// Returns the deletes that a new plan has, and an applied stage does not write.
fn missing_deletes(applied: &StageDefinition, new: &PartPlan) -> Deletes {
    let steps = applied.plugins.iter().map(|used| &used.step);
    let lacking = steps.filter(|step| !step.description.keeps_records && step.deletes == Deletes::Ignored);
    lacking.filter_map(|step| new.deletes.get(step.index?).copied()).max().unwrap_or_default()
}
