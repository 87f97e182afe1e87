//! Finds the tables that would keep the rows of a removed stage beside those of a new one.
//!
//! An edit of a running stage is built, or its plugin judges it. A stage that returns with an edit has no running version for
//! that.

use std::sync::Arc;

use millstream_api::graph::NodeKind;
use millstream_client::Cluster;
use millstream_runtime::pipeline::{PipelineSpec, Problem};
use millstream_runtime::stage::REPARTITION_PREFIX;

use crate::backend::Snapshot;
use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::{has_offsets, has_records};
use crate::problems::warning_at;
use crate::stored::document::PipelineDocument;
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::works::{follows_from_tables, has_state, writes_rows, written_work};

/// Returns a warning for each such stage of a file, with true if that needs `--force`. In the first edition, a script may
/// reset or rebuild it afterwards.
pub(super) async fn check(
    node: &Dependencies,
    spec: &PipelineSpec,
    document: &PipelineDocument,
) -> Vec<(Problem, bool)> {
    let snapshot = &node.snapshot();
    let (all, history) = (node.flows.pipelines(snapshot), History::of_all(snapshot));
    let (parts, applied) = (Part::all_of(spec), Part::applied(snapshot));
    let staying =
        Vec::from_iter(parts.iter().chain(applied.iter().filter(|other| other.pipeline != spec.name)));
    let known =
        Vec::from_iter(applied.iter().chain(&history.parts).filter(|old| old.kind == NodeKind::Stage));
    let cluster = node.cluster(RESET_CLIENT_ID);
    let mut warnings = Vec::new();
    for part in parts.iter().filter(|part| part.kind == NodeKind::Stage && !document.rebuilds(&part.name)) {
        let label = part.label_in(&spec.name);
        let mut warn = |message, remedy| {
            warnings.push((warning_at(&spec.file, part.place, message, Some(remedy)), spec.edition > 1));
        };
        let versions = known.iter().filter(|old| old.stored_as == part.stored_as);
        let last = versions.max_by_key(|old| end_of(old));
        if let Some((last, work)) = last.and_then(|last| Some((last, last.ending.as_ref()?.work.as_ref()?)))
            && *work != written_work(document, spec, part)
            && (follows_from_tables(&all, spec, part) || keeps_state(spec, part))
            && has_left_work(snapshot, &cluster, last).await
        {
            warn(
                format!(
                    "{label} continues the work of a removed version with other settings, so its state or its table would be wrong"
                ),
                format!(
                    "apply that version first, so that the edit is checked. After this one, you must run `millstream pipeline \
                     rebuild {}`",
                    spec.name
                ),
            );
        }
        for topic in &part.to {
            // It has accepted the rows of those that had left before its own end.
            let accepted_ms = last.filter(|last| last.to.contains(topic)).map(|last| end_of(last));
            // Another check reports a stage that only repeats the work of the removed one.
            let has_left = |old: &&&Part| {
                (&old.from, &old.work) != (&part.from, &part.work)
                    && accepted_ms < Some(end_of(old))
                    && has_written(old, topic, snapshot)
                    && !staying.iter().any(|now| now.stored_as == old.stored_as && now.to.contains(topic))
            };
            if let Some(old) = known.iter().find(has_left)
                && writes_rows(&all, spec, part, topic)
                && has_records(snapshot, &cluster, std::slice::from_ref(topic)).await
            {
                let is_removed = staying.iter().all(|now| now.stored_as != old.stored_as);
                let remedy = match old.from == part.from && last.is_none() && is_removed {
                    true => format!("add \"was: {}\", or write to a new topic", old.name_in(&spec.name)),
                    false => "write to a new topic".to_owned(),
                };
                let old = old.label_in(&spec.name);
                let message = format!(
                    "{label} writes to {topic}, which keeps the rows of {old}, so that table would be wrong"
                );
                warn(message, remedy);
            }
        }
    }
    warnings
}

/// True if a removed stage has outputs, or a state that it would continue. Without offsets, it forgets that.
async fn has_left_work(snapshot: &Snapshot, cluster: &Arc<Cluster>, old: &Part) -> bool {
    let mut topics = [old.stores(), old.to.clone()].concat();
    if matches!(has_offsets(snapshot, cluster, old).await, Ok(false)) {
        topics.retain(|topic| topic.starts_with(REPARTITION_PREFIX) || old.to.contains(topic));
    }
    has_records(snapshot, cluster, &topics).await
}

/// A query knows by itself whether it can continue its states.
fn keeps_state(spec: &PipelineSpec, part: &Part) -> bool {
    spec.edition > 1 && part.query.is_none() && has_state(spec, part)
}

/// Returns the time at which a part has ended. An applied one comes last.
fn end_of(part: &Part) -> i64 {
    part.ending.as_ref().map_or(i64::MAX, |ending| ending.time_ms)
}

/// False if the topic was created again after the part has ended.
fn has_written(part: &Part, topic: &String, snapshot: &Snapshot) -> bool {
    let id = snapshot.topic(topic).map(|topic| topic.id.to_string()).unwrap_or_default();
    part.to.contains(topic) && part.ending.as_ref().is_none_or(|ending| ending.outputs.contains(&id))
}
