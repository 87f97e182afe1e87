//! TCP connections to the hosts that the pipeline grants: `grants: {tcp: ["HOST:PORT"]}`. The host speaks TLS.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::run::tcp::Connection;
//!
//! const TIMEOUT: Duration = Duration::from_secs(10);
//!
//! #[sink]
//! fn lines(sink: &mut Sink) -> Result<()> {
//!     let mut server = Connection::open("logs.example.com", 6514, TIMEOUT)?;
//!     server.start_tls(TIMEOUT)?;
//!     loop {
//!         for message in sink.poll(500, Duration::from_secs(1))? {
//!             server.write(&[message.value(), b"\n"].concat(), TIMEOUT)?;
//!         }
//!         sink.commit()?;
//!     }
//! }
//! ```
//!
//! Waiting here writes none of the messages that were sent to topics. When a source is told to stop, all calls but
//! `write` return [`TcpError::Stopping`] at once. That one, and all calls of a sink, work for 3 more seconds, or as long
//! as [`finish_on_stop`](super::connector::finish_on_stop) says.
//!
//! Under `cargo test`, a connection is a real socket without TLS, and needs no grant.

use std::time::Duration;

use super::host::tcp as host;
use crate::Error;

/// The result of a call on a connection.
pub type TcpResult<T = ()> = Result<T, TcpError>;

/// The reason why a call failed. `?` converts it to [`Error::Stop`] if another attempt can't help, and otherwise to
/// [`Error::Retry`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TcpError {
    /// The host has requested that the plugin stop.
    Stopping,
    /// The pipeline does not grant the host and port, plugins don't reach its address, or the grant demands TLS first.
    NotGranted(String),
    /// The arguments make no sense, or a limit is exceeded.
    Invalid(String),
    /// Connecting, the TLS handshake or a write took too long.
    TimedOut(String),
    /// The server has closed the connection, or an earlier call has failed.
    Closed(String),
    /// The TLS handshake failed: the node does not trust the certificate, for example.
    Tls(String),
    /// Any other failure of the network.
    Unavailable(String),
}

impl From<TcpError> for Error {
    fn from(error: TcpError) -> Self {
        match error {
            TcpError::Stopping => Self::Stopping,
            TcpError::NotGranted(text) | TcpError::Invalid(text) => Self::Stop(text),
            TcpError::TimedOut(text)
            | TcpError::Closed(text)
            | TcpError::Tls(text)
            | TcpError::Unavailable(text) => Self::Retry(text),
        }
    }
}

/// A connection. Dropping it closes it.
#[derive(Debug)]
pub struct Connection(host::Connection);

impl Connection {
    /// Connects to a name or an IP address.
    pub fn open(host: &str, port: u16, timeout: Duration) -> TcpResult<Self> {
        host::connect(host, port, timeout).map(Self)
    }

    /// Returns the bytes that have arrived: at most `max_bytes`, and at most 1 MiB. Waits at most `timeout` for the first
    /// ones, and returns no bytes if there were none. The end of the stream is [`TcpError::Closed`].
    pub fn read(&mut self, max_bytes: u32, timeout: Duration) -> TcpResult<Vec<u8>> {
        host::read(&mut self.0, max_bytes, timeout)
    }

    /// Sends all bytes, and waits at most `timeout` for each MiB of them. After an error, the connection is closed.
    pub fn write(&mut self, bytes: &[u8], timeout: Duration) -> TcpResult {
        host::write(&mut self.0, bytes, timeout)
    }

    /// Encrypts the connection from here on. The server's certificate must be for the host's name, and from an authority
    /// that the node trusts. After an error, the connection is closed.
    pub fn start_tls(&mut self, timeout: Duration) -> TcpResult {
        host::start_tls(&mut self.0, timeout)
    }

    /// Returns true if the grant demands TLS. Before [`start_tls`](Self::start_tls), the plugin may then write only 40
    /// bytes.
    pub fn requires_tls(&self) -> bool {
        self.0.requires_tls()
    }

    /// Returns the hash of the server's certificate for SCRAM's channel binding `tls-server-end-point`. Returns `None`
    /// without TLS, and if the certificate's signature names no hash.
    pub fn channel_binding(&self) -> Option<Vec<u8>> {
        self.0.channel_binding()
    }
}
