//! Finds the stages that number their records, so that a plugin behind them can restore the order of their origin.

use std::collections::BTreeSet;

use millstream_description::{Description, Groups, Growth, Kind, Waits};

use super::plan::writes;
use super::spec::{PipelineSpec, PluginUse, StageDefinition};
use crate::stage::Position;
use crate::stage::{Numbering, Numbers};

/// The part may be another pipeline's.
pub fn numbering_of(spec: &PipelineSpec, part: &StageDefinition) -> Numbering {
    if !spec.stages.iter().any(needs_order) && ordered_topics(spec).next().is_none() {
        return Numbering::default();
    }
    let ways: Vec<_> = outputs(part).map(|topic| goals(spec, topic)).collect();
    let is_read = ways.iter().any(|goals| !goals.is_empty());
    // Under the current rules, the numbers may also come from another pipeline.
    let is_numbered = |topic| {
        (!part.reading.rules.is_legacy() || spec.stages.iter().any(|of| writes(of, topic)))
            && is_order_needed(spec, topic)
    };
    let numbers = match passes_records(part) {
        true if forks(spec, part, &ways) => Numbers::Forked,
        true if is_gathered_later(spec, part) => Numbers::Added,
        true if is_read => Numbers::Kept,
        false
            if !part.reading.rules.is_legacy() && spreads_results(part) && is_gathered_later(spec, part) =>
        {
            Numbers::Renewed
        }
        _ if is_read || part.from.iter().any(|(topic, _)| is_numbered(topic)) => Numbers::Removed,
        _ => Numbers::Ignored,
    };
    let keeping = match is_read && passes_records(part) {
        true => part.plugins.len(),
        false => plugin_with_need(part).unwrap_or(0),
    };
    let may_remove = |used: &PluginUse| used.step.index.is_some() || part.sql.is_some();
    let takes_numbers = needs_order(part) || (is_read && passes_records(part));
    let lost = |(topic, _): &(String, _)| spec.plan.as_ref().filter(|_| takes_numbers)?.lost_order(topic);
    Numbering {
        numbers,
        lost_inputs: bits(part.from.iter().map(|input| lost(input).is_some())),
        lost: part.from.iter().filter_map(lost).max(),
        keeping_plugins: bits(part.plugins[..keeping].iter().map(may_remove)),
        other_topics: bits(ways.iter().map(BTreeSet::is_empty)),
    }
}

pub fn bits(flags: impl Iterator<Item = bool>) -> u64 {
    (0..u64::BITS).zip(flags).map(|(at, flag)| u64::from(flag) << at).sum()
}

/// False for the last stage before the plugin, which writes each group to one partition, and so keeps its order.
pub(super) fn is_gathered_later(spec: &PipelineSpec, part: &StageDefinition) -> bool {
    let passes_on =
        |reader| passes_records(reader) && outputs(reader).any(|topic| is_order_needed(spec, topic));
    ordered_topics(spec).any(|topic| writes(part, topic)) || readers(spec, part).any(passes_on)
}

/// True if the records of a part's input have several ways to one of these goals.
fn forks(spec: &PipelineSpec, part: &StageDefinition, ways: &[BTreeSet<Goal<'_>>]) -> bool {
    let mut own = BTreeSet::new();
    let siblings = spec.stages.iter().filter(|of| {
        of.name != part.name && passes_records(of) && part.from.iter().any(|(topic, _)| reads(of, topic))
    });
    ways.iter().flatten().any(|goal| !own.insert(*goal))
        || (!own.is_empty() && siblings.flat_map(outputs).any(|topic| !goals(spec, topic).is_disjoint(&own)))
}

/// True if a part gives new keys to the results of its state. The legacy rules see no order in rows and windows.
pub(super) fn spreads_results(part: &StageDefinition) -> bool {
    let has_order = |state: &Description| match part.reading.rules.is_legacy() {
        true => state.writes != Some(Kind::Table) && state.grows_with != Some(Growth::Windows),
        false => part.sql.is_none(),
    };
    let mut plugins = part.descriptions().skip_while(|plugin| !plugin.has_state);
    !passes_records(part) && plugins.next().is_some_and(has_order) && plugins.any(Description::changes_keys)
}

/// False if its outputs are results of a state, which have an order of their own.
pub(super) fn passes_records(part: &StageDefinition) -> bool {
    let passes = |plugin: &Description| {
        !plugin.has_state
            || plugin.looks_up.is_some()
            || plugin.versions_of.is_some()
            || ((plugin.keeps_values || matches!(plugin.groups, Some(Groups::Equal(_))))
                && plugin.writes.is_none())
    };
    part.runner.is_none()
        && (part.sql.is_none() || maps_events(part))
        && !part.descriptions().any(|plugin| plugin.needs_order)
        && part.plugins.iter().all(|used| used.step.index.is_none() || passes(&used.step.description))
}

/// True for a query that makes its results of one event each. A legacy one counts them as new records.
fn maps_events(part: &StageDefinition) -> bool {
    !part.reading.rules.is_legacy()
        && part.query().is_some_and(|query| query.pieces.len() == 1 && !query.is_table)
}

fn needs_order(part: &StageDefinition) -> bool {
    plugin_with_need(part).is_some()
}

/// Returns the index of the first plugin that needs the order. One that sorts records by time needs it for equal times.
fn plugin_with_need(part: &StageDefinition) -> Option<usize> {
    let numbers_ties = !part.reading.rules.is_legacy() && part.sql.is_none();
    part.descriptions()
        .position(|plugin| plugin.needs_order || (numbers_ties && plugin.waits == Waits::ForOrder))
}

/// Returns the outputs of a pipeline whose order another pipeline needs.
fn ordered_topics(spec: &PipelineSpec) -> impl Iterator<Item = &String> {
    spec.plan.iter().flat_map(|plan| plan.ordered_topics())
}

/// True if the records of a topic reach a plugin that needs their order.
pub(super) fn is_order_needed(spec: &PipelineSpec, topic: &str) -> bool {
    !goals(spec, topic).is_empty()
}

/// True if the records of a topic reach another pipeline that needs their order.
pub(super) fn is_ordered_for_others(spec: &PipelineSpec, topic: &str) -> bool {
    goals(spec, topic).contains(&Goal::OtherPipeline)
}

/// A place at which the order of records is needed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Goal<'a> {
    Part(&'a str),
    OtherPipeline,
}

/// Returns the goals that the records of a topic reach. A plugin that sorts records is one, and also passes them on.
fn goals<'a>(spec: &'a PipelineSpec, topic: &str) -> BTreeSet<Goal<'a>> {
    let (mut found, mut seen, mut open) = (BTreeSet::new(), BTreeSet::new(), vec![topic]);
    while let Some(topic) = open.pop() {
        if ordered_topics(spec).any(|ordered| ordered == topic) {
            found.insert(Goal::OtherPipeline);
        }
        for part in spec.stages.iter().filter(|part| reads(part, topic)) {
            if needs_order(part) {
                found.insert(Goal::Part(&part.name));
            }
            if passes_records(part) && seen.insert(&part.name) {
                open.extend(outputs(part).map(String::as_str));
            }
        }
    }
    found
}

pub(super) fn outputs(part: &StageDefinition) -> impl Iterator<Item = &String> {
    part.to.iter().map(|(topic, _)| topic).chain((part.position == Position::View).then_some(&part.name))
}

fn reads(part: &StageDefinition, topic: &str) -> bool {
    part.from.iter().any(|(from, _)| from == topic)
}

pub fn readers<'a>(
    spec: &'a PipelineSpec,
    part: &StageDefinition,
) -> impl Iterator<Item = &'a StageDefinition> {
    spec.stages.iter().filter(|reader| reader.from.iter().any(|(topic, _)| writes(part, topic)))
}
