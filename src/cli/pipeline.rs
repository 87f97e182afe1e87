//! `millstream apply`, `validate`, `status` and `pipeline`: manage pipelines through a node's admin interface.

mod flush;
mod graph;
mod new;
mod pauses;
mod status;

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millstream_api::error::{FileProblem, Severity};
use millstream_api::pipelines::ApplyRequest;
use millstream_api::plugins::plugin_hash;
use millstream_api::route;
use millstream_runtime::engine::LoadError;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{BUILTIN, DirPlugins, PipelineSpec, PluginSource as _, PluginSpec};

use crate::admin::client::{
    AdminClient, AdminConnection, NodeAddressArgs, refuse_errors, report_problems, report_warnings,
};
use crate::input::pipeline_file::PipelineFile;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

pub(super) use self::pauses::StageName;
pub(super) use self::status::{event_time, places, silent, status};

/// `millstream validate`.
#[derive(Debug, Args)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    #[command(flatten)]
    pub(crate) variables: VariableArgs,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    #[command(flatten)]
    pub(crate) variables: VariableArgs,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream pipeline`.
#[derive(Debug, Subcommand)]
pub(crate) enum PipelineCommand {
    /// Write a commented pipeline file to start from, and a test case
    New(new::PipelineNewArgs),
    /// List the applied pipelines
    List(NodeAddressArgs),
    /// Print the shape of a pipeline file as text, Mermaid or DOT, without a node
    Graph(graph::PipelineGraphArgs),
    /// Pause a stage, a source or a sink, or a whole pipeline, until it is resumed
    Pause(pauses::PipelinePauseArgs),
    /// Resume a paused stage, source or sink, or a whole pipeline, at the committed offsets
    Resume(pauses::PipelinePauseArgs),
    /// Move the committed offsets of a paused stage or sink, or delete the stored position of a paused source
    Reset(pauses::PipelineResetArgs),
    /// Wait until no stage of a pipeline lags, then close its open windows and end the waits of its joins
    Flush(flush::PipelineFlushArgs),
    /// Delete a pipeline and stop its stages. Its topics and its committed offsets stay
    Delete(PipelineDeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct PipelineDeleteArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline's name
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    pub(crate) name: String,
}

pub(super) fn apply(args: &ApplyArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let file = PipelineFile::load(&args.file, &args.variables)?;
    let Upload { request, refused } = upload(&client, &file)?;
    if !refused.is_empty() {
        // The pipeline can't be applied. The node may find more problems.
        return report_problems(&problems(&client, &file, &request, refused)?);
    }
    report_warnings(&file.warnings);
    let outcome = client.send(&route::Apply::request().with_json(), &request);
    let outcome = outcome.map_err(|failure| file.located(failure))?;
    report_warnings(&outcome.warnings);
    if output.json() {
        return output.document(&outcome);
    }
    output.line(format_args!("applied {}", outcome.pipeline))?;
    let stages = &outcome.stages;
    let done = [
        (&outcome.created_topics, "created topics"),
        (&stages.started, "started"),
        (&stages.restarted, "restarted"),
        (&stages.swapped, "swapped"),
        (&stages.unchanged, "unchanged"),
        (&stages.paused, "still paused"),
        (&outcome.elsewhere, "on another broker"),
        (&stages.removed, "removed"),
    ];
    print_changes(&done, output)
}

/// Prints each list of names that is not empty, after the text that says what was done to them.
pub(super) fn print_changes(done: &[(&Vec<String>, &str)], output: &mut Output) -> Result<(), Failure> {
    let mut done = done.iter().filter(|(names, _)| !names.is_empty());
    done.try_for_each(|(names, text)| output.line(format_args!("  {text}: {}", names.join(", "))))
}

pub(super) fn validate(args: &ValidateArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let file = PipelineFile::load(&args.file, &args.variables)?;
    let Upload { request, refused } = upload(&client, &file)?;
    let problems = problems(&client, &file, &request, refused)?;
    if output.json() {
        output.document(&problems)?;
        return refuse_errors(&problems);
    }
    report_problems(&problems)?;
    output.line(format_args!("{}: no errors", args.file.display()))
}

/// Returns the problems of a pipeline, in the order of its file. These are the problems that the node finds, and those
/// in `refused`: plugins that were not uploaded, which the node can only report as missing.
fn problems(
    client: &AdminClient,
    file: &PipelineFile,
    request: &ApplyRequest,
    refused: Vec<FileProblem>,
) -> Result<Vec<FileProblem>, Failure> {
    let place = |problem: &FileProblem| (problem.line, problem.column);
    let mut problems = client.send(&route::Validate::request(), request)?;
    problems.retain(|problem| !refused.iter().any(|refused| place(refused) == place(problem)));
    problems.extend(refused);
    file.locate(&mut problems);
    problems.extend_from_slice(&file.warnings);
    problems.sort_by_key(place);
    Ok(problems)
}

pub(super) fn run(command: PipelineCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        PipelineCommand::List(args) => {
            let names = AdminClient::new(&args.connection).call(&route::ListPipelines::request())?;
            match output.json() {
                true => output.document(&names),
                false => names.iter().try_for_each(|name| output.line(name)),
            }
        }
        PipelineCommand::Graph(args) => graph::run(&args, output),
        PipelineCommand::New(args) => new::run(&args, output),
        PipelineCommand::Pause(args) => pauses::pause(&args, output),
        PipelineCommand::Resume(args) => pauses::resume(&args, output),
        PipelineCommand::Reset(args) => pauses::reset(&args, output),
        PipelineCommand::Flush(args) => flush::run(&args, output),
        PipelineCommand::Delete(args) => {
            let client = AdminClient::new(&args.connection);
            let removed = client.call(&route::DeletePipeline::request(&args.name).with_json())?;
            report_warnings(&removed.warnings);
            match output.json() {
                true => output.document(&removed),
                false => output.line(format_args!("deleted {}", args.name)),
            }
        }
    }
}

/// The request for a node, after the plugins were uploaded.
pub(super) struct Upload {
    pub(super) request: ApplyRequest,
    /// Problems of plugins that were not uploaded.
    pub(super) refused: Vec<FileProblem>,
}

/// Uploads the plugins that the pipeline's file names.
pub(super) fn upload(client: &AdminClient, file: &PipelineFile) -> Result<Upload, Failure> {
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
                client.put_plugin(&sha256, &bytes, &source.dir.join(&plugin.file))?;
                plugins.insert(plugin.file.clone(), sha256);
            }
            Err((message, remedy)) => refused.push(problem(spec, plugin, message, remedy)),
        }
    }
    Ok(Upload {
        request: ApplyRequest { file: file.name.clone(), text: file.text.clone(), plugins },
        refused,
    })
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
