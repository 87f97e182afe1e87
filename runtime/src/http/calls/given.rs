//! The answers that a test case gives in the place of a service.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, header};
use serde::Deserialize;
use serde_json::Value;

use super::{CallError, LastAttempt, Outcome, is_temporary};

/// An entry in `calls` of a case.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GivenAnswer {
    /// `*` at the end stands for any text.
    url: String,
    method: Option<String>,
    /// A text that the request's body must contain.
    #[serde(default)]
    request_contains: String,
    status: Option<u16>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
    /// A text, or JSON.
    #[serde(default)]
    body: Value,
    /// It fits only so many requests.
    times: Option<u64>,
    #[serde(skip)]
    uses: Uses,
}

/// The requests that an answer has fitted. Each run of a case has a clone, which begins at 0.
#[derive(Debug, Default)]
struct Uses(AtomicU64);

impl Clone for Uses {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl GivenAnswer {
    fn fits(&self, request: &Request<Bytes>) -> bool {
        let url = request.uri().to_string();
        let is_same = || self.url.parse::<http::Uri>().is_ok_and(|own| own == *request.uri());
        self.url.strip_suffix('*').map_or_else(is_same, |start| url.starts_with(start))
            && self
                .method
                .as_ref()
                .is_none_or(|method| method.eq_ignore_ascii_case(request.method().as_str()))
            && memchr::memmem::find(request.body(), self.request_contains.as_bytes()).is_some()
            && self.times.is_none_or(|times| self.uses.0.fetch_add(1, Ordering::Relaxed) < times)
    }
}

/// Returns the first answer that fits. If that is a temporary failure, it is noted in `last`.
pub(crate) fn answer(answers: &[GivenAnswer], request: &Request<Bytes>, last: &mut LastAttempt) -> Outcome {
    let Some(given) = answers.iter().find(|given| given.fits(request)) else {
        return Err(CallError::NotGranted(format!(
            "the case has no answer for {} {}: add one to its `calls`",
            request.method(),
            request.uri()
        )));
    };
    let (kind, body) = match &given.body {
        Value::Null => ("text/plain", String::new()),
        Value::String(text) => ("text/plain; charset=utf-8", text.clone()),
        json => ("application/json", json.to_string()),
    };
    let head = Response::builder().status(given.status.unwrap_or(200));
    let response = given
        .headers
        .iter()
        .fold(head, |head, (name, value)| head.header(name, value))
        .body(Bytes::from(body));
    let mut response = response
        .map_err(|error| CallError::NotGranted(format!("the case's answer for {}: {error}", given.url)))?;
    response.headers_mut().entry(header::CONTENT_TYPE).or_insert(HeaderValue::from_static(kind));
    if !is_temporary(&response) {
        return Ok(Arc::new(response));
    }
    let reason = format!("the service answers {}", response.status());
    *last = LastAttempt::of(Ok(response));
    Err(CallError::Unavailable(reason))
}
