//! Finds the captured changes that may be written out of order, when an enforced foreign key refuses their own order.
//!
//! Two sinks can wait for each other: one has a new parent and the delete of an old one, and the other moves a child
//! between them. So each commits the rows that it can, with a list of their offsets, and then tries the others again.
//! That is safe for a table whose content depends only on the last change of each key.

use std::collections::{BTreeMap, BTreeSet};

use crate::batch::{Batch, Shape, Step, Verb};
use crate::ties::Enforced;

/// Returns true if the steps of the enforced tables may be reordered. Then moves their TRUNCATEs to the end, so that the
/// later rows get a journal and need not wait for them.
pub(crate) fn prepare(batch: &mut Batch, enforced: &BTreeMap<String, Enforced>) -> bool {
    let is_enforced = |step: &Step| enforced.contains_key(&step.shape.table.quoted);
    // Epochs order only the records of one series.
    let mut series_of = BTreeMap::new();
    let mut has_one_series = |Shape { table, epoch, .. }: &Shape| {
        let series = epoch.map(|epoch| epoch.series);
        *series_of.entry(table.quoted.clone()).or_insert(series) == series
    };
    let is_possible = enforced.values().any(|found| found.may_await_copies)
        && batch.steps.iter().all(|step| {
            !is_enforced(step) || (is_independent(step, &batch.lines) && has_one_series(&step.shape))
        });
    if is_possible {
        batch.steps.sort_by_key(|step| is_enforced(step) && step.shape.verb == Verb::Truncate);
    }
    is_possible
}

/// Returns true if the result of a step does not depend on earlier ones.
fn is_independent(step: &Step, lines: &str) -> bool {
    let Shape { table, verb, columns, epoch, is_captured, shelf, .. } = &*step.shape;
    let is_whole = match verb {
        Verb::Insert | Verb::Update => false,
        Verb::Truncate => epoch.is_some(),
        Verb::Delete => true,
        Verb::Upsert | Verb::Merge => {
            let [_, old_key, key] = step.parts(lines);
            old_key == key
                && columns.len() == table.columns.iter().filter(|column| !column.is_generated).count()
        }
    };
    is_whole && *is_captured && !table.key.is_empty() && !table.ties.has_side_effects() && shelf.is_none()
}

/// Returns the steps to try. None overtakes a record that can't be read, because that may have the same key.
pub(crate) fn candidates(batch: &Batch, enforced: &BTreeMap<String, Enforced>) -> Vec<Step> {
    let end = batch.refused.keys().next().copied().unwrap_or(usize::MAX);
    let is_candidate = |step: &&Step| step.record < end && enforced.contains_key(&step.shape.table.quoted);
    batch.steps.iter().filter(is_candidate).cloned().collect()
}

/// Forgets the refusals of the steps whose rows a later step has deleted or replaced.
pub(crate) fn forgive_replaced(batch: &mut Batch) {
    let mut replaced = BTreeSet::new();
    for step in batch.steps.iter().rev().filter(|step| step.shape.verb != Verb::Truncate) {
        let [.., key] = step.parts(&batch.lines);
        let row = (&step.shape.table.quoted, key);
        if replaced.contains(&row) {
            batch.refused.remove(&step.record);
        } else if !batch.refused.contains_key(&step.record) {
            replaced.insert(row);
        }
    }
}
