//! The admin listener: HTTP for pipelines, plugins, users, status, health and metrics. It listens on loopback by
//! default.
//!
//! ```text
//! connection -> TLS -> guard (foreign web pages) -> console (its files) -> gate (login, permissions, audit log) -> handler
//! ```
//! `route.rs` has the table of the routes, and `docs/reference/admin-routes.md` describes them.
//!
//! Pipelines and the runtime don't know the user. The listener removes from their answers the parts that the user may
//! not see (`viewer.rs`, `hidden_names.rs`). It reads and writes records through a connection that carries the user and
//! its address (`kafka.rs`), so each broker applies permissions and quotas as on a Kafka listener.

mod acls;
mod audit;
mod backups;
mod body;
mod builds;
mod caller_schemas;
mod cluster;
mod connection_slots;
mod console;
mod credentials;
mod dead_letters;
mod demo;
mod diff;
mod explain;
mod extract;
mod gate;
mod graph;
mod groups;
mod guard;
mod health;
mod hidden_names;
mod history;
mod kafka;
mod limits;
mod listener;
mod login;
mod logs;
mod metrics;
mod own_names;
mod owner;
mod page;
mod parts;
mod pauses;
mod permits;
mod pipeline_access;
mod pipeline_file;
mod plan;
mod plugin_access;
mod records;
mod registry;
mod request_place;
mod route;
mod server;
mod session;
mod slots;
mod sql;
mod stage_names;
mod state;
mod survey;
mod tap;
mod team_access;
mod tokens;
mod topics;
mod typed;
mod uploads;
mod users;
mod versions;
mod viewer;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::DefaultBodyLimit;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router, middleware};
use millstream_api::connections::ConnectionChecks;
use millstream_api::error::{ErrorBody, FileProblem};
use millstream_api::pipelines::{ApplyOutcome, ApplyRequest, Growth, Leftovers, RemoveOutcome};
use millstream_api::plan::ApplyParameters;
use millstream_api::status::{ReadyParameters, Status};
use millstream_base::gather::Gather as _;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_pipelines::{PipelineError, VersionError};
use millstream_topic_records::refusal::{
    Refused, bad_request, check_failed, failed, refused, unavailable, unprocessable,
};
use serde_json::Value;

use self::extract::{JsonBody, Path, Query};
use self::gate::{Caller, Gate, Login};
use self::guard::Guard;
use self::hidden_names::HiddenNames;
use self::owner::FromOwner;
use self::plugin_access::permit_components;
use self::route::{broker_routes, pipeline_routes, routes};
use self::team_access::permit_check;
use self::typed::Encoded;
use self::viewer::Viewer;

pub(crate) use self::caller_schemas::CallerSchemas;
pub(crate) use self::dead_letters::replay_for_kafka_client;
pub(crate) use self::listener::AdminListener;
pub(crate) use self::own_names::OwnNames;
pub use self::owner::Owner;
pub use self::parts::AdminParts;
pub(crate) use self::parts::Host;
pub(crate) use self::sql::columns_for_kafka_client;
pub(crate) use self::tokens::TOKEN;

type Answer<T> = Result<Json<T>, Refused>;

/// The console sends this header with each request. A browser lets no page of another origin send it.
const SCRIPT_HEADER: &str = "x-requested-with";

fn router(node: AdminParts, gate: Arc<Gate>, guard: Guard) -> Router {
    let routes = match node.broker {
        Host::Broker(_) => routes(),
        Host::Worker { .. } => pipeline_routes().merge(broker_routes().refused(
            "this is a worker, which has no broker: manage its cluster with Kafka's tools, and see the workers with \
             `millstream status`",
        )),
    };
    let mut routes = routes.behind(&gate);
    if node.broker.own().is_some() {
        routes = routes.nest_service(registry::ROOT, registry::router(node.clone(), gate));
    }
    routes
        .fallback(|| async { failed(StatusCode::NOT_FOUND, "there is no such path") })
        .method_not_allowed_fallback(|| async {
            failed(StatusCode::METHOD_NOT_ALLOWED, "this path does not take this method")
        })
        .layer(middleware::from_fn(console::serve))
        .layer(middleware::from_fn_with_state(guard, guard::refuse_foreign_pages))
        // `body::read_whole` has its own limit for each body.
        .layer(DefaultBodyLimit::disable())
        .with_state(node)
}

async fn is_alive() -> &'static str {
    "ok\n"
}

/// Reports an error if all log dirs are full or have failed, because the node then accepts no records. If only some
/// have, the node is ready, and the answer names them. Clients that are not logged in don't get the names.
async fn is_ready(
    node: AdminParts,
    caller: Caller,
    Query(ReadyParameters { in_sync }): Query<ReadyParameters>,
) -> Response {
    let Some(broker) = node.broker.own() else { return "ready\n".into_response() };
    if in_sync && let Some(why) = broker.catches_up() {
        return failed(StatusCode::SERVICE_UNAVAILABLE, format!("the broker has not caught up: it {why}"));
    }
    let unwritable = broker.unwritable_log_dirs();
    let named = match caller.login {
        Login::Nobody => "some log dirs are full or have failed".to_owned(),
        _ => unwritable.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
    };
    match unwritable.len() {
        0 => "ready\n".into_response(),
        count if count < broker.log_dir_count() => format!("ready, but {named}\n").into_response(),
        _ => failed(StatusCode::SERVICE_UNAVAILABLE, format!("the broker takes no records: {named}")),
    }
}

async fn openapi() -> Json<Value> {
    Json(routes().openapi())
}

async fn status(node: AdminParts, caller: Caller) -> Json<Status> {
    let ((stages, silent_brokers), not_running, problems) = tokio::join!(
        node.queries.stages_and_silent_brokers(),
        node.queries.not_running_everywhere(),
        node.queries.problems_everywhere()
    );
    let broker = node.broker.own().filter(|_| caller.sees(Resource::Cluster));
    let backups = broker.map(|broker| broker.backup_status());
    let mut status = Status {
        pipelines: node.pipelines.names(),
        not_running,
        stages,
        not_deployed: node.deployments.not_deployed(),
        waiting: node.deployments.waiting(),
        problems,
        silent_brokers: silent_brokers.into_iter().map(|broker| broker.0).collect(),
        backups: backups.filter(|of| of.url.is_some() || of.last.is_some() || !of.jobs.is_empty()),
        ..node.broker.status()
    };
    Viewer::new(&node, &caller).restrict_status(&mut status);
    Json(status)
}

async fn topics(node: AdminParts) -> Json<BTreeMap<String, i32>> {
    let snapshot = node.broker.snapshot();
    Json(snapshot.topics().iter().map(|topic| (topic.name.to_owned(), topic.partitions)).gather())
}

async fn growth(node: AdminParts, caller: Caller, Path(name): Path<String>) -> Answer<Growth> {
    let mut answer = Growth {
        warnings: node.pipelines.growth_warnings(&name),
        refusal: node.pipelines.growth_refusal(&name).await,
    };
    if let Some(hidden) = HiddenNames::of(&node, &caller, &name) {
        caller.require_named(&[(Operation::Describe, Resource::Topic(&name))])?;
        answer.warnings.iter_mut().chain(&mut answer.refusal).for_each(|text| *text = hidden.hide(text));
    }
    Ok(Json(answer))
}

async fn pipelines(node: AdminParts, caller: Caller) -> Json<Vec<String>> {
    let mut names = node.pipelines.names();
    names.retain(|name| caller.sees(Resource::Pipeline(name)));
    Json(names)
}

async fn validate(
    node: AdminParts,
    caller: Caller,
    JsonBody(request): JsonBody<ApplyRequest>,
) -> Result<Encoded<Vec<FileProblem>>, Refused> {
    permit_check(&node, &caller, &request.file, &request.text)?;
    permit_components(&node, &caller, request.plugins.values())?;
    let hidden = HiddenNames::of(&node, &caller, &request.text);
    let problems = node.pipelines.validate(request).await?;
    Ok(HiddenNames::hide_in_answer(hidden, Json(problems)).await)
}

async fn check_connections(
    node: AdminParts,
    caller: Caller,
    JsonBody(request): JsonBody<ApplyRequest>,
) -> Result<Encoded<ConnectionChecks>, Refused> {
    permit_check(&node, &caller, &request.file, &request.text)?;
    permit_components(&node, &caller, request.plugins.values())?;
    let hidden = HiddenNames::of(&node, &caller, &request.text);
    let checks = node.pipelines.check_connections(request).await?;
    Ok(HiddenNames::hide_in_answer(hidden, Json(checks)).await)
}

async fn apply(
    node: AdminParts,
    caller: Caller,
    owner: Option<Extension<FromOwner>>,
    Query(parameters): Query<ApplyParameters>,
    JsonBody(request): JsonBody<ApplyRequest>,
) -> Result<Encoded<ApplyOutcome>, Refused> {
    if owner.is_none()
        && let Some(refusal) =
            node.pipelines.spec_of(&request.file, &request.text).and_then(|spec| spec.stdio_refusal())
    {
        return Err(unprocessable(refusal));
    }
    let permit = |spec: &_| match caller.login {
        Login::Open => Ok(()),
        _ => plan::permit_apply(&node, &caller, spec, parameters),
    };
    // The check of the file starts its plugins. Afterwards, it may inherit from a pipeline that was applied meanwhile.
    // A file that can't be parsed is not applied either.
    node.pipelines.spec_of(&request.file, &request.text).map_or(Ok(()), |spec| permit(&spec))?;
    permit_components(&node, &caller, request.plugins.values())?;
    let hidden = HiddenNames::of(&node, &caller, &request.text);
    let applied = node
        .pipelines
        .apply_if(&request, parameters, Box::new(|spec| permit(spec).map_err(|refused| refused.1)))
        .await;
    Ok(HiddenNames::hide_in_answer(hidden, applied.map(Json).map_err(pipeline_failed)).await)
}

async fn remove(node: AdminParts, Path(name): Path<String>) -> Result<Json<RemoveOutcome>, Response> {
    node.pipelines.remove(name).await.map(Json).map_err(pipeline_failed)
}

async fn leftovers(node: AdminParts, Path(name): Path<String>) -> Result<Json<Leftovers>, Response> {
    node.pipelines.leftovers(&name).await.map(Json).map_err(pipeline_failed)
}

async fn clean_up(node: AdminParts, Path(name): Path<String>) -> Result<Json<RemoveOutcome>, Response> {
    node.pipelines.clean_up(name).await.map(Json).map_err(pipeline_failed)
}

fn pipeline_failed(error: PipelineError) -> Response {
    let text = error.to_string();
    let status = match &error {
        error if error.may_pass() => StatusCode::SERVICE_UNAVAILABLE,
        PipelineError::Problems(_)
        | PipelineError::Topic { .. }
        | PipelineError::TopicUpdate { .. }
        | PipelineError::State { .. }
        | PipelineError::Write(_)
        | PipelineError::Trial(_)
        | PipelineError::Explain(_)
        | PipelineError::Diff(_)
        | PipelineError::OwnConfig { .. }
        | PipelineError::NotBuildable { .. }
        | PipelineError::NothingToBuild(_)
        | PipelineError::Version(
            VersionError::Limits(_) | VersionError::Grants(_) | VersionError::Password,
        ) => StatusCode::UNPROCESSABLE_ENTITY,
        PipelineError::Forbidden(_) => StatusCode::FORBIDDEN,
        PipelineError::Unknown(_)
        | PipelineError::UnknownPlugin { .. }
        | PipelineError::UnknownCheckpoint { .. }
        | PipelineError::NoBuild(_) => StatusCode::NOT_FOUND,
        PipelineError::Version(_)
        | PipelineError::Document(_)
        | PipelineError::Flush(_)
        | PipelineError::CleanUp { .. }
        | PipelineError::CleanUpAfterRestore { .. }
        | PipelineError::Overtaken(_)
        | PipelineError::Transfer(_)
        | PipelineError::Building(_)
        | PipelineError::Switching(_)
        | PipelineError::Changed(_)
        | PipelineError::OtherVersion { .. }
        | PipelineError::Crashed { .. } => StatusCode::CONFLICT,
        PipelineError::Pause(error) => pauses::pause_failed(error),
        PipelineError::Reset(error) => pauses::reset_failed(error),
        PipelineError::Check(error) => check_failed(error),
    };
    let problems = if let PipelineError::Problems(problems) = error { problems } else { Vec::new() };
    (status, Json(ErrorBody { error: text, problems, needs_signature: false })).into_response()
}

#[cfg(test)]
mod tests {
    use millstream_broker::admin::TopicError;
    use millstream_broker::metadata::{ProposeError, Rejection};
    use millstream_pipelines::CheckError;

    use super::*;
    use crate::broker_backend::{document_error, topic_error};

    #[test]
    fn an_error_that_may_pass_is_answered_as_unavailable_with_its_cause() {
        let source = topic_error(ProposeError::NotController { leader: None }.into());
        let error = PipelineError::Topic { name: "t".to_owned(), source };
        assert!(error.to_string().ends_with("no controller accepted the command"), "{error}");
        assert_eq!(pipeline_failed(error).status(), StatusCode::SERVICE_UNAVAILABLE);
        // An automatic rollback was not recorded if there was no thread to check the pipeline: it must be retried.
        let no_thread = PipelineError::Check(CheckError::Thread(std::io::Error::other("no thread")));
        assert!(no_thread.may_pass());
        assert_eq!(pipeline_failed(no_thread).status(), StatusCode::SERVICE_UNAVAILABLE);
        let source = topic_error(TopicError::Unknown("t".to_owned()));
        let refused = PipelineError::Topic { name: "t".to_owned(), source };
        assert_eq!(pipeline_failed(refused).status(), StatusCode::UNPROCESSABLE_ENTITY);
        let too_large = PipelineError::Write(document_error(Rejection::DocumentTooLarge { bytes: 9 }.into()));
        assert_eq!(pipeline_failed(too_large).status(), StatusCode::UNPROCESSABLE_ENTITY);
        let changed = pipeline_failed(PipelineError::Changed("p".to_owned()));
        assert_eq!(changed.status(), StatusCode::CONFLICT);
    }
}
