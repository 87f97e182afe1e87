//! Lists the ways in which a stage may have come to an output, the likeliest first.
//!
//! A checkpoint is taken before each change, so the one after an output names the version that wrote it. But checkpoints are
//! deleted, a rollback does not wait for its own, and a build replaces a history. So there are a few more attempts.

use std::collections::BTreeMap;

use millstream_api::position::Position;
use millstream_runtime::stage::TopicPartition;

use super::target::{StageVersion, Target};
use crate::backend::Snapshot;
use crate::checkpoints::problem_of;
use crate::dependencies::Dependencies;
use crate::error::{PipelineError, TransferError};
use crate::offsets::{partitions_of, reset_targets};
use crate::stored::checkpoints::Checkpoint;
use crate::stored::earlier::earlier_documents;
use crate::stored::works::{has_state, stages_of, work_of, work_of_all};
use crate::transfer::read::Reader;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

pub(super) struct Attempt {
    pub(super) start: Start,
    pub(super) version: StageVersion,
    /// The offsets before which the inputs of the output lie.
    pub(super) ends: Offsets,
}

#[derive(Clone, Default)]
pub(super) struct Start {
    pub(super) checkpoint: Option<Checkpoint>,
    /// A partition without one begins at its first record.
    pub(super) offsets: Offsets,
    /// Set if only the inputs with this timestamp are mapped. Most outputs have that of their input.
    pub(super) timestamp: Option<i64>,
}

pub(super) async fn attempts(
    node: &Dependencies,
    reader: &Reader,
    target: &Target,
    chosen: Option<u64>,
) -> Result<Vec<Attempt>, PipelineError> {
    let running @ StageVersion { spec, part, .. } = &target.stage.version;
    let mut before = Checkpoint::all_of(&node.snapshot(), &spec.name);
    before.retain(|checkpoint| checkpoint.parts.iter().any(|of| of.stored_as == part.stored_as));
    let after =
        before.split_off(before.iter().take_while(|checkpoint| is_before(checkpoint, target)).count());
    let next = after.first();
    let starts = match chosen {
        Some(0) => vec![Start::default()],
        Some(id) => {
            let found = before.iter().find(|checkpoint| checkpoint.id == id).cloned();
            let missing = || PipelineError::Explain(format!("there is no checkpoint {id} before the output"));
            vec![start_at(found.ok_or_else(missing)?, running)]
        }
        None if has_state(spec, part) => likely_starts(node, reader, before, next, running).await?,
        None => stateless_starts(node, reader, target).await?,
    };
    let ends = match next {
        Some(next) => offsets_in(next, running),
        None => committed(node, reader, running).await?,
    };
    let mut attempts = Vec::new();
    for start in starts {
        for version in versions(&node.snapshot(), running, next, start.checkpoint.as_ref()) {
            attempts.push(Attempt { start: start.clone(), version, ends: ends.clone() });
        }
    }
    Ok(attempts)
}

fn is_before(checkpoint: &Checkpoint, target: &Target) -> bool {
    // The inputs of a key without an output may be of any age.
    let Some(output) = &target.output else { return checkpoint.time_ms <= target.time_ms };
    let end = checkpoint
        .topics
        .get(&*output.of.topic)
        .and_then(|saved| saved.ends.get(output.of.partition as usize));
    end.is_none_or(|end| Some(*end) <= output.offset)
}

fn offsets_in(checkpoint: &Checkpoint, StageVersion { part, .. }: &StageVersion) -> Offsets {
    let then =
        checkpoint.parts.iter().find(|of| of.stored_as == part.stored_as).expect("the others are left out");
    let saved = checkpoint.offsets_of(then).filter(|saved| part.from.contains(&saved.topic));
    saved
        .map(|of| (TopicPartition { topic: of.topic.as_str().into(), partition: of.partition }, of.offset))
        .collect()
}

fn start_at(checkpoint: Checkpoint, running: &StageVersion) -> Start {
    Start { offsets: offsets_in(&checkpoint, running), checkpoint: Some(checkpoint), timestamp: None }
}

/// Returns the last checkpoint of the present history or else the beginning, the last one at all, and the one before that.
/// The output may stem from records that the last one had in a shuffle.
async fn likely_starts(
    node: &Dependencies,
    reader: &Reader,
    before: Vec<Checkpoint>,
    next: Option<&Checkpoint>,
    running: &StageVersion,
) -> Result<Vec<Start>, TransferError> {
    let mut usable = vec![None];
    for checkpoint in before {
        let mut parts = checkpoint.parts.clone();
        parts.retain(|of| of.stored_as == running.part.stored_as);
        if problem_of(node, reader, &checkpoint, &parts).await?.is_none() {
            usable.push(Some(checkpoint));
        }
    }
    let is_replaced = |checkpoint: Option<&Checkpoint>| {
        checkpoint.is_some_and(|of| of.replaced.contains(&running.part.stored_as.to_string()))
    };
    let present =
        usable.iter().rposition(|of| !is_replaced(of.as_ref())).expect("the beginning is never replaced");
    let last = usable.len() - 1;
    let mut order = if is_replaced(next) { vec![last, present] } else { vec![present, last] };
    order.dedup();
    order.extend(order[0].checked_sub(1).filter(|earlier| !order.contains(earlier)));
    let start = |at: usize| {
        usable[at].clone().map_or_else(Start::default, |checkpoint| start_at(checkpoint, running))
    };
    Ok(order.into_iter().map(start).collect())
}

async fn stateless_starts(
    node: &Dependencies,
    reader: &Reader,
    target: &Target,
) -> Result<Vec<Start>, TransferError> {
    let Some(timestamp) = target.output.as_ref().map(|output| output.record.timestamp).filter(|at| *at >= 0)
    else {
        return Ok(vec![Start::default()]);
    };
    let partitions = partitions_of(&node.snapshot(), &target.stage.version.part.from);
    let offsets = reset_targets(&reader.0, &partitions, Position::Timestamp(timestamp)).await?;
    let offsets = partitions.into_iter().zip(offsets).collect();
    Ok(vec![Start { checkpoint: None, offsets, timestamp: Some(timestamp) }, Start::default()])
}

/// Returns the offsets that the stage has reached in the topics of its file.
async fn committed(
    node: &Dependencies,
    reader: &Reader,
    running: &StageVersion,
) -> Result<Offsets, TransferError> {
    let mut offsets = Offsets::new();
    for stage in stages_of(&running.spec, &running.part.name).filter(|stage| stage.shuffle_input().is_none())
    {
        let partitions = partitions_of(&node.snapshot(), stage.from.iter().map(|(topic, _)| topic));
        for (of, (offset, _)) in reader.last_commits(&stage.group, &partitions).await? {
            offsets.entry(of).and_modify(|known| *known = offset.max(*known)).or_insert(offset);
        }
    }
    Ok(offsets)
}

/// Returns the versions that have run after and before the output, and then the others, the newest first.
fn versions(
    snapshot: &Snapshot,
    running: &StageVersion,
    next: Option<&Checkpoint>,
    start: Option<&Checkpoint>,
) -> Vec<StageVersion> {
    let documents = earlier_documents(snapshot, &running.spec.name).into_iter();
    let mut all = vec![running.clone()];
    all.extend(documents.filter_map(|document| running.as_in(document)));
    let after = next.map_or_else(|| work_of_all(&running.document, &running.spec), |next| next.work.clone());
    all.sort_by_cached_key(|version| {
        let work = work_of_all(&version.document, &version.spec);
        (work != after, start.is_none_or(|start| start.work != work))
    });
    let mut works = Vec::new();
    let is_new = |of: &StageVersion| {
        let work = work_of(&of.document, &of.spec, &of.part);
        let is_new = !works.contains(&work);
        works.push(work);
        is_new
    };
    all.into_iter().filter(is_new).collect()
}
