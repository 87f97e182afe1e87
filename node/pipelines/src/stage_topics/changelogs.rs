//! The changelogs of stages with state. Each is a compacted topic with as many partitions as the stage's input, because
//! state belongs to a partition of the input.
//!
//! A changelog stays when its pipeline is deleted, like the committed offsets: they continue together when the pipeline
//! is applied again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use millstream_runtime::pipeline::{Pipeline, PipelineSpec, Problem, StageDefinition, TopicSpec};
use millstream_runtime::stage::StageSpec;
use millstream_stores::TOMBSTONES_KEPT_MS;

use crate::backend::TopicError;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::problems::{error_of, warning_of};
use crate::stage_topics::views::stored_in;
use crate::stored::applied_specs;

const CLEANUP_POLICY: &str = "cleanup.policy";
const COMPACT: &str = "compact";
/// The controller gives a changelog this many replicas, if there are as many brokers.
const REPLICAS: usize = 3;

/// With these settings, Kafka deletes records on request, and none by itself. They must be set together.
const TRIMMABLE: [(&str, &str); 3] =
    [(CLEANUP_POLICY, "compact,delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
/// From this cluster level on, each worker notices if records are deleted before it has read them.
const TRIMMABLE_LEVEL: i32 = 4;
const TRIMMABLE_INTERVAL: Duration = Duration::from_secs(10);
/// Kafka frees only whole segments, so ten minutes replace its default of a week.
const SEGMENT_MS: &str = "segment.ms";
const SEGMENT_MS_DEFAULT: &str = "604800000";
const SEGMENT_MS_SHORT: &str = "600000";

/// Returns the configuration of a changelog.
pub(crate) fn config() -> BTreeMap<String, String> {
    BTreeMap::from([
        (CLEANUP_POLICY.to_owned(), COMPACT.to_owned()),
        ("delete.retention.ms".to_owned(), TOMBSTONES_KEPT_MS.to_string()),
        // Kafka's default. The node may have a lower one, and the runtime fills batches up to this.
        ("max.message.bytes".to_owned(), "1048588".to_owned()),
    ])
}

/// Lets the stages of a worker delete old records of their changelogs, until the node stops. A Millstream broker allows
/// that to its own stages without any setting.
pub(crate) async fn keep_trimmable(node: Arc<Dependencies>) {
    if !node.topics.trims_topics() {
        return;
    }
    let mut refused = BTreeSet::new();
    let follow = async {
        loop {
            tokio::time::sleep(TRIMMABLE_INTERVAL).await;
            for change in missing_settings(&node) {
                if refused.contains(&change) {
                    continue;
                }
                let (topic, settings) = &change;
                let outcome = node.topics.set_config(topic, settings.clone(), false).await;
                if let Err(TopicError::Refused(reason)) = outcome {
                    tracing::warn!(
                        %topic, ?settings, reason,
                        "the cluster refuses settings that keep a changelog small: ask an administrator to set them"
                    );
                    refused.insert(change);
                }
            }
        }
    };
    node.stop.run_until_cancelled(follow).await;
}

/// Returns changelogs with settings that they lack. A policy may refuse one group of settings and accept the other.
fn missing_settings(node: &Dependencies) -> Vec<(String, BTreeMap<String, String>)> {
    let mut missing = Vec::new();
    if node.peers.cluster_level().current < TRIMMABLE_LEVEL {
        return missing;
    }
    for spec in applied_specs(&node.snapshot()) {
        for topic in spec.stages.iter().map(|stage| stage.stored_name(&spec.name).changelog()) {
            // This setting turns trimming off.
            if node.topics.config(&topic, "min.compaction.lag.ms").is_some_and(|lag| lag != "0") {
                continue;
            }
            if has_setting(node, &topic, CLEANUP_POLICY, COMPACT) {
                let settings = TRIMMABLE.map(|(key, value)| (key.to_owned(), value.to_owned()));
                missing.push((topic.clone(), BTreeMap::from(settings)));
            }
            if has_setting(node, &topic, SEGMENT_MS, SEGMENT_MS_DEFAULT) {
                missing.push((topic, BTreeMap::from([(SEGMENT_MS.to_owned(), SEGMENT_MS_SHORT.to_owned())])));
            }
        }
    }
    missing
}

fn has_setting(node: &Dependencies, topic: &str, key: &str, value: &str) -> bool {
    node.topics.config(topic, key).is_some_and(|found| found == value)
}

/// Returns the problems that the changelogs of a pipeline would have. Its topics need not exist yet.
pub(crate) fn check(
    node: &Dependencies,
    spec: &PipelineSpec,
    pipeline: &Pipeline,
    repartition: &[TopicSpec],
) -> Vec<Problem> {
    let defined = [&pipeline.topics[..], repartition].concat();
    let with_state = pipeline.stages.iter().filter(|stage| stage.has_state());
    let applied = applied_specs(&node.snapshot());
    let problem = |stage: &StageSpec| {
        let problem = check_changelog(node, &on_sources(pipeline, stage), &defined, &applied)
            .err()
            .or_else(|| check_standby(node, stage))?;
        let place = spec.stages.iter().find(|of| of.name == stage.name).map_or(problem.place, |of| of.place);
        Some(Problem { file: spec.file.clone(), place, ..problem })
    };
    with_state.filter_map(problem).collect()
}

/// Returns a warning if a stage has fewer standbys than it asks for. They are on the brokers with the replicas of its
/// changelog.
pub(crate) fn check_standby(node: &Dependencies, stage: &StageSpec) -> Option<Problem> {
    let (snapshot, changelog) = (node.snapshot(), stage.stored_name().changelog());
    let brokers = snapshot.brokers().len();
    let replicas = snapshot.topic(&changelog).map_or(brokers.min(REPLICAS), |topic| topic.replicas);
    let (StageSpec { name, standby, .. }, wanted) = (stage, stage.standby as usize + 1);
    if wanted <= replicas || !node.topics.has_standbys_on_replicas() {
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
    Some(warning_of(&stage.pipeline, message, Some(remedy)))
}

/// Creates the missing changelogs of a pipeline whose topics exist.
pub(crate) async fn ensure(node: &Dependencies, pipeline: &Pipeline) -> Result<(), PipelineError> {
    let applied = applied_specs(&node.snapshot());
    for stage in pipeline.stages.iter().filter(|stage| stage.has_state()) {
        ensure_changelog(node, &on_sources(pipeline, stage), &applied).await?;
    }
    Ok(())
}

/// Returns the stage as if it read the sources of its pipeline's views.
fn on_sources(pipeline: &Pipeline, stage: &StageSpec) -> StageSpec {
    let from = stage.from.iter().map(|input| stored_in(pipeline, input).into()).collect();
    StageSpec { from, ..stage.clone() }
}

pub(crate) async fn ensure_changelog(
    node: &Dependencies,
    stage: &StageSpec,
    applied: &[PipelineSpec],
) -> Result<(), PipelineError> {
    let partitions = check_changelog(node, stage, &[], applied)
        .map_err(|problem| PipelineError::Problems(vec![problem]))?;
    // Without an input, the stage waits for it.
    let Some(partitions) = partitions else { return Ok(()) };
    let name = stage.stored_name().changelog();
    let created = node.topics.ensure(&name, Some(partitions), config()).await.map(drop);
    created.map_err(|source| PipelineError::Topic { name, source })
}

/// Returns the number of partitions that the changelog of a stage has or needs. None if the topics that the stage
/// reads neither exist nor are defined with a number.
pub(crate) fn check_changelog(
    node: &Dependencies,
    stage: &StageSpec,
    defined: &[TopicSpec],
    applied: &[PipelineSpec],
) -> Result<Option<i32>, Problem> {
    let (snapshot, changelog) = (node.snapshot(), stage.stored_name().changelog());
    let name = &stage.name;
    let failed = |message, remedy| Err(error_of(&stage.pipeline, message, Some(remedy)));
    if let Some((pipeline, other)) = other_owner(applied, &stage.pipeline, &changelog) {
        let message = format!(
            "stage {name:?} and {pipeline}/{other} would both store their state in topic {changelog}"
        );
        return failed(message, "give the stage another name".to_owned());
    }
    let count = |topic: &str| {
        let definition = || defined.iter().find(|definition| definition.name == topic)?.partitions;
        snapshot.partition_count(topic).or_else(definition)
    };
    let mut counts = stage.from.iter().filter_map(|topic| Some((topic, count(topic)?)));
    let Some((first, mut partitions)) = counts.next() else { return Ok(None) };
    if stage.has_state() && !stage.has_plugin_state() {
        // The host's own state keeps the topics apart, so it only needs room for the widest.
        let others = counts.map(|(_, count)| count).chain(snapshot.partition_count(&changelog));
        partitions = others.fold(partitions, i32::max);
    } else if let Some((topic, other)) = counts.find(|(_, other)| *other != partitions) {
        let message = format!(
            "stage {name:?} has state, but the topics that it reads have different numbers of partitions: \
             {first} has {partitions}, {topic} has {other}"
        );
        let remedy = "let it read topics with the same number, or name the fields of its keys: \"by: FIELD\"";
        return failed(message, remedy.to_owned());
    }
    let Some(existing) = snapshot.topic(&changelog) else { return Ok(Some(partitions)) };
    let remedy = format!(
        "to compute the state again, pause the stage and reset it to the beginning; to continue without it, delete the \
         pipeline, run `millstream topic delete {changelog}`, apply the pipeline again, and acknowledge that if it stops"
    );
    let has = existing.partitions;
    // An input with more partitions has another remedy: see `growth::check`.
    if has > partitions {
        let message = format!(
            "the state of stage {name:?} is in topic {changelog} with {has} partition(s), but its input has \
             {partitions}, so its keys are in other partitions now"
        );
        return failed(message, remedy);
    }
    let is_trimmable = || TRIMMABLE.iter().all(|(key, value)| has_setting(node, &changelog, key, value));
    match node.topics.config(&changelog, CLEANUP_POLICY) {
        Some(policy) if policy != COMPACT && !is_trimmable() => {
            let message = format!(
                "topic {changelog} would lose the state of stage {name:?}, because its {CLEANUP_POLICY} is \
                 {policy}, not {COMPACT}"
            );
            failed(message, remedy)
        }
        _ => Ok(Some(partitions)),
    }
}

/// Deletes the state of a paused stage on all nodes: the changelog is created again, and local stores of a topic
/// with another id are void.
pub(crate) async fn delete_state(
    node: &Dependencies,
    pipeline: &str,
    stage: &StageDefinition,
) -> Result<(), TopicError> {
    let (snapshot, name) = (node.snapshot(), stage.stored_name(pipeline).changelog());
    let Some(before) = snapshot.topic(&name) else { return Ok(()) };
    let input = stage.from.iter().filter_map(|(topic, _)| snapshot.partition_count(topic)).max();
    let partitions = input.unwrap_or(before.partitions);
    node.topics.delete(&name).await?;
    node.topics.ensure(&name, Some(partitions), config()).await.map(drop)
}

/// True for a sink with a queue that the applied pipeline has without one.
pub(crate) fn gains_queue(applied: Option<&PipelineSpec>, sink: &StageDefinition) -> bool {
    let mut stages = applied.iter().flat_map(|applied| &applied.stages);
    sink.queue.is_some() && stages.any(|old| old.group == sink.group && old.queue.is_none())
}

/// Deletes the records that an earlier queue has left. They would follow the newer records of their keys.
pub(crate) async fn empty_new_queues(node: &Dependencies, spec: &PipelineSpec) -> Result<(), PipelineError> {
    let applied = crate::stored::find_spec(&node.snapshot(), &spec.name);
    for sink in spec.stages.iter().filter(|sink| gains_queue(applied.as_ref(), sink)) {
        let failed = |source| PipelineError::Topic { name: sink.stored_name(&spec.name).changelog(), source };
        delete_state(node, &spec.name, sink).await.map_err(failed)?;
    }
    Ok(())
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
