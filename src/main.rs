//! The `millstream` binary: the command line. `up`, `run` and `demo` run a node of the crate `millstream-node`.

mod admin;
mod cli;
mod input;
mod kafka;
mod terminal;

use std::process::ExitCode;

use clap::Parser;

fn main() -> ExitCode {
    cli::run(cli::Cli::parse())
}
