//! Rebuilds a query in place, if it can't continue its states and can't be built beside its running version: below cluster
//! level 5, after its stage was removed, or with `--swap`. A build can't replace this: nodes of 0.4 take part in such a
//! rebuild and may have stored an unfinished one, and workers may lack the ACLs for a build's topics.
//!
//! ```text
//! apply        stores the file with `rebuilding`, so each node keeps these stages paused
//! one node     waits for that; deletes states, shuffles and old rows; moves the offsets back; creates the new topics
//!              stores the document without `rebuilding`, so the stages start
//! ```
//!
//! Each step can be repeated. So a node begins again after a crash, and another one takes over if it stays away.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::{ApplyOutcome, ResetRequest};
use millstream_api::position::Position;
use millstream_client::{ClientError, high_watermarks, retry};
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use tokio::time::{Instant, sleep};

use crate::attempts::{RETRY_WAIT_MIN, run_to_completion};
use crate::backend::TopicError;
use crate::client_ids::RESET_CLIENT_ID;
use crate::error::{PipelineError, ResetError};
use crate::lost_rows::note_topics;
use crate::offsets::{RETRY_TIME_MAX, commit, group_client, has_records, partitions_of};
use crate::pipelines::Pipelines;
use crate::problems::warning_of;
use crate::reset::results::{KEYS_BYTES_MAX, Keys, OldResults, tombstones};
use crate::stage_topics::{self, growth, repartition};
use crate::stored::builds::{Succession, successions};
use crate::stored::document::{PIPELINE, Rebuilding};
use crate::stored::history::{History, change_history};
use crate::stored::parts::Part;
use crate::stored::{applied_specs, effective_pauses, pauses_of, read_document, rebuilding_of};

const RETRY_WAIT_MAX: Duration = Duration::from_secs(16);
/// How long one attempt waits for sinks to read the tombstones.
const SINKS_TIME_MAX: Duration = Duration::from_secs(5);
const SINKS_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub(crate) enum RebuildError {
    #[error("{0}")]
    NotStopped(String),
    #[error("can't delete topic {0}: {1}")]
    NotDeleted(String, TopicError),
    #[error("topic {0} has too many rows to delete them: let the stage write to an empty topic")]
    TooManyRows(String),
    #[error(
        "the rows get other keys, and a reader of topic {0} has not deleted the old ones yet: let it run"
    )]
    SinkLags(String),
    #[error("{}", .0.to_port_error())]
    Client(#[from] ClientError),
    #[error(transparent)]
    Reset(#[from] ResetError),
    #[error("{}", .0.to_text())]
    Pipeline(#[from] PipelineError),
}

impl Pipelines {
    /// Finishes interrupted rebuilds, until it is dropped.
    pub(crate) async fn follow_rebuilds(self: Arc<Self>) {
        let mut watch = self.node.documents.watch();
        let mut wait = RETRY_WAIT_MIN;
        loop {
            let snapshot = watch.snapshot();
            let mut pending: Vec<String> = snapshot.documents(PIPELINE).map(|of| of.0.to_owned()).collect();
            pending.retain(|name| rebuilding_of(&snapshot, name).is_some());
            if pending.is_empty() {
                wait = RETRY_WAIT_MIN;
                while watch.snapshot().newest_document(PIPELINE) == snapshot.newest_document(PIPELINE) {
                    if watch.changed().await.is_none() {
                        return;
                    }
                }
                continue;
            }
            sleep(wait).await;
            wait = RETRY_WAIT_MAX.min(wait * 2);
            for name in pending {
                self.attempt_rebuild(&name).await;
            }
        }
    }

    /// Makes the rebuilds of a file that was just applied, and adds their effects to the outcome.
    pub(crate) async fn rebuild_applied(self: &Arc<Self>, outcome: &mut ApplyOutcome) {
        let name = outcome.pipeline.clone();
        let state = Arc::clone(self);
        let attempt = async move { state.attempt_rebuild(&name).await };
        run_to_completion(&self.node.tasks, self.node.stop.clone().run_until_cancelled_owned(attempt)).await;
        let name = &outcome.pipeline;
        let snapshot = self.node.snapshot();
        if rebuilding_of(&snapshot, name).is_some() {
            let message = self.runner.run_state.rebuild_remark(name);
            let remedy = "it continues by itself, and `millstream status` shows it".to_owned();
            outcome.warnings.push(warning_of(name, message, Some(remedy)));
            return;
        }
        outcome.pipeline_version = snapshot.version(PIPELINE, name);
        if let (Ok(pauses), _) = effective_pauses(&snapshot, name) {
            let stages = &mut outcome.stages;
            stages.restarted.extend(stages.paused.extract_if(.., |stage| !pauses.is_paused(stage)));
        }
        outcome.warnings.extend(self.queries.run_everywhere(name).await);
    }

    fn attempt_rebuild<'a>(&'a self, pipeline: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let error = self.rebuild(pipeline).await.err().map(|error| error.to_string());
            if let Some(error) = &error {
                tracing::warn!(pipeline, %error, "can't rebuild its stages yet: trying again");
            }
            self.runner.run_state.set_rebuild_error(pipeline, error);
        })
    }

    /// Does nothing unless it is this node's turn.
    async fn rebuild(&self, name: &str) -> Result<(), RebuildError> {
        let (mut document, basis) = read_document(&self.node.snapshot(), name)?;
        let Some(rebuilding) = document.rebuilding.clone() else { return Ok(()) };
        if self.runner.run_state.running_version(name) != Some(basis.replaces) {
            return Ok(());
        }
        let node = self.node.peers.own_id();
        if rebuilding.node != node {
            if !self.node.peers.live_members().contains(&rebuilding.node) {
                document.rebuilding = Some(Rebuilding { node, ..rebuilding });
                self.put_document(name, &document, basis).await?;
            }
            return Ok(());
        }
        // This comes before the lock: another node may hold its own lock while it waits for this node.
        if let Some(behind) = self.queries.run_everywhere(name).await.pop() {
            return Err(RebuildError::NotStopped(behind.message));
        }
        let _applying = self.applying.lock_with_files(name).await;
        if self.version(name) != basis.replaces {
            return Ok(());
        }
        let checked = self.checker.checked_document(document.clone(), basis.replaces).await;
        let validated = checked.map_err(PipelineError::Check)?.validated;
        let pipeline = validated.pipeline.ok_or(PipelineError::Problems(validated.problems))?;
        let spec = document.spec().map_err(PipelineError::Problems)?;
        let mut stages = successions(&self.node.snapshot(), &spec);
        stages.retain(|stage| document.rebuilds(&stage.new.part.name));
        for stage in &stages {
            self.delete_build(stage, &rebuilding, basis.replaces).await?;
        }
        for stage in &spec.stages {
            if document.rebuilds(stage.name_in_file()) {
                self.require_newest(name, basis.replaces).await?;
                self.rewind(&spec, stage).await?;
            }
        }
        stage_topics::create(&self.node, &pipeline).await?;
        note_topics(&self.node, &spec, &rebuilding.stages.into_keys().collect()).await?;
        document.rebuilding = None;
        let version = self.put_document(name, &document, basis).await?;
        self.runner.run(&pipeline, version).await;
        Ok(())
    }

    /// Deletes the states, the shuffles and the old rows of a stage. It stops if its pipeline no longer has `version`,
    /// because another node may have taken over.
    async fn delete_build(
        &self,
        Succession { old, new, .. }: &Succession,
        rebuilding: &Rebuilding,
        version: u64,
    ) -> Result<(), RebuildError> {
        let pipeline = &new.part.pipeline;
        let mut others = Part::applied(&self.node.snapshot());
        others.retain(|other| other.stored_as != new.part.stored_as);
        let taken: Vec<String> = others.iter().flat_map(Part::stores).collect();
        for topic in [old.part.stores(), new.part.stores()].concat() {
            if !taken.contains(&topic) && self.node.snapshot().topic(&topic).is_some() {
                self.require_newest(pipeline, version).await?;
                let deleted = self.node.topics.delete(&topic).await;
                deleted.map_err(|error| RebuildError::NotDeleted(topic, error))?;
            }
        }
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let snapshot = self.node.snapshot();
        for topic in &new.part.to {
            if rebuilding.cleared.contains(topic) {
                self.delete_rows(&new.part, topic, version).await?;
                let key = |part: &Part| part.query.as_ref().map(|query| query.key.clone());
                if key(&old.part) != key(&new.part) || old.has_state != new.has_state {
                    self.wait_for_sinks(topic).await?;
                }
            } else if old.part.to.contains(topic)
                && has_records(&snapshot, &cluster, std::slice::from_ref(topic)).await
            {
                let id = snapshot.topic(topic).map(|topic| topic.id.to_string());
                change_history(&*self.node.documents, pipeline, |history| history.rewritten.extend(id))
                    .await?;
            }
        }
        Ok(())
    }

    async fn delete_rows(&self, part: &Part, topic: &str, version: u64) -> Result<(), RebuildError> {
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let snapshot = self.node.snapshot();
        let Some(id) = snapshot.topic(topic).map(|topic| topic.id.to_string()) else { return Ok(()) };
        let partitions = partitions_of(&snapshot, [topic]);
        for partition in &partitions {
            let mut room = KEYS_BYTES_MAX;
            let found = tombstones(&cluster, vec![partition.clone()], Keys::Live, &mut room).await?;
            let tombstones = found.ok_or_else(|| RebuildError::TooManyRows(topic.to_owned()))?;
            if !tombstones.is_empty() {
                self.require_newest(&part.pipeline, version).await?;
                let stored_as = part.stored_as.clone();
                self.delete_results(OldResults { stage: part.name.clone(), stored_as, tombstones }).await?;
            }
        }
        let ends = retry(RETRY_TIME_MAX, || high_watermarks(&cluster, &partitions)).await?;
        let ends: Vec<_> = ends.into_iter().map(|(of, end)| (of.partition, end)).collect();
        // Otherwise the ends may lie behind new rows.
        self.require_newest(&part.pipeline, version).await?;
        Ok(change_history(&*self.node.documents, &part.pipeline, |history| history.note_cleared(&id, ends))
            .await?)
    }

    /// Waits for the readers through which a topic updates rows in sinks. A row with a key of another form is in
    /// another partition, so it could overtake its old tombstone.
    pub(crate) async fn wait_for_sinks(&self, topic: &str) -> Result<(), RebuildError> {
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let snapshot = self.node.snapshot();
        let ordered = growth::ordered_parts(&self.node, topic, false);
        let deadline = Instant::now() + SINKS_TIME_MAX;
        for spec in applied_specs(&snapshot) {
            let held = rebuilding_of(&snapshot, &spec.name).map(|of| of.stages).unwrap_or_default();
            let switching = pauses_of(&snapshot, &spec.name).0.unwrap_or_default().switching;
            for reader in spec.stages.iter().filter(|reader| !switching.contains(reader.name_in_file())) {
                let is_awaited = reader.from.iter().any(|(input, _)| input == topic)
                    && !reader.group.is_empty()
                    && !held.contains_key(reader.name_in_file())
                    && ordered.contains(&format!("{}/{}", spec.name, reader.name));
                let group = group_client(&cluster, &reader.group);
                while is_awaited && !matches!(repartition::unprocessed(&snapshot, &group, topic).await, Ok(0))
                {
                    if Instant::now() >= deadline {
                        return Err(RebuildError::SinkLags(topic.to_owned()));
                    }
                    sleep(SINKS_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    /// Moves a stage or a piece to the beginning of its inputs. It skips the rows that a rebuild has deleted,
    /// because these may have had other columns.
    async fn rewind(&self, spec: &PipelineSpec, stage: &StageDefinition) -> Result<(), RebuildError> {
        self.outdate_letters(spec, stage).await?;
        if stage.shuffle_input().is_some() {
            return Ok(());
        }
        let group = group_client(&self.node.cluster(RESET_CLIENT_ID), &stage.group);
        let request = ResetRequest {
            to: Position::Beginning,
            topics: Vec::new(),
            partitions: Vec::new(),
            force: false,
        };
        let mut offsets = self.plan_offsets(&group, stage, &request).await?;
        let snapshot = self.node.snapshot();
        let history = History::of_all(&snapshot);
        for offset in &mut offsets {
            if let Some(topic) = snapshot.topic(&offset.topic) {
                offset.to = offset.to.max(history.new_rows_start(&topic.id.to_string(), offset.partition));
            }
        }
        commit(&group, &offsets).await.map_err(|error| ResetError::of(stage, error.to_port_error()))?;
        Ok(self.forget_losses(stage).await?)
    }
}
