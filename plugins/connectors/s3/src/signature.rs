//! Signs requests with AWS Signature Version 4, in headers.

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};

/// The parts of a request that its signature covers.
pub(crate) struct Signed<'a> {
    pub(crate) method: &'a str,
    /// Encoded.
    pub(crate) path: &'a str,
    /// Encoded, and sorted by name.
    pub(crate) query: &'a str,
    /// With names in lower case, and sorted by name.
    pub(crate) headers: &'a [(&'a str, &'a str)],
    pub(crate) body_sha256: &'a str,
    /// In the form of [`time`].
    pub(crate) time: &'a str,
}

impl Signed<'_> {
    /// Returns the value of the header Authorization.
    pub(crate) fn authorization(&self, region: &str, access_key: &str, secret_key: &str) -> String {
        let Self { method, path, query, headers, body_sha256, time } = self;
        let names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");
        let lines: String = headers.iter().flat_map(|(name, value)| [name, ":", value, "\n"]).collect();
        let request = format!("{method}\n{path}\n{query}\n{lines}\n{names}\n{body_sha256}");
        let scope = [&time[.."YYYYMMDD".len()], region, "s3", "aws4_request"];
        let key = scope.iter().fold(format!("AWS4{secret_key}").into_bytes(), |key, part| hmac(&key, part));
        let scope = scope.join("/");
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(request.as_bytes()));
        let signature = hex::encode(hmac(&key, &text));
        format!(
            "AWS4-HMAC-SHA256 Credential={access_key}/{scope}, SignedHeaders={names}, Signature={signature}"
        )
    }
}

/// Returns the value of the header `x-amz-date`.
pub(crate) fn time(now: Timestamp) -> String {
    now.strftime("%Y%m%dT%H%M%SZ").to_string()
}

pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

/// Encodes a key for the path of a URL. In a query, the slashes must be encoded, too.
pub(crate) fn encoded(key: &str) -> String {
    const ENCODED: &AsciiSet =
        &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');
    utf8_percent_encode(key, ENCODED).collect()
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.update(text.as_bytes());
    mac.finalize().into_bytes().to_vec()
}
