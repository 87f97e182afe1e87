//! Checks that this machine can build the program.

#[path = "src/missing.rs"]
mod missing;
#[path = "src/wasm_target.rs"]
mod wasm_target;

use std::env;
use std::path::Path;
use std::process::Command;

use missing::Machine;

fn main() {
    // Cargo runs a script again after it has failed. After a success, another run would recompile all of our crates.
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_CHECK").is_some() {
        for line in problems() {
            println!("cargo::error={line}");
        }
    }
}

fn problems() -> Vec<String> {
    if env::var_os("CARGO_CFG_WINDOWS").is_some() {
        let message =
            "Millstream does not run on Windows. Install WSL with `wsl --install`, and build it there.";
        return vec![message.to_owned()];
    }
    let machine = Machine {
        is_cross_build: env::var_os("HOST") != env::var_os("TARGET"),
        is_macos: cfg!(target_os = "macos"),
        has_vendored_openssl: env::var_os("CARGO_FEATURE_VENDORED_OPENSSL").is_some(),
        variables: env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect(),
        succeeds: &succeeds,
        exists: &|path| Path::new(path).exists(),
    };
    let mut lines = machine.report();
    lines.extend(wasm_target::ensure_target("wasm32-wasip2").err());
    lines
}

fn succeeds(command: &str) -> bool {
    Command::new("/bin/sh").args(["-c", command]).output().is_ok_and(|output| output.status.success())
}
