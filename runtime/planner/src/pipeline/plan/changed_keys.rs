//! Follows the keys that other pipelines give to the inputs of applied joins and lookups.
//!
//! A reader that only lacks the field of a table's key learns it, and continues with its state. That field says only where
//! a row [shows the type of its key](millstream_value::key_field), and the rows that it has already are read like that, too.
//! A lookup also learns the columns of its table's key from their first writer.

use std::collections::BTreeMap;

use millstream_value::key::moved_places;

use super::super::problem::Problems;
use super::super::spec::{PipelineSpec, StageDefinition};
use super::Plan;
use super::key_columns::{JoinKey, join_keys, lookup_keys};
use crate::stage::KeyNames;

/// The keys that a new plan of an applied pipeline would have, by the names of its parts.
struct PresentKeys<'a> {
    plan: &'a Plan,
    joins: BTreeMap<String, JoinKey>,
    lookups: BTreeMap<String, KeyNames>,
}

impl PipelineSpec {
    /// True if it has a join or a lookup.
    pub fn compares_keys(&self) -> bool {
        let mut plugins = self.stages.iter().flat_map(StageDefinition::descriptions);
        plugins.any(|plugin| plugin.joins || plugin.joins_tables() || plugin.looks_up.is_some())
    }
}

impl<'a> PresentKeys<'a> {
    fn of(spec: &'a PipelineSpec, all: &[PipelineSpec]) -> Option<Self> {
        let plan = spec.plan.as_ref().filter(|_| spec.compares_keys())?;
        let unsplit = spec.unsplit();
        let joins = join_keys(&unsplit, &plan.facts, all, &mut Problems::new(""));
        Some(Self { plan, joins, lookups: lookup_keys(&unsplit, &plan.facts, all) })
    }
}

/// Returns the plan of an applied pipeline with the fields of which `all` pipelines make the keys of its tables. Returns
/// `None` if it has them already.
pub fn with_key_writers(spec: &PipelineSpec, all: &[PipelineSpec]) -> Option<Plan> {
    let PresentKeys { plan, joins, lookups } = PresentKeys::of(spec, all)?;
    let mut learned = plan.clone();
    for (join, now) in joins {
        let planned = plan.join_key(&join);
        if now.single_keys().next().is_some() && !now.is_missed_by(planned, spec.edition) {
            learned.facts.join_keys.insert(join, now);
        }
    }
    for (part, now) in lookups {
        let planned = plan.facts.lookup_keys.get(&part).cloned().unwrap_or_default();
        let mut names = planned.clone();
        // Otherwise the lookup stops. A restart would look its backlog up before a build has written the new rows.
        if planned.columns.is_empty() || now.columns.is_empty() || is_alike(&now, &planned, spec.edition) {
            // The keys of one column that a deleted writer has left keep their type.
            names.writer = now.writer.or(names.writer).filter(|_| now.columns.len() <= 1);
            (names.columns, names.record_width) = (now.columns, now.record_width.or(planned.record_width));
        }
        if names != planned {
            learned.facts.lookup_keys.insert(part, names);
        }
    }
    (learned != *plan).then_some(learned)
}

/// True if a lookup can continue when the key of its table has become another. Each row shows the field of a single column.
fn is_alike(now: &KeyNames, planned: &KeyNames, edition: u8) -> bool {
    now.columns.len() == planned.columns.len()
        && (edition == 1 || now.columns.len() == 1 || now.columns == planned.columns)
}

/// Returns the joins and lookups that were planned before another pipeline has given an input the key that it has now.
pub(super) fn joins_with_other_keys(spec: &PipelineSpec, all: &[PipelineSpec]) -> Vec<String> {
    let Some(PresentKeys { plan, mut joins, mut lookups }) = PresentKeys::of(spec, all) else {
        return Vec::new();
    };
    // A reader learns a new field before its writer has it. Another field is no evidence, so only a missing one stops it.
    joins.retain(|join, now| {
        let planned = plan.join_key(join);
        now.is_missed_by(planned, spec.edition) || now.new_keys(planned).next().is_some()
    });
    let places = |names: &KeyNames| moved_places(&names.table, &names.record);
    lookups.retain(|part, now| {
        let is_known = !now.record.is_empty() && !now.table.is_empty();
        let planned = plan.facts.lookup_keys.get(part).cloned().unwrap_or_default();
        (is_known && places(now) != places(&planned))
            || (now.writer.is_some() && planned.writer.is_none())
            || (!now.columns.is_empty()
                && (planned.columns.is_empty() || !is_alike(now, &planned, spec.edition)))
    });
    joins.into_keys().chain(lookups.into_keys()).collect()
}
