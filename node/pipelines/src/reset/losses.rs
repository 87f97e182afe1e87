//! Decides which losses of input a reset repairs, and which stops it ends.

use std::collections::BTreeSet;

use millstream_api::pipelines::ResetRequest;
use millstream_api::position::Position;
use millstream_runtime::pipeline::StageDefinition;

use super::Planned;
use super::replay::Replay;
use crate::error::ResetError;
use crate::inputs::{Inputs, UnreadDeletes};

/// Returns the names in the file of the stages that may continue with their tables, even if these were deleted.
pub(super) fn accepted_tables(request: &ResetRequest, stages: &[&StageDefinition]) -> BTreeSet<String> {
    let is_whole = request.is_for_all() && matches!(request.to, Position::Beginning | Position::End);
    stages.iter().filter(|_| is_whole).map(|stage| stage.name_in_file().to_owned()).collect()
}

/// Returns the stages whose results are computed again from all that their inputs have. They have no loss afterwards.
/// A stage that may have missed a delete starts over, also if retention has left nothing to go back to.
pub(super) async fn plan_repair(
    inputs: &Inputs,
    request: &ResetRequest,
    planned: &mut [Planned],
    replay: &mut Replay,
) -> Result<Vec<StageDefinition>, ResetError> {
    let mut repaired = Vec::new();
    if !request.is_for_all() || request.to != Position::Beginning {
        return Ok(repaired);
    }
    for reset in planned {
        let stage = &reset.stage;
        let unread = inputs.unread_deletes(stage).await;
        let unread = unread.map_err(|error| ResetError::of(stage, error.to_port_error()))?;
        let deletes_old_results = stage.reading.is_regrouped || stage.piece.is_some() || stage.is_check();
        if unread == UnreadDeletes::MayHaveExpired && !deletes_old_results {
            let remedy = match stage.runner {
                Some(_) => "empty the tables that it writes first",
                None => "first delete the topics that keep its rows, and apply the file to create them again",
            };
            replay.refuse(
                format!(
                    "{:?} may have missed deletes, and a reset does not remove the rows that it has copied",
                    stage.name
                ),
                remedy.to_owned(),
            )?;
        }
        reset.begins_anew |= unread == UnreadDeletes::MayHaveExpired;
        let keeps_waiting = unread == UnreadDeletes::Kept && !deletes_old_results;
        if keeps_waiting || !(reset.begins_anew || reset.goes_back()) {
            continue;
        }
        let is_cut =
            |topic: &String| reset.offsets.iter().any(|offset| offset.topic == *topic && offset.to > 0);
        for topic in inputs.topics_with_losses(stage).into_iter().filter(is_cut) {
            replay.warn(
                format!(
                    "the new results of {:?} lack all records that topic {topic} has deleted",
                    stage.name
                ),
                "produce them again, if the results need them".to_owned(),
            );
        }
        repaired.push(stage.clone());
    }
    Ok(repaired)
}

/// Returns the stages that skip all unread records, which ends a stop for missed deletes. Warns of the stops that stay.
pub(super) fn plan_skip(
    inputs: &Inputs,
    pipeline: &str,
    request: &ResetRequest,
    planned: &[Planned],
    replay: &mut Replay,
) -> Vec<StageDefinition> {
    if request.is_for_all() && request.to == Position::Beginning {
        return Vec::new();
    }
    let skips_all = request.is_for_all() && request.to == Position::End;
    let stages = planned.iter().flat_map(|reset| std::iter::once(&reset.stage).chain(&reset.reader));
    for stage in stages.clone().filter(|stage| inputs.is_stopped(stage)) {
        let name = stage.name_in_file();
        let effect = if skips_all { "continues with the rows that it has" } else { "stays stopped" };
        replay.warn(
            format!("{name:?} may have missed deletes, and {effect}"),
            format!(
                "reset it to the beginning, or accept its results with `millstream pipeline acknowledge {pipeline}/{name}`"
            ),
        );
    }
    stages.filter(|_| skips_all).cloned().collect()
}
