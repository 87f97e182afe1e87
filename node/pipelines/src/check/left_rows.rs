//! Finds the tables that would keep the rows of a removed stage beside those of a new one.
//!
//! An edit of a running stage is built. A stage that returns with an edit has no running version to compare a build with.

use millstream_api::graph::NodeKind;
use millstream_runtime::pipeline::{PipelineSpec, Problem};

use crate::client_ids::RESET_CLIENT_ID;
use crate::dependencies::Dependencies;
use crate::offsets::has_records;
use crate::problems::warning_at;
use crate::stored::document::PipelineDocument;
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::works::{follows_from_tables, writes_rows, written_work};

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
    let is_removed = |old: &&Part| {
        let mut staying = parts.iter().chain(applied.iter().filter(|other| other.pipeline != spec.name));
        old.kind == NodeKind::Stage && staying.all(|other| other.stored_as != old.stored_as)
    };
    let mut warnings = Vec::new();
    for part in parts.iter().filter(|part| part.kind == NodeKind::Stage && !document.rebuilds(&part.name)) {
        let is_same = |old: &&Part| old.stored_as == part.stored_as;
        if applied.iter().any(|old| is_same(&old)) {
            continue;
        }
        let label = part.label_in(&spec.name);
        let earlier =
            history.parts.iter().filter(is_same).max_by_key(|old| old.ending.as_ref().map(|of| of.time_ms));
        let found = if let Some(earlier) = earlier {
            let work = earlier.ending.as_ref().and_then(|ending| ending.work.as_ref());
            let is_edited = work.is_some_and(|work| *work != written_work(document, spec, part));
            (is_edited && follows_from_tables(&all, spec, part)).then(|| {
                let remedy = format!(
                    "to compute its results again, run `millstream pipeline rebuild {}` afterwards",
                    spec.name
                );
                (
                    format!("{label} continues the work of a removed version with other settings"),
                    remedy,
                    &earlier.to[..],
                )
            })
        } else {
            let mut removed = applied.iter().chain(&history.parts).filter(is_removed);
            removed.find_map(|old| {
                let is_shared =
                    |topic: &&String| old.to.contains(topic) && writes_rows(&all, spec, part, topic);
                // Another check reports a stage that repeats the work of the removed one.
                let topic = part.to.iter().find(is_shared).filter(|_| old.from != part.from)?;
                let message =
                    format!("{label} writes to {topic}, as the removed {} did", old.label_in(&spec.name));
                Some((message, "write to a new topic".to_owned(), std::slice::from_ref(topic)))
            })
        };
        if let Some((message, remedy, outputs)) = found
            && has_records(snapshot, &node.cluster(RESET_CLIENT_ID), outputs).await
        {
            let message = format!("{message}, so its table would mix the rows of both");
            warnings.push((warning_at(&spec.file, part.place, message, Some(remedy)), spec.edition > 1));
        }
    }
    warnings
}
