//! The interface of `sdk/wit/0.6/calls`: checks the calls of an instance, and keeps track of the open ones.
//! `crate::http::calls` sends them.

mod kept;
pub(super) mod keys;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, StatusCode};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinSet};
use wasmtime::{Result, bail};

use self::kept::KeptAnswers;
use self::keys::{CallCause, CallKeys, NumberedCall, add_idempotency_key, needs_key, whole_digest};
use super::bindings::calls;
use super::capabilities::Capabilities;
use super::host::HostState;
use crate::batch::{InputBatch, Position};
use crate::environment::Recorder;
use crate::grants::Origin;
use crate::http::HEAD_BYTES_MAX;
use crate::http::calls::{
    Answer, CallError, Caller, Digest, IDEMPOTENCY_KEY, Job, LastAttempt, Outcome, Permits, digest, given,
};
use crate::http::request::{OWN_HEADERS, checked_request};
use crate::limits::CallSettings;
use crate::state::timers_of;
use millstream_planner::pipeline::spec::granted_proxy;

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
    /// A sink shares them with its requests through `wasi:http`.
    pub(crate) keys: Arc<Mutex<CallKeys>>,
    last_number: u32,
    running: JoinSet<(OpenCall, Outcome, Permits)>,
    /// The calls that needed no request, or whose answer a sink has waited for.
    ready: VecDeque<Result<(OpenCall, Outcome, Permits), JoinError>>,
    /// True if the `retries` of the settings don't apply.
    pub(crate) is_tried_once: bool,
    /// The response because of which the last answer was `unavailable`.
    pub(crate) failed_response: Option<Answer>,
    /// The records of a sink for which a service has said that it is unavailable, or could not be reached.
    refused: BTreeSet<(String, i32, i64)>,
    open_bytes: usize,
    answers: Option<Arc<Semaphore>>,
    batch: Option<BatchCalls>,
    kept: KeptAnswers,
    /// True if the next batch has further records that were made of the same one.
    pub(crate) continues_record: bool,
}

#[derive(Default)]
struct OpenCall {
    number: u32,
    bytes: usize,
    /// Equal whenever the same record causes this call.
    identity: Option<Digest>,
    numbered: Option<NumberedCall>,
    /// Like the identity, but only for equal headers.
    kept_as: Option<Digest>,
    offset: Option<i64>,
    /// Set if a shadow needs the answer.
    recorded_as: Option<Vec<Digest>>,
    last_attempt: LastAttempt,
}

/// The calls of a transform for one batch.
struct BatchCalls {
    input: InputBatch,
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
            keys: Arc::new(Mutex::new(CallKeys::new(owner))),
            ..Self::default()
        }
    }

    /// True if the plugin may call any host.
    pub(crate) fn is_granted(&self) -> bool {
        self.caller.is_some()
    }

    /// Takes over the answers and the keys of an instance that has crashed.
    pub(crate) fn continue_from(&mut self, crashed: &mut Self) {
        self.kept = std::mem::take(&mut crashed.kept);
        self.keys = Arc::clone(&crashed.keys);
    }

    /// Notes that these records will not be mapped again.
    pub(crate) fn forget(&mut self, done: &InputBatch) {
        let last = last_offset(done);
        self.kept.forget(last);
        self.keys.lock().retain(|_, _, offset| offset > last);
    }

    /// Keeps the answer of a call, or prepares for the plugin to retry the call.
    fn note_outcome(&mut self, call: &OpenCall, outcome: &Outcome) {
        if let Some(numbered) = &call.numbered
            && !outcome.as_ref().is_ok_and(|answer| answer.status() < StatusCode::BAD_REQUEST)
        {
            self.keys.lock().note_failure(numbered);
        }
        // After a 401, a plugin gets a new token and retries.
        match (
            outcome.as_ref().ok().filter(|answer| answer.status() != StatusCode::UNAUTHORIZED),
            &call.numbered,
        ) {
            (Some(answer), _) => self.kept.keep(call.kept_as, call.offset, answer),
            (None, Some(numbered)) => self.keys.lock().release(numbered),
            (None, None) => {}
        }
    }

    /// Cancels the open calls. If the plugin `wants_retry` because a service is unavailable, returns the reason.
    pub(super) fn end_batch(&mut self, wants_retry: bool) -> Option<String> {
        self.ready.clear();
        self.open_bytes = 0;
        let batch = self.batch.take()?;
        let mut running = std::mem::take(&mut self.running);
        while let Some(Ok((call, outcome, _))) = running.try_join_next() {
            self.note_outcome(&call, &outcome);
        }
        if wants_retry && batch.outage.is_none() {
            // The plugin asks for new answers.
            self.kept.forget(last_offset(&batch.input));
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

    /// Forgets the calls of a sink's records, unless `is_open` accepts their topic, partition and offset.
    pub(crate) fn forget_except(&mut self, is_open: impl Fn(&str, i32, i64) -> bool) {
        self.refused.retain(|(topic, partition, offset)| is_open(topic, *partition, *offset));
        self.keys.lock().retain(is_open);
    }

    pub(crate) fn was_refused(&self, topic: &str, partition: i32, offset: i64) -> bool {
        self.refused.contains(&(topic.to_owned(), partition, offset))
    }

    /// Resolves when a call has its answer. This future may be dropped.
    pub(crate) async fn until_answered(&mut self) {
        if self.ready.is_empty() {
            let Some(ended) = self.running.join_next().await else { return std::future::pending().await };
            self.ready.push_back(ended);
        }
    }

    /// Returns the number of answers that need no wait.
    pub(crate) fn answers(&mut self) -> u32 {
        self.ready.extend(std::iter::from_fn(|| self.running.try_join_next()));
        self.ready.len().try_into().unwrap_or(u32::MAX)
    }

    /// Waits for the answer of any open call. This future may be dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<calls::Answer>> {
        let (mut call, outcome, _permits) = match self.ready.pop_front() {
            Some(ended) => ended?,
            None => match self.running.join_next().await {
                Some(ended) => ended?,
                None => return Ok(None),
            },
        };
        self.open_bytes -= call.bytes;
        if let Some((recorder, keys)) = self.recorder.as_ref().zip(call.recorded_as.as_ref()) {
            recorder.record(keys, &outcome);
        }
        self.note_outcome(&call, &outcome);
        let LastAttempt { response, is_refused } = std::mem::take(&mut call.last_attempt);
        self.failed_response = response;
        if is_refused && self.is_tried_once {
            self.refused.extend(call.numbered.as_ref().map(NumberedCall::read_at));
        }
        if let (Some(batch), Err(CallError::Unavailable(reason))) = (&mut self.batch, &outcome) {
            batch.outage = Some(reason.clone());
        }
        Ok(Some(calls::Answer { call: call.number, outcome: for_guest(outcome) }))
    }
}

/// The offsets of timers say nothing, and one that is set again needs new answers. So their batch covers all offsets.
fn last_offset(batch: &InputBatch) -> i64 {
    let last = batch.records.last().map_or(i64::MIN, |last| batch.offset(last));
    if timers_of(batch).is_some() { i64::MAX } else { last }
}

impl HostState {
    pub(super) fn begin_calls(&mut self, input: &InputBatch) {
        if self.calls.caller.is_some() || self.capabilities.environment.given_answers.is_some() {
            if !std::mem::take(&mut self.calls.continues_record) {
                self.calls.keys.lock().begin(input);
            }
            self.calls.kept.begin(input);
            self.calls.batch = Some(BatchCalls { input: input.clone(), outage: None, secret_error: None });
        }
    }

    /// Starts a call, which answers `stopping` as soon as `stopped` resolves. `cause` applies unless a header names one.
    pub(crate) fn start_call(
        &mut self,
        request: calls::Request,
        cause: Option<CallCause>,
        is_sink: bool,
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
        let mut call = OpenCall { number, bytes, offset: request.offset, ..OpenCall::default() };
        let job = self.job(request, cause, is_sink, &mut call);
        call.recorded_as =
            job.as_ref().ok().and_then(|job| self.calls.recorder.as_ref()?.keys_of(job, call.identity));
        let kept = call.kept_as.and_then(|key| self.calls.kept.get(&key));
        let outcome = match (job, &self.capabilities.environment.given_answers, kept) {
            (Err(error), ..) => Err(error),
            (Ok(job), Some(answers), _) => match &self.capabilities.environment.replay {
                Some(replay) => replay.answer(&job, call.identity),
                None => given::answer(answers, &job.request, &mut call.last_attempt),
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
                            call.last_attempt = job.last_attempt.into_inner();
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
        self.calls.ready.push_back(Ok((call, outcome, Permits::new())));
        Ok(number)
    }

    fn job(
        &mut self,
        request: calls::Request,
        cause: Option<CallCause>,
        is_sink: bool,
        call: &mut OpenCall,
    ) -> Result<Job, CallError> {
        let calls::Request { method, url, mut headers, body, timeout_ms, offset: _ } = request;
        headers.retain(|(name, _)| !OWN_HEADERS.iter().any(|own| name.eq_ignore_ascii_case(own)));
        let mut request =
            checked_request(&method, &url, headers, body.unwrap_or_default()).map_err(CallError::Invalid)?;
        let origin = self.granted_origin(&request)?;
        let is_transform = self.calls.batch.is_some();
        let named = CallCause::take_from(request.headers_mut()).map_err(CallError::Invalid)?;
        if named.is_some() || request.headers().contains_key(IDEMPOTENCY_KEY) {
            self.calls.keys.lock().names_records.get_or_insert(true);
        } else if cause.is_some() && needs_key(&request) {
            self.calls.keys.lock().names_records = Some(false);
        }
        let cause = named.filter(|_| !is_transform).map(|(named, _)| named).or(cause);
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
        let whole = whole_digest(&method, &url, request.headers(), request.body());
        call.numbered = cause
            .as_ref()
            .and_then(|cause| self.calls.keys.lock().number(cause, &request, request.body(), whole));
        call.identity = call.numbered.as_ref().map(|numbered| numbered.identity);
        call.kept_as =
            call.identity.filter(|_| is_transform).map(|identity| digest([&identity[..], &whole[..]]));
        add_idempotency_key(&mut request, call.identity);
        // Searches and language models are asked with POST. But the POST of a sink delivers a record.
        let is_question = request.method().is_safe() || (request.method() == Method::POST && !is_sink);
        let keyed =
            self.capabilities.environment.unanswered.track(&request, cause.map(|of| of.place.timestamp));
        let timeout = Duration::from_millis(
            timeout_ms.unwrap_or(self.calls.settings.timeout_ms).min(CallSettings::TIMEOUT_MS_MAX).into(),
        );
        let metrics = Arc::clone(&self.capabilities.metrics);
        let count = Box::new(move |outcome| metrics.http_request(outcome));
        let room = (ANSWERS_PER_SLOT * self.calls.settings.concurrency as usize).min(ANSWERS_MAX);
        let answers = Arc::clone(self.calls.answers.get_or_insert_with(|| Semaphore::new(room).into()));
        Ok(Job {
            origin,
            request,
            digest: whole,
            is_question,
            keyed,
            timeout,
            answers,
            proxy: self.proxy()?,
            count,
            is_tried_once: self.calls.is_tried_once,
            last_attempt: Mutex::default(),
        })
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
        let cause =
            self.calls.batch.as_ref().and_then(|batch| CallCause::in_batch(&batch.input, request.offset?));
        self.start_call(request, cause, false, std::future::pending())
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
    Ok(response_for_guest(&answer))
}

pub(crate) fn response_for_guest(answer: &Answer) -> calls::Response {
    let headers = answer
        .headers()
        .iter()
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into()));
    calls::Response {
        status: answer.status().as_u16(),
        headers: headers.collect(),
        body: answer.body().to_vec(),
    }
}
