//! Names the totals that a reset makes smaller, and the dead letters that it makes outdated.

use millstream_runtime::pipeline::{Description, Growth, OnErrorSpec, PipelineSpec};

use super::Planned;
use super::replay::Replay;
use crate::checkpoints::require_level;
use crate::dependencies::Dependencies;
use crate::error::{ResetError, TransferError};
use crate::offsets::partitions_of;
use crate::stored::has_changelog;
use crate::stored::old_letters::note_reread_letters;
use crate::transfer::read::Reader;

/// True if a plugin's state sums up all records that it has ever got.
fn keeps_totals(plugin: &Description) -> bool {
    plugin.has_state && plugin.grows_with == Some(Growth::Groups)
}

/// Refuses a reset that deletes totals, and does not read all of their records again.
pub(super) fn check_totals(
    node: &Dependencies,
    spec: &PipelineSpec,
    planned: &[Planned],
    replay: &mut Replay,
) -> Result<(), ResetError> {
    let pipeline = &spec.name;
    let is_losing = |reset: &&Planned| reset.goes_back() || reset.begins_anew;
    let stages =
        planned.iter().filter(is_losing).flat_map(|reset| std::iter::once(&reset.stage).chain(&reset.reader));
    let mut totals = stages.filter(|stage| {
        stage.descriptions().any(keeps_totals) && has_changelog(&node.snapshot(), pipeline, &stage.name)
    });
    let Some(totals) = totals.next() else { return Ok(()) };
    let upstream = replay.upstream_of(totals);
    // A loss that has stopped a stage is known, and its remedy is this reset.
    let is_unnamed = |reset: &&Planned| node.inputs.topics_with_losses(&reset.stage).is_empty();
    let mut offsets = planned.iter().filter(is_unnamed).flat_map(|reset| &reset.offsets);
    let skipping = offsets.find(|offset| {
        offset.to > 0
            && upstream.contains(&offset.topic)
            && !replay.rewritten.contains(&offset.topic)
            && node.topics.config(&offset.topic, "cleanup.policy").is_none_or(|policy| policy != "compact")
    });
    let Some(skipping) = skipping else { return Ok(()) };
    let (name, topic) = (totals.name_in_file(), &skipping.topic);
    replay.refuse(
        format!(
            "the totals of stage {name:?} are deleted, and will lack the records of {topic}-{} before offset {}",
            skipping.partition, skipping.to
        ),
        format!("to process records again and keep the older ones, run `millstream pipeline rebuild {pipeline} --since TIME`"),
    )
}

/// Notes the letters of the stages that read all of their records again. Queries have a note of their own.
pub(super) async fn outdate_letters(
    node: &Dependencies,
    pipeline: &str,
    planned: &[Planned],
    replay: &Replay,
) -> Result<(), TransferError> {
    let is_whole =
        |reset: &Planned| reset.offsets.iter().all(|of| of.to == 0 || replay.rewritten.contains(&of.topic));
    if require_level(node).is_err() || !planned.iter().all(is_whole) {
        return Ok(());
    }
    for reset in
        planned.iter().filter(|reset| reset.stage.piece.is_none() && (reset.goes_back() || reset.begins_anew))
    {
        let stage = reset.reader.as_ref().unwrap_or(&reset.stage);
        let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error else { continue };
        let snapshot = node.snapshot();
        let Some(id) = snapshot.topic(topic).map(|topic| topic.id) else { continue };
        let ends = Reader::new(node).ends(&partitions_of(&snapshot, [topic])).await?;
        let offsets = ends.into_iter().map(|end| 0..end).collect();
        note_reread_letters(&*node.documents, &stage.stored_name(pipeline).to_string(), id, offsets).await?;
    }
    Ok(())
}
