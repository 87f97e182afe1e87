//! Connects to a host. Only addresses that were checked are used.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::rustls::{self, pki_types::ServerName};
use wasmtime_wasi_http::Error;

use super::address::AddressScope;
use super::early_response::KeepsResponse;
use super::{ADDRESSES_MAX, Failure, HttpClient, Share};
use crate::grants::{Origin, OriginHost, Scheme};

/// Time limit for connecting to an address while there are others to try.
const ATTEMPT_TIME_MAX: Duration = Duration::from_secs(3);
/// The name that always refers to this machine.
const LOCALHOST: &str = "localhost";

/// A connection with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// The plugin and the instance that requested a connection. Both are charged until the DNS lookup has finished, even
/// if the request was cancelled before.
#[derive(Clone)]
pub(super) struct Requester {
    pub(super) share: Arc<Share>,
    /// The request slot of the instance.
    pub(super) _slot: Arc<OwnedSemaphorePermit>,
}

impl HttpClient {
    pub(super) async fn connect(
        &self,
        origin: &Origin,
        requester: Requester,
    ) -> Result<Box<dyn Stream>, Failure> {
        let addresses = self.addresses(origin, requester).await?;
        let tcp = dial(&addresses).await?;
        // A request is small and should not wait for more data.
        let _ = tcp.set_nodelay(true);
        let tcp = KeepsResponse(tcp);
        match origin.scheme {
            Scheme::Http | Scheme::Tcp => Ok(Box::new(tcp)),
            Scheme::Https | Scheme::Tls => self.encrypt(origin, tcp).await,
        }
    }

    pub(super) async fn encrypt(
        &self,
        origin: &Origin,
        tcp: impl Stream + 'static,
    ) -> Result<Box<dyn Stream>, Failure> {
        let name = server_name(origin).ok_or(Error::HttpRequestUriInvalid)?;
        match self.tls.usual.connect(name, tcp).await {
            Ok(stream) => Ok(Box::new(stream)),
            Err(error) => {
                let code = tls_error(&error);
                let line = Some(format!("TLS with {origin} failed: {}", millstream_auth::explained(error)));
                Err(Failure { error: code, line })
            }
        }
    }

    /// Returns the addresses of a host to which the plugin may connect.
    pub(super) async fn addresses(
        &self,
        origin: &Origin,
        requester: Requester,
    ) -> Result<Vec<SocketAddr>, Failure> {
        let addresses = self.look_up(origin, requester).await?;
        if addresses.iter().any(|address| self.issues_role(*address)) {
            let line = format!("connection to {origin} denied: it may hand out the node's own credentials");
            return Err(Failure { error: Error::DestinationIpProhibited, line: Some(line) });
        }
        Ok(addresses)
    }

    fn issues_role(&self, address: SocketAddr) -> bool {
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let is_special = AddressScope::of(address.ip()) == AddressScope::Special;
        self.role_addresses.as_ref().is_some_and(|issuers| is_special || issuers.contains(&address))
    }

    async fn look_up(&self, origin: &Origin, requester: Requester) -> Result<Vec<SocketAddr>, Failure> {
        let name = match &origin.host {
            // An address is allowed only if a grant contains exactly this address.
            OriginHost::Address(address) => return Ok(vec![SocketAddr::new(*address, origin.port)]),
            OriginHost::Name(name) => name,
        };
        // Waits for the plugin's own slot first, so that a waiting plugin does not occupy a slot of the node.
        let own = Arc::clone(&requester.share.lookups).acquire_owned().await;
        let node = Arc::clone(&self.lookups).acquire_owned().await;
        let [own, node] = [own, node].map(|place| place.expect("nobody closes the semaphore"));
        let (resolver, wanted) = (Arc::clone(&self.resolver), name.clone());
        let found = tokio::task::spawn_blocking(move || {
            let found = resolver.resolve(&wanted);
            // Released only now, because the request may have been cancelled during the lookup.
            drop((own, node, requester));
            found
        });
        let unknown = |reason: String| Error::DnsError { rcode: Some(reason), info_code: None };
        let found = found.await.map_err(|_| unknown("the node is stopping".to_owned()))?;
        let found = found.map_err(|error| unknown(error.to_string()))?;
        let Some(first) = found.first() else {
            return Err(unknown("the name has no address".to_owned()).into());
        };
        let allowed = found.iter().filter(|address| self.may_be(name, **address)).take(ADDRESSES_MAX);
        let allowed: Vec<_> = allowed.map(|address| SocketAddr::new(*address, origin.port)).collect();
        if allowed.is_empty() {
            let what = match origin.scheme {
                Scheme::Http | Scheme::Https => "HTTP request",
                Scheme::Tcp | Scheme::Tls => "connection",
            };
            let line = format!(
                "{what} to {origin} denied: the name resolves to {first}, which is not a public address (grant the \
                 address itself, or set plugin.http.private.networks)"
            );
            return Err(Failure { error: Error::DestinationIpProhibited, line: Some(line) });
        }
        Ok(allowed)
    }

    fn may_be(&self, name: &str, address: IpAddr) -> bool {
        match AddressScope::of(address) {
            AddressScope::Public => true,
            AddressScope::Loopback => self.private_networks || name == LOCALHOST,
            AddressScope::Private => self.private_networks,
            AddressScope::Special => false,
        }
    }
}

/// Returns the name that the server's certificate must have.
pub(super) fn server_name(origin: &Origin) -> Option<ServerName<'static>> {
    match &origin.host {
        OriginHost::Name(name) => ServerName::try_from(name.clone()).ok(),
        OriginHost::Address(address) => Some(ServerName::from(*address)),
    }
}

pub(super) async fn dial(addresses: &[SocketAddr]) -> Result<TcpStream, Error> {
    let mut failed = Error::DestinationUnavailable;
    for (at, address) in addresses.iter().enumerate() {
        let connecting = TcpStream::connect(address);
        let connected = match at + 1 < addresses.len() {
            true => timeout(ATTEMPT_TIME_MAX, connecting).await,
            // The caller limits the time of the last attempt.
            false => Ok(connecting.await),
        };
        match connected {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failed = refused(&error),
            Err(_) => failed = Error::ConnectionTimeout,
        }
    }
    Err(failed)
}

fn refused(error: &io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Error::ConnectionRefused,
        io::ErrorKind::ConnectionReset | io::ErrorKind::ConnectionAborted => Error::ConnectionTerminated,
        io::ErrorKind::TimedOut => Error::ConnectionTimeout,
        io::ErrorKind::NetworkUnreachable | io::ErrorKind::HostUnreachable => Error::DestinationIpUnroutable,
        _ => Error::DestinationUnavailable,
    }
}

/// Returns the error of TLS, if it is one.
pub(super) fn tls_cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn tls_error(error: &io::Error) -> Error {
    match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(_)) => Error::TlsCertificateError,
        Some(rustls::Error::AlertReceived(alert)) => {
            Error::TlsAlertReceived { alert_id: Some((*alert).into()), alert_message: None }
        }
        Some(_) => Error::TlsProtocolError,
        None => refused(error),
    }
}
