//! The store behind backups and tiered storage: named objects that are written once.

mod directory;
mod s3_url;

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;

pub use self::directory::DirectoryBucket;
pub use self::s3_url::{S3Url, S3UrlError};

pub type BucketFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, BucketError>> + Send + 'a>>;
pub type SharedBucket = Arc<dyn Bucket>;

/// Objects below one URL. A key has letters, digits, `-`, `_` and `.`, and `/` between its parts.
///
/// Each call retries passing faults, and ends within minutes. It sees the effects of all calls that have returned.
pub trait Bucket: Send + Sync + 'static {
    /// Returns the URL with which the bucket is opened again: `s3://BUCKET/PREFIX`, or an absolute path.
    fn url(&self) -> &str;

    /// Stores `parts` as one object, whole or not at all. It is durable when this returns.
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()>;

    /// Returns these bytes of an object, or fewer if it ends earlier. The range must not be empty.
    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes>;

    /// Deletes an object. Succeeds if there is none.
    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()>;

    /// Returns the objects whose keys are `FOLDER/NAME`, in any order.
    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Vec<ListedObject>>;

    /// Returns the first parts of all keys that have several parts, each once.
    fn folders(&self) -> BucketFuture<'_, Vec<String>>;
}

/// Opens buckets by their URLs.
pub trait Buckets: Send + Sync + 'static {
    /// Checks the URL, and sends no request.
    fn open(&self, url: &str) -> Result<SharedBucket, BucketError>;
}

/// Opens only directories.
pub struct Directories;

impl Buckets for Directories {
    fn open(&self, url: &str) -> Result<SharedBucket, BucketError> {
        Ok(Arc::new(DirectoryBucket::open(url)?))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    /// The last part of the key.
    pub name: String,
    pub bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BucketError {
    #[error("can't use {url:?} as a bucket: {reason}")]
    Url { url: String, reason: String },
    /// `object` is a URL.
    #[error("object {object} is missing")]
    Missing { object: String },
    /// The store works, but does not return this object: it is archived, or its disk has failed.
    #[error("can't read {object}: {reason}")]
    Unreadable { object: String, reason: String },
    /// A permission or an encryption key is missing. The object may be intact.
    #[error("can't read {object}: {reason}")]
    Forbidden { object: String, reason: String },
    #[error("can't {action} {object}: {reason}")]
    Failed { action: &'static str, object: String, reason: String },
}
