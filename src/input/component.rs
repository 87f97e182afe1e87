//! The bytes of a plugin and its signature, from a file or from a registry.

use std::path::{Path, PathBuf};

use millstream_api::plugins::plugin_hash;
use millstream_oci::{Artifact, Digest};
use millstream_pipelines::signature::{read_beside, signature_path};

use crate::terminal::failure::Failure;

#[derive(Default)]
pub(crate) struct Component {
    /// The file or the reference, for messages.
    pub(crate) path: PathBuf,
    pub(crate) sha256: String,
    pub(crate) bytes: Vec<u8>,
    /// The digest in the registry; none for a file.
    pub(crate) digest: Option<Digest>,
    pulled_signature: Option<String>,
}

impl Component {
    pub(crate) fn of_file(path: &Path, bytes: Vec<u8>) -> Self {
        Self { path: path.to_owned(), sha256: plugin_hash(&bytes), bytes, ..Self::default() }
    }

    pub(crate) fn of_artifact(reference: &str, Artifact { digest, wasm, signature }: Artifact) -> Self {
        Self {
            digest: Some(digest),
            pulled_signature: signature,
            ..Self::of_file(Path::new(reference), wasm)
        }
    }

    /// Returns the text of the signature that came with the plugin or lies beside its file, if there is one.
    pub(crate) fn signature(&self) -> Result<Option<Vec<u8>>, Failure> {
        if self.digest.is_some() {
            return Ok(self.pulled_signature.clone().map(String::into_bytes));
        }
        read_beside(&self.path).map_err(Failure::reading(&signature_path(&self.path)))
    }
}
