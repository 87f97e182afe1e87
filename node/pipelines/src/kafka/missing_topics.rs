//! Names all topics that a pipeline lacks and that the cluster would not create, so that one request to an administrator
//! is enough.

use futures_util::future::join_all;
use millstream_client::{NewTopic, TopicAdminError};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Place, Problem, Repartition, TopicSpec};
use millstream_runtime::runner::POSITIONS_TOPIC;

use super::{KafkaBackend, needs};
use crate::backend::{Documents as _, TopicError};
use crate::check::known_topics::{KnownTopics, MissingTopics};
use crate::problems::{error_at, warning_at};
use crate::stage_topics::{changelogs, is_node_topic, positions_config, repartition, shuffles};

impl KafkaBackend {
    /// Returns the topics that workers create for a pipeline, whether they exist or not.
    fn created_topics(&self, spec: &PipelineSpec, checked: Option<&Pipeline>) -> Vec<TopicSpec> {
        let snapshot = self.snapshot();
        let known = KnownTopics::new(self.snapshot(), self, MissingTopics::Refused);
        let mut topics = self.shared_topics();
        topics
            .extend(checked.map_or_else(|| spec.with_implied_topics(&known).topics, |of| of.topics.clone()));
        if let Some(source) = spec.stages.iter().find(|part| part.runner == Some(RunnerKind::Source)) {
            let name = POSITIONS_TOPIC.to_owned();
            topics.push(TopicSpec {
                name,
                place: source.place,
                partitions: Some(1),
                config: positions_config(),
            });
        }
        for stage in &spec.stages {
            let place = stage.place;
            let inputs: Vec<&str> = stage.from.iter().map(|(input, _)| input.as_str()).collect();
            if let (Some(Repartition::Writer), Some(name)) = (stage.repartition, stage.repartition_topic()) {
                topics.push(TopicSpec {
                    place,
                    ..repartition::definition(&snapshot, self, name, &inputs, &topics)
                });
            }
            topics.extend(shuffles::read_by(&snapshot, spec, stage, &topics));
            if needs::has_state(stage, checked) {
                let counts = inputs.iter().filter_map(|input| {
                    let defined = || topics.iter().find(|topic| topic.name == *input)?.partitions;
                    snapshot.partition_count(input).or_else(defined)
                });
                let name = stage.stored_name(&spec.name).changelog();
                topics.push(TopicSpec {
                    name,
                    place,
                    partitions: counts.max(),
                    config: changelogs::config(),
                });
            }
        }
        topics
    }

    /// Returns an error for each topic that the cluster would not create. Without the `checked` pipeline, the file may
    /// have invalid topics, which another check reports.
    pub(super) async fn refused_topics(
        &self,
        spec: &PipelineSpec,
        checked: Option<&Pipeline>,
    ) -> Vec<Problem> {
        let state = self.state();
        let mut missing = self.created_topics(spec, checked);
        missing.retain(|topic| !state.topics.contains_key(&topic.name));
        let problems = missing.into_iter().map(|TopicSpec { name, place, partitions, config }| async move {
            let topic = NewTopic { name: &name, partitions, replicas: None, config: &config };
            let error = match self.allowed(topic).await.err()? {
                TopicAdminError::Exists | TopicAdminError::Unavailable(_) => return None,
                TopicAdminError::Refused(_) if checked.is_none() => return None,
                error => creation_error(error, topic),
            };
            Some(error_at(&spec.file, place, format!("can't create topic {name}: {error}"), None))
        });
        join_all(problems).await.into_iter().flatten().collect()
    }

    /// Returns the errors of a worker that can't create the shared topics, and so can't check its file. These include
    /// the missing topics that the file only uses.
    pub(super) async fn missing_topics(&self, spec: &PipelineSpec) -> Vec<Problem> {
        let used = needs::topics_of(spec);
        self.followed.lock().extend(used.iter().cloned());
        if self.describe_followed().await.is_err() {
            return Vec::new();
        }
        let mut problems = self.refused_topics(spec, None).await;
        if problems.is_empty() {
            return problems;
        }
        let state = self.state();
        let created = self.created_topics(spec, None);
        for name in used.iter().filter(|name| !is_node_topic(name) && !state.topics.contains_key(*name)) {
            if created.iter().all(|topic| topic.name != *name) {
                let message = format!("topic {name:?} does not exist");
                let remedy = "ask the cluster's administrator to create it".to_owned();
                problems.push(error_at(&spec.file, Place::default(), message, Some(remedy)));
            }
        }
        for stage in spec.stages.iter().filter(|stage| needs::may_have_state(spec, stage)) {
            let name = stage.stored_name(&spec.name).changelog();
            if !state.topics.contains_key(&name) {
                let message = format!("if stage {:?} has state, it also needs topic {name}", stage.name);
                let remedy =
                    "give it cleanup.policy=compact, and the partitions of the stage's input".to_owned();
                problems.push(warning_at(&spec.file, stage.place, message, Some(remedy)));
            }
        }
        problems
    }
}

pub(super) fn topic_error(error: TopicAdminError) -> TopicError {
    match error {
        TopicAdminError::Unavailable(why) => TopicError::Unavailable(why),
        TopicAdminError::Forbidden(why) => TopicError::Refused(format!(
            "the cluster forbids it ({why}): ask its administrator to allow the change, or to make it"
        )),
        error => TopicError::Refused(error.to_string()),
    }
}

/// Adds the command with which an administrator creates a topic that the worker may not create.
pub(super) fn creation_error(error: TopicAdminError, topic: NewTopic<'_>) -> TopicError {
    let TopicAdminError::Forbidden(why) = error else { return topic_error(error) };
    let mut command = format!("kafka-topics.sh --bootstrap-server HOST:PORT --create --topic {}", topic.name);
    command.extend(topic.partitions.map(|count| format!(" --partitions {count}")));
    command.extend(topic.config.iter().map(|(key, value)| format!(" --config {key}={value}")));
    TopicError::Refused(format!("the cluster forbids it ({why}): ask its administrator to run `{command}`"))
}
