//! Compiles the plugins that tests run, and writes a constant with the path of each.

#[path = "../../plugins/builtin/build/plugins.rs"]
mod plugins;

use std::fs;

use plugins::Plugins;

/// The built-in plugins that tests run as files. Among other packages they would get other features, and be compiled again.
const BUILTIN: [&str; 7] =
    ["csv-lines", "file-lines", "filter", "http-poll", "mask", "pseudonymize", "webhook"];

const PLUGINS: [Plugins; 3] = [
    Plugins {
        target: "wasm32-wasip2",
        packages: &[
            "identity",
            "identity-typed",
            "tally",
            "liar",
            "fragile",
            "hostile",
            "counter",
            "runner",
            "secretive",
            "http-caller",
        ],
        file: plugins::component_file,
    },
    // These have a build of their own, because they turn on wit-bindgen's macros, which the SDK's build lacks.
    Plugins {
        target: "wasm32-wasip2",
        packages: &[
            "conformance-batch",
            "conformance-asking",
            "conformance-calling",
            "conformance-connecting",
            "conformance-filing",
            "conformance-keeping",
            "conformance-lent",
            "conformance-sink",
            "conformance-source",
            "conformance-typed",
        ],
        file: plugins::component_file,
    },
    // Core modules that are built with Redpanda's SDK. Each is a program.
    Plugins {
        target: "wasm32-wasip1",
        packages: &["redpanda-identity", "redpanda-mapper", "redpanda-hostile"],
        file: |package| format!("{package}.wasm"),
    },
];

/// The sources of the packages outside of `plugins/`.
const SOURCES: [&str; 2] = ["sdk/conformance", "tests/guests"];

fn main() {
    // For this line, Cargo fails and prints only the message. If the script itself failed, Cargo would print all its
    // output.
    if let Err(message) = build() {
        println!("cargo::error={message}");
    }
}

fn build() -> Result<(), String> {
    let root = plugins::workspace()?;
    let out = plugins::directory("OUT_DIR")?;
    plugins::rerun_if_changed(&root, SOURCES);
    let mut constants = String::new();
    for package in BUILTIN {
        let path = plugins::directory("DEP_MILLSTREAM_BUILTIN_DIR")?.join(plugins::component_file(package));
        constants += &format!("pub const {}: &str = {path:?};\n", package.replace('-', "_").to_uppercase());
    }
    for of_target in &PLUGINS {
        for (name, path) in plugins::build(&root, &out, of_target)? {
            constants += &format!("pub const {name}: &str = {path:?};\n");
        }
    }
    let file = out.join("plugins.rs");
    fs::write(&file, constants).map_err(|error| format!("can't write {}: {error}", file.display()))
}
