//! The node's resources that plugins can use: secrets, files, directories, schemas, and HTTP access to other hosts. The node's
//! configuration defines them, and pipelines grant parts of them by name.

mod beneath;
mod directories;
mod directory;
mod files;
mod replay;
mod secrets;

use std::path::PathBuf;
use std::sync::Arc;

use tokio_rustls::TlsConnector;

pub use files::{FileDirs, FileError};
pub use secrets::{Secret, SecretError, SecretsDir};

pub(crate) use directory::{Directory, DirectoryError};
pub(crate) use replay::{Recorder, Replay};

use self::directories::Directories;
use crate::grants::{Access, Grants, TlsOptions};
use crate::http::calls::Unanswered;
use crate::http::{GivenAnswer, HttpClient, TlsSetupError};
use crate::profile::Profile;
use crate::schemas::{SchemaSource, Schemas};

/// See the module's documentation. Clones share their content.
#[derive(Debug, Clone)]
pub struct Environment {
    pub(crate) secrets: SecretsDir,
    pub(crate) files: FileDirs,
    pub(crate) directories: Directories,
    pub(crate) http: HttpClient,
    /// Empty if the plugins run without a cluster.
    pub(crate) cluster_id: Arc<str>,
    pub(crate) original_cluster: OriginalCluster,
    pub(crate) schemas: Schemas,
    /// Set in a test, whose calls reach no host.
    pub(crate) given_answers: Option<Arc<[GivenAnswer]>>,
    /// Set in a stage: it passes the answers of calls to the stage's shadows.
    pub(crate) recorder: Option<Arc<Recorder>>,
    /// Each stage, source and sink has its own.
    pub(crate) unanswered: Arc<Unanswered>,
    /// Set in a shadow, together with empty `given_answers`.
    pub(crate) replay: Option<Arc<Replay>>,
    pub(crate) profile: Option<Arc<Profile>>,
}

/// Asked each time, because a cluster is restored while its nodes run.
#[derive(Clone)]
pub(crate) struct OriginalCluster(Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl std::fmt::Debug for OriginalCluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("OriginalCluster")
    }
}

/// A problem with a granted resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct GrantProblem {
    pub(crate) message: String,
    pub(crate) remedy: &'static str,
    /// True if the grant works in spite of the problem.
    pub(crate) is_warning: bool,
}

impl Environment {
    /// `secrets` is the directory of the secrets. `files` are the directories below which granted files, and
    /// directories to read, may be.
    pub fn new(secrets: Option<PathBuf>, files: Vec<PathBuf>) -> Self {
        let http = HttpClient::default();
        let directories = Directories { to_read: files.clone().into(), ..Directories::default() };
        Self {
            secrets: SecretsDir::new(secrets),
            files: FileDirs::new(files),
            directories,
            http,
            cluster_id: "".into(),
            original_cluster: OriginalCluster(Arc::new(|| None)),
            schemas: Schemas::default(),
            given_answers: None,
            recorder: None,
            unanswered: Arc::default(),
            replay: None,
            profile: None,
        }
    }

    /// Sets the directories below which plugins may be granted to write. By default, there are none.
    #[must_use]
    pub fn with_write_dirs(mut self, dirs: Vec<PathBuf>) -> Self {
        self.directories.to_write = dirs.into();
        self
    }

    /// Adds files and directories of the node itself. No granted directory gives access to them.
    #[must_use]
    pub fn with_private_paths(mut self, paths: impl IntoIterator<Item = PathBuf>) -> Self {
        self.directories.private.extend(paths);
        self
    }

    /// Sets private paths to which no granted file gives access either.
    #[must_use]
    pub fn with_closed_paths(mut self, paths: Vec<PathBuf>) -> Self {
        self.files.closed = paths.as_slice().into();
        self.with_private_paths(paths)
    }

    /// Sets the id of the cluster, from which plugins make names.
    #[must_use]
    pub fn with_cluster_id(self, id: &str) -> Self {
        Self { cluster_id: id.into(), ..self }
    }

    /// Sets the function that returns the id of the cluster before its first restore, or `None` if it was not restored.
    #[must_use]
    pub fn with_original_cluster(self, id: impl Fn() -> Option<String> + Send + Sync + 'static) -> Self {
        Self { original_cluster: OriginalCluster(Arc::new(id)), ..self }
    }

    pub(crate) fn original_cluster_id(&self) -> Option<String> {
        self.original_cluster.0()
    }

    /// Replaces the HTTP client.
    #[must_use]
    pub fn with_http(self, http: HttpClient) -> Self {
        Self { http, ..self }
    }

    /// Answers all calls of plugins from this list.
    #[must_use]
    pub fn with_answers(self, answers: &[GivenAnswer]) -> Self {
        Self { given_answers: Some(answers.into()), ..self }
    }

    /// Sets the profile that collects the stacks of plugins. By default, there is none.
    #[must_use]
    pub fn with_profile(self, profile: Option<Arc<Profile>>) -> Self {
        Self { profile, ..self }
    }

    /// Sets the schema registry that plugins read. By default, it is empty.
    #[must_use]
    pub fn with_schemas(self, source: Arc<dyn SchemaSource>) -> Self {
        Self { schemas: Schemas::new(source), ..self }
    }

    /// Sets the check for a granted file that is reached through symbolic links. Each time the file is opened,
    /// `may_follow` gets its [name](Self::file_name) and the name of the target. By default, all links are followed.
    #[must_use]
    pub fn with_link_check(
        mut self,
        may_follow: impl Fn(&str, &str) -> bool + Send + Sync + 'static,
    ) -> Self {
        self.files.may_follow = Arc::new(may_follow);
        self
    }

    /// Returns the name that a granted file has in access control entries, however its path is written.
    pub fn file_name(&self, path: &str) -> String {
        self.files.name_of(path)
    }

    /// Returns the name that a granted directory has in access control entries. It ends with a slash.
    pub fn directory_name(&self, access: Access, path: &str) -> String {
        self.directories.name_of(access, path)
    }

    /// Reads the secrets of a grant's options. Call it for each handshake, so that a renewed certificate takes effect.
    pub(crate) fn tls_connector(&self, options: &TlsOptions) -> Result<TlsConnector, TlsSetupError> {
        self.http.tls.connector(options, &|name| match self.secrets.read(name) {
            Ok(secret) => Ok(secret.as_bytes().to_vec()),
            Err(error) => Err(TlsSetupError::Secret { name: name.to_owned(), reason: error.to_string() }),
        })
    }

    /// Checks that all granted resources exist.
    pub(crate) fn check(&self, grants: &Grants) -> Vec<GrantProblem> {
        let mut problems = Vec::new();
        let mut add = |message, remedy, is_warning| {
            problems.push(GrantProblem { message, remedy, is_warning });
        };
        for name in grants.used_secrets() {
            match self.secrets.is_private(name) {
                Ok(true) => {}
                Ok(false) => add(
                    format!("the file of secret {name:?} can be read by others than its owner"),
                    "set its mode to 0600",
                    true,
                ),
                Err(error) => add(format!("secret {name:?}: {error}"), error.remedy(), false),
            }
        }
        for grant in &grants.tcp {
            match self.tls_connector(&grant.options) {
                // A missing secret was reported above.
                Ok(_) | Err(TlsSetupError::Secret { .. }) => {}
                Err(error) => {
                    add(format!("{}: {error}", grant.host()), "correct the grant or its secrets", false)
                }
            }
        }
        for folder in grants.s3.iter().filter(|folder| !self.http.opens(folder)) {
            let message = format!("{folder} is outside the folders that this node opens to plugins");
            add(message, "name it, or a folder above it, in the node's plugin.s3.urls", false);
        }
        for (name, path) in &grants.files {
            if let Err(error) = self.files.open(path) {
                add(format!("file {name:?}: {error}"), error.remedy(), false);
            }
        }
        for (access, name, path) in grants.directories() {
            if let Err(error) = self.directories.find(access, path) {
                add(format!("directory {name:?} ({path:?}): {error}"), error.remedy(), false);
            }
        }
        problems
    }
}

impl Default for Environment {
    /// Returns an environment without any resources.
    fn default() -> Self {
        Self::new(None, Vec::new())
    }
}
