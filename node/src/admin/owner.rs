//! Protects the admin listener of a node that `millstream run` has started. Such a node gives plugins the files, secrets
//! and hosts of its user, and its listener has no login. So only requests with the owner's token may bring it code or
//! grants.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Request, State};
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::Response;
use axum::{Router, middleware};
use subtle::ConstantTimeEq as _;

use super::credentials::Credentials;
use super::failed;

const REFUSAL: &str = "`millstream run` controls this node: change the pipeline's file instead. To allow this request, \
                       set MILLSTREAM_TOKEN to the same secret text for `millstream run` and for this command";

/// The command that has started a node. Clones share their state.
#[derive(Clone)]
pub struct Owner {
    token: Arc<str>,
    has_grants: Arc<AtomicBool>,
}

/// Marks a request that has the owner's token.
#[derive(Debug, Clone, Copy)]
pub(super) struct FromOwner;

impl Owner {
    pub fn new(token: &str) -> Self {
        Self { token: token.into(), has_grants: Arc::default() }
    }

    /// Notes that a plugin has grants, which its next version would inherit. From now on, a deployment needs the token.
    pub fn note_grants(&self) {
        self.has_grants.store(true, Ordering::SeqCst);
    }

    pub(crate) fn protect(&self, router: Router) -> Router {
        router.layer(middleware::from_fn_with_state(self.clone(), check))
    }

    /// Returns true if a request needs no token. A route that is not named here needs one.
    fn is_open(&self, method: &Method, path: &str) -> bool {
        let segments: Vec<&str> = path.split('/').skip(1).collect();
        match segments[..] {
            _ if method == Method::GET || method == Method::HEAD => true,
            ["v1", "pipelines", _, "pause" | "resume" | "flush" | "reset"]
            | ["v1", "pipelines", _, "stages", _, "pause" | "resume" | "flush" | "reset"] => true,
            ["v1", "plugins"]
            | ["v1", "plugins", _]
            | ["v1", "pipelines", _, "plugins", _, "deploy" | "rollback" | "promote"] => {
                !self.has_grants.load(Ordering::SeqCst)
            }
            _ => false,
        }
    }
}

async fn check(State(owner): State<Owner>, mut request: Request, next: Next) -> Response {
    let is_owner = match request.headers().get(header::AUTHORIZATION).and_then(Credentials::read) {
        Some(Credentials::Token(token)) => token.as_bytes().ct_eq(owner.token.as_bytes()).into(),
        Some(Credentials::Password { .. }) | None => false,
    };
    if is_owner {
        request.extensions_mut().insert(FromOwner);
    } else if !owner.is_open(request.method(), request.uri().path()) {
        return failed(StatusCode::FORBIDDEN, REFUSAL);
    }
    next.run(request).await
}
