//! Reads the applied pipelines from their documents in a snapshot.

pub(crate) mod applied_file;
pub(crate) mod builds;
pub(crate) mod caught_up;
pub(crate) mod checkpoints;
pub(crate) mod cuts;
pub(crate) mod document;
pub(crate) mod earlier;
pub(crate) mod history;
pub(crate) mod lineage;
pub(crate) mod old_letters;
pub(crate) mod own_topics;
mod parsed;
pub(crate) mod parts;
pub(crate) mod rebuilds;
pub(crate) mod renames;
pub(crate) mod works;

use std::collections::BTreeSet;

use millstream_api::backups::PARTIAL_RESTORE;
use millstream_runtime::pipeline::{PipelineSpec, StageDefinition};
use millstream_runtime::runtime::Pauses;

use crate::backend::Snapshot;
use crate::error::{PauseError, PipelineError};
use crate::stored::document::{Basis, PAUSES, PIPELINE, PipelineDocument, Rebuilding, changelog_of};
use crate::stored::rebuilds::Rebuild;

/// Returns the applied pipelines. If the file of a pipeline can't be read, it is left out: it does not run either.
pub(crate) fn applied_specs(snapshot: &Snapshot) -> Vec<PipelineSpec> {
    parsed::forget_outdated(snapshot.documents(PIPELINE).count());
    let documents = snapshot.documents(PIPELINE);
    documents.filter_map(|(_, document)| PipelineDocument::spec_in(document.bytes)).collect()
}

/// Returns the document of a pipeline, and the basis for a new document that changes only versions of plugins.
pub(crate) fn read_document(
    snapshot: &Snapshot,
    pipeline: &str,
) -> Result<(PipelineDocument, Basis), PipelineError> {
    let (document, replaces) = PipelineDocument::find(snapshot, pipeline);
    let document = document.map_err(|_| PipelineError::Document(pipeline.to_owned()))?;
    let document = document.ok_or_else(|| PipelineError::Unknown(pipeline.to_owned()))?;
    Ok((document, Basis { replaces, newest: None }))
}

/// Returns the pipeline as its file was applied last.
pub(crate) fn applied_spec(snapshot: &Snapshot, pipeline: &str) -> Result<PipelineSpec, PipelineError> {
    let (document, _) = read_document(snapshot, pipeline)?;
    document.spec().map_err(|_| PipelineError::Document(pipeline.to_owned()))
}

/// Returns the same; None if there is no such pipeline, or if its document can't be read.
pub(crate) fn find_spec(snapshot: &Snapshot, pipeline: &str) -> Option<PipelineSpec> {
    applied_spec(snapshot, pipeline).ok()
}

/// True if a stage of an applied pipeline has a changelog.
pub(crate) fn has_changelog(snapshot: &Snapshot, pipeline: &str, stage: &str) -> bool {
    snapshot.topic(&changelog_of(snapshot, pipeline, stage)).is_some()
}

/// Returns the pauses of a pipeline, and the version of their document.
pub(crate) fn pauses_of(snapshot: &Snapshot, pipeline: &str) -> (Result<Pauses, PauseError>, u64) {
    let Some(document) = snapshot.document(PAUSES, pipeline) else { return (Ok(Pauses::default()), 0) };
    let pauses = serde_json::from_slice(document.bytes);
    (pauses.map_err(|_| PauseError::Unreadable(pipeline.to_owned())), document.version)
}

/// Returns the sources and sinks that were not resumed since a restore. They have the identities of the original cluster's,
/// which may still run.
pub(crate) fn restored_runners(snapshot: &Snapshot, pipeline: &str) -> Vec<String> {
    let pauses = pauses_of(snapshot, pipeline).0.unwrap_or_default();
    let Some(spec) = find_spec(snapshot, pipeline) else { return Vec::new() };
    let runners = spec.stages.iter().filter(|stage| stage.runner.is_some());
    runners.map(|stage| stage.name.clone()).filter(|name| pauses.restored_from(name).is_some()).collect()
}

/// Returns the name by which a stage is paused and reset. That of a piece is the name of its query.
pub(crate) fn unit_of(stage: &StageDefinition) -> &str {
    if stage.piece.is_some() { stage.name_in_file() } else { &stage.name }
}

/// Returns the pauses as nodes apply them: pieces follow their queries, and stages wait for their rebuilds.
pub(crate) fn effective_pauses(snapshot: &Snapshot, pipeline: &str) -> (Result<Pauses, PauseError>, u64) {
    let (mut pauses, version) = pauses_of(snapshot, pipeline);
    if let (Ok(pauses), Ok((document, _))) = (&mut pauses, read_document(snapshot, pipeline)) {
        // A stop may be written after the end of its build.
        if !pauses.switching.is_empty()
            && Rebuild::find(snapshot, pipeline).is_none_or(|(build, _)| build.is_tidy)
        {
            pauses.switching.clear();
        }
        for stage in document.spec().map(|spec| spec.stages).unwrap_or_default() {
            let is_paused = pauses.is_paused(unit_of(&stage))
                || document.rebuilds(stage.name_in_file())
                || pauses.switching.contains(&stage.name)
                || pauses.switching.contains(stage.name_in_file());
            pauses.set(Some(&stage.name), is_paused);
        }
    }
    (pauses, version)
}

/// Returns the unfinished rebuilds of a pipeline.
pub(crate) fn rebuilding_of(snapshot: &Snapshot, pipeline: &str) -> Option<Rebuilding> {
    #[derive(serde::Deserialize)]
    struct Field {
        rebuilding: Option<Rebuilding>,
    }
    serde_json::from_slice::<Field>(snapshot.document(PIPELINE, pipeline)?.bytes).ok()?.rebuilding
}

/// Returns the hashes of all plugins that pipelines have; `None` if a document can't be read.
pub(crate) fn used_hashes(snapshot: &Snapshot) -> Option<BTreeSet<String>> {
    let documents: Option<Vec<_>> = PipelineDocument::all(snapshot).map(|(_, of)| of.ok()).collect();
    let built = Rebuild::all(snapshot).filter_map(|build| build.next);
    Some(documents?.into_iter().chain(built).flat_map(PipelineDocument::hashes).collect())
}

/// True while a restore has brought only a part of the documents. A pipeline comes after all that belongs to it.
pub(crate) fn is_restoring(snapshot: &Snapshot) -> bool {
    snapshot.document(PARTIAL_RESTORE.0, PARTIAL_RESTORE.1).is_some()
}
