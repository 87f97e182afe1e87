//! Keeps the views in the metadata the same as those that the applied pipelines define.
//!
//! A document is written first, and its views follow. The broker that writes or deletes a document also updates the
//! views. If it can't, or dies before, the next broker that sees the document or starts does it. A view that no
//! pipeline defines would keep its topic from being deleted.

use std::collections::BTreeMap;

use millstream_runtime::batch::Position;
use millstream_runtime::pipeline::Pipeline;

use crate::backend::{Snapshot, ViewInfo};
use crate::dependencies::Dependencies;
use crate::error::PipelineError;
use crate::stored::document::PipelineDocument;

/// Returns an error if the pipeline's views can't be created. Changes nothing.
pub(crate) fn check(node: &Dependencies, pipeline: &Pipeline) -> Result<(), PipelineError> {
    let views = pipeline.inlines.iter().filter(|inline| inline.stage.position == Position::View);
    for view in views {
        let checked = node.topics.check_view(&view.name, &view.stage.from[0]);
        checked.map_err(|source| PipelineError::Topic { name: view.name.clone(), source })?;
    }
    Ok(())
}

/// Returns the source of one of the pipeline's views, and any other input itself. The topics of stages are created before
/// the views, so they take their partitions and settings from the source.
pub(super) fn stored_in<'a>(pipeline: &'a Pipeline, input: &'a str) -> &'a str {
    let mut views = pipeline.inlines.iter().filter(|inline| inline.stage.position == Position::View);
    views.find(|view| view.name == input).map_or(input, |view| &view.stage.from[0])
}

/// Creates and deletes views until they match the documents. Returns false if some don't. Other brokers may do
/// the same with older or newer documents, so this checks again after each change.
pub(crate) async fn sync(node: &Dependencies) -> bool {
    loop {
        let snapshot = node.snapshot();
        let (defined, are_all_known) = defined(&snapshot);
        let is_orphan = |view: &ViewInfo<'_>| are_all_known && !defined.contains_key(view.name);
        let mut made = Vec::new();
        let orphans: Vec<String> =
            snapshot.views().into_iter().filter(is_orphan).map(|view| view.name.to_owned()).collect();
        for name in orphans {
            let deleted = node.topics.delete_view(&name).await;
            made.push((name, deleted.map(|()| true)));
        }
        for (name, source) in defined {
            let put = node.topics.put_view(&name, &source).await;
            made.push((name, put));
        }
        for (view, error) in made.iter().filter_map(|(view, made)| Some((view, made.as_ref().err()?))) {
            tracing::warn!(view, %error, "can't update the view to match its pipeline");
        }
        let has_changed = made.iter().any(|(_, made)| matches!(made, Ok(true)));
        if !has_changed {
            return made.iter().all(|(_, made)| made.is_ok());
        }
    }
}

/// Returns the source of each view that a pipeline defines, and whether these are all views: those of a document that
/// can't be read are unknown.
fn defined(snapshot: &Snapshot) -> (BTreeMap<String, String>, bool) {
    let (mut defined, mut are_all_known) = (BTreeMap::new(), true);
    for (_, document) in PipelineDocument::all(snapshot) {
        let Some(spec) = document.ok().and_then(|document| document.spec().ok()) else {
            are_all_known = false;
            continue;
        };
        for view in spec.stages.into_iter().filter(|stage| stage.position == Position::View) {
            defined.extend(view.from.into_iter().next().map(|(source, _)| (view.name, source)));
        }
    }
    (defined, are_all_known)
}
