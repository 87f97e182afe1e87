//! `millstream plugin dev`: builds a project after each save, and shows the outputs of its plugin.

mod latest;
mod sources;

use std::path::{Path, PathBuf};

use clap::Args;
use millstream_runtime::clock::SystemClock;
use millstream_runtime::trial::TrialRecord;
use serde_json::{Value, json};

use self::sources::Sources;
use super::build::{self, PluginBuildArgs};
use super::project::Project;
use super::test::{self, sample};
use crate::input::pipeline_file::PipelineFile;
use crate::input::text::read_text;
use crate::input::variables::VariableArgs;
use crate::kafka::connection::Connection;
use crate::terminal::clock::Stopwatch;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, print_error, remark};

#[derive(Debug, Args)]
pub(crate) struct PluginDevArgs {
    /// Pass the first lines of this file to the plugin, each as the value of a record [default: run the cases]
    #[arg(long, value_name = "FILE", group = "records")]
    input: Option<PathBuf>,
    /// Pass the latest records of this topic to the plugin. Nothing is written to the cluster
    #[arg(long, short, group = "records")]
    topic: Option<String>,
    /// The most records of the file or the topic
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10, requires = "records", value_parser = clap::value_parser!(u16).range(1..))]
    max: u16,
    #[command(flatten)]
    variables: VariableArgs,
    #[command(flatten)]
    connection: Connection,
}

pub(super) fn run(args: &PluginDevArgs, output: &mut Output) -> Result<(), Failure> {
    Project::here()?;
    let input =
        args.input.as_ref().map(|path| path.canonicalize().map_err(Failure::reading(path))).transpose()?;
    let mut sources = Sources::watch(input.clone())?;
    let mut is_built = false;
    loop {
        let began = Stopwatch::start();
        let built = if is_built {
            Ok(())
        } else {
            build::run(&PluginBuildArgs { dir: None, release: false }, output)
        };
        let has_built = !is_built && built.is_ok();
        is_built = built.is_ok();
        let shown = built.and_then(|()| show(args, output));
        output.flush()?;
        match shown {
            Ok(()) => {}
            Err(failure @ (Failure::ReaderGone | Failure::Output(_))) => return Err(failure),
            Err(failure) => print_error(&failure),
        }
        let mut changed = sources.changed_meanwhile(has_built)?;
        remark(format_args!("took {:.1} s; waiting for changes (Ctrl-C ends)", began.seconds()));
        if changed.is_empty() {
            changed = sources.next_save()?;
        }
        remark(format_args!("\n{} has changed", changed[0].display()));
        let is_input = |path: &PathBuf| input.is_some() && path.canonicalize().ok() == input;
        is_built &= changed.iter().all(|path| path.starts_with(test::CASES_DIR) || is_input(path));
    }
}

fn show(args: &PluginDevArgs, output: &mut Output) -> Result<(), Failure> {
    let records = match (&args.input, &args.topic) {
        (Some(path), _) => lines(path, args.max.into())?,
        (None, Some(topic)) => latest::records(&args.connection, topic, args.max)?,
        (None, None) => return test::run_cases(&[], true, output),
    };
    if records.is_empty() {
        return Err(Failure::usage("there are no records to pass to the plugin yet"));
    }
    let project = Project::here()?;
    let mut settings = settings(&project, &args.variables)?;
    if let Some(topic) = &args.topic {
        settings["topic"] = json!(topic);
    }
    sample::run(&project.component, &settings, records, output)
}

pub(super) fn lines(path: &Path, records_max: usize) -> Result<Vec<TrialRecord>, Failure> {
    let text = read_text(path).map_err(Failure::reading(path))?;
    let timestamp = SystemClock::shared().wall_ms();
    let record = |line: &str| TrialRecord { timestamp, value: Some(line.into()), ..TrialRecord::default() };
    Ok(text.lines().take(records_max).map(record).collect())
}

/// Returns the fields of a case that the project's pipeline defines, in the first part that uses the plugin.
pub(super) fn settings(project: &Project, variables: &VariableArgs) -> Result<Value, Failure> {
    let Ok(path) = project.pipeline() else { return Ok(json!({})) };
    let file = PipelineFile::load(&path, variables)?;
    let spec = file.spec.unsplit();
    let component = project.component.canonicalize().ok();
    let own =
        spec.plugins.iter().filter(|plugin| file.dir.join(&plugin.file).canonicalize().ok() == component);
    for plugin in own {
        for part in &spec.stages {
            let Some(used) = part.plugins.iter().find(|used| used.name == plugin.name) else { continue };
            let Some((topic, _)) = part.from.first() else {
                return Err(Failure::usage("a source has no input: leave out --input and --topic"));
            };
            let config = used.config.as_ref().unwrap_or(&plugin.config);
            let mut settings = json!({"config": config, "limits": plugin.limits, "topic": topic});
            if !part.to.is_empty() {
                settings["to"] = part.to.iter().map(|(topic, _)| topic.as_str()).collect();
            }
            return Ok(settings);
        }
    }
    Ok(json!({}))
}
