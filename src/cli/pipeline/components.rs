//! Reads the plugins that a pipeline's file names, and uploads them.

use std::collections::BTreeMap;
use std::path::PathBuf;

use millstream_api::error::{FileProblem, Severity};
use millstream_api::pipelines::ApplyRequest;
use millstream_api::plugins::plugin_hash;
use millstream_pipelines::signature::{read_beside, signature_path};
use millstream_runtime::engine::LoadError;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{BUILTIN, DirPlugins, PipelineSpec, PluginSource as _, PluginSpec};

use crate::admin::client::AdminClient;
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::failure::Failure;

/// The request for a node, which names plugins by their hashes.
pub(crate) struct Upload {
    pub(crate) request: ApplyRequest,
    /// Problems of plugins that can't be read.
    pub(crate) refused: Vec<FileProblem>,
}

/// The file of a plugin.
pub(crate) struct Component {
    pub(crate) path: PathBuf,
    pub(crate) sha256: String,
    pub(crate) bytes: Vec<u8>,
}

impl Component {
    /// Returns the text of the signature beside it, if there is one.
    pub(crate) fn signature(&self) -> Result<Option<Vec<u8>>, Failure> {
        read_beside(&self.path).map_err(|source| Failure::Input { path: signature_path(&self.path), source })
    }
}

/// Uploads the plugins that the pipeline's file names.
pub(crate) fn upload(client: &AdminClient, file: &PipelineFile) -> Result<Upload, Failure> {
    each_component(file, |Component { path, sha256, bytes }| client.put_plugin(&sha256, &bytes, &path))
}

/// Calls `take` with each plugin that the file names and that is not built in.
pub(crate) fn each_component(
    file: &PipelineFile,
    mut take: impl FnMut(Component) -> Result<(), Failure>,
) -> Result<Upload, Failure> {
    let (spec, source) = (&file.spec, DirPlugins { dir: file.dir.clone() });
    let mut plugins = BTreeMap::new();
    let mut refused = Vec::new();
    for plugin in &spec.plugins {
        // The node already has the plugins that ship with its binary.
        if plugins.contains_key(&plugin.file) || plugin.file.starts_with(BUILTIN) {
            continue;
        }
        match read_plugin(&source, plugin) {
            Ok(bytes) => {
                let sha256 = plugin_hash(&bytes);
                plugins.insert(plugin.file.clone(), sha256.clone());
                take(Component { path: source.dir.join(&plugin.file), sha256, bytes })?;
            }
            Err((message, remedy)) => refused.push(problem(spec, plugin, message, remedy)),
        }
    }
    Ok(Upload {
        request: ApplyRequest { file: file.name.clone(), text: file.text.clone(), plugins },
        refused,
    })
}

/// Returns all problems of a file, in its order. `found` are those of the node. `refused` are those of plugins that
/// can't be read, which the node can only report as missing.
pub(crate) fn all_problems(
    file: &PipelineFile,
    mut found: Vec<FileProblem>,
    refused: Vec<FileProblem>,
) -> Vec<FileProblem> {
    let place = |problem: &FileProblem| (problem.line, problem.column);
    found.retain(|problem| !refused.iter().any(|refused| place(refused) == place(problem)));
    found.extend(refused);
    file.locate(&mut found);
    found.extend_from_slice(&file.warnings);
    found.sort_by_key(place);
    found
}

/// Reads and checks a plugin. The error is a message and a remedy. The node would refuse a bad plugin, too, but it does
/// not know which line of which file names the plugin.
fn read_plugin(source: &DirPlugins, plugin: &PluginSpec) -> Result<Vec<u8>, (String, &'static str)> {
    let PluginSpec { name, file, .. } = plugin;
    let bytes = source.read(file).map_err(|error| {
        let remedy = "build the plugin, or correct the path: it is relative to the pipeline's file";
        (format!("cannot read {file:?} of plugin {name:?}: {error}"), remedy)
    })?;
    match PluginEngine::check(&bytes) {
        Ok(()) => Ok(bytes),
        Err(error) => {
            let remedy = match error {
                LoadError::Redpanda(_) => "build the module with redpanda-transform-sdk, for wasm32-wasip1",
                _ => "name the .wasm file that building the plugin for wasm32-wasip2 makes",
            };
            Err((format!("{file:?} of plugin {name:?}: {error}"), remedy))
        }
    }
}

fn problem(spec: &PipelineSpec, plugin: &PluginSpec, message: String, remedy: &str) -> FileProblem {
    FileProblem {
        severity: Severity::Error,
        file: spec.file.clone(),
        line: plugin.file_place.line,
        column: plugin.file_place.column,
        message,
        remedy: Some(remedy.to_owned()),
    }
}
