//! Resets a query as one unit. Only the pieces that read its inputs have offsets to move. If one of them goes back, all
//! shuffles and states are deleted.
//!
//! The shuffles are deleted first and created last. So a query whose reset was interrupted can't run until it is reset
//! again, or until `apply` rebuilds it.

use millstream_api::pipelines::{ResetOffset, ResetRequest, ResetStage};
use millstream_api::position::Position;
use millstream_client::{high_watermarks, retry};
use millstream_runtime::pipeline::{OnErrorSpec, PipelineSpec, StageDefinition, TopicSpec};
use millstream_runtime::stage::PortError;

use crate::backend::{Snapshot, TopicError};
use crate::client_ids::RESET_CLIENT_ID;
use crate::error::ResetError;
use crate::offsets::{RETRY_TIME_MAX, commit, group_client, partitions_of};
use crate::pipelines::Pipelines;
use crate::reset::Planned;
use crate::stage_topics::{changelogs, shuffles};
use crate::stored::old_letters::note_old_letters;

/// Lets all pieces of a query start over if one of them does. Returns the names of these queries.
pub(super) fn begin_together(
    snapshot: &Snapshot,
    spec: &PipelineSpec,
    planned: &mut [Planned],
    request: &ResetRequest,
) -> Result<Vec<String>, ResetError> {
    let mut names: Vec<String> = Vec::new();
    for reset in planned.iter() {
        let Some(query) = reset.stage.query() else { continue };
        let name = reset.stage.name_in_file().to_owned();
        let loses_state = query.state_id != 0 && reset.goes_back();
        if loses_state && !request.is_for_all() {
            return Err(ResetError::PartOfState(name));
        }
        // An interrupted reset may have moved the offsets already.
        let was_interrupted = spec
            .pieces_of(&name)
            .filter_map(StageDefinition::shuffle_input)
            .any(|shuffle| snapshot.topic(shuffle).is_none());
        if was_interrupted && (!request.is_for_all() || request.to == Position::End) {
            return Err(ResetError::Interrupted(name));
        }
        let reads_all = request.is_for_all() && request.to == Position::Beginning;
        if (loses_state || was_interrupted || reads_all || reset.begins_anew) && !names.contains(&name) {
            names.push(name);
        }
    }
    for reset in planned {
        reset.begins_anew |= names.iter().any(|name| name == reset.stage.name_in_file());
    }
    Ok(names)
}

impl Pipelines {
    /// Plans the offsets of a piece. Returns none if it reads a shuffle, or a topic that the request leaves out.
    pub(super) async fn plan_piece(
        &self,
        spec: &PipelineSpec,
        piece: &StageDefinition,
        request: &ResetRequest,
    ) -> Result<Option<Planned>, ResetError> {
        let inputs = shuffles::inputs_of(spec, piece);
        if !request.topics.iter().all(|topic| inputs.contains(&topic.as_str())) {
            return Err(ResetError::NoPartition(piece.name_in_file().to_owned()));
        }
        let is_meant =
            request.topics.is_empty() || piece.from.iter().any(|of| request.topics.contains(&of.0));
        if piece.shuffle_input().is_some() || !is_meant {
            return Ok(None);
        }
        let group = group_client(&self.node.cluster(RESET_CLIENT_ID), &piece.group);
        let request = ResetRequest { topics: Vec::new(), ..request.clone() };
        let offsets = self.plan_offsets(&group, piece, &request).await?;
        Ok(Some(Planned { stage: piece.clone(), group, offsets, begins_anew: false, reader: None }))
    }

    /// Deletes the shuffles and the states of a query.
    pub(super) async fn empty_query(
        &self,
        spec: &PipelineSpec,
        name: &str,
        planned: &[Planned],
    ) -> Result<(), ResetError> {
        for Planned { stage, group, offsets, .. } in planned {
            if stage.name_in_file() == name {
                // A group with members refuses this, and then the states stay.
                let unmoved: Vec<_> = offsets
                    .iter()
                    .filter_map(|of| Some(ResetOffset { to: of.from?, ..of.clone() }))
                    .collect();
                commit(group, &unmoved)
                    .await
                    .map_err(|error| ResetError::of(stage, error.to_port_error()))?;
            }
        }
        let failed = |error: TopicError| ResetError::OffsetsRemain {
            stage: name.to_owned(),
            error: error.to_string(),
        };
        let pieces: Vec<_> = spec.pieces_of(name).collect();
        for piece in pieces.into_iter().rev() {
            if let Some(shuffle) = piece.shuffle_input() {
                self.node.topics.delete(shuffle).await.map_err(failed)?;
                self.node.topics.delete(&piece.stored_name(&spec.name).changelog()).await.map_err(failed)?;
            }
            self.outdate_letters(spec, piece).await?;
        }
        Ok(())
    }

    /// Creates them again. Returns the pieces that read shuffles.
    pub(super) async fn create_query_topics(
        &self,
        spec: &PipelineSpec,
        name: &str,
    ) -> Result<Vec<ResetStage>, ResetError> {
        let failed = |error: TopicError| ResetError::RecordsRemain {
            stage: name.to_owned(),
            error: error.to_string(),
        };
        let mut readers = Vec::new();
        let pieces: Vec<_> = spec.pieces_of(name).collect();
        for piece in pieces {
            let shuffle = shuffles::read_by(&self.node.snapshot(), spec, piece, &[]);
            let Some(TopicSpec { name, partitions, config, .. }) = shuffle else { continue };
            let state_deleted = piece.descriptions().any(|plugin| plugin.has_state);
            if state_deleted {
                let changelog = piece.stored_name(&spec.name).changelog();
                self.node
                    .topics
                    .ensure(&changelog, partitions, changelogs::config())
                    .await
                    .map_err(failed)?;
            }
            self.node.topics.ensure(&name, partitions, config).await.map_err(failed)?;
            let group = Some(piece.group.clone());
            readers.push(ResetStage {
                stage: piece.name.clone(),
                group,
                partitions: Vec::new(),
                state_deleted,
            });
        }
        Ok(readers)
    }

    /// Notes that the present dead letters of a query are outdated, if `stage` is its last piece.
    pub(crate) async fn outdate_letters(
        &self,
        spec: &PipelineSpec,
        stage: &StageDefinition,
    ) -> Result<(), ResetError> {
        let (OnErrorSpec::DeadLetter { topic, .. }, Some(piece)) = (&stage.on_error, &stage.piece) else {
            return Ok(());
        };
        let snapshot = self.node.snapshot();
        let Some(id) = snapshot.topic(topic).map(|of| of.id).filter(|_| piece.is_last()) else {
            return Ok(());
        };
        let cluster = self.node.cluster(RESET_CLIENT_ID);
        let partitions = partitions_of(&snapshot, [topic]);
        let ends = retry(RETRY_TIME_MAX, || high_watermarks(&cluster, &partitions)).await;
        let ends = ends.map_err(|error| ResetError::of(stage, error.to_port_error()))?;
        let noted = note_old_letters(&*self.node.documents, &stage.stored_name(&spec.name), id, ends).await;
        noted.map_err(|error| ResetError::of(stage, PortError::Unavailable(error.to_string())))
    }
}
