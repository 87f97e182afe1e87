//! The address of a folder in an S3 bucket.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// `s3://BUCKET/PREFIX`. It is displayed with a slash at its end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct S3Url {
    bucket: String,
    prefix: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum S3UrlError {
    #[error("write s3://BUCKET/PREFIX")]
    Scheme,
    #[error("the name of a bucket has only letters in lower case, digits, \".\", \"-\" and \"_\"")]
    Bucket,
    #[error("the prefix must be a path like lake/raw, without \"..\", \"*\", \"?\" or \"#\"")]
    Prefix,
}

impl S3Url {
    pub const SCHEME: &str = "s3://";

    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    /// Returns the beginning of all keys: nothing, or a path with a slash at its end.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns true if the key is in this folder, also for a store that takes keys as paths of files.
    pub fn has(&self, bucket: &str, key: &str) -> bool {
        self.bucket == bucket && key.starts_with(&self.prefix) && is_plain_path(key)
    }

    /// Returns true if `other` is this folder, or one below it.
    pub fn contains(&self, other: &Self) -> bool {
        self.has(&other.bucket, &other.prefix)
    }
}

fn is_plain_path(key: &str) -> bool {
    !key.contains(char::is_control)
        && !key.split_terminator('/').any(str::is_empty)
        && !key.split(['/', '\\']).any(|part| matches!(part.trim(), "." | ".."))
}

impl FromStr for S3Url {
    type Err = S3UrlError;

    fn from_str(text: &str) -> Result<Self, S3UrlError> {
        let rest = text.strip_prefix(Self::SCHEME).ok_or(S3UrlError::Scheme)?;
        let rest = format!("{}/", rest.trim_end_matches('/'));
        let (bucket, prefix) = rest.split_once('/').expect("a slash was added");
        let is_legal = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
        if !bucket.starts_with(char::is_alphanumeric) || !bucket.bytes().all(is_legal) {
            return Err(S3UrlError::Bucket);
        }
        if !is_plain_path(prefix) || prefix.contains(['*', '?', '#']) {
            return Err(S3UrlError::Prefix);
        }
        Ok(Self { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", Self::SCHEME, self.bucket, self.prefix)
    }
}

impl From<S3Url> for String {
    fn from(url: S3Url) -> Self {
        url.to_string()
    }
}

impl TryFrom<String> for S3Url {
    type Error = S3UrlError;

    fn try_from(text: String) -> Result<Self, S3UrlError> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_only_the_keys_below_it() {
        let url: S3Url = "s3://lake/raw".parse().unwrap();
        assert_eq!(url.to_string(), "s3://lake/raw/");
        assert!(url.has("lake", "raw/a/b") && !url.has("lakes", "raw/a"));
        for key in ["raw", "raw2/a", "raw/../a", "raw/..\\a", "raw//a", "/raw/a"] {
            assert!(!url.has("lake", key), "{key}");
        }
        assert!("s3://lake".parse::<S3Url>().unwrap().contains(&url));
        for text in ["lake", "s3://", "s3://../a", "s3://id:key@lake", "s3://lake//a", "s3://lake/*"] {
            assert!(text.parse::<S3Url>().is_err(), "{text}");
        }
    }
}
