//! Follows the kinds of records through a file, and decides where rows are regrouped and deleted. It is a pure function
//! of the file and the facts.

mod inserts;
mod origins;
mod plain_rows;
mod sql;

use std::collections::{BTreeMap, BTreeSet};

use millstream_base::gather::Gather as _;
use millstream_description::{Description, Groups, Keys, Kind, Takes};

pub(super) use self::inserts::continued_totals;
use self::inserts::{Checks, find_checks};
pub(super) use self::origins::foreign_origins;
use self::plain_rows::{spare_changes, with_row_filters};
pub(super) use self::sql::query_input;
use super::super::problem::{Place, Problems};
use super::super::spec::{PipelineSpec, PluginUse, StageDefinition, builtin_of};
use super::edge::{Edge, maps_rows, may_drop};
use super::optional_state::lacking_field;
use super::{Facts, Origins, PartPlan};
use crate::stage::Deletes;
use crate::stage::Position;

struct Planner<'a> {
    /// No stage of it is split.
    spec: &'a PipelineSpec,
    facts: &'a Facts,
    parts: BTreeMap<String, PartPlan>,
    checks: Checks,
    /// The stages that were refused because they would take updates as new records.
    lacks_events: BTreeSet<String>,
    problems: &'a mut Problems,
}

pub(super) fn decide(
    spec: &PipelineSpec,
    facts: &Facts,
    problems: &mut Problems,
) -> BTreeMap<String, PartPlan> {
    let stated = with_stated_tables(spec, facts);
    let for_rows = with_row_filters(spec, &stated);
    let facts = for_rows.as_ref().unwrap_or(&stated);
    let mut planner = Planner { checks: find_checks(spec, facts), ..Planner::new(spec, facts, problems) };
    planner.plan_all();
    if for_rows.is_some() {
        spare_changes(spec, &stated, &mut planner.parts);
    }
    planner.parts
}

fn with_stated_tables(spec: &PipelineSpec, facts: &Facts) -> Facts {
    let mut facts = facts.clone();
    // A plugin can only guess from its configuration that changes are meant as events.
    for part in spec.stages.iter().filter(|part| part.reading.stated == Some(Kind::Table)) {
        for plugin in facts.descriptions.get_mut(&part.name).into_iter().flatten() {
            if plugin.takes == Takes::Changes && !plugin.has_state {
                plugin.takes = Takes::Any;
            }
        }
    }
    facts
}

/// Returns the known kinds of a file's topics, after the decisions for its parts.
pub(super) fn kinds(
    spec: &PipelineSpec,
    facts: &Facts,
    parts: &BTreeMap<String, PartPlan>,
) -> BTreeMap<String, Kind> {
    let mut ignored = Problems::new("");
    let mut planner = Planner { parts: parts.clone(), ..Planner::new(spec, facts, &mut ignored) };
    let topics = spec.stages.iter().flat_map(|part| part.from.iter().chain(&part.to));
    topics.filter_map(|(topic, _)| Some((topic.clone(), planner.topic(topic).kind?))).gather()
}

/// True if the records of a topic or view are outputs of this part.
pub fn writes(part: &StageDefinition, topic: &str) -> bool {
    match part.position {
        Position::Stream => part.to.iter().any(|(to, _)| to == topic),
        Position::View => part.name == topic,
        Position::Ingest => false,
    }
}

pub(super) fn reads(part: &StageDefinition, topic: &str) -> bool {
    part.position != Position::Ingest && part.from.iter().any(|(from, _)| from == topic)
}

/// Returns what the parts of an applied pipeline write to a topic.
pub(super) fn outputs_in(other: &PipelineSpec, topic: &str) -> Vec<Edge> {
    let unplanned = |edge: Edge, plugin: &Description| match edge.has_changes() && may_drop(plugin) {
        true => Edge { dropped_by: Some(String::new()), ..edge.broken("") },
        false => edge.after(plugin, ""),
    };
    let output =
        |part: &StageDefinition| match other.plan.as_ref().and_then(|plan| plan.parts.get(&part.name)) {
            Some(planned) => planned.writes.clone(),
            None => lineage(other, part)
                .into_iter()
                .rev()
                .flat_map(StageDefinition::descriptions)
                .fold(Edge::default(), unplanned),
        };
    other.stages.iter().filter(|part| writes(part, topic)).map(|part| output(part).foreign(topic)).collect()
}

/// Returns a part, a writer of its input, a writer of that one's, and so on.
pub(super) fn lineage<'a>(spec: &'a PipelineSpec, part: &'a StageDefinition) -> Vec<&'a StageDefinition> {
    let writer = |of: &&'a StageDefinition| {
        spec.stages.iter().find(|before| of.from.iter().any(|(topic, _)| writes(before, topic)))
    };
    std::iter::successors(Some(part), writer).take(spec.stages.len()).collect()
}

/// True if a plugin takes each change as an event, although its stage does not ask for that.
fn makes_events_of_changes(part: &StageDefinition, plugin: &Description, edge: &Edge) -> bool {
    writes_events_for(plugin, edge) && part.reading.stated.is_none()
}

fn writes_events_for(plugin: &Description, edge: &Edge) -> bool {
    plugin.takes == Takes::Any && plugin.writes == Some(Kind::Events) && edge.has_changes()
}

fn sink_keeps_rows(sink: &Description, edge: &Edge) -> bool {
    sink.takes == Takes::Rows || (sink.takes == Takes::MarkedRows && edge.is_marked)
}

impl<'a> Planner<'a> {
    fn new(spec: &'a PipelineSpec, facts: &'a Facts, problems: &'a mut Problems) -> Self {
        Self {
            spec,
            facts,
            parts: BTreeMap::new(),
            checks: Checks::default(),
            lacks_events: BTreeSet::new(),
            problems,
        }
    }

    fn plan_all(&mut self) {
        for part in &self.spec.stages {
            self.output_of(part);
        }
    }

    fn plugins_of(&self, part: &StageDefinition) -> &'a [Description] {
        self.facts.descriptions.get(&part.name).map_or(&[], Vec::as_slice)
    }

    fn doubt(&mut self, place: Place, message: String, remedy: String) {
        self.problems.doubt(self.spec.edition, place, message, remedy);
    }

    fn label(&self, part: &StageDefinition) -> String {
        format!("{}/{}", self.spec.name, part.name)
    }

    /// Returns the outputs of each part that writes a topic.
    fn outputs_to(&mut self, topic: &str) -> Vec<Edge> {
        let mut edges = self.facts.foreign.get(topic).cloned().unwrap_or_default();
        let spec = self.spec;
        edges.extend(spec.stages.iter().filter(|part| writes(part, topic)).map(|part| self.output_of(part)));
        edges
    }

    fn topic(&mut self, topic: &str) -> Edge {
        Edge::of_topic(
            topic,
            self.outputs_to(topic),
            self.facts.kinds.get(topic).copied(),
            self.facts.compacted.contains(topic),
        )
    }

    /// Returns the setting of a part with which it can't read a table as one.
    fn obstacle(&self, part: &StageDefinition) -> Option<&'static str> {
        let has_own_groups =
            self.plugins_of(part).iter().any(|of| matches!(of.groups, Some(Groups::Fields(_))));
        let states = self.plugins_of(part).iter().filter(|plugin| plugin.has_state).count();
        let obstacles = [
            (states > 1, "has two plugins with state, which need two stages for a table"),
            (
                part.from.len() > 1 && !self.joins_tables(part),
                "reads several topics, whose keys may be equal",
            ),
            (part.time.field.is_some(), "has \"time\", which a tombstone lacks"),
            (part.reading.changes_keys && !has_own_groups, "changes the keys of a table with its \"by\""),
        ];
        obstacles.into_iter().find_map(|(holds, obstacle)| holds.then_some(obstacle))
    }

    fn joins_tables(&self, part: &StageDefinition) -> bool {
        self.plugins_of(part).iter().any(Description::joins_tables)
    }

    /// Returns the inputs of a join as one table, or else one that is no table.
    fn tables_of(&mut self, part: &StageDefinition) -> Edge {
        let mut all = Edge { kind: Some(Kind::Table), ..Edge::default() };
        for (topic, _) in &part.from {
            let edge = part
                .reading
                .stated
                .into_iter()
                .fold(self.topic(topic), |edge, kind| edge.stated(kind, String::new()));
            if !edge.has_changes() {
                return Edge { cause: format!("topic {topic} has events"), ..edge };
            }
            if !edge.is_table() {
                return edge;
            }
            all.lacks = all.lacks.or(edge.lacks);
            all.is_compacted |= edge.is_compacted;
            all.filtered_by = all.filtered_by.or(edge.filtered_by);
        }
        all
    }

    fn input_of(&mut self, part: &StageDefinition) -> Edge {
        if self.joins_tables(part) {
            let obstacle = self.obstacle(part).map(|obstacle| format!("{} {obstacle}", self.label(part)));
            return obstacle.iter().fold(self.tables_of(part), |edge, obstacle| edge.broken(obstacle));
        }
        let inputs = part.from.iter().filter(|_| part.position != Position::Ingest);
        let versions = self.plugins_of(part).iter().find_map(|plugin| plugin.versions_of.as_ref());
        let mut edges = Vec::new();
        for (topic, place) in inputs {
            let edge = self.checked_input(part, topic);
            if versions != Some(topic) {
                edges.push(edge);
            } else if edge.is_compacted && part.reading.stated.is_none() {
                self.doubt_versions(part, (topic, *place), "events");
            }
        }
        let obstacle = self.obstacle(part).map(|obstacle| format!("{} {obstacle}", self.label(part)));
        let mut edge = Edge::merged(edges, obstacle.as_deref().unwrap_or_default());
        if let Some(kind) = part.reading.stated {
            edge = edge.stated(kind, format!("{} has \"read: table\"", self.label(part)));
        }
        obstacle.iter().fold(edge, |edge, obstacle| edge.broken(obstacle))
    }

    /// Reports a join as of a time whose versions have passed a compacted topic. `read` is the setting that accepts it.
    fn doubt_versions(&mut self, part: &StageDefinition, (topic, place): (&str, Place), read: &str) {
        let message =
            format!("stage {:?} misses the versions of {topic} that compaction has removed", part.name);
        self.doubt(
            place,
            message,
            format!("read a topic that is not compacted, or accept that with \"read: {read}\""),
        );
    }

    fn output_of(&mut self, part: &StageDefinition) -> Edge {
        if let Some(planned) = self.parts.get(&part.name) {
            return planned.writes.clone();
        }
        // This ends a circle, which another check reports.
        self.parts.insert(part.name.clone(), PartPlan::default());
        let plan = match &part.sql {
            Some(sql) => PartPlan { writes: self.result_of(part, sql), ..PartPlan::default() },
            None => self.plan_chain(part),
        };
        let edge = plan.writes.clone();
        self.parts.insert(part.name.clone(), plan);
        edge
    }

    fn plan_chain(&mut self, part: &StageDefinition) -> PartPlan {
        let grouping = || self.plugins_of(part).iter().filter(|plugin| plugin.groups.is_some());
        // Another check reports two plugins with state.
        if grouping().count() > 1 && grouping().any(|plugin| !plugin.has_state) {
            let message = format!("two plugins of stage {:?} group records", part.name);
            self.problems.error(part.place, message, Some("put them into two stages".to_owned()));
        }
        let mut edge = self.input_of(part);
        let mut plan = PartPlan {
            only_inserts: self.report_checks(part),
            origins: self.report_origins(part),
            ..PartPlan::default()
        };
        for (at, (used, plugin)) in part.plugins.iter().zip(self.plugins_of(part)).enumerate() {
            let who = format!("plugin {:?} of {}", used.name, self.label(part));
            let mut deletes = Deletes::Ignored;
            if part.runner.is_some() {
                self.check_sink(part, plugin, &std::mem::take(&mut edge));
            } else if self.regroups(part, plugin, &edge) {
                plan.is_regrouped = true;
                if let Some(stage) = &edge.filtered_by {
                    let message = format!(
                        "the totals of stage {:?} keep a row whose update or delete {stage} drops",
                        part.name
                    );
                    self.doubt(used.place, message, choice(stage));
                }
            } else if plugin.joins_tables() {
                self.refuse_join(part, used, &edge);
            } else if !maps_rows(plugin) {
                self.check_events(part, used, plugin, &edge);
            } else if edge.is_table() && (!plugin.encodes || self.is_decoded(part, at, &mut BTreeSet::new()))
            {
                // A view may hide rows from its readers, and another topic of `to` may not be a table.
                if part.position == Position::Stream && part.to.len() == 1 {
                    deletes = self.demand(part, at, edge.clone(), &mut BTreeSet::new()).unwrap_or_default();
                    if plugin.keys == Keys::Converted {
                        deletes =
                            if deletes == Deletes::Checked { Deletes::Converted } else { Deletes::Ignored };
                    }
                    plan.deletes_behind_compaction |= edge.is_compacted && deletes != Deletes::Ignored;
                }
            }
            if may_drop(plugin) && deletes == Deletes::Ignored {
                edge = self.without_deletes(part, at, &who, edge);
            }
            if may_drop(plugin) && deletes == Deletes::Refused {
                let message =
                    format!("{who} stops if it drops a change, because the totals behind it read events");
                self.problems.warning(used.place, message, Some("choose \"read\" in their stage".to_owned()));
            }
            plan.deletes.push(deletes);
            let repeats_rows = makes_events_of_changes(part, plugin, &edge) && !edge.is_marked;
            let config = builtin_of(used, &self.spec.plugins).1;
            let lacks = lacking_field(edge.lacks.take(), (used, config), plugin, self.problems);
            edge = Edge { lacks, ..edge.after(plugin, &who) };
            if repeats_rows {
                edge = edge.stated(Kind::Updates, format!("{who} writes a record for each version of a row"));
            }
        }
        plan.writes = edge.clone();
        self.check_other_readers(part, &plan);
        self.check_compacted_outputs(part, &edge);
        plan
    }

    /// True if a plugin from `first` on, or one behind the part, decodes. Other readers can't read a TRUNCATE without a schema.
    fn is_decoded(&self, part: &StageDefinition, first: usize, seen: &mut BTreeSet<String>) -> bool {
        let mut readers =
            self.spec.stages.iter().filter(|reader| part.to.iter().any(|(to, _)| reads(reader, to)));
        part.sql.is_some()
            || self.plugins_of(part).iter().skip(first).any(|plugin| plugin.decodes)
            || (seen.insert(part.name.clone()) && readers.any(|reader| self.is_decoded(reader, 0, seen)))
    }

    /// Returns the records behind the plugin `at`, which can drop rows that nothing deletes.
    fn without_deletes(&self, part: &StageDefinition, at: usize, who: &str, edge: Edge) -> Edge {
        // `read` speaks of the stage's input, and not of the results of an earlier plugin.
        let is_behind =
            self.plugins_of(part)[..at].iter().any(|plugin| !maps_rows(plugin) && !may_drop(plugin));
        let stage = if is_behind { format!("{who} alone") } else { self.label(part) };
        if edge.kind.is_none() && !is_behind {
            return Edge { filtered_by: edge.filtered_by.or(Some(stage)), ..edge };
        }
        if !edge.has_changes() || edge.dropped_by.is_some() {
            return edge;
        }
        let cause = format!("{who} can drop rows without deleting them");
        let cause = if edge.cause.is_empty() { cause } else { format!("{}, and {cause}", edge.cause) };
        Edge { kind: Some(Kind::Updates), dropped_by: Some(stage), cause, ..edge }
    }

    /// A stage that has counted rows as events continues so if it notices each change: it is right until it stops at one.
    fn regroups(&self, part: &StageDefinition, plugin: &Description, edge: &Edge) -> bool {
        let has_counted_captured = edge.is_marked && self.facts.on_events.contains(&part.name);
        let continues = part.reading.stated.is_none()
            && (has_counted_captured || self.facts.old_totals.contains(&part.name));
        let has_groups =
            matches!(plugin.groups, Some(Groups::Key | Groups::Fields(_) | Groups::Tables { .. }));
        edge.is_table() && plugin.takes == Takes::Rows && has_groups && !continues
    }

    /// Returns what the plugins of a part from `first` on, and all readers behind them, need of a table. `None` if a
    /// tombstone could do harm in a sink.
    fn demand(
        &self,
        part: &StageDefinition,
        first: usize,
        mut edge: Edge,
        seen: &mut BTreeSet<String>,
    ) -> Option<Deletes> {
        for plugin in self.plugins_of(part).iter().skip(first) {
            if !maps_rows(plugin) {
                return Some(if self.regroups(part, plugin, &edge) {
                    Deletes::Checked
                } else if edge.is_marked && plugin.takes == Takes::Rows {
                    Deletes::Refused
                } else {
                    Deletes::Ignored
                });
            }
            edge = edge.after(plugin, "");
        }
        if part.reading.stated == Some(Kind::Table) {
            return Some(Deletes::Checked);
        }
        let topic =
            part.to.first().filter(|_| part.position == Position::Stream).map_or(&part.name, |(to, _)| to);
        let kind = self.facts.kinds.get(topic);
        // Another writer may have a row with the same key.
        let writers = self.spec.stages.iter().filter(|other| writes(other, topic)).count();
        let is_shared = writers > 1 || self.facts.foreign.contains_key(topic);
        if kind == Some(&Kind::Events) || is_shared || !seen.insert(topic.clone()) {
            return Some(Deletes::Ignored);
        }
        let mut tables = self.spec.stages.iter().flat_map(|reader| &reader.tables);
        let is_kept =
            kind.is_some() || self.facts.compacted.contains(topic) || tables.any(|of| of.topic == *topic);
        let mut demand = if is_kept { Deletes::Written } else { Deletes::Ignored };
        for reader in self.spec.stages.iter().filter(|reader| reads(reader, topic)) {
            if reader.runner.is_some() {
                demand = demand.max(self.demand_of_sink(reader, &edge)?);
            } else if let Some(sql) = &reader.sql {
                if sql.read.get(topic) != Some(&Kind::Events) {
                    demand = Deletes::Checked;
                }
            } else if reader.reading.stated != Some(Kind::Events) && self.obstacle(reader).is_none() {
                demand = demand.max(self.demand(reader, 0, edge.clone(), seen)?);
            }
        }
        Some(demand)
    }

    /// A sink deletes by a record's key, and writes by its columns. Only in captured rows are these known to agree.
    fn demand_of_sink(&self, sink: &StageDefinition, edge: &Edge) -> Option<Deletes> {
        let config = |part: &StageDefinition| {
            part.plugins.first().map(|of| builtin_of(of, &self.spec.plugins).1.clone())
        };
        let mut others =
            self.spec.stages.iter().filter(|other| other.runner.is_some() && other.name != sink.name);
        let is_safe = match self.plugins_of(sink).first().map_or(Takes::Any, |plugin| plugin.takes) {
            Takes::Any => return Some(Deletes::Ignored),
            // It may have been appending such rows on purpose.
            Takes::MarkedRows => {
                edge.is_marked && !(edge.is_reshaped && self.facts.old_sinks.contains(&sink.name))
            }
            Takes::Rows => edge.is_marked && !edge.is_reshaped,
            Takes::Events | Takes::Changes => false,
        };
        // Two sinks with one configuration fill one table.
        (is_safe && others.all(|other| config(other) != config(sink))).then_some(Deletes::Written)
    }

    fn refuse_join(&mut self, part: &StageDefinition, used: &PluginUse, edge: &Edge) {
        let message =
            format!("plugin {:?} of stage {:?} joins tables, but {}", used.name, part.name, edge.cause);
        let remedy = match &edge.dropped_by {
            Some(stage) => deleting(stage),
            None if part.reading.changes_keys => {
                "move \"by\" into the plugin's \"config\", as a foreign key".to_owned()
            }
            None => {
                "if each key has one row, write \"read: table\" here; or else join within a time".to_owned()
            }
        };
        self.problems.error(used.place, message, Some(remedy));
    }

    /// Refuses a plugin that would take updates as new records.
    fn check_events(&mut self, part: &StageDefinition, used: &PluginUse, plugin: &Description, edge: &Edge) {
        let counts_changes = plugin.takes == Takes::Changes && plugin.has_state && edge.is_table();
        // No join by time can take a pair back, so `read: table` does not help it.
        let joins_changes = plugin.joins && writes_events_for(plugin, edge);
        if counts_changes && part.reading.stated.is_some() {
            let message = format!(
                "stage {:?} reads a table, but plugin {:?} takes each change as an event",
                part.name, used.name
            );
            let remedy = "write \"read: events\"; or configure it for rows, as with \"changes: stop\"";
            self.problems.error(used.place, message, Some(remedy.to_owned()));
        } else if makes_events_of_changes(part, plugin, edge)
            || joins_changes
            || (counts_changes && !edge.is_marked)
        {
            let message = format!(
                "plugin {:?} of stage {:?} takes each change of a table as an event, unless compaction has removed it",
                used.name, part.name
            );
            let remedy = "if that is meant, write \"read: events\" in this stage".to_owned();
            self.doubt(used.place, message, remedy);
        }
        if !edge.has_changes() || !matches!(plugin.takes, Takes::Events | Takes::Rows) {
            return;
        }
        let message = format!(
            "plugin {:?} of stage {:?} would take updates as new records, because {}",
            used.name, part.name, edge.cause
        );
        let remedy = match &edge.dropped_by {
            Some(stage) if plugin.takes == Takes::Rows => choice(stage),
            _ => "change that; or write \"read: events\" in this stage, to take each record as an event"
                .to_owned(),
        };
        if !edge.is_marked || part.reading.stated.is_some() {
            self.lacks_events.insert(part.name.clone());
            self.problems.error(used.place, message, Some(remedy));
        } else if plugin.takes == Takes::Rows && !edge.is_table() {
            self.doubt(used.place, message, remedy);
        }
    }

    fn check_sink(&mut self, sink: &StageDefinition, plugin: &Description, edge: &Edge) {
        if let Some(stage) = edge.dropped_by.as_ref().filter(|_| sink_keeps_rows(plugin, edge)) {
            let message =
                format!("sink {:?} can keep rows that are outdated, because {}", sink.name, edge.cause);
            let remedy =
                format!("{}; or accept such rows with \"read: events\" in the sink", deleting(stage));
            self.doubt(sink.place, message, remedy);
        }
    }

    /// Reports a compacted copy in which nothing deletes a row that is dropped, or that gets another key or topic.
    fn check_compacted_outputs(&mut self, part: &StageDefinition, edge: &Edge) {
        // The first edition leaves `dedupe` and the like alone.
        let copies = |plugin: &Description| {
            plugin.writes.is_none() && (plugin.groups.is_none() || self.spec.edition > 1)
        };
        let is_copy = part.reading.stated != Some(Kind::Events) && self.plugins_of(part).iter().all(copies);
        // A view names its source in `to`, but does not write it.
        let kept = part.to.iter().find(|(to, _)| writes(part, to) && self.facts.compacted.contains(to));
        let Some((topic, place)) = kept.filter(|_| is_copy && edge.kind == Some(Kind::Updates)) else {
            return;
        };
        // The first edition takes a copy of updates as meant, like the last window of each group.
        if self.spec.edition == 1 && !part.from.iter().all(|(input, _)| self.topic(input).is_table()) {
            return;
        }
        let message = format!("topic {topic} can keep rows that are outdated, because {}", edge.cause);
        let remedy = match &edge.dropped_by {
            Some(stage) => choice(stage),
            None => {
                "change that; or write \"read: events\" in this stage, to keep the last record of each key"
                    .to_owned()
            }
        };
        self.doubt(*place, message, remedy);
    }

    /// Warns of sinks that get tombstones which are meant for another reader.
    fn check_other_readers(&mut self, part: &StageDefinition, plan: &PartPlan) {
        let mut steps =
            plan.deletes.iter().zip(self.plugins_of(part)).rev().take_while(|(_, of)| maps_rows(of));
        if !steps.any(|(deletes, plugin)| *deletes >= Deletes::Written && !plugin.keeps_records) {
            return;
        }
        let sinks =
            self.spec.stages.iter().filter(|sink| sink.runner.is_some() && part.reading.stated.is_none());
        for sink in sinks.filter(|sink| part.to.iter().any(|(topic, _)| reads(sink, topic))) {
            if !self.plugins_of(sink).iter().any(|plugin| sink_keeps_rows(plugin, &plan.writes)) {
                let message = format!(
                    "sink {:?} gets a tombstone for each row that stage {:?} drops",
                    sink.name, part.name
                );
                let remedy =
                    "give the sink a stage of its own, or write \"read: table\" in that stage to accept them";
                self.problems.warning(sink.place, message, Some(remedy.to_owned()));
            }
        }
    }
}

fn choice(stage: &str) -> String {
    format!("{}; or one with \"read: events\", if it drops changes on purpose", deleting(stage))
}

fn deleting(stage: &str) -> String {
    format!(
        "if each key identifies one row, make {stage} a stage with \"read: table\" and one topic in \"to\""
    )
}
