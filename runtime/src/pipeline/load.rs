//! Loads the plugins of a pipeline: the files that the pipeline names, or the versions that have been deployed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::engine::{CompileError, ContractError, LoadError};
use crate::grants::Grants;
use crate::limits::{PLUGIN_BYTES_MAX, PluginLimits};
use crate::loader::PluginEngine;
use crate::plugin::Plugin;
use crate::stage::StagePlugin;
use millstream_planner::pipeline::problem::Problems;
use millstream_planner::pipeline::spec::{BUILTIN, PipelineSpec, PluginSpec, PluginUse, unknown_builtin};

/// Prefix of a plugin in an OCI registry. Only the command line pulls it: for a node, it is the name of an upload.
pub const OCI: &str = "oci://";

/// The source of a plugin's bytes.
pub trait PluginSource {
    /// Reads a file that a pipeline names.
    fn read(&self, file: &str) -> io::Result<Vec<u8>>;

    /// Returns the names of the plugins that are part of the binary.
    fn builtins(&self) -> Vec<&str> {
        Vec::new()
    }

    /// Returns the deployed versions of a plugin, if it has any. They take precedence over the pipeline's file.
    fn versions(&self, _plugin: &str) -> Option<Versions> {
        None
    }

    /// Reads the file of a version.
    fn read_version(&self, sha256: &str) -> io::Result<Vec<u8>> {
        Err(io::Error::new(io::ErrorKind::NotFound, format!("there is no plugin with the hash {sha256}")))
    }
}

/// Reads plugins relative to a directory, which is that of the pipeline's file.
pub struct DirPlugins {
    pub dir: PathBuf,
}

impl PluginSource for DirPlugins {
    fn read(&self, file: &str) -> io::Result<Vec<u8>> {
        let path = self.dir.join(file);
        // The engine checks the size again. This check avoids reading a huge file.
        if std::fs::metadata(&path)?.len() > PLUGIN_BYTES_MAX as u64 {
            return Err(io::Error::other(format!("more than {PLUGIN_BYTES_MAX} bytes")));
        }
        std::fs::read(&path)
    }
}

/// A deployed version of a plugin.
#[derive(Debug, Clone, PartialEq)]
pub struct PluginVersion {
    pub number: u32,
    pub sha256: String,
    /// Used by stages that have no configuration for the plugin.
    pub config: serde_json::Value,
    pub limits: PluginLimits,
    pub grants: Grants,
}

/// The versions of a plugin that are in use.
#[derive(Debug, Clone, PartialEq)]
pub struct Versions {
    pub active: PluginVersion,
    /// The version that replaces the active one if that crashes before the given time, in milliseconds since the Unix
    /// epoch.
    pub previous: Option<(PluginVersion, i64)>,
    /// A version that processes only some partitions of the stage's input.
    pub canary: Option<(PluginVersion, BTreeSet<i32>)>,
}

/// A compiled plugin with its versions.
pub(super) struct Loaded {
    pub(super) active: LoadedVersion,
    pub(super) previous: Option<(LoadedVersion, i64)>,
    pub(super) canary: Option<(LoadedVersion, BTreeSet<i32>)>,
}

pub(super) struct LoadedVersion {
    pub(super) plugin: Arc<Plugin>,
    number: u32,
    config: serde_json::Value,
    limits: PluginLimits,
    pub(super) grants: Grants,
}

impl Loaded {
    /// Returns the versions that process records: the active one and the canary.
    pub(super) fn versions(&self) -> impl Iterator<Item = &LoadedVersion> {
        [&self.active].into_iter().chain(self.canary.iter().map(|(version, _)| version))
    }
}

impl LoadedVersion {
    pub(super) fn plugin(&self, used: &PluginUse) -> Arc<Plugin> {
        if used.step.lacks_state() { Arc::new(self.plugin.without_state()) } else { Arc::clone(&self.plugin) }
    }

    /// Returns the version for messages, to be appended to the plugin's name.
    pub(super) fn label(&self) -> String {
        if self.number == 0 { String::new() } else { format!(" (version {})", self.number) }
    }

    fn new(plugin: Arc<Plugin>, version: PluginVersion) -> Self {
        let PluginVersion { number, sha256: _, config, limits, grants } = version;
        Self { plugin, number, config, limits, grants }
    }

    /// Returns the plugin as a part of a stage's chain. The stage's `config` replaces that of the version. It may
    /// read `subjects` beside those of its grants.
    pub(super) fn for_stage(&self, used: &PluginUse, subjects: BTreeSet<String>) -> StagePlugin {
        let mut grants = self.grants.clone();
        grants.subjects.extend(subjects);
        StagePlugin {
            name: used.name.clone(),
            plugin: self.plugin(used),
            version: self.number,
            config: used.config.as_ref().unwrap_or(&self.config).to_string(),
            limits: self.limits.clone(),
            grants,
            previous: None,
        }
    }
}

/// Everything that is needed to load plugins.
pub(super) struct Loader<'a> {
    pub(super) engine: &'a PluginEngine,
    pub(super) source: &'a dyn PluginSource,
    pub(super) stop: &'a CancellationToken,
}

/// Loads each plugin of the pipeline, by name. A file that several plugins use is compiled only once.
pub(super) fn load_plugins<'a>(
    spec: &'a PipelineSpec,
    loader: &Loader<'_>,
    problems: &mut Problems,
) -> BTreeMap<&'a str, Loaded> {
    let used = |plugin: &PluginSpec| {
        spec.stages.iter().flat_map(|stage| &stage.plugins).any(|used| used.name == plugin.name)
    };
    let mut by_file: BTreeMap<&str, Option<Arc<Plugin>>> = BTreeMap::new();
    let mut loaded = BTreeMap::new();
    for plugin in &spec.plugins {
        if !used(plugin) {
            let remedy = Some("remove it, or name it in a stage".to_owned());
            problems.warning(plugin.place, format!("plugin {:?} is not used", plugin.name), remedy);
        }
        let found = match loader.source.versions(&plugin.name) {
            Some(versions) => loader.load_versions(plugin, versions, problems),
            None => {
                let entry = by_file.entry(&plugin.file);
                let compiled = entry.or_insert_with(|| loader.load_file(plugin, problems)).clone();
                compiled.map(|compiled| unversioned(plugin, compiled))
            }
        };
        if let Some(found) = found {
            loaded.insert(plugin.name.as_str(), found);
        }
    }
    loaded
}

fn unversioned(plugin: &PluginSpec, compiled: Arc<Plugin>) -> Loaded {
    let (config, limits, grants) = (plugin.config.clone(), plugin.limits.clone(), plugin.grants.clone());
    let active = LoadedVersion { plugin: compiled, number: 0, config, limits, grants };
    Loaded { active, previous: None, canary: None }
}

impl Loader<'_> {
    fn load_file(&self, plugin: &PluginSpec, problems: &mut Problems) -> Option<Arc<Plugin>> {
        let (builtin, known) = (plugin.file.strip_prefix(BUILTIN), self.source.builtins());
        if let Some(name) = builtin.filter(|name| !known.contains(name)) {
            let (message, remedy) = unknown_builtin(name, &known);
            problems.error(plugin.file_place, message, Some(remedy));
            return None;
        }
        let what = format!("{:?} of plugin {:?}", plugin.file, plugin.name);
        let remedy = match plugin.file.starts_with(OCI) {
            true => {
                "a node does not pull from registries: use `millstream apply`, or upload the file of `millstream plugin pull`"
            }
            false => "build the plugin, or correct the path: it is relative to the pipeline's file",
        };
        self.load(plugin, &what, self.source.read(&plugin.file), remedy, problems)
    }

    fn load_versions(
        &self,
        plugin: &PluginSpec,
        versions: Versions,
        problems: &mut Problems,
    ) -> Option<Loaded> {
        let load = |version: PluginVersion, problems: &mut Problems| {
            let what = format!("version {} of plugin {:?}", version.number, plugin.name);
            let bytes = self.source.read_version(&version.sha256);
            let loaded = self.load(plugin, &what, bytes, "deploy it again", problems)?;
            Some(LoadedVersion::new(loaded, version))
        };
        let active = load(versions.active, problems)?;
        let canary = match versions.canary {
            Some((version, partitions)) => Some((load(version, problems)?, partitions)),
            None => None,
        };
        // The previous version is not running. If it cannot be loaded, a rollback is impossible, but the pipeline can
        // run.
        let mut ignored = Problems::new("");
        let previous =
            versions.previous.and_then(|(version, until_ms)| Some((load(version, &mut ignored)?, until_ms)));
        Some(Loaded { active, previous, canary })
    }

    fn load(
        &self,
        plugin: &PluginSpec,
        what: &str,
        bytes: io::Result<Vec<u8>>,
        missing_remedy: &str,
        problems: &mut Problems,
    ) -> Option<Arc<Plugin>> {
        let bytes = match bytes {
            Ok(bytes) => bytes,
            Err(error) => {
                let message = format!("cannot read {what}: {error}");
                problems.error(plugin.file_place, message, Some(missing_remedy.to_owned()));
                return None;
            }
        };
        match self.engine.load_shared(self.stop, &bytes) {
            Ok(loaded) => Some(loaded),
            Err(error) => {
                let message = format!("{what}: {error}");
                problems.error(plugin.file_place, message, load_remedy(&error, &bytes).map(str::to_owned));
                None
            }
        }
    }
}

pub(super) const GIVEN_UP: &str = "the check took too long, or the node is stopping: try again";

fn load_remedy(error: &LoadError, wasm: &[u8]) -> Option<&'static str> {
    const MODULE: &str = "build the module with redpanda-transform-sdk, for wasm32-wasip1";
    match error {
        LoadError::Artifact(_) => {
            Some("name the .wasm file that building the plugin for wasm32-wasip2 makes")
        }
        LoadError::Outline(_) | LoadError::Compile(CompileError::Refused { .. })
            if PluginEngine::is_module(wasm) =>
        {
            Some(MODULE)
        }
        LoadError::Contract(ContractError::Imports { .. } | ContractError::RunnerImports { .. }) => {
            Some("build the plugin without these imports")
        }
        LoadError::Outline(_) | LoadError::Compile(CompileError::Refused { .. }) | LoadError::Contract(_) => {
            Some("build the plugin with the SDK, for wasm32-wasip2")
        }
        LoadError::Redpanda(_) => Some(MODULE),
        LoadError::DataFiles(_) => Some("correct \"data\" in its plugin.toml, and build the plugin again"),
        LoadError::Compile(CompileError::GivenUp) => Some(GIVEN_UP),
        LoadError::Compile(CompileError::Process { .. }) => Some("see the node's log, and try again"),
        LoadError::Compile(_) => Some("make the plugin smaller: build it with --release"),
        // The file is correct.
        LoadError::Engine(_) => None,
    }
}
