//! The admin listener, which serves from the start of the node. While the node starts, `/healthz` and the files of
//! the console are served, and the answer to every other request says what the node waits for.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::get;
use axum::{Router, middleware};
use millstream_broker::config::SecurityProtocol;
use millstream_broker::run::{AdminSecurity, Starting};
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::TaskTracker;

use super::audit::Audit;
use super::gate::Gate;
use super::guard::{Guard, refuse_foreign_pages};
use super::parts::AdminParts;
use super::server::{self, Serving};
use super::{OwnNames, Owner, console, failed, is_alive, registry, router};

/// Stops when it is dropped. Open requests have a moment to end.
pub(crate) struct AdminListener {
    pub(crate) address: SocketAddr,
    security: Arc<AdminSecurity>,
    guard: Guard,
    /// Set if `millstream run` has started the node.
    pub(crate) owner: Option<Owner>,
    router: watch::Sender<Router>,
    /// The address and the router of `registry.listener`, which has the same security.
    registry: Option<(SocketAddr, watch::Sender<Router>)>,
    _stop: DropGuard,
}

impl AdminListener {
    pub(crate) fn serve(
        listener: TcpListener,
        of_registry: Option<TcpListener>,
        security: AdminSecurity,
        names: OwnNames,
        registry: &mut Registry,
        starting: Starting,
        tasks: &TaskTracker,
    ) -> io::Result<Self> {
        let address = listener.local_addr()?;
        let (security, audit) = (Arc::new(security), Arc::new(Audit::new(registry)));
        let guard = Guard { listener: address.ip(), names: Arc::new(names), audit: Arc::clone(&audit) };
        let starting = (security.protocol() == SecurityProtocol::Plaintext).then_some(starting);
        let not_yet = while_starting(starting, guard.clone());
        let (router, current) = watch::channel(not_yet.clone());
        let (stop, mut registry) = (CancellationToken::new(), None);
        if let Some(listener) = of_registry {
            let not_yet = not_yet.layer(middleware::map_response(registry::with_error_code));
            let (router, current) = watch::channel(not_yet);
            registry = Some((listener.local_addr()?, router));
            let serving = Serving::new(current, Arc::clone(&security), Arc::clone(&audit), stop.clone());
            tasks.spawn(server::serve(listener, serving));
        }
        let serving = Serving::new(current, Arc::clone(&security), audit, stop.clone());
        tasks.spawn(server::serve(listener, serving));
        Ok(Self { address, security, guard, owner: None, router, registry, _stop: stop.drop_guard() })
    }

    /// Serves all routes once the node has started.
    pub(crate) fn serve_node(&self, node: AdminParts) {
        if let Some(broker) = node.broker.own() {
            broker.watch_certificate(&self.security);
        }
        let gate =
            Arc::new(Gate::new(node.clone(), Arc::clone(&self.security), Arc::clone(&self.guard.audit)));
        if let Some((address, router)) = &self.registry {
            let guard = Guard { listener: address.ip(), ..self.guard.clone() };
            let routes = registry::router(node.clone(), Arc::clone(&gate))
                .layer(middleware::from_fn_with_state(guard, refuse_foreign_pages))
                .layer(middleware::map_response(registry::with_error_code));
            router.send_modify(|current| *current = routes);
        }
        let mut routes = router(node.clone(), gate, self.guard.clone());
        if let Some(owner) = &self.owner {
            routes = owner.protect(routes, node);
        }
        self.router.send_modify(|current| *current = routes);
    }

    pub(crate) fn registry_address(&self) -> Option<SocketAddr> {
        self.registry.as_ref().map(|(address, _)| *address)
    }

    /// Returns the URL of the listener.
    pub(crate) fn url(&self) -> String {
        let scheme = if self.security.protocol().has_tls() { "https" } else { "http" };
        format!("{scheme}://{}", self.address)
    }
}

/// Returns the router of a node that starts. Nobody can log in before the node has the metadata, so strangers are not
/// told what a node with security waits for: `starting` is None.
fn while_starting(starting: Option<Starting>, guard: Guard) -> Router {
    Router::new()
        .route("/healthz", get(is_alive))
        .fallback(not_yet)
        .layer(middleware::from_fn(console::serve))
        .layer(middleware::from_fn_with_state(guard, refuse_foreign_pages))
        .with_state(starting)
}

async fn not_yet(State(starting): State<Option<Starting>>) -> Response {
    let why = match starting {
        Some(starting) => format!("the node does not serve yet: it {}", starting.waits_for().await),
        None => "the node does not serve yet: its log says why".to_owned(),
    };
    failed(StatusCode::SERVICE_UNAVAILABLE, why)
}
