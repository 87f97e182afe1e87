//! The routes of the admin listener, each with the permission that a client needs. Every handler belongs to a route in
//! this table, and each route has its path and its types in `millstream_api::route`.
//! The [`Gate`] checks each request before its body is read.

use std::sync::Arc;

use axum::extract::Request;
use axum::handler::Handler;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Router, middleware};
use futures_util::future::BoxFuture;
use millstream_api::openapi::{self, Description};
use millstream_api::route::{self as api, Endpoint, Method};
use millstream_broker::security::acl::Operation;
use millstream_runtime::limits::PLUGIN_BYTES_MAX;

use super::gate::{self, Gate};
use super::parts::AdminParts;
use super::slots::Slots;
use super::typed::Handles;
use super::{
    acls, backups, body, builds, cluster, dead_letters, demo, diff, graph, groups, health, history, limits,
    login, logs, metrics, pauses, pipeline_file, plan, records, session, sql, state, tap, topics, uploads,
    users, versions,
};

pub(super) fn routes() -> Routes {
    pipeline_routes().merge(broker_routes())
}

/// Returns the routes that a worker serves, too.
pub(super) fn pipeline_routes() -> Routes {
    Routes::default()
        .serve(api::Healthz, Needs::Nothing, super::is_alive)
        .serve(api::Readyz, Needs::Nothing, super::is_ready)
        .serve(api::Metrics, DESCRIBE, metrics::metrics)
        .serve(api::GetOpenApi, Needs::Login, super::openapi)
        .serve(api::GetStatus, WATCH, super::status)
        // The handlers require DESCRIBE on the selected things, and leave out the others.
        .serve(api::GetHistory, Needs::Login, history::history)
        .serve(api::GetTraffic, Needs::Login, history::traffic)
        .serve(api::GetGraph, Needs::Pipeline(Operation::Describe), graph::graph)
        .serve(api::GetLogs, WATCH, logs::logs)
        // The handler also requires READ on the topics whose records it shows.
        .serve(api::Tap, WATCH, tap::tap)
        .serve(api::ListState, WATCH, state::list)
        // The handler also requires READ on the topics that the stage reads.
        .serve(api::ReadStore, WATCH, state::entries)
        .serve(api::ListTopics, DESCRIBE, super::topics)
        .serve(api::CheckGrowth, WATCH, super::growth)
        // The handler leaves out the topics that the client may not describe.
        .serve(api::SearchTopics, Needs::Login, topics::list)
        .serve(api::GetTopic, Needs::Topic(Operation::Describe), topics::describe)
        .serve(api::GetTopicSettings, Needs::Topic(Operation::DescribeConfigs), topics::settings::describe)
        // The brokers leave out the groups that the client may not list.
        .serve(api::ListGroups, Needs::Login, groups::list)
        .serve(api::GetGroup, Needs::Group(Operation::Describe), groups::describe)
        .serve(api::ReadRecords, CONSUME, records::read_page)
        .serve(api::ReadRecord, CONSUME, records::read_one)
        .serve(api::FollowTopic, CONSUME, records::follow::follow)
        .serve(api::SearchTopic, CONSUME, records::search::search)
        .serve(api::ExportTopic, CONSUME, records::search::export)
        .serve(api::GetTopicColumns, CONSUME, sql::columns)
        // The handlers require READ on the topics of the query.
        .serve(api::AskSql, Needs::Login, sql::ask)
        .serve(api::DraftSqlPipeline, AUTHOR, sql::pipeline)
        .serve_large(api::SendRecords, PRODUCE, Body::Records, records::send_records)
        // The handler leaves out the topics that the client may not read.
        .serve(api::ListLetterTopics, Needs::Login, dead_letters::list_topics)
        .serve(api::GetLetterTopic, CONSUME, dead_letters::describe_topic)
        .serve(api::ListLetters, CONSUME, dead_letters::list_letters)
        // The brokers also require READ on the group that remembers replays, and WRITE on the topics of the records.
        .serve_large(api::ReplayLetters, CONSUME, Body::Records, dead_letters::requests::replay)
        .serve(api::ListUploads, DESCRIBE, uploads::list)
        .serve_large(api::Upload, AUTHOR, Body::Component, uploads::upload)
        .serve_large(api::AddUpload, AUTHOR, Body::Component, uploads::add)
        .serve(api::InspectUpload, AUTHOR, uploads::inspect)
        .serve(api::GetPipelineSchema, Needs::Login, pipeline_file::schema)
        // The file has the configurations of plugins, and the values of variables.
        .serve(api::GetPipelineFile, Needs::Pipeline(Operation::Read), pipeline_file::file)
        .serve(api::ListPipelines, WATCH, super::pipelines)
        // The handler also requires the permissions for everything that the pipeline in the body uses.
        .serve(api::Apply, AUTHOR, super::apply)
        .serve(api::Validate, AUTHOR, super::validate)
        .serve(api::CheckConnections, AUTHOR, super::check_connections)
        .serve(api::TryStage, AUTHOR, pipeline_file::try_stage)
        .serve_large(api::PlanPipeline, AUTHOR, Body::WithComponents, plan::plan)
        .serve(api::DeletePipeline, Needs::Pipeline(Operation::Delete), super::remove)
        .serve(api::GetLeftovers, Needs::Pipeline(Operation::Delete), super::leftovers)
        .serve(api::CleanUpPipeline, Needs::Pipeline(Operation::Delete), super::clean_up)
        .serve(api::Pause, CHANGE, pauses::set_paused::<true>)
        .serve(api::Resume, CHANGE, pauses::set_paused::<false>)
        .serve(api::Flush, Needs::PipelineAndTopics, pauses::flush)
        .serve(api::Acknowledge, CHANGE, pauses::acknowledge)
        .serve(api::Reset, Needs::PipelineAndTopics, pauses::reset)
        .serve(api::PauseStage, CHANGE, pauses::set_paused::<true>)
        .serve(api::FlushStage, Needs::PipelineAndTopics, pauses::flush)
        .serve(api::ResumeStage, CHANGE, pauses::set_paused::<false>)
        .serve(api::AcknowledgeStage, CHANGE, pauses::acknowledge)
        .serve(api::ResetStage, Needs::PipelineAndTopics, pauses::reset)
        .merge(build_routes())
        .serve(api::ListVersions, WATCH, versions::list)
        .serve(api::Deploy, Needs::PipelineAndTopics, versions::deploy)
        .serve(api::DiffPlugin, Needs::PipelineAndTopics, diff::diff)
        .serve(api::RollBack, Needs::PipelineAndTopics, versions::roll_back)
        .serve(api::Promote, Needs::PipelineAndTopics, versions::promote)
        .serve(api::Approve, Needs::PipelineAndTopics, versions::approve)
        .serve(api::Reject, CHANGE, versions::reject)
        // The handler leaves out what the client may not see. `limits set` reads this first, and its refusal must name ALTER.
        .serve(api::ListLimits, Needs::Login, limits::list)
        .serve(api::SetLimits, ALTER, limits::set)
        .serve(api::DeleteLimits, ALTER, limits::delete)
        .serve(api::GetSession, Needs::OptionalLogin, session::session)
}

fn build_routes() -> Routes {
    Routes::default()
        // The handler also requires what a tap of the stage does.
        .serve(api::Explain, WATCH, super::explain::explain)
        .serve(api::ListCheckpoints, Needs::Pipeline(Operation::Describe), builds::list_checkpoints)
        .serve(api::OrderQueue, Needs::PipelineAndTopics, state::order_queue)
        .serve(api::TakeCheckpoint, Needs::PipelineAndTopics, builds::take_checkpoint)
        .serve(api::DeleteCheckpoint, CHANGE, builds::delete_checkpoint)
        .serve(api::Rebuild, Needs::PipelineAndTopics, builds::rebuild)
        // The failure of a stage may quote its input. The handler also requires READ on the topics whose rows it shows.
        .serve(api::GetBuild, Needs::PipelineAndTopics, builds::describe)
        .serve(api::PromoteBuild, Needs::PipelineAndTopics, builds::promote)
        .serve(api::AbortBuild, CHANGE, builds::abort)
}

/// Returns the routes that a worker refuses.
pub(super) fn broker_routes() -> Routes {
    Routes::default()
        // The handler also requires the permissions for everything that the demo uses.
        .serve(api::StartDemo, AUTHOR, demo::start)
        // The handler also requires DELETE on the demo's topics.
        .serve(api::RemoveDemo, Needs::Pipeline(Operation::Delete), demo::remove)
        // The handler requires CREATE on the topic in the body.
        .serve(api::CreateTopic, Needs::Login, topics::changes::create)
        .serve(api::DeleteTopic, Needs::Topic(Operation::Delete), topics::changes::delete)
        .serve(
            api::ChangeTopicSettings,
            Needs::Topic(Operation::AlterConfigs),
            topics::changes::change_settings,
        )
        .serve(api::AddPartitions, Needs::Topic(Operation::Alter), topics::changes::add_partitions)
        .serve(api::DeleteGroup, Needs::Group(Operation::Delete), groups::changes::delete)
        // The handler also requires READ on the topics.
        .serve(api::ResetGroup, Needs::Group(Operation::Read), groups::changes::reset)
        .serve(api::GetCluster, DESCRIBE, health::health)
        .serve(api::StartMoves, ALTER, cluster::start)
        .serve(api::CancelMoves, ALTER, cluster::cancel)
        .serve(api::PlanMoves, DESCRIBE, cluster::plan)
        .serve(api::LiftThrottle, ALTER, cluster::lift_throttle)
        .serve(api::Elect, ALTER, cluster::elect)
        .serve(api::RemoveBroker, ALTER, cluster::remove)
        .serve(api::GetControllers, DESCRIBE, cluster::controllers)
        .serve(api::ChooseControllers, ALTER, cluster::choose_controllers)
        // An invitation lets a new broker join, and a broker can read and change everything. So ALTER is not enough.
        .serve(api::Invite, Needs::Cluster(Operation::ClusterAction), cluster::invite)
        .serve(api::GetBackupStatus, DESCRIBE, backups::status)
        // A client names any bucket or directory. A backup has all data, and a restore brings users and code.
        .serve(api::ListBackups, Needs::Cluster(Operation::ClusterAction), backups::list)
        // The handler also requires ALTER on the cluster.
        .serve(api::StartBackupJob, Needs::Cluster(Operation::ClusterAction), backups::start)
        .serve(api::CancelBackupJob, ALTER, backups::cancel)
        .serve(api::LogIn, Needs::Login, login::log_in)
        .serve(api::LogOut, Needs::Login, login::log_out)
        // For tokens of other users, the handlers also require ALTER on the cluster.
        .serve(api::ListTokens, Needs::Login, login::list)
        .serve(api::RevokeToken, Needs::Login, login::revoke)
        .serve(api::ListUsers, DESCRIBE, users::list)
        .serve(api::CreateUser, ALTER, users::create)
        .serve(api::SetPassword, ALTER, users::set_password)
        .serve(api::DeleteUser, ALTER, users::delete)
        .serve(api::ListAcls, DESCRIBE, acls::list)
        .serve(api::AddAcls, ALTER, acls::add)
        .serve(api::RemoveAcls, ALTER, acls::remove)
}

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
/// The permissions to read and to write the topic in the path.
const CONSUME: Needs = Needs::Topic(Operation::Read);
const PRODUCE: Needs = Needs::Topic(Operation::Write);

/// Enough for a record of one mebibyte, however JSON has to escape it.
const RECORDS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Enough for a pipeline file of one mebibyte with the overhead of JSON.
const JSON_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Enough for the largest plugin in base64.
const PLAN_BYTES_MAX: usize = PLUGIN_BYTES_MAX / 2 * 3;

/// The permission that a request needs if the listener authenticates its clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Needs {
    /// Probes are answered without a login.
    Nothing,
    /// A client that sends no password or token is let in as nobody, and so learns that it has to log in.
    OptionalLogin,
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
    /// The client must have permission for this operation on the topic in the path.
    Topic(Operation),
    /// The client must have permission for this operation on the group in the query parameter `name`.
    Group(Operation),
}

impl Needs {
    /// Describes the permission for the OpenAPI document; none if no login is needed.
    fn text(self) -> Option<String> {
        Some(match self {
            Self::Nothing => return None,
            Self::OptionalLogin => {
                "Without a password or a token, the answer says only how to log in.".to_owned()
            }
            Self::Login => "Needs a login.".to_owned(),
            Self::Cluster(operation) => format!("Needs {operation} on the cluster."),
            Self::AnyPipeline(operation) => {
                format!("Needs at least {operation} on a pipeline, or on the cluster.")
            }
            Self::Pipeline(operation) => {
                format!("Needs {operation} on the pipeline, or ALTER on the cluster.")
            }
            Self::PipelineAndTopics => {
                "Needs ALTER on the pipeline, and the permissions that the pipeline uses.".to_owned()
            }
            Self::Topic(operation) => format!("Needs {operation} on the topic."),
            Self::Group(operation) => format!("Needs {operation} on the group."),
        })
    }
}

/// The kind of a request's body. Unless it is `Unread`, the whole body is read before the handler runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Body {
    Unread,
    Json,
    Records,
    Component,
    /// JSON that has components in it.
    WithComponents,
}

/// A route that is served.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    description: Description,
    pub(super) needs: Needs,
    body: Body,
}

impl Route {
    /// Returns true if requests may wait in the node's queue of checks.
    pub(super) fn may_check_plugins(&self) -> bool {
        matches!(self.needs, AUTHOR | Needs::PipelineAndTopics)
    }

    /// Returns true if requests change something. The audit log contains each of these requests, except those
    /// that write records.
    pub(super) fn is_change(&self) -> bool {
        self.description.method != Method::Get && self.needs != DESCRIBE && self.needs != PRODUCE
    }
}

/// A handler without its type. axum's services are then compiled once, not for each route.
#[derive(Clone)]
struct AnyHandler(Arc<dyn Fn(Request, AdminParts) -> BoxFuture<'static, Response> + Send + Sync>);

impl Handler<(), AdminParts> for AnyHandler {
    type Future = BoxFuture<'static, Response>;

    fn call(self, request: Request, parts: AdminParts) -> Self::Future {
        self.0(request, parts)
    }
}

/// Handlers, each with its route.
#[derive(Default)]
pub(super) struct Routes(Vec<(Route, MethodRouter<AdminParts>)>);

impl Routes {
    fn serve<E: Endpoint, H, T: 'static, Args>(self, route: E, needs: Needs, handler: H) -> Self
    where
        H: Handler<T, AdminParts> + Handles<E, Args>,
    {
        let body = if matches!(E::METHOD, Method::Post | Method::Put) { Body::Json } else { Body::Unread };
        self.serve_large(route, needs, body, handler)
    }

    /// Adds a route whose body has other limits than JSON has.
    fn serve_large<E: Endpoint, H, T: 'static, Args>(
        mut self,
        _: E,
        needs: Needs,
        body: Body,
        handler: H,
    ) -> Self
    where
        H: Handler<T, AdminParts> + Handles<E, Args>,
    {
        let handler =
            AnyHandler(Arc::new(move |request, parts| Box::pin(handler.clone().call(request, parts))));
        self.0
            .push((Route { description: E::description(), needs, body }, on(filter_of(E::METHOD), handler)));
        self
    }

    /// Returns the OpenAPI document of these routes.
    pub(super) fn openapi(&self) -> serde_json::Value {
        openapi::document(self.0.iter().map(|(route, _)| (route.description, route.needs.text())).collect())
    }

    /// Replaces each handler by a refusal.
    pub(super) fn refused(self, why: &'static str) -> Self {
        let refuse = |(route, _): (Route, MethodRouter<AdminParts>)| {
            let refusal = move || async move { super::failed(StatusCode::NOT_FOUND, why) };
            (route, on(filter_of(route.description.method), refusal))
        };
        Self(self.0.into_iter().map(refuse).collect())
    }

    pub(super) fn merge(mut self, others: Self) -> Self {
        self.0.extend(others.0);
        self
    }

    /// Returns the router, in which the gate checks each request first.
    pub(super) fn behind(self, gate: &Arc<Gate>) -> Router<AdminParts> {
        let whole = |bytes_max: usize| middleware::from_fn_with_state(bytes_max, body::read_whole);
        let few = |count| middleware::from_fn_with_state(Arc::new(Slots::new(count)), body::limit_uploads);
        let [uploads, plans, records] =
            [body::UPLOADS_MAX, body::UPLOADS_MAX, body::RECORD_UPLOADS_MAX].map(few);
        let mut router = Router::new();
        for (route, handler) in self.0 {
            let handler = match route.body {
                Body::Unread => handler,
                Body::Json => handler.route_layer(whole(JSON_BYTES_MAX)),
                Body::Records => handler.route_layer(whole(RECORDS_BYTES_MAX)).route_layer(records.clone()),
                Body::Component => handler.route_layer(whole(PLUGIN_BYTES_MAX)).route_layer(uploads.clone()),
                Body::WithComponents => handler.route_layer(whole(PLAN_BYTES_MAX)).route_layer(plans.clone()),
            };
            let check = middleware::from_fn_with_state((Arc::clone(gate), route), gate::check);
            router = router.route(route.description.path, handler.route_layer(check));
        }
        router
    }
}

fn filter_of(method: Method) -> MethodFilter {
    match method {
        Method::Get => MethodFilter::GET,
        Method::Post => MethodFilter::POST,
        Method::Put => MethodFilter::PUT,
        Method::Delete => MethodFilter::DELETE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Route> {
        routes().0.into_iter().map(|(route, _)| route).collect()
    }

    #[test]
    fn the_openapi_document_has_each_route_and_no_other() {
        let document = routes().openapi();
        for Route { description: Description { id, method, path, .. }, .. } in all() {
            let method = format!("{method:?}").to_lowercase();
            assert_eq!(document["paths"][path][&method]["operationId"], id, "{method} {path}");
        }
        let served: Vec<&str> = all().iter().map(|route| route.description.id).collect();
        for described in api::all() {
            assert!(served.contains(&described.id), "{} is not served", described.id);
        }
    }

    /// A client that may only describe can change nothing except its own tokens.
    #[test]
    fn each_change_needs_alter() {
        let mut others = Vec::new();
        for Route { description: Description { method, path, .. }, needs, .. } in all() {
            let alters = matches!(needs, ALTER | AUTHOR | CHANGE | Needs::PipelineAndTopics);
            let is_as_in_kafka = matches!(needs, Needs::Topic(operation) | Needs::Group(operation) if operation != Operation::Describe);
            if method != Method::Get && !alters && !is_as_in_kafka {
                others.push(path);
            }
        }
        others.sort_unstable();
        let expected = [
            "/v1/backups/jobs",
            "/v1/cluster/invitations",
            "/v1/cluster/moves/plan",
            "/v1/demo/{pipeline}",
            "/v1/login",
            "/v1/login",
            // These two need DELETE on the pipeline.
            "/v1/pipelines/{pipeline}",
            "/v1/pipelines/{pipeline}/clean-up",
            "/v1/sql",
            "/v1/tokens/{id}",
            "/v1/topics",
        ];
        assert_eq!(others, expected);
    }

    #[test]
    fn only_probes_need_no_login() {
        let open = all().into_iter().filter(|route| route.needs == Needs::Nothing);
        assert_eq!(open.map(|route| route.description.path).collect::<Vec<_>>(), ["/healthz", "/readyz"]);
    }

    /// The gate finds the pipeline by the name of this parameter.
    #[test]
    fn a_route_that_needs_what_a_pipeline_uses_names_it() {
        for route in
            all().iter().filter(|route| matches!(route.needs, Needs::Pipeline(_) | Needs::PipelineAndTopics))
        {
            assert!(route.description.path.contains("{pipeline}"), "{}", route.description.path);
        }
    }
}
