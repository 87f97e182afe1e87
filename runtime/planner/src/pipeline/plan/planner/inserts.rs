//! Lets a plugin that can't follow the changes of a table read the rows of a compacted topic, as long as none changes.
//!
//! Compaction only suggests a table: many such topics get each key once. So the plugin is not refused. Instead, the last
//! stage before it in whose input the keys still identify the rows stops at an update or a delete.

use std::collections::{BTreeMap, BTreeSet};

use millstream_description::{Description, Kind, Takes};

use super::{Edge, Facts, PipelineSpec, Planner, Position, Problems, StageDefinition, writes};
use crate::stage::Delivery;

/// By stage, the inputs from which it takes only inserts.
pub(super) type Checks = BTreeMap<String, BTreeSet<String>>;

/// Returns the checks that save stages from being refused.
pub(super) fn find_checks(spec: &PipelineSpec, facts: &Facts) -> Checks {
    let mut checks = Checks::new();
    // Checked records can pass another compacted topic, which then needs a check, too. Each round only adds checks.
    loop {
        let mut ignored = Problems::new("");
        let mut planner = Planner { checks: checks.clone(), ..Planner::new(spec, facts, &mut ignored) };
        planner.plan_all();
        for part in &spec.stages {
            if planner.lacks_events.contains(&part.name) {
                for (stage, topics) in planner.checks_for(part).unwrap_or_default() {
                    checks.entry(stage).or_default().extend(topics);
                }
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
        if self.checks.get(&part.name).is_some_and(|topics| topics.contains(topic)) {
            // They are like those of an ordinary topic now.
            return Edge { lacks: edge.lacks, ..Edge::default() };
        }
        edge
    }

    /// Returns the checked inputs of a part, with a warning for each.
    pub(super) fn report_checks(&mut self, part: &StageDefinition) -> BTreeSet<String> {
        let checked = self.checks.get(&part.name).cloned().unwrap_or_default();
        for (topic, place) in part.from.iter().filter(|(topic, _)| checked.contains(topic)) {
            let message = format!(
                "stage {:?} remembers each key of topic {topic}, and stops at an update or a delete, because the \
                 pipeline's results can't follow such a change",
                part.name
            );
            let remedy = "if each record is an event, write \"read: events\" in this stage".to_owned();
            self.problems.warning(*place, message, Some(remedy));
        }
        checked
    }

    /// Returns the checks after which a part gets no changes. `None` if its rows are known to change, or can't be checked.
    fn checks_for(&mut self, part: &'a StageDefinition) -> Option<Checks> {
        let mut checks = Checks::new();
        // With each part: true if a check behind it covers its outputs.
        let mut pending = vec![(part, false)];
        let mut seen = BTreeSet::new();
        while let Some((part, is_covered)) = pending.pop() {
            if part.reading.stated.is_some() {
                return None;
            }
            if !seen.insert((&part.name, is_covered)) {
                continue;
            }
            let versions = self.plugins_of(part).iter().find_map(|plugin| plugin.versions_of.as_ref());
            for (topic, _) in part.from.iter().filter(|(topic, _)| versions != Some(topic)) {
                let edge = self.checked_input(part, topic);
                if !edge.has_changes() {
                    continue;
                }
                let checks_here = !is_covered && edge.is_table() && can_keep_keys(part);
                if checks_here {
                    checks.entry(part.name.clone()).or_default().insert(topic.clone());
                }
                let is_covered = is_covered || checks_here;
                let writers = self.passing_writers(topic, is_covered)?;
                pending.extend(writers.into_iter().map(|writer| (writer, is_covered)));
            }
        }
        Some(checks)
    }

    /// Returns the parts of this file that pass changes on to a topic. `None` if the topic is known to have changes, or gets
    /// rows from outside the file that no check covers.
    fn passing_writers(&mut self, topic: &str, is_covered: bool) -> Option<Vec<&'a StageDefinition>> {
        let spec = self.spec;
        let own = spec.stages.iter().filter(|part| writes(part, topic));
        let own: Vec<_> = own.filter(|part| self.output_of(part).has_changes()).collect();
        let foreign = self.facts.foreign.get(topic).into_iter().flatten();
        let foreign: Vec<_> = foreign.filter(|edge| edge.has_changes()).collect();

        let makes_changes = |plugin: &Description| matches!(plugin.writes, Some(Kind::Table | Kind::Updates));
        let is_declared = self.facts.kinds.contains_key(topic);
        let has_own_results =
            own.iter().any(|part| part.sql.is_some() || self.plugins_of(part).iter().any(makes_changes));
        let has_foreign_results = foreign.iter().any(|edge| edge.is_marked || !edge.is_compacted);
        if is_declared || has_own_results || has_foreign_results {
            return None;
        }
        let comes_from_outside = own.is_empty() || !foreign.is_empty();
        (is_covered || !comes_from_outside).then_some(own)
    }
}

/// The keys are state, which only a stage with transactions has.
fn can_keep_keys(part: &StageDefinition) -> bool {
    part.position == Position::Stream && part.runner.is_none() && part.delivery == Delivery::ExactlyOnce
}
