//! Gathers the facts of a plan from the plugins, the topics and the other pipelines.

use std::collections::BTreeMap;

use millstream_description::{Description, Takes};

use super::super::order::numbering_of;
use super::super::problem::{Place, Problem, Problems};
use super::super::spec::{PipelineSpec, PluginUse, StageDefinition};
use super::super::topics::TopicCatalogue;
use super::edge::Edge;
use super::lost_order::check_lost_order;
use super::neighbours::Remembered;
use super::optional_state::remove_impossible_state;
use super::outdated::outdated_stages;
use super::planner::{decide, foreign_origins, kinds, outputs_in, writes};
use super::queries::{check_compacted_results, plan_queries};
use super::shuffle::{Shuffle, hash_new_keys, keep_shuffles};
use super::uncomputed::check_uncomputed;
use super::{Facts, PartPlan, Plan, VERSION, legacy};

pub(super) const POLICY: &str = "cleanup.policy";

/// Returns a setting of a topic.
pub(super) type TopicConfig<'a> = &'a dyn Fn(&str, &str) -> Option<String>;

/// The topics and the applied pipelines beside which a pipeline is planned.
#[derive(Clone, Copy)]
pub struct Cluster<'a> {
    pub topics: &'a dyn TopicCatalogue,
    /// They may include the applied version of the pipeline itself.
    pub others: &'a [PipelineSpec],
}

/// Plans a pipeline whose stages are [not split](PipelineSpec::unsplit). `describe` returns the description of each plugin
/// of a part, and `shuffles` has those of the stages that continue an earlier one.
pub fn make_plan(
    spec: &PipelineSpec,
    describe: &dyn Fn(&StageDefinition) -> Vec<Description>,
    applied: &Cluster<'_>,
    shuffles: &BTreeMap<String, Shuffle>,
) -> (Plan, Vec<Problem>) {
    let cluster = &Cluster { others: &spec.deciding_kinds(applied.others), ..*applied };
    let wider = &Cluster { others: &spec.with_neighbours(applied.others), ..*applied };
    let remembered = Remembered::of(spec, applied.others);
    let config_of: TopicConfig<'_> = &|topic, key| cluster.topics.config_of(topic, key);
    let mut facts = of_cluster(spec, config_of, cluster.others);
    remembered.iter().for_each(|remembered| remembered.keep_kinds(&mut facts));
    let names = spec.stages.iter().map(|part| part.name.clone());
    facts.current = names.filter(|name| !spec.legacy_parts.contains(name)).collect();
    let mut problems = Problems::new(&spec.file);
    for part in &spec.stages {
        if part.sql.is_some() {
            facts.descriptions.insert(part.name.clone(), Vec::new());
            continue;
        }
        let mut descriptions = describe(part);
        assert_eq!(descriptions.len(), part.plugins.len(), "each plugin has a description");
        remove_impossible_state(part, spec.edition, &mut descriptions, &mut problems);
        facts.descriptions.insert(part.name.clone(), descriptions);
    }
    let found = spec.found.iter().filter_map(|(topic, of)| Some((topic.clone(), of.columns.clone().ok()?)));
    facts.found.extend(found);
    plan_queries(spec, cluster.others, &mut facts, &mut problems);
    check_compacted_results(spec, &facts, config_of, &mut problems);
    facts.join_keys = super::key_columns::join_keys(spec, &facts, wider.others, &mut problems);
    facts.lookup_keys = super::key_columns::lookup_keys(spec, &facts, wider.others);
    super::former::check_moved_columns(spec, &facts, wider.others, &mut problems);
    super::readers::check_readers(spec, &facts, wider.others, &mut problems);
    facts.old_totals = legacy::old_totals(spec, &facts, cluster.others);
    hash_new_keys(spec, cluster.others, shuffles, &mut facts);
    keep_shuffles(spec, shuffles, &mut facts, &mut problems);
    // Only the stages for which it matters are noted, so that a second apply of a file gives the same plan.
    let mut on_events = std::mem::take(&mut facts.on_events);
    let anew = decide(spec, &facts, &mut Problems::new(&spec.file));
    facts.on_events.clone_from(&on_events);
    let parts = decide(spec, &facts, &mut problems);
    on_events.retain(|name| anew[name].is_regrouped);
    let is_regrouped =
        |part: &&StageDefinition| on_events.contains(&part.name) && parts[&part.name].is_regrouped;
    for part in spec.stages.iter().filter(is_regrouped) {
        warn_of_events(spec, part, &mut problems);
    }
    facts.on_events.retain(|name| anew[name].is_regrouped && !parts[name].is_regrouped);
    forget_unchecked_origins(&mut facts, &parts);
    facts.ordered = super::lost_order::ordered_topics(spec, wider.others);
    remembered.iter().for_each(|remembered| remembered.keep_numbers(&mut facts));
    let mut plan = Plan {
        version: VERSION,
        kinds: kinds(spec, &facts, &parts),
        facts,
        parts,
        deployed: None,
        may_narrow: true,
    };
    super::spreading::note_spreading(spec, &mut plan, wider);
    remembered.iter().for_each(|remembered| remembered.keep_lost_order(&mut plan.facts));
    check_uncomputed(spec, &plan, &mut problems);
    check_moved_inputs(spec, &plan, cluster, &mut problems);
    legacy::check(spec, &plan, cluster, &mut problems);
    check_other_readers(spec, &plan, applied, &mut problems);
    check_lost_order(spec, &plan, wider, &mut problems);
    (plan, problems.into_sorted())
}

fn warn_of_events(spec: &PipelineSpec, part: &StageDefinition, problems: &mut Problems) {
    let message = format!(
        "stage {:?} now reads a table, so it stops if it has state that was made of events",
        part.name
    );
    let remedy = format!("{}; or write \"read: events\" in the stage", rebuild_of(spec));
    problems.warning(part.place, message, Some(remedy));
}

/// They may be topics that the pipeline's team may not see, and nodes below level 5 can't read a plan that has any.
fn forget_unchecked_origins(facts: &mut Facts, parts: &BTreeMap<String, PartPlan>) {
    let checked = || parts.values().flat_map(|part| part.origins.values());
    facts.origins.retain(|_, origins| checked().any(|checked| origins.is_subset(checked)));
}

impl PipelineSpec {
    /// True if this pipeline writes an input of another one, and so should be planned first.
    pub fn feeds(&self, other: &Self) -> bool {
        let mut inputs = other.stages.iter().flat_map(|part| &part.from);
        self.name != other.name && inputs.any(|(topic, _)| self.stages.iter().any(|part| writes(part, topic)))
    }
}

/// True if a topic is compacted according to the file, or else according to the cluster.
pub(super) fn is_compacted(spec: &PipelineSpec, config_of: TopicConfig<'_>, topic: &str) -> bool {
    let declared = spec.topics.iter().find(|declared| declared.name == topic);
    let policy = declared.and_then(|of| of.config.get(POLICY).cloned()).or_else(|| config_of(topic, POLICY));
    policy.is_some_and(|policy| policy.contains("compact"))
}

pub(super) fn of_cluster(spec: &PipelineSpec, config_of: TopicConfig<'_>, all: &[PipelineSpec]) -> Facts {
    let mut facts = Facts::default();
    for (topic, _) in spec.stages.iter().flat_map(|part| part.from.iter().chain(&part.to)) {
        // The topic of a table is created as a compacted one.
        let is_implied = || {
            spec.implied_topics().iter().any(|(name, _)| name == topic)
                && (spec.config_for(topic).contains_key(POLICY) || spec.query_writing(topic).is_some())
        };
        if is_compacted(spec, config_of, topic) && !is_implied() {
            facts.compacted.insert(topic.clone());
        }
        let others = all.iter().filter(|other| other.name != spec.name);
        let edges: Vec<Edge> = others.flat_map(|other| outputs_in(other, topic)).collect();
        // A team that may only read a topic must not decide what it means to others.
        let is_writer = |other: &&PipelineSpec| {
            other.name != spec.name && other.stages.iter().any(|part| writes(part, topic))
        };
        let mut declaring = [spec].into_iter().chain(all.iter().filter(is_writer));
        facts.kinds.extend(declaring.find_map(|of| of.kinds.get(topic)).map(|kind| (topic.clone(), *kind)));
        if edges.iter().any(|edge| edge.has_changes() && !edge.is_marked) {
            facts.origins.extend(foreign_origins(&spec.name, topic, all).map(|found| (topic.clone(), found)));
        }
        if !edges.is_empty() {
            facts.foreign.insert(topic.clone(), edges);
        }
    }
    let Some(applied) = all.iter().find(|other| other.name == spec.name) else { return facts };
    facts.old_sinks = legacy::old_sinks(applied);
    for old in applied.stages.iter().filter(|old| adds_events(old)) {
        facts
            .on_events
            .extend(spec.stages.iter().filter(|part| continues(part, old)).map(|part| part.name.clone()));
    }
    facts
}

/// True if the results of a planned stage are right only on events.
pub(super) fn adds_events(stage: &StageDefinition) -> bool {
    let mut takes = stage.plugins.iter().map(|used| used.step.description.takes);
    stage.runner.is_none()
        && stage.sql.is_none()
        && !stage.reading.is_regrouped
        && takes.any(|of| matches!(of, Takes::Events | Takes::Rows))
}

/// Refuses another input for a stage that keeps the rows of a table.
fn check_moved_inputs(spec: &PipelineSpec, plan: &Plan, cluster: &Cluster<'_>, problems: &mut Problems) {
    let applied =
        cluster.others.iter().filter(|other| other.name == spec.name).flat_map(|other| &other.stages);
    for reader in applied.clone().filter(|reader| reader.reading.is_regrouped) {
        let Some(first) = applied.clone().find(|writer| writer.repartitions_for(reader)) else { continue };
        let mut heirs =
            spec.stages.iter().filter(|part| continues(part, reader) && plan.is_regrouped(&part.name));
        if let Some(part) =
            heirs.find(|part| first.from.iter().map(|of| &of.0).ne(part.from.iter().map(|of| &of.0)))
        {
            let message = format!(
                "stage {:?} would mix the rows of its old input with those of the new one",
                part.name
            );
            let remedy = "give it a new topic in \"to\" and a new name, without \"was\"";
            problems.error(part.place, message, Some(remedy.to_owned()));
        }
    }
}

pub(super) fn rebuild_of(spec: &PipelineSpec) -> String {
    format!("unless this apply rebuilds it, run `millstream pipeline rebuild {}` afterwards", spec.name)
}

/// Names the readers in other pipelines that were planned for another kind of input.
fn check_other_readers(spec: &PipelineSpec, plan: &Plan, cluster: &Cluster<'_>, problems: &mut Problems) {
    let fed: Vec<_> =
        cluster.others.iter().filter(|other| spec.feeds(other)).map(|other| &other.name).collect();
    let Some(Ok(planned)) = fed.first().map(|_| spec.with_plan(plan)) else { return };
    let others = cluster.others.iter().filter(|other| other.name != spec.name).cloned();
    let mut all = Vec::from_iter(others.chain([planned]));
    for at in 0..all.len() {
        if let Some(learned) = super::with_key_writers(&all[at], &all) {
            all[at].plan = Some(learned.into());
        }
    }
    for (other, stages) in outdated_stages(all, &|topic, key| cluster.topics.config_of(topic, key)) {
        for stage in stages.keys().filter(|_| fed.contains(&&other)) {
            let message = format!("{other}/{stage} was planned for another kind of input");
            problems.warning(Place::default(), message, Some(format!("apply pipeline {other} again")));
        }
    }
}

/// Counts the stages that number their records.
fn numbering(spec: &PipelineSpec) -> usize {
    spec.stages.iter().filter(|part| numbering_of(spec, part).adds()).count()
}

pub(super) fn continues(part: &StageDefinition, old: &StageDefinition) -> bool {
    part.name == old.name || part.was.as_ref().is_some_and(|was| was.stage == old.name)
}

/// Returns the description of a version that is to run. It is an error, with its remedy, if that would need another plan.
pub fn check_description(
    spec: &PipelineSpec,
    part: &StageDefinition,
    used: &PluginUse,
    mut actual: Description,
) -> Result<Description, (String, &'static str)> {
    const APPLY: &str = "put it into the file, and apply that";
    const OTHER_BY: &str =
        "has another \"by\" than the file, so its groups would be spread over several partitions";
    let planned = &used.step.description;
    let refusal =
        |what: &str, remedy| Err((format!("this version of plugin {:?} {what}", used.name), remedy));
    if spec.level > 1 && actual.groups != planned.groups {
        return refusal(OTHER_BY, "change \"by\" in the file, and apply it");
    }
    if let Some((plan, index)) = spec.plan.as_ref().zip(used.step.index).filter(|_| actual != *planned) {
        let mut facts = plan.facts.clone();
        if let Some(description) =
            facts.descriptions.get_mut(part.name_in_file()).and_then(|all| all.get_mut(index))
        {
            description.clone_from(&actual);
        }
        let mut problems = Problems::new("");
        let parts = decide(&spec.unsplit(), &facts, &mut problems);
        let mut pairs = parts.values().zip(plan.parts.values());
        if problems.error_count() > 0
            || pairs.any(|(new, old)| {
                new.deletes != old.deletes
                    || new.spares_changes != old.spares_changes
                    || new.is_regrouped != old.is_regrouped
                    || new.only_inserts != old.only_inserts
                    || new.origins != old.origins
            })
        {
            return refusal("treats tables in another way than the one that was applied", APPLY);
        }
        let split = spec.with_plan(&Plan { facts, ..Plan::clone(plan) });
        if split.as_ref().is_ok_and(|split| numbering(split) > numbering(spec)) {
            let warning =
                "earlier stages may reorder records with equal times: apply the file with this version";
            actual.warning.get_or_insert_with(|| warning.to_owned());
        }
        if split.is_ok_and(|split| split.stages.len() > spec.stages.len()) {
            return refusal(
                "changes keys before a plugin that groups by them, so its stage needs a shuffle",
                APPLY,
            );
        }
    }
    Ok(actual)
}
