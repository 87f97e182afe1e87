//! One attempt of a call, over a kept connection or a new one, and perhaps through a proxy.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use wasmtime_wasi_http::Error;
use wasmtime_wasi_http::io::TokioIo;

use super::Job;
use crate::grants::{Origin, Scheme};
use crate::http::connect::{Requester, Stream};
use crate::http::exchange::{failed, to_origin};
use crate::http::request::RESPONSE_BYTES_MAX;
use crate::http::{Failure, HEAD_BYTES_MAX, HttpClient, Share};

const IDLE_TIME_MAX: Duration = Duration::from_secs(30);
/// A larger response needs one of a few permits. Without one it stays in its socket.
const SMALL_BYTES_MAX: usize = 128 * 1024;
const LARGE_RESPONSES_MAX: usize = 16;

/// A response, and its permit if it is large.
pub(super) type Received = (Response<Bytes>, Option<OwnedSemaphorePermit>);

pub(super) struct Connections {
    client: HttpClient,
    share: Arc<Share>,
    /// The connection that was used last is the last.
    idle: Mutex<VecDeque<Connection>>,
    idle_max: usize,
    large_responses: Arc<Semaphore>,
}

struct Connection {
    origin: Origin,
    sender: SendRequest<Full<Bytes>>,
    used: Instant,
    /// Drives the connection. Dropping it closes the socket.
    _task: JoinSet<()>,
    _requester: Requester,
}

impl Connections {
    pub(super) fn new(client: HttpClient, share: Arc<Share>, idle_max: usize) -> Self {
        let large_responses = Arc::new(Semaphore::new(LARGE_RESPONSES_MAX));
        Self { client, share, idle: Mutex::default(), idle_max, large_responses }
    }

    /// Never returns.
    pub(super) async fn close_idle(&self) {
        loop {
            sleep(IDLE_TIME_MAX / 3).await;
            self.idle.lock().retain(|idle| idle.used.elapsed() < IDLE_TIME_MAX && !idle.sender.is_closed());
        }
    }

    pub(super) async fn exchange(&self, job: &Job) -> Result<Received, Failure> {
        let late = |_| Error::HttpResponseTimeout;
        let mut deadline = Instant::now() + job.timeout;
        let (connection, response) = timeout_at(deadline, self.send(job)).await.map_err(late)??;
        let (mut head, mut body) = response.into_parts();
        // A kept answer must not hold on to the connection's buffer.
        for value in head.headers.values_mut() {
            *value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| Error::HttpProtocolError)?;
        }
        head.extensions.clear();
        let mut whole = Vec::new();
        let mut permit = None;
        loop {
            if body.size_hint().lower().saturating_add(whole.len() as u64) > RESPONSE_BYTES_MAX as u64 {
                return Err(Error::HttpResponseBodySize(None).into());
            }
            if whole.len() > SMALL_BYTES_MAX && permit.is_none() {
                let before = Instant::now();
                permit = Arc::clone(&self.large_responses).acquire_owned().await.ok();
                deadline += before.elapsed();
            }
            let Some(frame) = timeout_at(deadline, body.frame()).await.map_err(late)? else { break };
            whole.extend_from_slice(&frame.map_err(|error| failed(&error))?.into_data().unwrap_or_default());
        }
        let mut idle = self.idle.lock();
        if idle.len() == self.idle_max {
            idle.pop_front();
        }
        idle.push_back(Connection { used: Instant::now(), ..connection });
        Ok((Response::from_parts(head, whole.into_boxed_slice().into()), permit))
    }

    fn take_idle(&self, origin: &Origin) -> Option<Connection> {
        let mut idle = self.idle.lock();
        let at = idle.iter().rposition(|idle| idle.origin == *origin)?;
        idle.remove(at)
    }

    async fn send(&self, job: &Job) -> Result<(Connection, Response<Incoming>), Failure> {
        while let Some(mut kept) = self.take_idle(&job.origin) {
            if kept.sender.ready().await.is_err() {
                continue;
            }
            match kept.sender.send_request(on_the_wire(job)?).await {
                Ok(response) => return Ok((kept, response)),
                // A server may close an idle connection just when it is used again. That is not a failed attempt.
                Err(error) if error.is_canceled() || job.request.method().is_safe() => break,
                Err(error) => return Err(failed(&error).into()),
            }
        }
        let mut connection = self.connect(job).await?;
        let response =
            connection.sender.send_request(on_the_wire(job)?).await.map_err(|error| failed(&error))?;
        Ok((connection, response))
    }

    async fn connect(&self, job: &Job) -> Result<Connection, Failure> {
        let slot = Arc::clone(&self.client.callers.connections).try_acquire_owned();
        let slot = Arc::new(slot.map_err(|_| Error::ConnectionLimitReached)?);
        let requester = Requester { share: Arc::clone(&self.share), _slot: slot };
        let first_hop = job.proxy.as_ref().map_or(&job.origin, |(proxy, _)| proxy);
        let mut stream = self.client.connect(first_hop, requester.clone()).await?;
        if let Some((proxy, login)) = job.proxy.as_ref().filter(|_| job.origin.scheme == Scheme::Https) {
            let tunnel = tunnel(stream, proxy, login.as_ref(), &job.origin).await?;
            stream = self.client.encrypt(&job.origin, tunnel).await?;
        }
        let (sender, task) = handshake(stream).await?;
        Ok(Connection {
            origin: job.origin.clone(),
            sender,
            used: Instant::now(),
            _task: task,
            _requester: requester,
        })
    }
}

async fn handshake(stream: Box<dyn Stream>) -> Result<(SendRequest<Full<Bytes>>, JoinSet<()>), Error> {
    let shaken = http1::Builder::new().max_buf_size(HEAD_BYTES_MAX).handshake(TokioIo::new(stream)).await;
    let (sender, connection) = shaken.map_err(|error| failed(&error))?;
    let mut task = JoinSet::new();
    // The response or its body reports the connection's error.
    task.spawn(async { drop(connection.with_upgrades().await) });
    Ok((sender, task))
}

/// Asks a proxy for a connection to `target`.
async fn tunnel(
    stream: Box<dyn Stream>,
    proxy: &Origin,
    login: Option<&HeaderValue>,
    target: &Origin,
) -> Result<Box<dyn Stream>, Failure> {
    let authority = format!("{}:{}", target.host, target.port);
    let request = Request::connect(&authority).header(header::HOST, &authority).body(Full::default());
    let mut request = request.map_err(|_| Error::HttpRequestUriInvalid)?;
    request.headers_mut().extend(login.map(|login| (header::PROXY_AUTHORIZATION, login.clone())));
    let (mut sender, _task) = handshake(stream).await?;
    let response = sender.send_request(request).await.map_err(|error| failed(&error))?;
    if !response.status().is_success() {
        let line = Some(format!("the proxy {proxy} answers {} for {target}", response.status()));
        let is_denied = matches!(response.status().as_u16(), 403 | 407);
        return Err(Failure {
            error: if is_denied { Error::HttpRequestDenied } else { Error::ConnectionRefused },
            line,
        });
    }
    let upgraded = hyper::upgrade::on(response).await.map_err(|error| failed(&error))?;
    Ok(Box::new(hyper_util::rt::TokioIo::new(upgraded)))
}

fn on_the_wire(job: &Job) -> Result<Request<Full<Bytes>>, Error> {
    let mut request = job.request.clone();
    to_origin(&mut request, &job.origin)?;
    // Some servers refuse these methods without a length, which hyper leaves out for an empty body.
    if request.body().is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(request.method()) {
        request.headers_mut().insert(header::CONTENT_LENGTH, 0.into());
    }
    if let Some((_, login)) = job.proxy.as_ref().filter(|_| job.origin.scheme == Scheme::Http) {
        *request.uri_mut() =
            format!("{}{}", job.origin, request.uri()).parse().map_err(|_| Error::HttpRequestUriInvalid)?;
        request.headers_mut().extend(login.clone().map(|login| (header::PROXY_AUTHORIZATION, login)));
    }
    Ok(request.map(Full::new))
}
