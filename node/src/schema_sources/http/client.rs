//! Requests to a registry with Confluent's API. They block.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_registry::{CONTENT_TYPE, ErrorBody};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio_rustls::rustls::ClientConfig;
use ureq::Agent;
use ureq::http::{Method, Request};
use zeroize::Zeroizing;

use crate::https;

const TIME_MAX: Duration = Duration::from_secs(8);
const CONNECT_TIME_MAX: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: u64 = 16 * 1024 * 1024;
/// The codes of a missing subject, version, schema, and level of a subject.
const NOT_FOUND: [u32; 4] = [40401, 40402, 40403, 40408];

/// The servers of a schema registry, and the login for them.
pub struct RegistryAddress {
    /// At least one, without credentials and without a slash at the end. If one fails, the next one is asked.
    pub urls: Vec<String>,
    /// `USER:PASSWORD`, for basic authentication.
    pub user_info: Option<Zeroizing<String>>,
    /// Needed for `https://`.
    pub tls: Option<ClientConfig>,
}

pub(super) struct Client {
    agent: Agent,
    urls: Vec<String>,
    authorization: Option<Zeroizing<String>>,
    /// The place of the URL that is asked first.
    first: AtomicUsize,
}

/// The reason why a request has no result. It never has credentials.
#[derive(Debug)]
pub(super) struct Failed {
    /// None if no server has answered.
    pub(super) status: Option<u16>,
    pub(super) reason: String,
}

impl Client {
    pub(super) fn new(RegistryAddress { urls, user_info, tls }: RegistryAddress) -> Self {
        let config =
            Agent::config_builder().timeout_global(Some(TIME_MAX)).timeout_connect(Some(CONNECT_TIME_MAX));
        let config = config.http_status_as_error(false).max_redirects(0).build();
        let agent = match tls {
            Some(tls) => https::agent(config, tls),
            None => Agent::new_with_config(config),
        };
        let authorization =
            user_info.map(|info| Zeroizing::new(format!("Basic {}", BASE64_STANDARD.encode(&*info))));
        Self { agent, urls, authorization, first: AtomicUsize::new(0) }
    }

    /// Returns none if the registry says that the thing does not exist.
    pub(super) fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Failed> {
        self.call(&Method::GET, path, None)
    }

    /// Every request of ours may be repeated, so a failure leads to the next server.
    pub(super) fn call<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<T>, Failed> {
        let mut left = self.urls.len();
        loop {
            let at = self.first.load(Ordering::Relaxed);
            let failed = match self.call_at(&self.urls[at], method, path, body) {
                Err(failed) if failed.status.is_none_or(|status| status >= 500) => failed,
                answered => return answered,
            };
            self.first.store((at + 1) % self.urls.len(), Ordering::Relaxed);
            left -= 1;
            if left == 0 {
                return Err(failed);
            }
        }
    }

    fn call_at<T: DeserializeOwned>(
        &self,
        url: &str,
        method: &Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Option<T>, Failed> {
        let (status, bytes) = self
            .exchange(&format!("{url}{path}"), method, body)
            .map_err(|error| Failed { status: None, reason: format!("{url} does not answer: {error}") })?;
        let is_ok = (200..300).contains(&status);
        if is_ok && let Ok(answer) = serde_json::from_slice(&bytes) {
            return Ok(Some(answer));
        }
        let reason = match (status, serde_json::from_slice::<ErrorBody>(&bytes)) {
            (404, Ok(error)) if NOT_FOUND.contains(&error.error_code) => return Ok(None),
            (401, _) => "refuses the login: check basic.auth.user.info in --client-config".to_owned(),
            (404, _) | (200..=399, _) => {
                format!(
                    "answers {status}, but not as a schema registry: check the URL, which ends with /registry for Millstream"
                )
            }
            (_, Ok(error)) => format!("answers {status}: {}", error.message),
            (_, Err(_)) => format!("answers {status}"),
        };
        Err(Failed { status: Some(status), reason: format!("{url} {reason}") })
    }

    fn exchange(
        &self,
        url: &str,
        method: &Method,
        body: Option<&Value>,
    ) -> Result<(u16, Vec<u8>), ureq::Error> {
        let mut request = Request::builder().method(method).uri(url).header("accept", CONTENT_TYPE);
        if let Some(authorization) = &self.authorization {
            request = request.header("authorization", authorization.as_str());
        }
        let response = match body {
            Some(body) => {
                self.agent.run(request.header("content-type", CONTENT_TYPE).body(body.to_string())?)?
            }
            None => self.agent.run(request.body(())?)?,
        };
        let status = response.status().as_u16();
        Ok((status, response.into_body().with_config().limit(ANSWER_BYTES_MAX).read_to_vec()?))
    }
}
