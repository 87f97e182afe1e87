//! A folder of an S3 bucket. object_store writes the requests, retries them, and reads the answers.

use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use millstream_base::bucket::{Bucket, BucketError, BucketFuture, ListedObject, S3Url};
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::path::Path;
use object_store::{
    BackoffConfig, ClientOptions, ListResult, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};

use crate::client::S3Client;
use crate::failure::{RequestError, element, is_error_document};

const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_millis(1500),
        base: 3.0,
    },
    max_retries: 15,
    retry_timeout: Duration::from_secs(10),
};

const ANSWER_BYTES_MAX: u64 = 1 << 30;
/// Larger than any object. Stores ignore a range whose end overflows their integers.
const RANGE_END_MAX: u64 = 1 << 50;

pub(crate) struct S3Bucket {
    url: String,
    prefix: String,
    store: AmazonS3,
}

impl S3Bucket {
    pub(crate) fn new(url: &S3Url, client: S3Client, kms_key: Option<&str>) -> Result<Self, Box<dyn Error>> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(url.bucket())
            // With this style, object_store adds nothing to the endpoint.
            .with_virtual_hosted_style_request(true)
            .with_endpoint(client.bucket_url(url.bucket())?)
            // The client signs each attempt. Without any keys, object_store would turn to the metadata service.
            .with_skip_signature(true)
            .with_access_key_id("")
            .with_secret_access_key("")
            .with_disable_bulk_delete(true)
            .with_retry(RETRIES)
            .with_http_connector(Connector(client));
        if let Some(key) = kms_key {
            builder = builder.with_sse_kms_encryption(key);
        }
        Ok(Self {
            url: url.to_string().trim_end_matches('/').to_owned(),
            prefix: url.prefix().to_owned(),
            store: builder.build()?,
        })
    }

    fn path(&self, action: &'static str, key: &str) -> Result<Path, BucketError> {
        Path::parse(format!("{}{key}", self.prefix)).map_err(|error| self.failed(action, key, &error.into()))
    }

    fn failed(&self, action: &'static str, key: &str, error: &object_store::Error) -> BucketError {
        let object = format!("{}/{key}", self.url);
        let reason = match cause(error) {
            Some(RequestError::NoObject) if action == "read" => return BucketError::Missing { object },
            Some(RequestError::Forbidden(reason)) if action == "read" => {
                return BucketError::Forbidden { object, reason: reason.clone() };
            }
            Some(RequestError::Archived(reason)) if action == "read" => {
                return BucketError::Unreadable { object, reason: reason.clone() };
            }
            Some(cause) => cause.to_string(),
            None => format!("{:.200}", error.to_string()),
        };
        BucketError::Failed { action, object, reason }
    }

    async fn children(&self, folder: &str) -> Result<ListResult, BucketError> {
        let listed = self.store.list_with_delimiter(Some(&self.path("list", folder)?)).await;
        listed.map_err(|error| self.failed("list", folder, &error))
    }
}

fn cause(error: &object_store::Error) -> Option<&RequestError> {
    std::iter::successors(error.source(), |&error| error.source()).find_map(|error| error.downcast_ref())
}

fn name(path: &Path) -> String {
    path.filename().unwrap_or_default().to_owned()
}

impl Bucket for S3Bucket {
    fn url(&self) -> &str {
        &self.url
    }

    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        Box::pin(async move {
            let written = self.store.put(&self.path("write", key)?, parts.into_iter().collect()).await;
            written.map(drop).map_err(|error| self.failed("write", key, &error))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        Box::pin(async move {
            let range = range.start.min(RANGE_END_MAX - 1)..range.end.min(RANGE_END_MAX);
            match self.store.get_range(&self.path("read", key)?, range).await {
                Err(error) if cause(&error) == Some(&RequestError::BeyondEnd) => Ok(Bytes::new()),
                read => read.map_err(|error| self.failed("read", key, &error)),
            }
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        Box::pin(async move {
            match self.store.delete(&self.path("delete", key)?).await {
                Err(error) if cause(&error) == Some(&RequestError::NoObject) => Ok(()),
                deleted => deleted.map_err(|error| self.failed("delete", key, &error)),
            }
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Vec<ListedObject>> {
        Box::pin(async move {
            // Some tools make an empty object for the folder itself.
            let own = self.path("list", folder)?;
            let objects =
                self.children(folder).await?.objects.into_iter().filter(|found| found.location != own);
            Ok(objects.map(|found| ListedObject { name: name(&found.location), bytes: found.size }).collect())
        })
    }

    fn folders(&self) -> BucketFuture<'_, Vec<String>> {
        Box::pin(async move { Ok(self.children("").await?.common_prefixes.iter().map(name).collect()) })
    }
}

/// Gives object_store our client. Each failure reaches it as a [`RequestError`], which decides about a retry.
#[derive(Clone)]
struct Connector(S3Client);

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, mut body) = request.into_parts();
        let mut parts = Vec::new();
        while let Some(frame) = body.frame().await {
            parts.extend(frame?.into_data());
        }
        match self.send(http::Request::from_parts(head, parts)).await {
            Ok(response) => Ok(response.map(Into::into)),
            Err(error @ RequestError::Passing(_)) => Err(HttpError::new(HttpErrorKind::Request, error)),
            Err(error) => Err(HttpError::new(HttpErrorKind::Unknown, error)),
        }
    }
}

impl Connector {
    /// Returns only an answer that is a success.
    async fn send(&self, request: http::Request<Vec<Bytes>>) -> Result<http::Response<Bytes>, RequestError> {
        let list_query = request.uri().query().map(str::to_owned);
        let has_range = request.headers().contains_key(http::header::RANGE);
        let response = self.0.send(request, ANSWER_BYTES_MAX).await?;
        let is_range = response.status() == http::StatusCode::PARTIAL_CONTENT;
        if !response.status().is_success() || (!is_range && is_error_document(response.body())) {
            return Err(RequestError::of_answer(&response, self.0.region()));
        }
        if has_range && !is_range {
            return Err(RequestError::Passing(
                "the store ignores Range, so it can't keep backups or tiered data".into(),
            ));
        }
        if let Some(query) = list_query {
            check_page(&String::from_utf8_lossy(response.body()), &query)?;
        }
        Ok(response)
    }
}

/// Checks a page of a listing. object_store would take any web page for an empty folder, and any page without a token
/// for the last one. A sweep would then delete the objects of the backups that it has not seen.
fn check_page(xml: &str, query: &str) -> Result<(), RequestError> {
    // S3 may send invalid XML with status 200.
    if !xml.contains("</ListBucketResult>") {
        return Err(RequestError::Passing(
            "the answer is not a listing: check s3.endpoint and s3.path.style".into(),
        ));
    }
    let asked = url::form_urlencoded::parse(query.as_bytes()).find(|(name, _)| name == "continuation-token");
    let is_stuck = match element(xml, "NextContinuationToken").filter(|token| !token.is_empty()) {
        Some(next) => asked.is_some_and(|(_, asked)| asked == next),
        None => element(xml, "IsTruncated") == Some("true"),
    };
    if is_stuck {
        return Err(RequestError::Lasting(
            "the store can't continue a truncated listing: it must support ListObjectsV2".into(),
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use super::*;
    use crate::settings::Settings;

    /// Returns a bucket whose store answers with an error, and reads no body.
    fn refusing(status: u16, code: &'static str) -> S3Bucket {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut settings = Settings::default();
        settings.set("s3.endpoint", &format!("http://{}", listener.local_addr().unwrap()));
        settings.set("AWS_ACCESS_KEY_ID", "id");
        settings.set("AWS_SECRET_ACCESS_KEY", "secret");
        let xml = format!("<Error><Code>{code}</Code><Token-0>hunter2</Token-0></Error>");
        let answer = format!(
            "HTTP/1.1 {status} No\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{xml}",
            xml.len()
        );
        std::thread::spawn(move || {
            for mut socket in listener.incoming().map_while(Result::ok) {
                BufReader::new(&socket).lines().map_while(Result::ok).find(String::is_empty);
                let _ = socket.write_all(answer.as_bytes());
            }
        });
        S3Bucket::new(&"s3://b/p".parse().unwrap(), S3Client::new(&settings).unwrap(), None).unwrap()
    }

    #[tokio::test]
    async fn only_a_missing_key_is_a_missing_object() {
        let get = async |status, code| refusing(status, code).get("k", 9..u64::MAX).await;
        assert_eq!(
            get(404, "NoSuchKey").await,
            Err(BucketError::Missing { object: "s3://b/p/k".to_owned() })
        );
        assert!(matches!(get(404, "NoSuchBucket").await, Err(BucketError::Failed { .. })));
        assert!(matches!(get(404, "").await, Err(BucketError::Failed { .. })));
        assert!(matches!(get(403, "InvalidObjectState").await, Err(BucketError::Unreadable { .. })));
        assert!(matches!(get(403, "AccessDenied").await, Err(BucketError::Forbidden { .. })));
        assert!(matches!(get(400, "KMS.DisabledException").await, Err(BucketError::Forbidden { .. })));
        assert_eq!(get(416, "InvalidRange").await, Ok(Bytes::new()));
        assert_eq!(refusing(404, "NoSuchKey").delete("k").await, Ok(()));
    }

    #[test]
    fn a_part_of_a_listing_is_not_taken_for_the_whole() {
        let start = "<ListBucketResult><IsTruncated>true</IsTruncated>";
        let page = format!("{start}<NextContinuationToken>a=</NextContinuationToken></ListBucketResult>");
        assert_eq!(check_page(&page, "list-type=2"), Ok(()));
        assert!(matches!(check_page(&page, "continuation-token=a%3D"), Err(RequestError::Lasting(_))));
        assert!(matches!(
            check_page(&format!("{start}</ListBucketResult>"), ""),
            Err(RequestError::Lasting(_))
        ));
        assert!(matches!(check_page(start, ""), Err(RequestError::Passing(_))));
    }

    #[tokio::test]
    async fn a_large_upload_that_is_refused_early_shows_the_reason() {
        let error = refusing(403, "AccessDenied")
            .put("k", vec![vec![0; 32 << 20].into()])
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("403 AccessDenied") && !error.contains("hunter2"), "{error}");
    }
}
