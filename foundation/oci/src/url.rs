//! The URLs of a registry, of its token service, and of its storage.

use std::net::IpAddr;

use ureq::http::Uri;

use crate::error::RegistryError;

const INVALID: RegistryError = RegistryError::Malformed("it has a URL that is not valid");

/// An absolute URL of HTTP or HTTPS, without a login. It has no `Display`, because its query may be a secret.
#[derive(Clone)]
pub(crate) struct Url(Uri);

impl Url {
    pub(crate) fn parse(text: &str) -> Result<Self, RegistryError> {
        let is_usable = |uri: &Uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.authority().is_some_and(|of| !of.as_str().contains('@') && !of.host().is_empty())
        };
        let uri = text.parse().ok().filter(is_usable);
        uri.map(Self).ok_or(INVALID)
    }

    /// Resolves the value of a Location header.
    pub(crate) fn join(&self, location: &str) -> Result<Self, RegistryError> {
        // An absolute URL may be signed, so it is not normalised.
        if ::url::Url::parse(location).is_ok() {
            return Self::parse(location);
        }
        match ::url::Url::parse(&self.0.to_string()).and_then(|base| base.join(location)) {
            Ok(joined) if !location.contains(char::is_whitespace) => Self::parse(joined.as_str()),
            _ => Err(INVALID),
        }
    }

    /// Adds parameters that are encoded already.
    pub(crate) fn with_query(&self, parameters: &str) -> Result<Self, RegistryError> {
        let separator = if self.0.query().is_some() { '&' } else { '?' };
        Self::parse(&format!("{}{separator}{parameters}", self.0))
    }

    pub(crate) fn uri(&self) -> &Uri {
        &self.0
    }

    pub(crate) fn has_tls(&self) -> bool {
        self.0.scheme_str() == Some("https")
    }

    /// Returns the host, with its port if the URL names one.
    pub(crate) fn address(&self) -> String {
        self.0.authority().map(ToString::to_string).unwrap_or_default()
    }

    /// Returns the host in lowercase, without the brackets of IPv6.
    pub(crate) fn host(&self) -> String {
        self.0.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase()
    }

    pub(crate) fn port(&self) -> u16 {
        self.0.port_u16().unwrap_or(if self.has_tls() { 443 } else { 80 })
    }

    pub(crate) fn has_origin_of(&self, other: &Self) -> bool {
        self.has_tls() == other.has_tls() && self.host() == other.host() && self.port() == other.port()
    }

    pub(crate) fn is_loopback(&self) -> bool {
        let host = self.host();
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(text: &str) -> Url {
        Url::parse(text).unwrap()
    }

    #[test]
    fn a_location_is_relative_to_its_request() {
        let base = url("https://a.test:1/v2/x/uploads/?old");
        for (location, expected) in [
            ("http://b.test/c?d", "http://b.test/c?d"),
            ("//b.test/c", "https://b.test/c"),
            ("/c?to=http://b.test", "https://a.test:1/c?to=http://b.test"),
            ("c", "https://a.test:1/v2/x/uploads/c"),
        ] {
            assert_eq!(base.join(location).unwrap().uri().to_string(), expected);
        }
        for refused in ["file:///c", "https://me:secret@b.test/", "https://", "/a b"] {
            assert!(base.join(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn an_origin_is_a_scheme_a_host_and_a_port() {
        let base = url("https://a.test/");
        assert!(url("https://A.test:443/x").has_origin_of(&base));
        for other in ["http://a.test:443/", "https://a.test:444/", "https://b.a.test/"] {
            assert!(!url(other).has_origin_of(&base), "{other}");
        }
        for (host, is_loopback) in
            [("localhost", true), ("[::1]:1", true), ("127.1.2.3", true), ("127.0.0.1.test", false)]
        {
            assert_eq!(url(&format!("http://{host}/")).is_loopback(), is_loopback, "{host}");
        }
    }
}
