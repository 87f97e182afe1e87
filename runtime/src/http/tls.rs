//! Certificate authorities that plugins trust: the public ones, and those in the node's configuration.

mod connector;
mod names;
mod verifier;

use std::io;
use std::path::{Path, PathBuf};

use millstream_auth::Trust;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::{self, RootCertStore};

pub(crate) use self::connector::{Tls, TlsSetupError};

/// The reason why the configured certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("can't read {path:?}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path:?} is not a PEM file of certificates: {message}")]
    Certificate { path: PathBuf, message: String },
}

/// Reads `plugin.http.ca.file`.
pub(super) fn read_trust(path: &Path) -> Result<Trust, TrustError> {
    let malformed = |message| TrustError::Certificate { path: path.to_owned(), message };
    let text = std::fs::read(path).map_err(|source| TrustError::Read { path: path.to_owned(), source })?;
    let mut roots = RootCertStore::empty();
    let certificates = add(&mut roots, path, &text).map_err(malformed)?;
    let trust = Trust::new(certificates, "it").map_err(|error| malformed(error.to_string()))?;
    // Each certificate of this file may sign others, even if it is not marked as an authority.
    Ok(trust.and_public(&roots.roots))
}

/// Adds the certificates of a file, and returns them. Skips malformed ones, but fails if no certificate is valid.
fn add(roots: &mut RootCertStore, path: &Path, text: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let mut certificates = Vec::new();
    let mut first_reason = None;
    for section in sections(text) {
        let added = match CertificateDer::from_pem_slice(section.text) {
            Ok(certificate) => roots
                .add(certificate.clone())
                .map(|()| certificate)
                .map_err(|error: rustls::Error| error.to_string()),
            // The section has another content, for example a key.
            Err(pem::Error::NoItemsFound) => continue,
            Err(error) => Err(error.to_string()),
        };
        match added {
            Ok(certificate) => certificates.push(certificate),
            Err(reason) => {
                let (file, line) = (path.display(), section.line);
                tracing::warn!(%file, line, reason, "skipping a malformed certificate of plugin.http.ca.file");
                first_reason.get_or_insert(reason);
            }
        }
    }
    match certificates.len() {
        0 => Err(first_reason.unwrap_or_else(|| "there is no certificate in it".to_owned())),
        _ => Ok(certificates),
    }
}

struct Section<'a> {
    /// Number of the section's first line, starting at 1.
    line: usize,
    text: &'a [u8],
}

/// Returns the sections of a PEM file. A section ends where the next one begins, so a missing end marker damages no
/// other section.
fn sections(text: &[u8]) -> Vec<Section<'_>> {
    let (mut sections, mut start, mut line, mut at) = (Vec::new(), None, 1, 0);
    for piece in text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        if piece.starts_with(b"-----BEGIN ")
            && let Some((line, start)) = start.replace((line, at))
        {
            sections.push(Section { line, text: &text[start..at] });
        }
        line += usize::from(piece.ends_with(b"\n"));
        at += piece.len();
    }
    sections.extend(start.map(|(line, start)| Section { line, text: &text[start..] }));
    sections
}
