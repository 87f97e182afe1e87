//! Checks rules of ARCHITECTURE.md that the compiler does not check: which crates and modules may import which, and the
//! form of source files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Longest source file, tests excluded.
const FILE_LINES_MAX: usize = 600;

/// The layers of the broker, from the top. Each module has the list of modules that it imports, which must be in lower
/// layers.
const BROKER_LAYERS: [(&str, &str); 31] = [
    // Starts all parts, so it imports nearly all modules. No module imports it.
    (
        "run",
        "server connection api admin broker quotas security transaction_peers hooks replication group transaction \
         coordinator partition metadata metrics peer memory log config codec clock blocking ids",
    ),
    // The path of a request.
    ("server", "connection api broker security config refusals address_counts"),
    ("connection", "api broker security log gathered_writes memory blocking refusals"),
    (
        "api",
        "admin broker quotas security transaction_peers hooks partition metadata log group transaction memory \
         config blocking ids",
    ),
    ("admin", "broker quotas security metadata log group transaction config own_problems ids"),
    // The struct for request handlers. The modules below get only the parts that they use.
    (
        "broker",
        "quotas security transaction_peers hooks replication partition metadata metrics group transaction memory \
         config own_problems clock ids",
    ),
    ("quotas", "security metadata config ids"),
    // Authenticates clients and brokers, and decides what clients may do.
    ("security", "metadata peer refusals config clock blocking ids"),
    // Carries transactions between their coordinators and the leaders of partitions.
    ("transaction_peers", "group transaction partition metadata peer codec ids"),
    ("hooks", "partition metadata metrics log memory config ids"),
    ("replication", "partition metadata log peer gathered_writes config codec blocking ids"),
    // Groups and transactions use the common part of coordinators.
    ("group", "coordinator config clock ids"),
    ("transaction", "coordinator config clock ids"),
    ("coordinator", "partition log blocking clock ids"),
    ("partition", "metadata log config clock ids"),
    // Opens its file in the same way as the logs' files.
    ("metadata", "log peer config codec durable_dir caught_panic clock ids"),
    // Implements the log's trait for counters.
    ("metrics", "log ids"),
    ("log", "memory durable_dir caught_panic clock blocking ids"),
    ("peer", "refusals address_counts codec ids"),
    // Modules with few imports, or none.
    ("gathered_writes", "memory"),
    ("memory", "blocking"),
    ("config", "ids"),
    ("own_problems", ""),
    ("refusals", ""),
    ("address_counts", ""),
    ("codec", ""),
    ("durable_dir", ""),
    ("caught_panic", ""),
    ("clock", ""),
    ("blocking", ""),
    ("ids", ""),
];

/// The layers of the runtime. A plugin is compiled, linked and started. Stages, sources and sinks run plugins, and
/// pipelines consist of those.
const RUNTIME_LAYERS: [(&str, &str); 22] = [
    // Runs pipelines.
    ("runtime", "clock environment inline limits pipeline plugin runner stage state time"),
    // Makes stages, sources, sinks, ingests and views of a file. It loads and tries their plugins.
    (
        "pipeline",
        "batch clock engine environment grants inline limits loader passwords plugin printable runner stage state time",
    ),
    // Runs a plugin without a cluster, for its developer.
    ("trial", "batch clock environment grants inline limits outputs plugin runner stage state time"),
    // Links the interfaces that the modules below offer to plugins.
    ("loader", "engine plugin runner"),
    // Plugins in the path of produce and fetch. Their dead letters are written in the same way as a runner's records.
    ("inline", "batch limits plugin runner stage"),
    // A source or a sink is a stage whose plugin runs by itself and calls the host, also for HTTP requests.
    ("runner", "batch clock engine environment grants http limits outputs partitioner plugin stage"),
    // Passes batches from a port through plugins to a port.
    ("stage", "batch clock engine environment grants limits outputs partitioner plugin state time"),
    // Runs on the engine, with its limits and grants. Its outputs are checked.
    ("plugin", "batch clock engine environment grants limits outputs passwords printable state"),
    // Values and timers of transforms. The root crate implements what it needs from disk and cluster.
    ("state", "batch clock limits partitioner"),
    // Parts of a plugin: its code, its grants, and its outputs. None of these modules imports `plugin`.
    ("outputs", "batch limits printable"),
    ("environment", "grants http"),
    ("http", "grants limits"),
    ("engine", "clock grants limits"),
    // Modules that all others may use, and that import none.
    ("time", ""),
    ("batch", ""),
    ("clock", ""),
    ("grants", ""),
    ("guests", ""),
    ("limits", ""),
    ("partitioner", ""),
    ("passwords", ""),
    ("printable", ""),
];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns true if `package` depends on `dependency`, directly or indirectly.
fn depends(package: &str, dependency: &str) -> bool {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--locked", "-p", package, "-i", dependency])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    output.status.success()
}

#[test]
fn crates_depend_only_on_lower_ones() {
    let allowed = [
        ("millstream-runtime", "wasmtime"),
        ("millstream-runtime", "millstream-record"),
        ("millstream-broker", "redb"),
        ("millstream-broker", "millstream-record"),
    ];
    for (package, dependency) in allowed {
        assert!(depends(package, dependency), "{package} should depend on {dependency}: is the name right?");
    }
    let forbidden = [
        ("millstream-broker", "millstream-runtime"),
        ("millstream-broker", "wasmtime"),
        ("millstream-runtime", "millstream-broker"),
        ("millstream-runtime", "millstream-wire"),
        ("millstream-runtime", "redb"),
        ("millstream-runtime", "openraft"),
        ("millstream-sdk", "wasmtime"),
        ("millstream-sdk", "tokio"),
        ("millstream-record", "tokio"),
        ("millstream-wire", "tokio"),
    ];
    for (package, dependency) in forbidden {
        assert!(!depends(package, dependency), "{package} must not depend on {dependency}");
    }
}

/// Each of these libraries is used in few modules, so that it can be replaced.
#[test]
fn each_library_is_used_only_by_its_modules() {
    let owners: [(&str, &[&str]); 4] = [
        ("redb::", &["broker/src/log", "broker/src/metadata", "src/node/state_stores"]),
        ("openraft::", &["broker/src/metadata"]),
        ("bincode::", &["broker/src/codec.rs"]),
        ("wasmtime::", &["runtime/src"]),
    ];
    for file in sources() {
        let text = fs::read_to_string(root().join(&file)).expect("a source file is readable");
        for (library, homes) in owners {
            let at_home = homes.iter().any(|home| file.to_string_lossy().starts_with(home));
            let named =
                text.lines().any(|line| !line.trim_start().starts_with("//") && line.contains(library));
            assert!(at_home || !named, "{} names {library}, which belongs to {homes:?}", file.display());
        }
    }
}

#[test]
fn modules_import_only_lower_layers() {
    check_layers("broker", &BROKER_LAYERS);
    check_layers("runtime", &RUNTIME_LAYERS);
}

fn is_test(path: &Path) -> bool {
    path.iter().any(|part| part == "tests")
        || path.file_name().is_some_and(|name| name.to_string_lossy().ends_with("tests.rs"))
}

/// Checks the modules of a crate against its table of layers.
fn check_layers(package: &str, layers: &[(&str, &str)]) {
    let mut imports = imports_of(package);
    for (layer, (module, listed)) in layers.iter().enumerate() {
        let (found, listed) =
            (imports.remove(*module).unwrap_or_default(), listed.split_whitespace().collect::<Vec<_>>());
        for import in &found {
            assert!(listed.contains(&import.as_str()), "{module} of {package} must not import {import:?}");
        }
        for import in &listed {
            let is_below = layers[layer + 1..].iter().any(|(below, _)| below == import);
            assert!(is_below, "{module} of {package} is listed to import {import}, which is not below it");
            let is_found = found.contains(*import);
            assert!(
                is_found,
                "{module} of {package} does not import {import} any more: take it off the list"
            );
        }
    }
    assert!(imports.is_empty(), "modules of {package} without a layer: {:?}", imports.keys());
}

/// Returns the modules of a crate, each with the other modules that it imports. Imports of tests are not included.
fn imports_of(package: &str) -> BTreeMap<String, BTreeSet<String>> {
    let home = Path::new(package).join("src");
    let mut imports: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in sources() {
        let Ok(path) = file.strip_prefix(&home) else { continue };
        let names: Vec<String> =
            path.with_extension("").iter().map(|name| name.to_string_lossy().into_owned()).collect();
        let module = &names[0];
        let is_test = |name: &String| name.ends_with("tests") || name == "simulation";
        if module == "lib" || names.iter().any(is_test) {
            continue;
        }
        let text = fs::read_to_string(root().join(&file)).expect("a source file is readable");
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code = code.filter(|line| !line.trim_start().starts_with("//"));
        let found = imports.entry(module.clone()).or_default();
        for path in code.flat_map(|line| line.split("crate::").skip(1)) {
            let name = path.split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default();
            if name != module {
                found.insert(name.to_owned());
            }
        }
    }
    imports
}

/// Symptom: brokers take one message for another. Cause: two types have the same number. The compiler refuses a number
/// that is in the table twice. This test refuses two types with one number, and numbers that are not in the table.
#[test]
fn each_message_between_brokers_has_a_number_of_its_own() {
    let mut owners: BTreeMap<String, PathBuf> = BTreeMap::new();
    for file in sources().into_iter().filter(|file| file.starts_with("broker/src") && !is_test(file)) {
        let text = fs::read_to_string(root().join(&file)).expect("a source file is readable");
        let code = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        for number in code.flat_map(message_numbers) {
            let is_in_table = number.starts_with("Kind::") || number.starts_with("PeerApiKey::");
            assert!(is_in_table, "{}: {number} is not from codec/numbers.rs", file.display());
            if let Some(other) = owners.insert(number.clone(), file.clone()) {
                panic!("{} and {} both have {number}", other.display(), file.display());
            }
        }
    }
    assert!(owners.len() > 40, "the numbers are written in another way: only {} found", owners.len());
}

/// Returns the numbers that a line gives to types: `const KIND: u8 = Kind::Join as u8;`, or `Join -> Joined;` in
/// `calls!`.
fn message_numbers(line: &str) -> Vec<String> {
    let line = line.trim().trim_end_matches(';');
    let is_name = |text: &str| text.chars().all(char::is_alphanumeric);
    if let Some((request, response)) = line.split_once(" -> ").filter(|(a, b)| is_name(a) && is_name(b)) {
        return vec![
            format!("Kind::{request} as u8"),
            format!("Kind::{response} as u8"),
            format!("PeerApiKey::{request} as i16"),
        ];
    }
    let constants = ["const KIND: u8 = ", "const API_KEY: i16 = "];
    let number = constants.iter().find_map(|constant| line.strip_prefix(constant));
    // The definition of `calls!` has no numbers.
    number.filter(|number| !number.contains('$')).map(str::to_owned).into_iter().collect()
}

/// Rust compiles the body of a public async function again in each crate that calls it: see ARCHITECTURE.md.
#[test]
fn the_broker_has_no_public_async_functions() {
    for file in sources().into_iter().filter(|file| file.starts_with("broker/src")) {
        let text = fs::read_to_string(root().join(&file)).expect("a source file is readable");
        let is_public = text.lines().any(|line| line.trim_start().starts_with("pub async fn"));
        assert!(!is_public, "{} has a public async function: return a boxed future", file.display());
    }
}

#[test]
fn files_begin_with_their_purpose_and_have_a_limited_length() {
    for file in sources() {
        let text = fs::read_to_string(root().join(&file)).expect("a source file is readable");
        assert!(text.starts_with("//!"), "{} does not open with what it is for", file.display());
        let is_generated = file.starts_with("sdk/rust/src/guest/bindings");
        let lines = text.lines().count();
        assert!(
            is_test(&file) || is_generated || lines <= FILE_LINES_MAX,
            "{} has {lines} lines",
            file.display()
        );
    }
}

/// Returns the source files of all crates, relative to the root.
fn sources() -> Vec<PathBuf> {
    let mut found = Vec::new();
    let homes =
        ["src", "broker/src", "broker/wire/src", "broker/wire/build", "runtime/src", "sdk", "plugins"];
    for home in homes {
        collect(&root().join(home), &mut found);
    }
    assert!(found.len() > 50, "the sources are elsewhere: only {} found", found.len());
    found
}

fn collect(dir: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).expect("a source folder is readable") {
        let path = entry.expect("a source folder is readable").path();
        let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
        if path.is_dir() && name != "target" && name != "fuzz" {
            collect(&path, found);
        } else if name.ends_with(".rs") {
            found.push(path.strip_prefix(root()).expect("it is below the root").to_owned());
        }
    }
}
