//! Finds the stages that number their records, so that a plugin behind them can restore the order of their origin.

use std::collections::BTreeSet;

use millstream_description::{Description, Groups};

use super::plan::writes;
use super::spec::{PipelineSpec, StageDefinition};
use crate::stage::Numbers;

/// The part may be another pipeline's.
pub(super) fn numbers_of(spec: &PipelineSpec, part: &StageDefinition) -> Numbers {
    let mut behind = readers(spec, part);
    let seen = &mut BTreeSet::new();
    if !passes_records(part) {
        let is_read = behind.any(|reader| reaches_order(spec, reader, seen));
        return if is_read { Numbers::Removed } else { Numbers::Ignored };
    }
    // The last stage before the plugin writes each group to one partition, and so keeps its order.
    let is_needed = behind.any(|reader| !needs_order(reader) && reaches_order(spec, reader, seen));
    if is_needed { Numbers::Added } else { Numbers::Ignored }
}

/// False if its outputs are results of a state, which have an order of their own.
pub(super) fn passes_records(part: &StageDefinition) -> bool {
    let passes = |plugin: &Description| {
        !plugin.has_state
            || plugin.looks_up.is_some()
            || plugin.versions_of.is_some()
            || (matches!(plugin.groups, Some(Groups::Equal(_))) && plugin.writes.is_none())
    };
    part.runner.is_none()
        && part.plugins.iter().all(|used| used.step.index.is_none() || passes(&used.step.description))
}

fn needs_order(part: &StageDefinition) -> bool {
    part.descriptions().any(|plugin| plugin.needs_order)
}

/// True if the records that a part reads reach a plugin that needs their order.
fn reaches_order<'a>(
    spec: &'a PipelineSpec,
    part: &'a StageDefinition,
    seen: &mut BTreeSet<&'a str>,
) -> bool {
    needs_order(part)
        || (passes_records(part)
            && seen.insert(&part.name)
            && readers(spec, part).any(|reader| reaches_order(spec, reader, seen)))
}

pub(super) fn readers<'a>(
    spec: &'a PipelineSpec,
    part: &StageDefinition,
) -> impl Iterator<Item = &'a StageDefinition> {
    spec.stages.iter().filter(|reader| reader.from.iter().any(|(topic, _)| writes(part, topic)))
}
