//! Lets a plugin that can't follow the changes of a table read the rows of a compacted topic, as long as none changes.
//!
//! Compaction only suggests a table: many such topics get each key once. So the plugin is not refused. Instead, the last
//! stage before it in whose input the keys still identify the rows stops at an update or a delete. If no stage of the
//! file can do that, the pipeline gets stages that only check: see `origins`.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::{Description, Kind, Takes};

use super::{Edge, Facts, Origins, PipelineSpec, Planner, Position, Problems, StageDefinition, writes};
use crate::stage::Delivery;

const REMEDY: &str = "if each record is an event, write \"read: events\" in this stage";

/// By stage, the inputs from which it takes only inserts.
type OwnChecks = BTreeMap<String, BTreeSet<String>>;

#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Checks {
    own: OwnChecks,
    /// By stage, the inputs whose origins other stages check for it.
    upstream: BTreeMap<String, Origins>,
}

/// Returns the checks that save stages from being refused.
pub(super) fn find_checks(spec: &PipelineSpec, facts: &Facts) -> Checks {
    let mut checks = Checks::default();
    // Checked records can pass another compacted topic, which then needs a check, too. Each round only adds checks.
    loop {
        let mut ignored = Problems::new("");
        let mut planner = Planner { checks: checks.clone(), ..Planner::new(spec, facts, &mut ignored) };
        planner.plan_all();
        for part in &spec.stages {
            if !planner.lacks_events.contains(&part.name) {
                continue;
            }
            if let Some(own) = planner.checks_for(part) {
                for (stage, topics) in own {
                    checks.own.entry(stage).or_default().extend(topics);
                }
            } else if let Some(origins) = planner.origins_for(part) {
                checks.upstream.entry(part.name.clone()).or_default().extend(origins);
            }
        }
        if checks == planner.checks {
            return checks;
        }
    }
}

/// Returns those of `stages` that get the rows of a compacted topic, and can continue behind a check.
pub(in crate::pipeline::plan) fn continued_totals(
    spec: &PipelineSpec,
    facts: &Facts,
    stages: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut ignored = Problems::new("");
    let mut planner = Planner::new(spec, facts, &mut ignored);
    let mut continued = BTreeSet::new();
    for part in spec.stages.iter().filter(|part| stages.contains(&part.name)) {
        let has_totals = planner.plugins_of(part).iter().any(|plugin| plugin.takes == Takes::Rows);
        if has_totals && planner.checks_for(part).is_some_and(|checks| !checks.is_empty()) {
            continued.insert(part.name.clone());
        }
    }
    continued
}

impl<'a> Planner<'a> {
    /// Returns the records of a topic as a part's plugins get them.
    pub(super) fn checked_input(&mut self, part: &StageDefinition, topic: &str) -> Edge {
        let edge = self.topic(topic);
        if self.checks.own.get(&part.name).is_some_and(|topics| topics.contains(topic))
            || self.checks.upstream.get(&part.name).is_some_and(|origins| origins.contains_key(topic))
        {
            // They are like those of an ordinary topic now.
            return Edge { lacks: edge.lacks, ..Edge::default() };
        }
        edge
    }

    /// Returns the checked inputs of a part, with a warning for each.
    pub(super) fn report_checks(&mut self, part: &StageDefinition) -> BTreeSet<String> {
        let checked = self.checks.own.get(&part.name).cloned().unwrap_or_default();
        for (topic, place) in part.from.iter().filter(|(topic, _)| checked.contains(topic)) {
            let message = format!(
                "stage {:?} remembers each key of topic {topic}, and stops at an update or a delete, because the \
                 pipeline's results can't follow such a change",
                part.name
            );
            self.problems.warning(*place, message, Some(REMEDY.to_owned()));
        }
        checked
    }

    /// Does the same for the inputs that other stages check. An origin may be another team's, so it is not named.
    pub(super) fn report_origins(&mut self, part: &StageDefinition) -> Origins {
        let origins = self.checks.upstream.get(&part.name).cloned().unwrap_or_default();
        for (topic, place) in part.from.iter().filter(|(topic, _)| origins.contains_key(topic)) {
            let message = format!(
                "{topic} has rows of a compacted topic, and stage {:?} can't follow their changes, so an added stage \
                 remembers each key, and stops at an update or a delete",
                part.name
            );
            self.problems.warning(*place, message, Some(REMEDY.to_owned()));
        }
        origins
    }

    /// Returns the checks after which a part gets no changes. `None` if its rows are known to change, or if the stages of
    /// the file can't check them.
    fn checks_for(&mut self, part: &'a StageDefinition) -> Option<OwnChecks> {
        let mut checks = OwnChecks::new();
        // With each part: true if a check behind it covers its outputs.
        let mut pending = vec![(part, false)];
        let mut seen = BTreeSet::new();
        while let Some((part, is_covered)) = pending.pop() {
            if !seen.insert((&part.name, is_covered)) {
                continue;
            }
            for topic in self.changing_inputs(part)? {
                let checks_here = !is_covered && self.topic(topic).is_table() && can_keep_keys(part);
                if checks_here {
                    checks.entry(part.name.clone()).or_default().insert(topic.to_owned());
                }
                let is_covered = is_covered || checks_here;
                let writers = self.passing_writers(topic)?;
                let comes_from_outside = writers.is_empty() || self.foreign_changes(topic).next().is_some();
                if self.has_foreign_results(topic) || (comes_from_outside && !is_covered) {
                    return None;
                }
                pending.extend(writers.into_iter().map(|writer| (writer, is_covered)));
            }
        }
        Some(checks)
    }

    /// Returns the inputs from which a part gets changes. `None` if its file says how it reads them.
    pub(super) fn changing_inputs(&mut self, part: &'a StageDefinition) -> Option<Vec<&'a str>> {
        if part.reading.stated.is_some() {
            return None;
        }
        let versions = self.plugins_of(part).iter().find_map(|plugin| plugin.versions_of.as_deref());
        let inputs =
            part.from.iter().map(|(topic, _)| topic.as_str()).filter(|topic| versions != Some(topic));
        Some(inputs.filter(|topic| self.checked_input(part, topic).has_changes()).collect())
    }

    /// Returns the parts of this file that pass changes on to a topic. `None` if the file declares or makes its changes.
    pub(super) fn passing_writers(&mut self, topic: &str) -> Option<Vec<&'a StageDefinition>> {
        let spec = self.spec;
        let own = spec.stages.iter().filter(|part| writes(part, topic));
        let own: Vec<_> = own.filter(|part| self.output_of(part).has_changes()).collect();
        let makes_changes = |plugin: &Description| matches!(plugin.writes, Some(Kind::Table | Kind::Updates));
        let is_declared = self.facts.kinds.contains_key(topic);
        let has_results =
            own.iter().any(|part| part.sql.is_some() || self.plugins_of(part).iter().any(makes_changes));
        (!is_declared && !has_results).then_some(own)
    }

    pub(super) fn foreign_changes(&self, topic: &str) -> impl Iterator<Item = &Edge> {
        self.facts.foreign.get(topic).into_iter().flatten().filter(|edge| edge.has_changes())
    }

    /// True if another pipeline writes changes to a topic that more than compaction suggests.
    pub(super) fn has_foreign_results(&self, topic: &str) -> bool {
        self.foreign_changes(topic).any(|edge| edge.is_marked || !edge.is_compacted)
    }
}

/// The keys are state, which only a stage with transactions has.
fn can_keep_keys(part: &StageDefinition) -> bool {
    part.position == Position::Stream && part.runner.is_none() && part.delivery == Delivery::ExactlyOnce
}
