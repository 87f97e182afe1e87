//! The topics and rights that a pipeline needs of a Kafka cluster, and the parts that can't run on one.

use std::collections::BTreeSet;

use millstream_client::{Operation, ResourceName, Rights, RightsError, check_rights};
use millstream_runtime::batch::Position;
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{
    BUILTIN, OnErrorSpec, Pipeline, PipelineSpec, Place, Problem, StageDefinition,
};
use millstream_runtime::runner::POSITIONS_TOPIC;
use millstream_runtime::stage::{Delivery, StoredName};
use millstream_runtime::state::changelog_topic;

use super::{KafkaBackend, TOPIC_PREFIX};
use crate::client_ids::TRANSACTIONAL_ID_PREFIX;
use crate::dead_letters::replay_group;
use crate::problems::error_at;

/// The remedy for a cluster in which only administrators create topics.
const WITHOUT_CREATE: &str = "Instead of granting Create, an administrator can create these topics:
  __millstream.*.documents, __millstream.*.plugins and __plugin_positions: 1 partition, cleanup.policy=compact
  __millstream.*.workers: 1 partition, cleanup.policy=delete, retention.ms=3600000
  __by.* and __state.*: as many partitions as the stage's input; __state.* with cleanup.policy=compact
  __by.* and other topics that stages write: retention.ms=-1, if the data can have old timestamps";

/// The remedy for a worker that should not see all pipelines.
const WITHOUT_PREFIX: &str = "With edition 2, a worker must know the pipelines that share topics with its own. Instead of \
granting Read on all topics that begin with __millstream., list these pipelines with --other-pipelines, or pass \
--other-pipelines \"\" if there are none";

/// Returns an error for each part of a file that the workers of `pipeline` can't run.
pub(super) fn refusals(spec: &PipelineSpec, pipeline: &str) -> Vec<Problem> {
    let refusal = |stage: &StageDefinition| {
        let (kind, when) = match stage.position {
            Position::Ingest => ("ingest", "stores a batch"),
            Position::View => ("view", "answers a fetch"),
            _ => return None,
        };
        let message = format!(
            "{kind} {:?} can't run with --bootstrap: it runs inside a Millstream broker, when that {when}",
            stage.name
        );
        let remedy = "make it a stage that writes another topic, or apply the file to a Millstream node";
        Some(error_at(&spec.file, stage.place, message, Some(remedy.to_owned())))
    };
    let mut problems: Vec<Problem> = spec.stages.iter().filter_map(refusal).collect();
    if spec.name != pipeline {
        let message = format!("this worker runs only pipeline {pipeline}, not {}", spec.name);
        let remedy = format!("start a worker for it: `millstream run {} --bootstrap HOST:PORT`", spec.file);
        problems.push(error_at(&spec.file, Place::default(), message, Some(remedy)));
    }
    problems
}

/// Returns the topics that a part writes, with those for dead letters and for `by`.
pub(super) fn outputs(stage: &StageDefinition) -> impl Iterator<Item = (&String, Place)> {
    let dead_letters = match &stage.on_error {
        OnErrorSpec::DeadLetter { topic, place } => Some((topic, *place)),
        _ => None,
    };
    stage.to.iter().map(|(topic, place)| (topic, *place)).chain(dead_letters)
}

fn inputs(stage: &StageDefinition) -> impl Iterator<Item = &String> {
    stage.from.iter().map(|(topic, _)| topic).chain(stage.tables.iter().map(|table| &table.topic))
}

/// Returns all topics that a pipeline may use.
pub(super) fn topics_of(spec: &PipelineSpec) -> BTreeSet<String> {
    let mut topics: BTreeSet<String> = spec.topics.iter().map(|topic| topic.name.clone()).collect();
    topics.extend(spec.stdio.iter().flat_map(|part| &part.topics).map(|(topic, _)| topic.clone()));
    for stage in &spec.stages {
        topics.extend(inputs(stage).chain(outputs(stage).map(|(topic, _)| topic)).cloned());
        topics.insert(match stage.runner.filter(|_| stage.queue.is_none()) {
            Some(_) => POSITIONS_TOPIC.to_owned(),
            None => stage.stored_name(&spec.name).changelog(),
        });
    }
    topics
}

/// True if a stage has state. Without the `checked` pipeline, that is known only of built-in plugins.
pub(super) fn has_state(stage: &StageDefinition, checked: Option<&Pipeline>) -> bool {
    if let Some(checked) = checked {
        return checked.stages.iter().any(|of| of.name == stage.name && of.has_state());
    }
    stage.checks_inserts() || stage.queue.is_some() || stage.descriptions().any(|plugin| plugin.has_state)
}

/// True if only the compiled plugins of a stage can show whether it has state.
pub(super) fn may_have_state(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    stage.runner.is_none()
        && !has_state(stage, None)
        && plugin_files(spec, stage).any(|file| !file.starts_with(BUILTIN))
}

fn plugin_files<'a>(spec: &'a PipelineSpec, stage: &'a StageDefinition) -> impl Iterator<Item = &'a String> {
    let used = spec.plugins.iter().filter(|plugin| stage.plugins.iter().any(|used| used.name == plugin.name));
    used.map(|plugin| &plugin.file)
}

/// Returns the rights that checkpoints and builds need in addition. A pipeline also runs without them.
pub(super) fn build_rights(spec: &PipelineSpec) -> Rights {
    use Operation::{Create, Delete, Describe, DescribeConfigs, Read, Write};
    let (name, mut rights) = (&spec.name, Rights::default());
    rights.topic(
        ResourceName::Prefix(changelog_topic(name, "")),
        &[Create, Read, Write, DescribeConfigs, Delete],
    );
    rights.group(ResourceName::Prefix(StoredName::new(name, "build-").default_group()), &[Read, Delete]);
    rights.transactional_id(ResourceName::Prefix(format!("{TRANSACTIONAL_ID_PREFIX}{name}/")));
    for stage in spec.stages.iter().filter(|stage| stage.runner.is_none()) {
        outputs(stage).for_each(|(topic, _)| rights.topic(ResourceName::Exact(topic.clone()), &[Read]));
        if let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error {
            rights.group(ResourceName::Exact(replay_group(topic)), &[Describe]);
        }
    }
    rights
}

impl KafkaBackend {
    /// Returns an error that names all rights which the worker's user lacks for this pipeline.
    pub(super) async fn check_rights(
        &self,
        spec: &PipelineSpec,
        checked: Option<&Pipeline>,
    ) -> Result<(), String> {
        let rights = self.needed_rights(spec, checked);
        // Without this right, a compacted input looks like events. Release 0.4 did not ask for it.
        let mut wanted = rights.clone();
        for topic in spec.stages.iter().flat_map(inputs) {
            wanted.topic(ResourceName::Exact(topic.clone()), &[Operation::DescribeConfigs]);
        }
        let needed = if spec.edition == 1 { &rights } else { &wanted };
        let checked = match check_rights(&self.connector, needed).await {
            Err(RightsError::Missing { .. }) if *needed != wanted => {
                check_rights(&self.connector, &wanted).await
            }
            checked => checked,
        };
        checked.map_err(|error| {
            let mut lines = vec![error.to_string()];
            if let RightsError::Missing { rights: missing, .. } = &error {
                let lacks_prefix = missing.has_topic(ResourceName::Prefix(TOPIC_PREFIX.to_owned()));
                lines.extend(missing.includes(Operation::Create).then(|| WITHOUT_CREATE.to_owned()));
                lines.extend(lacks_prefix.then(|| WITHOUT_PREFIX.to_owned()));
            }
            lines.join("\n")
        })
    }

    fn needed_rights(&self, spec: &PipelineSpec, checked: Option<&Pipeline>) -> Rights {
        use Operation::{Create, DescribeConfigs, Read, Write};
        let exact = |name: &str| ResourceName::Exact(name.to_owned());
        let mut rights = Rights::default();
        let own = [Create, Read, Write, DescribeConfigs];
        for shared in [&self.documents, &self.files, &self.messages] {
            rights.topic(exact(shared.topic()), &own);
        }
        for topic in self.neighbourhood.needed_topics(spec) {
            rights.topic(topic, &[Read]);
        }
        for topic in &spec.topics {
            rights.topic(exact(&topic.name), &[Create]);
        }
        for part in &spec.stdio {
            let operations: &[Operation] = if part.is_input { &[Create, Write] } else { &[Read] };
            part.topics.iter().for_each(|(topic, _)| rights.topic(exact(topic), operations));
            if !part.is_input {
                rights.group(exact(&part.group), &[Read]);
            }
        }
        for stage in &spec.stages {
            let stored = stage.stored_name(&spec.name);
            inputs(stage).for_each(|topic| rights.topic(exact(topic), &[Read]));
            outputs(stage)
                .for_each(|(topic, _)| rights.topic(exact(topic), &[Create, Write, DescribeConfigs]));
            match stage.runner {
                Some(RunnerKind::Source) => rights.topic(exact(POSITIONS_TOPIC), &own),
                _ => rights.group(exact(&stage.group), &[Read]),
            }
            if has_state(stage, checked) {
                rights.topic(exact(&stored.changelog()), &own);
            }
            if stage.delivery == Delivery::ExactlyOnce {
                let prefix = format!("{TRANSACTIONAL_ID_PREFIX}{}/", stored.pipeline);
                rights.transactional_id(ResourceName::Prefix(prefix));
            }
        }
        rights
    }
}
