//! Finds the results that a reset must delete. A stage without state does not know the keys that it has written, so the
//! result of a group that does not come again would stay in its table.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use millstream_api::position::Position;
use millstream_client::{ClientError, Cluster, each_batch, high_watermarks, retry};
use millstream_record::{BatchBuilder, Header, RecordBatch, RecordIter};
use millstream_runtime::batch::UNCOMPRESSED_BYTES_MAX;
use millstream_runtime::pipeline::{KEY_FIELDS_HEADER, PipelineSpec, StageDefinition, Takes};
use millstream_runtime::stage::{OutputBatch, StoredName, TopicPartition};
use tokio::time::{Instant, timeout_at};

use crate::backend::{Documents, Snapshot};
use crate::error::ResetError;
use crate::offsets::{RETRY_TIME_MAX, partitions_of};
use crate::reset::Planned;
use crate::reset::replay::Replay;
use crate::reset::totals::keeps_rows;
use crate::stored::applied_specs;
use crate::stored::history::{History, state_id};
use crate::stored::parts::{Flow, Part};
use crate::writers::{SEARCH_TIME_MAX, Writers, find_writers};

/// The most memory for the keys of one reset, and about the memory of a key beside its bytes.
pub(crate) const KEYS_BYTES_MAX: usize = 512 << 20;
const ENTRY_BYTES: usize = 100;
/// The size at which a batch is closed. It is small, because a topic may have a low `max.message.bytes`.
const BATCH_BYTES: usize = 8 << 10;

pub(crate) struct OldResults {
    pub(crate) stage: String,
    pub(crate) stored_as: StoredName,
    pub(crate) tombstones: Vec<OutputBatch>,
}

impl OldResults {
    fn new(spec: &PipelineSpec, stage: &StageDefinition, tombstones: Vec<OutputBatch>) -> Self {
        Self { stage: stage.name.clone(), stored_as: stage.stored_name(&spec.name), tombstones }
    }
}

/// The keys that get a tombstone.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keys {
    Live,
    /// Also the deleted ones, because a reset may move a reader past their last tombstones.
    All,
}

/// Returns their number for each topic.
pub(super) fn count_tombstones(results: &[OldResults]) -> BTreeMap<String, u32> {
    let mut counts = BTreeMap::new();
    for batch in results.iter().flat_map(|old| &old.tombstones) {
        *counts.entry(batch.topic.to_string()).or_default() += batch.records;
    }
    counts
}

/// Returns the tombstones for the tables that are computed again. Changes nothing.
pub(super) async fn find_old_results(
    documents: &dyn Documents,
    spec: &PipelineSpec,
    to: Position,
    replay: &mut Replay,
    planned: &[Planned],
) -> Result<Vec<OldResults>, ResetError> {
    let mut found = Vec::new();
    let snapshot = documents.snapshot();
    let deadline = Instant::now() + SEARCH_TIME_MAX;
    let is_complete = planned.iter().all(|reset| reads_all(reset, replay));
    let mut room = KEYS_BYTES_MAX;
    for reset in planned {
        let Some(stage) = table_writer(spec, reset, replay).filter(|_| to != Position::End) else { continue };
        let cluster = &reset.group.cluster;
        let failed = |error: ClientError| ResetError::of(stage, error.to_port_error());
        let is_exact = is_exact(stage);
        // If the state is empty already, this may repeat a reset that was interrupted.
        let states = partitions_of(&snapshot, [stage.stored_name(&spec.name).changelog()]);
        let ends = retry(RETRY_TIME_MAX, || high_watermarks(cluster, &states)).await.map_err(failed)?;
        let is_empty = ends.values().all(|end| *end == 0);
        if !(reset.goes_back() || reset.begins_anew || is_empty) {
            continue;
        }
        // The same plugins give the same groups.
        let may_be_stale = is_exact
            || state_id(&snapshot, &spec.name, stage)
                .is_some_and(|id| History::of_all(&snapshot).of_other_groups.contains(&id));
        for (topic, _) in &stage.to {
            match if is_exact { Kept::ByTables } else { keeping(&snapshot, topic, replay) } {
                Kept::ByTables => {}
                Kept::WithOtherReaders if may_be_stale => {
                    replay.refuse(
                        format!("the pipeline has changed, so old totals of stage {:?} may stay: a reader behind topic {topic} may not expect tombstones", stage.name),
                        "write to an empty topic, and empty the tables of its sinks".to_owned(),
                    )?;
                    continue;
                }
                Kept::WithOtherReaders | Kept::Nowhere => continue,
            }
            let search = async {
                if has_several_writers(&snapshot, &replay.parts, topic)
                    || !matches!(
                        find_writers(documents, cluster, &replay.parts, topic).await?,
                        Writers::OnlyParts
                    )
                {
                    return Ok(None);
                }
                tombstones(cluster, partitions_of(&snapshot, [topic]), Keys::All, &mut room).await
            };
            let searched = timeout_at(deadline, search).await;
            match searched.unwrap_or(Ok(None)).map_err(failed)? {
                Some(tombstones) => found.push(OldResults::new(spec, stage, tombstones)),
                None if !may_be_stale => {}
                None => replay.refuse(
                    format!("the old results of stage {:?} can't be deleted, because topic {topic} may have records of others, such as an earlier stage, or is too large", stage.name),
                    "let the stage write to an empty topic".to_owned(),
                )?,
            }
        }
    }
    found.retain(|old| !old.tombstones.is_empty());
    // Totals of events may begin at any record. But each row of an unknown plugin may follow from one record.
    let is_of_table = |old: &&OldResults| {
        replay.lasting.contains(&old.stage)
            || spec.stages.iter().any(|stage| stage.name == old.stage && is_exact(stage))
    };
    if let Some(old) = found.iter().find(is_of_table).filter(|_| !is_complete) {
        replay.refuse(
            format!("all results of stage {:?} are deleted, also in sinks, but not all of its input is read again", old.stage),
            format!("reset it to the beginning of an input that has all rows, or run `millstream pipeline rebuild {} --since TIME`", spec.name),
        )?;
    }
    Ok(found)
}

fn is_exact(stage: &StageDefinition) -> bool {
    stage.reading.is_regrouped || stage.piece.is_some()
}

/// Returns the stage that computes a table from the records of a reset one. A query counts once, for its first piece.
fn table_writer<'a>(
    spec: &'a PipelineSpec,
    reset: &'a Planned,
    replay: &Replay,
) -> Option<&'a StageDefinition> {
    let stage = reset.reader.as_ref().unwrap_or(&reset.stage);
    let Some(piece) = &stage.piece else {
        let may_compute_table = replay.lasting.contains(&stage.name) && keeps_rows(spec, stage);
        return (may_compute_table || spec.plan.as_ref()?.computes_table(&stage.name)).then_some(stage);
    };
    let is_computed_again = piece.index == 0 && piece.query.is_table && reset.begins_anew;
    spec.pieces_of(stage.name_in_file()).last().filter(|_| is_computed_again)
}

/// True if several parts write a topic or have written it, or one from different inputs. A query has deleted the rows of
/// its earlier inputs.
fn has_several_writers(snapshot: &Snapshot, parts: &[Part], topic: &String) -> bool {
    let former = History::of_all(snapshot).parts;
    let writers = parts.iter().chain(&former).filter(|part| part.outputs().any(|output| output == topic));
    let is_of_query = writers.clone().any(|part| part.query.is_some());
    let mut jobs = writers.map(|part| (&part.stored_as, (!is_of_query).then_some(&part.from)));
    let first = jobs.next();
    jobs.any(|job| Some(job) != first)
}

/// The way in which the totals of events are kept as rows.
enum Kept {
    Nowhere,
    /// All parts behind them expect tombstones.
    ByTables,
    WithOtherReaders,
}

fn keeping(snapshot: &Snapshot, topic: &String, replay: &Replay) -> Kept {
    let specs = applied_specs(snapshot);
    let behind = Flow::of(&replay.parts).downstream([topic]);
    let is_kept = |topic: &&String| {
        let keeps = |stage: &StageDefinition| {
            let upserts = stage.runner.is_some() && stage.descriptions().any(|of| of.takes == Takes::Rows);
            let is_queried = stage.piece.is_some() && stage.reads_rows();
            (stage.reading.is_regrouped || upserts || is_queried)
                && stage.from.iter().any(|of| of.0 == **topic)
        };
        specs.iter().any(|spec| spec.plan.as_ref().is_some_and(|plan| plan.keeps_rows(topic)))
            || replay.parts.iter().any(|part| part.tables.contains(topic))
            || specs.iter().flat_map(|spec| &spec.stages).any(keeps)
    };
    let takes_rows = |part: &Part| {
        if part.query.is_some() {
            return part.queries_only_rows_of(&behind);
        }
        let Some(spec) = specs.iter().find(|spec| spec.name == part.pipeline) else { return false };
        let is_table = |to: &String| spec.plan.as_ref().and_then(|plan| plan.kind_of(to)) == Some("table");
        let passes_rows = |stage: &StageDefinition| {
            stage.descriptions().all(|of| !of.has_state) && part.to.iter().all(is_table)
        };
        spec.stages
            .iter()
            .any(|stage| stage.name == part.name && (stage.reading.is_regrouped || passes_rows(stage)))
    };
    let mut readers = replay.parts.iter().filter(|part| part.from.iter().any(|input| behind.contains(input)));
    match (behind.iter().any(is_kept), readers.all(takes_rows)) {
        (false, _) => Kept::Nowhere,
        (true, true) => Kept::ByTables,
        (true, false) => Kept::WithOtherReaders,
    }
}

/// True if a part reads its whole input again.
fn reads_all(reset: &Planned, replay: &Replay) -> bool {
    match reset.stage.from.is_empty() {
        true => reset.stage.descriptions().all(|source| source.catches_up),
        false => reset.offsets.iter().all(|of| of.to == 0 || replay.rewritten.contains(&of.topic)),
    }
}

/// Returns a tombstone for each key; none if they need more than `room`. Each has the timestamp of the key's last
/// record, so event time does not move on.
pub(crate) async fn tombstones(
    cluster: &Arc<Cluster>,
    partitions: Vec<TopicPartition>,
    wanted: Keys,
    room: &mut usize,
) -> Result<Option<Vec<OutputBatch>>, ClientError> {
    let mut batches = Vec::new();
    for of in partitions {
        let mut keys = BTreeMap::<Vec<u8>, _>::new();
        let mut gather = |batch: &RecordBatch<'_>| {
            let section =
                batch.uncompressed_records(UNCOMPRESSED_BYTES_MAX).map_err(|error| error.to_string())?;
            for record in RecordIter::new(&section) {
                let record = record.map_err(|error| error.to_string())?;
                let Some(key) = record.key else { continue };
                let names = record.headers.last_of(KEY_FIELDS_HEADER.as_bytes()).and_then(|of| of.value);
                if wanted == Keys::Live && record.value.is_none() {
                    *room += keys.remove(key).map_or(0, |_| ENTRY_BYTES + key.len());
                } else if keys
                    .insert(key.to_vec(), (batch.timestamp_of(&record), names.map(Vec::from)))
                    .is_none()
                {
                    *room = room.saturating_sub(ENTRY_BYTES + key.len() + names.map_or(0, <[u8]>::len));
                }
            }
            Ok(if *room == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        if each_batch(cluster, &of, &mut gather).await? {
            return Ok(None);
        }
        while !keys.is_empty() {
            let mut batch = BatchBuilder::new(usize::MAX);
            while batch.size_in_bytes() < BATCH_BYTES
                && let Some((key, (at, names))) = keys.pop_first()
            {
                let header = names
                    .as_deref()
                    .map(|names| Header { key: KEY_FIELDS_HEADER.as_bytes(), value: Some(names) });
                batch.append(at, Some(&key), None, header).expect("the batch has no limit");
            }
            let records = batch.records_count().unsigned_abs();
            let bytes = batch.finish().expect("it has a record").into();
            batches.push(OutputBatch {
                topic: Arc::clone(&of.topic),
                partition: of.partition,
                records,
                bytes,
            });
        }
    }
    Ok(Some(batches))
}
