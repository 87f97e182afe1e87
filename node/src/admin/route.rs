//! The routes of the admin listener, each with the permission that a client needs. Every handler belongs to a route in
//! this table, and each route has its path and its types in `millstream_api::route`.
//! The [`Gate`] checks each request before its body is read.

use std::marker::PhantomData;
use std::sync::Arc;

use axum::handler::Handler;
use axum::http::StatusCode;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router, middleware};
use millstream_api::openapi::{self, Description};
use millstream_api::route::{self as api, Endpoint, Method};
use millstream_broker::security::acl::Operation;
use millstream_runtime::limits::COMPONENT_BYTES_MAX;

use super::body;
use super::gate::{self, Gate};
use super::parts::AdminParts;
use super::typed::Handles;

pub(super) const HEALTHZ: Guarded<api::Healthz> = needs(Needs::Nothing);
pub(super) const READYZ: Guarded<api::Readyz> = needs(Needs::Nothing);
pub(super) const METRICS: Guarded<api::Metrics> = needs(DESCRIBE);
pub(super) const OPENAPI: Guarded<api::GetOpenApi> = needs(Needs::Login);
pub(super) const STATUS: Guarded<api::GetStatus> = needs(WATCH);
/// The handlers require DESCRIBE on the selected things, and leave out the others.
pub(super) const HISTORY: Guarded<api::GetHistory> = needs(Needs::Login);
pub(super) const TRAFFIC: Guarded<api::GetTraffic> = needs(Needs::Login);
pub(super) const GRAPH: Guarded<api::GetGraph> = needs(Needs::Pipeline(Operation::Describe));
/// The handler also requires the permissions for everything that the demo uses.
pub(super) const START_DEMO: Guarded<api::StartDemo> = needs(AUTHOR);
/// The handler also requires DELETE on the demo's topics.
pub(super) const REMOVE_DEMO: Guarded<api::RemoveDemo> = needs(Needs::Pipeline(Operation::Delete));
pub(super) const LOGS: Guarded<api::GetLogs> = needs(WATCH);
/// The handler also requires READ on the topics whose records it shows.
pub(super) const TAP: Guarded<api::Tap> = needs(WATCH);
pub(super) const STATE: Guarded<api::ListState> = needs(WATCH);
/// The handler also requires READ on the topics that the stage reads.
pub(super) const STORE: Guarded<api::ReadStore> = needs(WATCH);
pub(super) const TOPICS: Guarded<api::ListTopics> = needs(DESCRIBE);
pub(super) const GROWTH: Guarded<api::CheckGrowth> = needs(WATCH);

/// The handler leaves out the topics that the client may not describe.
pub(super) const TOPIC_LIST: Guarded<api::SearchTopics> = needs(Needs::Login);
/// The handler requires CREATE on the topic in the body.
pub(super) const CREATE_TOPIC: Guarded<api::CreateTopic> = needs(Needs::Login);
pub(super) const TOPIC: Guarded<api::GetTopic> = needs(Needs::Topic(Operation::Describe));
pub(super) const DELETE_TOPIC: Guarded<api::DeleteTopic> = needs(Needs::Topic(Operation::Delete));
pub(super) const TOPIC_SETTINGS: Guarded<api::GetTopicSettings> =
    needs(Needs::Topic(Operation::DescribeConfigs));
pub(super) const CHANGE_TOPIC_SETTINGS: Guarded<api::ChangeTopicSettings> =
    needs(Needs::Topic(Operation::AlterConfigs));
pub(super) const ADD_PARTITIONS: Guarded<api::AddPartitions> = needs(Needs::Topic(Operation::Alter));

/// The brokers leave out the groups that the client may not list.
pub(super) const GROUPS: Guarded<api::ListGroups> = needs(Needs::Login);
pub(super) const GROUP: Guarded<api::GetGroup> = needs(Needs::Group(Operation::Describe));
pub(super) const DELETE_GROUP: Guarded<api::DeleteGroup> = needs(Needs::Group(Operation::Delete));
/// The handler also requires READ on the topics.
pub(super) const RESET_GROUP: Guarded<api::ResetGroup> = needs(Needs::Group(Operation::Read));

pub(super) const READ_RECORDS: Guarded<api::ReadRecords> = needs(CONSUME);
pub(super) const READ_RECORD: Guarded<api::ReadRecord> = needs(CONSUME);
pub(super) const FOLLOW: Guarded<api::FollowTopic> = needs(CONSUME);
pub(super) const SEARCH: Guarded<api::SearchTopic> = needs(CONSUME);
pub(super) const EXPORT: Guarded<api::ExportTopic> = needs(CONSUME);
pub(super) const SEND_RECORDS: Guarded<api::SendRecords> =
    Guarded { body: Some(Body::Records), ..needs(PRODUCE) };

/// The handler leaves out the topics that the client may not read.
pub(super) const LETTER_TOPICS: Guarded<api::ListLetterTopics> = needs(Needs::Login);
pub(super) const LETTER_TOPIC: Guarded<api::GetLetterTopic> = needs(CONSUME);
pub(super) const LETTERS: Guarded<api::ListLetters> = needs(CONSUME);
/// The brokers also require READ on the group that remembers replays, and WRITE on the topics of the records.
pub(super) const REPLAY: Guarded<api::ReplayLetters> =
    Guarded { body: Some(Body::Records), ..needs(CONSUME) };

pub(super) const PLUGINS: Guarded<api::ListUploads> = needs(DESCRIBE);
pub(super) const UPLOAD: Guarded<api::Upload> = Guarded { body: Some(Body::Component), ..needs(AUTHOR) };
pub(super) const ADD_UPLOAD: Guarded<api::AddUpload> =
    Guarded { body: Some(Body::Component), ..needs(AUTHOR) };
pub(super) const INSPECT: Guarded<api::InspectUpload> = needs(AUTHOR);

pub(super) const PIPELINE_SCHEMA: Guarded<api::GetPipelineSchema> = needs(Needs::Login);
/// The file has the configurations of plugins, and the values of variables.
pub(super) const PIPELINE_FILE: Guarded<api::GetPipelineFile> = needs(Needs::Pipeline(Operation::Read));
pub(super) const PIPELINES: Guarded<api::ListPipelines> = needs(WATCH);
/// The handler also requires the permissions for everything that the pipeline in the body uses.
pub(super) const APPLY: Guarded<api::Apply> = needs(AUTHOR);
pub(super) const VALIDATE: Guarded<api::Validate> = needs(AUTHOR);
pub(super) const CHECK_CONNECTIONS: Guarded<api::CheckConnections> = needs(AUTHOR);
pub(super) const TRY_STAGE: Guarded<api::TryStage> = needs(AUTHOR);
pub(super) const PLAN: Guarded<api::PlanPipeline> =
    Guarded { body: Some(Body::WithComponents), ..needs(AUTHOR) };
pub(super) const REMOVE: Guarded<api::DeletePipeline> = needs(Needs::Pipeline(Operation::Delete));

pub(super) const PAUSE: Guarded<api::Pause> = needs(CHANGE);
pub(super) const RESUME: Guarded<api::Resume> = needs(CHANGE);
pub(super) const FLUSH: Guarded<api::Flush> = needs(Needs::PipelineAndTopics);
pub(super) const RESET: Guarded<api::Reset> = needs(Needs::PipelineAndTopics);
pub(super) const PAUSE_STAGE: Guarded<api::PauseStage> = needs(CHANGE);
pub(super) const FLUSH_STAGE: Guarded<api::FlushStage> = needs(Needs::PipelineAndTopics);
pub(super) const RESUME_STAGE: Guarded<api::ResumeStage> = needs(CHANGE);
pub(super) const RESET_STAGE: Guarded<api::ResetStage> = needs(Needs::PipelineAndTopics);

pub(super) const VERSIONS: Guarded<api::ListVersions> = needs(WATCH);
pub(super) const DEPLOY: Guarded<api::Deploy> = needs(Needs::PipelineAndTopics);
pub(super) const ROLL_BACK: Guarded<api::RollBack> = needs(Needs::PipelineAndTopics);
pub(super) const PROMOTE: Guarded<api::Promote> = needs(Needs::PipelineAndTopics);
pub(super) const APPROVE: Guarded<api::Approve> = needs(Needs::PipelineAndTopics);
pub(super) const REJECT: Guarded<api::Reject> = needs(CHANGE);

/// The handler leaves out what the client may not see. `limits set` reads this first, and its refusal must name ALTER.
pub(super) const LIMITS: Guarded<api::ListLimits> = needs(Needs::Login);
pub(super) const SET_LIMITS: Guarded<api::SetLimits> = needs(ALTER);
pub(super) const DELETE_LIMITS: Guarded<api::DeleteLimits> = needs(ALTER);

pub(super) const CLUSTER: Guarded<api::GetCluster> = needs(DESCRIBE);
pub(super) const START_MOVES: Guarded<api::StartMoves> = needs(ALTER);
pub(super) const CANCEL_MOVES: Guarded<api::CancelMoves> = needs(ALTER);
pub(super) const PLAN_MOVES: Guarded<api::PlanMoves> = needs(DESCRIBE);
pub(super) const LIFT_THROTTLE: Guarded<api::LiftThrottle> = needs(ALTER);
pub(super) const ELECT: Guarded<api::Elect> = needs(ALTER);
pub(super) const REMOVE_BROKER: Guarded<api::RemoveBroker> = needs(ALTER);
pub(super) const CONTROLLERS: Guarded<api::GetControllers> = needs(DESCRIBE);
pub(super) const CHOOSE_CONTROLLERS: Guarded<api::ChooseControllers> = needs(ALTER);
/// An invitation lets a new broker join, and a broker can read and change everything. So ALTER is not enough.
pub(super) const INVITE: Guarded<api::Invite> = needs(Needs::Cluster(Operation::ClusterAction));

pub(super) const SESSION: Guarded<api::GetSession> = needs(Needs::OptionalLogin);
pub(super) const LOG_IN: Guarded<api::LogIn> = needs(Needs::Login);
pub(super) const LOG_OUT: Guarded<api::LogOut> = needs(Needs::Login);
/// For tokens of other users, the handlers also require ALTER on the cluster.
pub(super) const TOKENS: Guarded<api::ListTokens> = needs(Needs::Login);
pub(super) const REVOKE_TOKEN: Guarded<api::RevokeToken> = needs(Needs::Login);

pub(super) const USERS: Guarded<api::ListUsers> = needs(DESCRIBE);
pub(super) const CREATE_USER: Guarded<api::CreateUser> = needs(ALTER);
pub(super) const SET_PASSWORD: Guarded<api::SetPassword> = needs(ALTER);
pub(super) const DELETE_USER: Guarded<api::DeleteUser> = needs(ALTER);

pub(super) const ACLS: Guarded<api::ListAcls> = needs(DESCRIBE);
pub(super) const ADD_ACLS: Guarded<api::AddAcls> = needs(ALTER);
pub(super) const REMOVE_ACLS: Guarded<api::RemoveAcls> = needs(ALTER);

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
/// Enough for two of the largest components in base64.
const PLAN_BYTES_MAX: usize = 3 * COMPONENT_BYTES_MAX;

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

/// The route `E`, with the permission that requests need.
pub(super) struct Guarded<E> {
    needs: Needs,
    /// None if the method decides.
    body: Option<Body>,
    endpoint: PhantomData<E>,
}

const fn needs<E>(needs: Needs) -> Guarded<E> {
    Guarded { needs, body: None, endpoint: PhantomData }
}

/// A route that is served.
#[derive(Debug, Clone, Copy)]
pub(super) struct Route {
    description: Description,
    pub(super) needs: Needs,
    body: Body,
}

impl Route {
    /// Returns true if requests change something. The audit log contains each of these requests, except those
    /// that write records.
    pub(super) fn is_change(&self) -> bool {
        self.description.method != Method::Get && self.needs != DESCRIBE && self.needs != PRODUCE
    }
}

/// Handlers, each with its route.
#[derive(Default)]
pub(super) struct Routes(Vec<(Route, MethodRouter<AdminParts>)>);

impl Routes {
    pub(super) fn serve<E: Endpoint, H, T, Args>(mut self, route: Guarded<E>, handler: H) -> Self
    where
        H: Handler<T, AdminParts> + Handles<E, Args>,
        T: 'static,
    {
        let method = filter_of(E::METHOD);
        let body = if matches!(E::METHOD, Method::Post | Method::Put) { Body::Json } else { Body::Unread };
        let body = route.body.unwrap_or(body);
        self.0.push((Route { description: E::description(), needs: route.needs, body }, on(method, handler)));
        self
    }

    /// Returns the OpenAPI document of these routes.
    pub(super) fn openapi(&self) -> serde_json::Value {
        openapi::document(self.0.iter().map(|(route, _)| (route.description, route.needs.text())).collect())
    }

    /// Passes a value to all handlers that were added before.
    pub(super) fn with<E: Clone + Send + Sync + 'static>(self, shared: &E) -> Self {
        let pass = |(route, handler): (Route, MethodRouter<AdminParts>)| {
            (route, handler.route_layer(Extension(shared.clone())))
        };
        Self(self.0.into_iter().map(pass).collect())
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
        let json = middleware::from_fn_with_state(JSON_BYTES_MAX, body::read_whole);
        let component = middleware::from_fn_with_state(COMPONENT_BYTES_MAX, body::read_whole);
        let few_uploads = middleware::from_fn_with_state(body::upload_permits(), body::limit_uploads);
        let with_components = middleware::from_fn_with_state(PLAN_BYTES_MAX, body::read_whole);
        let few_plans = middleware::from_fn_with_state(body::upload_permits(), body::limit_uploads);
        let records = middleware::from_fn_with_state(RECORDS_BYTES_MAX, body::read_whole);
        let few_records = middleware::from_fn_with_state(body::records_permits(), body::limit_uploads);
        let mut router = Router::new();
        for (route, handler) in self.0 {
            let handler = match route.body {
                Body::Unread => handler,
                Body::Json => handler.route_layer(json.clone()),
                Body::Records => handler.route_layer(records.clone()).route_layer(few_records.clone()),
                Body::Component => handler.route_layer(component.clone()).route_layer(few_uploads.clone()),
                Body::WithComponents => {
                    handler.route_layer(with_components.clone()).route_layer(few_plans.clone())
                }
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
        super::super::routes().0.into_iter().map(|(route, _)| route).collect()
    }

    #[test]
    fn the_openapi_document_has_each_route_and_no_other() {
        let document = super::super::routes().openapi();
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
            "/v1/cluster/invitations",
            "/v1/cluster/moves/plan",
            "/v1/demo/{pipeline}",
            "/v1/login",
            "/v1/login",
            "/v1/pipelines/{pipeline}",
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
