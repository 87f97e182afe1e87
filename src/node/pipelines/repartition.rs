//! The topics of stages with `by`. Such a stage is a writer, which gives the records a new key and writes them to a
//! topic of the node's own, and a reader of that topic.
//!
//! When a pipeline no longer has the stage, its topic is deleted, but only if the reader has processed all of it. The
//! writer has committed the offsets of these records, so it would not write them again. A topic that stays is used when
//! the pipeline is applied again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millstream_broker::admin::TopicError;
use millstream_runtime::pipeline::{
    Pipeline, PipelineSpec, Place, Problem, Repartition, Severity, StageDefinition, TopicSpec,
};
use millstream_runtime::stage::{REPARTITION_PREFIX, StageSpec, TopicPartition, consumer_lag};
use tokio::time::Instant;

use super::Pipelines;
use super::apply::{PipelineError, applied_specs};
use super::key_moves::key_fields;
use super::pauses::pauses_of;
use super::renames::name_before;
use super::reset::{RETRY_TIME_MAX, ResetOffset, commit, partitions_of};
use crate::client::{
    ClientError, Cluster, GroupClient, PortConfig, TIMESTAMP_EARLIEST, high_watermarks, offsets_at, retry,
};
use crate::node::document::{PIPELINE, problem_of};
use crate::node::ports::{NodeConnector, client_id_of};

pub(super) const CLIENT_ID: &str = "millstream-repartition";
const TIMESTAMP_AFTER_MAX: &str = "message.timestamp.after.max.ms";
/// The retention that keeps everything.
const UNLIMITED: i64 = -1;
/// The principal of the node's requests.
pub(super) const PRINCIPAL: &str = "User:millstream";
/// How long the old stages may take to stop on all brokers. The consumers of a broker that has died count as members
/// until their session ends.
const STOP_TIME_MAX: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A stage with `by` that its pipeline no longer has.
struct RetiredStage {
    pipeline: String,
    writer: StageDefinition,
    reader: StageDefinition,
    topic: String,
}

/// The reason why a topic can't be deleted.
#[derive(Debug, thiserror::Error)]
enum InUse {
    #[error("a pipeline has its stage again")]
    Wanted,
    #[error("stage {0:?} still runs on a broker")]
    Running(String),
    #[error("{0} of its records are not processed")]
    Unprocessed(i64),
    #[error("its use can't be checked: {}", .0.to_port_error())]
    Unknown(#[from] ClientError),
    #[error("can't delete it: {0}")]
    NotDeleted(#[from] TopicError),
}

impl Pipelines {
    /// Returns the definitions of a pipeline's repartition topics. The topics of the pipeline need not exist yet.
    pub(super) fn repartition_topics(&self, pipeline: &Pipeline) -> Vec<TopicSpec> {
        let topic = |stage: &StageSpec| {
            stage.to.first().filter(|topic| topic.starts_with(REPARTITION_PREFIX)).cloned()
        };
        let writers = pipeline.stages.iter().filter_map(|stage| Some((topic(stage)?, stage)));
        let define = |(topic, writer): (Arc<str>, &StageSpec)| {
            let inputs: Vec<&str> = writer.from.iter().map(|input| &**input).collect();
            self.definition(&topic, &inputs, &pipeline.topics)
        };
        writers.map(define).collect()
    }

    /// Returns the definition of a repartition topic. It has the partitions of the writer's first input, and keeps the
    /// records as long as the inputs do, because their timestamps are the same.
    fn definition(&self, topic: &str, inputs: &[&str], defined: &[TopicSpec]) -> TopicSpec {
        let image = self.broker.metadata().image();
        let count = |input: &str| {
            let new = || defined.iter().find(|definition| definition.name == input)?.partitions;
            image.listed(input).map(|listed| listed.partition_count()).or_else(new)
        };
        let limit = |input: &str, key: &str| {
            let of_input = |key: &str| self.broker.topic_config(input, key);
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
        let rank = |limit: &i64| if *limit == UNLIMITED { i64::MAX } else { *limit };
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

    /// Creates the missing repartition topics of a pipeline whose topics exist.
    pub(super) async fn ensure_repartition_topics(&self, pipeline: &Pipeline) -> Result<(), PipelineError> {
        for TopicSpec { name, partitions, config, .. } in self.repartition_topics(pipeline) {
            // Without an input, the stage waits for it.
            if partitions.is_none() {
                continue;
            }
            let created = self.broker.ensure_topic(&name, partitions, config).await;
            created.map_err(|source| PipelineError::Topic { name, source })?;
        }
        self.keep_states(pipeline).await
    }

    /// Lets stages that get `by`, or are applied again with it, continue with their state. Their writers continue, too,
    /// and don't send the old records again.
    async fn keep_states(&self, pipeline: &Pipeline) -> Result<(), PipelineError> {
        for (writer, reader) in self.new_with_state(pipeline) {
            let kept = self.keep_state(writer, reader).await;
            kept.map_err(|error| {
                let error = error.to_port_error();
                PipelineError::State { stage: reader.name.clone(), error }
            })?;
        }
        Ok(())
    }

    /// Returns the writers and readers of the stages that have state, and are not applied with `by` now.
    fn new_with_state<'a>(&self, pipeline: &'a Pipeline) -> Vec<(&'a StageSpec, &'a StageSpec)> {
        let applied = self.spec(&pipeline.name);
        let is_applied = |topic: &str| {
            let mut stages = applied.iter().flat_map(|spec| &spec.stages);
            stages.any(|stage| stage.repartition_topic() == Some(topic))
        };
        let mut found = Vec::new();
        for reader in &pipeline.stages {
            let Some(topic) = reader.from.first() else { continue };
            let writer = pipeline.stages.iter().find(|writer| writer.to.contains(topic));
            if let Some(writer) = writer
                && topic.starts_with(REPARTITION_PREFIX)
                && !is_applied(topic)
                && self.broker.metadata().image().topic(&reader.stored_name().changelog()).is_some()
            {
                found.push((writer, reader));
            }
        }
        found
    }

    async fn keep_state(&self, writer: &StageSpec, reader: &StageSpec) -> Result<(), ClientError> {
        let image = self.broker.metadata().image();
        let inputs = partitions_of(&image, writer.from.iter().map(|topic| &**topic));
        if inputs.is_empty() {
            return Ok(());
        }
        let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
        let writers = group_client(&cluster, &writer.group);
        let has_written = !retry(RETRY_TIME_MAX, || writers.committed(&inputs)).await?.is_empty();
        let partitions = partitions_of(&image, reader.from.iter().map(|topic| &**topic));
        let readers = group_client(&cluster, &reader.group);
        let has_read = !retry(RETRY_TIME_MAX, || readers.committed(&partitions)).await?.is_empty();
        if !has_written || has_read {
            return Ok(());
        }
        self.begin_with_state(&reader.group, &reader.from[0]).await
    }

    /// Commits the first offsets of a new repartition topic. Without committed offsets, its reader would delete its
    /// state, as if they had expired.
    pub(super) async fn begin_with_state(&self, group: &str, topic: &str) -> Result<(), ClientError> {
        let partitions = partitions_of(&self.broker.metadata().image(), std::iter::once(topic));
        let start = |of: &TopicPartition| ResetOffset {
            topic: of.topic.to_string(),
            partition: of.partition,
            from: None,
            to: 0,
        };
        let starts: Vec<ResetOffset> = partitions.iter().map(start).collect();
        let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
        commit(&group_client(&cluster, group), &starts).await
    }

    /// Deletes the records between a paused writer and its paused reader.
    pub(super) async fn empty_repartition_topic(&self, writer: &StageDefinition) -> Result<(), TopicError> {
        let Some(topic) = writer.repartition_topic() else { return Ok(()) };
        let inputs: Vec<&str> = writer.from.iter().map(|(input, _)| input.as_str()).collect();
        let existing = self.broker.metadata().image().topic(topic).map(|topic| topic.partition_count());
        let TopicSpec { partitions, config, .. } = self.definition(topic, &inputs, &[]);
        // The number of partitions stays, because the reader's state has the same. The topic is missing if the last
        // attempt has failed after the deletion.
        let partitions = existing.or(partitions);
        if partitions.is_none() {
            return Ok(());
        }
        self.broker.delete_own_topic(topic).await?;
        self.broker.ensure_topic(topic, partitions, config).await.map(drop)
    }

    /// Deletes the repartition topics that an earlier version of a pipeline needed, and that no pipeline needs now.
    /// Returns at once: the old stages may still run on other brokers.
    pub(super) fn retire_repartition_topics(self: &Arc<Self>, before: Option<PipelineSpec>) {
        let Some(PipelineSpec { name, stages, .. }) = before else { return };
        for reader in stages.iter().filter(|stage| stage.repartition == Some(Repartition::Reader)) {
            let writer = stages.iter().find(|writer| writer.repartitions_for(reader));
            let (Some(writer), Some(topic)) = (writer, reader.repartition_topic()) else { continue };
            if self.is_wanted(topic) {
                continue;
            }
            let retired = RetiredStage {
                pipeline: name.clone(),
                writer: writer.clone(),
                reader: reader.clone(),
                topic: topic.to_owned(),
            };
            let state = Arc::clone(self);
            self.tasks.spawn(async move { state.stop.run_until_cancelled(state.retire(&retired)).await });
        }
    }

    /// True if an applied pipeline needs the topic, or may need it because its document can't be read.
    fn is_wanted(&self, topic: &str) -> bool {
        let image = self.broker.metadata().image();
        let applied = applied_specs(&image);
        let mut stages = applied.iter().flat_map(|spec| &spec.stages);
        applied.len() < image.documents(PIPELINE).count()
            || stages.any(|stage| stage.repartition_topic() == Some(topic))
    }

    async fn retire(&self, retired: &RetiredStage) {
        let RetiredStage { pipeline, topic, .. } = retired;
        let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
        let began = Instant::now();
        loop {
            match self.delete_unused(&cluster, retired).await {
                Ok(()) => {
                    return tracing::info!(pipeline, topic, "deleted the topic of a stage that is gone");
                }
                Err(InUse::Wanted) => return,
                Err(reason)
                    if matches!(reason, InUse::Unprocessed(_)) || began.elapsed() >= STOP_TIME_MAX =>
                {
                    return tracing::warn!(
                        pipeline, topic, %reason,
                        "keeping the topic of a stage that is gone: the stage continues there if it is applied again"
                    );
                }
                Err(_) => tokio::time::sleep(CHECK_INTERVAL).await,
            }
        }
    }

    /// Deletes the topic if nobody writes to it and its reader has processed all of it.
    async fn delete_unused(
        &self,
        cluster: &Arc<Cluster<NodeConnector>>,
        retired: &RetiredStage,
    ) -> Result<(), InUse> {
        // Keeps clients from applying the pipeline again through this broker in the meantime.
        let _applying = self.lock_changes().await;
        let RetiredStage { pipeline, writer, reader, topic } = retired;
        // The writer comes first: later, there are no new records.
        let writers = group_client(cluster, &writer.group);
        if writers.has_member(&client_id_of(pipeline, &writer.name)).await? {
            return Err(InUse::Running(writer.name.clone()));
        }
        let readers = group_client(cluster, &reader.group);
        let is_running = readers.has_member(&client_id_of(pipeline, &reader.name)).await?;
        if self.broker.metadata().image().topic(topic).is_none() {
            return Ok(());
        }
        let lag = self.unprocessed(&readers, topic).await?;
        match (is_running, lag) {
            (true, _) => Err(InUse::Running(reader.name.clone())),
            (false, 1..) => Err(InUse::Unprocessed(lag)),
            (false, _) if self.is_wanted(topic) => Err(InUse::Wanted),
            (false, _) => Ok(self.broker.delete_own_topic(topic).await?),
        }
    }

    /// Returns the lag of a group in a repartition topic.
    async fn unprocessed(
        &self,
        readers: &GroupClient<NodeConnector>,
        topic: &str,
    ) -> Result<i64, ClientError> {
        let partitions = partitions_of(&self.broker.metadata().image(), std::iter::once(topic));
        let committed = readers.committed(&partitions).await?;
        let starts = offsets_at(&readers.cluster, &partitions, TIMESTAMP_EARLIEST).await?;
        // Includes the records of open transactions, which may still be committed.
        let ends = high_watermarks(&readers.cluster, &partitions).await?;
        let position = |of: &TopicPartition| committed.get(of).copied().unwrap_or_default();
        Ok(partitions.iter().map(|of| consumer_lag(position(of), starts[of], ends[of])).sum())
    }

    /// Returns a warning for each stage with state whose `by` is not that of the applied pipeline.
    pub(super) fn check_changed_by(&self, spec: &PipelineSpec) -> Vec<Problem> {
        let Some(applied) = self.spec(&spec.name) else { return Vec::new() };
        // None if the pipeline has no such stage.
        let by = |spec: &PipelineSpec, name: &str| {
            let stage = spec.stages.iter().find(|stage| stage.name == name)?;
            Some(key_fields(spec, stage).cloned())
        };
        let warning = |stage: &StageDefinition| {
            let (pipeline, name, now) = (&spec.name, &stage.name, by(spec, &stage.name)?);
            let old_name = name_before(&applied, spec, name)?;
            // A stage that gets its first `by` keeps its state, or is refused.
            if !self.has_changelog(pipeline, old_name)
                || by(&applied, old_name)?.is_none_or(|before| Some(before) == now)
            {
                return None;
            }
            let message = format!(
                "\"by\" of stage {name:?} has changed, but its state stays in the partitions of the old keys"
            );
            let first = if now.is_some() { format!("{name}.by") } else { name.clone() };
            let remedy = format!(
                "to compute it again, pause the pipeline and run `millstream pipeline reset {pipeline}/{first} --to beginning`"
            );
            Some(problem_of(pipeline, Severity::Warning, message, Some(remedy)))
        };
        spec.stages.iter().filter_map(warning).collect()
    }

    /// Returns an error if a stage loses its `by` while records wait in its topic, or more can come. It would continue behind them, at the
    /// offsets of its writer.
    pub(super) async fn check_removed_by(&self, pipeline: &Pipeline) -> Result<(), PipelineError> {
        let Some(PipelineSpec { name: applied, stages, .. }) = self.spec(&pipeline.name) else {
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
            let cluster = Arc::new(Cluster::new(Arc::clone(&self.connector), CLIENT_ID, PRINCIPAL));
            let readers = group_client(&cluster, &reader.group);
            let waiting = retry(RETRY_TIME_MAX, || self.unprocessed(&readers, topic)).await;
            let unknown = |error: ClientError| PipelineError::State {
                stage: name.clone(),
                error: error.to_port_error(),
            };
            let writer = stages.iter().find(|writer| writer.repartitions_for(reader));
            let (pauses, _) = pauses_of(&self.broker.metadata().image(), &applied);
            let is_writing =
                writer.is_some_and(|writer| !pauses.is_ok_and(|pauses| pauses.is_paused(&writer.name)));
            if waiting.map_err(unknown)? > 0 || is_writing {
                let message =
                    format!("without \"by\", stage {name:?} could skip records that wait in topic {topic}");
                let remedy = format!(
                    "run `millstream pipeline pause {applied}/{name}.by`, let {name:?} process them, and apply the file again"
                );
                return Err(PipelineError::Problems(vec![problem_of(
                    &applied,
                    Severity::Error,
                    message,
                    Some(remedy),
                )]));
            }
        }
        Ok(())
    }
}

pub(super) fn group_client(cluster: &Arc<Cluster<NodeConnector>>, group: &str) -> GroupClient<NodeConnector> {
    let config = Arc::new(PortConfig::new(CLIENT_ID, group, Vec::new()));
    GroupClient { cluster: Arc::clone(cluster), config }
}
