//! The concurrent calls of a plugin. All its instances on a node share one [`Caller`].
//!
//! ```text
//! cache -> slot of the concurrency -> pace (rate, Retry-After) -> kept or new connection -> response, or retry
//! ```
//!
//! A caller has a thread of its own, so no service slows another plugin down, and connections outlive the threads of stages.

mod cache;
mod connections;
pub(crate) mod given;
mod health;
mod pace;
mod unanswered;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_util::sync::{CancellationToken, DropGuard};
use wasmtime_wasi_http::Error;

use self::cache::Cache;
use self::connections::Connections;
use self::health::Health;
use self::pace::Pace;
pub(crate) use self::unanswered::{KeyedRequest, OpenAttempt, Unanswered};
use super::request::RESPONSE_BYTES_MAX;
use super::{Failure, HttpClient, outcome};
use crate::grants::Origin;
use crate::limits::CallSettings;

/// Maximum number of connections for the calls of all plugins of a node.
const CONNECTIONS_MAX: usize = 4096;
/// The backoff for a request that still runs doubles only so often, to about 3 s.
const CONFLICT_DOUBLINGS_MAX: u32 = 4;
pub(crate) const IDEMPOTENCY_KEY: &str = "idempotency-key";

/// The reason why a call has no response, as in the contract. No text has a path, a query or a header.
#[derive(Debug, Clone)]
pub(crate) enum CallError {
    Stopping,
    NotGranted(String),
    Invalid(String),
    Unavailable(String),
}

pub(crate) type Answer = Arc<Response<Bytes>>;
pub(crate) type Outcome = Result<Answer, CallError>;
/// A call holds these until the plugin has taken its answer. So they bound the memory of all answers.
pub(crate) type Permits = Vec<OwnedSemaphorePermit>;
pub(crate) type Digest = [u8; 32];

/// A request that is granted, with its secrets.
pub(crate) struct Job {
    pub(crate) origin: Origin,
    pub(crate) request: Request<Bytes>,
    /// Equal for requests that differ only in the host's `Idempotency-Key`.
    pub(crate) digest: Digest,
    /// True if the cache may answer it.
    pub(crate) is_question: bool,
    pub(crate) keyed: Option<KeyedRequest>,
    pub(crate) timeout: Duration,
    /// Limits the answers that the instance has not taken.
    pub(crate) answers: Arc<Semaphore>,
    /// The proxy, and its `Proxy-Authorization`.
    pub(crate) proxy: Option<(Origin, Option<HeaderValue>)>,
    /// Counts an attempt by its outcome.
    pub(crate) count: Box<dyn Fn(&'static str) + Send + Sync>,
    /// True if the `retries` of the settings don't apply.
    pub(crate) is_tried_once: bool,
    /// Set if the call ends as unavailable.
    pub(crate) last_attempt: Mutex<LastAttempt>,
}

/// The failed attempt after which a call was given up.
#[derive(Default)]
pub(crate) struct LastAttempt {
    pub(crate) response: Option<Answer>,
    /// True if the failure says nothing about the request: the service can't be reached, or says that it is unavailable.
    pub(crate) is_refused: bool,
}

impl LastAttempt {
    fn of(received: Result<Response<Bytes>, &Error>) -> Self {
        let is_refused = match &received {
            Ok(response) => matches!(response.status().as_u16(), 403 | 429 | 502 | 503),
            // A server may hang or die because of one request.
            Err(error) => matches!(
                error,
                Error::ConnectionRefused
                    | Error::ConnectionTimeout
                    | Error::ConnectionLimitReached
                    | Error::DestinationUnavailable
                    | Error::DestinationIpUnroutable
                    | Error::DnsError { .. }
                    | Error::DnsTimeout
                    | Error::TlsCertificateError
            ),
        };
        Self { response: received.ok().map(Arc::new), is_refused }
    }
}

/// The callers of a node. Clones share them.
#[derive(Clone)]
pub(crate) struct Callers {
    all: Arc<Mutex<ByPlugin>>,
    connections: Arc<Semaphore>,
}

/// Keys are the pipeline, the plugin and the settings of its version.
type ByPlugin = BTreeMap<(String, String, CallSettings), Weak<Caller>>;

/// See the module's documentation.
pub(crate) struct Caller {
    pub(crate) service: Arc<Service>,
    /// Starts with the first call, and ends with the caller.
    thread: Mutex<Option<(Handle, DropGuard)>>,
}

/// The state that the calls of a plugin share.
pub(crate) struct Service {
    retries: u32,
    concurrency: usize,
    /// Each host has its own, so one that hangs delays no stage that calls another.
    slots: Mutex<Vec<(Origin, Arc<Semaphore>)>>,
    cache: Option<Cache>,
    pace: Pace,
    connections: Connections,
    health: Mutex<Health>,
}

impl Default for Callers {
    fn default() -> Self {
        Self { all: Arc::default(), connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)) }
    }
}

impl Callers {
    /// Describes the present trouble of a plugin's calls.
    pub(crate) fn trouble(&self, pipeline: &str, plugin: &str, settings: &CallSettings) -> Option<String> {
        self.find(pipeline, plugin, settings)?.service.health.lock().trouble()
    }

    /// True if a plugin's calls are in trouble, and none has been answered for a while.
    pub(crate) fn is_stuck(&self, pipeline: &str, plugin: &str, settings: &CallSettings) -> bool {
        self.find(pipeline, plugin, settings).is_some_and(|caller| caller.service.health.lock().is_stuck())
    }

    fn find(&self, pipeline: &str, plugin: &str, settings: &CallSettings) -> Option<Arc<Caller>> {
        self.all.lock().get(&(pipeline.to_owned(), plugin.to_owned(), settings.clone()))?.upgrade()
    }
}

impl HttpClient {
    /// Lets the calls of all plugins have at most so many connections.
    #[must_use]
    pub fn with_call_connections(mut self, connections_max: usize) -> Self {
        self.callers.connections = Arc::new(Semaphore::new(connections_max.min(CONNECTIONS_MAX)));
        self
    }

    pub(crate) fn caller(&self, pipeline: &str, plugin: &str, settings: &CallSettings) -> Arc<Caller> {
        let mut all = self.callers.all.lock();
        all.retain(|_, caller| caller.strong_count() > 0);
        let known = all.entry((pipeline.to_owned(), plugin.to_owned(), settings.clone())).or_default();
        known.upgrade().unwrap_or_else(|| {
            let concurrency = settings.concurrency as usize;
            let service = Service {
                retries: settings.retries,
                concurrency,
                slots: Mutex::default(),
                cache: (settings.cache_ms > 0)
                    .then(|| Cache::new(Duration::from_millis(settings.cache_ms.into()))),
                pace: Pace::new(settings.per_minute),
                connections: Connections::new(self.clone(), self.share(pipeline, plugin, 0), concurrency),
                health: Mutex::default(),
            };
            let caller = Arc::new(Caller { service: Arc::new(service), thread: Mutex::default() });
            *known = Arc::downgrade(&caller);
            caller
        })
    }
}

impl Caller {
    /// Returns the runtime on which the calls must run.
    pub(crate) fn runtime(&self) -> std::io::Result<Handle> {
        let mut thread = self.thread.lock();
        if let Some((handle, _)) = &*thread {
            return Ok(handle.clone());
        }
        let end = CancellationToken::new();
        let guard = end.clone().drop_guard();
        let service = Arc::clone(&self.service);
        let (started, start) = std::sync::mpsc::channel();
        std::thread::Builder::new().name("plugin-calls".to_owned()).spawn(move || {
            match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => {
                    let _ = started.send(Ok(runtime.handle().clone()));
                    runtime.block_on(end.run_until_cancelled(service.connections.close_idle()));
                }
                Err(error) => drop(started.send(Err(error))),
            }
        })?;
        let handle = start.recv().map_err(std::io::Error::other)??;
        Ok(thread.insert((handle, guard)).0.clone())
    }
}

impl Service {
    pub(crate) async fn call(&self, job: &Job, permits: &mut Permits) -> Outcome {
        match &self.cache {
            Some(cache) => cache.get_or(job, self.send(job, permits)).await,
            None => self.send(job, permits).await,
        }
    }

    async fn send(&self, job: &Job, permits: &mut Permits) -> Outcome {
        permits.extend(Arc::clone(&job.answers).acquire_owned().await);
        let _slot = self.slots_of(&job.origin).acquire_owned().await;
        let mut retries = 0;
        let mut conflicts = 0;
        loop {
            self.pace.wait(&job.origin).await;
            // Boxed, so that calls that wait for a slot stay small.
            let (reason, asked, last) = match Box::pin(self.attempt(job)).await {
                // The service is available, so this wait uses up no retry.
                Ok((response, _))
                    if job
                        .keyed
                        .as_ref()
                        .is_some_and(|of| of.may_still_run(response.status(), job.timeout)) =>
                {
                    let backoff = pace::backoff(conflicts, job.digest[0]);
                    let asked = self.pace.obey(&job.origin, response.headers());
                    let reason = format!("{} answers 409 to a request that may still run there", job.origin);
                    self.health.lock().failed(reason, backoff.max(asked));
                    conflicts = (conflicts + 1).min(CONFLICT_DOUBLINGS_MAX);
                    sleep(backoff).await;
                    continue;
                }
                Ok((response, permit)) if is_temporary(&response) => (
                    format!("{} answers {}", job.origin, response.status()),
                    self.pace.obey(&job.origin, response.headers()),
                    (LastAttempt::of(Ok(response)), permit),
                ),
                Ok((response, permit)) => {
                    self.health.lock().answered();
                    permits.extend(permit);
                    return Ok(Arc::new(response));
                }
                Err(failure) => match (LastAttempt::of(Err(&failure.error)), explained(failure, job)) {
                    (last, CallError::Unavailable(reason)) => (reason, Duration::ZERO, (last, None)),
                    (_, error) => return Err(error),
                },
            };
            let backoff = pace::backoff(retries, job.digest[0]);
            self.health.lock().failed(reason.clone(), backoff.max(asked));
            if retries == self.retries || job.is_tried_once {
                *job.last_attempt.lock() = last.0;
                permits.extend(last.1);
                return Err(CallError::Unavailable(reason));
            }
            // A large response holds a permit that other calls need meanwhile.
            drop(last);
            retries += 1;
            sleep(backoff).await;
        }
    }

    fn slots_of(&self, origin: &Origin) -> Arc<Semaphore> {
        let mut all = self.slots.lock();
        if let Some((_, slots)) = all.iter().find(|(known, _)| known == origin) {
            return Arc::clone(slots);
        }
        all.retain(|(_, slots)| Arc::strong_count(slots) > 1);
        let slots = Arc::new(Semaphore::new(self.concurrency));
        all.push((origin.clone(), Arc::clone(&slots)));
        slots
    }

    async fn attempt(&self, job: &Job) -> Result<connections::Received, Failure> {
        let _under_way = self.health.lock().begin(&job.origin);
        let attempt = OpenAttempt::begin(job.keyed.as_ref());
        let received = self.connections.exchange(job).await;
        let status = received.as_ref().map(|(response, _)| response.status());
        attempt.end(status.map_err(|failure| &failure.error));
        (job.count)(outcome(status));
        received
    }
}

pub(crate) fn is_temporary<B>(response: &Response<B>) -> bool {
    let headers = response.headers();
    match response.status().as_u16() {
        // Some APIs report their rate limit with 403.
        403 if headers.get("x-ratelimit-remaining").is_some_and(|left| left == "0") => true,
        403 | 409 => headers.contains_key(header::RETRY_AFTER),
        status => matches!(status, 408 | 429 | 500 | 502..=504 | 506..),
    }
}

fn explained(Failure { error, line }: Failure, job: &Job) -> CallError {
    let target = match &job.proxy {
        Some((proxy, _)) => format!("{} (through the proxy {proxy})", job.origin),
        None => job.origin.to_string(),
    };
    let reason = line.unwrap_or_else(|| match &error {
        Error::HttpResponseTimeout => {
            format!("{target} has not answered within {:?} (timeout_ms)", job.timeout)
        }
        Error::HttpResponseBodySize(_) => {
            format!("the response of {target} has more than {} MiB", RESPONSE_BYTES_MAX >> 20)
        }
        Error::ConnectionLimitReached => {
            format!("the calls of this node's plugins use all their connections ({CONNECTIONS_MAX}, or fewer if open files are short)")
        }
        Error::DnsError { rcode: Some(why), .. } => format!("can't resolve the name of {target}: {why}"),
        error => format!("can't call {target}: {error}"),
    });
    match error {
        Error::DestinationIpProhibited | Error::HttpRequestDenied => CallError::NotGranted(reason),
        Error::HttpRequestUriInvalid
        | Error::HttpRequestHeaderSectionSize(_)
        | Error::HttpResponseHeaderSectionSize(_)
        | Error::HttpResponseBodySize(_) => CallError::Invalid(reason),
        _ => CallError::Unavailable(reason),
    }
}

/// Hashes a list, so that no other list has the same hash.
pub(crate) fn digest<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Digest {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_le_bytes());
        hash.update(part);
    }
    hash.finish().as_ref().try_into().expect("a SHA-256 has 32 bytes")
}

/// Returns about the memory that an answer takes.
pub(crate) fn size_of_answer(answer: &Answer) -> usize {
    let headers = answer.headers().iter().map(|(name, value)| 128 + name.as_str().len() + value.len());
    256 + headers.sum::<usize>() + answer.body().len()
}
