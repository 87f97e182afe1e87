//! The `millstream` binary: the command line. `up` and `demo` run a node of the crate `millstream-node`.

mod cli;

use std::process::ExitCode;

use clap::Parser;
use millstream_api::timestamp;

fn main() -> ExitCode {
    cli::run(cli::Cli::parse())
}
