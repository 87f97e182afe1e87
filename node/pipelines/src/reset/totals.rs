//! Names the totals that a reset makes smaller, and notes the checkpoints and dead letters that it makes outdated.

use std::collections::BTreeSet;
use std::ops::Range;

use millstream_api::pipelines::{ResetOffset, ResetRequest};
use millstream_runtime::pipeline::{
    Description, Growth, OnErrorSpec, PipelineSpec, Problem, StageDefinition, Takes,
};
use millstream_runtime::stage::TopicPartition;
use millstream_runtime::state::is_lasting_entry;
use tokio::time::{Instant, timeout, timeout_at};
use uuid::Uuid;

use super::Planned;
use super::replay::Replay;
use crate::backend::DocumentError;
use crate::checkpoints::require_level;
use crate::dead_letters::copy_since;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::offsets::{has_records, partitions_of};
use crate::problems::warning_of;
use crate::stored::checkpoints::note_replaced;
use crate::stored::has_changelog;
use crate::stored::old_letters::note_reread_letters;
use crate::stored::parts::Part;
use crate::transfer::read::Reader;
use crate::writers::SEARCH_TIME_MAX;

/// True if a plugin's state sums up all records that it has ever got.
fn keeps_totals(plugin: &Description) -> bool {
    plugin.has_state && plugin.grows_with == Some(Growth::Groups)
}

/// True if a plugin says nothing about what its state remembers.
fn has_unknown_state(stage: &StageDefinition) -> bool {
    let is_unknown = |plugin: &Description| {
        plugin.has_state
            && (plugin.grows_with, plugin.window_ms, plugin.takes) == (None, None, Takes::default())
            && plugin.looks_up.is_none()
            && !(plugin.keeps_values || plugin.decodes)
    };
    stage.piece.is_none()
        && !stage.reading.is_regrouped
        && stage.name == stage.name_in_file()
        && stage.descriptions().any(is_unknown)
}

/// True if all outputs of a stage are tables.
pub(super) fn keeps_rows(spec: &PipelineSpec, stage: &StageDefinition) -> bool {
    spec.plan.as_ref().is_some_and(|plan| stage.to.iter().all(|(topic, _)| plan.keeps_rows(topic)))
}

fn starting_over(planned: &[Planned]) -> impl Iterator<Item = &StageDefinition> {
    let resets = planned.iter().filter(|reset| reset.goes_back() || reset.begins_anew);
    resets.flat_map(|reset| [Some(&reset.stage), reset.reader.as_ref()]).flatten()
}

/// Returns the stages that lose an unknown state which has a value without a lifetime. Such a value may depend on each
/// earlier record, like a total. A plugin that gives each value a lifetime expects to forget it.
pub(super) async fn find_lasting_states(
    node: &Dependencies,
    spec: &PipelineSpec,
    planned: &[Planned],
) -> BTreeSet<String> {
    let (reader, mut found) = (Reader::new(node), BTreeSet::new());
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    for stage in Vec::from_iter(starting_over(planned).filter(|stage| has_unknown_state(stage))) {
        let partitions = partitions_of(&node.snapshot(), [stage.stored_name(&spec.name).changelog()]);
        let search = async {
            let (starts, ends) = (reader.starts(&partitions).await?, reader.settled_ends(&partitions).await?);
            for (at, of) in partitions.iter().enumerate() {
                if reader.has_record(of, starts[at]..ends[at], |_, body| is_lasting_entry(body)).await? {
                    return Ok(true);
                }
            }
            Ok::<_, TransferError>(false)
        };
        if !matches!(timeout_at(deadline, search).await, Ok(Ok(false))) {
            found.insert(stage.name.clone());
        }
    }
    found
}

/// Returns an input of the totals that is not read again from its first record.
fn find_lack<'a>(
    node: &Dependencies,
    totals: &StageDefinition,
    planned: &'a [Planned],
    replay: &Replay,
) -> Option<&'a ResetOffset> {
    let upstream = replay.upstream_of(totals);
    // A loss that has stopped a stage is known, and its remedy is this reset.
    let is_unnamed = |reset: &&Planned| node.inputs.topics_with_losses(&reset.stage).is_empty();
    let mut offsets = planned.iter().filter(is_unnamed).flat_map(|reset| &reset.offsets);
    offsets.find(|offset| {
        offset.to > 0
            && upstream.contains(&offset.topic)
            && !replay.rewritten.contains(&offset.topic)
            && node.topics.config(&offset.topic, "cleanup.policy").is_none_or(|policy| policy != "compact")
    })
}

/// Names the records that totals would lack after a reset. Refuses it if some have expired, so that no later reset
/// can bring them back.
pub(super) async fn check_totals(
    node: &Dependencies,
    spec: &PipelineSpec,
    planned: &[Planned],
    replay: &mut Replay,
) -> Result<(), PipelineError> {
    let snapshot = node.snapshot();
    let mut all = Vec::from_iter(starting_over(planned).filter(|stage| {
        has_changelog(&snapshot, &spec.name, &stage.name)
            && (stage.descriptions().any(keeps_totals) || replay.lasting.contains(&stage.name))
    }));
    check_copies(node, spec, &all, planned, replay).await?;
    // The rows of an unknown plugin may each follow from one record, so their loss needs consent. It comes first.
    let has_unknown_rows =
        |stage: &StageDefinition| replay.lasting.contains(&stage.name) && keeps_rows(spec, stage);
    all.sort_by_key(|stage| !has_unknown_rows(stage));
    let lack = all.into_iter().find_map(|totals| Some((totals, find_lack(node, totals, planned, replay)?)));
    let Some((totals, skipping)) = lack else { return Ok(()) };
    let pipeline = &spec.name;
    let (name, topic) = (totals.name_in_file(), &skipping.topic);
    let message = format!(
        "the totals of stage {name:?} are deleted, and will lack the records of {topic}-{} before offset {}",
        skipping.partition, skipping.to
    );
    let remedy = format!(
        "to process records again and keep the older ones, run `millstream pipeline rebuild {pipeline} --since TIME`"
    );
    let of = TopicPartition { topic: topic.as_str().into(), partition: skipping.partition };
    match !has_unknown_rows(totals) && Reader::new(node).starts(&[of]).await?[0] == 0 {
        true => replay.warn(message, remedy),
        false => replay.refuse(message, remedy)?,
    }
    Ok(())
}

/// Refuses a reset after which totals would count a rejected record, and the copy that a replay has made of it.
async fn check_copies(
    node: &Dependencies,
    spec: &PipelineSpec,
    totals: &[&StageDefinition],
    planned: &[Planned],
    replay: &mut Replay,
) -> Result<(), PipelineError> {
    let (reader, snapshot) = (Reader::new(node), node.snapshot());
    let upstream = BTreeSet::from_iter(totals.iter().flat_map(|stage| replay.upstream_of(stage)));
    let letters = Vec::from_iter(
        replay
            .parts
            .iter()
            .filter(|part| part.from.iter().any(|of| upstream.contains(of)))
            .filter_map(|part| part.dead_letter.clone()),
    );
    if letters.is_empty() || !has_records(&snapshot, &reader.0, &letters).await {
        return Ok(());
    }
    let search = async {
        let of_events = planned.iter().filter(|reset| !reset.stage.reads_rows());
        for offset in of_events.flat_map(|reset| &reset.offsets).filter(|of| upstream.contains(&of.topic)) {
            let of = [TopicPartition { topic: offset.topic.as_str().into(), partition: offset.partition }];
            let unread = offset.to..reader.stable_ends(&of).await?[0];
            if reader
                .has_record(&of[0], unread, |at, body| copy_since(offset.to, &of[0], at, body).is_some())
                .await?
            {
                return Ok(Some(&offset.topic));
            }
        }
        Ok::<_, TransferError>(None)
    };
    let remedy = format!("to count each record once, run `millstream pipeline rebuild {}`", spec.name);
    match timeout(SEARCH_TIME_MAX, search).await {
        Ok(Ok(None)) => {}
        Ok(Ok(Some(topic))) => replay.refuse(
            format!("topic {topic} has replayed dead letters, and the totals may count their records twice"),
            remedy,
        )?,
        _ => replay.warn(
            "if dead letters were replayed, the totals may count their records twice".to_owned(),
            remedy,
        ),
    }
    Ok(())
}

/// The checkpoints and the dead letters of the history that a reset replaces.
pub(super) struct LeftBehind {
    /// The stored names of the parts that go back.
    parts: BTreeSet<String>,
    /// The stages that read all of their records again, each with its dead letter topic and the offsets of its letters.
    /// Queries have a note of their own.
    letters: Vec<(String, Uuid, Vec<Range<i64>>)>,
}

impl LeftBehind {
    pub(super) async fn find(
        node: &Dependencies,
        spec: &PipelineSpec,
        request: &ResetRequest,
        planned: &[Planned],
        replay: &Replay,
    ) -> Result<Self, TransferError> {
        let going_back = || planned.iter().filter(|reset| reset.goes_back() || reset.begins_anew);
        let mut parts = Part::all_of(spec);
        parts.retain(|part| going_back().any(|reset| reset.stage.name_in_file() == part.name));
        let parts = parts.iter().map(|part| part.stored_as.to_string()).collect();
        let is_whole = |reset: &Planned| {
            reset.offsets.iter().all(|of| of.to == 0 || replay.rewritten.contains(&of.topic))
        };
        let reads_all = request.is_for_all() && require_level(node).is_ok() && planned.iter().all(is_whole);
        let (snapshot, mut letters) = (node.snapshot(), Vec::new());
        for reset in Vec::from_iter(going_back().filter(|reset| reads_all && reset.stage.piece.is_none())) {
            let stage = reset.reader.as_ref().unwrap_or(&reset.stage);
            let OnErrorSpec::DeadLetter { topic, .. } = &stage.on_error else { continue };
            let Some(id) = snapshot.topic(topic).map(|topic| topic.id) else { continue };
            let ends = Reader::new(node).ends(&partitions_of(&snapshot, [topic])).await?;
            letters.push((
                stage.stored_name(&spec.name).to_string(),
                id,
                ends.into_iter().map(|end| 0..end).collect(),
            ));
        }
        Ok(Self { parts, letters })
    }

    /// Call this once the offsets have moved: a reset that is refused must not keep letters from their replay.
    pub(super) async fn note(self, node: &Dependencies, pipeline: &str) -> Result<(), Problem> {
        let failed = |error: DocumentError| {
            let message = format!("the old dead letters and checkpoints are not marked as outdated: {error}");
            warning_of(pipeline, message, Some("don't replay these letters".to_owned()))
        };
        for (stage, topic, offsets) in self.letters {
            note_reread_letters(&*node.documents, &stage, topic, offsets).await.map_err(failed)?;
        }
        note_replaced(&*node.documents, pipeline, &self.parts, None).await.map_err(failed)
    }
}
