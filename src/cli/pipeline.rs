//! `millstream apply`, `plan`, `validate`, `status` and `pipeline`: manage pipelines through a node's admin interface.

pub(super) mod builds;
mod checkpoints;
mod components;
mod connect;
mod delete;
mod flush;
mod graph;
mod new;
pub(super) mod offline;
mod pauses;
mod plan;
mod pulled;
mod schema;
mod status;

use std::path::PathBuf;

use clap::{Args, Subcommand};
use millstream_api::builds::BuildPhase;
use millstream_api::route;

use self::pulled::{Pulled, WithPulled};
use crate::admin::client::{AdminClient, AdminConnection, refuse_errors, report_problems, report_warnings};
use crate::input::pipeline_file::PipelineFile;
use crate::input::pipeline_files::load_all;
use crate::input::variables::VariableArgs;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, safe};

pub(super) use self::components::{Upload, all_problems, each_component, pull, upload};
pub(super) use self::pauses::StageName;
pub(super) use self::plan::{ApplyArgs, PlanArgs, plan};
pub(super) use self::status::{event_time, places, silent, status};

pub(super) const CONTINUED: &str = "only later records get the change, until `millstream pipeline rebuild`";

/// `millstream validate`.
#[derive(Debug, Args)]
pub(crate) struct ValidateArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    #[command(flatten)]
    pub(crate) variables: VariableArgs,

    /// Also let each source and sink try its connection from the node, and print what it finds
    #[arg(long)]
    pub(crate) connect: bool,

    /// A pipeline file
    pub(crate) file: PathBuf,
}

/// `millstream pipeline`.
#[derive(Debug, Subcommand)]
pub(crate) enum PipelineCommand {
    /// Write a commented pipeline file to start from, and a test case
    New(new::PipelineNewArgs),
    /// List the applied pipelines
    List(AdminConnection),
    /// Print the shape of a pipeline file as text, Mermaid or DOT, without a node
    Graph(graph::PipelineGraphArgs),
    /// Pause a stage, a source or a sink, or a whole pipeline, until it is resumed
    Pause(pauses::PipelinePauseArgs),
    /// Resume a paused stage, source or sink, or a whole pipeline, at the committed offsets
    Resume(pauses::PipelinePauseArgs),
    /// Accept that input was deleted before a stage or sink read it, and start the stage again if that has stopped it
    Acknowledge(pauses::PipelinePauseArgs),
    /// Move the committed offsets of a paused stage or sink, or delete the stored position of a paused source
    Reset(pauses::PipelineResetArgs),
    /// Compute the state and the results again beside the running version, and then write only the rows that differ
    Rebuild(builds::PipelineRebuildArgs),
    /// Show the present or the last build of a pipeline, and the rows in which it differs
    Diff(builds::PipelineNameArgs),
    /// Let a held build replace the running version
    Promote(builds::PipelineNameArgs),
    /// End a build, and keep the running version
    Abort(builds::PipelineNameArgs),
    /// Take, list and delete the checkpoints from which a rebuild can start
    #[command(subcommand)]
    Checkpoint(checkpoints::CheckpointCommand),
    /// Wait until no stage of a pipeline lags, then close its open windows and end the waits of its joins
    Flush(flush::PipelineFlushArgs),
    /// Delete a pipeline and stop its stages. Its topics and its committed offsets stay
    Delete(delete::PipelineDeleteArgs),
    /// Print the JSON Schema of pipeline files, with which editors complete them. Needs no node
    Schema(schema::PipelineSchemaArgs),
}

pub(super) fn apply(args: &ApplyArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let files = load_all(&args.files, &args.variables)?;
    if args.asks_for_build() {
        builds::require_support(&client)?;
    }
    // An error in one file keeps all from being applied. A node that would ignore `--update-topics` has no plans either.
    if files.len() > 1 || args.update_topics {
        let plans = plan::plan_all(&client, &files, args.parameters())?;
        refuse_errors(plans.iter().flat_map(|plan| &plan.problems))?;
        if let Some(plan) = plans.iter().find(|plan| plan.needs_force && !args.force) {
            report_warnings(&plan.problems);
            let why = "outputs would be duplicated or lost; follow the warnings, or accept this with --force";
            return Err(Failure::Problems(vec![format!("{}: {why}", plan.file)]));
        }
    }
    files.iter().try_for_each(|file| apply_file(&client, file, args, output))
}

fn apply_file(
    client: &AdminClient,
    file: &PipelineFile,
    args: &ApplyArgs,
    output: &mut Output,
) -> Result<(), Failure> {
    let Upload { request, refused } = upload(client, file)?;
    if !refused.is_empty() {
        // The pipeline can't be applied. The node may find more problems.
        return report_problems(&all_problems(
            file,
            client.send(&route::Validate::request(), &request)?,
            refused,
        ));
    }
    report_warnings(&file.warnings);
    let pulled = Pulled::all(client, file);
    let outcome = client.send(&route::Apply::request().query(&args.parameters()).with_json(), &request);
    let mut outcome = outcome.map_err(|failure| file.located(failure))?;
    let mut warnings = outcome.warnings.clone();
    file.locate(&mut warnings);
    report_warnings(&warnings);
    outcome.change(|outcome| builds::finish(client, outcome))?;
    if output.json() {
        return output.document(&WithPulled { document: &outcome, pulled });
    }
    if outcome.build.as_ref().is_none_or(|build| build.phase == BuildPhase::Done) {
        output.line(format_args!("applied {}", outcome.pipeline))?;
    }
    output.lines(outcome.build.iter().flat_map(builds::lines).map(safe))?;
    pulled.iter().flat_map(Pulled::lines).try_for_each(|line| output.line(safe(line)))?;
    let stages = &outcome.stages;
    let in_place = if outcome.build.is_none() { outcome.rebuilt.clone() } else { Vec::new() };
    let done = [
        (&outcome.created_topics, "created topics"),
        (&outcome.updated_topics, "updated topics"),
        (&outcome.registered_schemas, "registered schemas"),
        (&in_place, "rebuilding"),
        (&stages.started, "started"),
        (&stages.restarted, "restarted"),
        (&stages.swapped, "swapped"),
        (&stages.unchanged, "unchanged"),
        (&stages.paused, "still paused"),
        (&outcome.elsewhere, "on another broker"),
        (&stages.removed, "removed"),
        (&outcome.continued, CONTINUED),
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
    if args.connect {
        return connect::run(&client, &file, output);
    }
    let Upload { request, refused } = upload(&client, &file)?;
    let problems = all_problems(&file, client.send(&route::Validate::request(), &request)?, refused);
    if output.json() {
        output.document(&problems)?;
        return refuse_errors(&problems);
    }
    report_problems(&problems)?;
    output.line(format_args!("{}: no errors", args.file.display()))
}

pub(super) fn run(command: PipelineCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        PipelineCommand::List(connection) => {
            let names = AdminClient::new(&connection).call(&route::ListPipelines::request())?;
            if output.json() { output.document(&names) } else { output.lines(names) }
        }
        PipelineCommand::Graph(args) => graph::run(&args, output),
        PipelineCommand::New(args) => new::run(&args, output),
        PipelineCommand::Pause(args) => pauses::pause(&args, output),
        PipelineCommand::Resume(args) => pauses::resume(&args, output),
        PipelineCommand::Acknowledge(args) => pauses::acknowledge(&args, output),
        PipelineCommand::Reset(args) => pauses::reset(&args, output),
        PipelineCommand::Rebuild(args) => builds::rebuild(&args, output),
        PipelineCommand::Diff(args) => builds::diff(&args, output),
        PipelineCommand::Promote(args) => builds::promote(&args, output),
        PipelineCommand::Abort(args) => builds::abort(&args, output),
        PipelineCommand::Checkpoint(command) => checkpoints::run(&command, output),
        PipelineCommand::Flush(args) => flush::run(&args, output),
        PipelineCommand::Schema(args) => schema::run(&args, output),
        PipelineCommand::Delete(args) => delete::run(&args, output),
    }
}
