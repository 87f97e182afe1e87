//! Keeps the last documents that a pipeline has had, so that an explanation can run the version which wrote an output.

use crate::backend::{DocumentError, Documents, Snapshot};
use crate::stored::checkpoints::pipeline_of;
use crate::stored::document::{PIPELINE, PipelineDocument};

/// The kind of the documents. Each has the name `PIPELINE/VERSION`.
const EARLIER: &str = "pipeline-earlier";
/// As many as a pipeline has checkpoints.
pub(crate) const EARLIER_MAX: usize = 12;

/// Returns the names, the newest first.
fn names(snapshot: &Snapshot, pipeline: &str) -> Vec<String> {
    let mut own =
        Vec::from_iter(snapshot.documents(EARLIER).filter(|(name, _)| pipeline_of(name) == pipeline));
    own.sort_by_key(|(_, document)| std::cmp::Reverse(document.version));
    own.into_iter().map(|(name, _)| name.to_owned()).collect()
}

/// Returns the documents, the newest first.
pub(crate) fn earlier_documents(snapshot: &Snapshot, pipeline: &str) -> Vec<PipelineDocument> {
    let read = |name: String| PipelineDocument::read(snapshot.document(EARLIER, &name)?.bytes).ok();
    names(snapshot, pipeline).into_iter().filter_map(read).collect()
}

/// Copies the present document of a pipeline, which is about to be replaced.
pub(crate) async fn keep_document(documents: &dyn Documents, pipeline: &str) -> Result<(), DocumentError> {
    let snapshot = documents.snapshot();
    if let Some(present) = snapshot.document(PIPELINE, pipeline) {
        documents
            .put(EARLIER, &format!("{pipeline}/{}", present.version), present.bytes.to_vec(), None)
            .await?;
    }
    Ok(())
}

/// Deletes all but the `kept` newest ones.
pub(crate) async fn forget_documents(
    documents: &dyn Documents,
    pipeline: &str,
    kept: usize,
) -> Result<(), DocumentError> {
    for name in names(&documents.snapshot(), pipeline).iter().skip(kept) {
        match documents.delete(EARLIER, name, None).await {
            Ok(()) | Err(DocumentError::Missing(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
