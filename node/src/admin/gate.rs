//! The gate in front of all handlers: logs the client in, checks its permissions, and writes the audit log.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::rejection::RawPathParamsRejection;
use axum::extract::{Query, RawPathParams, Request, State};
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use millstream_broker::clock::{SharedClock, SystemClock};
use millstream_broker::config::SecurityProtocol;
use millstream_broker::ids::Principal;
use millstream_broker::run::AdminSecurity;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::{Operation, ResourceType};
use tokio::sync::Semaphore;

use super::audit::{Audit, AuditedRequest};
use super::credentials::Credentials;
use super::hidden_names::HiddenNames;
use super::parts::{AdminParts, Host};
use super::request_place::RequestPlace;
use super::route::{Needs, Route};
use super::team_access::permit_topics;
use super::{Refused, SCRIPT_HEADER, failed, refused, tokens};

/// The number of passwords that are checked at the same time. Each check takes milliseconds of a core. Kafka clients
/// that log in with passwords need the same cores, and must not wait because somebody guesses passwords here.
const PASSWORD_CHECKS_MAX: usize = 4;

/// The other end of a connection. The server adds it to each request.
#[derive(Debug, Clone)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// Named by the client's certificate.
    pub(super) principal: Option<Principal>,
}

/// Marks the answer to a failed login. The server waits for this time before it sends the answer.
#[derive(Debug, Clone, Copy)]
pub(super) struct FailedLogin(pub(super) Duration);

/// The way in which a client has logged in.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Login {
    /// The listener has no security: everyone may do everything.
    Open,
    /// A client without a login, on a route that needs none.
    Nobody,
    Certificate(Principal),
    /// `user_version` is the version of the document with the password.
    Password {
        principal: Principal,
        user_version: u64,
    },
    Token {
        principal: Principal,
        id: String,
    },
}

/// The client of a request that the gate has let in. Handlers get it as an extension of the request.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) host: Host,
    pub(super) login: Login,
    pub(super) address: IpAddr,
}

impl Caller {
    /// Returns false if the user was deleted or got another password after the login, or if the token has expired or
    /// was revoked. A login with a certificate is valid as long as the connection.
    pub(super) fn is_logged_in(&self) -> bool {
        let Some(image) = self.host.own().map(|broker| broker.metadata().image()) else { return true };
        match &self.login {
            Login::Open | Login::Nobody | Login::Certificate(_) => true,
            Login::Password { principal, user_version } => {
                tokens::user_version(&image, principal.name()) == Some(*user_version)
            }
            Login::Token { id, .. } => tokens::find_id(&image, id, SystemClock::shared().wall_ms()).is_some(),
        }
    }

    pub(super) fn audited(&self, method: Method, path: String, is_change: bool) -> AuditedRequest {
        let principal = self.kafka_principal().to_string();
        AuditedRequest { principal, address: self.address, method, path, is_change, status: None }
    }

    /// Returns None if the listener has no security, and for probes.
    pub(super) fn principal(&self) -> Option<&Principal> {
        match &self.login {
            Login::Open | Login::Nobody => None,
            Login::Certificate(principal)
            | Login::Password { principal, .. }
            | Login::Token { principal, .. } => Some(principal),
        }
    }

    /// Returns the name under which the client's requests count against [limits](super::slots).
    pub(super) fn team(&self) -> Option<Principal> {
        let user = self.principal()?;
        Some(self.host.own().map_or_else(|| user.clone(), |broker| broker.team_of(user)))
    }

    pub(super) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let Some(principal) = self.principal() else { return self.login == Login::Open };
        let allows = |operation: Operation, resource: Resource<'_>| {
            self.host.own().is_some_and(|broker| broker.allows(principal, self.address, operation, resource))
        };
        allows(operation, resource)
            || match (operation, resource) {
                // As in Kafka, CREATE and DELETE on the cluster apply to any topic.
                (Operation::Create, _)
                | (Operation::Delete, Resource::Topic(_))
                | (Operation::Describe, Resource::Pipeline(_)) => allows(operation, Resource::Cluster),
                (Operation::Read, Resource::Pipeline(_)) => self.may(Operation::Alter, resource),
                (
                    _,
                    Resource::Pipeline(_)
                    | Resource::Secret(_)
                    | Resource::File(_)
                    | Resource::Host(_)
                    | Resource::Subject(_),
                ) => self.is_administrator(),
                _ => false,
            }
    }

    pub(super) fn sees(&self, resource: Resource<'_>) -> bool {
        self.may(Operation::Describe, resource)
    }

    /// Returns the names of the operations that the client may do on a topic or a group.
    pub(super) fn operations(&self, resource: Resource<'_>) -> Vec<String> {
        let kind =
            if matches!(resource, Resource::Group(_)) { ResourceType::Group } else { ResourceType::Topic };
        let allowed = Operation::of(kind).iter().filter(|operation| self.may(**operation, resource));
        allowed.map(ToString::to_string).collect()
    }

    /// Returns true if the client has ALTER on the cluster.
    pub(super) fn is_administrator(&self) -> bool {
        self.may(Operation::Alter, Resource::Cluster)
    }

    /// Returns an error if the client lacks any of the permissions in `needed`. The error names only the resources that
    /// the client may describe.
    pub(super) fn require(&self, needed: &[(Operation, Resource<'_>)]) -> Result<(), Refused> {
        self.require_naming(needed, &|resource| self.sees(resource))
    }

    /// The same for resources whose names the client has sent, or may read. The error names all that it lacks.
    pub(super) fn require_named(&self, needed: &[(Operation, Resource<'_>)]) -> Result<(), Refused> {
        self.require_naming(needed, &|_| true)
    }

    fn require_naming(
        &self,
        needed: &[(Operation, Resource<'_>)],
        is_named: &dyn Fn(Resource<'_>) -> bool,
    ) -> Result<(), Refused> {
        let mut lacking: Vec<String> = Vec::new();
        for &(operation, resource) in needed.iter().filter(|needed| !self.may(needed.0, needed.1)) {
            let text = format!("{operation} on {}", resource_text(resource, is_named(resource)));
            if !lacking.contains(&text) {
                lacking.push(text);
            }
        }
        if lacking.is_empty() { Ok(()) } else { Err(self.refusal(&lacking.join(", "))) }
    }

    /// Returns true if the client may do this on the cluster, or on at least one resource of this type.
    pub(super) fn may_on_any(&self, operation: Operation, of_type: ResourceType) -> bool {
        let has_one = |principal: &Principal| {
            self.host.own().is_some_and(|own| own.allows_any(principal, self.address, operation, of_type))
        };
        self.may(operation, Resource::Cluster) || self.principal().is_some_and(has_one)
    }

    fn require_on_any_pipeline(&self, operation: Operation) -> Result<(), Refused> {
        if self.may_on_any(operation, ResourceType::Pipeline) {
            return Ok(());
        }
        Err(self.refusal(&format!("{operation} on the cluster or on a pipeline")))
    }

    fn refusal(&self, lacking: &str) -> Refused {
        let client = self.principal().map_or("this client", Principal::as_str);
        let why = format!("{client} needs {lacking}: an administrator grants it with `millstream acl add`");
        refused(StatusCode::FORBIDDEN, why)
    }
}

fn resource_text(resource: Resource<'_>, is_named: bool) -> String {
    let (kind, name) = match resource {
        Resource::Cluster => return "the cluster".to_owned(),
        Resource::Topic(name) => ("topic", name),
        Resource::Group(name) => ("group", name),
        Resource::TransactionalId(name) => ("transactional id", name),
        Resource::Pipeline(name) => ("pipeline", name),
        Resource::Secret(name) => ("secret", name),
        Resource::File(name) => ("file", name),
        Resource::Host(name) => ("host", name),
        Resource::Subject(name) => ("subject", name),
    };
    if is_named { format!("{kind} {name}") } else { format!("a {kind} that it may not describe") }
}

/// Why a client is not logged in.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LoginError {
    #[error("this request needs a login: use `millstream login`, or send a user and a password, or a token")]
    Missing,
    #[error(
        "this request needs a client certificate: MILLSTREAM_ADMIN_CERT names a file with one and its key"
    )]
    NoCertificate,
    #[error("the Authorization header has neither a user and a password (Basic) nor a token (Bearer)")]
    Malformed,
    #[error("the user is unknown, or the password is wrong")]
    Password { user: String },
    #[error("the token is unknown or has expired: log in again with `millstream login`")]
    Token,
}

pub(super) struct Gate {
    node: AdminParts,
    security: Arc<AdminSecurity>,
    audit: Arc<Audit>,
    clock: SharedClock,
    password_checks: Semaphore,
}

impl Gate {
    pub(super) fn new(node: AdminParts, security: Arc<AdminSecurity>, audit: Arc<Audit>) -> Self {
        let password_checks = Semaphore::new(PASSWORD_CHECKS_MAX);
        Self { node, security, audit, clock: SystemClock::shared(), password_checks }
    }

    /// Logs the client in, and adds it to its request.
    async fn admit(&self, needs: Needs, request: &mut Request) -> Result<Caller, Response> {
        let peer = request.extensions().get::<Peer>().cloned().expect("the server adds it to each request");
        let place = place_of(request);
        if let Some(broker) = self.node.broker.own().filter(|_| !place.is_probe()) {
            // The client may just have made its topic, pipeline, token or permission through another broker.
            broker.catch_up().await;
        }
        // No handler needs the password.
        let authorization = request.headers_mut().remove(header::AUTHORIZATION);
        let login = self.log_in(needs, &peer, authorization).await;
        let login = login.map_err(|error| self.refuse(&peer, request, &error))?;
        let caller = Caller { host: self.node.broker.clone(), login, address: peer.address };
        place.take_share(&self.node.permits.requests, caller.team().as_ref()).await;
        request.extensions_mut().insert(caller.clone());
        Ok(caller)
    }

    async fn log_in(
        &self,
        needs: Needs,
        peer: &Peer,
        authorization: Option<HeaderValue>,
    ) -> Result<Login, LoginError> {
        match self.security.protocol() {
            SecurityProtocol::Plaintext => return Ok(Login::Open),
            _ if needs == Needs::Nothing => return Ok(Login::Nobody),
            SecurityProtocol::Ssl => {
                return peer.principal.clone().map(Login::Certificate).ok_or(LoginError::NoCertificate);
            }
            _ if needs == Needs::OptionalLogin && authorization.is_none() => return Ok(Login::Nobody),
            SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl => {}
        }
        let authorization = authorization.ok_or(LoginError::Missing)?;
        let image = self.node.broker().metadata().image();
        match Credentials::read(&authorization).ok_or(LoginError::Malformed)? {
            Credentials::Token(token) => {
                let found = tokens::find(&image, &token, self.clock.wall_ms()).ok_or(LoginError::Token)?;
                Ok(Login::Token { principal: Principal::user(&found.token.user), id: found.id })
            }
            Credentials::Password { user, password } => {
                let _turn = self.password_checks.acquire().await.expect("the semaphore is never closed");
                // The version is read before the password is checked. If the password changes in between, a new token
                // is invalid.
                let user_version = tokens::user_version(&image, &user).unwrap_or_default();
                match self.node.broker().authenticate(&user, &password).await {
                    Some(principal) => Ok(Login::Password { principal, user_version }),
                    None => Err(LoginError::Password { user }),
                }
            }
        }
    }

    /// Returns the answer to a client that is not logged in.
    fn refuse(&self, peer: &Peer, request: &Request, error: &LoginError) -> Response {
        let mut response = failed(StatusCode::UNAUTHORIZED, error);
        if *error != LoginError::NoCertificate {
            // `Basic` would make a browser open its own login over that of the console.
            let scheme = match request.headers().contains_key(SCRIPT_HEADER) {
                true => "Bearer realm=\"Millstream\"",
                false => "Basic realm=\"Millstream\", charset=\"UTF-8\"",
            };
            response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(scheme));
        }
        let user = match error {
            LoginError::Password { user } => format!(" by {user:?}"),
            _ => String::new(),
        };
        let (method, path) = (request.method(), request.uri().path());
        // The debug format escapes characters with which a client could forge other fields of the log line.
        let why = format!("{method} {path:?}{user}: {error}");
        if matches!(error, LoginError::Password { .. } | LoginError::Token) {
            self.audit.failed_login(peer.address, &why);
            response.extensions_mut().insert(FailedLogin(self.security.failed_login_delay()));
        } else {
            self.audit.refused_stranger(peer.address, &why);
        }
        response
    }

    /// Returns an error if the client may not send requests to this route. `name` is the pipeline, the topic or the
    /// group that the request names.
    fn permit(&self, caller: &Caller, needs: Needs, name: &str) -> Result<(), Refused> {
        match needs {
            Needs::Nothing | Needs::OptionalLogin | Needs::Login => Ok(()),
            Needs::Cluster(operation) => caller.require(&[(operation, Resource::Cluster)]),
            Needs::AnyPipeline(operation) => caller.require_on_any_pipeline(operation),
            Needs::Pipeline(operation) => caller.require_named(&[(operation, Resource::Pipeline(name))]),
            Needs::Topic(operation) => caller.require_named(&[(operation, Resource::Topic(name))]),
            Needs::Group(operation) => caller.require_named(&[(operation, Resource::Group(name))]),
            Needs::PipelineAndTopics => {
                self.permit(caller, Needs::Pipeline(Operation::Alter), name)?;
                permit_topics(&self.node, caller, name)
            }
        }
    }
}

fn place_of(request: &Request) -> Arc<RequestPlace> {
    request.extensions().get().cloned().expect("the server adds it to each request")
}

/// Passes a request on if its client is logged in. The handler checks the permissions, and writes the audit log.
pub(super) async fn log_in_only(State(gate): State<Arc<Gate>>, mut request: Request, next: Next) -> Response {
    match gate.admit(Needs::Login, &mut request).await {
        Ok(_) => next.run(request).await,
        Err(refusal) => refusal,
    }
}

/// Passes a request on if its client may send it.
pub(super) async fn check(
    State((gate, route)): State<(Arc<Gate>, Route)>,
    parameters: Result<RawPathParams, RawPathParamsRejection>,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = match gate.admit(route.needs, &mut request).await {
        Ok(caller) => caller,
        Err(refusal) => return refusal,
    };
    if route.may_check_plugins() {
        let place = place_of(&request);
        place.take_share(&gate.node.permits.checks, caller.team().as_ref()).await;
    }
    let mut audited =
        caller.audited(request.method().clone(), request.uri().path().to_owned(), route.is_change());
    let in_path = |key: &str| parameters.iter().flatten().find(|(of, _)| *of == key).map(|(_, name)| name);
    let pipeline = in_path("pipeline");
    let group;
    let name = match route.needs {
        Needs::Topic(_) => in_path("name"),
        Needs::Group(_) => {
            // The path alone does not tell the audit log which group it is.
            audited.path = format!("{}?{}", audited.path, request.uri().query().unwrap_or_default());
            let query = Query::<HashMap<String, String>>::try_from_uri(request.uri());
            group = query.ok().and_then(|mut query| query.remove("name"));
            group.as_deref()
        }
        _ => pipeline,
    };
    let response = match gate.permit(&caller, route.needs, name.unwrap_or_default()) {
        Ok(()) => {
            let hidden = pipeline.and_then(|_| HiddenNames::of(&gate.node, &caller, ""));
            HiddenNames::hide_in_response(hidden, next.run(request).await).await
        }
        Err(refused) => refused.into_response(),
    };
    audited.status = Some(response.status());
    response
}
