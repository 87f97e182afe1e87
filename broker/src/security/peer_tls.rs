//! TLS between brokers. Both sides show a certificate. It must be a broker's: trusted by `ssl.truststore.location`, and
//! with a name of `inter.broker.certificate.names`. So a client's certificate of the same authority does not open the
//! inter-broker listener.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::pki_types::{ServerName, UnixTime};
use tokio_rustls::rustls::server::danger::ClientCertVerifier;
use tokio_rustls::rustls::server::{Acceptor, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use tokio_rustls::rustls::{self, CertificateError, ClientConfig, ServerConfig};
use tokio_rustls::server::TlsStream;
use tokio_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector};

use super::authority::{BROKER_NAME, pem};
use super::identity::Identity;
use super::listener::{HANDSHAKE_TIME_MAX, ListenerError, TLS_HANDSHAKE};
use super::reloaded::{Reloaded, TlsSettings, WatchedCertificate};
use super::tls::{self, TlsError};
use super::trust::{Role, Trust, explained, refusal_text};
use super::verifier::{ExpectedName, Verifier, is_broker};
use crate::config::{BrokerConfig, INTER_BROKER};
use crate::peer::{BoxedStream, Connect, Incoming, connect_tcp};
use crate::refusals::Refusal;

/// The protocol (ALPN) by which a new broker, which has no certificate yet, asks for one.
pub(super) const JOIN_PROTOCOL: &[u8] = b"millstream-join/1";
/// The most authorities whose certificates a new broker gets in the handshake. It looks for the one that its token
/// names.
const SHOWN_AUTHORITIES_MAX: usize = 16;
/// The shortest time between two log lines about the same address.
const LINE_INTERVAL: Duration = Duration::from_secs(60);
/// The most addresses that are logged in that time.
const LOGGED_ADDRESSES_MAX: usize = 1_000;

/// The TLS settings of the inter-broker listener, and of connections to other brokers.
pub(crate) struct PeerTls {
    configs: Reloaded<Configs>,
    /// Some brokers have no TLS yet (`inter.broker.ssl.migration.enable`).
    is_migrating: bool,
    /// Times of the last lines of the log, by address.
    logged: Mutex<HashMap<String, Instant>>,
}

/// The TLS settings that are made from the certificate files.
struct Configs {
    client: Arc<ClientConfig>,
    server: Arc<ServerConfig>,
    /// For the handshake with a new broker, which needs no certificate, and gets those of the authorities.
    joining: Arc<ServerConfig>,
    /// The certificates of the trusted authorities, in PEM.
    authorities: String,
}

/// An accepted connection.
pub(super) enum Opened {
    Incoming(Incoming),
    /// A new broker asks for a certificate.
    Joining(Box<StartHandshake<TcpStream>>),
}

/// The reason why there is no TLS connection to another broker.
#[derive(Debug, thiserror::Error)]
enum ConnectError {
    #[error("its certificate is not that of a broker that ssl.truststore.location trusts")]
    Certificate(#[source] io::Error),
    #[error("the TLS handshake failed")]
    Handshake(#[source] io::Error),
    #[error(
        "it closed the connection during the TLS handshake: check that it has INTER_BROKER:SSL in \
         listener.security.protocol.map"
    )]
    Closed(#[source] io::Error),
}

impl PeerTls {
    /// Reads the certificates. Returns `None` if brokers connect to each other without TLS.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Option<Arc<Self>>, ListenerError> {
        if !config.inter_broker_has_tls() {
            return Ok(None);
        }
        let configs = Reloaded::open(config.of_listener(INTER_BROKER));
        let configs =
            configs.map_err(|source| ListenerError::Tls { listener: INTER_BROKER.to_owned(), source })?;
        let is_migrating = config.inter_broker_ssl_migration_enable;
        Ok(Some(Arc::new(Self { configs, is_migrating, logged: Mutex::default() })))
    }

    /// Reads the certificate files again if they have changed.
    pub(crate) fn refresh(&self) {
        self.configs.refresh();
    }

    pub(crate) fn certificate(&self) -> WatchedCertificate {
        self.configs.watched.clone()
    }

    /// Makes the handshake with a client of the inter-broker listener. The text of an error is a detail for the log.
    pub(super) async fn accept(&self, stream: TcpStream, from: IpAddr) -> Result<Opened, (Refusal, String)> {
        match timeout(HANDSHAKE_TIME_MAX, self.handshake(stream, from)).await {
            Ok(opened) => opened.map_err(|error| (Refusal::TlsHandshake, explained(error).to_string())),
            Err(_) => Err((Refusal::TlsHandshake, format!("it took longer than {HANDSHAKE_TIME_MAX:?}"))),
        }
    }

    async fn handshake(&self, stream: TcpStream, from: IpAddr) -> io::Result<Opened> {
        let mut first = [0];
        if stream.peek(&mut first).await? == 0 {
            // Another broker has checked whether this one runs.
            return Ok(Opened::Incoming(Incoming::Ended));
        }
        if first[0] != TLS_HANDSHAKE {
            if !self.is_migrating {
                return Ok(Opened::Incoming(Incoming::Plaintext(stream)));
            }
            if self.may_log(&from) {
                tracing::warn!(%from, "a broker connected without TLS");
            }
            return Ok(Opened::Incoming(Incoming::Peer(Box::new(stream))));
        }
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let is_join = |protocol: &[u8]| protocol == JOIN_PROTOCOL;
        let is_joining = start.client_hello().alpn().is_some_and(|mut offered| offered.any(is_join));
        if is_joining {
            return Ok(Opened::Joining(Box::new(start)));
        }
        let server = Arc::clone(&self.configs.current().server);
        let stream = start.into_stream(server).await?;
        Ok(Opened::Incoming(Incoming::Peer(Box::new(stream))))
    }

    /// Finishes the handshake with a new broker.
    pub(super) async fn accept_joining(
        &self,
        start: StartHandshake<TcpStream>,
    ) -> io::Result<TlsStream<TcpStream>> {
        let joining = Arc::clone(&self.configs.current().joining);
        start.into_stream(joining).await
    }

    /// Returns the certificates of the trusted authorities, in PEM.
    pub(super) fn authorities(&self) -> String {
        self.configs.current().authorities.clone()
    }

    async fn connect_with_tls(&self, address: &str) -> io::Result<BoxedStream> {
        let client = Arc::clone(&self.configs.current().client);
        let stream = connect_tcp(address).await?;
        let error = match TlsConnector::from(client).connect(broker_name(), stream).await {
            Ok(stream) => return Ok(Box::new(stream)),
            Err(error) => error,
        };
        let kind = error.kind();
        let source = error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>());
        let error = match source {
            Some(rustls::Error::InvalidCertificate(_)) => ConnectError::Certificate(explained(error)),
            Some(_) => ConnectError::Handshake(error),
            None => ConnectError::Closed(error),
        };
        if !self.is_migrating {
            if self.may_log(&address) {
                let error = &error as &dyn std::error::Error;
                tracing::warn!(address, error, "can't connect to a broker with TLS");
            }
            return Err(io::Error::new(kind, error));
        }
        if self.may_log(&address) {
            let error = &error as &dyn std::error::Error;
            tracing::warn!(address, error, "connecting to a broker without TLS");
        }
        Ok(Box::new(connect_tcp(address).await?))
    }

    /// Returns true if the log has no line about this address from the last minute.
    fn may_log(&self, address: &dyn fmt::Display) -> bool {
        let (now, address) = (Instant::now(), address.to_string());
        let mut logged = self.logged.lock();
        logged.retain(|_, at| now - *at < LINE_INTERVAL);
        let may_log = logged.len() < LOGGED_ADDRESSES_MAX && !logged.contains_key(&address);
        if may_log {
            logged.insert(address, now);
        }
        may_log
    }
}

impl Connect for PeerTls {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<BoxedStream>> {
        Box::pin(self.connect_with_tls(address))
    }

    fn probe<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<()>> {
        // No handshake: a broker that hangs still accepts connections, but would not answer it.
        Box::pin(async move { connect_tcp(address).await.map(drop) })
    }
}

impl TlsSettings for Configs {
    fn needs_trust(_config: &BrokerConfig) -> bool {
        true
    }

    fn make(
        config: &BrokerConfig,
        identity: &Identity,
        trust: Option<&Arc<Trust>>,
    ) -> Result<Self, TlsError> {
        let (chain, names) = (identity.chain(), &config.inter_broker_certificate_names);
        if !is_broker(&chain[0], names) {
            return Err(TlsError::NoBroker { place: identity.place.clone(), names: names.join(" or ") });
        }
        let trust = trust.ok_or(TlsError::NoPeerTrust)?;
        let verifier = Arc::new(Verifier::new(Arc::clone(trust), ExpectedName::Broker(names.clone())));
        let (provider, versions) = (super::cipher_suites::provider(config, identity), tls::versions(config)?);

        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions)
            .map_err(tls::invalid_versions)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(identity.resolver());
        client.resumption = Resumption::disabled();

        let server = |verifier: Arc<dyn ClientCertVerifier>, shown: Arc<dyn ResolvesServerCert>| {
            let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
                .with_protocol_versions(&versions)
                .map_err(tls::invalid_versions)?
                .with_client_cert_verifier(verifier)
                .with_cert_resolver(shown);
            // A resumed session would not check the client's certificate again.
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
            Ok::<_, TlsError>(server)
        };
        let others = trust.certificates.iter().filter(|authority| !chain.contains(authority));
        let shown = identity.resolver_with(others.take(SHOWN_AUTHORITIES_MAX).cloned());
        let mut joining = server(Arc::new(NoClientAuth), shown)?;
        joining.alpn_protocols = vec![JOIN_PROTOCOL.to_vec()];
        Ok(Self {
            client: Arc::new(client),
            server: Arc::new(server(verifier, identity.resolver())?),
            joining: Arc::new(joining),
            authorities: trust.certificates.iter().map(|authority| pem("CERTIFICATE", authority)).collect(),
        })
    }

    /// Other brokers have the same truststore, as a rule.
    fn check(identity: &Identity, trust: Option<&Arc<Trust>>) -> Result<(), TlsError> {
        let (chain, trust) = (identity.chain(), trust.ok_or(TlsError::NoPeerTrust)?);
        // The dates are checked elsewhere.
        let time = UnixTime::since_unix_epoch(Duration::from_secs(
            identity.validity.not_before.max(0).unsigned_abs(),
        ));
        let verify = |role| match trust.verify(&chain[0], &chain[1..], role, time) {
            Ok(()) | Err(CertificateError::NotValidYet | CertificateError::Expired) => Ok(()),
            Err(refusal) => {
                Err(TlsError::Untrusted { place: identity.place.clone(), reason: refusal_text(&refusal) })
            }
        };
        [Role::Server, Role::Client].into_iter().try_for_each(verify)
    }
}

/// Returns the name by which brokers address each other in a handshake, whatever their addresses are.
pub(super) fn broker_name() -> ServerName<'static> {
    ServerName::try_from(BROKER_NAME).expect("it is a DNS name")
}
