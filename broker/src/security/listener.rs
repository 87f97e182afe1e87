//! The security of one listener: makes the TLS handshake, and identifies the client by its certificate or lets it
//! authenticate with SASL.

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;
use x509_parser::parse_x509_certificate;

use super::authentication::Authentication;
use super::distinguished_name;
use super::principal_rules::{InvalidRules, PrincipalRules};
use super::reloaded::WatchedCertificate;
use super::session::Session;
use super::tls::{ListenerTls, TlsError};
use super::token_keys::{KeysError, TokenKeys};
use super::trust::explained;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, Listener, SaslMechanism, SecurityProtocol};
use crate::ids::Principal;

/// The connection is closed if the TLS handshake takes longer.
pub(super) const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// The first byte of a TLS connection.
pub(super) const TLS_HANDSHAKE: u8 = 0x16;

/// Why a listener can't be served.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error("listener {listener} can't speak TLS")]
    Tls { listener: String, source: TlsError },
    #[error(transparent)]
    Authority(TlsError),
    #[error("ssl.principal.mapping.rules")]
    Rules(#[from] InvalidRules),
    #[error("listener {0} has no SASL mechanism: set sasl.enabled.mechanisms")]
    NoMechanism(String),
    #[error(
        "the SASL mechanism {0:?} is not served: set sasl.enabled.mechanisms to some of SCRAM-SHA-512, \
         SCRAM-SHA-256, PLAIN and OAUTHBEARER"
    )]
    Mechanism(String),
    #[error("OAUTHBEARER needs sasl.oauthbearer.jwks.endpoint.url: the keys that tokens are checked with")]
    NoTokenKeys,
    #[error(
        "ADMIN:SSL identifies clients by their certificates, but asks for none: set \
         listener.name.admin.ssl.client.auth=required, or use ADMIN:SASL_SSL for users and passwords"
    )]
    NoAdminClients,
}

impl ListenerError {
    /// Returns true if only another configuration helps. Otherwise a file is missing or wrong.
    pub fn needs_other_configuration(&self) -> bool {
        match self {
            Self::Tls { source, .. } | Self::Authority(source) => matches!(
                source,
                TlsError::Unset { .. }
                    | TlsError::ClientAuth(_)
                    | TlsError::Version(_)
                    | TlsError::NoTrust
                    | TlsError::NoPeerTrust
            ),
            Self::Rules(_)
            | Self::NoMechanism(_)
            | Self::Mechanism(_)
            | Self::NoTokenKeys
            | Self::NoAdminClients => true,
        }
    }
}

/// Why the keys of tokens can't be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TokenKeysError {
    #[error("{0}")]
    Fetch(String),
    #[error("the JSON Web Key Set is invalid: {0}")]
    Invalid(#[from] KeysError),
}

/// Where the keys of tokens are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TokenKeysPlace {
    File(PathBuf),
    Url(String),
}

impl TokenKeysPlace {
    /// `file:///a`, `file:/a` and `file://localhost/a` are the same file.
    fn new(url: &str) -> Self {
        match url.strip_prefix("file:") {
            Some(rest) => {
                let path = rest.strip_prefix("//localhost").or(rest.strip_prefix("//")).unwrap_or(rest);
                Self::File(path.into())
            }
            None => Self::Url(url.to_owned()),
        }
    }
}

/// Returns the authorities in the truststores of these configurations, and why one of them can't be read. The server
/// with the keys of tokens may not need that one.
pub(crate) fn token_issuer_authorities(
    stores: &[BrokerConfig],
) -> (Vec<CertificateDer<'static>>, Option<TlsError>) {
    let mut all = Vec::new();
    let mut unreadable = None;
    for store in stores {
        match super::tls::authorities(store) {
            Ok(found) => all.extend(found.into_iter().flat_map(|(certificates, _)| certificates)),
            Err(error) => unreadable = Some(error),
        }
    }
    (all, unreadable)
}

/// Why a connection was refused before its first request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Unsecured {
    /// Health checks do that, and so do clients that only test whether an address can be reached.
    #[error("the client went away before it sent anything")]
    Gone,
    #[error("the client does not speak TLS")]
    Plaintext,
    #[error("the TLS handshake failed")]
    Handshake(#[source] io::Error),
    #[error("the TLS handshake took longer than {HANDSHAKE_TIME_MAX:?}")]
    Late,
    #[error("the subject of the client's certificate can't be read")]
    Subject,
    #[error("no rule of ssl.principal.mapping.rules matches the subject {0:?}")]
    NoRule(String),
}

fn mechanisms(names: &[String]) -> Result<Vec<SaslMechanism>, ListenerError> {
    let known =
        |name: &String| SaslMechanism::from_name(name).ok_or_else(|| ListenerError::Mechanism(name.clone()));
    names.iter().map(known).collect()
}

/// A socket, with TLS or without.
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

/// The socket of an accepted client.
pub(crate) enum Accepted {
    Plain(TcpStream),
    Tls(Box<dyn Socket>),
}

/// The security of a listener.
pub(crate) struct ListenerSecurity {
    /// The listener's name, in capitals.
    pub(crate) name: String,
    pub(crate) protocol: SecurityProtocol,
    mechanisms: Vec<SaslMechanism>,
    rules: PrincipalRules,
    tls: Option<ListenerTls>,
    /// Where the keys of tokens are.
    token_keys_url: Option<String>,
    pub(crate) authentication: Authentication,
}

impl fmt::Debug for ListenerSecurity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.name, self.protocol)
    }
}

impl ListenerSecurity {
    pub(crate) fn open(
        config: &BrokerConfig,
        listener: &Listener,
        clock: SharedClock,
    ) -> Result<Self, ListenerError> {
        let (name, protocol) = (listener.name.clone(), config.protocol(&listener.name));
        let enabled = config.of_listener(&name).sasl_enabled_mechanisms;
        let mechanisms = match protocol.has_sasl() {
            true if enabled.is_empty() => return Err(ListenerError::NoMechanism(name)),
            true => mechanisms(&enabled)?,
            false => Vec::new(),
        };
        Self::with_mechanisms(config, name, protocol, mechanisms, clock)
    }

    /// Opens the admin listener, whose clients send users and passwords with HTTP, not with SASL.
    pub(crate) fn open_admin(config: &BrokerConfig, clock: SharedClock) -> Result<Self, ListenerError> {
        let (name, protocol) = (BrokerConfig::ADMIN_LISTENER.to_owned(), config.admin_protocol());
        if protocol == SecurityProtocol::Ssl && config.of_listener(&name).ssl_client_auth == "none" {
            return Err(ListenerError::NoAdminClients);
        }
        Self::with_mechanisms(config, name, protocol, Vec::new(), clock)
    }

    fn with_mechanisms(
        config: &BrokerConfig,
        name: String,
        protocol: SecurityProtocol,
        mechanisms: Vec<SaslMechanism>,
        clock: SharedClock,
    ) -> Result<Self, ListenerError> {
        let own = config.of_listener(&name);
        let tls = match protocol.has_tls() {
            true => {
                let failed = |source| ListenerError::Tls { listener: name.clone(), source };
                let listener = config.listeners.iter().find(|listener| listener.name == name);
                let address =
                    listener.map_or(&config.admin_listener, |listener| config.advertised_address(listener));
                Some(ListenerTls::open(own.clone()).map_err(failed)?.for_host(&address.host))
            }
            false => None,
        };
        let token_keys_url = match mechanisms.contains(&SaslMechanism::OauthBearer) {
            true => {
                let url =
                    config.of_mechanism(&name, SaslMechanism::OauthBearer).sasl_oauthbearer_jwks_endpoint_url;
                Some(url.ok_or(ListenerError::NoTokenKeys)?)
            }
            false => None,
        };
        let rules = PrincipalRules::parse(&own.ssl_principal_mapping_rules)?;
        let authentication = Authentication::new(config, &name, clock);
        Ok(Self { name, protocol, mechanisms, rules, tls, token_keys_url, authentication })
    }

    /// Makes the TLS handshake, if the listener has TLS. The session has the client's principal, or the SASL mechanisms
    /// with which the client must authenticate.
    pub(crate) async fn accept(&self, stream: TcpStream) -> Result<(Accepted, Session), Unsecured> {
        let Some(tls) = &self.tls else {
            return Ok((Accepted::Plain(stream), self.session(Principal::anonymous())));
        };
        let handshake = async {
            let mut first = [0];
            match stream.peek(&mut first).await.map_err(Unsecured::Handshake)? {
                0 => return Err(Unsecured::Gone),
                _ if first[0] != TLS_HANDSHAKE => return Err(Unsecured::Plaintext),
                _ => {}
            }
            tls.acceptor().accept(stream).await.map_err(|error| Unsecured::Handshake(explained(error)))
        };
        let stream = timeout(HANDSHAKE_TIME_MAX, handshake).await.map_err(|_| Unsecured::Late)??;
        let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        let principal = match certificate {
            Some(certificate) if !self.protocol.has_sasl() => self.principal(certificate)?,
            _ => Principal::anonymous(),
        };
        Ok((Accepted::Tls(Box::new(stream)), self.session(principal)))
    }

    fn session(&self, principal: Principal) -> Session {
        match self.protocol.has_sasl() {
            true => Session::sasl(self.mechanisms.clone()),
            false => Session::of(principal),
        }
    }

    /// Returns the principal that a certificate names. The handshake has verified the certificate.
    fn principal(&self, certificate: &CertificateDer<'_>) -> Result<Principal, Unsecured> {
        let (_, certificate) = parse_x509_certificate(certificate).map_err(|_| Unsecured::Subject)?;
        let subject =
            distinguished_name::of_sequence(certificate.subject().as_raw()).ok_or(Unsecured::Subject)?;
        match self.rules.apply(&subject) {
            Some(name) => Ok(Principal::user(&name)),
            None => Err(Unsecured::NoRule(subject)),
        }
    }

    /// Reads the certificate files again if they have changed.
    pub(crate) fn refresh_certificates(&self) {
        if let Some(tls) = &self.tls {
            tls.refresh();
        }
    }

    /// Returns `None` if the listener has no TLS.
    pub(crate) fn certificate(&self) -> Option<WatchedCertificate> {
        self.tls.as_ref().map(|tls| tls.watched.clone())
    }

    /// Returns the place of the keys that check tokens, or `None` if this listener accepts no tokens.
    pub(crate) fn token_keys_place(&self) -> Option<TokenKeysPlace> {
        self.token_keys_url.as_deref().map(TokenKeysPlace::new)
    }

    /// Waits until a client sends a token that was signed with an unknown key.
    pub(crate) async fn unknown_token_key(&self) {
        self.authentication.unknown_token_key.notified().await;
    }

    /// Replaces the keys of tokens by those of a JSON Web Key Set.
    pub(crate) fn set_token_keys(&self, text: &[u8]) -> Result<(), TokenKeysError> {
        self.authentication.set_token_keys(TokenKeys::parse(text)?);
        Ok(())
    }
}
