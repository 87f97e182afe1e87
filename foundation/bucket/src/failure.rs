//! Short messages for failed requests. None shows a header or a server's own text, which may quote a token.

use bytes::Bytes;
use http::Response;

use crate::settings::is_word;

/// The reason why a request has failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// Another attempt may succeed.
    #[error("{0}")]
    Passing(String),
    #[error("{0}")]
    Lasting(String),
    /// The object is in an archive storage class.
    #[error("{0}")]
    Archived(String),
    /// A permission or a KMS key is missing. The store may serve other objects.
    #[error("{0}")]
    Forbidden(String),
    #[error("the store answers 404: check the bucket and s3.endpoint")]
    NoObject,
    #[error("the range begins after the end of the object")]
    BeyondEnd,
}

impl RequestError {
    /// Explains why `server` has not answered.
    pub(crate) fn unanswered(server: &str, error: &ureq::Error) -> Self {
        let reason = match error {
            _ if millstream_http::is_unknown_host(error) => "its name can't be resolved".to_owned(),
            ureq::Error::BodyExceedsLimit(max) => {
                return Self::Lasting(format!("the answer has more than {max} bytes: read it in ranges"));
            }
            ureq::Error::Timeout(_) => "it has timed out".to_owned(),
            ureq::Error::Io(error) => error.to_string(),
            other => other.to_string(),
        };
        match millstream_http::tls_error(error) {
            Some(_) => Self::Lasting(format!("TLS with {server} failed: {reason}: check s3.ca.file")),
            None => Self::Passing(format!("{server} does not answer: {reason}")),
        }
    }

    /// Explains an answer of the store that is not a success, or has an error in its body.
    pub(crate) fn of_answer(response: &Response<Bytes>, own_region: &str) -> Self {
        let status = response.status().as_u16();
        let xml = String::from_utf8_lossy(response.body());
        let code = error_code(&xml);
        let said = format!("the store answers {status} {code}").trim_end().to_owned();
        let region = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok());
        let region =
            region.or(element(&xml, "Region")).filter(|found| is_word(found) && *found != own_region);
        let remedy = match (status, code, region) {
            (404, "NoSuchKey", _) => return Self::NoObject,
            (416, ..) => return Self::BeyondEnd,
            (501, ..) => "check s3.sse.kms.key.id, or set s3.checksum to md5",
            (200..300 | 307 | 408 | 409 | 429 | 500.., ..)
            | (_, "RequestTimeout" | "ExpiredToken" | "IncompleteBody" | "BadDigest", _)
            | (_, "KMS.ThrottlingException", _) => return Self::Passing(said),
            (_, "NoSuchBucket", _) => "create the bucket",
            (_, "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken", _) => {
                "check the access keys"
            }
            (_, "RequestTimeTooSkewed", _) => "set the clock of this machine",
            (_, "InvalidObjectState", _) => "restore the object from its archive storage class",
            _ if code.to_ascii_uppercase().starts_with("KMS") => {
                "check s3.sse.kms.key.id, and the policy of the key"
            }
            (300..=400, _, Some(found)) => &format!("set s3.region to {found}"),
            (401 | 403, ..) => "allow s3:PutObject, s3:GetObject, s3:DeleteObject and s3:ListBucket",
            _ => "check s3.endpoint, s3.region and s3.path.style",
        };
        let reason = format!("{said}: {remedy}");
        match code {
            "InvalidObjectState" => Self::Archived(reason),
            _ if code == "AccessDenied" || code.starts_with("KMS") => Self::Forbidden(reason),
            _ => Self::Lasting(reason),
        }
    }
}

/// Returns true if a body is an error document. S3 sends one with status 200 if it fails after it has sent the status.
pub(crate) fn is_error_document(body: &[u8]) -> bool {
    let mut tags = body.split_inclusive(|byte| *byte == b'>').map(<[u8]>::trim_ascii_start);
    body.trim_ascii_start().starts_with(b"<")
        && tags
            .find(|tag| !tag.starts_with(b"<?"))
            .is_some_and(|root| root == b"<Error>" || root.starts_with(b"<Error "))
}

/// Returns the content of the first element with this name.
pub(crate) fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    xml.split('<').find_map(|tag| tag.strip_prefix(name)?.strip_prefix('>')).map(str::trim)
}

/// Returns the name of the error in an answer of S3 or STS, or an empty text.
pub(crate) fn error_code(xml: &str) -> &str {
    element(xml, "Code").filter(|code| is_word(code)).unwrap_or_default()
}
