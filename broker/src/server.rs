//! The listeners for clients: accept connections up to a limit and stop gracefully.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::address_counts::{AddressCounts, Counted};
use crate::api::Peer;
use crate::broker::Broker;
use crate::config::{BrokerConfig, Listener, SecurityProtocol};
use crate::connection::{self, FrameLimits};
use crate::refusals::{Refusal, Refusals, report_ticks};
use crate::security::{Accepted, ListenerSecurity, Unsecured};

/// Longest wait at a stop for requests that were read before it.
const STOP_GRACE: Duration = Duration::from_secs(10);
/// Longest pause between two reads inside a request frame.
const FRAME_STALL: Duration = Duration::from_secs(30);
/// One address may take this part of `max.connections` for clients that have not authenticated. Otherwise a stranger
/// could take all places without a password.
const UNAUTHENTICATED_DIVISOR: i32 = 10;
const UNAUTHENTICATED_MIN: i32 = 10;
/// Idle limit of a hundred years, for a connections.max.idle.ms that sets no limit.
const IDLE_FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// Serves connections of `listener` until `shutdown` fires. Then answers the requests that were read, for at most
/// `STOP_GRACE`.
pub(crate) async fn run(
    listener: TcpListener,
    security: Arc<ListenerSecurity>,
    limits: ConnectionLimits,
    broker: Arc<Broker>,
    shutdown: CancellationToken,
) {
    let connections = TaskTracker::new();
    let refusals = Arc::new(Refusals::new(&match security.name.as_str() {
        Listener::PLAINTEXT => "the Kafka listener".to_owned(),
        name => format!("the Kafka listener {name}"),
    }));
    let mut reports = report_ticks();
    while let Some((stream, address)) = refusals.accept(&listener, &mut reports, &shutdown).await {
        let places = match limits.enter(address.ip(), security.protocol != SecurityProtocol::Plaintext) {
            Ok(places) => places,
            Err(limit) => {
                broker.metrics.connections_refused.inc();
                refusals.refused(address.ip(), Refusal::TooManyConnections, limit);
                continue;
            }
        };
        let (broker, refusals, shutdown) = (Arc::clone(&broker), Arc::clone(&refusals), shutdown.clone());
        let security = Arc::clone(&security);
        connections.spawn(async move {
            serve(stream, address, places, security, broker, &refusals, shutdown).await;
        });
    }
    drop(listener);
    connections.close();
    if tokio::time::timeout(STOP_GRACE, connections.wait()).await.is_err() {
        tracing::warn!(
            left = connections.len(),
            "connections were still busy when the grace period of the stop ended"
        );
    }
}

pub(crate) fn frame_limits(config: &BrokerConfig) -> FrameLimits {
    FrameLimits {
        frame_bytes_max: usize::try_from(config.socket_request_max_bytes).unwrap_or(0),
        idle_max: match config.connections_max_idle_ms {
            ..=0 => IDLE_FOR_EVER,
            ms => Duration::from_millis(ms.unsigned_abs()),
        },
        stall_max: FRAME_STALL,
    }
}

/// The limits of connections, which all listeners of a broker share.
#[derive(Clone)]
pub(crate) struct ConnectionLimits {
    max: i32,
    per_ip_max: i32,
    places: Arc<Semaphore>,
    per_ip: Arc<AddressCounts>,
    /// Connections whose clients have not authenticated yet.
    unauthenticated: Arc<AddressCounts>,
}

/// The places of a connection. Dropping them frees them.
struct Places {
    _place: OwnedSemaphorePermit,
    _of_ip: Counted,
    /// `None` if the client needs no authentication.
    unauthenticated: Option<Counted>,
}

impl ConnectionLimits {
    pub(crate) fn new(config: &BrokerConfig) -> Self {
        let places = Semaphore::new(usize::try_from(config.max_connections).unwrap_or(0));
        Self {
            max: config.max_connections,
            per_ip_max: config.max_connections_per_ip,
            places: Arc::new(places),
            per_ip: Arc::default(),
            unauthenticated: Arc::default(),
        }
    }

    /// Takes the places of a new connection. The error is the limit that it would exceed.
    fn enter(&self, ip: IpAddr, is_secured: bool) -> Result<Places, String> {
        let place = Arc::clone(&self.places).try_acquire_owned();
        let place = place.map_err(|_| format!("max.connections = {}", self.max))?;
        let of_ip = self.per_ip.enter(ip, self.per_ip_max);
        let of_ip = of_ip.ok_or_else(|| format!("max.connections.per.ip = {}", self.per_ip_max))?;
        let unauthenticated = match is_secured {
            true => {
                let limit = (self.max / UNAUTHENTICATED_DIVISOR).max(UNAUTHENTICATED_MIN);
                let entered = self.unauthenticated.enter(ip, limit);
                Some(entered.ok_or_else(|| format!("{limit} clients of this address are still logging in"))?)
            }
            false => None,
        };
        Ok(Places { _place: place, _of_ip: of_ip, unauthenticated })
    }
}

async fn serve(
    stream: TcpStream,
    address: SocketAddr,
    mut places: Places,
    security: Arc<ListenerSecurity>,
    broker: Arc<Broker>,
    refusals: &Refusals,
    shutdown: CancellationToken,
) {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%address, %error, "connection closed before it began");
        return;
    }
    let metrics = Arc::clone(&broker.metrics);
    metrics.connections.inc();
    let served = async {
        let (socket, session) = match shutdown.run_until_cancelled(security.accept(stream)).await {
            Some(Ok(accepted)) => accepted,
            Some(Err(Unsecured::Gone)) | None => return Ok(()),
            Some(Err(error)) => {
                let (refusal, detail) = refusal(&error);
                refusals.refused(address.ip(), refusal, detail);
                return Ok(());
            }
        };
        if let Some(place) = places.unauthenticated.take() {
            session.keep_until_authenticated(place);
        }
        let peer = Peer::new(address, session, Arc::clone(&security));
        let (limits, broker) = (frame_limits(&broker.config), Arc::clone(&broker));
        match socket {
            Accepted::Plain(stream) => {
                let (reader, writer) = stream.into_split();
                connection::serve(reader, writer, peer, broker, limits, shutdown).await
            }
            Accepted::Tls(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                connection::serve(reader, writer, peer, broker, limits, shutdown).await
            }
        }
    };
    tokio::select! {
        served = served => if let Err(error) = served {
            if let Some((refusal, detail)) = error.refusal() {
                refusals.refused(address.ip(), refusal, detail);
            }
            tracing::debug!(%address, error = &error as &dyn std::error::Error, "connection closed");
        },
        () = broker.hang_up.notified() => tracing::debug!(%address, "hung up"),
    }
    metrics.connections.dec();
}

/// Returns the refusal to log for a connection that ended before its first request.
fn refusal(error: &Unsecured) -> (Refusal, String) {
    match error {
        Unsecured::Plaintext => (Refusal::PlaintextClient, String::new()),
        Unsecured::Handshake(cause) => (Refusal::TlsHandshake, cause.to_string()),
        Unsecured::Gone | Unsecured::Late => (Refusal::TlsHandshake, error.to_string()),
        Unsecured::Subject | Unsecured::NoRule(_) => (Refusal::Unauthenticated, error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: one address could take all places of a listener without a password, and again when they timed out.
    #[test]
    fn clients_that_are_logging_in_leave_places_to_others() {
        let config = BrokerConfig::from_flags(&[("max.connections", "200")]).unwrap();
        let limits = ConnectionLimits::new(&config);
        let (one, other) = (IpAddr::from([127, 0, 0, 1]), IpAddr::from([127, 0, 0, 2]));
        let waiting: Vec<_> = (0..20).map(|_| limits.enter(one, true)).collect();
        assert!(waiting.iter().all(Result::is_ok));
        assert!(limits.enter(one, true).is_err());
        assert!(limits.enter(other, true).is_ok() && limits.enter(one, false).is_ok());
        drop(waiting);
        assert!(limits.enter(one, true).is_ok());
    }
}
