//! The documents that say which topics a source has filled, and which a stage has found loaded. They outlast restarts, so
//! a stage can start while the system of its source is down.

use millstream_runtime::pipeline::{PipelineSpec, StageDefinition, builtin_of};
use sha2::{Digest as _, Sha256};

use crate::backend::{DocumentError, Documents, Snapshot};

/// The kind of the documents. Each has the name `PIPELINE/SOURCE` or `PIPELINE/STAGE/tables`, and a list: the topics, and
/// then the [options](options_of) of their sources.
pub(crate) const CAUGHT_UP: &str = "pipeline-caught-up";
pub(crate) const OF_TABLES: &str = "/tables";

pub(crate) fn filled_topics(snapshot: &Snapshot, name: &str) -> Vec<String> {
    snapshot
        .document(CAUGHT_UP, name)
        .and_then(|of| serde_json::from_slice(of.bytes).ok())
        .unwrap_or_default()
}

/// Lets the look-ups of a pipeline wait again for one of its sources, or for all.
pub(crate) async fn forget(
    documents: &dyn Documents,
    pipeline: &str,
    source: Option<&str>,
) -> Result<(), DocumentError> {
    let is_meant = |name: &String| {
        name.split_once('/').is_some_and(|of| {
            of.0 == pipeline && source.is_none_or(|source| source == of.1 || of.1.ends_with(OF_TABLES))
        })
    };
    let names: Vec<String> =
        documents.snapshot().documents(CAUGHT_UP).map(|(name, _)| name.to_owned()).filter(is_meant).collect();
    for name in names {
        match documents.delete(CAUGHT_UP, &name, None).await {
            Ok(()) | Err(DocumentError::Missing(_)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns a hash of a source's options. With other options, it has not caught up.
pub(crate) fn options_of(spec: &PipelineSpec, source: &StageDefinition) -> String {
    let config = source.plugins.first().map(|used| builtin_of(used, &spec.plugins).1.to_string());
    crate::hex::encode(Sha256::digest(config.unwrap_or_default()))
}
