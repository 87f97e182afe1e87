//! Routes that list, deploy, promote, roll back, approve and reject versions of plugins.

use std::collections::BTreeMap;

use axum::extract::rejection::{JsonRejection, PathRejection};
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use millstream_runtime::stage::plugin_principal;
use serde::{Deserialize, Serialize};

use super::gate::Caller;
use super::route::{self, Routes};
use super::team_access::{permit_grants, permit_topics};
use super::viewer::Viewer;
use super::{Node, Refused, pipeline_failed, read, refused};
use crate::node::{
    ApproveRequest, DeployOutcome, DeployRequest, Parts, RejectRequest, RollbackRequest, Versions,
};

/// The names of the pipeline and the plugin in a path.
type Named = Result<Path<(String, String)>, PathRejection>;

/// Returns the routes. Those that change versions take a body, which may be empty.
pub(super) fn routes() -> Routes {
    Routes::default()
        .serve(route::DEPLOY, deploy)
        .serve(route::ROLL_BACK, roll_back)
        .serve(route::PROMOTE, promote)
        .serve(route::APPROVE, approve)
        .serve(route::REJECT, reject)
        .serve(route::VERSIONS, list)
}

/// A plugin in the list of versions.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ListedPlugin {
    /// The principal that the plugin has for the broker's ACLs.
    pub(crate) principal: String,
    #[serde(flatten)]
    pub(crate) versions: Versions,
}

/// The response to `GET /v1/versions`: plugins by the name of their pipeline, then by their own name.
pub(crate) type ListedPlugins = BTreeMap<String, BTreeMap<String, ListedPlugin>>;

async fn list(State(node): Node, Extension(caller): Extension<Caller>) -> Json<ListedPlugins> {
    let viewer = Viewer::new(&node, &caller);
    let listed = |pipeline: &str, (plugin, mut versions): (String, Versions)| {
        viewer.restrict_versions(pipeline, &plugin, &mut versions);
        versions.hide_passwords();
        let principal = plugin_principal(pipeline, &plugin);
        (plugin, ListedPlugin { principal, versions })
    };
    let seen = node.deployments.versions().into_iter().filter(|(pipeline, _)| viewer.sees(pipeline));
    let all = seen.map(|(pipeline, plugins)| {
        let plugins = plugins.into_iter().map(|plugin| listed(&pipeline, plugin)).collect();
        (pipeline, plugins)
    });
    Json(all.collect())
}

async fn deploy(
    State(node): Node,
    Extension(caller): Extension<Caller>,
    named: Named,
    request: Result<Json<DeployRequest>, JsonRejection>,
) -> Result<Response, Response> {
    let (pipeline, plugin) = names(named)?;
    let request = read(request)?;
    let permit = || permit(&node, &caller, &pipeline, &plugin);
    node.deployments.deploy(&pipeline, &plugin, request, permit).await.map(answer).map_err(pipeline_failed)
}

async fn roll_back(
    State(node): Node,
    Extension(caller): Extension<Caller>,
    named: Named,
    request: Result<Json<RollbackRequest>, JsonRejection>,
) -> Result<Response, Response> {
    let (pipeline, plugin) = names(named)?;
    let request = read(request)?;
    let permit = || permit(&node, &caller, &pipeline, &plugin);
    node.deployments.roll_back(&pipeline, &plugin, request, permit).await.map(answer).map_err(pipeline_failed)
}

async fn approve(
    State(node): Node,
    Extension(caller): Extension<Caller>,
    named: Named,
    request: Result<Json<ApproveRequest>, JsonRejection>,
) -> Result<Response, Response> {
    let (pipeline, plugin) = names(named)?;
    let request = read(request)?;
    permit_grants(&node, &caller, &request.grants)?;
    let permit = || permit(&node, &caller, &pipeline, &plugin);
    node.deployments.approve(&pipeline, &plugin, request, permit).await.map(answer).map_err(pipeline_failed)
}

async fn reject(
    State(node): Node,
    named: Named,
    request: Result<Json<RejectRequest>, JsonRejection>,
) -> Result<Response, Response> {
    let (pipeline, plugin) = names(named)?;
    let request = read(request)?;
    node.deployments.reject(&pipeline, &plugin, request).await.map(answer).map_err(pipeline_failed)
}

async fn promote(
    State(node): Node,
    Extension(caller): Extension<Caller>,
    named: Named,
) -> Result<Response, Response> {
    let (pipeline, plugin) = names(named)?;
    let permit = || permit(&node, &caller, &pipeline, &plugin);
    node.deployments.promote(&pipeline, &plugin, permit).await.map(answer).map_err(pipeline_failed)
}

fn names(named: Named) -> Result<(String, String), Refused> {
    named.map(|Path(names)| names).map_err(|error| refused(error.status(), error.body_text()))
}

/// Returns the refusal if the client may not run code with the topics and grants of a plugin. The gate has checked the
/// topics, too, but the pipeline may have changed since.
fn permit(node: &Parts, caller: &Caller, pipeline: &str, plugin: &str) -> Result<(), String> {
    permit_topics(node, caller, pipeline)
        .and_then(|()| permit_grants(node, caller, &node.pipelines.grants(pipeline, plugin)))
        .map_err(|refused| refused.1)
}

fn answer(outcome: DeployOutcome) -> Response {
    let status = if outcome.waiting.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK };
    (status, Json(outcome)).into_response()
}
