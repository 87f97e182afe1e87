//! Compiles the plugins that `src/lib.rs` embeds.
//!
//! `GUEST_<NAME>` is the path of each plugin's compressed component, and `SHA256_<NAME>` the component's hash, for `env!`:
//!
//! ```text
//! compressed: include_bytes!(env!("GUEST_ACCESS_LOG_PARSER")),
//! ```
//!
//! All other plugins are for tests, and `tests/plugins` compiles them.

#[path = "src/dictionary.rs"]
mod dictionary;
#[path = "build/plugins.rs"]
mod plugins;

use std::path::Path;

use plugins::Plugins;
use sha2::{Digest as _, Sha256};
use zstd::bulk::Compressor;

const RELEASE_LEVEL: i32 = 19;

const BUILTIN: Plugins = Plugins {
    target: "wasm32-wasip2",
    packages: &[
        "access-log-errors",
        "access-log-parser",
        "aggregate",
        "csv-lines",
        "decode",
        "dedupe",
        "encode",
        "enrich",
        "file-lines",
        "file-sink",
        "files",
        "filter",
        "generate",
        "http-call",
        "http-poll",
        "http-sink",
        "join",
        "jq",
        "mask",
        "mqtt",
        "parse",
        "postgres",
        "postgres-changes",
        "pseudonymize",
        "regroup",
        "rekey",
        "s3",
        "sample",
        "sql",
        "throttle",
        "top",
        "validate",
        "webhook",
    ],
    file: plugins::component_file,
};

fn main() {
    // Cargo fails and shows this line alone. If the script itself failed, cargo would show all its output.
    if let Err(message) = build() {
        println!("cargo::error={message}");
    }
}

fn build() -> Result<(), String> {
    let root = plugins::workspace()?;
    let out = plugins::directory("OUT_DIR")?;
    println!("cargo::metadata=dir={}", out.display());
    let built = plugins::build(&root, &out, &BUILTIN)?;
    let level = if plugins::is_release() { RELEASE_LEVEL } else { zstd::DEFAULT_COMPRESSION_LEVEL };
    for (package, (name, path)) in BUILTIN.packages.iter().zip(built) {
        let dictionary = dictionary::of(package).map(|other| read(&out.join(plugins::component_file(other))));
        let component = read(&path)?;
        let compressed = path.with_extension("wasm.zst");
        Compressor::with_dictionary(level, &dictionary.transpose()?.unwrap_or_default())
            .and_then(|mut compressor| compressor.compress(&component))
            .and_then(|bytes| plugins::write_if_changed(&compressed, &bytes))
            .map_err(|error| format!("can't write {}: {error}", compressed.display()))?;
        println!("cargo::rustc-env=GUEST_{name}={}", compressed.display());
        let sha256: String = Sha256::digest(component).iter().map(|byte| format!("{byte:02x}")).collect();
        println!("cargo::rustc-env=SHA256_{name}={sha256}");
    }
    Ok(())
}

fn read(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| format!("can't read {}: {error}", path.display()))
}
