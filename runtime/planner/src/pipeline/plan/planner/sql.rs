//! The kinds of records before and behind a query.

use millstream_description::Kind;
use millstream_sql::InputKind;

use super::{Edge, Facts, Planner, choice, reads, sink_keeps_rows};
use crate::pipeline::problem::Problems;
use crate::pipeline::spec::{PipelineSpec, SqlStage, StageDefinition};

/// Returns `None` if the topic has updates that are not a table. `facts` must have the queries before this one.
pub(in crate::pipeline::plan) fn query_input(
    spec: &PipelineSpec,
    facts: &Facts,
    sql: &SqlStage,
    topic: &str,
) -> Option<InputKind> {
    if sql.read.get(topic) == Some(&Kind::Events) {
        return Some(InputKind::StatedEvents);
    }
    let stated = super::with_stated_tables(spec, facts);
    let facts = &super::with_row_filters(spec, &stated).unwrap_or(stated);
    Planner::new(spec, facts, &mut Problems::new("")).read_by(sql, topic).for_query()
}

impl Planner<'_> {
    fn read_by(&mut self, sql: &SqlStage, topic: &str) -> Edge {
        sql.read
            .get(topic)
            .into_iter()
            .fold(self.topic(topic), |edge, kind| edge.stated(*kind, String::new()))
    }

    /// Checks the inputs and the sinks of a query, and returns its result.
    pub(super) fn result_of(&mut self, part: &StageDefinition, sql: &SqlStage) -> Edge {
        let planned = self.facts.queries.get(&part.name);
        let what = format!("the query of stage {:?}", part.name);
        for (topic, place) in &part.from {
            let edge = self.read_by(sql, topic);
            if edge.for_query().is_none() {
                let message =
                    format!("{what} would take the updates in {topic} as new rows, because {}", edge.cause);
                let remedy = edge.dropped_by.as_deref().map(choice).unwrap_or_else(|| {
                    format!("change that; or write \"read: {{{topic}: events}}\" in this stage, to take each record as a row")
                });
                self.problems.error(*place, message, Some(remedy));
            } else if planned.is_some_and(|planned| planned.tables.contains(topic) != edge.is_table()) {
                self.problems.error(*place, format!("{what} was planned for another kind of {topic}"), None);
            } else if let Some(stage) = edge.filtered_by.as_ref().filter(|_| edge.is_table()) {
                let message = format!("{what} keeps a row whose update or delete {stage} drops");
                self.doubt(*place, message, choice(stage));
            }
            let is_versioned = planned.is_some_and(|planned| planned.query.reads_versions_of(topic));
            if is_versioned && edge.is_compacted && !sql.read.contains_key(topic) {
                self.doubt_versions(part, (topic, *place), &format!("{{{topic}: table}}"));
            }
            if let Some(field) = edge.lacks.filter(|field| sql.text.contains(field)) {
                let message = format!(
                    "{field:?} is null in {topic}, because the plugin that computes it gets no state"
                );
                let remedy = "give that plugin a stage of its own, with exactly-once delivery".to_owned();
                self.problems.warning(*place, message, Some(remedy));
            }
        }
        if !planned.is_some_and(|planned| planned.query.is_table) {
            return Edge { kind: planned.map(|_| Kind::Events), ..Edge::default() };
        }
        let table =
            Edge::default().stated(Kind::Table, format!("the query of {} writes a table", self.label(part)));
        let sinks =
            self.spec.stages.iter().filter(|sink| sink.runner.is_some() && sink.reading.stated.is_none());
        for sink in sinks.filter(|sink| part.to.iter().any(|(topic, _)| reads(sink, topic))) {
            if !self.plugins_of(sink).iter().any(|plugin| sink_keeps_rows(plugin, &table)) {
                let message = format!(
                    "sink {:?} appends each version of a row, because {what} writes a table",
                    sink.name
                );
                let remedy = "configure it to replace rows by their key, or accept that with \"read: events\" in the sink";
                self.problems.warning(sink.place, message, Some(remedy.to_owned()));
            }
        }
        table
    }
}
