//! TCP connections of plugins. They pass the same checks of addresses as requests.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{self, AlertDescription, CertificateError};
use wasmtime_wasi_http::Error as HttpError;

use super::channel_binding::end_point_hash;
use super::connect::{Requester, Stream, dial, server_name, tls_cause};
use super::{CONNECTIONS_MAX, Failure, HttpClient, Share};
use crate::grants::{Origin, Scheme};

/// Bytes of one read.
const READ_BYTES_MAX: u32 = 1024 * 1024;
/// Bytes that may be written and read before TLS begins, if the grant demands it. PostgreSQL needs 8 and 1 to ask for
/// TLS, and MySQL 36 and about 100.
const PLAIN_BYTES_MAX: PlainBytes = PlainBytes { to_write: 40, to_read: 4096 };

/// The reason why a call on a connection failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TcpError {
    NotGranted(String),
    Invalid(String),
    TimedOut(String),
    Closed(String),
    Tls(String),
    Unavailable(String),
}

#[derive(Clone, Copy)]
struct PlainBytes {
    to_write: usize,
    to_read: usize,
}

/// A connection. If a write or a handshake is dropped before its end, the connection is closed. A read can be dropped.
pub(crate) struct TcpConnection {
    origin: Origin,
    /// None after a failure.
    stream: Option<Box<dyn Stream>>,
    is_encrypted: bool,
    /// The bytes that may still pass without TLS; none if there is no limit.
    plain_left: Option<PlainBytes>,
    channel_binding: Option<Vec<u8>>,
    /// The slots of the node and of the instance.
    _slots: (OwnedSemaphorePermit, Requester),
}

impl HttpClient {
    /// Connects to a granted host. `slot` is one of the instance's connections.
    pub(crate) async fn connect_tcp(
        &self,
        origin: Origin,
        share: Arc<Share>,
        slot: OwnedSemaphorePermit,
        time_max: Duration,
    ) -> Result<TcpConnection, TcpError> {
        let of_node = Arc::clone(&self.connections).try_acquire_owned().map_err(|_| {
            TcpError::Unavailable(format!("the node's plugins have {CONNECTIONS_MAX} connections already"))
        })?;
        let requester = Requester { share, _slot: Arc::new(slot) };
        let connecting = async {
            let addresses = self.addresses(&origin, requester.clone()).await?;
            dial(&addresses).await.map_err(Failure::from)
        };
        let stream = match timeout(time_max, connecting).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(failure)) => return Err(not_connected(&origin, failure)),
            Err(_) => return Err(late(&origin, "accept the connection", time_max)),
        };
        // A plugin writes whole messages, which should not wait for more data.
        let _ = stream.set_nodelay(true);
        Ok(TcpConnection {
            plain_left: (origin.scheme == Scheme::Tls).then_some(PLAIN_BYTES_MAX),
            origin,
            stream: Some(Box::new(stream)),
            is_encrypted: false,
            channel_binding: None,
            _slots: (of_node, requester),
        })
    }
}

impl TcpConnection {
    pub(crate) fn requires_tls(&self) -> bool {
        self.origin.scheme == Scheme::Tls
    }

    pub(crate) fn channel_binding(&self) -> Option<Vec<u8>> {
        self.channel_binding.clone()
    }

    /// Returns the bytes that have arrived, or none if there were none within `time_max`.
    pub(crate) async fn read(&mut self, bytes_max: u32, time_max: Duration) -> Result<Vec<u8>, TcpError> {
        if bytes_max == 0 {
            return Err(TcpError::Invalid("a read needs room for at least 1 byte".to_owned()));
        }
        let allowed = self.plain_left.map_or(usize::MAX, |left| left.to_read);
        let room = allowed.min(bytes_max.min(READ_BYTES_MAX) as usize);
        if room == 0 {
            return Err(self.needs_tls());
        }
        let Some(stream) = &mut self.stream else { return Err(self.closed()) };
        let (mut bytes, mut limited) = (Vec::with_capacity(room), stream.take(room as u64));
        let error = match timeout(time_max, limited.read_buf(&mut bytes)).await {
            Err(_) => return Ok(Vec::new()),
            Ok(Ok(0)) => ErrorKind::UnexpectedEof.into(),
            Ok(Ok(count)) => {
                self.plain_left.iter_mut().for_each(|left| left.to_read -= count);
                return Ok(bytes);
            }
            Ok(Err(error)) => error,
        };
        self.stream = None;
        Err(self.broken(&error))
    }

    pub(crate) async fn write(&mut self, bytes: &[u8], time_max: Duration) -> Result<(), TcpError> {
        if self.plain_left.is_some_and(|left| bytes.len() > left.to_write) {
            return Err(self.needs_tls());
        }
        self.plain_left.iter_mut().for_each(|left| left.to_write -= bytes.len());
        let mut stream = self.stream.take().ok_or_else(|| self.closed())?;
        let writing = async {
            stream.write_all(bytes).await?;
            stream.flush().await
        };
        let written = timeout(time_max, writing).await;
        written
            .map_err(|_| late(&self.origin, "take the data", time_max))?
            .map_err(|error| self.broken(&error))?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Encrypts the connection. `name` replaces the host as the name of the server.
    pub(crate) async fn start_tls(
        &mut self,
        tls: &TlsConnector,
        name: Option<&str>,
        time_max: Duration,
    ) -> Result<(), TcpError> {
        let target = target(&self.origin);
        if self.is_encrypted {
            return Err(TcpError::Invalid(format!("the connection to {target} has TLS already")));
        }
        let unnamed = || TcpError::Invalid(format!("{target} is not a valid server name for TLS"));
        let name = match name {
            Some(name) => ServerName::try_from(name.to_owned()).ok(),
            None => server_name(&self.origin),
        };
        let name = name.ok_or_else(unnamed)?;
        let plain = self.stream.take().ok_or_else(|| self.closed())?;
        let encrypted = timeout(time_max, tls.connect(name, plain)).await;
        let encrypted = encrypted.map_err(|_| late(&self.origin, "finish the TLS handshake", time_max))?;
        let encrypted = encrypted.map_err(|error| {
            let remedy = tls_remedy(&error, &target);
            TcpError::Tls(format!("TLS with {target} failed: {}{remedy}", millstream_auth::explained(error)))
        })?;
        let certificate = encrypted.get_ref().1.peer_certificates().and_then(|chain| chain.first());
        self.channel_binding = certificate.and_then(|certificate| end_point_hash(certificate));
        self.stream = Some(Box::new(encrypted));
        (self.is_encrypted, self.plain_left) = (true, None);
        Ok(())
    }

    pub(crate) fn close(&mut self) {
        self.stream = None;
    }

    fn needs_tls(&self) -> TcpError {
        TcpError::NotGranted(format!(
            "the grant {} demands TLS, and the plugin has not started it",
            self.origin
        ))
    }

    fn closed(&self) -> TcpError {
        TcpError::Closed(format!("the connection to {} is closed", target(&self.origin)))
    }

    fn broken(&self, error: &io::Error) -> TcpError {
        let target = target(&self.origin);
        match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => {
                TcpError::Closed(format!("{target} has closed the connection"))
            }
            // In TLS 1.3, a server refuses a client's certificate after the handshake.
            _ => {
                let remedy = tls_remedy(error, &target);
                TcpError::Unavailable(format!("the connection to {target} failed: {error}{remedy}"))
            }
        }
    }
}

/// Returns the text to append to an error. It is empty if no setting helps.
fn tls_remedy(error: &io::Error, target: &str) -> String {
    match tls_cause(error) {
        Some(rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        )) => format!(
            "; to expect another name, grant \"tls://{target}?servername=NAME\"; with sslmode=verify-ca, any name is \
             accepted"
        ),
        Some(rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::Other(_),
        )) => format!(
            "; to trust its authority, or the certificate itself, grant \"tls://{target}?sslrootcert=SECRET\", or set \
             plugin.http.ca.file"
        ),
        Some(rustls::Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::CertificateExpired
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::HandshakeFailure,
        )) => format!(
            "; to show a client certificate that the server trusts, grant \"tls://{target}?sslcert=SECRET&sslkey=SECRET\""
        ),
        None if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof) => {
            "; check that the server uses TLS on this port".to_owned()
        }
        _ => String::new(),
    }
}

fn target(Origin { host, port, .. }: &Origin) -> String {
    format!("{host}:{port}")
}

fn late(origin: &Origin, action: &str, time_max: Duration) -> TcpError {
    TcpError::TimedOut(format!("{} did not {action} within {time_max:?}", target(origin)))
}

fn not_connected(origin: &Origin, Failure { error, line }: Failure) -> TcpError {
    let reason = match error {
        HttpError::DestinationIpProhibited => return TcpError::NotGranted(line.unwrap_or_default()),
        HttpError::DnsError { rcode, .. } => rcode.unwrap_or_default(),
        HttpError::ConnectionRefused => "connection refused".to_owned(),
        HttpError::ConnectionTerminated => "connection reset".to_owned(),
        HttpError::ConnectionTimeout => "no answer".to_owned(),
        HttpError::DestinationIpUnroutable => "no route to the host".to_owned(),
        _ => "the address is not available".to_owned(),
    };
    TcpError::Unavailable(format!("can't connect to {}: {reason}", target(origin)))
}
