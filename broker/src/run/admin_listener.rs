//! The security of the admin listener: TLS, and the principals that clients' certificates name. The node serves
//! HTTP on the connections, and checks passwords and tokens.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::blocking::blocking;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, SecurityProtocol};
use crate::ids::Principal;
use crate::log::error::with_causes;
use crate::security::{Accepted, ListenerError, ListenerSecurity, Socket};

/// A client that sends nothing for this long is given up.
const FIRST_BYTE_TIME_MAX: Duration = Duration::from_secs(10);

/// The security of the admin listener, which is called ADMIN in `listener.security.protocol.map`.
pub struct AdminSecurity {
    pub(super) listener: Arc<ListenerSecurity>,
    failed_login_delay: Duration,
}

/// A connection to the admin listener.
pub enum AdminConnection {
    /// The client may send requests. Its certificate, if it has shown one, names the principal.
    Open { socket: Box<dyn Socket>, principal: Option<Principal> },
    /// The client speaks plain HTTP to a listener that serves HTTPS.
    PlainHttp(TcpStream),
    /// The client went away before it sent anything, as health checks do.
    Gone,
}

impl AdminSecurity {
    pub fn open(config: &BrokerConfig, clock: SharedClock) -> Result<Self, ListenerError> {
        let delay = config.connection_failed_authentication_delay_ms.unsigned_abs();
        Ok(Self {
            listener: Arc::new(ListenerSecurity::open_admin(config, clock)?),
            failed_login_delay: Duration::from_millis(delay.into()),
        })
    }

    pub fn protocol(&self) -> SecurityProtocol {
        self.listener.protocol
    }

    /// Returns how long a client waits for the answer to a wrong password, so that guessing takes time.
    pub fn failed_login_delay(&self) -> Duration {
        self.failed_login_delay
    }

    /// Makes the TLS handshake, if the listener has TLS. The error says why the connection was refused.
    pub fn accept(&self, stream: TcpStream) -> BoxFuture<'_, Result<AdminConnection, String>> {
        Box::pin(async move {
            if self.listener.protocol.has_tls() {
                let mut first = [0];
                let peeked = timeout(FIRST_BYTE_TIME_MAX, stream.peek(&mut first)).await;
                match peeked {
                    Err(_) => return Err(format!("the client sent nothing for {FIRST_BYTE_TIME_MAX:?}")),
                    Ok(Ok(0)) => return Ok(AdminConnection::Gone),
                    // HTTP begins with the name of a method, in capitals.
                    Ok(Ok(1)) if first[0].is_ascii_uppercase() => {
                        return Ok(AdminConnection::PlainHttp(stream));
                    }
                    // The handshake reports everything else that is wrong.
                    Ok(_) => {}
                }
            }
            let accepted = self.listener.accept(stream).await;
            let (accepted, session) = accepted.map_err(|error| with_causes(&error))?;
            let socket: Box<dyn Socket> = match accepted {
                Accepted::Plain(stream) => Box::new(stream),
                Accepted::Tls(stream) => stream,
            };
            // A client without a certificate is anonymous.
            let principal = session.principal().filter(|principal| *principal != Principal::anonymous());
            Ok(AdminConnection::Open { socket, principal })
        })
    }

    /// Reads the certificates again if their files have changed.
    pub fn refresh_certificates(&self) -> BoxFuture<'_, ()> {
        let listener = Arc::clone(&self.listener);
        Box::pin(blocking(move || listener.refresh_certificates()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;

    #[track_caller]
    fn check(settings: &[(&str, &str)], expected: Result<SecurityProtocol, &str>) {
        let config = BrokerConfig::from_flags(settings).unwrap();
        let opened = AdminSecurity::open(&config, SystemClock::shared()).map(|security| security.protocol());
        match (opened, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected),
            (Err(error), Err(expected)) => {
                assert!(with_causes(&error).contains(expected), "{}", with_causes(&error));
            }
            (found, expected) => panic!("{found:?} is not {expected:?}"),
        }
    }

    #[test]
    fn the_map_of_protocols_secures_the_admin_listener() {
        const MAP: &str = "listener.security.protocol.map";
        check(&[], Ok(SecurityProtocol::Plaintext));
        check(&[(MAP, "INSIDE:SASL_SSL")], Ok(SecurityProtocol::Plaintext));
        // Mechanisms of SASL are those of Kafka's protocol.
        let without_mechanisms = [(MAP, "admin:SASL_PLAINTEXT"), ("sasl.enabled.mechanisms", "")];
        check(&without_mechanisms, Ok(SecurityProtocol::SaslPlaintext));
        check(&[(MAP, "ADMIN:SASL_SSL")], Err("ssl.keystore.location"));
        check(&[(MAP, "ADMIN:SSL")], Err("ssl.client.auth=required"));
        let unknown = BrokerConfig::from_flags(&[(MAP, "ADMIN:TLS")]).unwrap_err().to_string();
        assert!(unknown.contains("SASL_SSL"), "{unknown}");
    }
}
