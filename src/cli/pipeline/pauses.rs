//! `millstream pipeline pause|resume|acknowledge|reset`.

use clap::Args;
use millstream_api::pipelines::{PauseOutcome, ResetOffset, ResetRequest};
use millstream_api::position::Position;
use millstream_api::request::{Empty, Request};
use millstream_api::route;
use millstream_api::stage::StageState;

use crate::admin::client::{AdminClient, AdminConnection, report_warnings};
use crate::terminal::failure::Failure;
use crate::terminal::output::{self, Output, Table, joined, or_dash};

/// The name of a pipeline, or of one of its stages, sources or sinks.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{}", joined([pipeline].into_iter().chain(stage), "/"))]
pub(crate) struct StageName {
    pub(crate) pipeline: String,
    pub(crate) stage: Option<String>,
}

impl std::str::FromStr for StageName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (pipeline, stage) = match text.split_once('/') {
            Some((pipeline, stage)) => (pipeline, Some(stage)),
            None => (text, None),
        };
        if pipeline.is_empty() || stage.is_some_and(|stage| stage.is_empty() || stage.contains('/')) {
            return Err("write PIPELINE or PIPELINE/STAGE, as `millstream top` shows them");
        }
        Ok(Self { pipeline: pipeline.to_owned(), stage: stage.map(str::to_owned) })
    }
}

#[derive(Debug, Args)]
pub(crate) struct PipelinePauseArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline, or one of its stages, sources or sinks
    #[arg(value_name = "NAME[/STAGE]")]
    pub(crate) name: StageName,
}

#[derive(Debug, Args)]
pub(crate) struct PipelineResetArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The stage, source or sink, or the pipeline to reset all of them
    #[arg(value_name = "NAME[/STAGE]")]
    pub(crate) name: StageName,

    /// The new position: beginning, end, an offset, or @TIME (like 2026-01-31T12:00, or seconds or milliseconds since
    /// 1970). A source can only go back to the beginning
    #[arg(long, value_name = "POSITION")]
    pub(crate) to: Position,

    /// Reset the offsets of this input topic only; may be repeated
    #[arg(long = "topic", short, value_name = "TOPIC")]
    pub(crate) topics: Vec<String>,

    /// Reset the offsets of this partition only; may be repeated
    #[arg(long = "partition", short, value_name = "N")]
    pub(crate) partitions: Vec<i32>,

    /// Reset even if records would count twice or be skipped, or if outdated results would stay
    #[arg(long)]
    pub(crate) force: bool,
}

pub(super) fn pause(args: &PipelinePauseArgs, output: &mut Output) -> Result<(), Failure> {
    let outcome = AdminClient::new(&args.connection).call(&pause_request(&args.name).with_json())?;
    report_warnings(&outcome.warnings);
    let mut text = format!("paused {}", args.name);
    if args.name.stage.is_none() {
        text += &format!(": {}", outcome.paused.join(", "));
        if !outcome.not_paused.is_empty() {
            text += "\n  not paused, as they are in the path of produce and fetch: ";
            text += &outcome.not_paused.join(", ");
        }
    }
    output.result(&outcome, text)
}

pub(super) fn resume(args: &PipelinePauseArgs, output: &mut Output) -> Result<(), Failure> {
    let StageName { pipeline, stage } = &args.name;
    let request = match stage {
        Some(stage) => route::ResumeStage::request(pipeline, stage),
        None => route::Resume::request(pipeline),
    };
    let outcome = AdminClient::new(&args.connection).call(&request.with_json())?;
    report_warnings(&outcome.warnings);
    if output.json() {
        return output.document(&outcome);
    }
    output.line(format_args!("resumed {}", args.name))?;
    output.flush()?;
    // The command has succeeded even without a status.
    let status = AdminClient::new(&args.connection).call(&route::GetStatus::request()).unwrap_or_default();
    let named = status
        .stages
        .iter()
        .filter(|of| of.pipeline == *pipeline && stage.as_ref().is_none_or(|name| of.stage == *name));
    for failed in named.filter(|of| of.state == StageState::Failed) {
        let remedy = match failed.records_lost {
            0 => "`millstream apply FILE` starts it again",
            _ => "it has lost input, and `millstream status` says how to continue",
        };
        output::remark(format_args!("{pipeline}/{} has failed, and does not run: {remedy}", failed.stage));
    }
    Ok(())
}

pub(super) fn acknowledge(args: &PipelinePauseArgs, output: &mut Output) -> Result<(), Failure> {
    let request = match &args.name.stage {
        Some(stage) => route::AcknowledgeStage::request(&args.name.pipeline, stage),
        None => route::Acknowledge::request(&args.name.pipeline),
    };
    let outcome = AdminClient::new(&args.connection).call(&request.with_json())?;
    report_warnings(&outcome.warnings);
    let text = match outcome.acknowledged.is_empty() {
        true => format!("{} has no lost input to acknowledge", args.name),
        false => format!(
            "acknowledged the lost input of {}: {}",
            outcome.pipeline,
            outcome.acknowledged.join(", ")
        ),
    };
    output.result(&outcome, text)
}

pub(super) fn reset(args: &PipelineResetArgs, output: &mut Output) -> Result<(), Failure> {
    let request = ResetRequest {
        to: args.to,
        topics: args.topics.clone(),
        partitions: args.partitions.clone(),
        force: args.force,
    };
    let client = AdminClient::new(&args.connection);
    let route = match &args.name.stage {
        Some(stage) => route::ResetStage::request(&args.name.pipeline, stage),
        None => route::Reset::request(&args.name.pipeline),
    };
    let outcome = client.send(&route.with_json(), &request)?;
    report_warnings(&outcome.warnings);
    if output.json() {
        return output.document(&outcome);
    }
    let mut table = Table::new(["STAGE", "TOPIC", "PARTITION", "FROM", "TO"]);
    for stage in &outcome.stages {
        let name = stage.stage.clone();
        if stage.partitions.is_empty() {
            // A source has its own position instead of offsets. Topics that do not exist yet will be read from their
            // beginning.
            table.row([&name, &"-", &"-", &"-", &"beginning"]);
            continue;
        }
        for ResetOffset { topic, partition, from, to } in &stage.partitions {
            table.row([&name, &topic, &partition, &or_dash(*from), &to]);
        }
    }
    output.line(table)?;
    output.flush()?;
    for stage in outcome.stages.iter().filter(|stage| stage.state_deleted) {
        output::remark(format_args!("deleted the state of stage {:?}, because it was rewound", stage.stage));
    }
    for (topic, count) in &outcome.tombstones {
        output::remark(format_args!("deleted the old results in {topic} with {count} tombstone(s)"));
    }
    let rewritten = outcome.rewritten.join(", ");
    if !rewritten.is_empty() {
        output::remark(format_args!("skipped the records of {rewritten}: the pipeline writes them again"));
    }
    if let Some(id) = outcome.checkpoint {
        let name = &args.name.pipeline;
        output::remark(format_args!(
            "to undo the reset: `millstream pipeline rebuild {name} --checkpoint {id}`"
        ));
    }
    output::remark(format_args!("still paused: `millstream pipeline resume {}`", args.name));
    Ok(())
}

fn pause_request(StageName { pipeline, stage }: &StageName) -> Request<Empty, Empty, PauseOutcome> {
    match stage {
        Some(stage) => route::PauseStage::request(pipeline, stage),
        None => route::Pause::request(pipeline),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_that_of_a_pipeline_or_of_a_stage() {
        let check = |text: &str, path: Option<&str>| {
            let name = text.parse::<StageName>().ok();
            assert_eq!(name.map(|name| pause_request(&name).path).as_deref(), path, "{text}");
        };
        check("p", Some("/v1/pipelines/p/pause"));
        check("p/s t", Some("/v1/pipelines/p/stages/s%20t/pause"));
        for wrong in ["", "/", "p/", "/s", "p/s/t"] {
            check(wrong, None);
        }
    }
}
