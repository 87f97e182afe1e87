//! Protects the admin listener of a node that `millstream run` has started. Such a node gives plugins the files, secrets
//! and hosts of its user, and its listener has no login. So only requests with the owner's token may bring it code or
//! grants, see the values of its variables, or use a worker's Kafka login for other topics than those of its pipelines.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use axum::{Router, middleware};
use millstream_broker::security::Resource;
use subtle::ConstantTimeEq as _;

use super::credentials::Credentials;
use super::failed;
use super::parts::AdminParts;
use super::pipeline_access::used_by;

const REFUSAL: &str = "`millstream run` controls this node: change the pipeline's file instead. To allow this request, \
                       set MILLSTREAM_TOKEN to the same secret text for `millstream run` and for this command";
const OTHER_TOPIC: &str = "this worker shows only the topics that its pipelines use: read others with a Kafka client, or \
                           set MILLSTREAM_TOKEN for `millstream run` and send that text as a bearer token";

/// The command that has started a node. Clones share their state.
#[derive(Clone)]
pub struct Owner {
    token: Arc<str>,
    has_grants: Arc<AtomicBool>,
    /// The pipelines that the command applies when the node has started.
    pub(crate) to_apply: Arc<[String]>,
}

/// Marks a request that has the owner's token.
#[derive(Debug, Clone, Copy)]
pub(super) struct FromOwner;

impl Owner {
    pub fn new(token: &str) -> Self {
        Self { token: token.into(), has_grants: Arc::default(), to_apply: Arc::default() }
    }

    /// Names the pipelines that the command is about to apply. Their stored versions don't run before that.
    #[must_use]
    pub fn applying(self, pipelines: impl IntoIterator<Item = String>) -> Self {
        Self { to_apply: pipelines.into_iter().collect(), ..self }
    }

    /// Notes that a plugin has grants, which its next version would inherit. From now on, a deployment needs the token.
    pub fn note_grants(&self) {
        self.has_grants.store(true, Ordering::SeqCst);
    }

    pub(crate) fn protect(&self, router: Router, node: AdminParts) -> Router {
        router.layer(middleware::from_fn_with_state((self.clone(), node), check))
    }

    /// Returns true if a request needs no token. A route that is not named here needs one.
    fn is_open(&self, method: &Method, path: &str, has_broker: bool) -> bool {
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        match segments[..] {
            ["v1", "pipelines", _, "file"] | ["v1", "backups"] => false,
            _ if method == Method::GET || method == Method::HEAD => true,
            // The Kafka listener of the node's own broker has no login, and allows the same.
            ["v1", "topics" | "group" | "sql"]
            | ["v1", "sql", "pipeline"]
            | ["v1", "topics", _]
            | ["v1", "topics", _, "records" | "settings" | "partitions"]
            | ["v1", "group", "reset"]
            | ["registry", ..]
            | ["v1", "dead-letters", _, "replay"] => has_broker,
            ["v1", "pipelines", _, "pause" | "resume" | "flush" | "reset" | "rebuild" | "checkpoints"]
            | ["v1", "pipelines", _, "checkpoints", _]
            | ["v1", "pipelines", _, "build", "promote" | "abort"]
            | ["v1", "pipelines", _, "stages", _, "pause" | "resume" | "flush" | "reset"] => true,
            ["v1", "plugins"]
            | ["v1", "plugins", _]
            | ["v1", "pipelines", _, "plugins", _, "deploy" | "diff" | "rollback" | "promote"] => {
                !self.has_grants.load(Ordering::SeqCst)
            }
            _ => false,
        }
    }
}

/// Returns the topic whose records a path leads to. It is not decoded, so an escaped name is that of no topic.
fn topic_of_records(path: &str) -> Option<&str> {
    let segments: Vec<&str> = path.split('/').skip(1).collect();
    match segments[..] {
        ["v1", "topics", name, "records" | "follow" | "search" | "export" | "columns", ..]
        | ["v1", "dead-letters", name, ..] => Some(name),
        _ => None,
    }
}

fn is_used(node: &AdminParts, topic: &str) -> bool {
    let specs = node.pipelines.specs();
    specs.iter().any(|spec| {
        spec.topics.iter().any(|defined| defined.name == topic)
            || spec.stages.iter().any(|stage| stage.is_shuffle(topic))
            || used_by(spec, |_| true)
                .iter()
                .any(|(_, used)| matches!(used, Resource::Topic(name) if *name == topic))
    })
}

async fn check(
    State((owner, node)): State<(Owner, AdminParts)>,
    mut request: Request,
    next: Next,
) -> Response {
    let is_owner = match request.headers().get(header::AUTHORIZATION).and_then(Credentials::read) {
        Some(Credentials::Token(token)) => token.as_bytes().ct_eq(owner.token.as_bytes()).into(),
        Some(Credentials::Password { .. }) | None => false,
    };
    let has_broker = node.broker.own().is_some();
    if is_owner {
        request.extensions_mut().insert(FromOwner);
    } else if !owner.is_open(request.method(), request.uri().path(), has_broker) {
        return failed(StatusCode::FORBIDDEN, REFUSAL);
    } else if !has_broker
        && topic_of_records(request.uri().path()).is_some_and(|topic| !is_used(&node, topic))
    {
        return failed(StatusCode::FORBIDDEN, OTHER_TOPIC);
    }
    next.run(request).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_with_a_broker_takes_records_without_the_token() {
        let owner = Owner::new("secret");
        for path in
            ["/v1/topics", "/v1/topics/t/records", "/v1/group/reset", "/v1/dead-letters/t/replay", "/v1/sql"]
        {
            assert!(owner.is_open(&Method::POST, path, true), "{path}");
            assert!(!owner.is_open(&Method::POST, path, false), "{path}");
        }
        assert!(!owner.is_open(&Method::POST, "/v1/pipelines", true));
        assert!(!owner.is_open(&Method::GET, "/v1/pipelines/p/file", true));
    }

    #[test]
    fn each_path_to_records_names_its_topic() {
        for rest in ["records", "records/0/0", "follow", "search", "export", "columns"] {
            assert_eq!(topic_of_records(&format!("/v1/topics/t/{rest}")), Some("t"));
        }
        assert_eq!(topic_of_records("/v1/dead-letters/t"), Some("t"));
        assert_eq!(topic_of_records("/v1/dead-letters/t/letters"), Some("t"));
        assert_eq!(topic_of_records("/v1/dead-letters"), None);
    }
}
