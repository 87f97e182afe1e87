//! The blocking HTTP client of nodes and commands. Each user starts with [`config`], changes what it needs, and calls
//! [`agent`].
//!
//! ureq's own TLS takes no verifier, so it would refuse certificates that Java and curl accept: self-signed ones, those
//! of version 1, and those with P-521.
//!
//! It follows no redirect unless its caller asks for that.

use std::fmt;
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millstream_auth::{ExpectedName, Identity, Trust, Verifier, certificates, explained};
pub use tokio_rustls::rustls;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{
    ClientConfig, ClientConnection, DEFAULT_VERSIONS, StreamOwned, SupportedProtocolVersion,
};
use ureq::config::{Config, ConfigBuilder};
use ureq::http::Uri;
use ureq::typestate::AgentScope;
use ureq::unversioned::resolver::{DefaultResolver, ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{
    Buffers, ConnectProxyConnector, ConnectionDetails, Connector, Either, LazyBuffers, NextTimeout,
    TcpConnector, Transport, TransportAdapter,
};
use ureq::{Agent, Error, Proxy};

/// The limit for a client that follows redirects.
pub const REDIRECTS_MAX: u32 = 10;

/// Files with the public authorities, in Debian, Red Hat, SUSE and Alpine.
const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];
/// The variable by which users name another file to OpenSSL.
const AUTHORITIES_VARIABLE: &str = "SSL_CERT_FILE";

/// Returns the file with the authorities that this machine trusts.
pub fn system_authorities_file() -> Option<PathBuf> {
    let named = std::env::var_os(AUTHORITIES_VARIABLE).filter(|path| !path.is_empty()).map(PathBuf::from);
    named.or_else(|| SYSTEM_AUTHORITIES.into_iter().map(PathBuf::from).find(|path| path.exists()))
}

/// Trusts these authorities, those of this machine, and the public ones.
pub fn usual_trust(mut authorities: Vec<CertificateDer<'static>>) -> Trust {
    let of_system = system_authorities_file().and_then(|path| std::fs::read(path).ok());
    authorities.extend(of_system.and_then(|text| certificates(&text, "").ok()).unwrap_or_default());
    // Without a readable certificate, the public authorities remain.
    Trust::new(authorities, "").unwrap_or_default().and_public(webpki_roots::TLS_SERVER_ROOTS)
}

/// Returns the TLS configuration of a client, which shows `identity` if the server asks for a certificate.
pub fn tls_config(trust: Trust, name: ExpectedName, identity: Option<Identity>) -> ClientConfig {
    tls_config_with(DEFAULT_VERSIONS, trust, name, identity)
}

/// Returns such a configuration for some versions of TLS, at least one.
pub fn tls_config_with(
    versions: &[&'static SupportedProtocolVersion],
    trust: Trust,
    name: ExpectedName,
    identity: Option<Identity>,
) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(millstream_auth::crypto_provider()));
    let builder = builder.with_protocol_versions(versions).expect("ring has ciphers for every version");
    let builder =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::new(Arc::new(trust), name)));
    match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    }
}

/// Returns the TLS configuration of a client that trusts only the public authorities.
pub fn public_tls() -> ClientConfig {
    tls_config(Trust::public(webpki_roots::TLS_SERVER_ROOTS), ExpectedName::Host, None)
}

/// Returns the usual settings: a whole request ends within `timeout`, uses the proxy that the environment names, and
/// returns a response of any status. It follows no redirect, which could take a login to another host.
pub fn config(timeout: Duration) -> ConfigBuilder<AgentScope> {
    let exceptions = std::env::var("NO_PROXY").or_else(|_| std::env::var("no_proxy")).unwrap_or_default();
    let proxy = Proxy::try_from_env().map(|proxy| as_tunnel(proxy, &exceptions));
    let config = Agent::config_builder().proxy(proxy).timeout_global(Some(timeout));
    config.max_redirects(0).http_status_as_error(false)
}

/// Lets a proxy get CONNECT also for `http://`, so that it neither caches nor rewrites a request. `exceptions` has the form
/// of `NO_PROXY`, in which `10.0.` is a prefix.
pub fn as_tunnel(proxy: Proxy, exceptions: &str) -> Proxy {
    let mut tunnel =
        Proxy::builder(proxy.protocol()).host(proxy.host()).port(proxy.port()).force_tunnel(true);
    if let Some(user) = proxy.username() {
        tunnel = tunnel.username(user);
    }
    if let Some(password) = proxy.password() {
        tunnel = tunnel.password(password);
    }
    for exception in exceptions.split(',').map(str::trim) {
        let is_prefix = exception.ends_with('.') && !exception.starts_with(['.', '*']);
        tunnel = tunnel.no_proxy(&format!("{exception}{}", if is_prefix { "*" } else { "" }));
    }
    tunnel.build().unwrap_or(proxy)
}

/// Returns an agent that uses `tls` for addresses with `https://`.
pub fn agent(config: ConfigBuilder<AgentScope>, tls: ClientConfig) -> Agent {
    let connector = ().chain(ConnectProxyConnector::default()).chain(TcpConnector::default());
    Agent::with_parts(config.build(), connector.chain(TlsConnector(Arc::new(tls))), HostResolver)
}

/// Returns true if a request has failed because a host name can't be resolved.
pub fn is_unknown_host(error: &Error) -> bool {
    matches!(error, Error::Io(error) if error.kind() == io::ErrorKind::NotFound)
}

/// Returns the error of TLS that has ended a request, if there is one.
pub fn tls_error(error: &Error) -> Option<&rustls::Error> {
    let source = match error {
        Error::Rustls(error) => return Some(error),
        Error::Io(error) => error.get_ref()?,
        _ => return None,
    };
    match source.downcast_ref::<HandshakeError>() {
        Some(handshake) => Some(&handshake.cause),
        None => source.downcast_ref::<rustls::Error>(),
    }
}

/// An error of rustls, with a message in plain words.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct HandshakeError {
    cause: rustls::Error,
    message: String,
}

fn handshake_error(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|source| source.downcast_ref::<rustls::Error>()).cloned();
    let Some(cause) = cause else { return error };
    io::Error::new(error.kind(), HandshakeError { cause, message: explained(error).to_string() })
}

/// Gives the error of a failed lookup a kind. The standard library has none for it.
#[derive(Debug)]
struct HostResolver;

impl Resolver for HostResolver {
    fn resolve(
        &self,
        uri: &Uri,
        config: &Config,
        timeout: NextTimeout,
    ) -> Result<ResolvedSocketAddrs, Error> {
        DefaultResolver::default().resolve(uri, config, timeout).map_err(|error| match error {
            Error::Io(error) => Error::Io(io::Error::new(io::ErrorKind::NotFound, error)),
            other => other,
        })
    }
}

#[derive(Debug)]
struct TlsConnector(Arc<ClientConfig>);

impl<In: Transport> Connector<In> for TlsConnector {
    type Out = Either<In, TlsTransport>;

    fn connect(
        &self,
        details: &ConnectionDetails<'_>,
        plain: Option<In>,
    ) -> Result<Option<Self::Out>, Error> {
        let plain = match plain {
            Some(plain) if details.needs_tls() => plain,
            other => return Ok(other.map(Either::A)),
        };
        // An IPv6 address has brackets in a URL.
        let host = details.uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let host = ServerName::try_from(host).map_err(|_| Error::HostNotFound)?;
        let mut connection = ClientConnection::new(Arc::clone(&self.0), host)?;
        let plain: Box<dyn Transport> = Box::new(plain);
        let mut socket = TransportAdapter::new(plain, Arc::clone(&details.current_time));
        socket.set_timeout(details.timeout);
        connection.complete_io(&mut socket).map_err(handshake_error)?;
        let buffers =
            LazyBuffers::new(details.config.input_buffer_size(), details.config.output_buffer_size());
        Ok(Some(Either::B(TlsTransport { buffers, stream: StreamOwned::new(connection, socket) })))
    }
}

struct TlsTransport {
    buffers: LazyBuffers,
    stream: StreamOwned<ClientConnection, TransportAdapter>,
}

impl fmt::Debug for TlsTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsTransport")
    }
}

impl Transport for TlsTransport {
    fn buffers(&mut self) -> &mut dyn Buffers {
        &mut self.buffers
    }

    fn transmit_output(&mut self, amount: usize, timeout: NextTimeout) -> Result<(), Error> {
        self.stream.sock.set_timeout(timeout);
        Ok(self.stream.write_all(&self.buffers.output()[..amount])?)
    }

    fn await_input(&mut self, timeout: NextTimeout) -> Result<bool, Error> {
        self.stream.sock.set_timeout(timeout);
        let count = self.stream.read(self.buffers.input_append_buf())?;
        self.buffers.input_appended(count);
        Ok(count > 0)
    }

    fn is_open(&mut self) -> bool {
        self.stream.sock.get_mut().is_open()
    }

    fn is_tls(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tunnel_keeps_the_login_and_the_exceptions_of_its_proxy() {
        let proxy = as_tunnel(Proxy::new("http://me:p%40ss@proxy.test:3128").unwrap(), "10.0., .own.test");
        assert!(proxy.force_tunnel());
        assert_eq!((proxy.host(), proxy.port()), ("proxy.test", 3128));
        assert_eq!((proxy.username(), proxy.password()), (Some("me"), Some("p@ss")));
        let is_direct = |url: &str| proxy.is_no_proxy(&url.parse().unwrap());
        assert!(is_direct("http://10.0.1.2") && is_direct("http://a.own.test"));
        assert!(!is_direct("http://10.1.1.2") && !is_direct("http://other.test"));
    }
}
