//! Follows a topic upstream, through the stages that keep its rows and so its columns.

use millstream_sql::Columns;

use super::super::spec::{PipelineSpec, PluginUse, StageDefinition, builtin_of};
use super::Facts;
use super::planner::writes;

/// Ends a cycle, which only a later check refuses.
const TOPICS_MAX: usize = 32;

/// A topic whose rows reach another one.
#[derive(Clone, Copy)]
pub struct Upstream<'a> {
    pub topic: &'a str,
    /// True if they are converted to JSON on their way.
    pub is_decoded: bool,
}

/// Returns the topic, the one from which it has all its rows, and so on. The plugins of `pipelines` must be described.
pub fn upstream<'a>(topic: &'a str, pipelines: &[&'a PipelineSpec]) -> Vec<Upstream<'a>> {
    let before = |after: &Upstream<'a>| {
        let parts = pipelines.iter().flat_map(|&spec| spec.stages.iter().map(move |part| (spec, part)));
        let mut writers = parts.filter(|(_, part)| writes(part, after.topic));
        let topic = writers.clone().next()?.1.from.first()?.0.as_str();
        let decodes = writers.clone().all(|(_, part)| part.descriptions().any(|plugin| plugin.decodes));
        let are_kept = writers.all(|(spec, part)| keeps_rows(spec, part, topic));
        are_kept.then_some(Upstream { topic, is_decoded: after.is_decoded || decodes })
    };
    std::iter::successors(Some(Upstream { topic, is_decoded: false }), before).take(TOPICS_MAX).collect()
}

/// Returns the columns of a planned query of this file, if its results reach the topic through other stages.
pub(super) fn columns_of_query(spec: &PipelineSpec, facts: &Facts, topic: &str) -> Option<Columns> {
    let mut spec = spec.clone();
    for part in &mut spec.stages {
        for (used, description) in part.plugins.iter_mut().zip(facts.descriptions.get(&part.name)?) {
            used.step.description.clone_from(description);
        }
    }
    let first = upstream(topic, &[&spec]).pop()?.topic;
    let writer = spec.stages.iter().find(|part| writes(part, first))?;
    Some(facts.queries.get(&writer.name)?.query.columns.clone())
}

fn keeps_rows(spec: &PipelineSpec, part: &StageDefinition, topic: &str) -> bool {
    let keeps = |used: &PluginUse| {
        let plugin = &used.step.description;
        // With a configuration, a decoder may write another shape than that of the topic's latest schema.
        let has_config = builtin_of(used, &spec.plugins).1.as_object().is_some_and(|keys| !keys.is_empty());
        !plugin.changes_keys() && (plugin.keeps_values || (plugin.decodes && !has_config))
    };
    part.runner.is_none()
        && part.sql.is_none()
        && !part.reading.changes_keys
        && part.from.iter().all(|(from, _)| from == topic)
        && part.plugins.iter().all(keeps)
}
