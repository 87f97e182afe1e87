//! `millstream group`: lists, describes, deletes and resets consumer groups of any Kafka-compatible cluster.

mod delete;
mod describe;
mod list;
mod reset;

use clap::Subcommand;

use crate::kafka::connection::Connection;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// List the consumer groups
    List(Connection),
    /// Show members, assignments, committed offsets and lag
    Describe(describe::DescribeArgs),
    /// Delete groups and their committed offsets
    Delete(delete::DeleteArgs),
    /// Move the committed offsets of a group. Only shows the changes unless --execute is given
    Reset(reset::ResetArgs),
}

pub(crate) fn run(command: GroupCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        GroupCommand::List(args) => list::run(&args, output),
        GroupCommand::Describe(args) => describe::run(&args, output),
        GroupCommand::Delete(args) => delete::run(&args, output),
        GroupCommand::Reset(args) => reset::run(&args, output),
    }
}
