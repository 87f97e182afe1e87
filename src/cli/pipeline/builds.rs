//! `millstream pipeline rebuild|diff|promote|abort`, and the wait for a build that any command has started.

use std::time::Duration;

use clap::Args;
use millstream_api::builds::{
    Build, BuildOptions, BuildPhase, RebuildRequest, RowDifference, TableDifference,
};
use millstream_api::pipelines::ApplyOutcome;
use millstream_api::{name_of, route};

use super::pauses::StageName;
use crate::admin::client::{AdminClient, AdminConnection, report_warnings};
use crate::input::units;
use crate::terminal::clock::{Stopwatch, retry_for};
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, human_bytes, joined, remark, safe};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long the node may be away. A build continues after a restart.
const ABSENCE_MAX: Duration = Duration::from_secs(60);

/// The start and the end of a build.
#[derive(Debug, Args)]
#[group(id = "build", multiple = true)]
pub(crate) struct BuildArgs {
    /// Start from the last checkpoint before this time, like 2026-01-31T12:00 or 2h (ago). Without one, start from the
    /// beginning
    #[arg(long, value_name = "TIME", value_parser = since_ms, conflicts_with = "checkpoint")]
    since: Option<i64>,

    /// Start from this checkpoint
    #[arg(long, value_name = "ID")]
    checkpoint: Option<u64>,

    /// Wait before the switch, until `millstream pipeline promote`
    #[arg(long)]
    hold: bool,

    /// Write the events of the records that are read again, such as corrected windows
    #[arg(long)]
    resend: bool,

    /// Only say what would be read again, and what would be lost
    #[arg(long)]
    dry_run: bool,

    /// Build even if the results would lack records, or if calls are repeated
    #[arg(long)]
    force: bool,
}

impl BuildArgs {
    pub(crate) fn options(&self) -> BuildOptions {
        let Self { since, checkpoint, hold, resend, dry_run, force } = *self;
        BuildOptions { since_ms: since, checkpoint, hold, resend, dry_run, force }
    }
}

#[derive(Debug, Args)]
pub(crate) struct PipelineRebuildArgs {
    #[command(flatten)]
    connection: AdminConnection,

    /// The pipeline, or a stage with those that depend on it
    #[arg(value_name = "NAME[/STAGE]")]
    name: StageName,

    #[command(flatten)]
    build: BuildArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PipelineNameArgs {
    #[command(flatten)]
    pub(super) connection: AdminConnection,

    /// The pipeline
    pub(super) name: String,
}

pub(super) fn since_ms(text: &str) -> Result<i64, String> {
    if text == "beginning" {
        return Ok(0);
    }
    units::time_or_ago_ms(text)
}

pub(super) fn rebuild(args: &PipelineRebuildArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    let request = RebuildRequest { stage: args.name.stage.clone(), options: args.build.options() };
    let started = client.send(&route::Rebuild::request(&args.name.pipeline), &request)?;
    report_warnings(&started.warnings);
    print(&follow(&client, started)?, output)
}

pub(super) fn diff(args: &PipelineNameArgs, output: &mut Output) -> Result<(), Failure> {
    print(&AdminClient::new(&args.connection).call(&route::GetBuild::request(&args.name))?, output)
}

pub(super) fn promote(args: &PipelineNameArgs, output: &mut Output) -> Result<(), Failure> {
    let client = AdminClient::new(&args.connection);
    print(&follow(&client, client.call(&route::PromoteBuild::request(&args.name))?)?, output)
}

pub(super) fn abort(args: &PipelineNameArgs, output: &mut Output) -> Result<(), Failure> {
    let build = AdminClient::new(&args.connection).call(&route::AbortBuild::request(&args.name))?;
    output
        .result(&build, format_args!("aborted the build of {}: the running version is unchanged", args.name))
}

fn print(build: &Build, output: &mut Output) -> Result<(), Failure> {
    if output.json() { output.document(build) } else { output.lines(lines(build).iter().map(safe)) }
}

/// Waits for the build of a change, and adds its effects to the outcome.
pub(crate) fn finish(client: &AdminClient, outcome: &mut ApplyOutcome) -> Result<(), Failure> {
    if let Some(build) = outcome.build.take() {
        let build = follow(client, build)?;
        outcome.stages.clone_from(&build.changes);
        outcome.build = Some(build);
    }
    Ok(())
}

/// Returns a build when it is done or held, and reports its progress meanwhile. It continues if this process ends.
fn follow(client: &AdminClient, mut build: Build) -> Result<Build, Failure> {
    let (id, pipeline) = (build.id.clone(), build.pipeline.clone());
    let ended =
        |reason: &str| Failure::Node(format!("the build of {pipeline} has ended without a switch: {reason}"));
    let mut reported = None::<Stopwatch>;
    loop {
        match build.phase {
            _ if build.id != id => return Err(ended("another build has replaced it")),
            BuildPhase::Aborted | BuildPhase::Failed => return Err(ended(&build.remark.unwrap_or_default())),
            BuildPhase::Planned | BuildPhase::Done => return Ok(build),
            // Only this route has the examples.
            BuildPhase::Held => {
                return Ok(client.call(&route::GetBuild::request(&pipeline)).unwrap_or(build));
            }
            BuildPhase::Restoring | BuildPhase::Building | BuildPhase::Switching => {}
        }
        if reported.is_none() {
            remark(format_args!(
                "the build continues without this command; `millstream pipeline abort {pipeline}` ends it"
            ));
        }
        if reported.is_none_or(|at| at.seconds() >= PROGRESS_INTERVAL.as_secs_f64()) {
            remark(safe(headline(&build)));
            reported = Some(Stopwatch::start());
        }
        std::thread::sleep(POLL_INTERVAL);
        let is_away = |answer: &_| matches!(answer, Err(Failure::Unreachable { .. } | Failure::Busy { .. }));
        build = retry_for(ABSENCE_MAX, || client.call(&route::GetBuild::request(&pipeline)), is_away)?;
    }
}

fn headline(build: &Build) -> String {
    let Build { pipeline, phase, stages, checkpoint, offsets_left, remark, .. } = build;
    let start = checkpoint.map_or_else(|| "the beginning".to_owned(), |id| format!("checkpoint {id}"));
    let what = format!("{} of {pipeline} from {start}", joined(stages, ", "));
    let text = match phase {
        BuildPhase::Planned => format!("would rebuild {what}, beside the running version"),
        BuildPhase::Building => format!("rebuilding {what}: {offsets_left} offsets left"),
        BuildPhase::Done => format!("rebuilt {what}"),
        other => format!("the build of {what}: {}", name_of(other)),
    };
    joined([&text].into_iter().chain(remark), ": ")
}

/// Describes a build for people.
pub(crate) fn lines(build: &Build) -> Vec<String> {
    let mut lines = vec![headline(build)];
    if build.phase == BuildPhase::Planned {
        lines.extend(
            build.inputs.iter().map(|(topic, offsets)| format!("  reads {offsets} offsets of {topic} again")),
        );
        lines.push(format!("  needs about {} on disk meanwhile", human_bytes(build.bytes_needed)));
    }
    for TableDifference { topic, added, changed, deleted, still_changing, examples } in &build.tables {
        let unsettled =
            if *still_changing > 0 { format!(", {still_changing} still changing") } else { String::new() };
        lines.push(format!("  {topic}: {added} added, {changed} changed, {deleted} deleted{unsettled}"));
        lines.extend(examples.iter().map(|RowDifference { key, old, new }| {
            let [old, new] = [old, new].map(|value| value.as_deref().unwrap_or("(none)"));
            format!("      {key}: {old} -> {new}")
        }));
    }
    if !build.kept_events.is_empty() {
        lines.push(format!("  no event is sent again to {}", joined(&build.kept_events, ", ")));
    }
    if !build.resent_events.is_empty() {
        lines.push(format!("  events are sent again to {}", joined(&build.resent_events, ", ")));
    }
    if build.phase == BuildPhase::Held {
        let name = &build.pipeline;
        lines.push(format!("  to switch: `millstream pipeline promote {name}`; to drop it: `millstream pipeline abort {name}`"));
    }
    lines
}

/// An older node would ignore the options of a build, and apply the file at once.
pub(super) fn require_support(client: &AdminClient) -> Result<(), Failure> {
    if client.call(&route::GetOpenApi::request())?["paths"].get("/v1/pipelines/{pipeline}/build").is_some() {
        return Ok(());
    }
    let why =
        format!("the node at {} can't build beside a running version: upgrade it first", client.address());
    Err(Failure::Problems(vec![why]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_takes_a_time_or_a_duration() {
        assert_eq!(since_ms("1970-01-02"), Ok(86_400_000));
        assert_eq!(since_ms("@1700000000"), Ok(1_700_000_000_000));
        assert_eq!(since_ms("beginning"), Ok(0));
        assert!(since_ms("2h").unwrap() < since_ms("1h").unwrap());
        assert!(since_ms("soon").unwrap_err().ends_with("or a duration like 2h"));
    }
}
