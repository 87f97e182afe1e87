//! The requests to the bucket. Each is repeated while the store is not available. No error shows a header or the
//! store's own message, which may quote a key.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http_endpoint::{Backoff, url};
use jiff::Timestamp;
use md5::{Digest as _, Md5};
use millstream_sdk::prelude::*;
use millstream_sdk::run::connector;
use millstream_sdk::run::http::{Request, Response};

use crate::answer::{self, Page};
use crate::config::{Address, Config, Credential};
use crate::signature::{self, Signed};

/// The folder below `prefix` for the sink's own objects. Query engines skip folders that begin with `_`.
pub(crate) const HIDDEN: &str = "_millstream";

/// The largest answer: a claim, or a listing of 1000 claims.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;
const PAGES_MAX: usize = 10_000;
const REDIRECTS_MAX: usize = 5;
/// After the sink is told to stop, a request gets this many further attempts.
const LAST_ATTEMPTS: u32 = 4;
const LAST_WAIT: Duration = Duration::from_millis(if cfg!(test) { 0 } else { 500 });
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// A bucket. All keys are relative to `prefix`.
pub(crate) struct Store<'c> {
    config: &'c Config,
    address: Address,
    prefix: String,
}

/// A request before it is signed.
#[derive(Clone, Copy, Default)]
struct Call<'a> {
    method: &'static str,
    /// The key of the object. For a listing, the beginning of the keys.
    key: &'a str,
    is_listing: bool,
    /// The token of a listing's page, after the first.
    token: Option<&'a str>,
    body: &'a [u8],
    content_type: &'static str,
}

/// The sink, which waits between attempts. A check has none, and makes one attempt.
pub(crate) type Waiter<'s> = Option<&'s mut Sink>;

impl<'c> Store<'c> {
    pub(crate) fn new(config: &'c Config) -> Result<Self> {
        Ok(Self { config, address: config.address().map_err(Error::stop)?, prefix: config.prefix() })
    }

    /// Fails unless the store allows all requests of the sink, and refuses to overwrite an object.
    pub(crate) fn probe(&self, mut waiter: Waiter<'_>) -> Result<()> {
        let key = format!("{HIDDEN}/probe-{:016x}", RandomState::new().hash_one(0));
        let put =
            Call { method: "PUT", key: &key, body: b"probe", content_type: "text/plain", ..Call::default() };
        self.repeat(waiter.as_deref_mut(), |timeout| self.send(put, &[412], timeout))?;
        let again = self.repeat(waiter.as_deref_mut(), |timeout| self.send(put, &[412], timeout));
        let read = self.get(waiter.as_deref_mut(), &key).and_then(|_| self.list(waiter.as_deref_mut(), &key));
        let deleted = self.delete(waiter, &key);
        if again?.is_success() && self.config.conditional_writes {
            return Err(Error::stop(format!("the store ignores If-None-Match, {WITHOUT_CONDITIONS}")));
        }
        read.and(deleted)
    }

    /// Writes an object unless it exists. Returns false if it does, which may be the work of an attempt whose answer was
    /// lost. If it `may_exist`, the store is asked first, so that a large body is not sent in vain.
    pub(crate) fn create(
        &self,
        waiter: Waiter<'_>,
        (key, content_type): (&str, &'static str),
        body: &[u8],
        may_exist: bool,
    ) -> Result<bool> {
        let mut may_exist = may_exist || !self.config.conditional_writes;
        self.repeat(waiter, |timeout| {
            let head = Call { method: "HEAD", key, ..Call::default() };
            // An answer to HEAD has no body that could show an error. In doubt, the conditional PUT decides.
            let exists = |found: Response| {
                found.is_success() && (found.header("etag").is_some() || !self.config.conditional_writes)
            };
            if std::mem::replace(&mut may_exist, true) && exists(self.send(head, &[404], timeout)?) {
                return Ok(false);
            }
            let put = Call { method: "PUT", key, body, content_type, ..Call::default() };
            Ok(self.send(put, &[412], timeout)?.is_success())
        })
    }

    /// Returns an object, or `None` if it does not exist.
    pub(crate) fn get(&self, waiter: Waiter<'_>, key: &str) -> Result<Option<Vec<u8>>> {
        let get = Call { method: "GET", key, ..Call::default() };
        let response = self.repeat(waiter, |timeout| self.send(get, &[404], timeout))?;
        Ok(response.is_success().then(|| response.body().to_vec()))
    }

    pub(crate) fn delete(&self, waiter: Waiter<'_>, key: &str) -> Result<()> {
        let delete = Call { method: "DELETE", key, ..Call::default() };
        self.repeat(waiter, |timeout| self.send(delete, &[404], timeout)).map(drop)
    }

    /// Returns the last part of all keys that begin with `start`.
    pub(crate) fn list(&self, mut waiter: Waiter<'_>, start: &str) -> Result<Vec<String>> {
        let mut names = Vec::new();
        let mut token: Option<String> = None;
        for _ in 0..PAGES_MAX {
            let list = Call {
                method: "GET",
                key: start,
                is_listing: true,
                token: token.as_deref(),
                ..Call::default()
            };
            let page = self
                .repeat(waiter.as_deref_mut(), |timeout| Page::read(self.send(list, &[], timeout)?.body()))?;
            names.extend(page.names);
            match page.next {
                None => return Ok(names),
                next if next == token => break,
                next => token = next,
            }
        }
        Err(answer::endless_listing())
    }

    /// Calls `attempt` with its time limit until it does not ask for a retry. It never returns [`Error::Stopping`], so a
    /// stop does not interrupt the writing of a range.
    fn repeat<T>(&self, waiter: Waiter<'_>, mut attempt: impl FnMut(Duration) -> Result<T>) -> Result<T> {
        let timeout = Duration::from_millis(self.config.timeout_ms);
        let Some(sink) = waiter else { return attempt(timeout.min(CHECK_TIMEOUT)) };
        let (mut backoff, mut last_attempts) = (Backoff::default(), 0);
        loop {
            let reason = match attempt(timeout) {
                Err(Error::Retry(reason)) => reason,
                Err(Error::Stopping) => "the store does not answer".to_owned(),
                result => return result,
            };
            metrics::counter("retries", 1)?;
            let wait = backoff.wait(None);
            let line = format!("{reason}: retrying in {wait:?}");
            connector::set_status(&line, &[]);
            log::warn(line);
            if sink.sleep(wait).is_err() {
                last_attempts += 1;
                if last_attempts > LAST_ATTEMPTS {
                    return Err(Error::retry(format!("{reason}: the records are written at the next start")));
                }
                std::thread::sleep(LAST_WAIT);
            }
        }
    }

    /// Sends a request once. A status that is neither one of success nor `expected` is an error.
    fn send(&self, call: Call<'_>, expected: &[u16], timeout: Duration) -> Result<Response> {
        let response = match self.follow(call, timeout) {
            Err(Error::Stop(reason))
                if self.config.access_key.is_none() && reason.contains("HttpRequestDenied") =>
            {
                let grant = format!("s3: s3://{}/{}", self.config.bucket, self.prefix);
                return Err(Error::stop(format!(
                    "without keys, the sink needs the grant `{grant}` ({reason})"
                )));
            }
            sent => sent?,
        };
        let xml = String::from_utf8_lossy(response.body());
        // The sink reads only its own objects, and none of them is XML.
        if response.is_success() && !answer::is_error(&xml) {
            return Ok(response);
        }
        let code = answer::error_code(&xml);
        if expected.contains(&response.status()) && code != "NoSuchBucket" {
            return Ok(response);
        }
        Err(self.failure(call, &response, code))
    }

    /// Sends a request, and follows temporary redirects. S3 allows the address of one only for that request.
    fn follow(&self, call: Call<'_>, timeout: Duration) -> Result<Response> {
        let send =
            |url: &str| self.request(call, url)?.timeout(timeout).body_bytes_max(ANSWER_BYTES_MAX).send();
        let mut url = self.url(call);
        let mut response = send(&url)?;
        for _ in 0..REDIRECTS_MAX {
            // The node follows the redirects of the requests that it signs.
            let is_followed = response.status() == 307 && self.config.access_key.is_some();
            let Some(location) = response.header("location").filter(|_| is_followed) else { break };
            let target = url::resolve(&url, location);
            if url.starts_with("https:") && !target.starts_with("https:") {
                break;
            }
            url = target;
            // Without a grant for that host, the sink waits until the endpoint serves the bucket itself.
            response = send(&url)
                .map_err(|error| Error::retry(format!("after a redirect (307): {}", error.reason())))?;
        }
        Ok(response)
    }

    fn url(&self, call: Call<'_>) -> String {
        let Address { scheme, host, path } = &self.address;
        let key = format!("{}{}", self.prefix, call.key);
        if !call.is_listing {
            return format!("{scheme}://{host}{path}/{}", signature::encoded(&key));
        }
        let path = if path.is_empty() { "/" } else { path };
        let encoded = |value| signature::encoded(value).replace('/', "%2F");
        let token = call.token.map(|token| format!("continuation-token={}&", encoded(token)));
        format!("{scheme}://{host}{path}?{}list-type=2&prefix={}", token.unwrap_or_default(), encoded(&key))
    }

    fn request(&self, call: Call<'_>, url: &str) -> Result<Request> {
        let (host, path, query) = signed_parts(url);
        let request = Request::new(call.method, url).body(call.body);
        let with = |request: Request, (name, value): (&str, &str)| request.header(name, value);
        let is_put = call.method == "PUT";
        let kms_key = self.config.kms_key_id.as_deref().filter(|_| is_put);
        let headers = [
            is_put.then_some(("content-type", call.content_type)),
            (is_put && self.config.conditional_writes).then_some(("if-none-match", "*")),
            kms_key.map(|_| ("x-amz-server-side-encryption", "aws:kms")),
            kms_key.map(|key| ("x-amz-server-side-encryption-aws-kms-key-id", key)),
        ];
        let (Some(access_key), Some(secret_key)) = (&self.config.access_key, &self.config.secret_key) else {
            // The node adds the checksum and the signature.
            return Ok(headers.into_iter().flatten().fold(request, with));
        };
        let time = &signature::time(Timestamp::now());
        let body_sha256 = &signature::sha256(call.body);
        // A bucket with Object Lock needs a checksum, and all stores know this one.
        let md5 = is_put.then(|| BASE64_STANDARD.encode(Md5::digest(call.body)));
        let token = self.config.session_token.as_ref().map(Credential::reveal).transpose()?;
        let of_signature = [
            md5.as_deref().map(|md5| ("content-md5", md5)),
            Some(("host", host)),
            Some(("x-amz-content-sha256", body_sha256.as_str())),
            Some(("x-amz-date", time.as_str())),
            token.as_deref().map(|token| ("x-amz-security-token", token)),
        ];
        let mut headers: Vec<_> = headers.into_iter().chain(of_signature).flatten().collect();
        headers.sort_unstable();
        let signed =
            Signed { method: call.method, path, query: &query, headers: &headers, body_sha256, time };
        let authorization =
            signed.authorization(&self.config.region, &access_key.reveal()?, &secret_key.reveal()?);
        // The node sets the header Host.
        let sent = headers.into_iter().filter(|(name, _)| *name != "host");
        Ok(sent.fold(request, with).header("authorization", authorization))
    }

    fn failure(&self, call: Call<'_>, response: &Response, code: &str) -> Error {
        let (status, Config { bucket, region, .. }) = (response.status(), self.config);
        let method = if call.is_listing { "LIST" } else { call.method };
        let answer = format!("{status} {code}");
        let said = format!("the store answers {} to {method} in the bucket {bucket}", answer.trim_end());
        let other_region =
            response.header("x-amz-bucket-region").filter(|found| found != region && found.len() < 40);
        let uses_node = self.config.access_key.is_none();
        let remedy = match (status, code, other_region) {
            (501, ..) if self.config.kms_key_id.is_some() => {
                "check that it has SSE-KMS and If-None-Match".to_owned()
            }
            (501, ..) if call.method == "PUT" && self.config.conditional_writes => {
                format!("it has no If-None-Match, {WITHOUT_CONDITIONS}")
            }
            // 409 means that another write to the key is under way. A token may be replaced in a moment.
            (200..300 | 307 | 409, ..)
            | (_, "RequestTimeout" | "ExpiredToken" | "IncompleteBody" | "KMS.ThrottlingException", _) => {
                return Error::retry(said);
            }
            // An answer to HEAD has no body that could name the expired token.
            (400, "", None) if call.method == "HEAD" && self.config.session_token.is_some() => {
                return Error::retry(format!("{said}: `session_token` may have expired"));
            }
            (400, "", _) if call.method == "HEAD" && uses_node => return Error::retry(said),
            _ if response.is_retriable() => return Error::retry(said),
            (_, "InvalidObjectState", _) => {
                format!(
                    "restore {} from its archive storage class, and let no lifecycle rule archive it",
                    call.key
                )
            }
            (_, "NoSuchBucket", _) => "create the bucket, or check `bucket`".to_owned(),
            _ if code.to_ascii_uppercase().starts_with("KMS") => {
                "check `kms_key_id`, and the policy of the key".to_owned()
            }
            (401 | 403, ..) if uses_node => {
                "check the node's credentials, their policy, and its clock".to_owned()
            }
            _ if uses_node => "check the node's s3.region and s3.endpoint".to_owned(),
            (_, "InvalidAccessKeyId", _) => "check `access_key`".to_owned(),
            (_, "SignatureDoesNotMatch", _) => "check `secret_key`".to_owned(),
            (_, "RequestTimeTooSkewed", _) => "set the clock of the node".to_owned(),
            (300..=400, _, Some(found)) => format!("set `region` to {found}"),
            (300..400, ..) | (_, "AuthorizationHeaderMalformed", _) => {
                "check `region` and `endpoint`".to_owned()
            }
            (401 | 403, ..) => {
                "check the keys, and allow them s3:PutObject, s3:GetObject, s3:DeleteObject and s3:ListBucket"
                    .to_owned()
            }
            _ => "check `endpoint`, `style` and the keys".to_owned(),
        };
        Error::stop(format!("{said}: {remedy}"))
    }
}

const WITHOUT_CONDITIONS: &str = "so a former owner of a partition could cause duplicates: upgrade the store, or accept \
                                  that with `conditional_writes: false`";

/// Returns the host, the path and the sorted query of a URL.
fn signed_parts(url: &str) -> (&str, &str, String) {
    let (address, query) = url.split_once('?').unwrap_or((url, ""));
    let address = address.split_once("://").map_or(address, |(_, rest)| rest);
    let (host, path) = address.find('/').map_or((address, "/"), |slash| address.split_at(slash));
    let mut pairs: Vec<_> = query.split('&').collect();
    pairs.sort_unstable();
    (host, path, pairs.join("&"))
}
