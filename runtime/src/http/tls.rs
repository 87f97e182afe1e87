//! Certificate authorities that HTTP requests trust: the public ones, and those in the node's configuration.

mod verifier;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::WebPkiServerVerifier;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::{self, PemObject as _};
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};

use self::verifier::Verifier;

/// The reason why the configured certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("can't read {path:?}: {source}")]
    Read { path: PathBuf, source: io::Error },
    #[error("{path:?} is not a PEM file of certificates: {message}")]
    Certificate { path: PathBuf, message: String },
}

pub(super) fn public_connector() -> TlsConnector {
    connector_of(RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() }, Vec::new())
}

pub(super) fn connector(ca_file: Option<&Path>) -> Result<TlsConnector, TrustError> {
    let mut roots = RootCertStore { roots: webpki_roots::TLS_SERVER_ROOTS.to_vec() };
    let mut configured = Vec::new();
    if let Some(path) = ca_file {
        let text =
            std::fs::read(path).map_err(|source| TrustError::Read { path: path.to_owned(), source })?;
        configured = add(&mut roots, path, &text)
            .map_err(|message| TrustError::Certificate { path: path.to_owned(), message })?;
    }
    Ok(connector_of(roots, configured))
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

fn connector_of(roots: RootCertStore, configured: Vec<CertificateDer<'static>>) -> TlsConnector {
    let provider = Arc::new(millstream_auth::crypto_provider());
    let standard = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
    let standard = standard.build().expect("the public authorities are among the roots");
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has what TLS 1.2 and 1.3 take")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Verifier { standard, configured }))
        .with_no_client_auth();
    TlsConnector::from(Arc::new(config))
}
