//! Reads the whole body of a request before the request is handled, within a size limit and a time limit. Only a few
//! uploads are read at a time, which bounds the memory of all large bodies together.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody as _};
use axum::extract::{Extension, Request, State};
use axum::http::StatusCode;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt as _;

use super::failed;
use super::gate::Caller;
use super::slots::Slots;

const BODY_TIME_MAX: Duration = Duration::from_secs(30);
/// Uploads of one team that are received and stored at the same time.
pub(super) const UPLOADS_MAX: usize = 2;
/// One team's requests with records that are received and written at the same time.
pub(super) const RECORD_UPLOADS_MAX: usize = 16;
/// How long an upload waits for other uploads to end.
const PERMIT_WAIT_MAX: Duration = Duration::from_secs(60);

/// Waits for a permit, then passes the upload on. Before that, nothing of its body is read.
pub(super) async fn limit_uploads(
    State(slots): State<Arc<Slots>>,
    Extension(caller): Extension<Caller>,
    request: Request,
    next: Next,
) -> Response {
    match tokio::time::timeout(PERMIT_WAIT_MAX, slots.take(caller.team().as_ref())).await {
        Ok(permit) => {
            let response = next.run(request).await;
            drop(permit);
            response
        }
        Err(_) => {
            failed(StatusCode::SERVICE_UNAVAILABLE, "too many other uploads are in progress: try again later")
        }
    }
}

/// Reads a body of at most `bytes_max` bytes, then passes the request on.
pub(super) async fn read_whole(State(bytes_max): State<usize>, request: Request, next: Next) -> Response {
    let (head, body) = request.into_parts();
    match tokio::time::timeout(BODY_TIME_MAX, read(body, bytes_max)).await {
        Ok(Ok(bytes)) => next.run(Request::from_parts(head, Body::from(bytes))).await,
        Ok(Err(refused)) => refused,
        Err(_) => {
            let message = format!("the body did not arrive within {} s", BODY_TIME_MAX.as_secs());
            failed(StatusCode::REQUEST_TIMEOUT, message)
        }
    }
}

async fn read(body: Body, bytes_max: usize) -> Result<Bytes, Response> {
    let too_large = || {
        let message = format!("the body has more than {bytes_max} bytes");
        failed(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    // The length that the head of the request declares.
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let mut chunks = body.into_data_stream();
    let mut whole = Vec::new();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk
            .map_err(|error| failed(StatusCode::BAD_REQUEST, format!("the body is truncated: {error}")))?;
        if chunk.len() > bytes_max - whole.len() {
            return Err(too_large());
        }
        whole.extend_from_slice(&chunk);
    }
    Ok(whole.into())
}
