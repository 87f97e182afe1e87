//! S3 buckets, and the credentials of AWS. `docs/guides/aws.md` is the manual.
//!
//! ```text
//! broker ──> s3 (object_store: requests, retries) ──> client (checksum, signature, HTTP) ──> credentials
//! plugins ──────────────────────────────────────────> client
//! workers ─> msk ──────────────────────────────────────────────────────────────────────────> credentials
//! ```
//!
//! **Invariant**: credentials come only from the source that `aws.credentials` names. There is no fallback.
//!
//! The broker sees only the traits of `foundation/base/src/bucket.rs`.

mod client;
mod credentials;
mod failure;
mod msk;
mod s3;
mod settings;

use std::sync::Arc;

use millstream_base::bucket::{BucketError, Buckets, Directories, S3Url, SharedBucket};

pub use self::client::S3Client;
pub use self::credentials::Credentials;
pub use self::failure::RequestError;
pub use self::msk::{MskOptions, MskTokens};
pub use self::settings::{KEYS, Settings, SettingsError};

use self::s3::S3Bucket;

/// Opens `s3://BUCKET/PREFIX` and directories.
pub struct NodeBuckets {
    client: S3Client,
    kms_key: Option<String>,
    plugin_urls: Vec<S3Url>,
}

impl NodeBuckets {
    /// Checks the settings, and sends no request.
    pub fn new(settings: &Settings) -> Result<Self, SettingsError> {
        Ok(Self {
            client: S3Client::new(settings)?,
            kms_key: settings.get("s3.sse.kms.key.id").map(str::to_owned),
            plugin_urls: settings.plugin_urls()?,
        })
    }

    /// Returns the buckets of a command. See [`Settings::from_environment`].
    pub fn from_environment() -> Result<Self, SettingsError> {
        Self::new(&Settings::from_environment())
    }

    pub fn client(&self) -> &S3Client {
        &self.client
    }

    /// Returns the folders that plugins may be granted. No bucket is opened in or above them.
    pub fn plugin_urls(&self) -> &[S3Url] {
        &self.plugin_urls
    }
}

impl Buckets for NodeBuckets {
    fn open(&self, url: &str) -> Result<SharedBucket, BucketError> {
        if !url.starts_with(S3Url::SCHEME) {
            return Directories.open(url);
        }
        // Some tools take keys before an `@`.
        let shown = url.rsplit_once('@').map_or(url.to_owned(), |(_, rest)| format!("s3://...@{rest}"));
        let refused = |reason: String| BucketError::Url { url: shown.clone(), reason };
        let url = url.parse::<S3Url>().map_err(|error| refused(error.to_string()))?;
        if let Some(open) = self.plugin_urls.iter().find(|open| open.contains(&url) || url.contains(open)) {
            return Err(refused(format!("plugin.s3.urls opens {open} to plugins: choose separate folders")));
        }
        let bucket = S3Bucket::new(&url, self.client.clone(), self.kms_key.as_deref());
        Ok(Arc::new(bucket.map_err(|error| refused(error.to_string()))?))
    }
}
