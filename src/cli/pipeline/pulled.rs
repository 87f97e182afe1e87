//! The digests behind the references of a pipeline's file, for the output of `plan` and `apply`.

use std::collections::BTreeSet;

use millstream_api::plugins::plugin_hash;
use millstream_api::route;
use millstream_oci::Digest;
use serde::Serialize;

use crate::admin::client::AdminClient;
use crate::input::pipeline_file::PipelineFile;

/// Number of characters of a plugin's hash in the text output.
const HASH_SHOWN: usize = 12;

/// A plugin that was pulled from a registry.
#[derive(Serialize)]
pub(super) struct Pulled {
    reference: String,
    digest: Digest,
    sha256: String,
    /// The plugin that the last `apply` has pinned for the same reference.
    #[serde(skip_serializing_if = "Option::is_none")]
    pinned_sha256: Option<String>,
}

/// A document of a node, with the plugins that the command has pulled for it.
#[derive(Serialize)]
pub(super) struct WithPulled<T> {
    #[serde(flatten)]
    pub(super) document: T,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) pulled: Vec<Pulled>,
}

impl Pulled {
    /// Returns the plugins that were pulled for a file, and compares them with the applied pipeline.
    pub(super) fn all(client: &AdminClient, file: &PipelineFile) -> Vec<Self> {
        let references: BTreeSet<&String> = file.spec.plugins.iter().map(|plugin| &plugin.file).collect();
        let found: Vec<_> =
            references.into_iter().filter_map(|text| Some((text, file.puller.pulled(text)?))).collect();
        if found.is_empty() {
            return Vec::new();
        }
        // The pipeline may be new, or hidden from this user.
        let applied = client.call(&route::GetPipelineFile::request(&file.spec.name)).unwrap_or_default();
        let mut all = Vec::new();
        for (reference, artifact) in found {
            all.push(Self {
                reference: reference.clone(),
                digest: artifact.digest,
                sha256: plugin_hash(&artifact.wasm),
                pinned_sha256: applied.plugins.get(reference).cloned(),
            });
        }
        all
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let Self { reference, digest, sha256, pinned_sha256 } = self;
        let mut lines = vec![format!("  {reference} has the digest {digest}")];
        if let Some(old) = pinned_sha256.as_ref().filter(|old| *old != sha256) {
            lines
                .push(format!("      the tag has moved: sha256 {old:.HASH_SHOWN$} -> {sha256:.HASH_SHOWN$}"));
        }
        lines
    }
}
