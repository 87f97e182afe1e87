//! One HTTP request and its response.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri, header};
use http_body_util::BodyExt as _;
use hyper::client::conn::http1;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::io::TokioIo;
use wasmtime_wasi_http::{Error, RequestOptions, WasiBody};

use super::body::{ReceivedBody, SentBody};
use super::connect::Requester;
use super::{Failure, HEAD_BYTES_MAX, HttpClient, Share};
use crate::grants::Origin;

/// Time for which a request may continue after the plugin was told to stop. The rest of the plugin's time to stop is
/// for processing the response.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// Error text of requests that are aborted because the plugin must stop.
pub(crate) const STOPPING: &str = "the plugin must stop";
/// Sent if the plugin sets none. Some APIs refuse requests without it.
const USER_AGENT: &str = concat!("millstream/", env!("CARGO_PKG_VERSION"));

/// A request to be sent.
pub(crate) struct Call {
    pub(crate) origin: Origin,
    pub(crate) request: Request<WasiBody>,
    pub(crate) options: Option<RequestOptions>,
    /// The limits of the plugin.
    pub(crate) share: Arc<Share>,
    /// The request slot of the instance.
    pub(crate) slot: OwnedSemaphorePermit,
    /// Cancelled when the instance must stop.
    pub(crate) stop: CancellationToken,
}

/// A response, and the future that drives its connection while the body is read.
pub(crate) type Exchanged = (Response<WasiBody>, Box<dyn Future<Output = Result<(), Error>> + Send>);

/// The reason why a request was aborted.
#[derive(Debug, Clone, Copy)]
pub(super) enum AbortReason {
    TimedOut,
    Stopping,
}

impl AbortReason {
    pub(super) fn error(self) -> Error {
        match self {
            Self::TimedOut => Error::HttpResponseTimeout,
            Self::Stopping => Error::InternalError(Some(STOPPING.to_owned())),
        }
    }
}

type Watch = Pin<Box<dyn Future<Output = AbortReason> + Send>>;

pub(super) fn watch(stop: CancellationToken, total: Duration) -> Watch {
    let deadline = Instant::now() + total;
    Box::pin(async move {
        let stopped = async {
            stop.cancelled().await;
            sleep(STOP_GRACE).await;
        };
        tokio::select! {
            () = stopped => AbortReason::Stopping,
            () = sleep_until(deadline) => AbortReason::TimedOut,
        }
    })
}

impl HttpClient {
    /// Waits until the plugin has written the announced bytes of a request's body.
    pub(crate) async fn take_body(&self, call: &mut Call, length: usize) -> Result<Bytes, Error> {
        let mut watch = watch(call.stop.clone(), self.limits.total);
        let mut whole = Vec::with_capacity(length);
        // A plugin may finish its body only after the response, so this does not wait for the end.
        while whole.len() < length {
            let frame = tokio::select! {
                reason = &mut watch => return Err(reason.error()),
                frame = call.request.body_mut().frame() => frame,
            };
            let Some(Ok(frame)) = frame else { return Err(Error::HttpRequestBodySize(None)) };
            whole.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
        Ok(whole.into())
    }

    /// Sends a request. Returns when the head of the response has been received.
    pub(crate) async fn send(self, call: Call) -> Result<Exchanged, Failure> {
        let Call { origin, mut request, options, share, slot, stop } = call;
        let slot = Arc::new(slot);
        let requester = Requester { share, _slot: Arc::clone(&slot) };
        let held = requester.clone();
        let limits = self.limits.lowered(options);
        // Each connection is used for one request.
        request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        to_origin(&mut request, &origin)?;
        let mut watch = watch(stop, limits.total);
        let exchange = async {
            let permits = async {
                let own = Arc::clone(&requester.share.request_slots).acquire_owned().await;
                [own, Arc::clone(&self.request_slots).acquire_owned().await]
            };
            let permits =
                timeout(limits.connect, permits).await.map_err(|_| Error::ConnectionLimitReached)?;
            let permits = permits.map(|permit| permit.expect("nobody closes the semaphore"));
            let connected = timeout(limits.connect, self.connect(&origin, requester)).await;
            let stream = connected.map_err(|_| Error::ConnectionTimeout)??;
            let mut builder = http1::Builder::new();
            builder.max_buf_size(HEAD_BYTES_MAX);
            let (mut sender, connection) =
                builder.handshake(TokioIo::new(stream)).await.map_err(|error| failed(&error))?;
            let request = request.map(|body| SentBody::new(body, limits.request_body_bytes_max));
            let mut connection = Box::pin(connection);
            let head = async {
                let mut sending = Box::pin(sender.send_request(request));
                tokio::select! {
                    biased;
                    sent = &mut sending => (sent, true),
                    // The connection has ended. `sending` has its result.
                    _ = &mut connection => (sending.await, false),
                }
            };
            let (sent, is_open) =
                timeout(limits.first_byte, head).await.map_err(|_| Error::ConnectionReadTimeout)?;
            let response = sent.map_err(|error| failed(&error))?;
            Ok::<_, Failure>((response, is_open.then_some(connection), permits))
        };
        let (response, connection, permits) = tokio::select! {
            biased;
            reason = &mut watch => return Err(reason.error().into()),
            exchanged = exchange => exchanged?,
        };
        let announced = hyper::body::Body::size_hint(response.body()).lower();
        if announced > limits.response_body_bytes_max {
            return Err(Error::HttpResponseBodySize(Some(announced)).into());
        }
        let aborted = Arc::new(OnceLock::new());
        let abort_reason = Arc::clone(&aborted);
        let response = response.map(|body| {
            ReceivedBody::new(body, limits.response_body_bytes_max, limits.between_bytes, aborted, slot)
                .boxed_unsync()
        });
        let io = async move {
            if let Some(mut connection) = connection {
                tokio::select! {
                    biased;
                    why = watch => {
                        // Set before the connection is dropped, because the body could take that for its regular end.
                        let _ = abort_reason.set(why);
                    }
                    // The body reports the connection's error.
                    _ = &mut connection => {}
                }
            }
            // The unread rest of the response counts only against its instance, so an instance that does not read it
            // blocks no other.
            drop((held, permits));
            Ok(())
        };
        Ok((response, Box::new(io)))
    }
}

/// Converts the request to the form that servers expect: only the path in the request line, and the host in a header.
pub(super) fn to_origin<B>(request: &mut Request<B>, origin: &Origin) -> Result<(), Error> {
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    // A URI with only a query has no path.
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let host = origin.to_string();
    let host = host.split_once("://").map_or(&*host, |(_, host)| host);
    let host = HeaderValue::from_str(host).map_err(|_| Error::HttpRequestUriInvalid)?;
    *request.uri_mut() = path.parse::<Uri>().map_err(|_| Error::HttpRequestUriInvalid)?;
    request.headers_mut().insert(header::HOST, host);
    request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static(USER_AGENT));
    let headers = request.headers().iter();
    let size: usize = headers.map(|(name, value)| name.as_str().len() + value.len() + 4).sum();
    if size + path.len() > HEAD_BYTES_MAX {
        let size = u32::try_from(size + path.len()).ok();
        return Err(Error::HttpRequestHeaderSectionSize(size));
    }
    Ok(())
}

/// Converts an error of hyper into the error that the plugin gets.
pub(super) fn failed(error: &hyper::Error) -> Error {
    let mut source = error.source();
    while let Some(cause) = source {
        if let Some(Error::HttpRequestBodySize(size)) = cause.downcast_ref() {
            return Error::HttpRequestBodySize(*size);
        }
        let is_cut = |error: &io::Error| error.kind() == io::ErrorKind::UnexpectedEof;
        if cause.downcast_ref().is_some_and(is_cut) {
            return Error::HttpResponseIncomplete;
        }
        source = cause.source();
    }
    if error.is_parse_too_large() {
        Error::HttpResponseHeaderSectionSize(u32::try_from(HEAD_BYTES_MAX).ok())
    } else if error.is_parse() {
        Error::HttpProtocolError
    } else if error.is_incomplete_message() || error.is_body_write_aborted() {
        Error::HttpResponseIncomplete
    } else if error.is_user() {
        // The plugin did not finish its request's body.
        Error::HttpRequestBodySize(None)
    } else {
        Error::ConnectionTerminated
    }
}
