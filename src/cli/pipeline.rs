//! `millstream apply`, `validate`, `status` and `pipeline`: manage pipelines through a node's admin interface.

mod flush;
mod pauses;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};
use millstream_runtime::engine::LoadError;
use millstream_runtime::loader::PluginEngine;
use millstream_runtime::pipeline::{
    BUILTIN, DirPlugins, PipelineSpec, PluginSource as _, PluginSpec, parse, refuse_passwords,
};
use serde_json::{Value, json};

use super::admin_client::{
    AdminClient, AdminConnection, StatusArgs, path_segment, problem_text, refuse_errors, report_problems,
};
use super::failure::Failure;
use super::output::{self, Output, Table};
use super::state::size_in_status;
use super::text_input::read_text;
use crate::node::{ApplyRequest, plugin_hash};

pub(super) use self::pauses::StageName;

/// `millstream validate`.
#[derive(Debug, Args)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream apply`.
#[derive(Debug, Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream pipeline`.
#[derive(Debug, Subcommand)]
pub(crate) enum PipelineCommand {
    /// List the applied pipelines
    List(StatusArgs),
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
    let Upload { request, refused } = upload(&client, &args.file)?;
    if !refused.is_empty() {
        // The pipeline can't be applied. The node may find more problems.
        return report_problems(&problems(&client, &request, refused)?);
    }
    let outcome: Value = client.post("/v1/pipelines", &request)?;
    for warning in outcome["warnings"].as_array().into_iter().flatten() {
        output::remark(problem_text(warning));
    }
    if output.json() {
        return output.document(&outcome);
    }
    let names = |key: &str| {
        let names = outcome[key].as_array().into_iter().flatten().filter_map(Value::as_str);
        names.collect::<Vec<_>>().join(", ")
    };
    output.line(format_args!("applied {}", outcome["pipeline"].as_str().unwrap_or_default()))?;
    let done = [
        ("created_topics", "created topics"),
        ("started", "started"),
        ("restarted", "restarted"),
        ("swapped", "swapped"),
        ("unchanged", "unchanged"),
        ("paused", "still paused"),
        ("elsewhere", "on another broker"),
        ("removed", "removed"),
    ];
    for (key, text) in done {
        let names = names(key);
        if !names.is_empty() {
            output.line(format_args!("  {text}: {names}"))?;
        }
    }
    Ok(())
}

pub(super) fn validate(args: &ValidateArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let Upload { request, refused } = upload(&client, &args.file)?;
    let problems = problems(&client, &request, refused)?;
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
    request: &ApplyRequest,
    refused: Vec<Value>,
) -> Result<Vec<Value>, Failure> {
    let place = |problem: &Value| (problem["line"].as_u64(), problem["column"].as_u64());
    let mut problems: Vec<Value> = client.post("/v1/pipelines/validate", request)?;
    problems.retain(|problem| !refused.iter().any(|refused| place(refused) == place(problem)));
    problems.extend(refused);
    problems.sort_by_key(place);
    Ok(problems)
}

pub(super) fn status(args: &StatusArgs, output: &mut Output) -> Result<(), Failure> {
    let status: Value = AdminClient::new(&args.connection).get("/v1/status")?;
    if output.json() {
        return output.document(&status);
    }
    let text = |key: &str| status[key].as_str().unwrap_or_default();
    output.line(format_args!(
        "node {} of cluster {}, version {}, Kafka clients on {}, {} topics, {} partitions",
        status["node_id"],
        text("cluster_id"),
        text("version"),
        text("kafka"),
        status["topics"],
        status["partitions"],
    ))?;
    let list = |key: &str| status[key].as_array().into_iter().flatten().collect::<Vec<_>>();
    super::cluster_command::print_problems(&status["problems"], output)?;
    for broker in list("silent_brokers") {
        output.line(format_args!("! {}", silent(broker)))?;
    }
    if list("pipelines").is_empty() {
        return output.line("no pipeline is applied: `millstream apply FILE` does it");
    }
    let stages = list("stages");
    if !stages.is_empty() {
        stage_table(&stages, output)?;
    }
    for stage in stages {
        stage_remarks(stage, output)?;
    }
    for pipeline in list("not_running") {
        let name = pipeline["pipeline"].as_str().unwrap_or_default();
        for problem in pipeline["problems"].as_array().into_iter().flatten() {
            let problem = problem_text(problem);
            let broker = &pipeline["broker"];
            output
                .line(format_args!("{name}: not running on broker {broker}, and tried again: {problem}"))?;
        }
    }
    for version in list("waiting") {
        let text = |key: &str| version[key].as_str().unwrap_or_default();
        output.line(format_args!(
            "{}/{}: version {} waits for approval: it imports {}, which the plugin is not granted; to run it: {}",
            text("pipeline"),
            text("plugin"),
            version["version"],
            text("needs"),
            text("approve"),
        ))?;
    }
    for file in list("not_deployed") {
        let text = |key: &str| file[key].as_str().unwrap_or_default();
        output.line(format_args!("{}: not deployed: {}", text("file"), text("error")))?;
    }
    Ok(())
}

fn stage_table(stages: &[&Value], output: &mut Output) -> Result<(), Failure> {
    let mut table = Table::new([
        "PIPELINE", "STAGE", "POSITION", "STATE", "BROKERS", "IN", "OUT", "REJECTED", "LATE", "LAG",
    ]);
    let mut are_several = false;
    for stage in stages {
        let parts = stage["brokers"].as_array().map_or(&[][..], Vec::as_slice);
        are_several |= parts.len() > 1;
        let text = |key: &str| stage[key].as_str().unwrap_or_default().to_owned();
        let number = |key: &str| stage[key].to_string();
        table.row([
            text("pipeline"),
            text("stage"),
            text(if stage["runner"].is_string() { "runner" } else { "position" }),
            text("state"),
            places(parts.iter().map(|part| (&part["broker"], part["state"].as_str().unwrap_or_default()))),
            number("records_in"),
            number("records_out"),
            number("records_rejected"),
            stage["records_late"].as_u64().unwrap_or(0).to_string(),
            number("lag"),
        ]);
    }
    if stages.iter().all(|stage| stage["records_late"].as_u64().unwrap_or(0) == 0) {
        table = table.without("LATE");
    }
    output.table(&if are_several { table } else { table.without("BROKERS") })
}

/// Says that a broker has not answered.
pub(super) fn silent(broker: impl Display) -> String {
    format!(
        "broker {broker} is silent: its stages and counts are missing here; see `millstream cluster status`"
    )
}

/// Formats the brokers of a stage, like `1,2(waiting)`. The state is shown if the stage does not run there.
pub(super) fn places<'a>(parts: impl Iterator<Item = (impl Display, &'a str)>) -> String {
    let places = parts.map(|(broker, state)| match state {
        "running" => broker.to_string(),
        state => format!("{broker}({state})"),
    });
    places.collect::<Vec<_>>().join(",")
}

/// Describes the event time of a stage; none if it has none.
pub(super) fn event_time(time_ms: Option<i64>, held_back_by: Option<&str>) -> Option<String> {
    let time = time_ms.map_or_else(|| "not known yet".to_owned(), crate::timestamp::format);
    match held_back_by {
        Some(input) => Some(format!("event time {time}, held back by {input}")),
        None => time_ms.map(|_| format!("event time {time}, all inputs are idle")),
    }
}

/// Describes one broker's copy of a table.
fn table_copy(copy: &Value, names_broker: bool) -> String {
    let text = |key: &str| copy[key].as_str().unwrap_or_default();
    let number = |key: &str| copy[key].as_u64().unwrap_or_default();
    let place = if names_broker { format!(" on broker {}", copy["broker"]) } else { String::new() };
    let size = format!("{} keys, {}", number("keys"), output::human_bytes(number("bytes")));
    let state = match (number("partitions"), number("behind")) {
        (0, _) => "not loaded".to_owned(),
        (_, 0) => size,
        (_, behind) => format!("{size}, loading: {behind} offsets behind"),
    };
    format!("table {} (topic {}){place}: {state}", text("name"), text("topic"))
}

/// Prints why a stage does not run, its warnings, its trials and rollbacks, the sizes of its state and tables, and the last record
/// that it rejected.
fn stage_remarks(stage: &Value, output: &mut Output) -> Result<(), Failure> {
    let text = |key: &str| stage[key].as_str();
    let name = format!("{}/{}", text("pipeline").unwrap_or_default(), text("stage").unwrap_or_default());
    if let Some(reason) = text("reason") {
        let plugin = text("plugin").map(|plugin| format!(" in plugin {plugin}")).unwrap_or_default();
        let batch = match text("topic") {
            Some(topic) => format!(" at {topic}-{} offset {}", stage["partition"], stage["offset"]),
            None => String::new(),
        };
        let state = text("state").unwrap_or_default();
        output.line(format_args!("{name}: {state}{plugin}{batch}: {reason}"))?;
    }
    for warning in stage["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        output.line(format_args!("{name}: warning: {warning}"))?;
    }
    for plugin in stage["plugins"].as_array().into_iter().flatten() {
        let canary = &plugin["canary"];
        if canary.is_object() {
            let partitions: Vec<String> =
                canary["partitions"].as_array().into_iter().flatten().map(ToString::to_string).collect();
            output.line(format_args!(
                "{name}: plugin {}: version {} is tried on partitions {}",
                plugin["name"].as_str().unwrap_or_default(),
                canary["number"],
                partitions.join(", ")
            ))?;
        }
    }
    if let Some(size) = size_in_status(stage) {
        output.line(format_args!("{name}: state: {size}"))?;
    }
    let has_several_brokers = stage["brokers"][1].is_object();
    for copy in stage["tables"].as_array().into_iter().flatten() {
        output.line(format_args!("{name}: {}", table_copy(copy, has_several_brokers)))?;
    }
    let late = stage["records_late"].as_u64().unwrap_or(0);
    if let Some(time) = event_time(stage["event_time_ms"].as_i64(), text("held_back_by")) {
        output.line(format_args!("{name}: {time}; {late} late record(s)"))?;
    }
    if let Some(rollback) = text("last_rollback") {
        output.line(format_args!("{name}: {rollback}"))?;
    }
    if let Some(reason) = text("last_failure") {
        output.line(format_args!("{name}: last batch that was not mapped: {reason}"))?;
    }
    match text("last_rejection") {
        Some(reason) => output.line(format_args!("{name}: last rejected record: {reason}")),
        None => Ok(()),
    }
}

pub(super) fn run(command: PipelineCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        PipelineCommand::List(args) => {
            let names: Vec<String> = AdminClient::new(&args.connection).get("/v1/pipelines")?;
            match output.json() {
                true => output.document(&names),
                false => names.iter().try_for_each(|name| output.line(name)),
            }
        }
        PipelineCommand::Pause(args) => pauses::pause(&args, output),
        PipelineCommand::Resume(args) => pauses::resume(&args, output),
        PipelineCommand::Reset(args) => pauses::reset(&args, output),
        PipelineCommand::Flush(args) => flush::run(&args, output),
        PipelineCommand::Delete(args) => {
            let client = AdminClient::new(&args.connection);
            let removed: Value = client.delete(&format!("/v1/pipelines/{}", path_segment(&args.name)))?;
            for warning in removed["warnings"].as_array().into_iter().flatten() {
                output::remark(problem_text(warning));
            }
            match output.json() {
                true => output.document(&removed),
                false => output.line(format_args!("deleted {}", args.name)),
            }
        }
    }
}

/// The request for a node, after the plugins were uploaded.
struct Upload {
    request: ApplyRequest,
    /// Problems, as JSON, of plugins that were not uploaded.
    refused: Vec<Value>,
}

/// Uploads the plugins that the pipeline's file names.
fn upload(client: &AdminClient, file: &Path) -> Result<Upload, Failure> {
    let unreadable = |source| Failure::Input { path: file.to_owned(), source };
    let text = read_text(file).map_err(unreadable)?;
    let name = file.display().to_string();
    let spec = refuse_passwords(&name, &text)
        .and_then(|()| parse(&name, &text))
        .map_err(|problems| Failure::Problems(problems.iter().map(ToString::to_string).collect()))?;
    let dir = file.parent().unwrap_or(Path::new("")).to_owned();
    let source = DirPlugins { dir };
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
            Err((message, remedy)) => refused.push(problem(&spec, plugin, &message, remedy)),
        }
    }
    Ok(Upload { request: ApplyRequest { file: name, text, plugins }, refused })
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

fn problem(spec: &PipelineSpec, plugin: &PluginSpec, message: &str, remedy: &str) -> Value {
    json!({
        "severity": "error",
        "file": spec.file,
        "line": plugin.file_place.line,
        "column": plugin.file_place.column,
        "message": message,
        "remedy": remedy,
    })
}
