//! The idempotency keys of a sink's requests through `wasi:http`. They are numbered like those of calls. But here the plugin
//! retries, so the host follows each request to its end: an equal request after a failure is a retry, and otherwise a new one.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body::{Body, Frame};
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use wasmtime_wasi_http::{Error, WasiBody};

use super::is_for_s3;
use crate::http::calls::{IDEMPOTENCY_KEY, is_temporary};
use crate::http::{Call, HttpClient, REQUEST_BODY_BYTES_MAX};
use crate::plugin::{CallCause, CallKeys, NumberedCall, add_idempotency_key, needs_key, whole_digest};

/// The bodies that the host holds for an instance. A retry may begin before the attempt before it is dropped.
const HELD_BYTES_MAX: usize = 2 * REQUEST_BODY_BYTES_MAX as usize;

/// The keys of an instance.
pub(in crate::runner::instance) struct RequestKeys {
    keys: Arc<Mutex<CallKeys>>,
    held_bytes: Arc<Semaphore>,
    /// The cause of the next request, unless that names its record.
    pub(in crate::runner::instance) implied: Option<CallCause>,
}

/// The key of one request.
pub(super) struct RequestKey {
    pub(super) cause: CallCause,
    /// Stands for the body, unless it is empty.
    label: String,
    /// The memory for a body that must be read before the key is known.
    room: Option<OwnedSemaphorePermit>,
    /// The plugin's stream, which must stay open until the plugin has flushed it.
    written: Option<WasiBody>,
    attempt: Attempt,
}

/// Frees its number for a retry if it is dropped without an answer, as by a timeout.
struct Attempt {
    keys: Arc<Mutex<CallKeys>>,
    call: Option<NumberedCall>,
    is_answered: bool,
}

/// A response counts as an answer unless the plugin waits in vain for its body.
struct AnswerBody {
    body: WasiBody,
    attempt: Attempt,
}

impl RequestKeys {
    pub(super) fn new(keys: Arc<Mutex<CallKeys>>) -> Self {
        Self { keys, held_bytes: Arc::new(Semaphore::new(HELD_BYTES_MAX)), implied: None }
    }

    /// Removes the header that names a record. Returns none if the request has no cause.
    pub(super) fn prepare(&mut self, request: &mut Request<WasiBody>) -> Result<Option<RequestKey>, String> {
        if request.headers().contains_key(IDEMPOTENCY_KEY) {
            self.keys.lock().names_records.get_or_insert(true);
        }
        let (cause, label) = match (CallCause::take_from(request.headers_mut())?, self.implied.take()) {
            (Some(named), _) => named,
            (None, Some(implied)) if needs_key(request) && !is_for_s3(request) => {
                self.keys.lock().names_records = Some(false);
                (implied, String::new())
            }
            (None, _) => return Ok(None),
        };
        let length = length_of(request).filter(|_| label.is_empty());
        let room = length.and_then(|bytes| Arc::clone(&self.held_bytes).try_acquire_many_owned(bytes).ok());
        let attempt = Attempt { keys: Arc::clone(&self.keys), call: None, is_answered: false };
        Ok(Some(RequestKey { cause, label, room, written: None, attempt }))
    }
}

fn length_of(request: &Request<WasiBody>) -> Option<u32> {
    let length = match request.headers().get(header::CONTENT_LENGTH) {
        Some(announced) => announced.to_str().ok()?.parse().ok()?,
        None => request.body().size_hint().exact()?,
    };
    u32::try_from(length).ok().filter(|_| length <= REQUEST_BODY_BYTES_MAX)
}

impl RequestKey {
    pub(super) async fn add_to(&mut self, call: &mut Call, client: &HttpClient) -> Result<(), Error> {
        let body = match &self.room {
            _ if !needs_key(&call.request) => return Ok(()),
            Some(room) => {
                let body = client.take_body(call, room.num_permits()).await?;
                let held = Full::new(body.clone()).map_err(|never| match never {}).boxed_unsync();
                self.written = Some(std::mem::replace(call.request.body_mut(), held));
                body
            }
            // The head of a stream leaves before its body is known, and different bodies must not share a key.
            None if self.label.is_empty() => return Ok(()),
            None => Bytes::from(self.label.clone()),
        };
        let request = &mut call.request;
        let whole =
            whole_digest(request.method().as_str(), &request.uri().to_string(), request.headers(), &body);
        self.attempt.call = self.attempt.keys.lock().number(&self.cause, request, &body, whole);
        add_idempotency_key(request, self.attempt.call.as_ref().map(|call| call.identity));
        Ok(())
    }

    pub(super) fn note_response(self, response: &mut Response<WasiBody>) {
        let mut attempt = self.attempt;
        let Some(call) = &attempt.call else { return };
        let status = response.status();
        if is_temporary(response) || status == StatusCode::UNAUTHORIZED {
            return;
        }
        if status >= StatusCode::BAD_REQUEST {
            attempt.keys.lock().note_failure(call);
        }
        attempt.is_answered = true;
        let body = std::mem::take(response.body_mut());
        *response.body_mut() = AnswerBody { body, attempt }.boxed_unsync();
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(call) = self.call.as_ref().filter(|_| !self.is_answered) {
            let mut keys = self.keys.lock();
            keys.release(call);
            keys.note_failure(call);
        }
    }
}

impl Body for AnswerBody {
    type Data = Bytes;
    type Error = Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Error>>> {
        let frame = Pin::new(&mut self.body).poll_frame(cx);
        self.attempt.is_answered = matches!(frame, Poll::Ready(None | Some(Ok(_))));
        frame
    }
}
