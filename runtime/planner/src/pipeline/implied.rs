//! Topics between the parts of a pipeline, which need no entry in `topics`.
//!
//! Such a topic is named twice: one part writes it, and another reads it. A misspelt name has only one of the two, so it
//! is still refused as a topic that does not exist.

use std::collections::BTreeMap;

use millstream_description::{Takes, Waits};

use super::problem::Place;
use super::spec::{PipelineSpec, StageDefinition, TopicSpec};
use super::topics::{TopicCatalogue, read, written};
use crate::stage::Position;

impl PipelineSpec {
    /// Returns the topics that one part writes and another reads, and that the file does not declare.
    pub fn implied_topics(&self) -> Vec<(&str, Place)> {
        let is_declared = |topic: &str| {
            self.topics.iter().any(|declared| declared.name == topic)
                || self.stages.iter().any(|part| part.position == Position::View && part.name == topic)
        };
        // An ingest has its topic in `to`, but it only changes what others write.
        let is_of_ingest = |place: Place| {
            let ingests = self.stages.iter().filter(|part| part.position == Position::Ingest);
            ingests.flat_map(|ingest| &ingest.to).any(|(_, of_ingest)| *of_ingest == place)
        };
        let read: Vec<&str> = read(self).map(|(topic, _)| topic).collect();
        let mut implied: Vec<(&str, Place)> = Vec::new();
        for (topic, place) in written(self) {
            let is_new = implied.iter().all(|(known, _)| *known != topic);
            if is_new && read.contains(&topic) && !is_declared(topic) && !is_of_ingest(place) {
                implied.push((topic, place));
            }
        }
        implied
    }

    /// Returns the pipeline with a declaration for each implied topic that does not exist.
    #[must_use]
    pub fn with_implied_topics(&self, catalogue: &dyn TopicCatalogue) -> Self {
        let mut spec = self.clone();
        let is_missing =
            |topic: &str| catalogue.partitions_of(topic).is_none() && !catalogue.is_internal(topic);
        for (topic, place) in self.implied_topics().into_iter().filter(|(topic, _)| is_missing(topic)) {
            let (partitions, config) = (self.partitions_upstream(topic, catalogue), self.config_for(topic));
            spec.topics.push(TopicSpec { name: topic.to_owned(), place, partitions, config });
        }
        spec
    }

    /// Returns the number of partitions of the first input of the topic's writer. With the same number, records stay
    /// in their partitions and in their order.
    fn partitions_upstream<'a>(&'a self, mut topic: &'a str, catalogue: &dyn TopicCatalogue) -> Option<i32> {
        // The limit ends a circle, which another check reports.
        for _ in 0..self.stages.len() {
            let writer = self.stages.iter().find(|part| match part.position {
                Position::Stream => !part.from.is_empty() && part.to.iter().any(|(to, _)| to == topic),
                Position::View => part.name == topic,
                Position::Ingest => false,
            });
            topic = &writer?.from.first()?.0;
            let declared = self.topics.iter().find(|declared| declared.name == topic);
            match (catalogue.partitions_of(topic), declared) {
                (Some(partitions), _) => return Some(partitions),
                (None, Some(declared)) => return declared.partitions,
                (None, None) => {}
            }
        }
        None
    }

    /// The topic of a table must keep the last value of each key, however old it is.
    pub(super) fn config_for(&self, topic: &str) -> BTreeMap<String, String> {
        let is_table = self.stages.iter().flat_map(|part| &part.tables).any(|table| table.topic == topic);
        let inputs = self.stages.iter().flat_map(|part| &part.from);
        let printed = self.stdio.iter().filter(|part| !part.is_input).flat_map(|part| &part.topics);
        let (key, value) = match (is_table, inputs.chain(printed).any(|(input, _)| input == topic)) {
            _ if self.may_compact_result(topic) => ("cleanup.policy", "compact"),
            (false, _) if self.table_query(topic).is_none() => return BTreeMap::new(),
            (true, false) => ("cleanup.policy", "compact"),
            // The other readers need each record.
            _ => ("retention.ms", "-1"),
        };
        BTreeMap::from([(key.to_owned(), value.to_owned())])
    }

    fn table_query(&self, topic: &str) -> Option<&StageDefinition> {
        self.query_writing(topic).filter(|writer| writer.query().is_some_and(|query| query.is_table))
    }

    /// True if each record of a query's table has a key, and no reader needs the earlier versions of a row.
    fn may_compact_result(&self, topic: &str) -> bool {
        let Some((writer, plan)) = self.table_query(topic).zip(self.plan.as_ref()) else { return false };
        let keeps_rows = |reader: &StageDefinition| {
            // A query that waits for event time may join as of a time.
            let mut of_query = self.pieces_of(reader.name_in_file()).flat_map(StageDefinition::descriptions);
            match reader.runner {
                Some(_) => reader.descriptions().any(|sink| sink.takes == Takes::Rows),
                None => reader.reads_rows() && of_query.all(|plugin| plugin.waits != Waits::ForTime),
            }
        };
        plan.computes_table(&writer.name)
            && self.stdio.iter().flat_map(|part| &part.topics).all(|(printed, _)| printed != topic)
            && self
                .stages
                .iter()
                .filter(|part| part.from.iter().any(|(from, _)| from == topic))
                .all(keeps_rows)
    }
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn only_a_topic_with_a_writer_and_a_reader_is_implied() {
        let text = "pipeline: p\ntopics: {declared: {}}\ningests: {i: {topic: raw, plugin: builtin:filter}}\nstages:\n  \
                    a: {from: raw, to: [between, table, declared, parsed], on_error: {dead_letter: bad}}\n  \
                    b: {from: [between, declared, prased, bad], tables: {t: table}, to: out}\n";
        let spec = parse("p.yaml", text).unwrap();
        let implied: Vec<&str> = spec.implied_topics().into_iter().map(|(topic, _)| topic).collect();
        assert_eq!(implied, ["between", "table", "bad"]);
        assert_eq!(spec.config_for("table")["cleanup.policy"], "compact");
        assert!(spec.config_for("between").is_empty());
    }
}
