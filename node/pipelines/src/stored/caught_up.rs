//! The documents that say which topics a source has filled, and which a stage has found loaded. They outlast restarts, so
//! a stage can start while the system of its source is down.

use millstream_runtime::pipeline::{PipelineSpec, table_writers};

use crate::backend::{DocumentError, Documents, Snapshot};

/// The kind of the documents. Each has the name `PIPELINE/SOURCE` or `PIPELINE/STAGE/tables`, and a list of topics.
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

/// Lets them wait again for the sources of tables whose options change.
pub(crate) async fn forget_changed(
    documents: &dyn Documents,
    before: &PipelineSpec,
    after: &PipelineSpec,
) -> Result<(), DocumentError> {
    let mut sources = Vec::new();
    for stage in &after.stages {
        let writers = table_writers(std::slice::from_ref(after), &after.name, &stage.name);
        sources.extend(writers.into_iter().map(|((_, part), _)| part).filter(|part| part.from.is_empty()));
    }
    for source in sources {
        let options = |spec: &PipelineSpec| {
            let used = spec.stages.iter().find(|part| part.name == source.name)?.plugins.first()?;
            used.config
                .clone()
                .or_else(|| Some(spec.plugins.iter().find(|of| of.name == used.name)?.config.clone()))
        };
        if options(before) != options(after) {
            forget(documents, &after.name, Some(&source.name)).await?;
        }
    }
    Ok(())
}
