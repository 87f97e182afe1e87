//! `millstream dlq`: lists, shows and replays dead letters. A dead letter is a record that a stage has written to
//! another topic because the stage could not process it.

mod list;
mod reader;
mod replay;
mod show;

use clap::Subcommand;

use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Debug, Subcommand)]
pub(crate) enum DlqCommand {
    /// List the dead letter topics of the pipelines, with the number of letters and their most frequent causes
    List(list::ListArgs),
    /// Show dead letters: the record, where it came from, and the error
    Show(show::ShowArgs),
    /// Write dead letters back to the topics that they came from, as the original records
    Replay(replay::ReplayArgs),
}

pub(crate) fn run(command: DlqCommand, output: &mut Output) -> Result<(), Failure> {
    match command {
        DlqCommand::List(args) => list::run(&args, output),
        DlqCommand::Show(args) => show::run(&args, output),
        DlqCommand::Replay(args) => replay::run(&args, output),
    }
}
