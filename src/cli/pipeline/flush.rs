//! `millstream pipeline flush`.

use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use crate::cli::admin_client::{AdminClient, AdminConnection, path_segment, problem_text};
use crate::cli::failure::Failure;
use crate::cli::output::{self, Output};

/// The node gives up before this time.
const TIMEOUT: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Args)]
pub(crate) struct PipelineFlushArgs {
    #[command(flatten)]
    pub(crate) connection: AdminConnection,

    /// The pipeline
    pub(crate) name: String,
}

pub(super) fn run(args: &PipelineFlushArgs, output: &mut Output) -> Result<(), Failure> {
    let (client, name) = (AdminClient::with_timeout(&args.connection, TIMEOUT), &args.name);
    let outcome: Value = client.post(&format!("/v1/pipelines/{}/flush", path_segment(name)), &json!({}))?;
    for warning in outcome["warnings"].as_array().into_iter().flatten() {
        output::remark(problem_text(warning));
    }
    if output.json() {
        return output.document(&outcome);
    }
    let stages: Vec<&str> =
        outcome["flushed"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    match stages.is_empty() {
        true => output.line(format_args!("flushed {name}: nothing lags")),
        false => output.line(format_args!(
            "flushed {name}: nothing lags, and no window is open in {}",
            stages.join(", ")
        )),
    }
}
