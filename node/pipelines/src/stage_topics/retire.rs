//! Deletes the repartition topics of stages that are gone.
//!
//! When a pipeline no longer has the stage, its topic is deleted, but only if the reader has processed all of it. The
//! writer has committed the offsets of these records, so it would not write them again. A topic that stays is used when
//! the pipeline is applied again.

use std::sync::Arc;
use std::time::Duration;

use millstream_client::{ClientError, Cluster};
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use tokio::time::Instant;

use crate::attempts::ChangeLock;
use crate::backend::TopicError;
use crate::client_ids::client_id_of;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::lost_rows::release_shuffle;
use crate::offsets::group_client;
use crate::stage_topics::repartition::{CLIENT_ID, TRIMMED_SHUFFLE, unprocessed};
use crate::stored::applied_specs;
use crate::stored::document::PIPELINE;

/// How long the old stages may take to stop on all brokers. The consumers of a broker that has died count as members
/// until their session ends.
const STOP_TIME_MAX: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// A stage with `by`, or a piece of a query, that its pipeline no longer has.
struct RetiredStage {
    pipeline: String,
    writers: Vec<StageDefinition>,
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
    #[error("can't note its deletion: {}", .0.to_text())]
    NotNoted(#[from] PipelineError),
}

/// Deletes the repartition topics that an earlier version of a pipeline needed, and that no pipeline needs now.
/// Returns at once: the old stages may still run on other brokers.
pub(crate) fn retire_topics_of(
    node: &Arc<Dependencies>,
    applying: &ChangeLock,
    before: Option<PipelineSpec>,
) {
    let Some(PipelineSpec { name, stages, .. }) = before else { return };
    for reader in &stages {
        let Some(topic) = reader.shuffle_input() else { continue };
        if is_wanted(node, topic) {
            continue;
        }
        let retired = RetiredStage {
            pipeline: name.clone(),
            writers: stages.iter().filter(|writer| writer.shuffles_for(reader)).cloned().collect(),
            reader: reader.clone(),
            topic: topic.to_owned(),
        };
        let retiring = retire(Arc::clone(node), applying.clone(), retired);
        node.tasks.spawn(node.stop.clone().run_until_cancelled_owned(retiring));
    }
}

/// True if an applied pipeline needs the topic, or may need it because its document can't be read.
fn is_wanted(node: &Dependencies, topic: &str) -> bool {
    let snapshot = node.snapshot();
    let applied = applied_specs(&snapshot);
    let mut stages = applied.iter().flat_map(|spec| &spec.stages);
    applied.len() < snapshot.documents(PIPELINE).count() || stages.any(|stage| stage.is_shuffle(topic))
}

async fn retire(node: Arc<Dependencies>, applying: ChangeLock, retired: RetiredStage) {
    let RetiredStage { pipeline, topic, .. } = &retired;
    let cluster = node.cluster(CLIENT_ID);
    let began = Instant::now();
    loop {
        match delete_unused(&node, &applying, &cluster, &retired).await {
            Ok(()) => {
                return tracing::info!(pipeline, topic, "deleted the topic of a stage that is gone");
            }
            Err(InUse::Wanted) => return,
            Err(reason) if matches!(reason, InUse::Unprocessed(_)) || began.elapsed() >= STOP_TIME_MAX => {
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
    node: &Dependencies,
    applying: &ChangeLock,
    cluster: &Arc<Cluster>,
    retired: &RetiredStage,
) -> Result<(), InUse> {
    // Keeps clients from applying the pipeline again through this broker in the meantime.
    let _applying = applying.lock_with_files(&retired.pipeline).await;
    let RetiredStage { pipeline, writers, reader, topic } = retired;
    if node.snapshot().topic(topic).is_none() {
        return Ok(());
    }
    if is_wanted(node, topic) {
        return Err(InUse::Wanted);
    }
    // The writers come first: later, there are no new records.
    for writer in writers {
        if group_client(cluster, &writer.group).has_member(&client_id_of(pipeline, &writer.name)).await? {
            return Err(InUse::Running(writer.name.clone()));
        }
    }
    let readers = group_client(cluster, &reader.group);
    let is_running = readers.has_member(&client_id_of(pipeline, &reader.name)).await?;
    let lag = unprocessed(&node.snapshot(), &readers, topic).await?;
    match (is_running, lag) {
        (true, _) => Err(InUse::Running(reader.name.clone())),
        (false, 1..) => Err(InUse::Unprocessed(lag)),
        (false, _) if is_wanted(node, topic) => Err(InUse::Wanted),
        (false, _) => {
            let trimmed = node.snapshot().version(TRIMMED_SHUFFLE, topic);
            release_shuffle(node, pipeline, topic).await?;
            node.topics.delete(topic).await?;
            if trimmed > 0 {
                // If the document stays, a reset only shuffles the input again without need.
                let _ = node.documents.delete(TRIMMED_SHUFFLE, topic, Some(trimmed)).await;
            }
            Ok(())
        }
    }
}
