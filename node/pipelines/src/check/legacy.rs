//! Finds the parts of a file that keep the rules of release 0.4, and offers to move them.

use millstream_api::builds::BuildOptions;
use millstream_runtime::pipeline::{PipelineSpec, Problem};

use super::building::Building;
use crate::backend::Snapshot;
use crate::problems::warning_at;
use crate::proposal::scope::Change;
use crate::stored::find_spec;
use crate::stored::history::History;
use crate::stored::parts::Part;
use crate::stored::renames::stored_names;

/// Nodes of lower levels can't read a plan with the current rules.
const LEVEL: i32 = 5;

/// Returns the names of the parts that continue the work of a part with the legacy rules, or all names below the level.
pub(super) fn legacy_parts(
    spec: &PipelineSpec,
    snapshot: &Snapshot,
    level: i32,
    building: Building,
) -> Vec<String> {
    let parts = Part::all_of(&spec.clone().with_stored_names(&stored_names(spec, snapshot)));
    if level < LEVEL {
        return parts.into_iter().map(|part| part.name).collect();
    }
    let applied = Part::applied(snapshot);
    let mut removed = History::of_all(snapshot).parts;
    removed.retain(|part| part.stores().iter().any(|topic| snapshot.topic(topic).is_some()));
    // A checkpoint has a state that the old rules have placed, so only a build from the beginning can leave them. That
    // builds all stages, which an edit of one must not need.
    let is_moved =
        matches!(building, Building::Always(BuildOptions { since_ms: None, checkpoint: None, .. }))
            && find_spec(snapshot, &spec.name).is_some_and(|running| running.text == spec.text);
    let is_legacy = |part: &Part| {
        let is_same = |old: &&Part| old.stored_as == part.stored_as;
        match applied.iter().find(is_same) {
            Some(running) => running.rules.is_legacy() && !is_moved,
            None => removed.iter().find(is_same).is_some_and(|old| old.rules.is_legacy()),
        }
    };
    parts.into_iter().filter(is_legacy).map(|part| part.name).collect()
}

/// True if a part leaves the legacy rules. Without a state or rows, it needs no build for that.
pub(super) fn is_left(change: &Change) -> bool {
    change.new.parts.iter().any(|part| change.is_moved(part))
}

/// Returns the warning with which `plan` offers the rebuild that moves the legacy stages of an applied pipeline.
pub(super) fn offer_rebuild(written: &PipelineSpec, snapshot: &Snapshot, level: i32) -> Option<Problem> {
    find_spec(snapshot, &written.name).filter(|_| level >= LEVEL)?;
    let stage = written.stages.iter().find(|part| written.legacy_parts.contains(&part.name))?;
    let message = format!(
        "{:?} keeps the rules of the release that has first applied it, which have known faults",
        stage.name
    );
    let remedy = "to move the pipeline to the current rules, apply the unchanged file with --rebuild";
    Some(warning_at(&written.file, stage.place, message, Some(remedy.to_owned())))
}
