//! Warns of the stages that spread records whose order matters, and can't number them.

use std::collections::BTreeSet;

use super::super::order::{
    is_gathered_later, is_order_needed, numbering_of, outputs, passes_records, readers, spreads_results,
};
use super::super::problem::{Place, Problems};
use super::super::spec::{PipelineSpec, StageDefinition};
use super::Plan;
use super::facts::Cluster;
use super::planner::lineage;
use super::spreading::Spreading;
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
    let own = Spreading { spec: &spec, topics: Some(cluster.topics) };
    let pairs = cluster.others.iter().flat_map(|other| [(other, &spec), (&spec, other)]);
    for (before, behind) in pairs.filter(|(before, behind)| before.feeds(behind) && !behind.takes_any_tie) {
        for writer in &before.stages {
            let Some(topic) = unnumbered_topic(writer, before, behind) else { continue };
            let way = lineage(before, writer);
            let passing = way.iter().take_while(|part| passes_records(part)).count();
            let gathering = usize::from(!is_gathered_later(behind, writer));
            if way.into_iter().take(passing + 1).skip(gathering).any(|part| own.spreads(part)) {
                let mut inputs = readers(&spec, writer).flat_map(|reader| &reader.from);
                let place = inputs.find(|(from, _)| from == topic).map_or(writer.place, |(_, place)| *place);
                let reason = format!("in {topic}: one pipeline repartitions them, and another needs it");
                let is_replanned = before.name != spec.name && !writer.reading.rules.is_legacy();
                let remedy = match is_replanned && (passes_records(writer) || spreads_results(writer)) {
                    true => {
                        format!("apply pipeline {} again, so that it numbers its next records", before.name)
                    }
                    false => "put both stages into one file".to_owned(),
                };
                warn(problems, place, &reason, &remedy);
            }
        }
    }
}

pub(super) fn warn(problems: &mut Problems, place: Place, reason: &str, remedy: &str) {
    problems.warning(place, format!("{LOST} {reason}"), Some(format!("{remedy}, {UNLESS}")));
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
