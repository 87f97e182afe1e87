//! Finds the parts that get the versions of each row in their order when their input has got more partitions.

use std::collections::BTreeSet;

use millstream_description::{Kind, Takes};
use millstream_planner::pipeline::order::bits;
use millstream_planner::pipeline::plan::writes;
use millstream_planner::pipeline::spec::{PipelineSpec, Repartition, StageDefinition};

use crate::batch::Position;
use crate::growth::CopiedRows;
use crate::stage::KeyUse;
use crate::state::CheckedRows;

/// Returns the records of a part's input whose order it keeps across [cuts](crate::growth). `all` are the pipelines that may
/// read its outputs, apart from its own.
pub fn ordered_rows(
    all: &[PipelineSpec],
    spec: &PipelineSpec,
    stage: &StageDefinition,
) -> Option<CopiedRows> {
    let plan = spec.plan.as_ref().filter(|_| can_wait(spec, stage))?;
    let writes_table = stage.to.iter().any(|(topic, _)| plan.kind_of(topic) == Some("table"));
    let copies_table = writes_table
        && !has_state(stage)
        && stage.piece.is_none()
        && stage.reading.stated != Some(Kind::Events);
    if copies_table {
        return Some(CopiedRows::All);
    }
    let others = all.iter().filter(|other| other.name != spec.name);
    let parts = others.chain([spec]).flat_map(|of| &of.stages).collect();
    Search { parts, seen: Vec::new(), ends_at_shuffles: true }.rows(stage)
}

/// Returns the inputs in which a part needs all versions of a row in one partition. `keys` has its other checks.
pub(super) fn checked_rows(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    keys: &KeyUse,
) -> Option<CheckedRows> {
    let plan = spec.plan.as_deref().filter(|plan| !plan.rules_of(stage.name_in_file()).is_legacy())?;
    // The ledger of a state with one input is checked instead.
    if stage.shuffle_input().is_some() || (keys.checked_keys.is_some() && stage.from.len() == 1) {
        return None;
    }
    if stage.checks_inserts() {
        return Some(CheckedRows { rows: CopiedRows::All, inputs: keys.only_inserts, stores_rows: true });
    }
    let rows = keys.ordered_rows.or(keys.copied_rows.filter(|_| stage.queue.is_some()))?;
    // The keys of other records need not be those of the sink's rows, and in the first edition they could be anywhere.
    let takes_all = rows == CopiedRows::Captured
        || stage.reads_rows()
        || (stage.runner.is_some() && (spec.edition > 1 || stage.queue.is_some()));
    let is_table = |topic: &str| plan.keeps_rows(topic) || plan.kind_of(topic) == Some("table");
    let inputs = bits(stage.from.iter().map(|(topic, _)| takes_all || is_table(topic)));
    Some(CheckedRows { rows, inputs, stores_rows: stage.queue.is_some() || keys.checked_keys.is_some() })
}

/// Returns the topics whose records these pipelines pass on to a topic, without knowing that their order matters. They know the
/// `readers`.
pub fn unordered_inputs_before<'a>(
    all: &'a [PipelineSpec],
    readers: &[PipelineSpec],
    topic: &'a str,
) -> BTreeSet<&'a str> {
    let (mut unordered, mut seen, mut open) = (BTreeSet::new(), BTreeSet::new(), vec![topic]);
    while let Some(topic) = open.pop() {
        for (spec, stage) in all.iter().flat_map(|spec| spec.stages.iter().map(move |stage| (spec, stage))) {
            if !writes(stage, topic) || has_state(stage) || stage.reading.stated == Some(Kind::Events) {
                continue;
            }
            let inputs = stage.from.iter().map(|(input, _)| input.as_str());
            open.extend(inputs.clone().filter(|input| seen.insert(*input)));
            if stage.shuffle_input().is_none() && ordered_rows(readers, spec, stage).is_none() {
                unordered.extend(inputs);
            }
        }
    }
    unordered
}

/// True if a stage keeps the order of rows as soon as a part of another pipeline needs it.
pub(super) fn can_order_for_others(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    can_wait(spec, stage) && !has_state(stage) && stage.runner.is_none() && stage.shuffle_output().is_none()
}

fn can_wait(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    let is_current = spec.plan.as_ref().is_some_and(|plan| !plan.rules_of(stage.name_in_file()).is_legacy());
    // The offsets of a queue pass records that still wait, and the keys of inserts lie in the input's partitions.
    is_current
        && stage.position == Position::Stream
        && stage.queue.is_none()
        && !stage.checks_inserts()
        && stage.shuffle_input().is_none()
}

fn has_state(stage: &StageDefinition) -> bool {
    stage.descriptions().any(|plugin| plugin.has_state && plugin.looks_up.is_none())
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
pub(super) fn copied_rows(spec: &PipelineSpec, part: &StageDefinition) -> Option<CopiedRows> {
    Search { parts: spec.stages.iter().collect(), seen: Vec::new(), ends_at_shuffles: false }.rows(part)
}

/// Follows the outputs of a part to those that keep rows.
struct Search<'a> {
    parts: Vec<&'a StageDefinition>,
    seen: Vec<&'a StageDefinition>,
    /// True if the shuffle of a table is one of them.
    ends_at_shuffles: bool,
}

impl<'a> Search<'a> {
    fn rows(&mut self, part: &'a StageDefinition) -> Option<CopiedRows> {
        if self.ends_at_shuffles && shuffles_rows_at(part).is_some() {
            return Some(CopiedRows::All);
        }
        if let Some(piece) = &part.piece {
            return piece.reads_table().then_some(CopiedRows::All);
        }
        if has_state(part) || self.seen.iter().any(|seen| std::ptr::eq(*seen, part)) {
            return None;
        }
        self.seen.push(part);
        match (part.reading.stated, part.runner.and(part.descriptions().next()).map(|sink| sink.takes)) {
            (Some(Kind::Events), _) => None,
            (Some(_), Some(_)) | (_, Some(Takes::Rows)) => Some(CopiedRows::All),
            (_, Some(Takes::MarkedRows)) => Some(CopiedRows::Captured),
            _ => {
                let mut readers = self.parts.clone();
                readers.retain(|reader| reader.from.iter().any(|(topic, _)| writes(part, topic)));
                readers.into_iter().filter_map(|reader| self.rows(reader)).max()
            }
        }
    }
}
