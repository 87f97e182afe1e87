//! Runs a whole cluster with its clients and pipelines from one seed. `docs/internals/simulation.md` is the manual.
//!
//! ```text
//! runner      starts a process for each seed, and sums up their counters
//! story       one seed: rounds of load and faults, each followed by healing and checks
//!   settings    what the seed has chosen
//!   cluster     the nodes, each on a machine of tests/machines
//!   faults      what goes wrong;  operator: what an administrator does meanwhile
//!   clients     producers, readers and group members, which note what they were told in `history`; inspectors
//!   services    the bucket, and the receiver of a sink
//!   checks      compares the history with the topics
//! ```

#![cfg_attr(not(all(target_os = "linux", target_env = "gnu")), allow(unused, reason = "it needs glibc"))]
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "this is a command")]

cfg_select! {
    all(target_os = "linux", target_env = "gnu") => {
        mod admin;
        mod checks;
        mod clients;
        mod cluster;
        mod faults;
        mod history;
        mod kafka;
        mod log;
        mod operator;
        mod pipeline;
        mod runner;
        mod services;
        mod settings;
        mod story;

        use runner::main;
    }
    _ => {
        fn main() {
            eprintln!("the simulation runs only on Linux with glibc");
        }
    }
}
