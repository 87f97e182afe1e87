//! Resets the reader of a repartition topic whose processed records were deleted. Its writer goes back in its place, and
//! shuffles the input again.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use millstream_api::pipelines::{ResetOffset, ResetOutcome, ResetRequest};
use millstream_api::position::Position;
use millstream_runtime::pipeline::{PipelineSpec, Problem, StageDefinition};

use crate::client_ids::RESET_CLIENT_ID;
use crate::error::{PipelineError, ResetError};
use crate::offsets::group_client;
use crate::pipelines::Pipelines;
use crate::problems::warning_of;
use crate::reset::Locks;
use crate::stage_topics::repartition::TRIMMED_SHUFFLE;
use crate::stored::pauses_of;

/// The way in which a reset deals with deleted records.
#[derive(Default)]
pub(super) struct Rewind {
    /// The stage that is reset in place of the reader, and its request.
    pub(super) writer: Option<(String, ResetRequest)>,
    pub(super) warning: Option<Problem>,
}

impl Pipelines {
    /// Returns the default if the reset needs no deleted records. `stage` must be paused on all nodes.
    pub(super) async fn plan_rewind(
        &self,
        spec: &PipelineSpec,
        stage: Option<&str>,
        request: &ResetRequest,
    ) -> Result<Rewind, ResetError> {
        let Some((writer, reader, topic)) = shuffle_before(spec, stage) else { return Ok(Rewind::default()) };
        let snapshot = self.node.snapshot();
        let Some(trimmed) = snapshot.document(TRIMMED_SHUFFLE, topic) else { return Ok(Rewind::default()) };
        // An earlier reset may have shuffled only the end of the input again.
        let is_recreated =
            snapshot.topic(topic).is_none_or(|now| now.id.to_string().as_bytes() != trimmed.bytes);
        let group = group_client(&self.node.cluster(RESET_CLIENT_ID), &reader.group);
        let to_beginning = ResetRequest { to: Position::Beginning, ..request.clone() };
        let starts = self.plan_offsets(&group, reader, &to_beginning).await?;
        let may_be_deleted = match request.to {
            Position::End => false,
            Position::Offset(offset) => starts.iter().any(|start| start.to > offset.max(0)),
            // Timestamps are in no order, so any deleted record may be the first one at a time.
            Position::Beginning | Position::Timestamp(_) => {
                is_recreated || starts.iter().any(|start| start.to > 0)
            }
        };
        if !may_be_deleted {
            return Ok(Rewind::default());
        }
        let targets = self.plan_offsets(&group, reader, request).await?;
        let goes_back = targets.iter().any(ResetOffset::goes_back)
            || starts.iter().all(|start| start.from.is_none())
            || starts.iter().any(|start| start.from.is_none() && start.to > 0);
        choose_rewind(&spec.name, writer, request, goes_back)
    }

    /// Resets a writer and its paused reader. A writer that runs is paused meanwhile, so don't drop this future.
    pub(super) fn reshuffle(
        self: Arc<Self>,
        (applying, pausing): Locks,
        spec: PipelineSpec,
        writer: String,
        request: ResetRequest,
    ) -> BoxFuture<'static, Result<ResetOutcome, PipelineError>> {
        Box::pin(async move {
            let pipeline = spec.name.clone();
            let stage = Some(writer.as_str());
            let was_paused = pauses_of(&self.node.snapshot(), &pipeline).0?.is_paused(&writer);
            drop(pausing);
            self.pause(&pipeline, stage, true).await?;
            let locked = (applying, self.pauser.pausing.lock().await);
            let checked = self.check_paused(&spec, stage, &request).await;
            let reset = match checked {
                Ok(version) => self.reset_locked(locked, version, spec, stage, &request, true).await,
                Err(error) => {
                    drop(locked);
                    Err(error)
                }
            };
            // The writer may have gone back while the old records are still there, so it must stay paused.
            if matches!(
                &reset,
                Err(PipelineError::Reset(
                    ResetError::OffsetsRemain { .. }
                        | ResetError::RecordsRemain { .. }
                        | ResetError::InPart { .. }
                ))
            ) {
                return reset;
            }
            let resumed = self.pause(&pipeline, stage, was_paused).await;
            let mut outcome = reset?;
            if let Err(error) = resumed {
                let message = format!("stage {writer:?} may still be paused: {error}");
                let remedy = format!("run `millstream pipeline resume {pipeline}/{writer}`");
                outcome.warnings.push(warning_of(&pipeline, message, Some(remedy)));
            }
            Ok(outcome)
        })
    }
}

/// Returns the writer, the reader and their topic, if `stage` is a reader that can be reset alone.
fn shuffle_before<'a>(
    spec: &'a PipelineSpec,
    stage: Option<&str>,
) -> Option<(&'a StageDefinition, &'a StageDefinition, &'a str)> {
    let reader = spec.stages.iter().find(|reader| Some(reader.name.as_str()) == stage)?;
    let writer =
        spec.stages.iter().find(|writer| writer.repartitions_for(reader) && !writer.reading.is_regrouped)?;
    Some((writer, reader, reader.repartition_topic()?))
}

/// Decides on a reset to a position that may lie among the deleted records.
fn choose_rewind(
    pipeline: &str,
    writer: &StageDefinition,
    request: &ResetRequest,
    goes_back: bool,
) -> Result<Rewind, ResetError> {
    let name = &writer.name;
    let to = if request.to == Position::Offset(0) { Position::Beginning } else { request.to };
    // The partitions and the offsets of a repartition topic say nothing about those of the input.
    let reshuffles = goes_back && request.partitions.is_empty() && !matches!(to, Position::Offset(_));
    let sets_time = writer.time.field.is_some() || writer.descriptions().any(|plugin| plugin.sets_time);
    let has_other_times = sets_time && matches!(to, Position::Timestamp(_));
    let effect = match (reshuffles, has_other_times) {
        (false, _) => "the position is found only among those that are left".to_owned(),
        (true, false) => format!("{name} is reset too, and sends the records that its input still has"),
        (true, true) => format!("{name} is reset too, by the timestamps of its input and not by event time"),
    };
    let message = format!(
        "the shuffled records that stage {:?} has processed are deleted, so {effect}",
        writer.name_in_file()
    );
    let remedy =
        format!("to choose a position in the input, pause the pipeline, and reset {pipeline}/{name}");
    if goes_back && (!reshuffles || has_other_times) && !request.force {
        return Err(ResetError::NeedsForce(format!("{message}; {remedy}")));
    }
    let of_input = ResetRequest { to, topics: Vec::new(), ..request.clone() };
    Ok(Rewind {
        writer: reshuffles.then(|| (name.clone(), of_input)),
        warning: Some(warning_of(pipeline, message, Some(remedy))),
    })
}
