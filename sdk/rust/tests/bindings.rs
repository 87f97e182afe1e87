//! Compares the SDK's bindings with those that wit-bindgen generates from the contract. The SDK contains them, so that
//! the build of a plugin needs no generator. `MILLSTREAM_UPDATE=1 cargo test -p millstream-sdk --test
//! bindings` writes them.

use std::fs;
use std::path::Path;

use wit_bindgen_core::wit_parser::Resolve;
use wit_bindgen_core::{Files, WorldGenerator as _};
use wit_bindgen_rust::{Opts, WithOption};

/// The worlds of the contract, each with the version that has it, the macro that exports it, and the module in which
/// plugins find its bindings. Not all of them have exports.
const WORLDS: [(&str, &str, &str, &str); 14] = [
    ("0.2", "batch-transformer", "export_batch_guest", "millstream_sdk::guest::batch_bindings"),
    ("0.2", "transformer", "export_typed_guest", "millstream_sdk::guest::typed_bindings"),
    ("0.2", "runner", "export_run_world", "millstream_sdk::guest::run::bindings"),
    ("0.3", "state", "export_state_world", "millstream_sdk::guest::state::bindings"),
    ("0.4", "directory-user", "export_directory_world", "millstream_sdk::guest::bindings::directory_user"),
    ("0.5/schemas", "schema-user", "export_schema_world", "millstream_sdk::guest::bindings::schema_user"),
    ("0.5/tcp", "tcp-user", "export_tcp_world", "millstream_sdk::guest::bindings::tcp_user"),
    ("0.5/connector", "connector", "export_connector_world", "millstream_sdk::guest::connector::bindings"),
    ("0.6/calls", "caller", "export_caller_world", "millstream_sdk::guest::bindings::caller"),
    ("0.6/copies", "copier", "export_copier_world", "millstream_sdk::guest::copies::bindings"),
    ("0.6/plan", "compared", "export_compared_world", "millstream_sdk::guest::comparison::bindings"),
    ("0.6/plan", "described", "export_described_world", "millstream_sdk::guest::description::bindings"),
    ("0.7/cleanup", "cleaner", "export_cleaner_world", "millstream_sdk::guest::cleanup::bindings"),
    ("0.8/queue", "worker", "export_worker_world", "millstream_sdk::guest::bindings::worker"),
];

#[test]
fn the_bindings_are_those_of_the_contract() {
    let sdk = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (version, world, export_macro, module) in WORLDS {
        let path = sdk.join("src/guest/bindings").join(world.replace('-', "_")).with_extension("rs");
        let made = generate(&sdk.join("wit").join(version), world, export_macro, module);
        if std::env::var_os("MILLSTREAM_UPDATE").is_some() {
            fs::write(&path, &made).expect("it can be written");
        }
        let kept = fs::read_to_string(&path).unwrap_or_default();
        assert!(kept == made, "{} is not what the contract says: see the top of this file", path.display());
    }
}

/// Returns the interfaces whose bindings a world takes from `batch-transformer`.
fn shared_interfaces(world: &str) -> Vec<(String, WithOption)> {
    let names: &[&str] = match world {
        "transformer" => &["log", "config", "metrics", "types"],
        "runner" => &["log", "config", "metrics"],
        _ => &[],
    };
    let shared = |name| {
        let module = format!("crate::guest::batch_bindings::millstream::plugin::{name}");
        (format!("millstream:plugin/{name}@0.2.0"), WithOption::Path(module))
    };
    names.iter().map(shared).collect()
}

fn generate(contract: &Path, world: &str, export_macro: &str, module: &str) -> String {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(contract).expect("the contract is well-formed");
    let id = resolve.select_world(&[package], Some(world)).expect("the contract has this world");
    let options = Opts {
        format: true,
        with: shared_interfaces(world),
        pub_export_macro: true,
        export_macro_name: Some(export_macro.to_owned()),
        default_bindings_module: Some(module.to_owned()),
        ..Opts::default()
    };
    let mut files = Files::default();
    options.build().generate(&mut resolve, id, &mut files).expect("there are bindings for all of it");
    let (_, made) = files.iter().next().expect("the generator makes one file");
    let made = str::from_utf8(made).expect("source code is text");
    format!(
        "//! Bindings of the contract's world `{world}`, generated: `tests/bindings.rs` of the SDK says how to generate them.\n\n{made}"
    )
}
