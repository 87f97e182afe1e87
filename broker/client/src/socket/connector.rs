//! Connects to the brokers of any Kafka cluster: first at the bootstrap addresses, and then at the addresses that the
//! brokers advertise.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio_util::task::TaskTracker;

use super::{Login, OpenError, Security, SecurityError, Socket, Timeouts};
use crate::connection::CallError;
use crate::stream_transport::{Opened, StreamTransport};
use crate::transport::{Connector, Target, Transport, TransportError};

/// A connector over sockets. Clones share the addresses of the brokers.
#[derive(Clone)]
pub struct SocketConnector {
    bootstrap: Arc<[String]>,
    security: Arc<Security>,
    advertised: Arc<Mutex<BTreeMap<i32, String>>>,
    /// For a worker: how many addresses have not answered when any broker would do. The next attempt begins after them.
    failures: Option<Arc<AtomicUsize>>,
    tasks: TaskTracker,
}

/// A connection that has failed because of TLS or the login.
#[derive(Debug, thiserror::Error)]
#[error("connect to {address}: {error}")]
pub struct RefusedConnection {
    pub address: String,
    pub error: SecurityError,
}

impl SocketConnector {
    /// Each connection has a task on `tasks`, which ends with the connection.
    pub fn new(bootstrap: Vec<String>, security: Security, tasks: TaskTracker) -> Self {
        Self {
            bootstrap: bootstrap.into(),
            security: Arc::new(security),
            advertised: Arc::default(),
            failures: None,
            tasks,
        }
    }

    /// Makes this the connector of a process that runs for long. It waits longer for a broker, and turns to the other
    /// brokers of the cluster if those at the bootstrap addresses are down.
    pub fn for_worker(self) -> Self {
        Self { failures: Some(Arc::default()), ..self }
    }

    /// Returns the bootstrap addresses, separated by commas.
    pub fn bootstrap(&self) -> String {
        self.bootstrap.join(",")
    }

    /// Returns the principal that the brokers see; none if they take it from a token or a certificate.
    pub(crate) fn principal(&self) -> Option<String> {
        let Security { tls, login } = &*self.security;
        match login {
            Some(Login::Password { user, .. }) => Some(format!("User:{user}")),
            Some(Login::Token { .. }) => None,
            None if tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs()) => None,
            None => Some("User:ANONYMOUS".to_owned()),
        }
    }

    fn timeouts(&self) -> Timeouts {
        if self.failures.is_some() { Timeouts::OF_WORKER } else { Timeouts::OF_COMMAND }
    }

    /// Returns the addresses at which a broker is tried, in their order. A broker has none until it is advertised.
    pub fn addresses(&self, of: Target) -> Vec<String> {
        match of {
            Target::Any => {
                let mut addresses = self.bootstrap.to_vec();
                if let Some(failures) = &self.failures {
                    let advertised = self.advertised.lock();
                    addresses.extend(advertised.values().filter(|at| !self.bootstrap.contains(at)).cloned());
                    let first = failures.load(Ordering::Relaxed) % addresses.len().max(1);
                    addresses.rotate_left(first);
                }
                addresses
            }
            Target::Broker(id) => self.advertised.lock().get(&id).cloned().into_iter().collect(),
        }
    }

    /// Returns how long it may take to open a connection.
    pub fn open_timeout(&self, to: Target) -> Duration {
        let addresses = self.addresses(to).len().max(1);
        self.security
            .open_timeout(self.timeouts())
            .saturating_mul(u32::try_from(addresses).unwrap_or(u32::MAX))
    }

    /// Opens a socket to the first address that answers. A refused login is not repeated at the next address.
    async fn open(self, to: Target, client_id: String) -> io::Result<Opened<Box<dyn Socket>>> {
        let addresses = self.addresses(to);
        for address in &addresses {
            match self.security.open(address, &client_id, self.timeouts()).await {
                Ok(socket) => return Ok(socket),
                Err(OpenError::NoAnswer) => {
                    if let (Target::Any, Some(failures)) = (to, &self.failures) {
                        failures.fetch_add(1, Ordering::Relaxed);
                    }
                }
                Err(OpenError::Security(error)) => {
                    return Err(io::Error::other(RefusedConnection { address: address.clone(), error }));
                }
            }
        }
        Err(io::Error::other(format!("no broker answers at {addresses:?}")))
    }
}

impl Connector for SocketConnector {
    fn connect(&self, to: Target, client_id: &str, _principal: &str) -> Box<dyn Transport> {
        let connector = self.clone();
        let client_id = client_id.to_owned();
        let open = move || connector.clone().open(to, client_id.clone()).boxed();
        let transport = StreamTransport::renewing(open, self.tasks.clone());
        Box::new(transport.with_extra_open_time(self.open_timeout(to)))
    }

    fn advertise(&self, broker: i32, host: &str, port: i32) {
        self.advertised.lock().insert(broker, format!("{host}:{port}"));
    }

    fn is_external(&self) -> bool {
        true
    }
}

impl CallError {
    /// Returns the details if the request has failed because of TLS or the login.
    pub fn refused_connection(&self) -> Option<&RefusedConnection> {
        let Self::Transport(TransportError::Unreachable(source)) = self else { return None };
        source.downcast_ref::<Arc<io::Error>>()?.get_ref()?.downcast_ref()
    }
}
