//! `wasi:http` for sources and sinks: checks that a request may be sent, inserts its secrets, and counts it.
//! `crate::http` sends it.

mod keys;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Method, Request, header};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use wasmtime_wasi_http::{
    Error, RequestOptions, WasiBody, WasiHttpCtx, WasiHttpCtxView, WasiHttpHooks, WasiHttpView,
};

use self::keys::RequestKeys;
use super::{RunnerState, state_mut};
use crate::environment::Environment;
use crate::grants::{HostGrant, Origin, S3Url};
use crate::http::calls::OpenAttempt;
use crate::http::{
    Call, Exchanged, Failure, HEAD_BYTES_MAX, INSTANCE_REQUESTS_MAX, S3_HOST, STOPPING, Share, outcome,
};
use crate::plugin::{GuardedLog, HostState, LogLevel, PluginMetrics, References, StoreData};
use crate::runner::round::Rounds;
use crate::runner::session::Session;

/// Bytes of a request's body that may wait for the connection. The plugin waits while this buffer is full.
const BODY_CHUNK_BYTES: usize = 16 * 1024;

/// The HTTP state of an instance.
pub(super) struct Http {
    ctx: WasiHttpCtx,
    pub(super) requests: Requests,
}

/// Sends an instance's requests.
pub(super) struct Requests {
    environment: Environment,
    granted: BTreeSet<HostGrant>,
    folders: Arc<BTreeSet<S3Url>>,
    pub(super) references: References,
    pub(super) share: Arc<Share>,
    places: Arc<Semaphore>,
    log: Arc<Mutex<GuardedLog>>,
    metrics: Arc<PluginMetrics>,
    rounds: Rounds,
    pub(super) keys: RequestKeys,
    /// Cancelled when no more requests may begin.
    pub(super) stop: CancellationToken,
    /// False during `init`, which may send no requests.
    pub(super) has_begun: bool,
}

impl Http {
    pub(super) fn new(session: &Session, host: &HostState, requests_max: u32) -> Self {
        let mut ctx = WasiHttpCtx::new();
        ctx.set_field_size_limit(HEAD_BYTES_MAX);
        let spec = &session.shared.spec;
        let plugin = spec.plugins.first().map_or("", |plugin| &plugin.name);
        let requests = Requests {
            share: host.capabilities.environment.http.share(&spec.pipeline, plugin, requests_max),
            environment: host.capabilities.environment.clone(),
            granted: host.capabilities.grants.http.clone(),
            folders: Arc::new(host.capabilities.grants.s3.clone()),
            references: References::default(),
            places: Arc::new(Semaphore::new(INSTANCE_REQUESTS_MAX)),
            log: Arc::clone(&host.log),
            metrics: Arc::clone(&host.capabilities.metrics),
            rounds: session.rounds.clone(),
            keys: RequestKeys::new(Arc::clone(&host.calls.keys)),
            stop: session.stop.clone(),
            has_begun: false,
        };
        Self { ctx, requests }
    }
}

impl WasiHttpView for StoreData {
    fn http(&mut self) -> WasiHttpCtxView<'_> {
        let state = state_mut(self);
        state.http.requests.keys.implied = state.implied_cause(None);
        let RunnerState { http: Http { ctx, requests }, host, .. } = state;
        WasiHttpCtxView { hooks: requests, table: &mut host.table, ctx }
    }
}

type Sent = Box<dyn Future<Output = Result<Exchanged, Error>> + Send>;

impl WasiHttpHooks for Requests {
    fn send_request(
        &mut self,
        mut request: Request<WasiBody>,
        options: Option<RequestOptions>,
        _response_read: Box<dyn Future<Output = Result<(), Error>> + Send>,
    ) -> Sent {
        let (mut key, mut call) = match self.keys.prepare(&mut request) {
            Ok(key) => (key, self.call(request, options)),
            Err(why) => (None, Err(Failure { error: Error::HttpRequestDenied, line: Some(why) })),
        };
        let client = self.environment.http.clone();
        let (log, metrics) = (Arc::clone(&self.log), Arc::clone(&self.metrics));
        let rounds = self.rounds.clone();
        let folders = Arc::clone(&self.folders);
        let unanswered = Arc::clone(&self.environment.unanswered);
        Box::new(async move {
            let mut keyed = None;
            if let (Some(key), Ok(granted)) = (&mut key, &mut call) {
                match key.add_to(granted, &client).await {
                    Ok(()) => keyed = unanswered.track(&granted.request, Some(key.cause.place.timestamp)),
                    Err(error) => call = Err(error.into()),
                }
            }
            let attempt = OpenAttempt::begin(keyed.as_ref());
            let mut sent = match call {
                Ok(call) if is_for_s3(&call.request) => client.send_to_s3(call, &folders).await,
                Ok(call) => client.send(call).await,
                Err(failure) => Err(failure),
            };
            let status = sent.as_ref().map(|(response, _)| response.status());
            attempt.end(status.map_err(|failure| &failure.error));
            metrics.http_request(outcome(status));
            if let Ok((response, _)) = &mut sent {
                if keyed.as_ref().is_some_and(|keyed| keyed.may_still_run(response.status(), Duration::ZERO))
                {
                    // Here the plugin retries, and only the host knows of the attempts of earlier instances.
                    response.headers_mut().entry(header::RETRY_AFTER).or_insert(HeaderValue::from(1));
                } else {
                    rounds.answered(response.status().as_u16());
                }
                if let Some(key) = key {
                    key.note_response(response);
                }
            }
            sent.map_err(|Failure { error, line }| {
                if let Some(line) = line {
                    let mut log = log.lock();
                    log.line(LogLevel::Warn, &line);
                }
                error
            })
        })
    }

    fn p2_outgoing_body_chunk_size(&mut self) -> usize {
        BODY_CHUNK_BYTES
    }
}

fn is_for_s3(request: &Request<WasiBody>) -> bool {
    request.uri().host() == Some(S3_HOST)
}

impl Requests {
    fn call(&self, mut request: Request<WasiBody>, options: Option<RequestOptions>) -> Result<Call, Failure> {
        let refused = |why: &str| Error::InternalError(Some(why.to_owned()));
        if !self.has_begun {
            return Err(refused("requests can only be sent in `run`, not in `init`").into());
        }
        if self.stop.is_cancelled() {
            return Err(refused(STOPPING).into());
        }
        // The target of a tunnel could not be checked against the grants.
        if request.method() == Method::CONNECT {
            return Err(Error::HttpRequestMethodInvalid.into());
        }
        let origin = Origin::of(request.uri()).ok_or(Error::HttpRequestUriInvalid)?;
        if !is_for_s3(&request) && !self.granted.iter().any(|granted| granted.allows(&origin)) {
            let granted: Vec<_> = self.granted.iter().map(HostGrant::to_string).collect();
            let line = format!(
                "HTTP request to {origin} denied: the pipeline grants http: [{}]",
                granted.join(", ")
            );
            return Err(Failure { error: Error::HttpRequestDenied, line: Some(line) });
        }
        let place = Arc::clone(&self.places).try_acquire_owned();
        let place = place.map_err(|_| Error::ConnectionLimitReached)?;
        let resolved =
            self.references.resolve(request.headers_mut(), &self.environment.secrets, HEAD_BYTES_MAX);
        let secrets = resolved.map_err(|reason| refused(&reason))?;
        // A server may return a secret in its response, which the plugin may then log.
        let mut log = self.log.lock();
        secrets.iter().for_each(|(name, secret)| log.hide(name, secret.as_bytes()));
        drop(log);
        let share = Arc::clone(&self.share);
        Ok(Call { origin, request, options, share, slot: place, stop: self.stop.clone() })
    }
}
