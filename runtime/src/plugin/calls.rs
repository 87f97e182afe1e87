//! The interface of `sdk/wit/0.6/calls`: checks the calls of an instance, and keeps track of the open ones.
//! `crate::http::calls` sends them.

mod kept;

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use http::{HeaderValue, Method, Request};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use wasmtime::{Result, bail};

use self::kept::KeptAnswers;
use super::bindings::calls;
use super::capabilities::Capabilities;
use super::host::HostState;
use crate::batch::{InputBatch, Position};
use crate::environment::Recorder;
use crate::grants::Origin;
use crate::http::HEAD_BYTES_MAX;
use crate::http::calls::{CallError, Caller, Digest, Job, Outcome, Permits, digest, given, granted_proxy};
use crate::http::request::{OWN_HEADERS, checked_request};
use crate::limits::CallSettings;
use crate::state::timers_of;

/// Begins the name of the interface.
pub(super) const INTERFACES: &str = "millstream:calls/";
/// About the memory that the host needs for an open call, and for each of its headers, beside their bytes.
const CALL_BYTES: usize = 2048;
const HEADER_BYTES: usize = 128;
/// Limits of the answers that an instance has not taken. A plugin takes none while it starts the calls of a batch, and the
/// connections must not be idle for that time.
const ANSWERS_PER_SLOT: usize = 4;
const ANSWERS_MAX: usize = 1024;
/// A wait extends the time limit of a transform in steps of this size.
const WAIT_STEP: Duration = Duration::from_secs(1);

/// The calls of an instance.
#[derive(Default)]
pub(crate) struct InstanceCalls {
    /// None without a granted host.
    caller: Option<Arc<Caller>>,
    settings: CallSettings,
    recorder: Option<Arc<Recorder>>,
    /// Stands for the plugin in its stage.
    owner: Digest,
    last_number: u32,
    running: JoinSet<(OpenCall, Outcome, Permits)>,
    /// The calls that needed no request.
    ready: VecDeque<(OpenCall, Outcome)>,
    open_bytes: usize,
    answers: Option<Arc<Semaphore>>,
    batch: Option<BatchCalls>,
    pub(crate) kept: KeptAnswers,
    /// The number of equal calls that a record has caused.
    repeats: HashMap<Digest, u32>,
    /// True if the next batch has further records that were made of the same one.
    pub(crate) continues_record: bool,
}

struct OpenCall {
    number: u32,
    bytes: usize,
    /// Equal whenever the same record causes this call.
    identity: Option<Digest>,
    offset: Option<i64>,
    /// Set if a shadow needs the answer.
    recorded_as: Option<Digest>,
}

/// The calls of a transform for one batch.
struct BatchCalls {
    input: InputBatch,
    is_of_timers: bool,
    /// The reason of the last `unavailable`.
    outage: Option<String>,
    /// The error of a secret that could not be read.
    secret_error: Option<String>,
}

impl InstanceCalls {
    pub(super) fn new(capabilities: &Capabilities, plugin: &str, settings: &CallSettings) -> Self {
        let Capabilities { environment, grants, pipeline, group, .. } = capabilities;
        let caller = (!grants.http.is_empty()).then(|| environment.http.caller(pipeline, plugin, settings));
        // A call that is repeated after a restore keeps its idempotency key.
        let original = environment.original_cluster_id();
        let owner = digest(
            [original.as_deref().unwrap_or(&environment.cluster_id), group, plugin].map(str::as_bytes),
        );
        Self {
            caller,
            settings: settings.clone(),
            recorder: environment.recorder.clone(),
            owner,
            ..Self::default()
        }
    }

    /// Cancels the open calls. If the plugin `wants_retry` because a service is unavailable, returns the reason.
    pub(super) fn end_batch(&mut self, wants_retry: bool) -> Option<String> {
        self.ready.clear();
        self.open_bytes = 0;
        let batch = self.batch.take()?;
        let mut running = std::mem::take(&mut self.running);
        while let Some(Ok((call, outcome, _))) = running.try_join_next() {
            outcome.iter().for_each(|answer| self.kept.keep(call.identity, call.offset, answer));
        }
        if wants_retry && batch.outage.is_none() {
            // The plugin asks for new answers.
            self.kept.forget(&batch.input);
        }
        let outage = batch.outage.or(batch.secret_error).filter(|_| wants_retry)?;
        Some(format!("{outage} (at {})", batch.input.place()))
    }

    /// Returns a number of calls that take about as long as the open ones. It leaves room to find a higher one.
    pub(crate) fn concurrency(&self) -> usize {
        (2 * self.running.len()).min(self.settings.concurrency as usize)
    }

    /// Lets a stage that calls a service wait for a secret as it waits for the service.
    pub(super) fn lacks_secret(&mut self, name: &str, error: &impl std::fmt::Display) {
        if let Some(batch) = self.batch.as_mut().filter(|_| self.caller.is_some()) {
            batch.secret_error = Some(format!("secret {name:?}: {error}"));
        }
    }

    /// Returns a value that is equal whenever the same record causes this call.
    fn identity(&mut self, offset: i64, request: &Request<Bytes>) -> Option<Digest> {
        let call = self.batch.as_ref()?.identity(&self.owner, offset, request)?;
        let repeats = self.repeats.entry(call).or_default();
        *repeats += 1;
        Some(digest([&call[..], &repeats.to_le_bytes()]))
    }

    /// Waits for the answer of any open call. This future may be dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<calls::Answer>> {
        let (call, outcome, _permits) = match self.ready.pop_front() {
            Some((call, outcome)) => (call, outcome, Permits::new()),
            None => match self.running.join_next().await {
                Some(ended) => ended?,
                None => return Ok(None),
            },
        };
        self.open_bytes -= call.bytes;
        if let Some((recorder, key)) = self.recorder.as_ref().zip(call.recorded_as) {
            recorder.record(key, call.identity, &outcome);
        }
        match (&mut self.batch, &outcome) {
            (Some(_), Ok(answer)) => self.kept.keep(call.identity, call.offset, answer),
            (Some(batch), Err(CallError::Unavailable(reason))) => batch.outage = Some(reason.clone()),
            _ => {}
        }
        Ok(Some(calls::Answer { call: call.number, outcome: for_guest(outcome) }))
    }
}

impl BatchCalls {
    /// Leaves out the headers, because tokens change. The timestamp tells a topic from an earlier one of the same name.
    fn identity(&self, owner: &Digest, offset: i64, request: &Request<Bytes>) -> Option<Digest> {
        let input = &self.input;
        let at = input.records.partition_point(|record| input.offset(record) < offset);
        let record = input.records.get(at).filter(|record| input.offset(record) == offset)?;
        // The offset of a timer is only its place in the batch.
        let place = if self.is_of_timers { input.body(record) } else { &offset.to_le_bytes()[..] };
        Some(digest([
            &owner[..],
            input.topic.as_bytes(),
            &input.partition.to_le_bytes(),
            place,
            &record.timestamp.to_le_bytes(),
            request.method().as_str().as_bytes(),
            request.uri().to_string().as_bytes(),
            request.body(),
        ]))
    }
}

impl HostState {
    pub(super) fn begin_calls(&mut self, input: &InputBatch) {
        if self.calls.caller.is_some() || self.capabilities.environment.given_answers.is_some() {
            if !std::mem::take(&mut self.calls.continues_record) {
                self.calls.repeats.clear();
            }
            self.calls.kept.begin(input);
            let is_of_timers = timers_of(input).is_some();
            self.calls.batch =
                Some(BatchCalls { input: input.clone(), is_of_timers, outage: None, secret_error: None });
        }
    }

    /// Starts a call, which answers `stopping` as soon as `stopped` resolves.
    pub(crate) fn start_call(
        &mut self,
        request: calls::Request,
        stopped: impl Future<Output = ()> + Send + 'static,
    ) -> Result<u32> {
        let headers = request.headers.iter().map(|(name, value)| HEADER_BYTES + name.len() + value.len());
        let bytes = CALL_BYTES
            + request.url.len()
            + headers.sum::<usize>()
            + request.body.as_ref().map_or(0, Vec::len);
        self.calls.open_bytes += bytes;
        if !self.limiter.allows_in_host(self.calls.open_bytes) {
            bail!("its open calls need more than memory_bytes_max");
        }
        let number = self.calls.last_number.wrapping_add(1);
        self.calls.last_number = number;
        let mut call = OpenCall { number, bytes, identity: None, offset: request.offset, recorded_as: None };
        let job = self.job(request, &mut call);
        call.recorded_as = job.as_ref().ok().and_then(|job| self.calls.recorder.as_ref()?.key_of(job));
        let kept = call.identity.and_then(|identity| self.calls.kept.get(&identity));
        let outcome = match (job, &self.capabilities.environment.given_answers, kept) {
            (Err(error), ..) => Err(error),
            (Ok(job), Some(answers), _) => match &self.capabilities.environment.replay {
                Some(replay) => replay.answer(&job, call.identity),
                None => given::answer(answers, &job.request),
            },
            (Ok(_), None, Some(answer)) => Ok(Arc::clone(answer)),
            (Ok(job), None, None) => {
                let caller = self.calls.caller.as_ref().expect("a host is granted");
                match caller.runtime() {
                    Ok(runtime) => {
                        let service = Arc::clone(&caller.service);
                        let task = async move {
                            let mut permits = Permits::new();
                            let outcome = tokio::select! {
                                biased;
                                () = stopped => Err(CallError::Stopping),
                                outcome = service.call(&job, &mut permits) => outcome,
                            };
                            (call, outcome, permits)
                        };
                        self.calls.running.spawn_on(task, &runtime);
                        return Ok(number);
                    }
                    Err(error) => {
                        Err(CallError::Unavailable(format!("can't start a thread for calls: {error}")))
                    }
                }
            }
        };
        self.calls.ready.push_back((call, outcome));
        Ok(number)
    }

    fn job(&mut self, request: calls::Request, call: &mut OpenCall) -> Result<Job, CallError> {
        let calls::Request { method, url, mut headers, body, timeout_ms, offset } = request;
        headers.retain(|(name, _)| !OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own)));
        let mut request =
            checked_request(&method, &url, headers, body.unwrap_or_default()).map_err(CallError::Invalid)?;
        let origin = self.granted_origin(&request)?;
        let secrets = &self.capabilities.environment.secrets;
        let used = self.references.resolve(request.headers_mut(), secrets, HEAD_BYTES_MAX);
        // A server may return a secret in its response, which the plugin may then log.
        for (name, secret) in used.map_err(CallError::Unavailable)? {
            self.log.lock().hide(name, secret.as_bytes());
        }
        // The secrets may be longer than their references.
        let hidden: usize =
            request.headers().values().filter(|value| value.is_sensitive()).map(HeaderValue::len).sum();
        call.bytes += hidden;
        self.calls.open_bytes += hidden;
        let headers =
            request.headers().iter().flat_map(|(name, value)| [name.as_str().as_bytes(), value.as_bytes()]);
        let digest = digest([method.as_bytes(), url.as_bytes(), request.body()].into_iter().chain(headers));
        call.identity = offset.and_then(|offset| self.calls.identity(offset, &request));
        if let Some(identity) =
            call.identity.filter(|_| ![Method::GET, Method::HEAD].contains(request.method()))
        {
            let key = HeaderValue::try_from(hex::encode(&identity[..16])).expect("digits fit into a header");
            request.headers_mut().entry("idempotency-key").or_insert(key);
        }
        let timeout = Duration::from_millis(
            timeout_ms.unwrap_or(self.calls.settings.timeout_ms).min(CallSettings::TIMEOUT_MS_MAX).into(),
        );
        let metrics = Arc::clone(&self.capabilities.metrics);
        let count = Box::new(move |outcome| metrics.http_request(outcome));
        let room = (ANSWERS_PER_SLOT * self.calls.settings.concurrency as usize).min(ANSWERS_MAX);
        let answers = Arc::clone(self.calls.answers.get_or_insert_with(|| Semaphore::new(room).into()));
        Ok(Job { origin, request, digest, timeout, answers, proxy: self.proxy()?, count })
    }

    fn granted_origin(&self, request: &Request<Bytes>) -> Result<Origin, CallError> {
        let is_inline =
            self.calls.batch.as_ref().is_some_and(|batch| batch.input.position != Position::Stream);
        if is_inline || self.limiter.is_starting() {
            return Err(CallError::NotGranted(
                "ingests, views and `init` make no calls: call for a record, in a stage".to_owned(),
            ));
        }
        // The target of a tunnel could not be checked against the grants.
        if request.method().as_str().eq_ignore_ascii_case("CONNECT") {
            return Err(CallError::Invalid("the method CONNECT is not allowed".to_owned()));
        }
        let origin = Origin::of(request.uri());
        let origin = origin
            .ok_or_else(|| CallError::Invalid("the URL has no valid host, or it has a user".to_owned()))?;
        let Capabilities { grants, environment, pipeline, metrics, .. } = &self.capabilities;
        // The case of a single plugin has no pipeline that could grant a host.
        let is_given = environment.given_answers.is_some() && pipeline.is_empty();
        if is_given || grants.http.iter().any(|granted| granted.allows(&origin)) {
            return Ok(origin);
        }
        metrics.http_request("denied");
        Err(CallError::NotGranted(format!(
            "{origin} is not granted: to allow it, add \"grants: {{http: [\"{origin}\"]}}\" to the plugin"
        )))
    }

    fn proxy(&self) -> Result<Option<(Origin, Option<HeaderValue>)>, CallError> {
        let proxy =
            granted_proxy(&self.calls.settings, &self.capabilities.grants).map_err(CallError::NotGranted)?;
        let Some(name) = &self.calls.settings.proxy_secret else {
            return Ok(proxy.map(|proxy| (proxy, None)));
        };
        let secret = self.capabilities.environment.secrets.read(name);
        let secret = secret.map_err(|error| CallError::Unavailable(format!("secret {name:?}: {error}")))?;
        let login = format!("Basic {}", base64::engine::general_purpose::STANDARD.encode(secret.as_bytes()));
        Ok(proxy.map(|proxy| (proxy, login.try_into().ok())))
    }
}

impl calls::Host for HostState {
    async fn start(&mut self, request: calls::Request) -> Result<u32> {
        self.start_call(request, std::future::pending())
    }

    async fn next(&mut self) -> Result<Option<calls::Answer>> {
        loop {
            let step = tokio::time::timeout(WAIT_STEP, self.calls.next());
            if let Ok(answer) = self.ticks.held.excuse(WAIT_STEP, step).await {
                return answer;
            }
        }
    }
}

fn for_guest(outcome: Outcome) -> Result<calls::Response, calls::Error> {
    let answer = outcome.map_err(|error| match error {
        CallError::Stopping => calls::Error::Stopping,
        CallError::NotGranted(reason) => calls::Error::NotGranted(reason),
        CallError::Invalid(reason) => calls::Error::Invalid(reason),
        CallError::Unavailable(reason) => calls::Error::Unavailable(reason),
    })?;
    let headers = answer
        .headers()
        .iter()
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
    Ok(calls::Response {
        status: answer.status().as_u16(),
        headers: headers.collect(),
        body: answer.body().to_vec(),
    })
}
