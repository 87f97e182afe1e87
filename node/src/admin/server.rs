//! Serves the connections of the admin listener. Their number and their time are limited, and they end soon after the
//! node is told to stop.
//!
//! Probes (`/healthz`, `/readyz`, `/metrics`) are always answered. They wait neither for idle connections
//! ([`ConnectionSlots`]) nor for other requests, which are answered a limited number at a time. A connection is idle
//! during its TLS handshake, and while the answer to a failed login is held back.
//!
//! | task | owner | ends when |
//! | --- | --- | --- |
//! | one for each connection | the listener's `TaskTracker`, here | the peer closes it or is too slow, its time is over, a new connection gets its slot, or a moment after `stop` |

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::StatusCode;
use hyper::Request;
use hyper::body::{Bytes, Frame, Incoming, SizeHint};
use hyper::server::conn::http1;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use millstream_api::route::{Endpoint as _, Healthz, Metrics, Readyz};
use millstream_broker::run::{AdminConnection, AdminSecurity};
use millstream_broker::security::Socket;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::audit::Audit;
use super::connection_slots::{ConnectionSlot, ConnectionSlots};
use super::failed;
use super::gate::{FailedLogin, Peer};
use super::request_place::RequestPlace;

/// The limit for requests that are answered at a time, without probes. Others wait. Each may have a pipeline's file
/// in memory.
const REQUESTS_MAX: usize = 64;
/// More than [`REQUESTS_MAX`], so that there is always an idle connection that can be closed for a probe.
const CONNECTIONS_MAX: usize = 2 * REQUESTS_MAX;
/// The limit for the head of a request, which is read before anyone has logged in.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// How long the head of a request may take to arrive, and how long a connection may be idle.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);
/// Longer than any request takes. Closes the connection of a peer that does not read its answers.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10 * 60);
/// How long open requests may take to end when the node stops.
const STOP_TIME_MAX: Duration = Duration::from_secs(3);
/// The pause after an error such as too many open files, which passes when other connections end.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How often certificates are checked for changes.
const CERTIFICATES_INTERVAL: Duration = Duration::from_secs(5);
const PROBES: [&str; 3] = [Healthz::PATH, Readyz::PATH, Metrics::PATH];

/// The state that all connections share. Clones refer to the same state.
#[derive(Clone)]
pub(super) struct Serving {
    /// The router that answers new requests.
    router: watch::Receiver<Router>,
    /// Answers those who speak plain HTTP to a listener that serves HTTPS.
    without_tls: watch::Receiver<Router>,
    security: Arc<AdminSecurity>,
    audit: Arc<Audit>,
    permits: Arc<Semaphore>,
    stop: CancellationToken,
}

impl Serving {
    pub(super) fn new(
        router: watch::Receiver<Router>,
        security: Arc<AdminSecurity>,
        audit: Arc<Audit>,
        stop: CancellationToken,
    ) -> Self {
        let why = "this listener speaks TLS: write https:// in front of its address";
        let without_tls = Router::new().fallback(move || async move { failed(StatusCode::BAD_REQUEST, why) });
        let (_, without_tls) = watch::channel(without_tls);
        Self { router, without_tls, security, audit, permits: Arc::new(Semaphore::new(REQUESTS_MAX)), stop }
    }

    /// Makes the TLS handshake, if the listener has TLS. Returns the socket, its client, and the router for its
    /// requests; None if the connection was refused.
    async fn accept(
        &self,
        stream: TcpStream,
        address: IpAddr,
    ) -> Option<(Box<dyn Socket>, Peer, watch::Receiver<Router>)> {
        match self.security.accept(stream).await {
            Ok(AdminConnection::Open { socket, principal }) => {
                Some((socket, Peer { address, principal }, self.router.clone()))
            }
            Ok(AdminConnection::PlainHttp(stream)) => {
                self.audit.refused_stranger(address, "the client speaks plain HTTP, and the listener HTTPS");
                let socket: Box<dyn Socket> = Box::new(stream);
                Some((socket, Peer { address, principal: None }, self.without_tls.clone()))
            }
            Ok(AdminConnection::Gone) => None,
            Err(why) => {
                self.audit.refused_stranger(address, &why);
                None
            }
        }
    }
}

/// Serves until `stop` fires. Each request is answered by the router that is current when it arrives.
pub(super) async fn serve(listener: TcpListener, serving: Serving) {
    let slots = ConnectionSlots::new(CONNECTIONS_MAX);
    let connections = TaskTracker::new();
    let accepting = async {
        loop {
            match listener.accept().await {
                Ok((stream, peer)) => {
                    let slot = slots.acquire().await;
                    connections.spawn(connection(stream, peer.ip(), slot, serving.clone()));
                }
                Err(error) => {
                    tracing::warn!(target: "millstream::admin", %error, "the admin listener can't accept a connection");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    };
    let refreshing = async {
        loop {
            tokio::time::sleep(CERTIFICATES_INTERVAL).await;
            serving.security.refresh_certificates().await;
        }
    };
    tokio::select! {
        biased;
        () = serving.stop.cancelled() => {}
        () = accepting => {}
        () = refreshing => {}
    }
    drop(listener);
    connections.close();
    connections.wait().await;
}

async fn connection(stream: TcpStream, address: IpAddr, slot: ConnectionSlot, serving: Serving) {
    // A browser must not wait for the last packet of an answer. If this fails, the peer has gone.
    let _ = stream.set_nodelay(true);
    let slot = Arc::new(slot);
    let accepted = tokio::select! {
        biased;
        () = serving.stop.cancelled() => return,
        () = slot.evicted() => return,
        accepted = serving.accept(stream, address) => accepted,
    };
    let Some((socket, peer, router)) = accepted else { return };
    let Serving { permits, stop, .. } = serving;
    let slot_of_requests = Arc::clone(&slot);
    let service = service_fn(move |mut request: Request<Incoming>| {
        let (slot, permits) = (Arc::clone(&slot_of_requests), Arc::clone(&permits));
        let router = router.borrow().clone();
        request.extensions_mut().insert(peer.clone());
        async move {
            let is_probe = PROBES.contains(&request.uri().path());
            let place = RequestPlace::new(slot, (!is_probe).then_some(permits));
            place.enter().await;
            request.extensions_mut().insert(Arc::clone(&place));
            let response = TowerToHyperService::new(router).call(request).await?;
            let delay = response.extensions().get::<FailedLogin>().map(|FailedLogin(delay)| *delay);
            if let Some(delay) = delay {
                // A client that guesses takes nobody's place in the meantime.
                place.leave();
                tokio::time::sleep(delay).await;
            }
            Ok::<_, Infallible>(response.map(|body| AnswerBody { body, _place: place }))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .max_buf_size(HEAD_BYTES_MAX)
        .header_read_timeout(HEAD_TIME_MAX)
        .serve_connection(TokioIo::new(socket), service);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        biased;
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(STOP_TIME_MAX, connection).await
        }
        () = slot.evicted() => {
            tracing::debug!(target: "millstream::admin", "an idle connection to the admin listener made room for another");
            return;
        }
        ended = tokio::time::timeout(CONNECTION_TIME_MAX, connection.as_mut()) => ended,
    };
    // No warning: the peer went away, or did not send HTTP.
    if let Ok(Err(error)) = ended {
        tracing::debug!(target: "millstream::admin", %error, "a connection to the admin listener ended");
    }
}

/// The body of an answer. Until all of it has been sent, its connection is not idle and its request counts as open.
struct AnswerBody {
    body: Body,
    _place: Arc<RequestPlace>,
}

impl hyper::body::Body for AnswerBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.get_mut().body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use axum::Extension;
    use axum::routing::get;
    use millstream_broker::clock::SystemClock;
    use millstream_broker::config::BrokerConfig;
    use prometheus_client::registry::Registry;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// This deadline is the assertion. It is less than the time after which idle connections end by themselves.
    const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);

    /// Serves a listener on a free port while `work` sends requests to it.
    async fn with_listener<F: Future>(work: impl FnOnce(SocketAddr) -> F) -> F::Output {
        let router = Router::new()
            .route("/healthz", get(|| async { "ok\n" }))
            .route("/endless", get(std::future::pending::<&'static str>))
            .route("/guess", get(|| async { Extension(FailedLogin(Duration::from_secs(60))) }));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, stop) = (listener.local_addr().unwrap(), CancellationToken::new());
        let (_sender, receiver) = watch::channel(router);
        let security = AdminSecurity::open(&BrokerConfig::default(), SystemClock::shared()).unwrap();
        let audit = Audit::new(&mut Registry::default());
        let serving = Serving::new(receiver, Arc::new(security), Arc::new(audit), stop.clone());
        let client = async {
            let output = work(address).await;
            stop.cancel();
            output
        };
        tokio::join!(serve(listener, serving), client).1
    }

    async fn open(address: SocketAddr, sent: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(sent.as_bytes()).await.unwrap();
        stream
    }

    async fn is_healthy(address: SocketAddr) -> bool {
        let mut stream = open(address, "GET /healthz HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await;
        let mut answer = String::new();
        let read = tokio::time::timeout(ANSWER_TIME_MAX, stream.read_to_string(&mut answer)).await;
        read.is_ok_and(|read| read.is_ok()) && answer.starts_with("HTTP/1.1 200") && answer.ends_with("ok\n")
    }

    /// Symptom: a probe took ten seconds. Cause: idle connections occupied all slots until they timed out. Fix: the
    /// connection that has been idle longest is closed.
    #[tokio::test]
    async fn idle_connections_do_not_keep_probes_waiting() {
        for sent in ["", "GET /healthz HTTP/1.1\r\nHos"] {
            with_listener(|address| async move {
                let mut idle = Vec::new();
                for _ in 0..CONNECTIONS_MAX + 10 {
                    idle.push(open(address, sent).await);
                }
                assert!(is_healthy(address).await);
            })
            .await;
        }
    }

    #[tokio::test]
    async fn requests_that_never_end_do_not_keep_probes_waiting() {
        for path in ["/endless", "/guess"] {
            with_listener(|address| async move {
                let mut waiting = Vec::new();
                for _ in 0..CONNECTIONS_MAX + 10 {
                    waiting.push(open(address, &format!("GET {path} HTTP/1.1\r\nHost: a\r\n\r\n")).await);
                    // Each request arrives before the next connection is opened.
                    tokio::task::yield_now().await;
                }
                assert!(is_healthy(address).await);
            })
            .await;
        }
    }
}
