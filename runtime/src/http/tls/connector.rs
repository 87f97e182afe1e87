//! Makes the settings of a handshake from the node's authorities and the options of a grant.

use std::sync::Arc;

use millstream_auth::{Identity, TlsError, Trust, certificates, private_key};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::verifier::Verifier;
use crate::grants::{TlsMode, TlsOptions};

/// Returns the present value of a secret.
pub(crate) type ReadSecret<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, TlsSetupError>;

/// The reason why the options of a grant can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsSetupError {
    #[error("secret {name:?}: {reason}")]
    Secret { name: String, reason: String },
    #[error(
        "sslmode=verify-ca needs the server's authority, because public ones sign for everybody: add \
         sslrootcert=SECRET to the grant, or set plugin.http.ca.file"
    )]
    NoAuthority,
    #[error("{0} has no private key in PEM: name the key with sslkey=SECRET")]
    NoKey(String),
    #[error("{0} is encrypted: name the secret that has its password with sslpassword=SECRET")]
    Password(String),
    #[error(transparent)]
    Content(#[from] TlsError),
}

/// The TLS settings of a node. Clones share their content.
#[derive(Clone)]
pub(crate) struct Tls {
    /// The certificates of `plugin.http.ca.file`.
    configured: Arc<Trust>,
    public: Arc<Trust>,
    /// For requests, and for grants without options.
    pub(crate) usual: TlsConnector,
}

impl Tls {
    pub(crate) fn new(configured: Trust) -> Self {
        let configured = Arc::new(configured);
        let public = Arc::new(Trust::public(webpki_roots::TLS_SERVER_ROOTS));
        let verifier = Verifier::new(TlsMode::VerifyFull, Arc::clone(&configured), Some(Arc::clone(&public)));
        Self { configured, public, usual: connector(verifier, None) }
    }

    /// Returns the connector for a grant. With options it is a new one, so it resumes no session of another grant.
    pub(crate) fn connector(
        &self,
        options: &TlsOptions,
        read: ReadSecret<'_>,
    ) -> Result<TlsConnector, TlsSetupError> {
        if options.is_empty() {
            return Ok(self.usual.clone());
        }
        let mode = options.mode();
        let verifier = match &options.authorities {
            Some(name) => {
                let trusted = certificates(&read(name)?, &place(name))?;
                Verifier::new(mode, Arc::new(Trust::new(trusted, &place(name))?), None)
            }
            None if mode == TlsMode::VerifyCa && self.configured.certificates.is_empty() => {
                return Err(TlsSetupError::NoAuthority);
            }
            None => Verifier::new(mode, Arc::clone(&self.configured), Some(Arc::clone(&self.public))),
        };
        Ok(connector(verifier, identity(options, read)?))
    }
}

fn identity(options: &TlsOptions, read: ReadSecret<'_>) -> Result<Option<Identity>, TlsSetupError> {
    let Some(name) = &options.certificate else { return Ok(None) };
    let chain = certificates(&read(name)?, &place(name))?;
    let password = options.key_password.as_deref().map(read).transpose()?;
    let password = password.as_deref().map(String::from_utf8_lossy);
    let name = options.key.as_ref().unwrap_or(name);
    // These errors would name settings of Kafka.
    let key = private_key(&read(name)?, password.as_deref(), &place(name)).map_err(|error| match error {
        TlsError::NoKey { place } => TlsSetupError::NoKey(place),
        TlsError::NoPassword { place, .. } | TlsError::WrongPassword { place, .. } => {
            TlsSetupError::Password(place)
        }
        other => other.into(),
    })?;
    Ok(Some(Identity::new(chain, key, &place(name))?))
}

fn place(secret: &str) -> String {
    format!("secret {secret:?}")
}

fn connector(verifier: Verifier, identity: Option<Identity>) -> TlsConnector {
    let config = ClientConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has what TLS 1.2 and 1.3 take")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    TlsConnector::from(Arc::new(match identity {
        Some(identity) => config.with_client_cert_resolver(identity.resolver()),
        None => config.with_no_client_auth(),
    }))
}
