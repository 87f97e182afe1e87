//! Sends a request within limits of time and size, follows its redirects, and retries it.

use std::io::{self, Read as _};
use std::time::Duration;

use millstream_http::rustls::{self, ClientConfig};
use millstream_http::tls_error;
use ureq::http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, LOCATION};
use ureq::http::{self, HeaderMap, HeaderValue, Method, StatusCode};
use ureq::{Agent, Body, Proxy};

use crate::error::RegistryError;
use crate::proxy::proxy_for;
use crate::reference::{Reference, registry_name};
use crate::url::Url;
use crate::variables::{PLAIN_HTTP, TIMEOUT, Variables};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);
/// A whole request may take twice the timeout, and once more for each this many bytes.
const BYTES_PER_TIMEOUT: u64 = 1024 * 1024;
const REDIRECTS_MAX: usize = 10;
/// The waits before a GET is sent again, if the registry is busy.
const RETRY_WAITS: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
/// The part of a body that is read if it is only a message.
const MESSAGE_BYTES_MAX: u64 = 64 * 1024;

pub(crate) struct Request<'a> {
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) accept: &'a str,
    /// The media type and the bytes.
    pub(crate) body: Option<(&'a str, &'a [u8])>,
    /// The name and the largest size of the response's body; none if that is only a message.
    pub(crate) expected: Option<(&'static str, u64)>,
    /// It goes only to the origin of `url`.
    pub(crate) authorization: Option<HeaderValue>,
}

impl Request<'_> {
    pub(crate) fn new(method: Method, url: Url) -> Self {
        Self { method, url, accept: "*/*", body: None, expected: None, authorization: None }
    }
}

pub(crate) struct Response {
    /// The URL that has answered, after redirects.
    pub(crate) url: Url,
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Response {
    pub(crate) fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub(crate) fn location(&self) -> Result<Url, RegistryError> {
        self.url.join(self.header(LOCATION.as_str()).ok_or(RegistryError::Malformed("it lacks a Location"))?)
    }
}

/// The hosts that may be reached without TLS.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlainHosts {
    None,
    /// The registry is on this machine.
    Loopback,
    /// The user has asked for plain HTTP.
    All,
}

pub(crate) struct Transport<'a> {
    pub(crate) variables: &'a Variables,
    tls: &'a dyn Fn() -> ClientConfig,
    timeout: Duration,
    plain_hosts: PlainHosts,
}

impl<'a> Transport<'a> {
    /// Returns the transport for a registry, and the URL of its API.
    pub(crate) fn connect(
        reference: &Reference,
        variables: &'a Variables,
        tls: &'a dyn Fn() -> ClientConfig,
    ) -> Result<(Self, Url), RegistryError> {
        let plain = Url::parse(&format!("http://{}/v2/", reference.api_host()))?;
        let secure = Url::parse(&format!("https://{}/v2/", reference.api_host()))?;
        let mut listed = variables.get(PLAIN_HTTP).unwrap_or_default().split(',');
        let plain_hosts = match listed.any(|registry| registry_name(registry) == reference.registry()) {
            true => PlainHosts::All,
            false if plain.is_loopback() => PlainHosts::Loopback,
            false => PlainHosts::None,
        };
        let transport = Self { variables, tls, timeout: timeout(variables)?, plain_hosts };
        let is_plain = match plain_hosts {
            PlainHosts::None => false,
            PlainHosts::Loopback => transport.speaks_plain_http(&plain)?,
            PlainHosts::All => true,
        };
        Ok((transport, if is_plain { plain } else { secure }))
    }

    /// A server with TLS closes the connection, or answers with 400. Trying TLS first could make a plain one wait.
    fn speaks_plain_http(&self, url: &Url) -> Result<bool, RegistryError> {
        match self.exchange(&Request::new(Method::GET, url.clone()), url) {
            Ok(response) => Ok(response.status != StatusCode::BAD_REQUEST),
            Err(error @ RegistryError::Timeout { .. }) => Err(error),
            Err(_) => Ok(false),
        }
    }

    pub(crate) fn send(&self, request: &Request<'_>) -> Result<Response, RegistryError> {
        for wait in RETRY_WAITS {
            let response = self.follow(request)?;
            if request.method != Method::GET || !matches!(response.status.as_u16(), 429 | 502..=504) {
                return Ok(response);
            }
            std::thread::sleep(wait);
        }
        self.follow(request)
    }

    fn follow(&self, request: &Request<'_>) -> Result<Response, RegistryError> {
        let mut url = request.url.clone();
        for _ in 0..=REDIRECTS_MAX {
            let response = self.exchange(request, &url)?;
            if !matches!(response.status.as_u16(), 301..=303 | 307 | 308) {
                return Ok(response);
            }
            url = response.location()?;
            // The body of a POST may be a login.
            if request.method == Method::POST && !url.has_origin_of(&request.url) {
                return Ok(response);
            }
        }
        Err(RegistryError::Redirects { host: request.url.address() })
    }

    fn exchange(&self, request: &Request<'_>, url: &Url) -> Result<Response, RegistryError> {
        if !self.plain_hosts.allow(url) {
            return Err(RegistryError::PlainHttp { host: url.address() });
        }
        let proxy = proxy_for(url, self.variables)?;
        let failed = |error| self.explain(error, url, proxy.as_ref());
        let agent = self.agent(request, proxy.clone());
        let mut head =
            http::Request::builder().method(&request.method).uri(url.uri()).header(ACCEPT, request.accept);
        let authorization = request.authorization.as_ref().filter(|_| url.has_origin_of(&request.url));
        if let Some(authorization) = authorization {
            head = head.header(AUTHORIZATION, authorization);
        }
        let sent = match request.body {
            Some((media_type, bytes)) => {
                head.header(CONTENT_TYPE, media_type).body(bytes).map(|sent| agent.run(sent))
            }
            None => head.body(()).map(|sent| agent.run(sent)),
        };
        let (head, body) = sent.map_err(ureq::Error::from).flatten().map_err(failed)?.into_parts();
        let body = match request.expected.filter(|_| head.status.is_success()) {
            Some((what, bytes_max)) => read_whole(body, bytes_max)
                .map_err(failed)?
                .ok_or(RegistryError::TooLong { what, bytes_max })?,
            // The status is enough if the message can't be read.
            None => read_whole(body, MESSAGE_BYTES_MAX).ok().flatten().unwrap_or_default(),
        };
        Ok(Response { url: url.clone(), status: head.status, headers: head.headers, body })
    }

    fn agent(&self, request: &Request<'_>, proxy: Option<Proxy>) -> Agent {
        let sent_bytes = request.body.map_or(0, |(_, bytes)| bytes.len() as u64);
        let bytes = sent_bytes.max(request.expected.map_or(0, |(_, bytes_max)| bytes_max));
        let timeouts = u32::try_from(2 + bytes / BYTES_PER_TIMEOUT).unwrap_or(u32::MAX);
        let config = millstream_http::config(self.timeout * timeouts)
            .user_agent(concat!("millstream/", env!("CARGO_PKG_VERSION")))
            .proxy(proxy)
            .timeout_resolve(Some(self.timeout))
            .timeout_connect(Some(self.timeout))
            .timeout_per_read(Some(self.timeout))
            .timeout_per_write(Some(self.timeout));
        millstream_http::agent(config, (self.tls)())
    }

    fn explain(&self, error: ureq::Error, url: &Url, proxy: Option<&Proxy>) -> RegistryError {
        let host = url.address();
        let is_untrusted = matches!(tls_error(&error), Some(rustls::Error::InvalidCertificate(_)));
        let is_unknown = millstream_http::is_unknown_host(&error);
        let reason = match error {
            ureq::Error::Timeout(_) => return RegistryError::Timeout { host, timeout: self.timeout },
            ureq::Error::Io(error) if error.kind() == io::ErrorKind::InvalidData && url.has_tls() => {
                let reason = error.to_string();
                return match is_untrusted {
                    true => RegistryError::Certificate { host, reason },
                    false => RegistryError::Tls { host, reason },
                };
            }
            ureq::Error::Io(error) => error.to_string(),
            // Its text may quote the answer.
            ureq::Error::Protocol(_) => return RegistryError::Malformed("it is not valid HTTP"),
            error => error.to_string(),
        };
        match proxy {
            Some(proxy) => {
                let reason = format!("through the proxy {}:{}: {reason}", proxy.host(), proxy.port());
                RegistryError::Unreachable { host, reason }
            }
            None if is_unknown => RegistryError::UnknownHost { host: url.host() },
            None => RegistryError::Unreachable { host, reason },
        }
    }
}

impl PlainHosts {
    fn allow(self, url: &Url) -> bool {
        url.has_tls() || self == Self::All || (self == Self::Loopback && url.is_loopback())
    }
}

/// Returns none for a body that has or declares more than `bytes_max` bytes.
fn read_whole(body: Body, bytes_max: u64) -> Result<Option<Vec<u8>>, ureq::Error> {
    if body.content_length().is_some_and(|bytes| bytes > bytes_max) {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    body.into_reader().take(bytes_max + 1).read_to_end(&mut bytes)?;
    Ok((bytes.len() as u64 <= bytes_max).then_some(bytes))
}

fn timeout(variables: &Variables) -> Result<Duration, RegistryError> {
    let Some(text) = variables.get(TIMEOUT) else { return Ok(DEFAULT_TIMEOUT) };
    let timeout = text.parse().map(Duration::from_secs).or_else(|_| millstream_units::duration(text));
    let invalid =
        RegistryError::Variable { variable: TIMEOUT, reason: "write a time of at most 1h, like 30s" };
    timeout.ok().filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX).ok_or(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_needs_loopback_or_the_wish_of_the_user() {
        let allowed = |hosts: PlainHosts| {
            ["https://a.test", "http://localhost", "http://a.test"]
                .map(|url| hosts.allow(&Url::parse(url).unwrap()))
        };
        assert_eq!(allowed(PlainHosts::None), [true, false, false]);
        assert_eq!(allowed(PlainHosts::Loopback), [true, true, false]);
        assert_eq!(allowed(PlainHosts::All), [true, true, true]);
    }
}
