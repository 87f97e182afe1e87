//! The changelogs of stages with state. Each is a compacted topic with as many partitions as the stage's input, because
//! state belongs to a partition of the input.
//!
//! A changelog stays when its pipeline is deleted, like the committed offsets: they continue together when the pipeline
//! is applied again.

use std::collections::{BTreeMap, BTreeSet};

use millstream_broker::admin::TopicError;
use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, Severity, StageDefinition, TopicSpec};
use millstream_runtime::stage::StageSpec;

use super::Pipelines;
use super::apply::{PipelineError, applied_specs};
use crate::node::document::{PIPELINE, PipelineDocument, changelog_of, problem_of};
use crate::node::state_stores::TOMBSTONES_KEPT_MS;

const CLEANUP_POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";
/// The controller gives a changelog this many replicas, if there are as many brokers.
const REPLICAS: usize = 3;

impl Pipelines {
    /// Returns the problems that the changelogs of a pipeline would have. Its topics need not exist yet.
    pub(super) fn check_changelogs(&self, pipeline: &Pipeline) -> Vec<Problem> {
        let defined = [pipeline.topics.clone(), self.repartition_topics(pipeline)].concat();
        let with_state = pipeline.stages.iter().filter(|stage| stage.has_state());
        let problem =
            |stage| self.check_changelog(stage, &defined).err().or_else(|| self.check_standby(stage));
        with_state.filter_map(problem).collect()
    }

    /// Returns a warning if a stage has fewer standbys than it asks for. They are on the brokers with the replicas of its
    /// changelog.
    pub(super) fn check_standby(&self, stage: &StageSpec) -> Option<Problem> {
        let (image, changelog) = (self.broker.metadata().image(), stage.stored_name().changelog());
        let brokers = image.brokers().count();
        let replicas = image.topic(&changelog).map_or(brokers.min(REPLICAS), |topic| image.factor_of(topic));
        let (StageSpec { name, standby, .. }, wanted) = (stage, stage.standby as usize + 1);
        if wanted <= replicas {
            return None;
        }
        let message = format!(
            "stage {name:?} gets {} of {standby} standby(s), because topic {changelog} has {replicas} replica(s)",
            replicas.saturating_sub(1)
        );
        let remedy = match brokers < wanted {
            true => format!("run {wanted} brokers"),
            false => {
                format!("give it more: `millstream cluster move {changelog} --replicas {wanted}`")
            }
        };
        Some(problem_of(&stage.pipeline, Severity::Warning, message, Some(remedy)))
    }

    /// Creates the missing changelogs of a pipeline whose topics exist.
    pub(super) async fn ensure_changelogs(&self, pipeline: &Pipeline) -> Result<(), PipelineError> {
        for stage in pipeline.stages.iter().filter(|stage| stage.has_state()) {
            self.ensure_changelog(stage).await?;
        }
        Ok(())
    }

    pub(super) async fn ensure_changelog(&self, stage: &StageSpec) -> Result<(), PipelineError> {
        let partitions =
            self.check_changelog(stage, &[]).map_err(|problem| PipelineError::Problems(vec![problem]))?;
        // Without an input, the stage waits for it.
        let Some(partitions) = partitions else { return Ok(()) };
        let name = stage.stored_name().changelog();
        let created = self.create_changelog(&name, partitions).await;
        created.map_err(|source| PipelineError::Topic { name, source })
    }

    /// Returns the number of partitions that the changelog of a stage has or needs. None if the topics that the stage
    /// reads neither exist nor are defined with a number.
    pub(super) fn check_changelog(
        &self,
        stage: &StageSpec,
        defined: &[TopicSpec],
    ) -> Result<Option<i32>, Problem> {
        let (image, changelog) = (self.broker.metadata().image(), stage.stored_name().changelog());
        let name = &stage.name;
        let failed =
            |message, remedy| Err(problem_of(&stage.pipeline, Severity::Error, message, Some(remedy)));
        if let Some((pipeline, other)) = other_owner(&applied_specs(&image), &stage.pipeline, &changelog) {
            let message = format!(
                "stage {name:?} and {pipeline}/{other} would both store their state in topic {changelog}"
            );
            return failed(message, "give the stage another name".to_owned());
        }
        let count = |topic: &str| {
            let definition = || defined.iter().find(|definition| definition.name == topic)?.partitions;
            image.listed(topic).map(|listed| listed.partition_count()).or_else(definition)
        };
        let mut counts = stage.from.iter().filter_map(|topic| Some((topic, count(topic)?)));
        let Some((first, partitions)) = counts.next() else { return Ok(None) };
        if let Some((topic, other)) = counts.find(|(_, other)| *other != partitions) {
            let message = format!(
                "stage {name:?} has state, but the topics that it reads have different numbers of partitions: \
                 {first} has {partitions}, {topic} has {other}"
            );
            let remedy =
                "let it read topics with the same number, or name the fields of its keys: \"by: FIELD\"";
            return failed(message, remedy.to_owned());
        }
        let Some(existing) = image.topic(&changelog) else { return Ok(Some(partitions)) };
        let remedy = format!(
            "to compute the state again, pause the stage and reset it to the beginning; to continue without it, delete the \
             pipeline, run `millstream topic delete {changelog}`, and apply the pipeline again"
        );
        let has = existing.partition_count();
        // An input with more partitions has another remedy: see `check_growth`.
        if has > partitions {
            let message = format!(
                "the state of stage {name:?} is in topic {changelog} with {has} partition(s), but its input has \
                 {partitions}, so its keys are in other partitions now"
            );
            return failed(message, remedy);
        }
        match self.broker.topic_config(&changelog, CLEANUP_POLICY) {
            Some(policy) if policy != COMPACT => {
                let message = format!(
                    "topic {changelog} would lose the state of stage {name:?}, because its {CLEANUP_POLICY} is \
                     {policy}, not {COMPACT}"
                );
                failed(message, remedy)
            }
            _ => Ok(Some(partitions)),
        }
    }

    async fn create_changelog(&self, name: &str, partitions: i32) -> Result<(), TopicError> {
        let configs = [
            (CLEANUP_POLICY.to_owned(), COMPACT.to_owned()),
            ("delete.retention.ms".to_owned(), TOMBSTONES_KEPT_MS.to_string()),
            // Kafka's default. The node may have a lower one, and the runtime fills batches up to this.
            ("max.message.bytes".to_owned(), "1048588".to_owned()),
        ];
        self.broker.ensure_topic(name, Some(partitions), BTreeMap::from(configs)).await.map(drop)
    }

    pub(super) fn has_changelog(&self, pipeline: &str, stage: &str) -> bool {
        let image = self.broker.metadata().image();
        image.topic(&changelog_of(&image, pipeline, stage)).is_some()
    }

    /// Deletes the state of a paused stage on all nodes: the changelog is created again, and local stores of a topic
    /// with another id are void.
    pub(super) async fn delete_state(
        &self,
        pipeline: &str,
        stage: &StageDefinition,
    ) -> Result<(), TopicError> {
        let (image, name) = (self.broker.metadata().image(), stage.stored_name(pipeline).changelog());
        let Some(before) = image.topic(&name) else { return Ok(()) };
        let input = stage.from.first().and_then(|(topic, _)| image.listed(topic));
        let partitions = input.map_or(before.partition_count(), |input| input.partition_count());
        self.broker.delete_own_topic(&name).await?;
        self.create_changelog(&name, partitions).await
    }

    /// Deletes the local stores of stages that no applied pipeline has. They must have been stopped.
    pub(in crate::node) fn sweep_state(&self) {
        let image = self.broker.metadata().image();
        let stages: BTreeMap<&str, Option<BTreeSet<String>>> = image
            .documents(PIPELINE)
            .map(|(name, document)| {
                let spec = PipelineDocument::spec_in(&document.bytes);
                (name, spec.map(|spec| spec.stages.into_iter().map(|stage| stage.name).collect()))
            })
            .collect();
        self.state_stores.retain(|pipeline, stage| match stages.get(pipeline) {
            Some(Some(names)) => names.contains(stage),
            // Its document can't be read, so it may have any stage.
            Some(None) => true,
            None => false,
        });
    }
}

/// Returns a stage of another pipeline whose changelog would have this name: stage `c` of `a.b`, and `b.c` of `a`.
fn other_owner<'a>(
    applied: &'a [PipelineSpec],
    pipeline: &str,
    changelog: &str,
) -> Option<(&'a str, &'a str)> {
    let others = applied.iter().filter(|other| other.name != pipeline);
    let mut stages = others.flat_map(|other| other.stages.iter().map(|stage| (&*other.name, stage)));
    let (pipeline, stage) =
        stages.find(|(pipeline, stage)| stage.stored_name(pipeline).changelog() == changelog)?;
    Some((pipeline, &stage.name))
}
