//! Warns of the stages that spread records whose order matters, and can't number them.

use millstream_description::Description;

use super::super::order::{is_gathered_later, numbering_of, passes_records, readers, spreads_results};
use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition};
use super::super::validate::World;
use super::Plan;
use super::facts::lineage;
use crate::stage::Numbers;

const LOST: &str = "records with equal times may have lost their order";
const UNLESS: &str = "unless each group stays in one partition";

pub(super) fn check_lost_order(spec: &PipelineSpec, plan: &Plan, world: &World<'_>, problems: &mut Problems) {
    let Ok(spec) = spec.with_plan(plan).map(|spec| spec.with_implied_topics(world.topics)) else { return };
    let partitions = |topic: &str| {
        let declared = spec.topics.iter().find(|of| of.name == topic).and_then(|of| of.partitions);
        declared.max(world.topics.partitions_of(topic))
    };
    let spreads = |part: &StageDefinition| {
        (passes_records(part) || spreads_results(part))
            && part.to.iter().map(|(to, _)| partitions(to)).filter(|count| *count != Some(1)).any(|count| {
                part.descriptions().any(Description::changes_keys)
                    || part.from.iter().any(|(from, _)| partitions(from) != count)
            })
    };
    for part in
        spec.stages.iter().filter(|of| spreads_results(of) && spreads(of) && is_gathered_later(&spec, of))
    {
        let message =
            format!("{LOST} behind stage {:?}: it gives new keys to the results of its state", part.name);
        problems.warning(
            part.place,
            message,
            Some(format!("set the keys in a stage of their own, {UNLESS}")),
        );
    }
    let pairs = world.others.iter().flat_map(|other| [(other, &spec), (&spec, other)]);
    for (before, behind) in pairs.filter(|(before, behind)| before.feeds(behind)) {
        for writer in &before.stages {
            let Some(topic) = unnumbered_topic(writer, before, behind) else { continue };
            let way = lineage(before, writer);
            let passing = way.iter().take_while(|part| passes_records(part)).count();
            if way
                .into_iter()
                .take(passing + 1)
                .skip(usize::from(!is_gathered_later(behind, writer)))
                .any(spreads)
            {
                let mut inputs = readers(&spec, writer).flat_map(|reader| &reader.from);
                let place = inputs.find(|(from, _)| from == topic).map_or(writer.place, |(_, place)| *place);
                let message =
                    format!("{LOST} in {topic}: one pipeline repartitions them, and another needs it");
                problems.warning(place, message, Some(format!("put both stages into one file, {UNLESS}")));
            }
        }
    }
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
