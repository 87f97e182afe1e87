//! Takes, lists and deletes checkpoints: the offsets of a pipeline's stages at one moment, with the state and the result
//! rows that follow from exactly the records before them.
//!
//! ```text
//! cut        finds such a moment, and reads state and rows up to it
//! archive    the topic with the records of a checkpoint
//! schedule   takes checkpoints from time to time, and deletes old ones
//! ```
//!
//! All of it is the work of a Kafka client, so no stage has to run for it.

pub(crate) mod archive;
pub(crate) mod cut;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::builds as api;
use millstream_base::gather::Gather as _;
use millstream_runtime::pipeline::{PipelineSpec, Problem};
use millstream_runtime::stage::REPARTITION_PREFIX;
use parking_lot::Mutex;
use tokio::time::timeout;

use crate::backend::{ClusterLevel, DocumentError};
use crate::cluster_queries::ClusterQueries;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::offsets::{has_records, partitions_of, source_of};
use crate::problems::warning_of;
use crate::stored::checkpoints::{CHECKPOINT, Checkpoint};
use crate::stored::document::PipelineDocument;
use crate::stored::earlier::{EARLIER_MAX, forget_documents, keep_document};
use crate::stored::own_topics::flawed_stages;
use crate::stored::parts::Part;
use crate::stored::rebuilds::Rebuild;
use crate::stored::works::work_of_all;
use crate::stored::{applied_spec, read_document};
use crate::transfer::read::{Reader, numbered};
use crate::transfer::room::until_short_of_room;

/// Nodes of lower levels don't hold their stages for a checkpoint, or stop them for a build.
pub(crate) const LEVEL: i32 = 5;
/// How long a change waits for its checkpoint if an earlier one leads to the same state, and how long otherwise.
const SHORT_WAIT: Duration = Duration::from_secs(1);
const LONG_WAIT: Duration = Duration::from_secs(120);
/// A checkpoint of this size takes about a second.
const LARGE_BYTES: u64 = 32 << 20;

pub struct Checkpoints {
    node: Arc<Dependencies>,
    queries: Arc<ClusterQueries>,
    /// The pipelines of which this node takes one now.
    taking: Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

/// Returns an error unless all nodes know checkpoints and builds.
pub(crate) fn require_level(node: &Dependencies) -> Result<(), TransferError> {
    let ClusterLevel { current, remedy } = node.peers.cluster_level();
    if current >= LEVEL {
        return Ok(());
    }
    Err(TransferError::Failed(format!(
        "checkpoints and builds need cluster level {LEVEL}, and the cluster has level {current}: {remedy}"
    )))
}

/// Does the same, and also returns an error if this node lacks rights for them.
pub(crate) async fn require_support(node: &Dependencies, spec: &PipelineSpec) -> Result<(), TransferError> {
    require_level(node)?;
    node.topics.check_build_rights(spec).await.map_err(TransferError::Failed)
}

impl Checkpoints {
    pub(crate) fn new(node: &Arc<Dependencies>, queries: &Arc<ClusterQueries>) -> Self {
        Self { node: Arc::clone(node), queries: Arc::clone(queries), taking: Mutex::default() }
    }

    /// Returns the checkpoints of a pipeline, the oldest first.
    pub fn list<'a>(
        &'a self,
        pipeline: &'a str,
    ) -> BoxFuture<'a, Result<Vec<api::Checkpoint>, PipelineError>> {
        Box::pin(async move {
            applied_spec(&self.node.snapshot(), pipeline)?;
            let (reader, mut listed) = (Reader::new(&self.node), Vec::new());
            for checkpoint in Checkpoint::all_of(&self.node.snapshot(), pipeline) {
                let problem = problem_of(&self.node, &reader, &checkpoint, &checkpoint.parts).await?;
                listed.push(api::Checkpoint { problem, ..to_api(&checkpoint) });
            }
            Ok(listed)
        })
    }

    pub fn take_now<'a>(
        &'a self,
        pipeline: &'a str,
    ) -> BoxFuture<'a, Result<api::Checkpoint, PipelineError>> {
        Box::pin(async move {
            applied_spec(&self.node.snapshot(), pipeline)?;
            Ok(to_api(&self.take(pipeline, "command").await?))
        })
    }

    pub fn delete<'a>(&'a self, pipeline: &'a str, id: u64) -> BoxFuture<'a, Result<(), PipelineError>> {
        Box::pin(async move {
            let snapshot = self.node.snapshot();
            let unknown = || PipelineError::UnknownCheckpoint { pipeline: pipeline.to_owned(), id };
            let checkpoint = Checkpoint::find(&snapshot, pipeline, id).ok_or_else(unknown)?;
            if Rebuild::running(&snapshot, pipeline).is_some_and(|build| build.status.checkpoint == Some(id))
            {
                return Err(PipelineError::Building(pipeline.to_owned()));
            }
            Ok(self.remove(&checkpoint).await?)
        })
    }

    /// The document goes last, so that no topic stays unknown.
    async fn remove(&self, checkpoint: &Checkpoint) -> Result<(), TransferError> {
        self.node.topics.delete(&checkpoint.archive).await?;
        match self.node.documents.delete(CHECKPOINT, &checkpoint.name(), None).await {
            Ok(()) | Err(DocumentError::Missing(_)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes those of a pipeline that is gone. A later pipeline of that name may be another team's.
    pub(crate) async fn remove_all(&self, pipeline: &str) -> Result<(), TransferError> {
        for checkpoint in Checkpoint::with_unfinished(&self.node.snapshot(), pipeline) {
            self.remove(&checkpoint).await?;
        }
        Ok(forget_documents(&*self.node.documents, pipeline, 0).await?)
    }

    /// Keeps the running document of a pipeline for explanations, if `next` computes something else. A change is never
    /// refused for that.
    pub(crate) async fn keep_version(&self, next: &PipelineDocument, spec: &PipelineSpec) {
        let (documents, pipeline) = (&*self.node.documents, &spec.name);
        let running = read_document(&self.node.snapshot(), pipeline).ok();
        let work = running.and_then(|(document, _)| Some(work_of_all(&document, &document.spec().ok()?)));
        // A deletion may have left those of another pipeline with this name.
        let kept = if spec.checkpoints.is_on && work.is_some() { EARLIER_MAX } else { 0 };
        let keeping = async {
            if kept > 0 && require_level(&self.node).is_ok() && work != Some(work_of_all(next, spec)) {
                keep_document(documents, pipeline).await?;
            }
            forget_documents(documents, pipeline, kept).await
        };
        if let Err(error) = keeping.await {
            tracing::warn!(pipeline, %error, "can't keep the earlier versions of a pipeline for explanations");
        }
    }

    fn lock_of(&self, pipeline: &str) -> Arc<tokio::sync::Mutex<()>> {
        let mut taking = self.taking.lock();
        taking.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(taking.entry(pipeline.to_owned()).or_default())
    }

    /// If this future is dropped, the schedule deletes what it has written.
    fn take<'a>(
        &'a self,
        pipeline: &'a str,
        reason: &'a str,
    ) -> BoxFuture<'a, Result<Checkpoint, TransferError>> {
        Box::pin(async move {
            let spec = applied_spec(&self.node.snapshot(), pipeline)?;
            require_support(&self.node, &spec).await?;
            // A build from it would end the stop, and keep the wrong table. A worker may not have seen the deletion yet.
            self.node.topics.refresh().await?;
            if let Some(stage) = flawed_stages(&self.node.snapshot(), &spec).first() {
                return Err(TransferError::Failed(format!(
                    "the results of stage {stage:?} must be computed again first"
                )));
            }
            let _taking = self.lock_of(pipeline).lock_owned().await;
            let writing = async {
                let cut = cut::make(&self.node, &self.queries, pipeline, reason).await?;
                archive::write(&self.node, cut).await
            };
            let checkpoint = tokio::select! {
                biased;
                error = until_short_of_room(&self.node) => return Err(error),
                written = writing => written?,
            };
            let Checkpoint { id, bytes, .. } = checkpoint;
            tracing::info!(pipeline, id, reason, bytes, "took a checkpoint");
            if let Err(error) = self.remove_surplus(pipeline).await {
                tracing::warn!(pipeline, %error, "can't delete old checkpoints: trying again later");
            }
            Ok(checkpoint)
        })
    }

    /// Keeps the present state of a pipeline within reach before it is changed. Returns the checkpoint from which a build
    /// gets it back, or else a warning. A change is never refused for that, because it may be the fix of an outage.
    pub(crate) async fn before_change(&self, pipeline: &str, reason: &str) -> Result<Option<u64>, Problem> {
        let Ok((document, _)) = read_document(&self.node.snapshot(), pipeline) else { return Ok(None) };
        let Ok(spec) = document.spec() else { return Ok(None) };
        if require_level(&self.node).is_err() || !spec.checkpoints.is_on || !self.has_state(&spec).await {
            return Ok(None);
        }
        // A reset must save the offsets that it moves.
        let mut earlier = self.last_usable(pipeline).await.filter(|_| reason != "reset");
        let has_same_work = |of: &Checkpoint| of.work == work_of_all(&document, &spec);
        // A swap destroys no state, and the schedule takes the next checkpoint at once.
        if earlier.as_ref().is_some_and(|of| is_large(of) && (has_same_work(of) || reason != "rebuild")) {
            return Ok(self.keep_for_change(earlier, reason).await);
        }
        earlier.take_if(|of| !has_same_work(of));
        // A rollback may end an outage, and few want the state of a bad version back.
        let wait = if earlier.is_some() || reason == "rollback" { SHORT_WAIT } else { LONG_WAIT };
        let failure = match (timeout(wait, self.take(pipeline, reason)).await, earlier) {
            (Ok(Ok(checkpoint)), _) => return Ok(Some(checkpoint.id)),
            (_, earlier @ Some(_)) => return Ok(self.keep_for_change(earlier, reason).await),
            _ if reason == "rollback" => return Ok(None),
            (Ok(Err(error)), None) => error.to_string(),
            (Err(_), None) => format!("it takes over {wait:?}"),
        };
        let message = format!("no checkpoint has the state from before this {reason}: {failure}");
        // A stage that has lost its rows prevents them only until it is mended, probably by this change.
        let is_lasting = flawed_stages(&self.node.snapshot(), &spec).is_empty();
        let remedy = is_lasting.then(|| "to do without, write \"checkpoints: false\"".to_owned());
        Err(warning_of(pipeline, message, remedy))
    }

    /// Returns the last checkpoint, if a build can reach the present state from it.
    async fn last_usable(&self, pipeline: &str) -> Option<Checkpoint> {
        let last =
            Checkpoint::all_of(&self.node.snapshot(), pipeline).pop().filter(|of| of.replaced.is_empty())?;
        let problem = problem_of(&self.node, &Reader::new(&self.node), &last, &last.parts).await;
        (problem == Ok(None)).then_some(last)
    }

    /// Lets an earlier checkpoint stand for that of a change, so that it is among the last to be deleted. Returns its id.
    async fn keep_for_change(&self, earlier: Option<Checkpoint>, reason: &str) -> Option<u64> {
        let Checkpoint { pipeline, id, .. } = earlier?;
        let snapshot = self.node.snapshot();
        if let Some(scheduled) =
            Checkpoint::find(&snapshot, &pipeline, id).filter(|of| of.reason == "schedule")
        {
            let version = snapshot.version(CHECKPOINT, &scheduled.name());
            // If this fails, it only goes sooner.
            let _ = Checkpoint { reason: reason.to_owned(), ..scheduled }
                .store(&*self.node.documents, version)
                .await;
        }
        Some(id)
    }

    /// False if no stage of a pipeline has stored anything.
    async fn has_state(&self, spec: &PipelineSpec) -> bool {
        let snapshot = self.node.snapshot();
        let mut changelogs: Vec<_> =
            spec.stages.iter().map(|of| of.stored_name(&spec.name).changelog()).collect();
        changelogs.retain(|topic| snapshot.topic(topic).is_some());
        !changelogs.is_empty() && has_records(&snapshot, &Reader::new(&self.node).0, &changelogs).await
    }
}

/// True if no change should wait for the next one.
fn is_large(checkpoint: &Checkpoint) -> bool {
    checkpoint.bytes >= LARGE_BYTES
}

fn to_api(checkpoint: &Checkpoint) -> api::Checkpoint {
    let Checkpoint { id, time_ms, reason, bytes, versions, replaced, .. } = checkpoint.clone();
    api::Checkpoint { id, time_ms, reason, bytes, versions, is_replaced: !replaced.is_empty(), problem: None }
}

/// Returns the reason why these parts can't continue from a checkpoint.
pub(crate) async fn problem_of(
    node: &Dependencies,
    reader: &Reader,
    checkpoint: &Checkpoint,
    parts: &[Part],
) -> Result<Option<String>, TransferError> {
    let snapshot = node.snapshot();
    if snapshot.topic(&checkpoint.archive).is_none()
        || reader.starts(&numbered(&checkpoint.archive, 1)).await?[0] > 0
    {
        return Ok(Some(format!("its records in topic {} were deleted", checkpoint.archive)));
    }
    let written: BTreeSet<&String> = parts.iter().flat_map(|part| &part.to).collect();
    let mut needed: BTreeMap<&str, BTreeMap<i32, i64>> = BTreeMap::new();
    for saved in parts.iter().flat_map(|part| checkpoint.offsets_of(part)) {
        // The build writes the later records of a topic between its stages itself, so these may have expired.
        let is_read = written.contains(&saved.topic)
            && checkpoint.topics[&saved.topic].ends.get(saved.partition as usize) <= Some(&saved.offset);
        if !is_read && !saved.topic.starts_with(REPARTITION_PREFIX) {
            let first =
                needed.entry(&saved.topic).or_default().entry(saved.partition).or_insert(saved.offset);
            *first = saved.offset.min(*first);
        }
    }
    for (topic, offsets) in needed {
        if source_of(&snapshot, topic).is_none_or(|(_, id)| id.to_string() != checkpoint.topics[topic].id) {
            return Ok(Some(format!("topic {topic} was deleted since")));
        }
        let setting = |key: &str| node.topics.config(topic, key).unwrap_or_default();
        let kept_ms = setting("delete.retention.ms").parse().unwrap_or(i64::MAX);
        let now_ms = node.clock.wall_ms();
        if (setting("cleanup.policy").contains("compact") && now_ms - checkpoint.time_ms > kept_ms)
            || checkpoint.topics[topic].deletes_expire_ms.is_some_and(|at_ms| at_ms <= now_ms)
        {
            return Ok(Some(format!("topic {topic} may have removed the deletes after it")));
        }
        let starts: BTreeMap<i32, i64> =
            (0..).zip(reader.starts(&partitions_of(&snapshot, [topic])).await?).gather();
        if offsets.iter().any(|(partition, offset)| starts.get(partition) > Some(offset)) {
            return Ok(Some(format!("the records after it have expired in topic {topic}")));
        }
    }
    Ok(None)
}
