//! The child process that compiles plugins: this binary, started with a hidden subcommand.
//!
//! A malicious component of a few megabytes can make the compiler use gigabytes of memory and minutes of time. A
//! separate process with limits can't harm the node.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use super::{ChildCompiler, compile_in_child};

/// The subcommand, which `--help` does not show.
pub const COMMAND: &str = "compile-plugin";

/// Returns the compiler for an engine. Each plugin may use at most `cpu_time_max` of CPU time.
pub fn compiler(cpu_time_max: Duration) -> ChildCompiler {
    ChildCompiler::new(millstream_os::process::own_executable(), [COMMAND.into()], cpu_time_max)
}

/// Runs the child: reads a component from standard input and writes its machine code to standard output.
pub fn run() -> ExitCode {
    match compile_in_child(io::stdin().lock(), io::stdout().lock()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            // The parent turns the message into an error. If the parent is gone, nobody can read the message.
            let _ = io::Write::write_all(&mut io::stderr(), message.as_bytes());
            ExitCode::FAILURE
        }
    }
}
