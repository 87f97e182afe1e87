//! `millstream pipeline checkpoint take|list|delete`.

use clap::{Args, Subcommand};
use millstream_api::builds::Checkpoint;
use millstream_api::{route, timestamp};
use serde_json::json;

use super::builds::PipelineNameArgs;
use crate::admin::client::AdminClient;
use crate::terminal::failure::Failure;
use crate::terminal::output::{Output, Table, human_bytes, joined};

#[derive(Debug, Subcommand)]
pub(crate) enum CheckpointCommand {
    /// Save the offsets, the state and the result rows that a pipeline has now
    Take(PipelineNameArgs),
    /// List the checkpoints of a pipeline, the oldest first
    List(PipelineNameArgs),
    /// Delete a checkpoint
    Delete(CheckpointDeleteArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CheckpointDeleteArgs {
    #[command(flatten)]
    of: PipelineNameArgs,

    /// The checkpoint
    id: u64,
}

pub(super) fn run(command: &CheckpointCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        CheckpointCommand::Take(PipelineNameArgs { connection, name }) => {
            let taken = AdminClient::new(connection).call(&route::TakeCheckpoint::request(name))?;
            output.result(
                &taken,
                format_args!("took checkpoint {} of {name}: {}", taken.id, human_bytes(taken.bytes)),
            )
        }
        CheckpointCommand::List(PipelineNameArgs { connection, name }) => {
            let all = AdminClient::new(connection).call(&route::ListCheckpoints::request(name))?;
            output.result(&all, table_of(&all))
        }
        CheckpointCommand::Delete(CheckpointDeleteArgs { of: PipelineNameArgs { connection, name }, id }) => {
            AdminClient::new(connection).call(&route::DeleteCheckpoint::request(name, &id.to_string()))?;
            output.result(
                &json!({ "pipeline": name, "id": id }),
                format_args!("deleted checkpoint {id} of {name}"),
            )
        }
    }
}

fn table_of(all: &[Checkpoint]) -> Table {
    let mut table = Table::new(["ID", "TAKEN", "REASON", "SIZE", "VERSIONS", "STATE"]);
    for Checkpoint { id, time_ms, reason, bytes, versions, is_replaced, problem } in all {
        let state = match problem {
            Some(problem) => format!("unusable: {problem}"),
            None if *is_replaced => "replaced by a later history".to_owned(),
            None => "usable".to_owned(),
        };
        let versions = joined(versions.iter().map(|(plugin, number)| format!("{plugin}={number}")), " ");
        table.row([id, &timestamp::format(*time_ms), reason, &human_bytes(*bytes), &versions, &state]);
    }
    table
}
