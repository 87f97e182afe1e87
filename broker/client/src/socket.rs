//! Opens a socket to a broker, with TLS and a login if the settings ask for them.

mod connector;
mod login;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use millstream_auth::{ScramServerError, refusal_text};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, ClientConfig};

pub use self::connector::{RefusedConnection, SocketConnector};
pub use self::login::{Login, TokenError, TokenSource};
use crate::stream_transport::Opened;

/// The port of an address that names none.
pub const DEFAULT_PORT: u16 = 9092;

/// The time limits for opening a socket.
#[derive(Debug, Clone, Copy)]
struct Timeouts {
    /// How long a broker may take to accept a connection.
    connect: Duration,
    /// How long the TLS handshake and the login may take together.
    secure: Duration,
}

impl Timeouts {
    const OF_COMMAND: Self = Self { connect: Duration::from_secs(1), secure: Duration::from_secs(5) };
    const OF_WORKER: Self = Self { connect: Duration::from_secs(5), secure: Duration::from_secs(20) };
}

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

/// The TLS settings and the login of a client. The default has neither.
#[derive(Default)]
pub struct Security {
    pub tls: Option<Arc<ClientConfig>>,
    pub login: Option<Login>,
}

/// The reason why the TLS handshake or the login has failed. Another broker would not help.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SecurityError {
    #[error("{0:?} is not a host name")]
    HostName(String),
    #[error("the broker's certificate can't be verified: {0}")]
    InvalidCertificate(String),
    #[error("the TLS handshake failed: {0}")]
    Handshake(String),
    #[error("the listener has no login")]
    TakesNoLogin,
    /// Contains the mechanisms that the broker offers.
    #[error("the broker takes only these SASL mechanisms: {0}")]
    Mechanism(String),
    /// Contains the broker's message.
    #[error("the login failed: {0}")]
    Login(String),
    #[error("the login failed: {0}")]
    Scram(ScramServerError),
    #[error(transparent)]
    Token(TokenError),
}

/// The reason why a socket can't be used.
#[derive(Debug, PartialEq, Eq)]
enum OpenError {
    /// The broker may answer the next time.
    NoAnswer,
    Security(SecurityError),
}

impl From<SecurityError> for OpenError {
    fn from(error: SecurityError) -> Self {
        Self::Security(error)
    }
}

impl Security {
    /// Returns how long it may take to open a socket to one address.
    fn open_timeout(&self, timeouts: Timeouts) -> Duration {
        match self.tls.is_some() || self.login.is_some() {
            true => timeouts.connect + timeouts.secure,
            false => timeouts.connect,
        }
    }

    async fn open(
        &self,
        address: &str,
        client_id: &str,
        timeouts: Timeouts,
    ) -> Result<Opened<Box<dyn Socket>>, OpenError> {
        let (host, port) = host_and_port(address);
        let socket = connect(host, port, timeouts.connect).await.ok_or(OpenError::NoAnswer)?;
        let secured = async {
            let mut socket: Box<dyn Socket> = match &self.tls {
                Some(config) => encrypt(socket, host, Arc::clone(config)).await?,
                None => Box::new(socket),
            };
            let renew_at = match &self.login {
                Some(login) => login.log_in(&mut socket, client_id).await?,
                None => None,
            };
            Ok(Opened { stream: socket, renew_at })
        };
        timeout(timeouts.secure, secured).await.unwrap_or(Err(OpenError::NoAnswer))
    }
}

/// Connects to the first IP address of the host that accepts the connection.
async fn connect(host: &str, port: u16, time_max: Duration) -> Option<TcpStream> {
    for address in lookup_host((host, port)).await.ok()? {
        if let Ok(Ok(socket)) = timeout(time_max, TcpStream::connect(address)).await {
            socket.set_nodelay(true).ok()?;
            return Some(socket);
        }
    }
    None
}

/// Makes the TLS handshake, in which the broker's certificate is verified.
async fn encrypt(
    socket: TcpStream,
    host: &str,
    config: Arc<ClientConfig>,
) -> Result<Box<dyn Socket>, OpenError> {
    let name = ServerName::try_from(host.to_owned()).map_err(|_| SecurityError::HostName(host.to_owned()))?;
    let encrypted = TlsConnector::from(config).connect(name, socket).await;
    Ok(Box::new(encrypted.map_err(|error| handshake_error(&error))?))
}

fn handshake_error(error: &io::Error) -> OpenError {
    match error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>()) {
        Some(rustls::Error::InvalidCertificate(reason)) => {
            SecurityError::InvalidCertificate(refusal_text(reason)).into()
        }
        Some(other) => SecurityError::Handshake(other.to_string()).into(),
        None => OpenError::NoAnswer,
    }
}

/// Returns an address without the security protocol with which it may begin, as in Kafka's listener settings.
pub fn without_protocol(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, address)| address)
}

/// Splits an address. An IPv6 address may have brackets.
fn host_and_port(address: &str) -> (&str, u16) {
    let address = without_protocol(address);
    let split = address.rsplit_once(':').filter(|(host, _)| !host.ends_with(':'));
    let split = split.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = split.unwrap_or((address, DEFAULT_PORT));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_and_port_are_found_in_each_form_of_an_address() {
        for (address, expected) in [
            ("a.example:1", ("a.example", 1)),
            ("SASL_SSL://a.example:1", ("a.example", 1)),
            ("a.example", ("a.example", DEFAULT_PORT)),
            ("127.0.0.1:1", ("127.0.0.1", 1)),
            ("[::1]:1", ("::1", 1)),
            ("::1", ("::1", DEFAULT_PORT)),
            // As brokers advertise it.
            ("::1:9093", ("::1", 9093)),
        ] {
            assert_eq!(host_and_port(address), expected);
        }
    }
}
