//! `millstream pipeline pause|resume|reset`.

use clap::Args;
use serde_json::{Value, json};

use crate::cli::admin_client::{AdminClient, AdminConnection, path_segment, problem_text};
use crate::cli::failure::Failure;
use crate::cli::output::{self, Output, Table};
use crate::node::ResetRequest;
use crate::position::Position;

/// The name of a pipeline, or of one of its stages, sources or sinks.
#[derive(Debug, Clone, PartialEq, Eq)]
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
}

pub(super) fn pause(args: &PipelinePauseArgs, output: &mut Output) -> Result<(), Failure> {
    let outcome = change(args, "pause")?;
    if output.json() {
        return output.document(&outcome);
    }
    let StageName { pipeline, stage } = &args.name;
    if stage.is_some() {
        return output.line(format_args!("paused {}", display(&args.name)));
    }
    output.line(format_args!("paused {pipeline}: {}", names(&outcome["paused"])))?;
    match names(&outcome["not_paused"]) {
        inlines if inlines.is_empty() => Ok(()),
        inlines => {
            output.line(format_args!("  not paused, as they are in the path of produce and fetch: {inlines}"))
        }
    }
}

pub(super) fn resume(args: &PipelinePauseArgs, output: &mut Output) -> Result<(), Failure> {
    let outcome = change(args, "resume")?;
    match output.json() {
        true => output.document(&outcome),
        false => output.line(format_args!("resumed {}", display(&args.name))),
    }
}

fn change(args: &PipelinePauseArgs, action: &str) -> Result<Value, Failure> {
    let client = AdminClient::new(&args.connection);
    let outcome: Value = client.post(&path_of(&args.name, action), &json!({}))?;
    for warning in outcome["warnings"].as_array().into_iter().flatten() {
        output::remark(problem_text(warning));
    }
    Ok(outcome)
}

pub(super) fn reset(args: &PipelineResetArgs, output: &mut Output) -> Result<(), Failure> {
    let request =
        ResetRequest { to: args.to, topics: args.topics.clone(), partitions: args.partitions.clone() };
    let client = AdminClient::new(&args.connection);
    let outcome: Value = client.post(&path_of(&args.name, "reset"), &request)?;
    for warning in outcome["warnings"].as_array().into_iter().flatten() {
        output::remark(problem_text(warning));
    }
    if output.json() {
        return output.document(&outcome);
    }
    let mut table = Table::new(["STAGE", "TOPIC", "PARTITION", "FROM", "TO"]);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    for stage in outcome["stages"].as_array().into_iter().flatten() {
        let name = text(&stage["stage"]);
        if stage["partitions"].as_array().is_none_or(Vec::is_empty) {
            // A source has its own position instead of offsets. Topics that do not exist yet will be read from their
            // beginning.
            let nothing = || "-".to_owned();
            table.row([name, nothing(), nothing(), nothing(), "beginning".to_owned()]);
            continue;
        }
        for offset in stage["partitions"].as_array().into_iter().flatten() {
            let from = offset["from"].as_i64().map_or_else(|| "-".to_owned(), |from| from.to_string());
            let (partition, to) = (offset["partition"].to_string(), offset["to"].to_string());
            table.row([name.clone(), text(&offset["topic"]), partition, from, to]);
        }
    }
    output.table(&table)?;
    output.flush()?;
    let stages = outcome["stages"].as_array().into_iter().flatten();
    for stage in stages.filter(|stage| stage["state_deleted"] == true) {
        output::remark(format_args!("deleted the state of {}, which goes back", text(&stage["stage"])));
    }
    let rewritten = names(&outcome["rewritten"]);
    if !rewritten.is_empty() {
        output::remark(format_args!("skipped the records of {rewritten}: the pipeline writes them again"));
    }
    output::remark(format_args!("still paused: `millstream pipeline resume {}`", display(&args.name)));
    Ok(())
}

fn path_of(name: &StageName, action: &str) -> String {
    let pipeline = path_segment(&name.pipeline);
    match &name.stage {
        Some(stage) => format!("/v1/pipelines/{pipeline}/stages/{}/{action}", path_segment(stage)),
        None => format!("/v1/pipelines/{pipeline}/{action}"),
    }
}

fn display(StageName { pipeline, stage }: &StageName) -> String {
    match stage {
        Some(stage) => format!("{pipeline}/{stage}"),
        None => pipeline.clone(),
    }
}

fn names(names: &Value) -> String {
    let names = names.as_array().into_iter().flatten().filter_map(Value::as_str);
    names.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_that_of_a_pipeline_or_of_a_stage() {
        let check = |text: &str, path: Option<&str>| {
            let name = text.parse::<StageName>().ok();
            assert_eq!(name.map(|name| path_of(&name, "pause")).as_deref(), path, "{text}");
        };
        check("p", Some("/v1/pipelines/p/pause"));
        check("p/s t", Some("/v1/pipelines/p/stages/s%20t/pause"));
        for wrong in ["", "/", "p/", "/s", "p/s/t"] {
            check(wrong, None);
        }
    }
}
