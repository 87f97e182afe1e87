//! Lets a worker plan with the pipelines of other workers. Their stored plans count as they are.

use std::borrow::Cow;

use super::super::order::outputs;
use super::super::spec::PipelineSpec;
use super::Facts;
use super::planner::writes;

impl PipelineSpec {
    /// Returns the applied pipelines and its [`neighbours`](Self::neighbours).
    pub(super) fn with_neighbours<'a>(&self, applied: &'a [Self]) -> Cow<'a, [Self]> {
        self.neighbours.as_deref().map_or(applied.into(), |neighbours| [applied, neighbours].concat().into())
    }

    /// Returns the pipelines that decide if its inputs have events or rows. In release 0.4, a neighbour did not.
    pub(super) fn deciding_kinds<'a>(&self, applied: &'a [Self]) -> Cow<'a, [Self]> {
        if self.edition > 1 { self.with_neighbours(applied) } else { applied.into() }
    }
}

/// The facts of the applied plan. A worker plans its file at each start, when a neighbour may be retired or out of reach. The
/// records that this one has written are still there.
pub(super) struct Remembered<'a> {
    spec: &'a PipelineSpec,
    before: &'a Facts,
    /// The inputs for which no writer is known now.
    orphans: Vec<&'a String>,
}

impl<'a> Remembered<'a> {
    /// Returns `None` on brokers, and for a new pipeline.
    pub(super) fn of(spec: &'a PipelineSpec, applied: &'a [PipelineSpec]) -> Option<Self> {
        let all = || spec.neighbours.iter().flat_map(|neighbours| neighbours.iter()).chain([spec]);
        let own = applied.iter().find(|own| own.name == spec.name && spec.neighbours.is_some())?;
        let is_orphan = |topic: &&String| !all().flat_map(|of| &of.stages).any(|part| writes(part, topic));
        let inputs = spec.stages.iter().flat_map(|part| &part.from).map(|(topic, _)| topic);
        Some(Self { spec, before: &own.plan.as_ref()?.facts, orphans: inputs.filter(is_orphan).collect() })
    }

    pub(super) fn keep_kinds(&self, facts: &mut Facts) {
        for &topic in self.orphans.iter().filter(|_| self.spec.edition > 1) {
            let Some(edges) = self.before.foreign.get(topic) else { continue };
            facts.foreign.insert(topic.clone(), edges.clone());
            facts
                .origins
                .extend(self.before.origins.get(topic).map(|origins| (topic.clone(), origins.clone())));
            if let Some(kind) = self.before.kinds.get(topic) {
                facts.kinds.entry(topic.clone()).or_insert(*kind);
            }
        }
    }

    /// Goes on to number the outputs whose order a neighbour has needed.
    pub(super) fn keep_numbers(&self, facts: &mut Facts) {
        let current = self.spec.stages.iter().filter(|part| facts.current.contains(&part.name));
        facts
            .ordered
            .extend(current.flat_map(outputs).filter(|topic| self.before.ordered.contains(*topic)).cloned());
    }

    pub(super) fn keep_lost_order(&self, facts: &mut Facts) {
        for &topic in self.orphans.iter().filter(|_| !self.spec.takes_any_tie) {
            let Some(lost) = self.before.unordered.get(topic) else { continue };
            facts.unordered.insert(topic.clone(), *lost);
            facts.reordered.extend(self.before.reordered.intersection(&facts.current).cloned());
        }
    }
}
