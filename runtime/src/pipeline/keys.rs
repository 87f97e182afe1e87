//! Finds out what the plugins of a stage do with keys.

use std::collections::BTreeSet;
use std::time::Duration;

use millstream_description::{Groups, Keys, Takes};

use super::flow::fills_table;
use super::ordered::{can_order_for_others, checked_rows, copied_rows, ordered_rows, shuffles_rows_at};
use crate::partitioner::fnv1a;
use crate::stage::{Deletes, KeyUse, PieceUse};
use crate::state::CheckedKeys;
use millstream_planner::pipeline::order::{bits, numbering_of, readers};
use millstream_planner::pipeline::spec::{PipelineSpec, PluginUse, Repartition, StageDefinition};
use millstream_planner::stage::Position;

/// The most records of a call to a plugin that reads state or runs a pattern for each record.
const SLOW_RECORDS_MAX: usize = 256;
/// The same if it looks up a partitioned table. The host keeps each key until the end of the call.
const LOOKUP_RECORDS_MAX: usize = 4096;

pub(super) fn call_records_max(stage: &StageDefinition, is_slow: bool) -> Option<usize> {
    let has_partitioned = stage.tables.iter().any(|table| table.is_partitioned);
    is_slow.then_some(SLOW_RECORDS_MAX).or(has_partitioned.then_some(LOOKUP_RECORDS_MAX))
}

pub(super) fn key_use(spec: &PipelineSpec, stage: &StageDefinition) -> KeyUse {
    let is_compacted =
        spec.plan.as_ref().is_some_and(|plan| plan.deletes_behind_compaction(stage.name_in_file()));
    // Records that got their own keys back must not stay in the partitions of their groups.
    let mut keys = KeyUse { is_always_hashed: stage.reading.is_regrouped, is_compacted, ..KeyUse::default() };
    keys.broadcasts = stage.reading.is_regrouped && stage.repartition == Some(Repartition::Writer);
    keys.edition = (spec.edition > 1).then_some(spec.edition);
    keys.only_inserts = stage.reading.only_inserts;
    keys.checked_upstream = stage.reading.checked_upstream;
    keys.guards_old_totals = stage.checks_inserts() && feeds_old_totals(spec, stage, &mut BTreeSet::new());
    keys.is_planned = spec.plan.is_some();
    keys.fuses = keys.is_planned && spec.optimize.fuse;
    keys.needs_confirmed_schemas = !stage.reading.rules.is_legacy();
    keys.commit_interval = commit_interval(spec, stage);
    keys.numbering = numbering_of(spec, stage);
    keys.takes_any_tie = spec.takes_any_tie;
    keys.is_reordered = spec.plan.as_ref().is_some_and(|plan| plan.is_reordered(&stage.name));
    for (used, deletes) in stage.plugins.iter().zip(&mut keys.deletes) {
        let plugin = &used.step.description;
        *deletes = used.step.deletes;
        keys.has_state_by_key |= plugin.groups == Some(Groups::Key);
        keys.is_always_hashed |= (plugin.keys == Keys::Hashed && spec.level > 1)
            || matches!(plugin.groups, Some(Groups::Equal(_)));
    }
    keys.checked_keys = checked_keys(stage);
    keys.spares_changes = bits(stage.plugins.iter().map(|used| used.step.spares_changes));
    keys.feeds_copy = stage.reading.stated.is_none() && feeds_copy(spec, stage, &mut BTreeSet::new());
    keys.copied_rows = copied_rows(spec, stage).filter(|_| keys.is_planned);
    keys.ordered_rows = ordered_rows(&[], spec, stage);
    keys.checks_all_keys = keys.is_planned && !stage.reading.rules.is_legacy();
    keys.checked_rows = checked_rows(spec, stage, &keys);
    keys.can_order_for_others = can_order_for_others(spec, stage);
    keys.shuffles_rows_at = shuffles_rows_at(stage);
    keys.deleting_plugins = match stage.reading.is_regrouped {
        true if keys.broadcasts => stage.plugins.len(),
        // The others get the results of the first one.
        true => 1,
        false => keys
            .deletes
            .iter()
            .take_while(|deletes| matches!(deletes, Deletes::Checked | Deletes::Converted))
            .count(),
    };
    plan_rejected_rows(spec, stage, &mut keys);
    keys.ticks = bits(stage.descriptions().map(|plugin| plugin.ticks));
    keys.starts = stage.descriptions().any(|plugin| plugin.starts);
    if let Some(piece) = &stage.piece {
        let reads_shuffle = stage.shuffle_input().is_some();
        let is_program = |used: &PluginUse| !used.step.is_function && !used.step.description.decodes;
        keys.is_always_hashed |= reads_shuffle;
        keys.broadcasts = piece.reads_table() && !piece.is_last();
        keys.deleting_plugins = if piece.reads_table() { stage.plugins.len() } else { 0 };
        keys.piece = Some(PieceUse {
            query: fnv1a(stage.name_in_file().as_bytes()),
            state_id: piece.query.state_id,
            is_single: piece.is_single(),
            is_last: piece.is_last(),
            functions: bits(stage.plugins.iter().map(|used| used.step.is_function)),
            needed_plugins: bits(
                stage.plugins.iter().map(|used| reads_shuffle || (!piece.is_last() && is_program(used))),
            ),
            needs_outputs: piece.query.pieces.len() > 1 || piece.reads_table(),
        });
    }
    keys
}

/// Returns `None` if no state is known to be kept by key, or if our own shuffle has placed the keys.
fn checked_keys(stage: &StageDefinition) -> Option<CheckedKeys> {
    // A check stage is no part of the file, and no release with the legacy rules had one.
    if stage.reading.rules.is_legacy() && !stage.is_check() {
        return None;
    }
    if stage.checks_inserts() && stage.from.len() == 1 {
        return Some(CheckedKeys::OfInput);
    }
    let is_shuffled = stage.piece.is_some() || stage.repartition == Some(Repartition::Reader);
    let at = stage
        .descriptions()
        .position(|plugin| plugin.groups == Some(Groups::Key))
        .filter(|_| !is_shuffled)?;
    let before = || stage.descriptions().take(at);
    Some(if before().any(|plugin| plugin.changes_keys()) {
        CheckedKeys::AsGiven
    } else if before().all(|plugin| plugin.keeps_records) {
        CheckedKeys::OfInput
    } else if before().any(|plugin| plugin.keys == Keys::Converted) {
        CheckedKeys::BeforeConversion
    } else {
        CheckedKeys::AsGiven
    })
}

/// A table has no outdated version of a rejected row, whoever reads it.
fn plan_rejected_rows(spec: &PipelineSpec, stage: &StageDefinition, keys: &mut KeyUse) {
    let (plan, part) = (spec.plan.as_deref(), stage.name_in_file());
    keys.skips_rejected_rows = !stage.reads_rows() && !plan.is_some_and(|plan| plan.copies_table(part));
    let is_chain = stage.runner.is_none() && stage.piece.is_none();
    let Some(plan) = plan.filter(|_| is_chain && !stage.reading.rules.is_legacy()) else { return };
    if stage.repartition == Some(Repartition::Writer) {
        keys.table_outputs = u64::from(keys.broadcasts);
        return;
    }
    // A view names its source in `to`.
    let is_table = |topic: &str| stage.position == Position::View || plan.kind_of(topic) == Some("table");
    let table_outputs = bits(stage.to.iter().map(|(topic, _)| is_table(topic)));
    if table_outputs == 0 || !plan.writes_table(part) || stage.position == Position::Ingest {
        return;
    }
    keys.table_outputs = table_outputs;
    let computing = stage.plugins.iter().rposition(|used| used.step.description.writes.is_some());
    keys.marks_rejected_rows = bits(stage.plugins.iter().enumerate().map(|(at, used)| {
        let gets_rows = computing.is_none_or(|computing| at > computing);
        gets_rows && !matches!(used.step.deletes, Deletes::Checked | Deletes::Converted)
    }));
    keys.is_compacted |= plan.writes_compacted_rows(part);
}

/// A stage that fills a table has none, because lookups would miss the rows that wait for their commit. Nor has a check
/// stage, for whose commits other stages wait.
fn commit_interval(spec: &PipelineSpec, stage: &StageDefinition) -> Duration {
    let interval = spec.optimize.commit_interval;
    if interval.is_zero() || stage.runner.is_some() || stage.is_check() || fills_table(spec, stage) {
        Duration::ZERO
    } else {
        interval
    }
}

/// True if the rows that a part reads reach totals that release 0.3 has begun.
fn feeds_old_totals<'a>(
    spec: &'a PipelineSpec,
    part: &'a StageDefinition,
    seen: &mut BTreeSet<&'a str>,
) -> bool {
    spec.plan.as_ref().is_some_and(|plan| plan.has_old_totals(&part.name))
        || (seen.insert(&part.name) && readers(spec, part).any(|reader| feeds_old_totals(spec, reader, seen)))
}

/// True if the rows that a part reads reach a sink that keeps them.
fn feeds_copy<'a>(spec: &'a PipelineSpec, part: &'a StageDefinition, seen: &mut BTreeSet<&'a str>) -> bool {
    if part.runner.is_some() {
        return part.descriptions().any(|sink| sink.takes != Takes::Any);
    }
    !part.reading.is_regrouped
        && part.piece.is_none()
        && seen.insert(&part.name)
        && readers(spec, part).any(|reader| feeds_copy(spec, reader, seen))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_planner::pipeline::spec::parse;

    #[test]
    fn no_stage_before_a_table_has_a_commit_interval() {
        let file = "pipeline: p\noptimize: {commit_interval: 1s}\nstages:
  clean: {from: raw, to: cleaned}
  fill: {from: cleaned, to: users}
  archive: {from: cleaned, to: archived}
  look: {from: orders, tables: {user: users}, plugin: builtin:enrich, config: {table: user}, to: out}";
        let spec = parse("p.yaml", file).unwrap();
        let waiting = spec.stages.iter().filter(|stage| !key_use(&spec, stage).commit_interval.is_zero());
        assert_eq!(Vec::from_iter(waiting.map(|stage| stage.name.as_str())), ["archive", "look"]);
    }
}
