//! Finds out what the plugins of a stage do with keys.

use millstream_description::{Groups, Keys, Takes};

use super::spec::{PipelineSpec, Repartition, StageDefinition};
use crate::stage::{Deletes, KeyUse};

/// The most records of a call to a plugin that reads state or runs a pattern for each record.
pub(super) const SLOW_RECORDS_MAX: usize = 256;

pub(super) fn key_use(spec: &PipelineSpec, stage: &StageDefinition) -> KeyUse {
    let is_compacted =
        spec.plan.as_ref().is_some_and(|plan| plan.deletes_behind_compaction(stage.name_in_file()));
    // Records that got their own keys back must not stay in the partitions of their groups.
    let mut keys = KeyUse { is_always_hashed: stage.reading.is_regrouped, is_compacted, ..KeyUse::default() };
    keys.broadcasts = stage.reading.is_regrouped && stage.repartition == Some(Repartition::Writer);
    keys.is_planned = spec.plan.is_some();
    for (used, deletes) in stage.plugins.iter().zip(&mut keys.deletes) {
        let plugin = &used.step.description;
        *deletes = used.step.deletes;
        keys.has_state_by_key |= plugin.groups == Some(Groups::Key);
        keys.is_always_hashed |= (plugin.keys == Keys::Hashed && spec.level > 1)
            || matches!(plugin.groups, Some(Groups::Equal(_)));
    }
    let sinks = spec.stages.iter().filter(|part| part.runner.is_some());
    let has_copy = sinks.flat_map(StageDefinition::descriptions).any(|sink| sink.takes != Takes::Any);
    keys.deleting_plugins = match stage.reading.is_regrouped {
        true if keys.broadcasts => stage.plugins.len(),
        // The others get the results of the first one.
        true => 1,
        // A sink deletes a row for this reason only if the file asks for it.
        false if stage.reading.stated.is_none() && has_copy => 0,
        false => keys
            .deletes
            .iter()
            .take_while(|deletes| matches!(deletes, Deletes::Checked | Deletes::Converted))
            .count(),
    };
    keys
}
