//! Finds the *origins* of an input that has changes: the last topics upstream in which keys still identify its rows.
//!
//! A view, an at-least-once stage or another pipeline can hide a change, by dropping it or giving it another key, and can't
//! check the rows for us. So a stage of the reader's own pipeline checks each origin: see `spec/check_stages.rs`.

use std::collections::BTreeSet;

use super::{Edge, Facts, Origins, PipelineSpec, Planner, Position, Problems, StageDefinition, outputs_in};

/// The ends of the ways that lead upstream within one pipeline.
#[derive(Default)]
struct Trace {
    origins: BTreeSet<String>,
    /// The topics from which the ways continue in other pipelines.
    foreign: BTreeSet<String>,
}

/// Returns the origins of the changes that pipelines other than `reader` write to a topic. `None` if their rows are known
/// to change, or can't be traced.
pub(in crate::pipeline::plan) fn foreign_origins(
    reader: &str,
    topic: &str,
    all: &[PipelineSpec],
) -> Option<BTreeSet<String>> {
    let applied = all.iter().find(|spec| spec.name == reader).and_then(|spec| spec.plan.as_ref());
    let known = applied.and_then(|plan| plan.facts.origins.get(topic));
    let mut origins = BTreeSet::new();
    let mut pending = vec![(reader, topic.to_owned())];
    let mut seen = BTreeSet::new();
    while let Some((reader, topic)) = pending.pop() {
        if !seen.insert((reader, topic.clone())) {
            continue;
        }
        let others = all.iter().filter(|other| other.name != reader);
        if others.clone().all(|other| outputs_in(other, &topic).is_empty()) {
            // Its writer was deleted, and only the reader's applied plan still knows where the rows came from.
            origins.extend(known?.iter().cloned());
        }
        for other in others {
            if outputs_in(other, &topic).iter().any(Edge::has_changes) {
                let trace = trace_in(other, &topic)?;
                origins.extend(trace.origins);
                pending.extend(trace.foreign.into_iter().map(|topic| (other.name.as_str(), topic)));
            }
        }
    }
    Some(origins)
}

/// Follows the changes that an applied pipeline writes to a topic. Without a plan, these are its own results.
fn trace_in(applied: &PipelineSpec, topic: &str) -> Option<Trace> {
    let plan = applied.plan.as_deref()?;
    let spec = applied.unsplit();
    let facts = Facts { descriptions: plan.running().clone(), ..plan.facts.clone() };
    let mut ignored = Problems::new("");
    let mut planner = Planner { parts: plan.parts.clone(), ..Planner::new(&spec, &facts, &mut ignored) };
    let inputs = planner.inputs_before(topic)?;
    planner.trace(inputs)
}

impl<'a> Planner<'a> {
    /// Returns the origins of each input of a part that has changes. `None` if rows are known to change, or the part can't
    /// wait for a check.
    pub(super) fn origins_for(&mut self, part: &'a StageDefinition) -> Option<Origins> {
        if part.position != Position::Stream {
            return None;
        }
        let mut found = Origins::new();
        for input in self.changing_inputs(part)? {
            let Trace { mut origins, foreign } = self.trace(vec![input])?;
            for topic in foreign {
                origins.extend(self.facts.origins.get(&topic)?.iter().cloned());
            }
            found.insert(input.to_owned(), origins);
        }
        Some(found)
    }

    fn trace(&mut self, topics: Vec<&'a str>) -> Option<Trace> {
        let mut trace = Trace::default();
        // With each topic: true if an origin lies behind it. The way then continues only to find known changes.
        let mut pending: Vec<_> = topics.into_iter().map(|topic| (topic, false)).collect();
        let mut seen = BTreeSet::new();
        while let Some((topic, is_covered)) = pending.pop() {
            if !seen.insert((topic, is_covered)) {
                continue;
            }
            let is_origin = !is_covered && self.topic(topic).is_table();
            // A compacted topic on the way has rows of its own, whatever its keys meant before it.
            if is_origin || (!is_covered && self.facts.compacted.contains(topic)) {
                trace.origins.insert(topic.to_owned());
            }
            let is_covered = is_covered || is_origin;
            if is_covered && self.has_foreign_results(topic) {
                return None;
            }
            if !is_covered && self.foreign_changes(topic).next().is_some() {
                trace.foreign.insert(topic.to_owned());
            }
            pending.extend(self.inputs_before(topic)?.into_iter().map(|input| (input, is_covered)));
        }
        Some(trace)
    }

    /// Returns the topics whose changes the parts of this file pass on to a topic.
    fn inputs_before(&mut self, topic: &str) -> Option<Vec<&'a str>> {
        let mut inputs = Vec::new();
        for writer in self.passing_writers(topic)? {
            inputs.extend(self.changing_inputs(writer)?);
        }
        Some(inputs)
    }
}
