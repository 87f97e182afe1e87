//! Grants of hosts and ports to which a plugin may connect: `db.internal:5432`, or `tls://db.example.com:5432` to demand
//! TLS. The second form may have options.

use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::str::FromStr;

use derive_more::Display;
use serde::{Deserialize, Serialize};

use super::http::{HostGrant, HostGrantError, Origin, OriginHost, Scheme};
use super::tls_options::{TlsOptionError, TlsOptions};

/// A host and its port for TCP, granted by a pipeline. It is displayed with `tcp://` or `tls://`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
#[serde(into = "String", try_from = "String")]
#[display("{host}{options}")]
pub struct TcpGrant {
    host: HostGrant,
    pub options: TlsOptions,
}

impl TcpGrant {
    /// Returns the grant without its options, as access control entries name it.
    pub fn host(&self) -> String {
        self.host.to_string()
    }

    /// Returns the hosts that access control entries must allow. TLS that accepts a stranger's certificate protects no
    /// better than a plain connection, so it needs that permission, too.
    pub fn hosts(&self) -> Vec<String> {
        let host = self.host();
        let plain = self.options.accepts_strangers().then(|| host.replacen("tls://", "tcp://", 1));
        [host].into_iter().chain(plain).collect()
    }

    /// True if the grant has options for TLS.
    pub fn has_options(&self) -> bool {
        !self.options.is_empty()
    }

    /// True if both grants have options for the same host, and these differ.
    pub(super) fn contradicts(&self, other: &Self) -> bool {
        self.host == other.host && self.has_options() && other.has_options() && self.options != other.options
    }

    /// Returns the target and the options for a connection to `plain`, if it is granted. The target's scheme is `Tls` if
    /// there are options, or if no grant allows a connection without TLS.
    pub fn choose(grants: &BTreeSet<Self>, plain: &Origin) -> Option<(Origin, TlsOptions)> {
        let encrypted = Origin { scheme: Scheme::Tls, ..plain.clone() };
        let with_tls = grants.iter().filter(|grant| grant.host.allows(&encrypted));
        let closest = with_tls.max_by_key(|grant| (grant.host.precision(), grant.has_options()));
        if !closest.is_some_and(Self::has_options) && grants.iter().any(|grant| grant.host.allows(plain)) {
            return Some((plain.clone(), TlsOptions::default()));
        }
        closest.map(|grant| (encrypted, grant.options.clone()))
    }
}

impl Origin {
    /// Returns the target of a plain TCP connection, or `None` if it could not be granted.
    pub fn of_tcp(host: &str, port: u16) -> Option<Self> {
        let address = host.parse::<Ipv6Addr>().ok().map(|address| OriginHost::Address(address.into()));
        let host = address.or_else(|| OriginHost::parse(host))?;
        (port > 0).then_some(Self { scheme: Scheme::Tcp, host, port })
    }
}

impl FromStr for TcpGrant {
    type Err = HostGrantError;

    fn from_str(text: &str) -> Result<Self, HostGrantError> {
        let (text, query) = text.split_once('?').map_or((text, None), |(text, query)| (text, Some(query)));
        let (scheme, rest) = match text.split_once("://") {
            None => (Scheme::Tcp, text),
            Some(("tcp", rest)) => (Scheme::Tcp, rest),
            Some(("tls", rest)) => (Scheme::Tls, rest),
            Some(_) => return Err(HostGrantError::TcpScheme(text.to_owned())),
        };
        let options = match query {
            None => TlsOptions::default(),
            Some(query) if scheme == Scheme::Tls => query.parse()?,
            Some(_) => return Err(TlsOptionError::Scheme.into()),
        };
        Ok(Self { host: HostGrant::parse(scheme, rest, text)?, options })
    }
}

impl From<TcpGrant> for String {
    fn from(grant: TcpGrant) -> Self {
        grant.to_string()
    }
}

impl TryFrom<String> for TcpGrant {
    type Error = HostGrantError;

    fn try_from(text: String) -> Result<Self, HostGrantError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_needs_a_port_and_is_displayed_with_its_scheme() {
        let shown = |text: &str| text.parse::<TcpGrant>().map(|grant| grant.to_string());
        assert_eq!(shown("DB.internal:80").unwrap(), "tcp://db.internal:80");
        for text in ["tcp://[::1]:5432", "tls://*.example.org:443"] {
            assert_eq!(shown(text).unwrap(), text);
        }
        assert_eq!(shown("db"), Err(HostGrantError::NoPort("db".to_owned())));
        assert_eq!(shown("db:0"), Err(HostGrantError::Port("db:0".to_owned())));
        assert_eq!(shown("https://db:1"), Err(HostGrantError::TcpScheme("https://db:1".to_owned())));
        assert!("tcp://db:1".parse::<HostGrant>().is_err());
    }

    #[test]
    fn the_options_are_those_of_the_closest_grant() {
        let grants = [
            "a.x.org:1",
            "tls://a.x.org:1",
            "tls://a.x.org:1?sslcert=a",
            "tls://b.x.org:1",
            "tls://*.x.org:1?sslmode=require",
            "tls://*.z.x.org:1?sslcert=z",
        ];
        let grants = grants.iter().map(|grant| grant.parse().unwrap()).collect();
        for (host, expected) in [
            ("a.x.org", "?sslcert=a"),
            ("b.x.org", ""),
            ("c.x.org", "?sslmode=require"),
            ("a.z.x.org", "?sslcert=z"),
        ] {
            let (origin, options) = TcpGrant::choose(&grants, &Origin::of_tcp(host, 1).unwrap()).unwrap();
            assert_eq!(format!("{origin}{options}"), format!("tls://{host}:1{expected}"));
        }
        assert_eq!("db:1?sslcert=a".parse::<TcpGrant>(), Err(TlsOptionError::Scheme.into()));
    }

    #[test]
    fn a_grant_allows_only_its_host_and_port() {
        let allows = |grant: &str, host: &str, port: u16| {
            Origin::of_tcp(host, port)
                .is_some_and(|origin| grant.parse::<TcpGrant>().unwrap().host.allows(&origin))
        };
        assert!(
            allows("db:5432", "DB.", 5432) && allows("[::1]:1", "::1", 1) && allows("[::1]:1", "[::1]", 1)
        );
        assert!(!allows("db:5432", "db", 5433) && !allows("db:5432", "db:5432", 5432));
        assert!(!allows("localhost:1", "127.0.0.1", 1) && !allows("tls://db:1", "db", 1));
    }
}
