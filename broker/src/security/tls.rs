//! The TLS settings of a listener: its certificate and key, and the authorities whose clients it trusts. `reloaded.rs`
//! reads them again when their files change.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use millstream_auth::FILE_BYTES_MAX;
pub(super) use millstream_auth::TlsError;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::version::{TLS12, TLS13};
use tokio_rustls::rustls::{self, ServerConfig, SupportedProtocolVersion};
use zeroize::Zeroizing;

use super::cipher_suites;
use super::identity::Identity;
use super::keystore::{Passwords, certificates, in_lines, private_key, read_truststore};
use super::reloaded::{Reloaded, TlsSettings};
use super::trust::Trust;
use super::verifier::{ExpectedName, Verifier};
use crate::config::BrokerConfig;

/// The TLS settings of a listener for clients. They are read again when their files change.
pub(super) type ListenerTls = Reloaded<ServerConfig>;

impl ListenerTls {
    /// Refuses a changed certificate that lacks the host to which clients connect, if the old one has it.
    pub(crate) fn for_host(mut self, host: &str) -> Self {
        self.host = host.to_owned().try_into().ok();
        self
    }

    /// Returns the acceptor for a new connection. Open connections keep the settings that they began with.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.current())
    }
}

impl TlsSettings for ServerConfig {
    fn needs_trust(config: &BrokerConfig) -> bool {
        config.ssl_client_auth != "none"
    }

    fn make(
        config: &BrokerConfig,
        identity: &Identity,
        trust: Option<&Arc<Trust>>,
    ) -> Result<Self, TlsError> {
        let builder = ServerConfig::builder_with_provider(cipher_suites::provider(config, identity))
            .with_protocol_versions(&versions(config)?)
            .map_err(invalid_versions)?;
        let is_required = match config.ssl_client_auth.as_str() {
            "none" => return Ok(builder.with_no_client_auth().with_cert_resolver(identity.resolver())),
            "requested" => false,
            "required" => true,
            other => return Err(TlsError::ClientAuth(other.to_owned())),
        };
        let mut verifier = Verifier::new(Arc::clone(trust.ok_or(TlsError::NoTrust)?), ExpectedName::Any);
        verifier.is_required = is_required;
        let mut server =
            builder.with_client_cert_verifier(Arc::new(verifier)).with_cert_resolver(identity.resolver());
        // A resumed session would not check the client's certificate again, which may have expired.
        server.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(server)
    }
}

/// The versions of TLS that the listener speaks.
pub(super) fn versions(config: &BrokerConfig) -> Result<Vec<&'static SupportedProtocolVersion>, TlsError> {
    let version = |name: &String| match name.as_str() {
        "TLSv1.2" => Ok(&TLS12),
        "TLSv1.3" => Ok(&TLS13),
        other => Err(TlsError::Version(other.to_owned())),
    };
    config.ssl_enabled_protocols.iter().map(version).collect()
}

pub(super) fn invalid_versions(source: rustls::Error) -> TlsError {
    TlsError::Rejected { place: "ssl.enabled.protocols".to_owned(), source }
}

/// Reads the certificate and its key, from the configuration itself or from the keystore.
pub(super) fn identity(config: &BrokerConfig) -> Result<Identity, TlsError> {
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const KEY: &str = "ssl.keystore.key";
    let passwords =
        Passwords { store: config.ssl_keystore_password.as_deref(), key: config.ssl_key_password.as_deref() };
    match (&config.ssl_keystore_certificate_chain, &config.ssl_keystore_key, &config.ssl_keystore_location) {
        (Some(chain), Some(key), _) => {
            let key = private_key(Zeroizing::new(in_lines(key)).as_bytes(), passwords.key, KEY)?;
            Identity::new(certificates(in_lines(chain).as_bytes(), CHAIN)?, key, KEY)
        }
        (_, _, Some(path)) => {
            Identity::from_keystore(&Zeroizing::new(read(path)?), passwords, &path.display().to_string())
        }
        (Some(_), None, None) => Err(TlsError::Unset { key: KEY }),
        (None, Some(_), None) => Err(TlsError::Unset { key: CHAIN }),
        (None, None, None) => Err(TlsError::Unset { key: "ssl.keystore.location" }),
    }
}

/// Returns the DNS names in the certificate of a listener; none if it can't be read.
pub fn certificate_names(config: &BrokerConfig) -> Vec<String> {
    let Ok(identity) = identity(config) else { return Vec::new() };
    let certificate = webpki::EndEntityCert::try_from(&identity.chain()[0]);
    certificate
        .map(|certificate| certificate.valid_dns_names().map(str::to_owned).collect())
        .unwrap_or_default()
}

/// The certificates of the trusted authorities, and the place that they are from. `None` if none are set.
pub fn authorities(
    config: &BrokerConfig,
) -> Result<Option<(Vec<CertificateDer<'static>>, String)>, TlsError> {
    let (file, place) = match (&config.ssl_truststore_certificates, &config.ssl_truststore_location) {
        (Some(text), _) => (in_lines(text).into_bytes(), "ssl.truststore.certificates".to_owned()),
        (None, Some(path)) => (read(path)?, path.display().to_string()),
        (None, None) => return Ok(None),
    };
    Ok(Some((read_truststore(&file, config.ssl_truststore_password.as_deref(), &place)?, place)))
}

pub(super) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let failed = |source| TlsError::Read { path: path.to_owned(), source };
    if fs::metadata(path).map_err(failed)?.len() > FILE_BYTES_MAX {
        return Err(TlsError::TooLarge { place: path.display().to_string() });
    }
    fs::read(path).map_err(failed)
}

#[cfg(test)]
mod tests;
