//! Finds the stages through which records flow to a stage, in all pipelines.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::Description;
use millstream_port::Delivery;

use crate::batch::Position;
use crate::time::{Flow, FlowInput, FlowStage, Timing};
use millstream_planner::pipeline::plan::writes;
use millstream_planner::pipeline::spec::{PipelineSpec, StageDefinition};

/// A stage with its pipeline.
type Part<'a> = (&'a PipelineSpec, &'a StageDefinition);

/// Returns the flow to a stage; none if there is no such stage. No stage in it is paused.
pub fn flow_to<'a>(
    pipelines: impl IntoIterator<Item = &'a PipelineSpec>,
    pipeline: &str,
    stage: &str,
) -> Option<Flow> {
    let parts: Vec<Part<'_>> = parts(pipelines.into_iter()).collect();
    let is_meant = |part: &Part<'_>| part.0.name == pipeline && part.1.name == stage && is_stage(part.1);
    let mut flow = Flow::default();
    add(&parts, parts.iter().position(is_meant)?, &mut BTreeMap::new(), &mut flow);
    Some(flow)
}

/// Returns the sources and stages that fill the tables of a stage, each with its topic and behind those that fill its inputs.
/// Parts that need the stage's own outputs are left out.
pub fn table_writers<'a>(
    pipelines: &'a [PipelineSpec],
    pipeline: &str,
    stage: &str,
) -> Vec<(Part<'a>, &'a str)> {
    let parts: Vec<Part<'a>> = parts(pipelines.iter()).collect();
    let Some(own) = parts.iter().position(|part| part.0.name == pipeline && part.1.name == stage) else {
        return Vec::new();
    };
    let upstream = |topics: Vec<&'a String>| {
        let (mut seen, mut found) = (BTreeSet::new(), Vec::new());
        topics.into_iter().for_each(|topic| add_upstream(&parts, topic, &mut seen, &mut found));
        found
    };
    let tables = parts[own].1.tables.iter().map(|table| upstream(vec![&table.topic]));
    let is_independent = |at: usize| {
        at != own && upstream(inputs(parts[at].1).collect()).iter().all(|(before, _)| *before != own)
    };
    tables.flatten().filter(|(at, _)| is_independent(*at)).map(|(at, topic)| (parts[at], topic)).collect()
}

/// True if the outputs of a stage reach a table of its pipeline, directly or through other parts.
pub(super) fn fills_table(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    let parts: Vec<Part<'_>> = parts(std::iter::once(spec)).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for table in spec.stages.iter().flat_map(|part| &part.tables) {
        add_upstream(&parts, &table.topic, &mut seen, &mut found);
    }
    found.iter().any(|(at, _)| parts[*at].1.name == stage.name)
}

fn inputs(part: &StageDefinition) -> impl Iterator<Item = &String> {
    part.from.iter().map(|(topic, _)| topic).chain(part.tables.iter().map(|table| &table.topic))
}

fn add_upstream<'a>(
    parts: &[Part<'a>],
    topic: &'a str,
    seen: &mut BTreeSet<&'a str>,
    found: &mut Vec<(usize, &'a str)>,
) {
    if !seen.insert(topic) {
        return;
    }
    for (at, (_, part)) in parts.iter().enumerate().filter(|(_, (_, part))| writes(part, topic)) {
        inputs(part).for_each(|input| add_upstream(parts, input, seen, found));
        found.push((at, topic));
    }
}

fn parts<'a>(pipelines: impl Iterator<Item = &'a PipelineSpec>) -> impl Iterator<Item = Part<'a>> {
    pipelines.flat_map(|pipeline| pipeline.stages.iter().map(move |stage| (pipeline, stage)))
}

/// Sources and sinks write records of their own, as producers do.
fn is_stage(part: &StageDefinition) -> bool {
    part.position == Position::Stream && part.runner.is_none()
}

/// Returns the indexes of the stages that write a topic, or the source of a view.
fn writers<'a>(parts: &'a [Part<'_>], topic: &'a str) -> impl Iterator<Item = usize> {
    let view = parts.iter().find(|(_, part)| part.position == Position::View && part.name == topic);
    let topic = view.and_then(|(_, view)| view.from.first()).map_or(topic, |(source, _)| source);
    (0..parts.len())
        .filter(move |at| is_stage(parts[*at].1) && parts[*at].1.to.iter().any(|(to, _)| to == topic))
}

/// Adds a stage after those upstream of it, and returns its index in the flow. None for a circle, which no check lets pass.
fn add(
    parts: &[Part<'_>],
    at: usize,
    added: &mut BTreeMap<usize, Option<usize>>,
    flow: &mut Flow,
) -> Option<usize> {
    if let Some(index) = added.get(&at) {
        return *index;
    }
    added.insert(at, None);
    let (pipeline, stage) = parts[at];
    let mut inputs = Vec::new();
    for (topic, _) in &stage.from {
        let writers = writers(parts, topic).filter_map(|writer| add(parts, writer, added, flow)).collect();
        let has_source = parts.iter().any(|(_, part)| part.runner.is_some() && writes(part, topic));
        inputs.push(FlowInput { topic: topic.as_str().into(), writers, has_source });
    }
    let timing = match stage.time.field {
        Some(_) => Timing::Sets,
        None if stage.descriptions().any(|plugin| plugin.ticks) => Timing::Sets,
        None if stage.descriptions().all(|plugin| plugin.keeps_time) => Timing::Keeps,
        None => Timing::Unknown,
    };
    let sum =
        |time: fn(&Description) -> u64| stage.descriptions().map(time).fold(0, i64::saturating_add_unsigned);
    flow.stages.push(FlowStage {
        pipeline: pipeline.name.clone(),
        name: stage.name.clone(),
        group: stage.group.clone(),
        inputs,
        timing,
        delay_ms: sum(|plugin| plugin.delay_ms),
        wait_ms: sum(|plugin| plugin.wait_ms.unwrap_or(plugin.delay_ms)),
        is_paused: false,
        is_transactional: stage.delivery == Delivery::ExactlyOnce,
        awaits_producers: !stage.reading.rules.is_legacy(),
    });
    added.insert(at, Some(flow.stages.len() - 1));
    added[&at]
}

#[cfg(test)]
mod tests {
    use super::super::parse;
    use super::*;

    fn pipelines() -> [PipelineSpec; 2] {
        let first = "pipeline: a\nviews: {shown: {from: parsed, plugin: builtin:mask}}\n\
                     stages: {parse: {from: raw, plugin: builtin:access-log-parser, to: parsed}}\n";
        let second = "pipeline: b\nstages:\n  count: {from: parsed, by: status, time: time, to: counts,\n    \
                      plugin: builtin:aggregate, config: {window: 1m, grace: 2s}}\n  \
                      both: {from: [counts, shown, other], to: out}\n";
        [first, second].map(|text| parse("p.yaml", text).unwrap())
    }

    #[test]
    fn a_flow_leads_through_by_views_and_other_pipelines() {
        let flow = flow_to(&pipelines(), "b", "both").unwrap();
        let stages = flow.stages.iter().map(|stage| (stage.name.as_str(), stage.timing, stage.delay_ms));
        assert_eq!(
            stages.collect::<Vec<_>>(),
            [
                ("parse", Timing::Unknown, 0),
                ("count.by", Timing::Sets, 0),
                ("count", Timing::Keeps, 2000),
                ("both", Timing::Keeps, 0)
            ]
        );
        let writers: Vec<&[usize]> = flow.stages[3].inputs.iter().map(|input| &input.writers[..]).collect();
        assert_eq!(writers, [&[2][..], &[0], &[]]);
        assert_eq!(flow_to(&pipelines(), "a", "shown"), None);
    }
}
