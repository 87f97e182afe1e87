//! The listeners for clients: their security, their addresses in the metadata, and certificates that change
//! while the broker runs.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use millstream_base::gather::Gather as _;
use tokio::net::{TcpListener, lookup_host};

use super::StartError;
use super::certificates::Certificates;
use super::joining::until_confirmed;
use super::token_keys;
use crate::blocking::blocking;
use crate::broker::Broker;
use crate::clock::SharedClock;
use crate::config::{BrokerConfig, HostPort, Listener, SecurityProtocol};
use crate::metadata::{Endpoint, Metadata};
use crate::security::{BrokerListeners, LISTENERS, ListenerSecurity};
use crate::server::{self, ConnectionLimits};

/// How often certificates are checked for changes.
pub(super) const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(5);

/// A listener for clients that is bound.
pub(super) struct BoundListener {
    pub(super) listener: TcpListener,
    pub(super) security: Arc<ListenerSecurity>,
    /// The address that clients are told to connect to.
    advertised: HostPort,
}

impl BoundListener {
    /// Opens the security of each listener of the configuration. `bound` has their sockets, in the same order.
    pub(super) async fn open_all(
        config: &BrokerConfig,
        bound: Vec<TcpListener>,
        clock: &SharedClock,
    ) -> Result<Vec<Self>, StartError> {
        assert_eq!(bound.len(), config.listeners.len(), "each listener has a socket");
        let mut listeners = Vec::with_capacity(bound.len());
        for (listener, bound) in config.listeners.iter().zip(bound) {
            let address = bound.local_addr().map_err(StartError::Listener)?;
            let advertised = advertised(config, listener, address).await?;
            let security = Arc::new(ListenerSecurity::open(config, listener, Arc::clone(clock))?);
            listeners.push(Self { listener: bound, security, advertised });
        }
        Ok(listeners)
    }

    /// The address of the first listener, which the broker registers.
    pub(super) fn endpoint(&self, config: &BrokerConfig) -> Endpoint {
        let HostPort { host, port } = self.advertised.clone();
        Endpoint { host, port, rack: config.broker_rack.clone() }
    }
}

/// Returns the address that clients connect to. As in Kafka, a listener without a host gets the machine's name.
pub(super) async fn advertised(
    config: &BrokerConfig,
    listener: &Listener,
    bound: SocketAddr,
) -> Result<HostPort, StartError> {
    let HostPort { host, port } = config.advertised_address(listener);
    let host = match &**host {
        "" => host_name().await.ok_or(StartError::HostName)?,
        "0.0.0.0" | "::" => return Err(StartError::Advertised),
        host => host.to_owned(),
    };
    // For port 0, the system has chosen a port, which clients must know.
    Ok(HostPort { host, port: if *port == 0 { bound.port() } else { *port } })
}

/// Returns the name of this machine, or `None` if the machine itself can't resolve it.
pub(super) async fn host_name() -> Option<String> {
    let name = millstream_os::process::host_name()?;
    let addresses = lookup_host((name.as_str(), 0)).await;
    let is_known = addresses.is_ok_and(|mut addresses| addresses.next().is_some());
    is_known.then_some(name)
}

/// Puts the addresses of all listeners into the metadata. A broker with one listener without security needs that only
/// if it had others before.
pub(super) async fn publish(metadata: &Metadata, listeners: &[BoundListener]) -> Result<(), StartError> {
    // Several listeners may have the same name, for example one for IPv4 and one for IPv6. The metadata has the address
    // of the first one.
    let addresses: BTreeMap<String, HostPort> = listeners
        .iter()
        .rev()
        .map(|listener| (listener.security.name.clone(), listener.advertised.clone()))
        .gather();
    let (own, id, image) =
        (BrokerListeners { listeners: addresses }, metadata.node_id().to_string(), metadata.image());
    let is_plain = matches!(listeners, [one] if one.security.protocol == SecurityProtocol::Plaintext);
    let bytes = serde_json::to_vec(&own).expect("strings and numbers are JSON");
    let is_known = match image.document(LISTENERS, &id) {
        Some(document) => *document.bytes == *bytes,
        None => is_plain,
    };
    if !is_known {
        let put = || metadata.put_document(LISTENERS, &id, bytes.clone(), None);
        until_confirmed(put).await.map_err(StartError::Join)?;
    }
    Ok(())
}

/// Returns the tasks that serve the listeners, and keep their certificates and keys up to date.
pub(super) fn serve(
    broker: &Arc<Broker>,
    listeners: Vec<BoundListener>,
    certificates: &Arc<Certificates>,
) -> Vec<BoxFuture<'static, ()>> {
    let all: Vec<_> = listeners.iter().map(|listener| Arc::clone(&listener.security)).collect();
    let limits = ConnectionLimits::new(&broker.config);
    let mut tasks: Vec<BoxFuture<'static, ()>> = vec![
        Box::pin(refresh_certificates(Arc::clone(broker), all)),
        Box::pin(Arc::clone(certificates).watch(Arc::clone(broker))),
    ];
    for BoundListener { listener, security, .. } in listeners {
        certificates.add(&security.name, security.certificate());
        let (clients, limits) = (Arc::clone(broker), limits.clone());
        tasks.push(Box::pin(token_keys::refresh(Arc::clone(broker), Arc::clone(&security))));
        let stopping = broker.stopping.clone();
        tasks.push(Box::pin(server::run(listener, security, limits, clients, stopping)));
    }
    tasks
}

/// Reads certificates again when their files change.
async fn refresh_certificates(broker: Arc<Broker>, listeners: Vec<Arc<ListenerSecurity>>) {
    while broker.sleep(CERTIFICATES_INTERVAL).await {
        let listeners = listeners.clone();
        blocking(move || listeners.iter().for_each(|listener| listener.refresh_certificates())).await;
    }
}
