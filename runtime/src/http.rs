//! HTTP client for plugins. A request goes only to a granted host, over a separate connection to exactly the address
//! that was checked. Every part of it has a limit.
//!
//! ```text
//! wasi:http of a plugin -> grant? free slot? -> resolve -> check the addresses -> TCP -> TLS -> HTTP/1.1
//! ```
//!
//! All tasks run on the plugin's thread and end with its instance. Only a DNS lookup cannot be cancelled: it occupies
//! one of a few lookup slots until it has finished.
//!
//! Redirects are returned like any other response. To follow one, a plugin sends another request, which needs a
//! grant.
//!
//! The TCP connections of plugins (`tcp`) and their concurrent calls (`calls`) share the steps from resolving to TLS.

mod address;
mod body;
pub(crate) mod calls;
mod channel_binding;
mod connect;
mod early_response;
mod exchange;
pub(crate) mod request;
mod s3;
mod share;
mod tcp;
mod tls;

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millstream_auth::Trust;
use tokio::sync::Semaphore;
use wasmtime_wasi_http::{Error, RequestOptions};

pub use calls::given::GivenAnswer;
pub use s3::{S3Answer, S3Request, S3Store};
pub use tls::TrustError;

use crate::limits::HTTP_REQUESTS_CEILING;
use share::Shares;
use tls::Tls;

pub(crate) use exchange::{Call, Exchanged, STOPPING};
pub(crate) use s3::S3_HOST;
pub(crate) use share::Share;
pub(crate) use tcp::{TcpConnection, TcpError};
pub(crate) use tls::TlsSetupError;

/// Maximum number of concurrent requests of all plugins of a node. Further requests wait, no longer than the connect
/// timeout.
const REQUESTS_MAX: usize = HTTP_REQUESTS_CEILING as usize;
/// Maximum number of concurrent requests of one instance. Further requests are refused, because the instance itself
/// can finish the others.
pub(crate) const INSTANCE_REQUESTS_MAX: usize = 8;
/// Maximum number of TCP connections of all plugins of a node. Further ones are refused.
const CONNECTIONS_MAX: usize = 256;
/// Maximum number of concurrent DNS lookups. The operating system determines how long a lookup takes.
const LOOKUPS_MAX: usize = 16;
/// Maximum number of a host's addresses that are tried.
const ADDRESSES_MAX: usize = 8;
/// Maximum size of the first line and the headers of a request or response.
pub(crate) const HEAD_BYTES_MAX: usize = 64 * 1024;
pub(crate) const REQUEST_BODY_BYTES_MAX: u64 = 16 * 1024 * 1024;
const RESPONSE_BODY_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Time limits of a request, and size limits of its bodies. Plugins can lower the first three.
#[derive(Debug, Clone, Copy)]
struct HttpLimits {
    /// Applies to the wait for a slot, and again to DNS lookup, connecting and TLS handshake together.
    connect: Duration,
    /// From the end of connecting to the head of the response.
    first_byte: Duration,
    /// Between two parts of the response's body, while the plugin waits for one.
    between_bytes: Duration,
    /// The whole request, including the body of the response.
    total: Duration,
    request_body_bytes_max: u64,
    response_body_bytes_max: u64,
}

impl HttpLimits {
    fn lowered(self, options: Option<RequestOptions>) -> Self {
        let options = options.unwrap_or_default();
        let lower =
            |limit: Duration, wanted: Option<Duration>| wanted.map_or(limit, |wanted| wanted.min(limit));
        Self {
            connect: lower(self.connect, options.connect_timeout),
            first_byte: lower(self.first_byte, options.first_byte_timeout),
            between_bytes: lower(self.between_bytes, options.between_bytes_timeout),
            ..self
        }
    }
}

impl Default for HttpLimits {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            first_byte: Duration::from_secs(30),
            between_bytes: Duration::from_secs(30),
            total: Duration::from_secs(120),
            request_body_bytes_max: REQUEST_BODY_BYTES_MAX,
            response_body_bytes_max: RESPONSE_BODY_BYTES_MAX,
        }
    }
}

/// Resolves a host name to its addresses. May block.
trait Resolve: Send + Sync {
    fn resolve(&self, name: &str) -> std::io::Result<Vec<IpAddr>>;
}

/// Resolves names as configured in the operating system: `/etc/hosts`, DNS.
struct SystemResolver;

impl Resolve for SystemResolver {
    fn resolve(&self, name: &str) -> std::io::Result<Vec<IpAddr>> {
        Ok((name, 0).to_socket_addrs()?.map(|address| address.ip()).collect())
    }
}

/// Sends requests for all plugins of a node. Clones share their limits.
#[derive(Clone)]
pub struct HttpClient {
    pub(crate) tls: Tls,
    /// True if names may resolve to addresses of private networks.
    private_networks: bool,
    limits: HttpLimits,
    request_slots: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    lookups: Arc<Semaphore>,
    shares: Shares,
    pub(crate) callers: calls::Callers,
    resolver: Arc<dyn Resolve>,
    s3: Option<Arc<dyn S3Store>>,
    /// Set if the node has a role in a cloud.
    role_addresses: Option<Arc<[SocketAddr]>>,
}

impl HttpClient {
    /// Creates a client. `ca_file` is a PEM file with certificates that are trusted in addition to the public ones.
    /// With `private_networks`, names may resolve to addresses of the node itself and of private networks.
    pub fn new(ca_file: Option<&Path>, private_networks: bool) -> Result<Self, TrustError> {
        let configured = ca_file.map(tls::read_trust).transpose()?;
        Ok(Self::trusting(configured.unwrap_or_default(), private_networks))
    }

    /// Sets the addresses that issue the keys of the node's role, if it has one. No grant then reaches them, or any
    /// metadata service.
    #[must_use]
    pub fn with_role_addresses(self, addresses: Option<Vec<SocketAddr>>) -> Self {
        Self { role_addresses: addresses.map(Into::into), ..self }
    }

    /// Returns the limits of one plugin, which all of its instances share.
    pub(crate) fn share(&self, pipeline: &str, plugin: &str, requests_max: u32) -> Arc<Share> {
        self.shares.of(pipeline, plugin, requests_max)
    }

    fn trusting(configured: Trust, private_networks: bool) -> Self {
        Self {
            tls: Tls::new(configured),
            private_networks,
            limits: HttpLimits::default(),
            request_slots: Arc::new(Semaphore::new(REQUESTS_MAX)),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            shares: Shares::default(),
            callers: calls::Callers::default(),
            resolver: Arc::new(SystemResolver),
            s3: None,
            role_addresses: None,
        }
    }
}

impl Default for HttpClient {
    fn default() -> Self {
        Self::trusting(Trust::default(), false)
    }
}

impl std::fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpClient").field("private_networks", &self.private_networks).finish_non_exhaustive()
    }
}

/// The reason why a request has no response.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The error that the plugin gets.
    pub(crate) error: Error,
    /// A line for the plugin's log, if it contains more information than the error.
    pub(crate) line: Option<String>,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, line: None }
    }
}

/// Returns the label under which a request is counted.
pub(crate) fn outcome(sent: Result<http::StatusCode, &Failure>) -> &'static str {
    match sent {
        Ok(status) => match status.as_u16() {
            ..300 => "2xx",
            300..400 => "3xx",
            400..500 => "4xx",
            500.. => "5xx",
        },
        Err(failure) => match failure.error {
            Error::HttpRequestDenied | Error::DestinationIpProhibited => "denied",
            Error::ConnectionLimitReached => "limit",
            Error::ConnectionTimeout | Error::ConnectionReadTimeout | Error::HttpResponseTimeout => "timeout",
            _ => "error",
        },
    }
}

#[cfg(test)]
mod tests;
