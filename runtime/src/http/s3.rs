//! Requests to S3 that the node signs with its own credentials.
//!
//! A plugin sends them to `https://s3.invalid/BUCKET/KEY`, a name that never resolves. The request that the store gets
//! is rebuilt from the checked parts, so the store can't read it in another way than the check did.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response};
use http_body_util::{BodyExt as _, Full};
use millstream_base::bucket::S3Url;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::time::timeout;
use wasmtime_wasi_http::Error;

use super::exchange::watch;
use super::{Call, Exchanged, Failure, HttpClient, REQUEST_BODY_BYTES_MAX};

pub(crate) const S3_HOST: &str = "s3.invalid";

/// The parameters of ListObjectsV2. Any other one would choose another action, such as `?acl` or `?versionId`.
const LIST_PARAMETERS: [&str; 7] =
    ["continuation-token", "delimiter", "encoding-type", "list-type", "max-keys", "prefix", "start-after"];

/// Beginnings of the headers that are passed on. Other headers of S3 are refused: they copy from other folders, make
/// objects public, or lock them.
const HEADERS: [&str; 9] = [
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-type",
    "if-",
    "range",
    "x-amz-meta-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
];

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/');

/// A checked request.
#[derive(Debug)]
pub struct S3Request {
    pub method: Method,
    pub bucket: String,
    /// The encoded text that follows the bucket's URL: `/KEY` or `?QUERY`.
    pub target: String,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

pub type S3Answer<'a> = Pin<Box<dyn Future<Output = Result<Response<Bytes>, String>> + Send + 'a>>;

/// The node's store.
pub trait S3Store: Send + Sync {
    /// Returns the folders below which plugins may be granted access.
    fn open_folders(&self) -> &[S3Url];

    /// Signs and sends a request once. Neither the answer nor the error has any part of the credentials.
    fn send(&self, request: S3Request, answer_bytes_max: u64) -> S3Answer<'_>;
}

impl HttpClient {
    /// Returns true if the operator lets plugins use this folder.
    pub(crate) fn opens(&self, folder: &S3Url) -> bool {
        self.s3.iter().flat_map(|store| store.open_folders()).any(|open| open.contains(folder))
    }

    /// Sends a request to [`S3_HOST`], and returns when the whole response has been received.
    pub(crate) async fn send_to_s3(
        self,
        call: Call,
        granted: &BTreeSet<S3Url>,
    ) -> Result<Exchanged, Failure> {
        let Call { request, options, share, slot, stop, origin: _ } = call;
        let denied = |reason: String| Failure {
            error: Error::HttpRequestDenied,
            line: Some(format!("request to S3 denied: {reason}")),
        };
        // The pipeline may have been checked by another node, or with other settings.
        let granted: Vec<_> = granted.iter().filter(|folder| self.opens(folder)).collect();
        let mut checked = check(&request, &granted).map_err(denied)?;
        let store = self.s3.as_ref().expect("a folder is open");
        let limits = self.limits.lowered(options);
        let exchange = async {
            let permits = async { [share.request_slots.acquire().await, self.request_slots.acquire().await] };
            let _permits =
                timeout(limits.connect, permits).await.map_err(|_| Error::ConnectionLimitReached)?;
            let mut body = request.into_body();
            while let Some(frame) = body.frame().await {
                checked.body.extend_from_slice(&frame?.into_data().unwrap_or_default());
                if checked.body.len() as u64 > limits.request_body_bytes_max {
                    return Err(Error::HttpRequestBodySize(Some(checked.body.len() as u64)));
                }
            }
            store
                .send(checked, REQUEST_BODY_BYTES_MAX)
                .await
                .map_err(|reason| Error::InternalError(Some(reason)))
        };
        let response = tokio::select! {
            biased;
            reason = watch(stop, limits.total) => return Err(reason.error().into()),
            response = exchange => response?,
        };
        // An unread response keeps its slot, which limits the memory that an instance holds.
        let with_slot = move |never: Infallible| -> Error {
            let _slot = &slot;
            match never {}
        };
        let response = response.map(|body| Full::new(body).map_err(with_slot).boxed_unsync());
        Ok((response, Box::new(std::future::ready(Ok(())))))
    }

    /// Lets plugins with the grant `s3` use the store.
    #[must_use]
    pub fn with_s3(self, store: Arc<dyn S3Store>) -> Self {
        Self { s3: Some(store), ..self }
    }
}

/// Returns the request without its body, or the reason to deny it.
fn check<B>(request: &Request<B>, granted: &[&S3Url]) -> Result<S3Request, String> {
    let decoded = |text| percent_decode_str(text).decode_utf8().map_err(|_| "the URL is not UTF-8");
    let path = decoded(request.uri().path().trim_start_matches('/'))?;
    let (bucket, key) = path.split_once('/').unwrap_or((&path, ""));
    let mut query = BTreeMap::new();
    for pair in request.uri().query().unwrap_or_default().split_terminator('&') {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        query.insert(name, decoded(value)?);
    }
    let is_listing = query.get("list-type").is_some_and(|version| version == "2")
        && query.keys().all(|name| LIST_PARAMETERS.contains(name));
    let (reached, target) = match *request.method() {
        Method::GET if key.is_empty() && is_listing => {
            let pairs =
                query.iter().map(|(name, value)| format!("{name}={}", utf8_percent_encode(value, IN_QUERY)));
            (
                query.get("prefix").map_or("", |prefix| prefix),
                format!("?{}", pairs.collect::<Vec<_>>().join("&")),
            )
        }
        Method::GET | Method::HEAD | Method::PUT | Method::DELETE if !key.is_empty() && query.is_empty() => {
            (key, format!("/{}", utf8_percent_encode(key, IN_PATH)))
        }
        _ => {
            return Err(
                "the node signs only GET, HEAD, PUT and DELETE of an object, and ListObjectsV2".into()
            );
        }
    };
    if !granted.iter().any(|folder| folder.has(bucket, reached)) {
        let granted: Vec<_> = granted.iter().map(ToString::to_string).collect();
        return Err(format!("the pipeline and plugin.s3.urls grant only s3: [{}]", granted.join(", ")));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in request.headers() {
        if HEADERS.iter().any(|start| name.as_str().starts_with(start)) {
            headers.append(name, value.clone());
        } else if name.as_str().starts_with("x-amz-") {
            return Err(format!("the node does not sign the header {name}"));
        }
    }
    Ok(S3Request {
        method: request.method().clone(),
        bucket: bucket.to_owned(),
        target,
        headers,
        body: Vec::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(method: &str, path: &str, header: &str) -> Option<String> {
        let request = Request::builder().method(method).uri(path).header(header, "x").body(()).unwrap();
        check(&request, &[&"s3://lake/raw".parse().unwrap()]).ok().map(|checked| checked.target)
    }

    #[test]
    fn only_objects_of_a_granted_folder_are_reached() {
        assert_eq!(target("PUT", "/lake/raw/a=1+%252e", "if-none-match").unwrap(), "/raw/a%3D1%2B%252e");
        let twice = "/lake?prefix=backups&list-type=2&prefix=raw/";
        assert_eq!(target("GET", twice, "accept").unwrap(), "?list-type=2&prefix=raw%2F");
        assert_eq!(target("PUT", "/lake/raw/a", "x-amz-copy-source"), None);
        for (method, path) in [
            ("GET", "/other/raw/a"),
            ("GET", "/lake/raw2/a"),
            ("GET", "/lake/raw/%2e%2e%2fbackups/a"),
            ("GET", "/lake?list-type=2"),
            ("GET", "/lake?list-type=2&prefix=raw"),
            ("GET", "/lake?list-type=2&prefix=raw/&policy"),
            ("PUT", "/lake/raw/a?acl"),
            ("POST", "/lake/raw/a"),
            ("DELETE", "/lake"),
        ] {
            assert_eq!(target(method, path, "accept"), None, "{method} {path}");
        }
    }
}
