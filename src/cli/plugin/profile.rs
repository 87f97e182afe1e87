//! `millstream plugin profile`: passes sample records to a plugin again and again, and shows where its time goes.

mod flames;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use millstream_runtime::printable::printable;
use millstream_runtime::profile::{Profile, Stacks};
use serde_json::{Value, json};

use super::project::Project;
use super::test::sample;
use super::{build, builtin, compile, dev};
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, remark};

const SHOWN_FUNCTIONS: usize = 15;
const NAME_BYTES_MAX: usize = 200;
/// Each SDK's build keeps the names of functions with the first variable. Cargo needs the second.
const BUILD_VARIABLES: [(&str, &str); 2] =
    [("MILLSTREAM_PROFILE", "1"), ("CARGO_PROFILE_RELEASE_STRIP", "false")];

#[derive(Debug, Args)]
pub(crate) struct PluginProfileArgs {
    /// The directory of a project, which is built for the profile; or a component or builtin:NAME [default: this directory]
    #[arg(value_name = "PLUGIN")]
    plugin: Option<PathBuf>,
    /// Pass the first lines of this file to the plugin, each as the value of a record
    #[arg(long, value_name = "FILE")]
    input: PathBuf,
    /// The most records of the file
    #[arg(long, short = 'n', value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u16).range(1..))]
    max: u16,
    /// Repeat the records for so many seconds
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u16).range(1..))]
    seconds: u16,
    /// The plugin's configuration, as JSON [default: that of the project's pipeline]
    #[arg(long, value_name = "JSON", value_parser = |text: &str| serde_json::from_str::<Value>(text))]
    config: Option<Value>,
    /// Write the flame graph to this file
    #[arg(long, value_name = "FILE", default_value = "profile.svg")]
    out: PathBuf,
    /// Print each stack with its microseconds instead, for tools like speedscope
    #[arg(long, conflicts_with = "out")]
    folded: bool,
    #[command(flatten)]
    variables: VariableArgs,
}

pub(super) fn run(args: &PluginProfileArgs, output: &mut Output) -> Result<(), Failure> {
    let records = dev::lines(&args.input, args.max.into())?;
    if records.is_empty() {
        return Err(Failure::usage(format!("{} has no lines to pass to the plugin", args.input.display())));
    }
    let path = args.plugin.as_deref().unwrap_or(Path::new("."));
    let (component, mut settings, case) = if path.is_dir() {
        let mut project = Project::read(path)?;
        project.choose_release();
        project.env.extend(BUILD_VARIABLES.map(|(name, value)| (name.to_owned(), value.to_owned())));
        (build::component_of(&project)?, dev::settings(&project, &args.variables)?, sample::first_case(path)?)
    } else {
        (builtin::read(path)?.bytes.to_vec(), json!({}), serde_json::Map::new())
    };
    if let Some(config) = &args.config {
        settings["config"] = config.clone();
    }
    let (plugin, profile) = (Arc::new(compile::load(path, &component)?), Arc::new(Profile::default()));
    let count = sample::repeat(&plugin, case, &settings, records, args.seconds.into(), &profile)?;
    let stacks = readable(profile.take());
    if stacks.is_empty() {
        return Err(Failure::Incomplete(
            "the plugin has computed too little for a profile: raise --seconds".to_owned(),
        ));
    }
    let document = json!({"records": count, "microseconds": stacks});
    if args.folded {
        let lines: Vec<String> = stacks.iter().map(|(stack, micros)| format!("{stack} {micros}")).collect();
        return output.result(&document, lines.join("\n"));
    }
    build::write(&args.out, flames::svg(&stacks).as_bytes())?;
    remark(format_args!(
        "profiled {count} records; open the flame graph {} in a browser",
        args.out.display()
    ));
    output.result(&document, slowest(&stacks))
}

/// Demangles the names of Rust, and removes control characters.
fn readable(stacks: Stacks) -> Stacks {
    let name = |frame| {
        printable(&format!("{:#}", rustc_demangle::demangle(frame)), NAME_BYTES_MAX).replace(';', ",")
    };
    let mut named = Stacks::new();
    for (stack, micros) in stacks.iter().filter(|(_, micros)| **micros > 0) {
        let sum = named.entry(Vec::from_iter(stack.split(';').map(name)).join(";")).or_default();
        *sum = sum.saturating_add(*micros);
    }
    named
}

/// Lists the functions by their own time, without that of the functions that they call.
fn slowest(stacks: &Stacks) -> Table {
    let mut own = BTreeMap::<&str, f64>::new();
    for (stack, micros) in stacks {
        *own.entry(stack.rsplit(';').next().unwrap_or_default()).or_default() += *micros as f64;
    }
    let total: f64 = own.values().sum();
    let mut functions = Vec::from_iter(own);
    functions.sort_by(|a, b| b.1.total_cmp(&a.1));
    let mut table = Table::new(["OWN TIME", "FUNCTION"]);
    for (name, micros) in functions.iter().take(SHOWN_FUNCTIONS) {
        table.row([&format!("{:.1} %", 100.0 * micros / total), name]);
    }
    table
}
