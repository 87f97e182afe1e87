//! Moves the committed offsets of paused stages and sinks, and deletes the positions of paused sources.
//!
//! If a stage goes back, its state is deleted: it would count the same records twice. That happens before its offsets
//! move, so that a reset that was interrupted can be repeated: the stage still has to go back then.
//!
//! A stage with `by` is two stages, with a topic between them. If the writer is reset, that topic is emptied, and the
//! reader starts over with what the writer sends.

mod losses;
mod queries;
pub(crate) mod replay;
mod reshuffle;
pub(crate) mod results;
mod start;
mod times;
mod totals;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::{ResetOffset, ResetOutcome, ResetRequest, ResetStage};
use millstream_api::position::Position;
use millstream_client::{ClientError, ClientPort, GroupClient, PortConfig, retry};
use millstream_runtime::grants::RunnerKind;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::runner::{POSITIONS_TOPIC, position_tombstone};
use millstream_runtime::runtime::Pauses;
use millstream_runtime::stage::{Commit, PortError, StagePort as _, TopicPartition};
use millstream_runtime::state::inserts_begin;
use tokio::sync::OwnedMutexGuard;

use crate::attempts::{ChangeGuard, Permit, run_to_completion};
use crate::client_ids::{PRINCIPAL, RESET_CLIENT_ID, TRANSACTIONAL_ID_PREFIX};
use crate::error::{PauseError, PipelineError, ResetError};
use crate::lost_rows::note_topics;
use crate::offsets::{RETRY_TIME_MAX, commit, group_client, partitions_of, reset_targets};
use crate::pauses::stages;
use crate::pipelines::Pipelines;
use crate::reset::replay::{Replay, note_duplicates, plan_replay};
use crate::reset::results::{OldResults, count_tombstones, find_old_results};
use crate::reset::totals::LeftBehind;
use crate::stage_topics::{changelogs, growth, repartition};
use crate::stored::document::PAUSES;
use crate::stored::rebuilds::Rebuild;
use crate::stored::{applied_spec, caught_up, effective_pauses, has_changelog, rebuilding_of, unit_of};

/// The batches of tombstones in one commit.
const BATCHES_TOGETHER: usize = 256;

/// The guards of `applying` and `pausing`.
type Locks = (ChangeGuard, OwnedMutexGuard<()>);

/// The reset of a stage.
pub(crate) struct Planned {
    pub(crate) stage: StageDefinition,
    pub(crate) group: GroupClient,
    pub(crate) offsets: Vec<ResetOffset>,
    /// True if it loses its state because a stage in front of it goes back, or the reader of its shuffle does.
    pub(crate) begins_anew: bool,
    /// The stage that reads the repartition topic of this one, if it has to start over.
    reader: Option<StageDefinition>,
}

/// Checks the reset of a stage that may read the shuffle of another one, which is not reset.
fn check_reader(
    spec: &PipelineSpec,
    stage: &StageDefinition,
    request: &ResetRequest,
    replay: &mut Replay,
) -> Result<(), ResetError> {
    let Some(writer) = spec.stages.iter().find(|writer| writer.repartitions_for(stage)) else {
        return Ok(());
    };
    if writer.reading.is_regrouped {
        return Err(ResetError::HalfOfTable(format!("{}/{}", spec.name, writer.name)));
    }
    if request.to != Position::End {
        replay.warn_of_reader(stage, writer);
    }
    Ok(())
}

impl Pipelines {
    /// Moves the committed offsets of a stage or a sink, or of a whole pipeline, which must be paused. Once the first
    /// offset is moved, all are, even if this future is dropped. `permit` is called under the lock.
    pub fn reset<'a>(
        self: &'a Arc<Self>,
        pipeline: &'a str,
        stage: Option<&'a str>,
        request: &'a ResetRequest,
        permit: Permit<'a>,
    ) -> BoxFuture<'a, Result<ResetOutcome, PipelineError>> {
        Box::pin(self.reset_paused(pipeline, stage, request, permit))
    }

    async fn reset_paused(
        self: &Arc<Self>,
        pipeline: &str,
        stage: Option<&str>,
        request: &ResetRequest,
        permit: impl Fn() -> Result<(), String> + Send + Sync,
    ) -> Result<ResetOutcome, PipelineError> {
        // Keeps clients from resuming them through this broker in the meantime. If another broker resumes them, they
        // join their groups, and then only members can commit offsets.
        let locked = (self.applying.lock_with_files(pipeline).await, self.pauser.pausing.lock().await);
        let spec = applied_spec(&self.node.snapshot(), pipeline)?;
        permit().map_err(PipelineError::Forbidden)?;
        let version = self.check_paused(&spec, stage, request).await?;
        let rewind = self.plan_rewind(&spec, stage, request).await?;
        let mut outcome = match rewind.writer {
            Some((writer, request)) => {
                let reshuffling = Arc::clone(self).reshuffle(locked, spec, writer, request);
                run_to_completion(&self.node.tasks, reshuffling).await?
            }
            None => self.reset_locked(locked, version, spec, stage, request, false).await?,
        };
        outcome.warnings.extend(rewind.warning);
        Ok(outcome)
    }

    /// Checks a request, and waits until its stages are paused on all brokers. Returns the version of the pauses.
    async fn check_paused(
        &self,
        spec: &PipelineSpec,
        stage: Option<&str>,
        request: &ResetRequest,
    ) -> Result<u64, PipelineError> {
        let (pauses, version) = effective_pauses(&self.node.snapshot(), &spec.name);
        let stages = stages_to_reset(spec, stage)?;
        let held = rebuilding_of(&self.node.snapshot(), &spec.name).map(|of| of.stages).unwrap_or_default();
        if let Some(rebuilt) = stages.iter().find(|of| held.contains_key(of.name_in_file())) {
            return Err(ResetError::Rebuilding(rebuilt.name_in_file().to_owned()).into());
        }
        if Rebuild::find(&self.node.snapshot(), &spec.name).is_some_and(|(build, _)| !build.is_tidy) {
            return Err(PipelineError::Building(spec.name.clone()));
        }
        check_reset(&spec.name, stage, &stages, &pauses?, request)?;
        self.wait_until_paused(&spec.name, version).await?;
        Ok(version)
    }

    /// `version` is that of the pauses. With `begins_anew`, the stages lose their state even if no offset goes back.
    async fn reset_locked(
        self: &Arc<Self>,
        locked: Locks,
        version: u64,
        spec: PipelineSpec,
        stage: Option<&str>,
        request: &ResetRequest,
        begins_anew: bool,
    ) -> Result<ResetOutcome, PipelineError> {
        let pipeline = spec.name.as_str();
        let mut stages = stages_to_reset(&spec, stage)?;
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let is_replayed = stage.is_none() && request.to != Position::End;
        let mut replay =
            plan_replay(&*self.node.documents, &cluster, pipeline, is_replayed, request.force).await?;
        stages.retain(|stage| !replay.keeps(stage));
        if request.to != Position::Beginning {
            replay.leave_checks(&mut stages, stage.is_some())?;
        }
        let mut planned = self.plan_stages(&spec, &stages, request, begins_anew).await?;
        let accepted = losses::accepted_tables(request, &stages);
        if let Position::Timestamp(time_ms) = request.to {
            times::skip_markers(&self.node.snapshot(), &cluster, time_ms, &mut planned, &mut replay).await?;
        }
        replay.skip_rewritten(&mut planned, request.to).await?;
        let repaired = losses::plan_repair(&self.node.inputs, request, &mut planned, &mut replay).await?;
        let skipping = losses::plan_skip(&self.node.inputs, pipeline, request, &planned, &mut replay);
        let emptied = queries::begin_together(&self.node.snapshot(), &spec, &mut planned, request)?;
        if stage.is_some() {
            check_reader(&spec, stages[0], request, &mut replay)?;
        }
        replay.lasting = totals::find_lasting_states(&self.node, &spec, &planned).await;
        let results =
            find_old_results(&*self.node.documents, &spec, request.to, &mut replay, &planned).await?;
        note_duplicates(&*self.node.documents, &mut replay, &planned).await?;
        totals::check_totals(&self.node, &spec, &planned, &mut replay).await?;
        let saved = self.checkpoints.before_change(pipeline, "reset").await;
        let checkpoint = saved.map_err(|warning| replay.warnings.push(warning)).ok().flatten();
        let left_behind = LeftBehind::find(&self.node, &spec, request, &planned, &replay).await?;
        let (state, pipeline) = (Arc::clone(self), pipeline.to_owned());
        let made = run_to_completion(&self.node.tasks, async move {
            let _locked = locked;
            // Another broker may have resumed a source, which is a member of no group.
            if state.node.snapshot().version(PAUSES, &pipeline) != version {
                return Err(ResetError::PausesChanged(pipeline).into());
            }
            for query in &emptied {
                state.empty_query(&spec, query, &planned).await?;
            }
            let mut stages = state.reset_planned(&pipeline, planned).await?;
            replay.warnings.extend(left_behind.note(&state.node, &pipeline).await.err());
            let tombstones = count_tombstones(&results);
            for old in results {
                state.delete_results(old).await?;
            }
            for query in &emptied {
                stages.extend(state.create_query_topics(&spec, query).await?);
            }
            state.end_losses(&repaired, &skipping).await?;
            note_topics(&state.node, &spec, &accepted).await?;
            stages.sort_by_key(|reset| spec.stages.iter().position(|stage| stage.name == reset.stage));
            let rewritten = replay.rewritten.into_iter().collect();
            let warnings = replay.warnings;
            Ok::<_, PipelineError>(ResetOutcome {
                pipeline,
                stages,
                rewritten,
                tombstones,
                checkpoint,
                warnings,
            })
        });
        made.await
    }

    async fn end_losses(
        &self,
        repaired: &[StageDefinition],
        skipping: &[StageDefinition],
    ) -> Result<(), ResetError> {
        for stage in repaired {
            self.forget_losses(stage).await?;
        }
        for stage in skipping {
            let skipped = self.node.inputs.skip_to_end(stage).await;
            skipped.map_err(|error| ResetError::of(stage, PortError::Unavailable(error.to_string())))?;
        }
        Ok(())
    }

    async fn plan_stages(
        &self,
        spec: &PipelineSpec,
        stages: &[&StageDefinition],
        request: &ResetRequest,
        begins_anew: bool,
    ) -> Result<Vec<Planned>, ResetError> {
        let pipeline = spec.name.as_str();
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let mut planned: Vec<Planned> = Vec::new();
        for &stage in stages {
            if stage.piece.is_some() {
                planned.extend(self.plan_piece(spec, stage, request).await?);
                continue;
            }
            if stages.iter().any(|writer| writer.repartitions_for(stage)) {
                continue;
            }
            if let Some(grown) = growth::grown_input(&self.node, pipeline, stage).filter(|of| !of.is_sink) {
                return Err(ResetError::Grown(format!("{grown}; {}", grown.remedy())));
            }
            let reader = stages.iter().find(|reader| stage.repartitions_for(reader)).copied();
            let group = group_client(&cluster, &stage.group);
            let offsets = self.plan_offsets(&group, stage, request).await?;
            if !request.is_for_all() {
                let mut with_state = [Some(stage), reader].into_iter().flatten();
                if let Some(stage) = with_state.find(|stage| self.loses_state(pipeline, stage, &offsets)) {
                    return Err(ResetError::PartOfState(stage.name.clone()));
                }
            }
            let reader = reader.filter(|_| request.is_for_all()).cloned();
            planned.push(Planned { stage: stage.clone(), group, offsets, begins_anew, reader });
        }
        Ok(planned)
    }

    /// Waits until all live brokers have applied this version of the pauses. The caller has locked the pauses.
    async fn wait_until_paused(&self, pipeline: &str, version: u64) -> Result<(), ResetError> {
        // If this fails, somebody has replaced the document, and the reset ends later for that reason.
        let _ = self.pauser.apply_locked(pipeline).await;
        let brokers = self.queries.not_paused(pipeline, version).await;
        if brokers.is_empty() {
            return Ok(());
        }
        let brokers = brokers.iter().map(ToString::to_string).collect();
        Err(ResetError::NotPausedEverywhere { pipeline: pipeline.to_owned(), brokers })
    }

    async fn reset_planned(
        &self,
        pipeline: &str,
        planned: Vec<Planned>,
    ) -> Result<Vec<ResetStage>, ResetError> {
        let mut done = Vec::new();
        for Planned { stage, group, offsets: partitions, begins_anew, reader } in planned {
            let with_state = [Some(&stage), reader.as_ref()].into_iter().flatten();
            let is_lost = |of: &&StageDefinition| {
                self.loses_state(pipeline, of, &partitions)
                    || (begins_anew && has_changelog(&self.node.snapshot(), pipeline, &of.name))
            };
            let losing: Vec<_> = with_state.filter(is_lost).collect();
            let moved = self.move_stage(pipeline, &stage, &group, &partitions, &losing, begins_anew).await;
            moved.map_err(|error| error.after(&done))?;
            let is_losing = |of: &StageDefinition| losing.iter().any(|losing| losing.name == of.name);
            let state_deleted = is_losing(&stage);
            let begun = match &reader {
                Some(reader) => {
                    Some(self.begin_anew(pipeline, &stage, reader, &partitions, is_losing(reader)).await)
                }
                None => None,
            };
            let group = (!is_source(&stage)).then_some(stage.group);
            done.push(ResetStage { stage: stage.name, group, partitions, state_deleted });
            if let Some(begun) = begun {
                let reader = begun.map_err(|error| error.after(&done))?;
                done.push(reader);
            }
        }
        Ok(done)
    }

    /// Deletes the state of the stages in `losing`, and then moves the offsets or deletes the position of `stage`.
    /// `is_rewritten` is true if an earlier stage writes its input again.
    async fn move_stage(
        &self,
        pipeline: &str,
        stage: &StageDefinition,
        group: &GroupClient,
        offsets: &[ResetOffset],
        losing: &[&StageDefinition],
        is_rewritten: bool,
    ) -> Result<(), ResetError> {
        if is_source(stage) {
            return self.delete_position(pipeline, stage).await.map_err(|error| ResetError::of(stage, error));
        }
        let refused = |error: ClientError| ResetError::of(stage, error.to_port_error());
        if losing.is_empty() {
            return commit(group, offsets).await.map_err(refused);
        }
        // A group with members refuses this, and then the state stays.
        let unmoved =
            offsets.iter().filter_map(|offset| Some(ResetOffset { to: offset.from?, ..offset.clone() }));
        commit(group, &unmoved.collect::<Vec<_>>()).await.map_err(refused)?;
        let failed = |error: String| ResetError::OffsetsRemain { stage: stage.name.clone(), error };
        for stage in losing {
            changelogs::delete_state(&self.node, pipeline, stage)
                .await
                .map_err(|error| failed(error.to_string()))?;
        }
        // The results that a check stage protects are not its own, and may still have the rows before its new offsets.
        if !stage.is_check() || is_rewritten {
            self.begin_inserts(pipeline, stage, offsets).await.map_err(|error| failed(error.to_string()))?;
        }
        commit(group, offsets).await.map_err(|error| failed(error.to_port_error().to_string()))
    }

    /// Tells the check of inserts where the new results begin. Otherwise it would learn the keys of the skipped records,
    /// and stop when an earlier stage writes these rows again.
    async fn begin_inserts(
        &self,
        pipeline: &str,
        stage: &StageDefinition,
        offsets: &[ResetOffset],
    ) -> Result<(), PortError> {
        let changelog = stage.stored_name(pipeline).changelog();
        let now_ms = self.node.clock.wall_ms();
        let skipping =
            offsets.iter().filter(|offset| offset.to > 0 && stage.takes_only_inserts(&offset.topic));
        let outputs: Vec<_> = skipping
            .map(|offset| inserts_begin(&changelog, &offset.topic, offset.partition, offset.to, now_ms))
            .collect();
        if outputs.is_empty() {
            return Ok(());
        }
        self.write_once(Commit { outputs, ..Commit::default() }).await
    }

    /// Lets the reader of a repartition topic begin with what its writer sends from now on. `offsets` are those of the
    /// writer.
    async fn begin_anew(
        &self,
        pipeline: &str,
        writer: &StageDefinition,
        reader: &StageDefinition,
        offsets: &[ResetOffset],
        state_deleted: bool,
    ) -> Result<ResetStage, ResetError> {
        let failed = |error: String| ResetError::RecordsRemain { stage: writer.name.clone(), error };
        let keeps_state = !state_deleted
            && offsets.iter().any(|offset| offset.from.is_some())
            && has_changelog(&self.node.snapshot(), pipeline, &reader.name);
        // The writer of a table has noted the rows that wait, and would not send their tombstones again.
        let is_emptied = !(keeps_state && writer.reading.is_regrouped);
        if is_emptied {
            repartition::empty(&self.node, writer).await.map_err(|error| failed(error.to_string()))?;
        }
        if let Some(topic) = writer.repartition_topic().filter(|_| keeps_state && is_emptied) {
            let begun = repartition::begin_with_state(&self.node, &reader.group, topic).await;
            begun.map_err(|error| failed(error.to_port_error().to_string()))?;
        }
        let StageDefinition { name, group, .. } = reader.clone();
        Ok(ResetStage { stage: name, group: Some(group), partitions: Vec::new(), state_deleted })
    }

    /// True if the stage has state, and would process records again, has a queue, or needs state with more partitions.
    fn loses_state(&self, pipeline: &str, stage: &StageDefinition, offsets: &[ResetOffset]) -> bool {
        let is_outgrown = growth::grown_input(&self.node, pipeline, stage).is_some();
        // The records that wait in a queue lie before its offsets, and are skipped with them.
        is_outgrown
            || ((stage.queue.is_some() || offsets.iter().any(ResetOffset::goes_back))
                && has_changelog(&self.node.snapshot(), pipeline, &stage.name))
    }

    /// Returns the committed and the new offsets of a stage. Empty for a source, and for a stage whose topics do not
    /// exist: it reads them from the beginning once they do.
    pub(crate) async fn plan_offsets(
        &self,
        group: &GroupClient,
        stage: &StageDefinition,
        request: &ResetRequest,
    ) -> Result<Vec<ResetOffset>, ResetError> {
        if is_source(stage) {
            return Ok(Vec::new());
        }
        let topics = stage.from.iter().map(|(topic, _)| topic.as_str());
        let mut partitions = partitions_of(&self.node.snapshot(), topics);
        partitions.retain(|TopicPartition { topic, partition }| {
            (request.topics.is_empty() || request.topics.iter().any(|wanted| **wanted == **topic))
                && (request.partitions.is_empty() || request.partitions.contains(partition))
        });
        let has_topic = |wanted: &String| partitions.iter().any(|of| *of.topic == **wanted);
        let has_partition = |wanted: &i32| partitions.iter().any(|of| of.partition == *wanted);
        if !request.topics.iter().all(has_topic) || !request.partitions.iter().all(has_partition) {
            return Err(ResetError::NoPartition(stage.name.clone()));
        }
        if partitions.is_empty() {
            return Ok(Vec::new());
        }
        let failed = |error: ClientError| ResetError::of(stage, error.to_port_error());
        let committed = retry(RETRY_TIME_MAX, || group.committed(&partitions)).await.map_err(failed)?;
        let targets = reset_targets(&group.cluster, &partitions, request.to).await.map_err(failed)?;
        let offset = |(of, to): (&TopicPartition, i64)| ResetOffset {
            topic: of.topic.to_string(),
            partition: of.partition,
            from: committed.get(of).copied(),
            to,
        };
        Ok(partitions.iter().zip(targets).map(offset).collect())
    }

    /// Forgets the losses of a stage that starts over.
    pub(crate) async fn forget_losses(&self, stage: &StageDefinition) -> Result<(), ResetError> {
        let forgotten = self.node.inputs.forget(stage).await;
        forgotten.map_err(|error| ResetError::of(stage, PortError::Unavailable(error.to_string())))
    }

    /// Writes tombstones in transactions, so that a later reset does not take them for a producer's.
    pub(crate) async fn delete_results(
        &self,
        OldResults { stage, stored_as, tombstones }: OldResults,
    ) -> Result<(), ResetError> {
        let failed =
            |error: PortError| ResetError::RecordsRemain { stage: stage.clone(), error: error.to_string() };
        let connector = Arc::clone(&self.node.connector);
        let id = format!("{TRANSACTIONAL_ID_PREFIX}{stored_as}/reset");
        let port = ClientPort::open_transactional(connector, writer_config(), &id, &self.node.tasks)
            .await
            .map_err(failed)?;
        let mut written = Ok(());
        for batches in tombstones.chunks(BATCHES_TOGETHER) {
            if written.is_ok() {
                written = port.commit(Commit { outputs: batches.to_vec(), ..Commit::default() }).await;
            }
        }
        port.close().await;
        written.map_err(failed)
    }

    /// Deletes the position of a source, which then starts from the beginning when it is resumed.
    async fn delete_position(&self, pipeline: &str, source: &StageDefinition) -> Result<(), PortError> {
        let forgotten = caught_up::forget(&*self.node.documents, pipeline, Some(&source.name)).await;
        forgotten.map_err(|error| PortError::Unavailable(error.to_string()))?;
        let snapshot = self.node.snapshot();
        // Without this topic, no source has ever stored a position.
        let Some(topic) = snapshot.topic(POSITIONS_TOPIC) else { return Ok(()) };
        let now_ms = self.node.clock.wall_ms();
        let stored = source.stored_name(pipeline);
        let is_told = source.descriptions().any(|plugin| plugin.marks_changes && plugin.catches_up);
        let tombstone =
            position_tombstone(&stored.pipeline, &stored.stage, is_told, topic.partitions, now_ms);
        self.write_once(Commit { position: Some(tombstone), ..Commit::default() }).await
    }

    async fn write_once(&self, commit: Commit) -> Result<(), PortError> {
        let port = ClientPort::open(Arc::clone(&self.node.connector), writer_config(), &self.node.tasks);
        let written = port.commit(commit).await;
        port.close().await;
        written
    }
}

/// Returns all stages, or the named one and the reader of the repartition topic that it writes.
fn stages_to_reset<'a>(
    spec: &'a PipelineSpec,
    named: Option<&str>,
) -> Result<Vec<&'a StageDefinition>, PauseError> {
    let mut stages = stages(spec, named)?;
    if named.is_some() {
        let writer = stages[0];
        stages.extend(spec.stages.iter().filter(|reader| writer.repartitions_for(reader)));
    }
    Ok(stages)
}

/// Returns an error if the stages can't be reset as requested. `named` is the only one of them, unless all are reset.
fn check_reset(
    pipeline: &str,
    named: Option<&str>,
    stages: &[&StageDefinition],
    pauses: &Pauses,
    request: &ResetRequest,
) -> Result<(), ResetError> {
    if let Some(piece) = stages.first().filter(|first| named.is_some_and(|name| name != unit_of(first))) {
        return Err(ResetError::PieceOfQuery(format!("{pipeline}/{}", unit_of(piece))));
    }
    if let Some(running) = stages.iter().find(|stage| !pauses.is_paused(&stage.name)) {
        return Err(match named {
            None => ResetError::NotPaused { kind: "pipeline", name: pipeline.to_owned() },
            Some(_) => ResetError::NotPaused {
                kind: running.runner.map_or("stage", RunnerKind::name),
                name: format!("{pipeline}/{}", unit_of(running)),
            },
        });
    }
    let is_for_all = request.is_for_all();
    if named.is_none() && (!is_for_all || matches!(request.to, Position::Offset(_))) {
        return Err(ResetError::NeedsStage(pipeline.to_owned()));
    }
    let source = stages.iter().find(|stage| is_source(stage));
    match source.filter(|_| request.to != Position::Beginning || !is_for_all) {
        Some(source) => Err(ResetError::Source(source.name.clone())),
        None => Ok(()),
    }
}

fn writer_config() -> PortConfig {
    PortConfig { writes_as: PRINCIPAL.to_owned(), ..PortConfig::new(RESET_CLIENT_ID, "", Vec::new()) }
}

fn is_source(stage: &StageDefinition) -> bool {
    stage.runner == Some(RunnerKind::Source)
}
