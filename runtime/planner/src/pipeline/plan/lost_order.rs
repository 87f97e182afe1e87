//! Warns of the stages that spread records whose order matters, and can't number them.

use std::collections::BTreeSet;

use millstream_description::{Description, Waits};

use super::super::order::{
    is_gathered_later, is_order_needed, needs_order, numbering_of, outputs, passes_records, readers,
    spreads_results,
};
use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, Repartition::Writer, StageDefinition};
use super::facts::Cluster;
use super::planner::lineage;
use super::{Plan, writes};
use crate::stage::Numbers;

const LOST: &str = "records with equal times may have lost their order";
const UNLESS: &str = "unless each group stays in one partition";

/// Returns the outputs that a pipeline numbers for other pipelines. Those of legacy parts stay as they are.
pub(super) fn ordered_topics(spec: &PipelineSpec, all: &[PipelineSpec]) -> BTreeSet<String> {
    let parts = spec.stages.iter().filter(|part| !spec.legacy_parts.contains(&part.name));
    let is_needed =
        |topic: &&String| all.iter().any(|other| spec.feeds(other) && is_order_needed(other, topic));
    parts.flat_map(outputs).filter(is_needed).cloned().collect()
}

pub(super) fn check_lost_order(
    spec: &PipelineSpec,
    plan: &Plan,
    cluster: &Cluster<'_>,
    problems: &mut Problems,
) {
    let Ok(spec) = spec.with_plan(plan).map(|spec| spec.with_implied_topics(cluster.topics)) else { return };
    let partitions = |topic: &str| {
        let shuffle = spec.stages.iter().find(|of| of.repartition == Some(Writer) && writes(of, topic));
        let topic = shuffle.and_then(|of| of.from.first()).map_or(topic, |(input, _)| input);
        let declared = spec.topics.iter().find(|of| of.name == topic).and_then(|of| of.partitions);
        declared.max(cluster.topics.partitions_of(topic))
    };
    let spreads_over = |part: &StageDefinition, to: &str| {
        let moves = part.descriptions().any(Description::changes_keys)
            || part.from.iter().any(|(from, _)| partitions(from) != partitions(to));
        moves && partitions(to) != Some(1) && (passes_records(part) || spreads_results(part))
    };
    let spreads = |part: &StageDefinition| part.to.iter().any(|(to, _)| spreads_over(part, to));
    let mut warn = |place, reason: String, remedy: &str| {
        problems.warning(place, format!("{LOST} {reason}"), Some(format!("{remedy}, {UNLESS}")));
    };
    for part in &spec.stages {
        let name = part.name_in_file();
        if spreads_results(part) && spreads(part) && is_gathered_later(&spec, part) {
            let reason = format!("behind stage {name:?}: it gives new keys to the results of its state");
            warn(part.place, reason, "set the keys in a stage of their own");
        }
        if let Some(before) = spreading_stage(&spec, part, spreads_over) {
            let reason = format!("behind stage {before:?}, and stage {name:?} takes them as they arrive");
            warn(part.place, reason, "if that matters, put branches, new keys and wider topics behind it");
        }
    }
    let pairs = cluster.others.iter().flat_map(|other| [(other, &spec), (&spec, other)]);
    for (before, behind) in pairs.filter(|(before, behind)| before.feeds(behind)) {
        for writer in &before.stages {
            let Some(topic) = unnumbered_topic(writer, before, behind) else { continue };
            let way = lineage(before, writer);
            let passing = way.iter().take_while(|part| passes_records(part)).count();
            let gathering = usize::from(!is_gathered_later(behind, writer));
            if way.into_iter().take(passing + 1).skip(gathering).any(spreads) {
                let mut inputs = readers(&spec, writer).flat_map(|reader| &reader.from);
                let place = inputs.find(|(from, _)| from == topic).map_or(writer.place, |(_, place)| *place);
                let reason = format!("in {topic}: one pipeline repartitions them, and another needs it");
                let is_replanned = before.name != spec.name && !writer.reading.rules.is_legacy();
                let remedy = match is_replanned && passes_records(writer) {
                    true => {
                        format!("apply pipeline {} again, so that it numbers its next records", before.name)
                    }
                    false => "put both stages into one file".to_owned(),
                };
                warn(place, reason, &remedy);
            }
        }
    }
}

/// For a legacy part that sorts records only by time: returns an earlier stage that sends those of a group different ways.
fn spreading_stage<'a>(
    spec: &'a PipelineSpec,
    part: &'a StageDefinition,
    spreads: impl Fn(&StageDefinition, &str) -> bool,
) -> Option<&'a str> {
    let sorting = part
        .descriptions()
        .find(|of| of.waits == Waits::ForOrder && !needs_order(part) && part.sql.is_none())?;
    let shuffle = spec.stages.iter().find(|of| of.repartitions_for(part));
    let mut seen = BTreeSet::from_iter(shuffle.unwrap_or(part).from.iter().map(|(topic, _)| topic));
    seen.retain(|topic| sorting.versions_of.as_ref().is_none_or(|versions| versions == *topic));
    // Each topic has a flag: true if the records of a group have one key there, and so one partition.
    let is_keyed = |topic| shuffle.is_none_or(|shuffle| keeps_keys(shuffle, topic, false));
    let mut open = Vec::from_iter(seen.iter().map(|topic| (*topic, is_keyed(topic))));
    while let Some((topic, is_keyed)) = open.pop() {
        for writer in spec.stages.iter().filter(|of| writes(of, topic)) {
            let stage = readers(spec, writer).find(|of| writer.repartitions_for(of)).unwrap_or(writer);
            let versions = stage.descriptions().find_map(|of| of.versions_of.as_ref());
            for (from, _) in writer.from.iter().filter(|(from, _)| Some(from) != versions) {
                let (keeps, passes) = (keeps_keys(writer, from, true), passes_records(writer));
                let stays = is_keyed || writer.to.is_empty() || (keeps && stage.name != writer.name);
                if (passes && !seen.insert(from)) || (!stays && spreads(writer, topic)) {
                    return Some(writer.name_in_file());
                }
                open.extend(passes.then_some((from, is_keyed && keeps)));
            }
        }
    }
    None
}

/// True if a part keeps the keys of an input. With `or_restores`, its shuffle may carry them in a header.
fn keeps_keys(part: &StageDefinition, topic: &str, or_restores: bool) -> bool {
    part.plugins.iter().all(|used| match used.config.as_ref().filter(|_| used.step.index.is_none()) {
        Some(shuffle) if or_restores && shuffle["key_header"].is_string() => true,
        Some(shuffle) => shuffle["by"].get(topic).unwrap_or(&shuffle["by"]).to_string().contains("\"$key\""),
        None => !used.step.description.changes_keys(),
    })
}

/// Returns an output of a part whose order matters in another pipeline, but not in its own.
fn unnumbered_topic<'a>(
    writer: &'a StageDefinition,
    own: &PipelineSpec,
    other: &PipelineSpec,
) -> Option<&'a String> {
    readers(other, writer).next()?;
    let (given, needed) = (numbering_of(own, writer), numbering_of(other, writer));
    let is_enough = given.adds() || (given.numbers == Numbers::Kept && !needed.adds());
    let lacking = !needed.other_topics & if is_enough { given.other_topics } else { u64::MAX };
    let (topic, _) = writer.to.get(lacking.trailing_zeros() as usize)?;
    (needed.numbers != Numbers::Ignored).then_some(topic)
}
