//! Serves the schema registry, below `/registry` and on `registry.listener`. Its paths, its JSON and its errors are
//! Confluent's, so it has no rows in the table of routes. It checks the permissions of each request itself.

use std::sync::Arc;

use axum::body::{Bytes, to_bytes};
use axum::extract::DefaultBodyLimit;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Router, middleware};
use millstream_broker::ids::Principal;
use millstream_broker::security::Resource;
use millstream_broker::security::acl::Operation;
use millstream_registry::{CONTENT_TYPE, ErrorBody, Request, Rights};

use super::body;
use super::gate::{self, Caller, Gate};
use super::parts::AdminParts;

/// The path of the registry on the admin listener.
pub(super) const ROOT: &str = "/registry";
/// Enough for the largest schema, whose quotes and line breaks are escaped.
const BODY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Parsing takes up to 200 times the size of a schema, which the allocator would keep for each thread.
const LARGE_BODY_BYTES: usize = 64 * 1024;
const ERROR_BYTES_MAX: usize = 64 * 1024;

/// Returns the registry's routes, whose paths begin at the root.
pub(super) fn router(node: AdminParts, gate: Arc<Gate>) -> Router {
    Router::new()
        .fallback(answer)
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(BODY_BYTES_MAX, body::read_whole))
        .layer(middleware::from_fn_with_state(gate, gate::log_in_only))
        .layer(middleware::map_response(with_error_code))
        .with_state(node)
}

async fn answer(node: AdminParts, caller: Caller, method: Method, uri: Uri, body: Bytes) -> Response {
    let target = uri.path_and_query().map_or("/", |target| target.as_str()).to_owned();
    let request = Request { method: method.to_string(), target, body };
    let mut audited = caller.audited(method, format!("{ROOT}{}", uri.path()), request.is_change());
    let is_large = request.body.len() >= LARGE_BODY_BYTES;
    let answer = node.registry.answer(request, Arc::new(caller)).await;
    if is_large {
        drop(tokio::task::spawn_blocking(millstream_os::allocator::return_free_memory).await);
    }
    let status = StatusCode::from_u16(answer.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    audited.status = Some(status);
    (status, [(header::CONTENT_TYPE, CONTENT_TYPE)], answer.body).into_response()
}

/// Gives a refusal of the admin listener, such as that of a wrong password, the form that the registry's clients read.
pub(super) async fn with_error_code(response: Response) -> Response {
    let is_of_registry = response.headers().get(header::CONTENT_TYPE).is_some_and(|of| of == CONTENT_TYPE);
    if is_of_registry || response.status().is_success() {
        return response;
    }
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, ERROR_BYTES_MAX).await.unwrap_or_default();
    let refusal = serde_json::from_slice::<millstream_api::error::ErrorBody>(&body);
    let message = refusal.map_or_else(|_| head.status.to_string(), |refusal| refusal.error);
    let error_code = match head.status {
        StatusCode::PAYLOAD_TOO_LARGE => {
            head.status = StatusCode::UNPROCESSABLE_ENTITY;
            42209
        }
        status => status.as_u16().into(),
    };
    head.headers.remove(header::CONTENT_LENGTH);
    head.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(CONTENT_TYPE));
    let body = serde_json::to_vec(&ErrorBody { error_code, message }).expect("a number and a text are JSON");
    Response::from_parts(head, body.into())
}

impl Rights for Caller {
    fn may(&self, operation: Operation, subject: Option<&str>) -> bool {
        match subject {
            Some(subject) => Caller::may(self, operation, Resource::Subject(subject)),
            None => Caller::may(self, operation, Resource::Cluster) || self.is_administrator(),
        }
    }

    fn client(&self) -> String {
        self.principal().map_or("this client", Principal::as_str).to_owned()
    }
}
