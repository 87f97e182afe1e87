//! Tells the applied readers of a table which field a new writer makes its keys of.

use std::time::Duration;

use millstream_runtime::pipeline::{PipelineSpec, with_key_writers};

use crate::backend::Snapshot;
use crate::error::PipelineError;
use crate::pipelines::Pipelines;
use crate::stored::document::{Basis, PIPELINE, PipelineDocument};
use crate::stored::history::History;
use crate::stored::rebuilds::Rebuild;
use crate::stored::{applied_specs, read_document};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the document of a reader that has learned how `all` pipelines make the keys of its tables, unless it knows that.
pub(crate) fn document_with_writers(
    snapshot: &Snapshot,
    reader: &PipelineSpec,
    all: &[PipelineSpec],
) -> Result<Option<(PipelineDocument, Basis)>, PipelineError> {
    // A new document would abort a build. Such a reader stops, and asks for its file.
    let plan = with_key_writers(reader, all).filter(|_| Rebuild::running(snapshot, &reader.name).is_none());
    let Some(plan) = plan else { return Ok(None) };
    let (mut document, basis) = read_document(snapshot, &reader.name)?;
    document.plan = Some(plan.into());
    Ok(Some((document, basis)))
}

impl Pipelines {
    /// Stores the plans that change when the pipeline `writer` becomes `after`, and waits until they run. So they read
    /// even its first row by its field. Takes and returns [`Basis::newest`].
    pub(crate) async fn tell_readers(
        &self,
        writer: &str,
        after: Option<&PipelineSpec>,
        mut newest: Option<u64>,
    ) -> Result<Option<u64>, PipelineError> {
        let snapshot = self.node.snapshot();
        let mut all = applied_specs(&snapshot);
        all.retain(|other| other.name != writer);
        all.extend(after.cloned());
        // The order decides between several writers of a table.
        all.sort_by(|one, other| one.name.cmp(&other.name));
        let former_outputs = History::former_outputs(&snapshot, []);
        for spec in &mut all {
            spec.former_outputs = former_outputs.clone();
        }
        let mut told = Vec::new();
        for reader in all.iter().filter(|reader| reader.name != writer) {
            let Some((document, of_reader)) = document_with_writers(&snapshot, reader, &all)? else {
                continue;
            };
            told.push(reader);
            let put = self.put_document(&reader.name, &document, Basis { newest, ..of_reader });
            let version = put.await.map_err(|error| match error {
                PipelineError::Changed(_) | PipelineError::Overtaken(_) => {
                    PipelineError::Overtaken(writer.to_owned())
                }
                error => error,
            })?;
            newest = newest.and(Some(version));
            tracing::info!(pipeline = reader.name, writer, "a table of the pipeline has another writer");
        }
        for reader in told {
            tokio::join!(self.queries.run_everywhere(&reader.name), self.until_running_here(&reader.name));
        }
        Ok(newest)
    }

    /// Returns when this node runs no earlier version of a pipeline, or has waited as long as for another node.
    async fn until_running_here(&self, pipeline: &str) {
        let version = self.node.snapshot().version(PIPELINE, pipeline);
        let replaced = async {
            while self.runner.run_state.running_version(pipeline).is_some_and(|running| running < version) {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(self.node.peer_wait_max, replaced).await.is_err() {
            tracing::warn!(pipeline, "the pipeline has not restarted for the other writer of its table yet");
        }
    }
}
