//! Grants of hosts and ports to which a plugin may connect: `db.internal:5432`, or `tls://db.example.com:5432` to demand
//! TLS.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::http::{HostGrant, HostGrantError, Origin, OriginHost, Scheme};

/// A host and its port for TCP, granted by a pipeline. It is displayed with `tcp://` or `tls://`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TcpGrant(HostGrant);

impl TcpGrant {
    /// True if the grant allows this connection. Its scheme says whether the connection must use TLS.
    pub(crate) fn allows(&self, origin: &Origin) -> bool {
        self.0.allows(origin)
    }
}

impl Origin {
    /// Returns the target of a plain TCP connection, or `None` if it could not be granted.
    pub(crate) fn of_tcp(host: &str, port: u16) -> Option<Self> {
        let address = host.parse::<Ipv6Addr>().ok().map(|address| OriginHost::Address(address.into()));
        let host = address.or_else(|| OriginHost::parse(host))?;
        (port > 0).then_some(Self { scheme: Scheme::Tcp, host, port })
    }
}

impl FromStr for TcpGrant {
    type Err = HostGrantError;

    fn from_str(text: &str) -> Result<Self, HostGrantError> {
        let (scheme, rest) = match text.split_once("://") {
            None => (Scheme::Tcp, text),
            Some(("tcp", rest)) => (Scheme::Tcp, rest),
            Some(("tls", rest)) => (Scheme::Tls, rest),
            Some(_) => return Err(HostGrantError::TcpScheme(text.to_owned())),
        };
        HostGrant::parse(scheme, rest, text).map(Self)
    }
}

impl fmt::Display for TcpGrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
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
    fn a_grant_allows_only_its_host_and_port() {
        let allows = |grant: &str, host: &str, port: u16| {
            Origin::of_tcp(host, port)
                .is_some_and(|origin| grant.parse::<TcpGrant>().unwrap().allows(&origin))
        };
        assert!(
            allows("db:5432", "DB.", 5432) && allows("[::1]:1", "::1", 1) && allows("[::1]:1", "[::1]", 1)
        );
        assert!(!allows("db:5432", "db", 5433) && !allows("db:5432", "db:5432", 5432));
        assert!(!allows("localhost:1", "127.0.0.1", 1) && !allows("tls://db:1", "db", 1));
    }
}
