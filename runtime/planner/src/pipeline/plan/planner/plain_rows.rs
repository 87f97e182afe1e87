//! Keeps a table of plain rows a table, whatever its fields are called.
//!
//! A filter on the field `op` says that it takes changes as events, because it can't know its input. That is right for
//! Debezium's envelopes, and wrong for a row that has such a column. A compacted topic may have either. So the plan treats
//! the plugin like any other, and the host decides for each record: only plain rows get the deletes that follow from this.

use std::collections::BTreeMap;

use millstream_description::{Description, Reads, Takes};

use super::{
    Deletes, Facts, PartPlan, PipelineSpec, Planner, PluginUse, Problems, builtin_of, find_checks, may_drop,
};

/// Returns the facts in which such plugins map rows. `None` if the file has none.
pub(super) fn with_row_filters(spec: &PipelineSpec, facts: &Facts) -> Option<Facts> {
    let mut ignored = Problems::new("");
    let mut planner = Planner::new(spec, facts, &mut ignored);
    let mut changed: Option<Facts> = None;
    for part in &spec.stages {
        if part.runner.is_some() || facts.rules_of(&part.name).is_legacy() {
            continue;
        }
        let plugins = planner.plugins_of(part);
        for (at, (used, plugin)) in part.plugins.iter().zip(plugins).enumerate() {
            if !selects_by_fields(spec, used, plugin) {
                continue;
            }
            let edge =
                plugins[..at].iter().fold(planner.input_of(part), |edge, before| edge.after(before, ""));
            // Marked records are known to be captured changes.
            if !edge.is_marked {
                let all = &mut changed.get_or_insert_with(|| facts.clone()).descriptions;
                all.get_mut(&part.name).expect("its plugins are described")[at].takes = Takes::Any;
            }
        }
    }
    changed
}

/// Notes the plugins that write deletes only because of [`with_row_filters`]. `facts` are those from before it.
pub(super) fn spare_changes(spec: &PipelineSpec, facts: &Facts, parts: &mut BTreeMap<String, PartPlan>) {
    let mut ignored = Problems::new("");
    let mut planner = Planner { checks: find_checks(spec, facts), ..Planner::new(spec, facts, &mut ignored) };
    planner.plan_all();
    for (name, part) in parts {
        for (at, (for_rows, for_changes)) in part.deletes.iter().zip(&planner.parts[name].deletes).enumerate()
        {
            if *for_rows >= Deletes::Written && *for_changes == Deletes::Ignored {
                part.spares_changes.insert(at);
            }
        }
    }
}

/// True if only the fields that a plugin reads suggest that it takes changes.
fn selects_by_fields(spec: &PipelineSpec, used: &PluginUse, plugin: &Description) -> bool {
    // With this setting, the file itself says that deletes are not passed on.
    let tombstones = &builtin_of(used, &spec.plugins).1["tombstones"];
    let keeps_tombstones = tombstones.is_null() || tombstones == "keep";
    plugin.takes == Takes::Changes
        && plugin.reads == Reads::Json
        && !plugin.has_state
        && may_drop(plugin)
        && keeps_tombstones
}
