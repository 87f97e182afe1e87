//! The environment variables that configure the client. A command may also set them from its flags.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The one registry that gets the login of the next three variables.
pub const REGISTRY: &str = "MILLSTREAM_OCI_REGISTRY";
pub const USERNAME: &str = "MILLSTREAM_OCI_USERNAME";
pub const PASSWORD: &str = "MILLSTREAM_OCI_PASSWORD";
/// A bearer token that the registry itself accepts.
pub const TOKEN: &str = "MILLSTREAM_OCI_TOKEN";
/// The registries that are reached without TLS, separated by commas.
pub const PLAIN_HTTP: &str = "MILLSTREAM_OCI_PLAIN_HTTP";
/// A PEM file with private certificate authorities.
pub const CA: &str = "MILLSTREAM_OCI_CA";
/// How long a registry may stay silent.
pub const TIMEOUT: &str = "MILLSTREAM_OCI_TIMEOUT";

/// The values by name. It has no `Debug`, because some are secret.
#[derive(Clone, Default)]
pub struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Returns the variables of this process that are UTF-8.
    pub fn of_process() -> Self {
        let texts = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        Self(texts.collect())
    }

    pub fn set(&mut self, name: &str, value: &str) {
        self.0.insert(name.to_owned(), value.to_owned());
    }

    /// Returns a value. An empty one counts as not set.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Returns a path below the directory that a variable names.
    pub(crate) fn below(&self, name: &str, path: &str) -> Option<PathBuf> {
        self.get(name).map(|dir| Path::new(dir).join(path))
    }
}
