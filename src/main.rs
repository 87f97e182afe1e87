//! The `millstream` binary: the command line, and the node that connects the broker with the plugin runtime.

mod admin;
mod cli;
mod compile_plugin;
mod hex;
mod https;
mod node;
mod regular_file;
mod signature;

use std::process::ExitCode;

use clap::Parser;
use millstream_api::timestamp;
use millstream_builtin as builtin;
use millstream_client as client;

fn main() -> ExitCode {
    cli::run(cli::Cli::parse())
}
