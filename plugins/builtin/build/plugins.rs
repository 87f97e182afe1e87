//! Compiles plugins to WebAssembly for two build scripts: that of `plugins/builtin`, which embeds them, and that
//! of `tests/plugins`.
//!
//! A nested cargo compiles them in `target/guests`. Debug builds, tests and clippy share the result.

#[path = "../../../packaging/prerequisites/src/wasm_target.rs"]
mod wasm_target;

use std::env;
use std::ffi::OsString;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{self, Command};

/// The sources that plugins share. `Cargo.lock` represents the crates from the registry.
const SHARED_SOURCES: &[&str] = &[
    "Cargo.lock",
    "Cargo.toml",
    "plugins/libraries",
    "sdk/csv",
    "sdk/formats",
    "sdk/record/Cargo.toml",
    "sdk/record/src",
    "sdk/rust/Cargo.toml",
    "sdk/rust/macros",
    "sdk/rust/src",
    "sdk/units",
    "sdk/value",
    "sdk/description",
    "sdk/wit",
    "sql/program/src",
    "sql/value/src",
];

/// Prefixes of the variables that the nested cargo inherits: where cargo finds files, and how it reports. All other
/// variables of cargo and rustc describe the outer build (its target, flags, wrappers and profile) and are removed.
const KEPT: [&str; 9] = [
    "CARGO_HOME",
    "CARGO_HTTP_",
    "CARGO_NET_",
    "CARGO_REGISTR",
    "CARGO_SOURCE_",
    "CARGO_TERM_",
    "CARGO_BUILD_JOBS",
    "CARGO_MAKEFLAGS",
    "CARGO_UNSTABLE_",
];

/// The plugins of one target.
pub(crate) struct Plugins {
    pub(crate) target: &'static str,
    pub(crate) packages: &'static [&'static str],
    /// Returns the name that cargo gives to the file of a package.
    pub(crate) file: fn(&str) -> String,
}

/// Returns the file name of a component, which cargo builds as a library.
pub(crate) fn component_file(package: &str) -> String {
    format!("{}.wasm", package.replace('-', "_"))
}

/// Tells cargo to run the build script again when one of `sources` changes. Paths are relative to `root`.
pub(crate) fn rerun_if_changed(root: &Path, sources: impl IntoIterator<Item = impl AsRef<Path>>) {
    for source in sources {
        println!("cargo::rerun-if-changed={}", root.join(source).display());
    }
}

/// Compiles the plugins and copies them to `out`. Returns the name of each plugin in upper case, like `CSV_LINES`,
/// and the path of its copy.
///
/// Cargo watches the sources of the packages in `plugins/`. The caller names all others with [`rerun_if_changed`].
pub(crate) fn build(root: &Path, out: &Path, plugins: &Plugins) -> Result<Vec<(String, PathBuf)>, String> {
    rerun_if_changed(root, SHARED_SOURCES);
    for kind in ["plugins/connectors", "plugins/transforms"] {
        let folders = plugins.packages.iter().map(|package| Path::new(kind).join(package));
        rerun_if_changed(root, folders.filter(|folder| root.join(folder).is_dir()));
    }
    wasm_target::ensure_target(plugins.target)?;
    let target_directory = target_directory(root, out).join("guests");
    compile(root, &target_directory, plugins)?;
    let built = target_directory.join(plugins.target).join(profile());
    let mut copies = Vec::new();
    for package in plugins.packages {
        let file = (plugins.file)(package);
        let copy = out.join(&file);
        fs::read(built.join(&file))
            .and_then(|component| write_if_changed(&copy, &component))
            .map_err(|error| format!("can't copy {}: {error}", built.join(&file).display()))?;
        copies.push((package.replace('-', "_").to_uppercase(), copy));
    }
    Ok(copies)
}

pub(crate) fn is_release() -> bool {
    env::var("PROFILE").is_ok_and(|profile| profile == "release")
}

/// Returns the profile of the workspace with which plugins are compiled.
fn profile() -> &'static str {
    if is_release() { "guest" } else { "guest-dev" }
}

/// Returns the root of the workspace.
pub(crate) fn workspace() -> Result<PathBuf, String> {
    let home = directory("CARGO_MANIFEST_DIR")?;
    let root = home.ancestors().nth(2).ok_or("the workspace is not two levels above this crate")?;
    Ok(root.to_owned())
}

/// Returns the path in a variable that cargo sets for build scripts.
pub(crate) fn directory(variable: &str) -> Result<PathBuf, String> {
    env::var_os(variable).map(PathBuf::from).ok_or_else(|| format!("{variable} is not set: build with cargo"))
}

/// Finds the target directory by the tag that cargo puts into it. How deep `OUT_DIR` lies in it depends on how cargo
/// was called.
fn target_directory(root: &Path, out: &Path) -> PathBuf {
    let marked = out.ancestors().find(|directory| directory.join("CACHEDIR.TAG").exists());
    marked.map_or_else(|| root.join("target"), Path::to_path_buf)
}

fn compile(root: &Path, target_directory: &Path, plugins: &Plugins) -> Result<(), String> {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command.args(["build", "--locked", "--target", plugins.target, "--profile", profile(), "--target-dir"]);
    command.arg(target_directory).arg("--manifest-path").arg(root.join("Cargo.toml"));
    for package in plugins.packages {
        command.args(["--package", package]);
    }
    for (variable, _) in env::vars_os().filter(|(variable, _)| belongs_to_the_outer_build(variable)) {
        command.env_remove(variable);
    }
    let output = command.output().map_err(|error| format!("can't run cargo for the plugins: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    io::stderr()
        .write_all(&output.stderr)
        .map_err(|error| format!("can't write to standard error: {error}"))?;
    process::exit(1)
}

fn belongs_to_the_outer_build(variable: &OsString) -> bool {
    let variable = variable.to_string_lossy();
    let is_rustcs = ["RUSTC", "RUSTDOC", "RUSTFLAGS"].iter().any(|prefix| variable.starts_with(prefix));
    let is_cargos = variable.starts_with("CARGO_") && !KEPT.iter().any(|kept| variable.starts_with(kept));
    is_rustcs || is_cargos
}

/// Leaves an identical file untouched: a new modification time would recompile all code that includes the file.
pub(crate) fn write_if_changed(path: &Path, new: &[u8]) -> io::Result<()> {
    if fs::read(path).is_ok_and(|old| old == new) { Ok(()) } else { fs::write(path, new) }
}
