//! Notices when the table of a stage no longer belongs to the stage's offsets.
//!
//! A stage writes only the rows that change. If it continued after somebody has deleted its table or its state, that table
//! would lack rows or have low totals for ever. So in edition 2, it stops until it has written all rows again, or the user
//! accepts the table. So does any stage whose shuffle was deleted, because records may have waited there.
//!
//! In edition 1, a script may delete these topics to keep only later rows.

use std::collections::BTreeSet;

use millstream_runtime::pipeline::PipelineSpec;
use millstream_runtime::stage::REPARTITION_PREFIX;

use crate::attempts::retry_overtaken;
use crate::backend::Snapshot;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::offsets::{has_offsets, has_records};
use crate::stored::document::PipelineDocument;
use crate::stored::history::{History, change_history};
use crate::stored::own_topics::{OwnTopics, flawed_stages, key_of, known, stages, tables_of};
use crate::stored::parts::Part;
use crate::stored::works::{follows_from_tables, planned_work};

/// Notes the flaws that the new version of a pipeline would hide. Call it before the topics of that are created.
pub(crate) async fn note_flaws(
    node: &Dependencies,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Result<(), PipelineError> {
    let history = History::of_all(&node.snapshot());
    for part in stages(spec).filter(|part| !document.rebuilds(&part.name)) {
        let Some(own) = known(&history, &part).filter(|own| own.flaw.is_none()) else { continue };
        let deleted = || own.deleted_store(&node.snapshot(), spec, &part);
        if deleted().is_some() {
            // Another worker may have created it a moment ago.
            let _ = node.topics.refresh().await;
        }
        let flaw = match deleted() {
            Some(topic) if topic.starts_with(REPARTITION_PREFIX) => {
                format!("topic {topic} was deleted, perhaps with records that it had not processed")
            }
            Some(topic) => format!("its state in topic {topic} was deleted"),
            None if returns_with_other_plan(node, &history, (spec, document), &part) => {
                "it was removed, and has returned with other settings or to inputs with other keys".to_owned()
            }
            None => continue,
        };
        let note = |history: &mut History| {
            let noted = history.own_topics.entry(key_of(&spec.name, &part.stored_as)).or_insert(own.clone());
            // Otherwise another worker has applied the file meanwhile, and has judged this.
            if *noted == own {
                noted.flaw = Some(flaw);
            }
        };
        change_history(&*node.documents, &spec.name, note).await?;
    }
    Ok(())
}

/// The same change of a running stage would be built.
fn returns_with_other_plan(
    node: &Dependencies,
    history: &History,
    (spec, document): (&PipelineSpec, &PipelineDocument),
    part: &Part,
) -> bool {
    let snapshot = node.snapshot();
    let endings = history
        .parts
        .iter()
        .filter(|old| old.stored_as == part.stored_as)
        .filter_map(|old| old.ending.as_ref());
    let last = endings.max_by_key(|ending| ending.time_ms).and_then(|ending| ending.planned_work.as_ref());
    last.is_some_and(|last| *last != planned_work(document, spec, part))
        && !is_applied(&snapshot, part)
        && follows_from_tables(&node.flows.pipelines(&snapshot), spec, part)
}

/// Notes the present topics of a pipeline's stages. Those whose names in the file are `accepted` may continue with their
/// tables as they are now. So may one that starts over.
pub(crate) async fn note_topics(
    node: &Dependencies,
    spec: &PipelineSpec,
    accepted: &BTreeSet<String>,
) -> Result<(), PipelineError> {
    let snapshot = &node.snapshot();
    let (history, flawed) = (&History::of_all(snapshot), flawed_stages(snapshot, spec));
    let mut accepted = accepted & &flawed;
    for part in stages(spec).filter(|part| flawed.contains(&part.name)) {
        if starts_over(node, spec, &part).await {
            accepted.insert(part.name);
        }
    }
    let note = |own_history: &mut History| {
        let mut before = std::mem::take(&mut own_history.own_topics);
        for part in stages(spec) {
            let key = key_of(&spec.name, &part.stored_as);
            let mut own = before.remove(&key).or_else(|| known(history, &part)).unwrap_or_default();
            own.follow(snapshot, spec, &part);
            if accepted.contains(&part.name) {
                own.accept(snapshot);
            }
            own_history.own_topics.extend((own != OwnTopics::default()).then_some((key, own)));
        }
        // A removed stage may return, as long as the history knows it.
        let keys = own_history.parts.iter().map(|part| key_of(&spec.name, &part.stored_as));
        own_history.own_topics.extend(keys.filter_map(|key| before.remove_entry(&key)));
    };
    retry_overtaken(|| change_history(&*node.documents, &spec.name, note)).await
}

/// Notes that a shuffle may be deleted, because all its records are processed.
pub(crate) async fn release_shuffle(
    node: &Dependencies,
    pipeline: &str,
    topic: &str,
) -> Result<(), PipelineError> {
    let release =
        |history: &mut History| history.own_topics.values_mut().for_each(|own| _ = own.stores.remove(topic));
    change_history(&*node.documents, pipeline, release).await
}

/// True if a stage has no offsets, no rows, and no state that it would continue.
async fn starts_over(node: &Dependencies, spec: &PipelineSpec, part: &Part) -> bool {
    let (snapshot, cluster) = (&node.snapshot(), &node.cluster(RESET_CLIENT_ID));
    let mut topics = part.stores();
    // One that returns without offsets and with empty shuffles forgets its state.
    if !is_applied(snapshot, part) {
        topics.retain(|topic| topic.starts_with(REPARTITION_PREFIX));
    }
    topics.extend(tables_of(spec, part).cloned());
    matches!(has_offsets(snapshot, cluster, part).await, Ok(false))
        && !has_records(snapshot, cluster, &topics).await
}

fn is_applied(snapshot: &Snapshot, part: &Part) -> bool {
    Part::applied(snapshot).iter().any(|other| other.stored_as == part.stored_as)
}
