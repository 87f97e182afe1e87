//! The node's buckets, and the part of them that plugins may use.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::http::Request;
use millstream_base::bucket::{Buckets as _, S3Url};
use millstream_broker::config::BrokerConfig;
use millstream_bucket::{NodeBuckets, S3Client, Settings, SettingsError};
use millstream_runtime::http::{HttpClient, S3Answer, S3Request, S3Store};

pub(super) struct BucketAccess {
    pub(super) buckets: Arc<NodeBuckets>,
    /// The file of the credentials, and the directories that serve as buckets. No grant reaches them.
    pub(super) closed_paths: Vec<PathBuf>,
}

impl BucketAccess {
    /// Checks the settings, and sends no request.
    pub(super) fn new(config: &BrokerConfig) -> Result<Self, SettingsError> {
        let buckets = NodeBuckets::new(&Settings::new(&|key| config.explicit_value(key).map(str::to_owned)))?;
        let file = buckets.client().credentials().file();
        let secrets_dir: Option<PathBuf> = config.value("plugin.secrets.dir");
        if file.zip(secrets_dir).is_some_and(|(file, dir)| is_below(file, &dir)) {
            let problem = "has the file of the node's AWS credentials: move it out of the reach of plugins";
            return Err(SettingsError { name: "plugin.secrets.dir", problem: problem.to_owned() });
        }
        let mut closed_paths = Vec::from_iter(file.map(Path::to_owned));
        for name in ["backup.url", "remote.log.storage.url"] {
            let Some(url) = config.value::<Option<String>>(name).filter(|url| !url.is_empty()) else {
                continue;
            };
            let invalid = |error| SettingsError { name, problem: format!("is invalid: {error}") };
            let path = PathBuf::from(buckets.open(&url).map_err(invalid)?.url());
            closed_paths.extend(path.is_absolute().then_some(path));
        }
        Ok(Self { buckets: Arc::new(buckets), closed_paths })
    }

    /// Lets plugins use the folders of `plugin.s3.urls`, and keeps them from fetching the role's keys themselves.
    pub(super) fn for_plugins(&self, http: HttpClient) -> HttpClient {
        let client = self.buckets.client().with_own_limit();
        let http = http.with_role_addresses(client.credentials().role_addresses());
        http.with_s3(Arc::new(PluginStore { client, folders: self.buckets.plugin_urls().to_vec() }))
    }
}

fn is_below(file: &Path, dir: &Path) -> bool {
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    file.starts_with(dir) || resolved(file).starts_with(resolved(dir))
}

struct PluginStore {
    client: S3Client,
    folders: Vec<S3Url>,
}

impl S3Store for PluginStore {
    fn open_folders(&self) -> &[S3Url] {
        &self.folders
    }

    fn send(&self, request: S3Request, answer_bytes_max: u64) -> S3Answer<'_> {
        let S3Request { method, bucket, target, headers, body } = request;
        Box::pin(async move {
            let url = self.client.bucket_url(&bucket).map_err(|error| error.to_string())?;
            let request = Request::builder().method(method).uri(url + &target).body(vec![body.into()]);
            let mut request = request.map_err(|error| error.to_string())?;
            *request.headers_mut() = headers;
            self.client.relay(request, answer_bytes_max).await.map_err(|error| error.to_string())
        })
    }
}
