//! `millstream plugin diff`: compares a new version of a plugin with the running one.

use std::cmp::Reverse;
use std::path::PathBuf;

use clap::Args;
use millstream_api::diff::{DiffChange, DiffRequest, DiffSource, DiffVerdict, StageDiff};
use millstream_api::{name_of, route};

use super::project::Project;
use super::versions::{PluginArgs, json, upload};
use crate::admin::client::AdminClient;
use crate::input::units;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark, safe};

#[derive(Debug, Args)]
pub(crate) struct PluginDiffArgs {
    #[command(flatten)]
    of: PluginArgs,

    /// A WebAssembly component, builtin:NAME or oci://HOST/NAME:TAG [default: the component of the project in this directory; without a
    /// project, --config keeps the component of the active version]
    file: Option<PathBuf>,

    /// Configuration of the new version [default: that of the active version]; JSON, or a file of JSON or YAML
    #[arg(long, value_name = "JSON|@FILE", value_parser = json)]
    config: Option<serde_json::Value>,

    /// Compare only in this stage [default: all that use the plugin]
    #[arg(long, value_name = "NAME")]
    stage: Option<String>,

    /// Use the records that arrive from now on, with the stage's state. The default for ingests, and with state, tables or calls
    #[arg(long, conflicts_with = "recent")]
    live: bool,

    /// Use the last records of each input partition, with an empty state. The default otherwise
    #[arg(long)]
    recent: bool,

    /// The most records of a stage on each node [default: 1000]
    #[arg(long, short = 'n', value_name = "COUNT")]
    records: Option<u32>,

    /// The longest wait for live records, up to 5m [default: 10s]
    #[arg(long, value_name = "TIME", value_parser = units::seconds_as_ms::<u32>)]
    wait: Option<u32>,

    /// Exit with 4 if the versions differ
    #[arg(long)]
    exit_code: bool,
}

pub(super) fn run(args: &PluginDiffArgs, output: &mut Output) -> Result<(), Failure> {
    let PluginArgs { connection, name } = &args.of;
    let client = AdminClient::new(connection);
    let keeps_component = args.file.is_none() && args.config.is_some() && !Project::is_here();
    let request = DiffRequest {
        sha256: if keeps_component { None } else { Some(upload(args.file.clone(), &client)?) },
        config: args.config.clone(),
        stage: args.stage.clone(),
        source: args.live.then_some(DiffSource::Live).or(args.recent.then_some(DiffSource::Recent)),
        records: args.records,
        wait_ms: args.wait,
    };
    let diff =
        client.send(&route::DiffPlugin::request(&name.pipeline, &name.plugin).with_json(), &request)?;
    diff.warnings.iter().for_each(|warning| remark(format_args!("warning: {warning}")));
    let stages: Vec<String> = diff.stages.iter().map(describe).collect();
    output.result(&diff, stages.join("\n\n"))?;
    match diff.verdict {
        DiffVerdict::Unknown => Err(Failure::Incomplete(
            "can't tell whether the versions differ: the comparison is incomplete".to_owned(),
        )),
        DiffVerdict::Differs if args.exit_code => Err(Failure::Differs("the versions differ")),
        _ if output.json() => Ok(()),
        DiffVerdict::Differs => output.line("\nthe versions differ"),
        DiffVerdict::Equal => output.line("\nno difference on these records"),
    }
}

fn describe(diff: &StageDiff) -> String {
    let StageDiff { stage, records, equal, changed, added, removed, new_calls, .. } = diff;
    let mut lines = vec![format!("stage {stage}: {records} {} records", name_of(diff.source))];
    lines.extend(diff.notes.iter().map(|note| format!("note: {note}")));
    lines.extend(diff.gaps.iter().map(|gap| format!("incomplete: {gap}")));
    lines.extend((*new_calls > 0).then(|| format!("new calls: {new_calls}")));
    if records + diff.running.outputs + diff.new.outputs > 0 {
        lines.extend([
            format!("outputs: {equal} equal, {changed} changed, {added} added, {removed} removed"),
            String::new(),
        ]);
        let mut table = Table::new(["VERSION", "OUTPUTS", "REJECTED", "FAILED", "CPU TIME"]);
        for (version, usage) in [("running", &diff.running), ("new", &diff.new)] {
            let cpu = format!("{:.1} ms", usage.cpu_us as f64 / 1000.0);
            table.row([&version, &usage.outputs, &usage.rejected, &usage.failed, &cpu]);
        }
        lines.extend(table.lines());
    }
    if !diff.fields.is_empty() {
        let mut fields = Vec::from_iter(&diff.fields);
        fields.sort_by_key(|(_, count)| Reverse(**count));
        let mut table = Table::new(["FIELD", "DIFFERENCES"]);
        fields.into_iter().for_each(|(field, count)| table.row([field, count]));
        lines.push(String::new());
        lines.extend(table.lines());
    }
    for example in &diff.examples {
        let input = example.input.as_ref().map(|input| format!(": {input}")).unwrap_or_default();
        lines.extend([String::new(), format!("{}{input}", example.place)]);
        for DiffChange { field, running, new } in &example.changes {
            lines.extend(running.iter().map(|text| format!("  - {field}: {text}")));
            lines.extend(new.iter().map(|text| format!("  + {field}: {text}")));
        }
    }
    lines.into_iter().map(safe).collect::<Vec<_>>().join("\n")
}
