//! Signs and sends single requests to the store, over connections that are kept.
//!
//! Each request blocks a thread of its own, which also computes its checksum. Nobody joins these threads, so a store
//! that hangs does not delay a shutdown, as it would with tokio's pool.

use std::collections::VecDeque;
use std::io::{self, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, Bytes};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use md5::{Digest as _, Md5};
use object_store::aws::AwsAuthorizer;
use object_store::client::HttpRequestBody;
use tokio::sync::{Semaphore, oneshot};
use ureq::{Agent, SendBody};
use url::Url;

use crate::credentials::Credentials;
use crate::failure::{RequestError, error_code, is_error_document};
use crate::settings::{Settings, SettingsError, Tls, aws_url};

/// Further requests wait.
const REQUESTS_MAX: usize = 64;
const REDIRECTS_MAX: usize = 5;
const IDLE_CONNECTIONS_MAX: usize = 32;
const BUFFER_BYTES: usize = 256 * 1024;
/// A larger answer gets its memory as it arrives, whatever length it announces.
const RESERVED_BYTES_MAX: usize = 4 * 1024 * 1024;

const CONNECT_TIME_MAX: Duration = Duration::from_secs(5);
/// The longest time without progress.
const STALL_TIME_MAX: Duration = Duration::from_secs(9);
/// The most bytes of an upload that the kernel still has to send when the wait for the answer begins.
const UNSENT_BYTES_MAX: u64 = 4 * 1024 * 1024;
const UNSENT_BYTES_PER_SECOND: u64 = 256 * 1024;
const REQUEST_TIME_MAX: Duration = Duration::from_secs(600);

/// The client of the node's store. Clones share their connections and their limit.
#[derive(Clone)]
pub struct S3Client {
    /// An error is about a variable of AWS. That may be meant for another program, so only requests fail.
    store: Result<Arc<Store>, SettingsError>,
    credentials: Arc<Credentials>,
    slots: Arc<Semaphore>,
}

struct Store {
    endpoint: String,
    region: String,
    /// `None` if it depends on the bucket's name.
    is_path_style: Option<bool>,
    uses_md5: bool,
    tls: Tls,
    agent: OnceLock<Agent>,
    /// True after an upload broke off. A store that refuses one closes the connection, and its reason is lost unless
    /// the client waits for `100 Continue`.
    asks_before_upload: AtomicBool,
}

/// The caller of a request. The transfer ends when it no longer waits.
type Caller = oneshot::Sender<Result<Response<Bytes>, RequestError>>;

impl S3Client {
    pub(crate) fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let store = match Store::new(settings) {
            Err(error) if !error.name.starts_with("AWS_") => return Err(error),
            store => store.map(Arc::new),
        };
        let credentials = Arc::new(Credentials::new(settings)?);
        Ok(Self { store, credentials, slots: Arc::new(Semaphore::new(REQUESTS_MAX)) })
    }

    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// Returns a client whose requests never make those of this one wait.
    #[must_use]
    pub fn with_own_limit(&self) -> Self {
        Self { slots: Arc::new(Semaphore::new(REQUESTS_MAX)), ..self.clone() }
    }

    fn store(&self) -> Result<&Arc<Store>, RequestError> {
        self.store.as_ref().map_err(|error| RequestError::Lasting(error.to_string()))
    }

    pub(crate) fn region(&self) -> &str {
        self.store.as_ref().map_or("", |store| &store.region)
    }

    /// Returns the URL of a bucket, without a slash at its end.
    pub fn bucket_url(&self, bucket: &str) -> Result<String, RequestError> {
        let store = self.store()?;
        // The certificates of AWS don't cover a bucket with a dot.
        Ok(match store.is_path_style.unwrap_or(bucket.contains('.')) {
            true => format!("{}/{bucket}", store.endpoint),
            false => store.endpoint.replacen("://", &format!("://{bucket}."), 1),
        })
    }

    /// Sends a request of somebody who must not learn the credentials. Of an error's text, only its code remains.
    pub async fn relay(
        &self,
        request: Request<Vec<Bytes>>,
        answer_bytes_max: u64,
    ) -> Result<Response<Bytes>, RequestError> {
        let reads_object = request.method() == Method::GET && request.uri().query().is_none();
        let mut response = self.send(request, answer_bytes_max).await?;
        // An object may have any content. Otherwise, no plugin may take such an answer for a success.
        let is_object = reads_object && response.headers().contains_key(header::ETAG);
        if response.status().is_success() && !is_object && is_error_document(response.body()) {
            *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        }
        if !response.status().is_success() && !response.body().is_empty() {
            let xml = String::from_utf8_lossy(response.body());
            let xml = format!("<Error><Code>{}</Code></Error>", error_code(&xml));
            response.headers_mut().insert(header::CONTENT_LENGTH, xml.len().into());
            *response.body_mut() = xml.into();
        }
        Ok(response)
    }

    /// Sends a request, follows temporary redirects, and returns an answer of any status. S3 allows the address of a
    /// redirect only for that request, so it is not kept.
    pub(crate) async fn send(
        &self,
        mut request: Request<Vec<Bytes>>,
        answer_bytes_max: u64,
    ) -> Result<Response<Bytes>, RequestError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send_once(request.clone(), answer_bytes_max).await?;
            match redirect_target(request.uri(), &response) {
                Some(target) => *request.uri_mut() = target,
                None => return Ok(response),
            }
        }
        Err(RequestError::Passing(
            "the store answers 307 again and again: check s3.endpoint and s3.region".to_owned(),
        ))
    }

    async fn send_once(
        &self,
        request: Request<Vec<Bytes>>,
        answer_bytes_max: u64,
    ) -> Result<Response<Bytes>, RequestError> {
        let store = Arc::clone(self.store()?);
        let credentials = Arc::clone(&self.credentials);
        let slot = Arc::clone(&self.slots).acquire_owned().await;
        let (caller, answer) = oneshot::channel();
        let started = std::thread::Builder::new().name("s3".to_owned()).spawn(move || {
            let result = store.exchange(&credentials, request, answer_bytes_max, &caller);
            drop(slot);
            let _ = caller.send(result);
        });
        started.map_err(|error| RequestError::Passing(format!("can't start a thread: {error}")))?;
        answer.await.map_err(|_| RequestError::Lasting("the request has panicked".to_owned()))?
    }
}

impl Store {
    fn new(settings: &Settings) -> Result<Self, SettingsError> {
        let region =
            settings.region(&["s3.region", "AWS_REGION", "AWS_DEFAULT_REGION"])?.unwrap_or("us-east-1");
        let endpoint = settings.url(&["s3.endpoint", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])?;
        let is_path_style = settings.choice("s3.path.style", &["true", "false"])?.map(|word| word == "true");
        Ok(Self {
            is_path_style: is_path_style.or(endpoint.is_some().then_some(true)),
            endpoint: endpoint.unwrap_or_else(|| aws_url("s3", region)),
            region: region.to_owned(),
            uses_md5: settings.choice("s3.checksum", &["crc32c", "md5"])? == Some("md5"),
            tls: settings.tls()?,
            agent: OnceLock::new(),
            asks_before_upload: AtomicBool::new(false),
        })
    }

    fn agent(&self) -> &Agent {
        self.agent.get_or_init(|| {
            let config = millstream_http::config(REQUEST_TIME_MAX)
                .timeout_resolve(Some(STALL_TIME_MAX))
                .timeout_connect(Some(CONNECT_TIME_MAX))
                .timeout_per_read(Some(STALL_TIME_MAX))
                .timeout_per_write(Some(STALL_TIME_MAX))
                .max_idle_connections(IDLE_CONNECTIONS_MAX)
                .max_idle_connections_per_host(IDLE_CONNECTIONS_MAX)
                .input_buffer_size(BUFFER_BYTES)
                .output_buffer_size(BUFFER_BYTES)
                .user_agent(concat!("millstream/", env!("CARGO_PKG_VERSION")));
            millstream_http::agent(config, self.tls.config())
        })
    }

    fn exchange(
        &self,
        credentials: &Credentials,
        request: Request<Vec<Bytes>>,
        answer_bytes_max: u64,
        caller: &Caller,
    ) -> Result<Response<Bytes>, RequestError> {
        let (head, parts) = request.into_parts();
        let method = head.method.clone();
        let mut request = Request::from_parts(head, HttpRequestBody::empty());
        if method == Method::PUT {
            self.add_checksum(request.headers_mut(), &parts);
        }
        let keys = credentials.current()?;
        // The signature covers the checksum. SHA-256 of the body would take more CPU time than all the rest.
        let signer = AwsAuthorizer::new(&keys.credential, "s3", &self.region).with_sign_payload(false);
        let signed = signer.try_authorize(&mut request, None);
        signed.map_err(|_| RequestError::Lasting("can't sign: a key or a header is malformed".to_owned()))?;
        let sent = match method {
            Method::PUT => self.upload(request.map(drop), parts, caller),
            _ => self.agent().run(request.map(drop)),
        };
        let unanswered = |error| RequestError::unanswered(&self.endpoint, &error);
        let (head, body) = sent.map_err(unanswered)?.into_parts();
        let body = match method {
            Method::HEAD => Bytes::new(),
            _ => download(body, answer_bytes_max, caller).map_err(unanswered)?,
        };
        if matches!(head.status.as_u16(), 400 | 401 | 403) {
            credentials.doubt();
        }
        Ok(Response::from_parts(head, body))
    }

    /// A bucket with Object Lock refuses an object without a checksum.
    fn add_checksum(&self, headers: &mut HeaderMap, parts: &[Bytes]) {
        let value = |sum: &[u8]| HeaderValue::try_from(BASE64_STANDARD.encode(sum)).expect("base64 is ASCII");
        if self.uses_md5 {
            let sum = parts.iter().fold(Md5::new(), |sum, part| sum.chain_update(part)).finalize();
            headers.insert("content-md5", value(&sum));
        } else {
            let sum = parts.iter().fold(0, |sum, part| crc32c::crc32c_append(sum, part));
            headers.insert("x-amz-sdk-checksum-algorithm", HeaderValue::from_static("CRC32C"));
            headers.insert("x-amz-checksum-crc32c", value(&sum.to_be_bytes()));
        }
    }

    fn upload(
        &self,
        mut request: Request<()>,
        parts: Vec<Bytes>,
        caller: &Caller,
    ) -> Result<Response<ureq::Body>, ureq::Error> {
        let bytes: u64 = parts.iter().map(|part| part.len() as u64).sum();
        request.headers_mut().insert(header::CONTENT_LENGTH, bytes.into());
        if bytes > 0 && self.asks_before_upload.load(Ordering::Relaxed) {
            request.headers_mut().insert(header::EXPECT, HeaderValue::from_static("100-continue"));
        }
        let mut body = Upload { parts: parts.into(), caller };
        let request = Request::from_parts(request.into_parts().0, SendBody::from_reader(&mut body));
        let wait =
            STALL_TIME_MAX + Duration::from_secs(bytes.min(UNSENT_BYTES_MAX) / UNSENT_BYTES_PER_SECOND);
        let sent =
            self.agent().run(self.agent().configure_request(request).timeout_per_read(Some(wait)).build());
        if sent.as_ref().ok().is_none_or(|response| response.status().is_success()) {
            self.asks_before_upload.store(sent.is_err(), Ordering::Relaxed);
        }
        sent
    }
}

/// Returns the address to which a 307 sends a request, if the node may sign it: a redirect can't turn off TLS, or
/// choose both another host and another path.
fn redirect_target(from: &Uri, response: &Response<Bytes>) -> Option<Uri> {
    let location = response
        .headers()
        .get(header::LOCATION)
        .filter(|_| response.status() == StatusCode::TEMPORARY_REDIRECT)?;
    let from = Url::parse(&from.to_string()).ok()?;
    let to = from.join(location.to_str().ok()?).ok()?;
    let keeps_tls = [from.scheme(), "https"].contains(&to.scheme());
    let is_same_resource = to.origin() == from.origin() || to.path() == from.path();
    to.as_str().parse().ok().filter(|_| keeps_tls && is_same_resource)
}

fn ensure_waits(caller: &Caller) -> io::Result<()> {
    if caller.is_closed() { Err(io::Error::other("the request is cancelled")) } else { Ok(()) }
}

fn download(body: ureq::Body, bytes_max: u64, caller: &Caller) -> Result<Bytes, ureq::Error> {
    let announced = body.content_length().unwrap_or(0);
    if announced > bytes_max {
        return Err(ureq::Error::BodyExceedsLimit(bytes_max));
    }
    let mut reader = body.into_with_config().limit(bytes_max + 1).reader();
    let announced = announced as usize;
    let mut bytes = Vec::with_capacity(announced.min(RESERVED_BYTES_MAX));
    while bytes.len() < announced {
        ensure_waits(caller)?;
        let filled = bytes.len();
        bytes.resize(announced.min(filled + BUFFER_BYTES), 0);
        reader.read_exact(&mut bytes[filled..])?;
    }
    // A listing has no length. The end of any body returns its connection to the pool.
    reader.read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

struct Upload<'a> {
    parts: VecDeque<Bytes>,
    caller: &'a Caller,
}

impl Read for Upload<'_> {
    /// Fills the buffer, so that small parts share a system call.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        ensure_waits(self.caller)?;
        let mut filled = 0;
        while filled < buffer.len()
            && let Some(part) = self.parts.front_mut()
        {
            let count = part.len().min(buffer.len() - filled);
            part.copy_to_slice(&mut buffer[filled..filled + count]);
            filled += count;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
        Ok(filled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_tls_and_the_object() {
        let is_followed = |status: u16, location: &str| {
            let response = Response::builder().status(status).header("location", location).body(Bytes::new());
            redirect_target(&Uri::from_static("https://a.invalid/b/k"), &response.unwrap()).is_some()
        };
        assert!(is_followed(307, "https://c.invalid/b/k?rk=1") && is_followed(307, "/moved/b/k"));
        assert!(!is_followed(307, "http://a.invalid/b/k"));
        assert!(!is_followed(307, "https://c.invalid/other"));
        assert!(!is_followed(301, "https://c.invalid/b/k"));
    }

    #[test]
    fn an_announced_length_is_not_allocated() {
        let (caller, _waiting) = oneshot::channel();
        let body = ureq::Body::builder().limit(1 << 60).data("short");
        assert_eq!(body.content_length(), Some(1 << 60));
        let error = download(body, 1 << 60, &caller).unwrap_err();
        assert_eq!(error.into_io().kind(), io::ErrorKind::UnexpectedEof);
    }
}
