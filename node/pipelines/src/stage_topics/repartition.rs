//! The topics of stages with `by`. Such a stage is a writer, which gives the records a new key and writes them to a
//! topic of the node's own, and a reader of that topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use millstream_api::pipelines::ResetOffset;
use millstream_client::{ClientError, GroupClient, TIMESTAMP_EARLIEST, high_watermarks, offsets_at, retry};
use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Place, Problem, Repartition, StageDefinition, TopicSpec,
};
use millstream_runtime::stage::{REPARTITION_PREFIX, StageSpec, TopicPartition, consumer_lag};

use crate::backend::{Snapshot, TopicError, Topics};
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::{RETRY_TIME_MAX, commit, group_client, partitions_of, source_of};
use crate::problems::{error_of, warning_of};
use crate::stage_topics::key_moves::key_fields;
use crate::stage_topics::shuffles;
use crate::stage_topics::views::stored_in;
use crate::stored::renames::name_before;
use crate::stored::{find_spec, has_changelog, pauses_of};

pub(crate) const CLIENT_ID: &str = "millstream-repartition";
/// The kind of the document that is written before the first deletion. It has the topic's name, and holds the id that
/// the topic had then.
pub(crate) const TRIMMED_SHUFFLE: &str = "pipeline-trimmed-shuffle";

const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
/// The retention that keeps everything.
const UNLIMITED: i64 = -1;

/// Returns a number by which limits can be compared.
pub(super) fn rank(limit: &i64) -> i64 {
    if *limit == UNLIMITED { i64::MAX } else { *limit }
}

/// Returns the definition of a repartition topic. It has the partitions of the writer's first input, and keeps the
/// records as long as the inputs do, because their timestamps are the same.
pub(crate) fn definition(
    snapshot: &Snapshot,
    topics: &dyn Topics,
    topic: &str,
    inputs: &[&str],
    defined: &[TopicSpec],
) -> TopicSpec {
    let count = |input: &str| {
        let new = || defined.iter().find(|definition| definition.name == input)?.partitions;
        snapshot.partition_count(input).or_else(new)
    };
    let limit = |input: &str, key: &str| {
        // A view has no settings of its own.
        let source = source_of(snapshot, input).map(|(source, _)| source);
        let of_input = |key: &str| topics.config(source.as_deref().unwrap_or(input), key);
        // A compacted topic keeps the last value of each key, however old that is.
        let is_compacted = of_input("cleanup.policy").is_some_and(|policy| policy == "compact");
        match is_compacted && key.starts_with("retention.") {
            true => Some(UNLIMITED),
            false => of_input(key)?.parse::<i64>().ok(),
        }
    };
    let mut config = BTreeMap::from([
        ("cleanup.policy".to_owned(), "delete".to_owned()),
        ("message.timestamp.type".to_owned(), "CreateTime".to_owned()),
    ]);
    let greatest_of = |key: &str| inputs.iter().filter_map(|input| limit(input, key)).max_by_key(rank);
    for key in ["retention.ms", "retention.bytes", "max.message.bytes", TIMESTAMP_AFTER_MAX] {
        let Some(mut greatest) = greatest_of(key) else { continue };
        if key == TIMESTAMP_AFTER_MAX {
            // A time from a field can be far ahead. Such a record keeps its segment twice as long at most.
            greatest = greatest.max(greatest_of("retention.ms").as_ref().map_or(0, rank));
        }
        if key == "retention.bytes" && greatest != UNLIMITED {
            // The records of all partitions may get the same key, and must not be deleted before they are read.
            let partitions: i32 = inputs.iter().filter_map(|input| count(input)).sum();
            greatest = greatest.saturating_mul(i64::from(partitions.max(1)));
        }
        config.insert(key.to_owned(), greatest.to_string());
    }
    let partitions = inputs.first().and_then(|input| count(input));
    TopicSpec { name: topic.to_owned(), place: Place::default(), partitions, config }
}

/// Returns the definitions of a pipeline's repartition topics. The topics of the pipeline need not exist yet.
pub(crate) fn definitions(node: &Dependencies, pipeline: &Pipeline) -> Vec<TopicSpec> {
    let topic =
        |stage: &StageSpec| stage.to.first().filter(|topic| topic.starts_with(REPARTITION_PREFIX)).cloned();
    let with_by = pipeline.stages.iter().filter(|stage| stage.keys.piece.is_none());
    let writers = with_by.filter_map(|stage| Some((topic(stage)?, stage)));
    let define = |(topic, writer): (Arc<str>, &StageSpec)| {
        let inputs: Vec<&str> = writer.from.iter().map(|input| stored_in(pipeline, input)).collect();
        definition(&node.snapshot(), &*node.topics, &topic, &inputs, &pipeline.topics)
    };
    writers.map(define).chain(shuffles::definitions(&node.snapshot(), pipeline)).collect()
}

/// Creates the missing repartition topics of a pipeline whose topics exist.
pub(crate) async fn ensure(node: &Dependencies, pipeline: &Pipeline) -> Result<(), PipelineError> {
    let in_use = shuffles::of_running_queries(&node.snapshot(), &pipeline.name);
    for TopicSpec { name, partitions, config, .. } in definitions(node, pipeline) {
        // Without an input, the stage waits for it.
        if partitions.is_none() || in_use.contains(&name) {
            continue;
        }
        let created = node.topics.ensure(&name, partitions, config).await;
        created.map_err(|source| PipelineError::Topic { name, source })?;
    }
    keep_states(node, pipeline).await
}

/// Lets stages that get `by`, or are applied again with it, continue with their state. Their writers continue, too,
/// and don't send the old records again.
async fn keep_states(node: &Dependencies, pipeline: &Pipeline) -> Result<(), PipelineError> {
    for (writer, reader) in new_with_state(node, pipeline) {
        let kept = keep_state(node, writer, reader).await;
        kept.map_err(|error| {
            let error = error.to_port_error();
            PipelineError::State { stage: reader.name.clone(), error }
        })?;
    }
    Ok(())
}

/// Returns the writers and readers of the stages that have state, and are not applied with `by` now.
fn new_with_state<'a>(node: &Dependencies, pipeline: &'a Pipeline) -> Vec<(&'a StageSpec, &'a StageSpec)> {
    let applied = find_spec(&node.snapshot(), &pipeline.name);
    let is_applied = |topic: &str| {
        let mut stages = applied.iter().flat_map(|spec| &spec.stages);
        stages.any(|stage| stage.is_shuffle(topic))
    };
    let mut found = Vec::new();
    for reader in &pipeline.stages {
        let Some(topic) = reader.from.first() else { continue };
        let writer = pipeline.stages.iter().find(|writer| writer.to.contains(topic));
        if let Some(writer) = writer
            && topic.starts_with(REPARTITION_PREFIX)
            && !is_applied(topic)
            && node.snapshot().topic(&reader.stored_name().changelog()).is_some()
        {
            found.push((writer, reader));
        }
    }
    found
}

async fn keep_state(node: &Dependencies, writer: &StageSpec, reader: &StageSpec) -> Result<(), ClientError> {
    let snapshot = node.snapshot();
    let inputs = partitions_of(&snapshot, &writer.from);
    if inputs.is_empty() {
        return Ok(());
    }
    let cluster = node.cluster(CLIENT_ID);
    let writers = group_client(&cluster, &writer.group);
    // A piece can have several writers, and a query without offsets is rebuilt.
    let has_written = reader.keys.piece.is_some()
        || !retry(RETRY_TIME_MAX, || writers.committed(&inputs)).await?.is_empty();
    let partitions = partitions_of(&snapshot, &reader.from);
    let readers = group_client(&cluster, &reader.group);
    let has_read = !retry(RETRY_TIME_MAX, || readers.committed(&partitions)).await?.is_empty();
    // The state has the records that are left in a trimmed topic. Without offsets, its reader stops.
    let trimmed = snapshot.document(TRIMMED_SHUFFLE, &reader.from[0]).zip(snapshot.topic(&reader.from[0]));
    let is_trimmed = trimmed.is_some_and(|(trimmed, topic)| topic.id.to_string().as_bytes() == trimmed.bytes);
    if !has_written || has_read || is_trimmed {
        return Ok(());
    }
    begin_with_state(node, &reader.group, &reader.from[0]).await
}

/// Commits the first offsets of a new repartition topic. Without committed offsets, its reader would delete its
/// state, as if they had expired.
pub(crate) async fn begin_with_state(
    node: &Dependencies,
    group: &str,
    topic: &str,
) -> Result<(), ClientError> {
    let partitions = partitions_of(&node.snapshot(), [topic]);
    let start = |of: &TopicPartition| ResetOffset {
        topic: of.topic.to_string(),
        partition: of.partition,
        from: None,
        to: 0,
    };
    let starts: Vec<ResetOffset> = partitions.iter().map(start).collect();
    let cluster = node.cluster(CLIENT_ID);
    commit(&group_client(&cluster, group), &starts).await
}

/// Deletes the records between a paused writer and its paused reader.
pub(crate) async fn empty(node: &Dependencies, writer: &StageDefinition) -> Result<(), TopicError> {
    let Some(topic) = writer.repartition_topic() else { return Ok(()) };
    let inputs: Vec<&str> = writer.from.iter().map(|(input, _)| input.as_str()).collect();
    let existing = node.snapshot().topic(topic).map(|topic| topic.partitions);
    let TopicSpec { partitions, config, .. } =
        definition(&node.snapshot(), &*node.topics, topic, &inputs, &[]);
    // The number of partitions stays, because the reader's state has the same. The topic is missing if the last
    // attempt has failed after the deletion.
    let partitions = existing.or(partitions);
    if partitions.is_none() {
        return Ok(());
    }
    node.topics.delete(topic).await?;
    node.topics.ensure(topic, partitions, config).await.map(drop)
}

/// Returns a warning for each stage with state whose `by` is not that of the applied pipeline.
pub(crate) fn check_changed_by(node: &Dependencies, spec: &PipelineSpec) -> Vec<Problem> {
    let Some(applied) = find_spec(&node.snapshot(), &spec.name) else { return Vec::new() };
    // None if the pipeline has no such stage.
    let by = |spec: &PipelineSpec, name: &str| {
        let stage = spec.stages.iter().find(|stage| stage.name == name)?;
        Some(key_fields(spec, stage).cloned())
    };
    let warning = |stage: &StageDefinition| {
        let (pipeline, name, now) = (&spec.name, &stage.name, by(spec, &stage.name)?);
        let old_name = name_before(&applied, spec, name)?;
        // A stage that gets its first `by` keeps its state, or is refused.
        if !has_changelog(&node.snapshot(), pipeline, old_name)
            || by(&applied, old_name)?.is_none_or(|before| Some(before) == now)
        {
            return None;
        }
        let message = format!(
            "\"by\" of stage {name:?} has changed, but its state stays in the partitions of the old keys"
        );
        let remedy = format!("to compute all results again, run `millstream pipeline rebuild {pipeline}`");
        Some(warning_of(pipeline, message, Some(remedy)))
    };
    spec.stages.iter().filter_map(warning).collect()
}

/// Returns an error if a stage loses its `by` while records wait in its topic, or more can come. It would continue behind them, at the
/// offsets of its writer.
pub(crate) async fn check_removed_by(node: &Dependencies, pipeline: &Pipeline) -> Result<(), PipelineError> {
    let Some(PipelineSpec { name: applied, stages, .. }) = find_spec(&node.snapshot(), &pipeline.name) else {
        return Ok(());
    };
    for reader in stages.iter().filter(|stage| stage.repartition == Some(Repartition::Reader)) {
        let (Some(topic), name) = (reader.repartition_topic(), &reader.name) else { continue };
        let reads_input = |stage: &StageSpec| {
            stage.stored_name() == reader.stored_name(&applied)
                && stage.from.iter().all(|from| **from != *topic)
        };
        if !pipeline.stages.iter().any(reads_input) {
            continue;
        }
        let cluster = node.cluster(CLIENT_ID);
        let readers = group_client(&cluster, &reader.group);
        let waiting =
            retry(RETRY_TIME_MAX, async || unprocessed(&node.snapshot(), &readers, topic).await).await;
        let unknown =
            |error: ClientError| PipelineError::State { stage: name.clone(), error: error.to_port_error() };
        let writer = stages.iter().find(|writer| writer.repartitions_for(reader));
        let (pauses, _) = pauses_of(&node.snapshot(), &applied);
        let is_writing =
            writer.is_some_and(|writer| !pauses.is_ok_and(|pauses| pauses.is_paused(&writer.name)));
        if waiting.map_err(unknown)? > 0 || is_writing {
            let message =
                format!("without \"by\", stage {name:?} could skip records that wait in topic {topic}");
            let remedy = format!(
                "run `millstream pipeline pause {applied}/{name}.by`, let {name:?} process them, and apply the file again"
            );
            return Err(PipelineError::Problems(vec![error_of(&applied, message, Some(remedy))]));
        }
    }
    Ok(())
}

/// Returns the lag of a group in a repartition topic.
pub(crate) async fn unprocessed(
    snapshot: &Snapshot,
    readers: &GroupClient,
    topic: &str,
) -> Result<i64, ClientError> {
    let partitions = partitions_of(snapshot, [topic]);
    let committed = readers.committed(&partitions).await?;
    let starts = offsets_at(&readers.cluster, &partitions, TIMESTAMP_EARLIEST).await?;
    // Includes the records of open transactions, which may still be committed.
    let ends = high_watermarks(&readers.cluster, &partitions).await?;
    let position = |of: &TopicPartition| committed.get(of).copied().unwrap_or_default();
    Ok(partitions.iter().map(|of| consumer_lag(position(of), starts[of], ends[of])).sum())
}
