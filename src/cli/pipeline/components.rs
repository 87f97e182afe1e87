//! Reads or pulls the plugins that a pipeline's file names, and uploads them.

use std::collections::BTreeMap;

use millstream_api::error::{FileProblem, Severity};
use millstream_api::pipelines::ApplyRequest;
use millstream_runtime::engine::LoadError;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{BUILTIN, OCI, PluginSpec};

use crate::admin::client::{AdminClient, refuse_errors};
use crate::input::component::Component;
use crate::input::pipeline_file::PipelineFile;
use crate::terminal::failure::Failure;

/// The request for a node, which names plugins by their hashes.
pub(crate) struct Upload {
    pub(crate) request: ApplyRequest,
    /// Problems of plugins that can't be read.
    pub(crate) refused: Vec<FileProblem>,
}

/// Uploads the plugins that the pipeline's file names.
pub(crate) fn upload(client: &AdminClient, file: &PipelineFile) -> Result<Upload, Failure> {
    each_component(file, BTreeMap::new(), |component| client.put_plugin(&component))
}

/// Pulls those of a file's plugins that are in a registry. Fails with the problems of all of them.
pub(crate) fn pull<'a>(
    file: &PipelineFile,
    plugins: impl IntoIterator<Item = &'a PluginSpec>,
) -> Result<(), Failure> {
    let remote = plugins.into_iter().filter(|plugin| plugin.file.starts_with(OCI));
    let mut refused: Vec<FileProblem> = remote.filter_map(|plugin| read_plugin(file, plugin).err()).collect();
    file.locate(&mut refused);
    refuse_errors(&refused)
}

/// Calls `take` with each plugin that the file names and that the node may lack. `plugins` are the hashes of those that
/// it has, by their names in the file.
pub(crate) fn each_component(
    file: &PipelineFile,
    mut plugins: BTreeMap<String, String>,
    mut take: impl FnMut(Component) -> Result<(), Failure>,
) -> Result<Upload, Failure> {
    let mut refused = Vec::new();
    for plugin in &file.spec.plugins {
        // The node already has the plugins that ship with its binary.
        if plugins.contains_key(&plugin.file) || plugin.file.starts_with(BUILTIN) {
            continue;
        }
        match read_plugin(file, plugin) {
            Ok(component) => {
                plugins.insert(plugin.file.clone(), component.sha256.clone());
                take(component)?;
            }
            Err(problem) => refused.push(problem),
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
    let place = |problem: &FileProblem| problem.place;
    found.retain(|problem| !refused.iter().any(|refused| place(refused) == place(problem)));
    found.extend(refused);
    file.locate(&mut found);
    found.extend_from_slice(&file.warnings);
    found.sort_by_key(place);
    found
}

/// Reads and checks a plugin. The node would refuse a bad plugin, too, but it does not know which line of which file
/// names the plugin.
fn read_plugin(pipeline: &PipelineFile, plugin: &PluginSpec) -> Result<Component, FileProblem> {
    let PluginSpec { name, file, file_place, .. } = plugin;
    let problem = |message: String, remedy: Option<&str>| FileProblem {
        severity: Severity::Error,
        file: pipeline.spec.file.clone(),
        place: *file_place,
        message,
        remedy: remedy.map(str::to_owned),
    };
    let component = pipeline.component(file).map_err(|failure| match failure {
        Failure::Input { source, .. } if !file.starts_with(OCI) => {
            let remedy = "build the plugin, or correct the path: it is relative to the pipeline's file";
            problem(format!("cannot read {file:?} of plugin {name:?}: {source}"), Some(remedy))
        }
        failure => problem(format!("plugin {name:?}: {failure}"), None),
    })?;
    PluginEngine::check(&component.bytes).map_err(|error| {
        let remedy = match error {
            LoadError::Redpanda(_) => "build the module with redpanda-transform-sdk, for wasm32-wasip1",
            _ => "name the .wasm file that building the plugin for wasm32-wasip2 makes",
        };
        problem(format!("{file:?} of plugin {name:?}: {error}"), Some(remedy))
    })?;
    Ok(component)
}
