//! Finds the parts that get the versions of each row in their order when their input has got more partitions.

use std::collections::BTreeSet;

use millstream_description::{Kind, Takes};
use millstream_planner::pipeline::order::readers;
use millstream_planner::pipeline::spec::{PipelineSpec, Repartition, StageDefinition};

use crate::batch::Position;
use crate::state::CopiedRows;

/// Returns the records of a part's input whose order it keeps across [cuts](crate::growth).
pub fn ordered_rows(spec: &PipelineSpec, stage: &StageDefinition) -> Option<CopiedRows> {
    let plan = spec.plan.as_ref().filter(|plan| !plan.rules_of(stage.name_in_file()).is_legacy())?;
    // The offsets of a queue pass records that still wait, and the keys of inserts lie in the input's partitions.
    let can_wait = stage.position == Position::Stream && stage.queue.is_none() && !stage.checks_inserts();
    if !can_wait || stage.shuffle_input().is_some() {
        return None;
    }
    let has_state = stage.descriptions().any(|plugin| plugin.has_state && plugin.looks_up.is_none());
    let writes_table = stage.to.iter().any(|(topic, _)| plan.kind_of(topic) == Some("table"));
    let copies_table =
        writes_table && !has_state && stage.piece.is_none() && stage.reading.stated != Some(Kind::Events);
    match copies_table || shuffles_rows_at(stage).is_some() {
        true => Some(CopiedRows::All),
        false => copied_rows(spec, stage, &mut BTreeSet::new()),
    }
}

/// Returns the index of the plugin that writes the rows of a table to a shuffle, with their origins.
pub(super) fn shuffles_rows_at(stage: &StageDefinition) -> Option<usize> {
    let Some(piece) = &stage.piece else {
        let is_writer = stage.reading.is_regrouped && stage.repartition == Some(Repartition::Writer);
        return stage.plugins.len().checked_sub(1).filter(|_| is_writer);
    };
    let program =
        stage.plugins.iter().position(|used| !used.step.is_function && !used.step.description.decodes);
    program.filter(|_| piece.reads_table() && !piece.is_last())
}

/// Returns the records of a part's input that pass no state, and then replace rows in a sink or in a query.
pub(super) fn copied_rows<'a>(
    spec: &'a PipelineSpec,
    part: &'a StageDefinition,
    seen: &mut BTreeSet<&'a str>,
) -> Option<CopiedRows> {
    if let Some(piece) = &part.piece {
        return piece.reads_table().then_some(CopiedRows::All);
    }
    let has_state = part.descriptions().any(|plugin| plugin.has_state && plugin.looks_up.is_none());
    if has_state || !seen.insert(&part.name) {
        return None;
    }
    match (part.reading.stated, part.runner.and(part.descriptions().next()).map(|sink| sink.takes)) {
        (Some(Kind::Events), _) => None,
        (Some(_), Some(_)) | (_, Some(Takes::Rows)) => Some(CopiedRows::All),
        (_, Some(Takes::MarkedRows)) => Some(CopiedRows::Captured),
        _ => readers(spec, part).filter_map(|reader| copied_rows(spec, reader, seen)).max(),
    }
}
