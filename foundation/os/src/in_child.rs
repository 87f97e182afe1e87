//! Lets a test that changes its whole process run again in a child process.

use std::process::Command;
use std::{env, thread};

const VARIABLE: &str = "MILLSTREAM_TEST_IS_CHILD";

pub(crate) fn is_child() -> bool {
    env::var_os(VARIABLE).is_some()
}

/// Returns the command that runs only the calling test.
pub(crate) fn command() -> Command {
    let mut command = Command::new(env::current_exe().unwrap());
    // The harness gives each test a thread with its name.
    command.args(["--exact", "--nocapture", thread::current().name().unwrap()]).env(VARIABLE, "1");
    command
}
