//! Finds the applied stages that take a table's changes as events: release 0.3 has applied them, or their input has become a
//! table since.

use std::collections::BTreeMap;

use millstream_description::{Description, Takes};

use super::super::problem::{Problems, Severity};
use super::super::spec::{PipelineSpec, PluginUse, StageDefinition};
use super::super::topics::TopicCatalogue;
use super::facts::of_cluster;
use super::planner::decide;
use crate::stage::Deletes;

/// Returns these stages of a pipeline, each with a warning. `all` are the applied pipelines.
pub fn outdated_stages(
    spec: &PipelineSpec,
    topics: &dyn TopicCatalogue,
    all: &[PipelineSpec],
) -> BTreeMap<String, String> {
    let mut facts = of_cluster(spec, topics, all);
    for part in &spec.stages {
        let as_it_runs = |plugin: &Description| match plugin.takes {
            Takes::Rows if part.runner.is_none() => Description { takes: Takes::Events, ..plugin.clone() },
            // Behind its shuffle, its inputs are one topic.
            _ if plugin.versions_of.is_some() => Description { takes: Takes::Changes, ..plugin.clone() },
            _ => plugin.clone(),
        };
        facts.descriptions.insert(part.name.clone(), part.descriptions().map(as_it_runs).collect());
    }
    let mut problems = Problems::new("");
    let parts = decide(spec, &facts, &mut problems);
    let adds_updates = |used: &PluginUse| {
        matches!(used.step.description.takes, Takes::Events | Takes::Rows)
            && problems.list.iter().any(|of| of.severity == Severity::Error && of.place == used.place)
    };
    let warning = |part: &StageDefinition| {
        let mut steps = parts[&part.name].deletes.iter().zip(part.descriptions());
        let fault = if part.plugins.iter().any(adds_updates) {
            "takes the updates of a table as new records"
        } else if spec.plan.is_none()
            && steps.any(|(deletes, of)| *deletes != Deletes::Ignored && !of.keeps_records)
        {
            "does not delete the rows of a table that it drops"
        } else {
            return None;
        };
        let remedy = "`millstream plan FILE` shows how to correct them; then apply the file again";
        Some((part.name.clone(), format!("it {fault}, so results can be wrong: {remedy}")))
    };
    spec.stages
        .iter()
        .filter(|part| part.runner.is_none() && !part.reading.is_regrouped)
        .filter_map(warning)
        .collect()
}
