//! The client of a schema registry with Confluent's API, for workers and commands. Its requests block.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_api::request::path_segment;
use millstream_http::rustls::ClientConfig;
use millstream_registry::CONTENT_TYPE;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use ureq::http::{HeaderValue, Method, Request, Response, StatusCode};
use ureq::{Agent, Body};
use zeroize::Zeroizing;

const ANSWER_BYTES_MAX: u64 = 64 << 20;
/// The limits for a worker, whose stages wait for the answers.
const WORKER_TIME_MAX: Duration = Duration::from_secs(8);
const WORKER_CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const WORKER_ANSWER_BYTES_MAX: u64 = 16 << 20;

/// The servers of a schema registry, and the login for them.
pub struct RegistryAddress {
    /// At least one, without credentials and without a slash at the end. If one fails, the next one is asked.
    pub urls: Vec<String>,
    /// `USER:PASSWORD`, for basic authentication.
    pub user_info: Option<Zeroizing<String>>,
    /// Needed for `https://`.
    pub tls: Option<ClientConfig>,
}

pub struct Client {
    agent: Agent,
    urls: Vec<String>,
    authorization: Option<HeaderValue>,
    answer_bytes_max: u64,
    /// The place of the URL that is asked first.
    first: AtomicUsize,
}

/// The reason why a request has no result. It never has credentials.
#[derive(Debug)]
pub struct RequestError {
    /// The server that was asked last.
    pub url: String,
    pub cause: Cause,
}

#[derive(Debug)]
pub enum Cause {
    NoAnswer(Box<ureq::Error>),
    /// The body breaks off, or is too large.
    Unreadable(Box<ureq::Error>),
    /// The status is not a success, or the body is not the expected JSON.
    Answer(StatusCode, Refusal),
}

/// Confluent's error, or that of the admin listener. Any other body leaves the fields empty.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Refusal {
    pub error_code: u32,
    pub message: String,
    pub error: String,
}

/// Returns the path of a subject below a route, such as `/config`.
pub fn path_of(route: &str, subject: &str) -> String {
    format!("{route}/{}", path_segment(subject))
}

/// Returns the header for `USER:PASSWORD`, or for a token, which has no colon; none if a header can't hold the token.
pub fn authorization(login: &str) -> Option<HeaderValue> {
    let text = Zeroizing::new(match login.contains(':') {
        true => format!("Basic {}", *Zeroizing::new(BASE64_STANDARD.encode(login))),
        false => format!("Bearer {login}"),
    });
    let mut header = HeaderValue::from_str(&text).ok()?;
    header.set_sensitive(true);
    Some(header)
}

impl Client {
    /// The URLs have the form of those in a [`RegistryAddress`].
    pub fn new(agent: Agent, urls: Vec<String>, authorization: Option<HeaderValue>) -> Self {
        Self { agent, urls, authorization, answer_bytes_max: ANSWER_BYTES_MAX, first: AtomicUsize::new(0) }
    }

    pub fn of_worker(RegistryAddress { urls, user_info, tls }: RegistryAddress) -> Self {
        let config = millstream_http::config(WORKER_TIME_MAX).timeout_connect(Some(WORKER_CONNECT_TIME_MAX));
        let agent = millstream_http::agent(config, tls.unwrap_or_else(millstream_http::public_tls));
        let login = user_info.and_then(|info| authorization(&info));
        Self { answer_bytes_max: WORKER_ANSWER_BYTES_MAX, ..Self::new(agent, urls, login) }
    }

    /// Returns the URL of the server that is asked first.
    pub fn url(&self) -> &str {
        &self.urls[self.first.load(Ordering::Relaxed)]
    }

    /// Sends a request, whose body is JSON. If a server fails, the request is repeated at the next one.
    pub fn call<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &str,
        body: Option<&str>,
    ) -> Result<T, RequestError> {
        let (url, status, bytes) = self.call_any(method, path, body)?;
        // serde's message could quote a page that shows the request.
        serde_json::from_slice(&bytes).map_err(|_| RequestError {
            url: url.to_owned(),
            cause: Cause::Answer(status, Refusal::default()),
        })
    }

    /// Returns the URL of the server that has accepted the request, and its answer.
    fn call_any(
        &self,
        method: &Method,
        path: &str,
        body: Option<&str>,
    ) -> Result<(&str, StatusCode, Vec<u8>), RequestError> {
        let mut left = self.urls.len();
        loop {
            let at = self.first.load(Ordering::Relaxed);
            let url = self.urls[at].as_str();
            let cause = match self.call_at(&format!("{url}{path}"), method, body) {
                Ok((status, bytes)) => return Ok((url, status, bytes)),
                Err(cause) => cause,
            };
            let is_refused = matches!(&cause, Cause::Answer(status, _) if status.as_u16() < 500);
            if !is_refused {
                self.first.store((at + 1) % self.urls.len(), Ordering::Relaxed);
            }
            left -= 1;
            if is_refused || left == 0 {
                return Err(RequestError { url: url.to_owned(), cause });
            }
        }
    }

    fn call_at(
        &self,
        url: &str,
        method: &Method,
        body: Option<&str>,
    ) -> Result<(StatusCode, Vec<u8>), Cause> {
        let response = self.send(url, method, body).map_err(|error| Cause::NoAnswer(Box::new(error)))?;
        let status = response.status();
        let bytes = response.into_body().with_config().limit(self.answer_bytes_max).read_to_vec();
        let bytes = bytes.map_err(|error| Cause::Unreadable(Box::new(error)))?;
        match status.is_success() {
            true => Ok((status, bytes)),
            false => Err(Cause::Answer(status, serde_json::from_slice(&bytes).unwrap_or_default())),
        }
    }

    fn send(&self, url: &str, method: &Method, body: Option<&str>) -> Result<Response<Body>, ureq::Error> {
        let mut request = Request::builder().method(method).uri(url).header("accept", CONTENT_TYPE);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization);
        }
        match body {
            Some(body) => self.agent.run(request.header("content-type", CONTENT_TYPE).body(body.as_bytes())?),
            None => self.agent.run(request.body(())?),
        }
    }
}
