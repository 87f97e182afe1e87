//! Reads and writes the documents of pipelines in the metadata. A write fails if another change came first.

use std::sync::Arc;

use millstream_broker::metadata::{ProposeError, Rejection};
use millstream_runtime::pipeline::PipelineSpec;
use tokio::sync::OwnedMutexGuard;

use super::Pipelines;
use super::apply::PipelineError;
use crate::node::document::{Basis, PIPELINE, PipelineDocument, Privileges};
use crate::node::plugin_store::Unused;

impl Pipelines {
    /// Writes the document of a pipeline, unless its basis is outdated.
    pub(super) async fn put_document(
        &self,
        pipeline: &str,
        document: &PipelineDocument,
        basis: Basis,
    ) -> Result<u64, PipelineError> {
        let mut document = document.clone();
        document.versions.values_mut().for_each(|versions| versions.mark_shipped(self.uploads.shipped()));
        let (metadata, bytes, Basis { replaces, newest }) =
            (self.broker.metadata(), document.to_bytes(), basis);
        let put = match newest {
            Some(newest) => metadata.put_compared_document(PIPELINE, pipeline, bytes, replaces, newest).await,
            None => metadata.put_document(PIPELINE, pipeline, bytes, Some(replaces)).await,
        };
        put.map_err(|error| match error {
            ProposeError::Rejected(Rejection::DocumentVersion { .. }) => {
                let now =
                    metadata.image().document(PIPELINE, pipeline).map_or(0, |document| document.version);
                // The author of an applied file had not seen the document that it would replace.
                match newest.is_some() && now != replaces {
                    true => PipelineError::Changed(pipeline.to_owned()),
                    false => PipelineError::Overtaken(pipeline.to_owned()),
                }
            }
            error => PipelineError::Propose(error),
        })
    }

    /// Writes a document that does not change what runs.
    pub(in crate::node) async fn write_document(
        self: &Arc<Self>,
        applying: OwnedMutexGuard<()>,
        pipeline: &str,
        document: PipelineDocument,
        basis: Basis,
    ) -> Result<(), PipelineError> {
        let (state, pipeline) = (Arc::clone(self), pipeline.to_owned());
        self.run_to_completion(async move {
            let _applying = applying;
            state.put_document(&pipeline, &document, basis).await?;
            state.uploads.sweep(Unused::Recent);
            Ok(())
        })
        .await
    }

    /// Returns the definition of a pipeline; None if there is no such pipeline, or if its document can't be read.
    pub(crate) fn spec(&self, pipeline: &str) -> Option<PipelineSpec> {
        self.document(pipeline).ok()?.0.spec().ok()
    }

    /// Returns the privileges of a plugin. It has none if its pipeline can't be read.
    pub(crate) fn privileges(&self, pipeline: &str, plugin: &str) -> Privileges {
        self.document(pipeline).map(|(document, _)| document.privileges(plugin)).unwrap_or_default()
    }

    /// Returns the name that a granted file has in access control entries.
    pub(crate) fn file_name(&self, path: &str) -> String {
        self.environment.file_name(path)
    }

    /// Returns the version of a pipeline's document; 0 if there is none.
    pub(crate) fn version(&self, pipeline: &str) -> u64 {
        let image = self.broker.metadata().image();
        image.document(PIPELINE, pipeline).map_or(0, |document| document.version)
    }

    /// Returns the document of a pipeline, and the basis for a new document that changes only versions of plugins.
    pub(in crate::node) fn document(
        &self,
        pipeline: &str,
    ) -> Result<(PipelineDocument, Basis), PipelineError> {
        let image = self.broker.metadata().image();
        let (document, replaces) = PipelineDocument::find(&image, pipeline);
        let document = document.map_err(|_| PipelineError::Document(pipeline.to_owned()))?;
        let document = document.ok_or_else(|| PipelineError::Unknown(pipeline.to_owned()))?;
        Ok((document, Basis { replaces, newest: None }))
    }
}
