//! The routes of the admin listener, each with the permission that a client needs. Every handler belongs to a route in
//! this table. The [`Gate`] checks each request before its body is read.

use std::sync::Arc;

use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router, middleware};
use millstream_broker::security::acl::Operation;
use millstream_runtime::limits::COMPONENT_BYTES_MAX;

use super::body;
use super::gate::{self, Gate};
use crate::node::Parts;

pub(super) const HEALTHZ: Route = Route::get("/healthz", Needs::Nothing);
pub(super) const READYZ: Route = Route::get("/readyz", Needs::Nothing);
pub(super) const METRICS: Route = Route::get("/metrics", DESCRIBE);
pub(super) const STATUS: Route = Route::get("/v1/status", WATCH);
pub(super) const LOGS: Route = Route::get("/v1/logs", WATCH);
/// The handler also requires READ on the topics whose records it shows.
pub(super) const TAP: Route = Route::get("/v1/tap", WATCH);
pub(super) const STATE: Route = Route::get("/v1/state", WATCH);
/// The handler also requires READ on the topics that the stage reads.
pub(super) const STORE: Route = Route::get("/v1/pipelines/{pipeline}/stages/{stage}/state/{store}", WATCH);
pub(super) const TOPICS: Route = Route::get("/v1/topics", DESCRIBE);
pub(super) const GROWTH: Route = Route::get("/v1/topics/{name}/growth", WATCH);

pub(super) const PLUGINS: Route = Route::get("/v1/plugins", DESCRIBE);
pub(super) const UPLOAD: Route =
    Route { body: Body::Component, ..Route::put("/v1/plugins/{sha256}", AUTHOR) };

pub(super) const PIPELINES: Route = Route::get("/v1/pipelines", WATCH);
/// The handler also requires the permissions for everything that the pipeline in the body uses.
pub(super) const APPLY: Route = Route::post("/v1/pipelines", AUTHOR);
pub(super) const VALIDATE: Route = Route::post("/v1/pipelines/validate", AUTHOR);
pub(super) const REMOVE: Route =
    Route::delete("/v1/pipelines/{pipeline}", Needs::Pipeline(Operation::Delete));

pub(super) const PAUSE: Route = Route::post("/v1/pipelines/{pipeline}/pause", CHANGE);
pub(super) const RESUME: Route = Route::post("/v1/pipelines/{pipeline}/resume", CHANGE);
pub(super) const FLUSH: Route = Route::post("/v1/pipelines/{pipeline}/flush", Needs::PipelineAndTopics);
pub(super) const RESET: Route = Route::post("/v1/pipelines/{pipeline}/reset", Needs::PipelineAndTopics);
pub(super) const PAUSE_STAGE: Route = Route::post("/v1/pipelines/{pipeline}/stages/{stage}/pause", CHANGE);
pub(super) const RESUME_STAGE: Route = Route::post("/v1/pipelines/{pipeline}/stages/{stage}/resume", CHANGE);
pub(super) const RESET_STAGE: Route =
    Route::post("/v1/pipelines/{pipeline}/stages/{stage}/reset", Needs::PipelineAndTopics);

pub(super) const VERSIONS: Route = Route::get("/v1/versions", WATCH);
pub(super) const DEPLOY: Route =
    Route::post("/v1/pipelines/{pipeline}/plugins/{plugin}/deploy", Needs::PipelineAndTopics);
pub(super) const ROLL_BACK: Route =
    Route::post("/v1/pipelines/{pipeline}/plugins/{plugin}/rollback", Needs::PipelineAndTopics);
pub(super) const PROMOTE: Route =
    Route::post("/v1/pipelines/{pipeline}/plugins/{plugin}/promote", Needs::PipelineAndTopics);
pub(super) const APPROVE: Route =
    Route::post("/v1/pipelines/{pipeline}/plugins/{plugin}/approve", Needs::PipelineAndTopics);
pub(super) const REJECT: Route = Route::post("/v1/pipelines/{pipeline}/plugins/{plugin}/reject", CHANGE);

/// The handler leaves out what the client may not see. `limits set` reads this first, and its refusal must name ALTER.
pub(super) const LIMITS: Route = Route::get("/v1/limits", Needs::Login);
pub(super) const SET_LIMITS: Route = Route::put("/v1/limits/{prefix}", ALTER);
pub(super) const DELETE_LIMITS: Route = Route::delete("/v1/limits/{prefix}", ALTER);

pub(super) const CLUSTER: Route = Route::get("/v1/cluster", DESCRIBE);
pub(super) const START_MOVES: Route = Route::post("/v1/cluster/moves", ALTER);
pub(super) const CANCEL_MOVES: Route = Route::delete("/v1/cluster/moves", ALTER);
pub(super) const PLAN_MOVES: Route = Route::post("/v1/cluster/moves/plan", DESCRIBE);
pub(super) const LIFT_THROTTLE: Route = Route::delete("/v1/cluster/throttle", ALTER);
pub(super) const ELECT: Route = Route::post("/v1/cluster/elections", ALTER);
pub(super) const REMOVE_BROKER: Route = Route::delete("/v1/cluster/brokers/{id}", ALTER);
pub(super) const CONTROLLERS: Route = Route::get("/v1/cluster/controllers", DESCRIBE);
pub(super) const CHOOSE_CONTROLLERS: Route = Route::put("/v1/cluster/controllers", ALTER);
/// An invitation lets a new broker join, and a broker can read and change everything. So ALTER is not enough.
pub(super) const INVITE: Route =
    Route::post("/v1/cluster/invitations", Needs::Cluster(Operation::ClusterAction));

pub(super) const LOG_IN: Route = Route::post("/v1/login", Needs::Login);
pub(super) const LOG_OUT: Route = Route::delete("/v1/login", Needs::Login);
/// For tokens of other users, the handlers also require ALTER on the cluster.
pub(super) const TOKENS: Route = Route::get("/v1/tokens", Needs::Login);
pub(super) const REVOKE_TOKEN: Route = Route::delete("/v1/tokens/{id}", Needs::Login);

pub(super) const USERS: Route = Route::get("/v1/users", DESCRIBE);
pub(super) const CREATE_USER: Route = Route::post("/v1/users", ALTER);
pub(super) const SET_PASSWORD: Route = Route::put("/v1/users/{name}/password", ALTER);
pub(super) const DELETE_USER: Route = Route::delete("/v1/users/{name}", ALTER);

pub(super) const ACLS: Route = Route::get("/v1/acls", DESCRIBE);
pub(super) const ADD_ACLS: Route = Route::post("/v1/acls", ALTER);
pub(super) const REMOVE_ACLS: Route = Route::post("/v1/acls/remove", ALTER);

/// The permission to read the state of the cluster.
const DESCRIBE: Needs = Needs::Cluster(Operation::Describe);
/// The permission to change the cluster. It includes all permissions on pipelines and their grants.
const ALTER: Needs = Needs::Cluster(Operation::Alter);
/// The permission to see some pipeline. The handler leaves out the others.
const WATCH: Needs = Needs::AnyPipeline(Operation::Describe);
/// The permission to apply some pipeline.
const AUTHOR: Needs = Needs::AnyPipeline(Operation::Alter);
/// The permission to change the pipeline in the path.
const CHANGE: Needs = Needs::Pipeline(Operation::Alter);

/// Enough for a pipeline file of one mebibyte with the overhead of JSON.
const JSON_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The permission that a request needs if the listener authenticates its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// Probes are answered without a login.
    Nothing,
    /// The client must be logged in. That is enough to manage its own tokens.
    Login,
    /// The client must have permission for this operation on the cluster.
    Cluster(Operation),
    /// The client must have permission for this operation on the cluster, or on at least one pipeline.
    AnyPipeline(Operation),
    /// The client must have permission for this operation on the pipeline in the path.
    Pipeline(Operation),
    /// The client must have ALTER on the pipeline in the path, and the permissions on its topics and groups. Otherwise
    /// a client could deploy a plugin that reads topics which the client may not read.
    PipelineAndTopics,
}

/// The kind of a request's body. Unless it is `Unread`, the whole body is read before the handler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Body {
    Unread,
    Json,
    Component,
}

/// A method and a path, with the permission that requests need.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    method: MethodFilter,
    path: &'static str,
    pub(super) needs: Needs,
    body: Body,
}

impl Route {
    const fn get(path: &'static str, needs: Needs) -> Self {
        Self { method: MethodFilter::GET, path, needs, body: Body::Unread }
    }

    const fn post(path: &'static str, needs: Needs) -> Self {
        Self { method: MethodFilter::POST, path, needs, body: Body::Json }
    }

    const fn put(path: &'static str, needs: Needs) -> Self {
        Self { method: MethodFilter::PUT, path, needs, body: Body::Json }
    }

    const fn delete(path: &'static str, needs: Needs) -> Self {
        Self { method: MethodFilter::DELETE, path, needs, body: Body::Unread }
    }

    /// Returns true if requests change something. The audit log contains each of these requests.
    pub(super) fn is_change(&self) -> bool {
        self.method != MethodFilter::GET && self.needs != DESCRIBE
    }
}

/// Handlers, each with its route.
#[derive(Default)]
pub(super) struct Routes(Vec<(Route, MethodRouter<Parts>)>);

impl Routes {
    pub(super) fn serve<H, T>(mut self, route: Route, handler: H) -> Self
    where
        H: Handler<T, Parts>,
        T: 'static,
    {
        self.0.push((route, on(route.method, handler)));
        self
    }

    /// Passes a value to all handlers that were added before.
    pub(super) fn with<E: Clone + Send + Sync + 'static>(self, shared: &E) -> Self {
        let pass = |(route, handler): (Route, MethodRouter<Parts>)| {
            (route, handler.route_layer(Extension(shared.clone())))
        };
        Self(self.0.into_iter().map(pass).collect())
    }

    pub(super) fn merge(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self
    }

    /// Returns the router, in which the gate checks each request first.
    pub(super) fn behind(self, gate: &Arc<Gate>) -> Router<Parts> {
        let json = middleware::from_fn_with_state(JSON_BYTES_MAX, body::read_whole);
        let component = middleware::from_fn_with_state(COMPONENT_BYTES_MAX, body::read_whole);
        let few_uploads = middleware::from_fn_with_state(body::upload_permits(), body::limit_uploads);
        let mut router = Router::new();
        for (route, handler) in self.0 {
            let handler = match route.body {
                Body::Unread => handler,
                Body::Json => handler.route_layer(json.clone()),
                Body::Component => handler.route_layer(component.clone()).route_layer(few_uploads.clone()),
            };
            let check = middleware::from_fn_with_state((Arc::clone(gate), route), gate::check);
            router = router.route(route.path, handler.route_layer(check));
        }
        router
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Route> {
        super::super::routes().0.into_iter().map(|(route, _)| route).collect()
    }

    /// A client that may only read can change nothing except its own tokens.
    #[test]
    fn each_change_needs_alter() {
        let mut others = Vec::new();
        for Route { method, path, needs, .. } in all() {
            let alters = matches!(needs, ALTER | AUTHOR | CHANGE | Needs::PipelineAndTopics);
            if method != MethodFilter::GET && !alters {
                others.push(path);
            }
        }
        others.sort_unstable();
        let expected = [
            "/v1/cluster/invitations",
            "/v1/cluster/moves/plan",
            "/v1/login",
            "/v1/login",
            "/v1/pipelines/{pipeline}",
            "/v1/tokens/{id}",
        ];
        assert_eq!(others, expected);
    }

    #[test]
    fn only_probes_need_no_login() {
        let open = all().into_iter().filter(|route| route.needs == Needs::Nothing);
        assert_eq!(open.map(|route| route.path).collect::<Vec<_>>(), ["/healthz", "/readyz"]);
    }

    /// The gate finds the pipeline by the name of this parameter.
    #[test]
    fn a_route_that_needs_what_a_pipeline_uses_names_it() {
        for route in
            all().iter().filter(|route| matches!(route.needs, Needs::Pipeline(_) | Needs::PipelineAndTopics))
        {
            assert!(route.path.contains("{pipeline}"), "{}", route.path);
        }
    }
}
