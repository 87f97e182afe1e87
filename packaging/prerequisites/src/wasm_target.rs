//! Checks that the standard library for WebAssembly is installed.

use std::env;
use std::path::Path;
use std::process::Command;

/// Installs the target if it is missing. Where rustup reads the toolchain file, the target is installed already.
pub(crate) fn ensure_target(target: &str) -> Result<(), String> {
    if has_target(target)? {
        return Ok(());
    }
    let added = Command::new("rustup").args(["target", "add", target]).output();
    if added.is_ok_and(|output| output.status.success()) && has_target(target)? {
        return Ok(());
    }
    Err(format!("the standard library for WebAssembly is missing: type `rustup target add {target}`"))
}

fn has_target(target: &str) -> Result<bool, String> {
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc).args(["--print", "target-libdir", "--target", target]).output();
    let output = output.map_err(|error| format!("can't run {}: {error}", rustc.display()))?;
    let libraries = String::from_utf8_lossy(&output.stdout).trim().to_owned();
    Ok(!libraries.is_empty() && Path::new(&libraries).is_dir())
}
