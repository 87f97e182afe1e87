//! The node's own settings: the keys `plugin.*` and `state.*`. They are loaded and checked with the broker's keys, and
//! `docs/reference/configuration.md` describes them.

use std::path::PathBuf;
use std::time::Duration;

use millstream_broker::config::{BrokerConfig, SignaturePolicy};

/// The keys that name the node's own files and directories, beside those of its data.
const PRIVATE_PATHS: [&str; 6] = [
    "plugin.cache.dir",
    "plugin.http.ca.file",
    "plugin.secrets.dir",
    "plugin.signature.keys",
    "plugin.watch.dir",
    "s3.ca.file",
];

/// The settings of plugins and of the state of stages. `None` stands for a key that is not set.
#[derive(Debug)]
pub(super) struct NodeConfig {
    pub(super) data_dir: PathBuf,
    pub(super) plugin_cache_dir: Option<PathBuf>,
    pub(super) plugin_compile_time_max: Duration,
    pub(super) plugin_cores_max: Option<u32>,
    pub(super) plugin_files_dirs: Vec<PathBuf>,
    pub(super) plugin_http_ca_file: Option<PathBuf>,
    pub(super) plugin_http_private_networks: bool,
    pub(super) plugin_memory_bytes_max: Option<u64>,
    pub(super) plugin_secrets_dir: Option<PathBuf>,
    /// The file of trusted keys, if every plugin must be signed with one of them.
    pub(super) plugin_signature_keys: Option<PathBuf>,
    pub(super) plugin_watch_dir: Option<PathBuf>,
    pub(super) plugin_write_dirs: Vec<PathBuf>,
    /// The node's own files and directories, which no plugin may reach through a granted directory.
    pub(super) private_paths: Vec<PathBuf>,
    pub(super) state_memory_bytes_max: Option<u64>,
}

impl NodeConfig {
    pub(super) fn new(config: &BrokerConfig) -> Self {
        let bytes = |key| config.value::<Option<i64>>(key).map(i64::unsigned_abs);
        let compile_ms: i64 = config.value("plugin.compile.cpu.ms.max");
        let private = PRIVATE_PATHS.into_iter().filter_map(|key| config.value::<Option<PathBuf>>(key));
        let keystores =
            [&config.ssl_keystore_location, &config.ssl_truststore_location, &config.ssl_authority_location];
        Self {
            data_dir: config.data_dir.clone(),
            plugin_cache_dir: config.value("plugin.cache.dir"),
            plugin_compile_time_max: Duration::from_millis(compile_ms.unsigned_abs()),
            plugin_cores_max: config.value::<Option<i32>>("plugin.cores.max").map(i32::unsigned_abs),
            plugin_files_dirs: config.value::<Option<_>>("plugin.files.dirs").unwrap_or_default(),
            plugin_http_ca_file: config.value("plugin.http.ca.file"),
            plugin_http_private_networks: config.value("plugin.http.private.networks"),
            plugin_memory_bytes_max: bytes("plugin.memory.bytes.max"),
            plugin_secrets_dir: config.value("plugin.secrets.dir"),
            plugin_signature_keys: match config.value("plugin.signature.policy") {
                SignaturePolicy::None => None,
                SignaturePolicy::Required => config.value("plugin.signature.keys"),
            },
            plugin_watch_dir: config.value("plugin.watch.dir"),
            plugin_write_dirs: config.value::<Option<_>>("plugin.write.dirs").unwrap_or_default(),
            private_paths: private
                .chain(keystores.into_iter().flatten().cloned())
                .chain(
                    config.cluster_secret_file.iter().flatten().chain(&config.admin_password_file).cloned(),
                )
                .chain([config.data_dir.clone()])
                .chain(config.log_dir_paths())
                .collect(),
            state_memory_bytes_max: bytes("state.memory.bytes.max"),
        }
    }

    /// Makes the file of the configuration private, because it can have passwords.
    pub(super) fn with_file(mut self, file: Option<PathBuf>) -> Self {
        self.private_paths.extend(file);
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &[(&str, &str)]) -> NodeConfig {
        NodeConfig::new(&BrokerConfig::from_flags(flags).unwrap())
    }

    #[test]
    fn the_file_of_the_configuration_is_private() {
        let file = PathBuf::from("node.properties");
        assert!(config(&[]).with_file(Some(file.clone())).private_paths.contains(&file));
    }

    #[test]
    fn a_key_has_its_value_or_its_default() {
        let config = config(&[("plugin.cores.max", "3"), ("plugin.files.dirs", "/a,/b")]);
        assert_eq!(config.plugin_cores_max, Some(3));
        assert_eq!(config.plugin_files_dirs, ["/a", "/b"].map(PathBuf::from));
        assert_eq!(config.plugin_compile_time_max, Duration::from_secs(120));
        assert_eq!(config.state_memory_bytes_max, None);
    }

    #[test]
    fn trusted_keys_take_effect_only_if_signatures_are_required() {
        let keys = ("plugin.signature.keys", "/keys");
        assert_eq!(config(&[keys]).plugin_signature_keys, None);
        let required = config(&[keys, ("plugin.signature.policy", "required")]);
        assert_eq!(required.plugin_signature_keys, Some("/keys".into()));
    }
}
