//! Keeps results for `retention.ms` after they were written.
//!
//! Kafka deletes records by their timestamps, and results have the timestamps of their data. It would delete the
//! results of last year's data within minutes, also between two stages. So a topic that the pipeline creates and writes
//! gets `retention.ms=-1`, unless the file sets the key. A worker notes the topic's end from time to time, and deletes
//! the records before an end that is older than the retention which the topic would have had.

use millstream_client::{NewTopic, Offsets, TopicConfig, high_watermarks};
use millstream_runtime::pipeline::{PipelineSpec, Problem};
use millstream_runtime::stage::REPARTITION_PREFIX;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{KafkaBackend, needs, text_of, to_json};
use crate::backend::{Documents as _, Snapshot};
use crate::offsets::partitions_of;
use crate::problems::warning_at;
use crate::stage_topics::is_node_topic;
use crate::stored::find_spec;

pub(super) const RETENTION_MS: &str = "retention.ms";
const UNLIMITED: &str = "-1";
/// Kafka's default, for a cluster that does not show its own.
const RETENTION_MS_DEFAULT: i64 = 7 * 24 * 3600 * 1000;
/// The number of ends that are noted within the retention.
const ENDS: i64 = 20;
/// The kind of the document of a trimmed topic. It has the topic's name.
const TRIMMED: &str = "trimmed-topic";

#[derive(Serialize, Deserialize)]
struct Trimmed {
    id: Uuid,
    retention_ms: i64,
    /// Times, each with the end offsets of the partitions, the oldest first.
    ends: Vec<(i64, Vec<i64>)>,
}

/// Returns the retention that the file gives a topic.
fn retention_in<'a>(spec: &'a PipelineSpec, topic: &str) -> Option<&'a String> {
    spec.topics.iter().find(|defined| defined.name == topic)?.config.get(RETENTION_MS)
}

/// Returns the groups of the stages and sinks that read a topic, including those of `builtin:stdout`.
fn groups_reading<'a>(spec: &'a PipelineSpec, topic: &str) -> Vec<&'a String> {
    let stages = spec.stages.iter().map(|stage| (&stage.group, &stage.from));
    let printers = spec.stdio.iter().filter(|part| !part.is_input).map(|part| (&part.group, &part.topics));
    let readers = stages.chain(printers).filter(|(_, from)| from.iter().any(|(from, _)| from == topic));
    readers.map(|(group, _)| group).collect()
}

/// True if records get their timestamps from `time`, or from a plugin.
fn has_times_of_data(spec: &PipelineSpec) -> bool {
    spec.stages
        .iter()
        .any(|stage| stage.time.field.is_some() || stage.descriptions().any(|of| of.sets_time || of.ticks))
}

impl KafkaBackend {
    /// Returns the configuration of a topic that the workers should trim, and the retention that they then enforce.
    /// `effective` is the configuration that the topic would have otherwise.
    pub(super) fn without_retention(
        &self,
        topic: NewTopic<'_>,
        effective: &TopicConfig,
    ) -> Option<(TopicConfig, i64)> {
        let mut config = topic.config.clone();
        let is_set = config.contains_key(RETENTION_MS) && !is_node_topic(topic.name);
        if is_set || !self.written.lock().contains(topic.name) && !topic.name.starts_with(REPARTITION_PREFIX)
        {
            return None;
        }
        let retention_ms = effective.get(RETENTION_MS).and_then(|ms| ms.parse().ok());
        let retention_ms = retention_ms.unwrap_or(RETENTION_MS_DEFAULT);
        if retention_ms < 0 || effective.get("cleanup.policy").is_some_and(|policy| policy == "compact") {
            return None;
        }
        config.insert(RETENTION_MS.to_owned(), UNLIMITED.to_owned());
        Some((config, retention_ms))
    }

    /// Makes the workers trim a topic that was just created.
    pub(super) async fn trim_after(&self, topic: &str, retention_ms: i64) {
        let Some(id) = self.state().topics.get(topic).map(|topic| topic.id) else { return };
        let trimmed = to_json(&Trimmed { id, retention_ms, ends: Vec::new() });
        if let Err(error) = self.put(TRIMMED, topic, trimmed, None).await {
            tracing::warn!(topic, %error, "the topic will keep its records forever: set its {RETENTION_MS}");
        }
    }

    /// Returns the retention that the workers enforce. They leave a topic alone whose retention somebody has set.
    pub(super) fn trimmed_after_ms(&self, topic: &str) -> Option<i64> {
        let state = self.state();
        let trimmed: Trimmed = state.parse(TRIMMED, topic)?;
        let is_unlimited = state.configs.get(topic)?.get(RETENTION_MS)? == UNLIMITED;
        (is_unlimited && state.topics.get(topic)?.id == trimmed.id).then_some(trimmed.retention_ms)
    }

    /// Warns of each topic from which Kafka would delete results with old times at once.
    pub(super) fn retention_warnings(&self, spec: &PipelineSpec) -> Vec<Problem> {
        if !has_times_of_data(spec) {
            return Vec::new();
        }
        let state = self.state();
        let mut outputs: Vec<_> = spec.stages.iter().flat_map(needs::outputs).collect();
        outputs.sort_by_key(|(topic, _)| *topic);
        outputs.dedup_by_key(|(topic, _)| *topic);
        let warning = |(topic, place): (&String, _)| {
            let defined = spec.topics.iter().find(|defined| defined.name == *topic);
            let config = state.configs.get(topic).or(defined.map(|defined| &defined.config))?;
            let retention = config.get(RETENTION_MS).filter(|retention| *retention != UNLIMITED)?;
            if config.get("cleanup.policy").is_some_and(|policy| policy == "compact") {
                return None;
            }
            let message = format!(
                "Kafka deletes a record of topic {topic} when its timestamp is older than {retention} ms, even if it \
                 was just written, and this pipeline takes timestamps from its data"
            );
            let remedy = format!("if the data can be that old, give the topic {RETENTION_MS}=-1");
            Some(warning_at(&spec.file, place, message, Some(remedy)))
        };
        outputs.into_iter().filter_map(warning).collect()
    }

    /// Notes the ends of the trimmed topics, and deletes their old records.
    pub(super) async fn trim_topics(&self) -> Result<(), String> {
        let snapshot = self.snapshot();
        let Some(spec) = find_spec(&snapshot, &self.pipeline) else { return Ok(()) };
        let mut outcome = Ok(());
        for (topic, version, trimmed) in self.state().parsed::<Trimmed>(TRIMMED) {
            self.followed.lock().insert(topic.clone());
            if self.trimmed_after_ms(&topic).is_some() && retention_in(&spec, &topic).is_none() {
                let done = self.trim(&snapshot, &spec, &topic, version, trimmed).await;
                outcome =
                    outcome.and(done.map_err(|why| format!("can't delete old records of {topic}: {why}")));
            }
        }
        outcome
    }

    async fn trim(
        &self,
        snapshot: &Snapshot,
        spec: &PipelineSpec,
        topic: &str,
        version: u64,
        mut trimmed: Trimmed,
    ) -> Result<(), String> {
        let age_of = |at: i64| self.clock.wall_ms().saturating_sub(at);
        if trimmed.ends.last().is_some_and(|(at, _)| age_of(*at) < trimmed.retention_ms / ENDS) {
            return Ok(());
        }
        let partitions = partitions_of(snapshot, [topic]);
        let expired = trimmed.ends.iter().take_while(|(at, _)| age_of(*at) >= trimmed.retention_ms).count();
        let last_expired = trimmed.ends.drain(..expired).next_back();
        if let Some((_, mut starts)) = last_expired {
            // Records that a part of the pipeline has not read yet stay.
            for group in groups_reading(spec, topic) {
                let committed = self.group(group).last_committed(&partitions).await.map_err(text_of)?;
                for (start, of) in starts.iter_mut().zip(&partitions) {
                    *start = committed.get(of).map_or(0, |(offset, _)| *offset).min(*start);
                }
            }
            let starts: Offsets =
                partitions.iter().cloned().zip(starts).filter(|(_, start)| *start > 0).collect();
            self.admin.delete_records(&starts).await.map_err(|error| error.to_string())?;
        }
        let ends = high_watermarks(&self.admin.0, &partitions).await.map_err(text_of)?;
        trimmed.ends.push((self.clock.wall_ms(), partitions.iter().map(|of| ends[of]).collect()));
        let put = self.put(TRIMMED, topic, to_json(&trimmed), Some(version)).await;
        put.map(drop).map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use millstream_runtime::pipeline::parse;

    use super::*;

    /// Symptom: workers deleted old records that `builtin:stdout` had not printed. Cause: it is not among the stages.
    #[test]
    fn stdout_is_a_reader_of_its_topic() {
        let text = "pipeline: p\nsources: {in: {plugin: builtin:stdin, to: a}}\nstages: {s: {from: a, to: b}}\n\
                    sinks: {out: {from: b, plugin: builtin:stdout}}";
        let spec = parse("p.yaml", text).unwrap();
        assert_eq!(groups_reading(&spec, "a"), ["p.s"]);
        assert_eq!(groups_reading(&spec, "b"), ["p.out"]);
    }

    #[test]
    fn a_parser_can_take_times_from_the_data() {
        let has_times = |config: &str| {
            let stage = format!("{{from: a, to: b, plugin: builtin:access-log-parser, config: {config}}}");
            has_times_of_data(&parse("p.yaml", &format!("pipeline: p\nstages: {{s: {stage}}}")).unwrap())
        };
        assert!(has_times("{timestamp: request}"));
        assert!(!has_times("{timestamp: record}"));
    }
}
