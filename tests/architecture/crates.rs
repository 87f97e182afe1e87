//! Checks the dependencies of each crate against one table, and that no dependency is compiled twice.

use std::collections::BTreeSet;

use crate::workspace::{CRATES, assert_none, cargo_tree, reachable};

/// Libraries that take long to compile, or that decide where a crate can run.
const HEAVY: [&str; 8] = ["axum", "clap", "openraft", "openssl", "rdkafka", "redb", "tokio", "wasmtime"];

/// Each crate may depend on this one, which has only a build script.
const PREREQUISITES: &str = "packaging/prerequisites";

/// All crates of the workspace, from the top. A row has a folder, the crates of ours that it may name as dependencies,
/// and the heavy libraries that it may depend on, also indirectly. `*` stands for each crate without a row of its
/// own.
const TABLE: &[(&str, &str, &str)] = &[
    // The command line.
    (
        ".",
        "node node/ad-hoc-sql node/codecs node/dead-letters node/pipelines node/stores broker broker/client broker/log \
         broker/registry broker/wire runtime foundation/api foundation/auth foundation/base foundation/bucket \
         foundation/http foundation/oci foundation/os plugins/builtin sql/planner \
         sdk/templates sdk/csv sdk/formats sdk/record sdk/units",
        "axum clap openraft openssl rdkafka redb tokio wasmtime",
    ),
    // The only crate that composes broker, runtime and pipelines.
    (
        "node",
        "node/ad-hoc-sql node/codecs node/console node/dead-letters node/pipelines node/records node/stores broker \
         broker/client broker/registry broker/wire runtime foundation/api foundation/base foundation/bucket \
         foundation/http foundation/os sql/planner sdk/formats sdk/record sdk/units",
        "axum clap openraft openssl redb tokio wasmtime",
    ),
    // Commands run the next four too, so these need no broker.
    (
        "node/ad-hoc-sql",
        "node/codecs node/pipelines node/records broker/client runtime foundation/api plugins/builtin sql/planner sdk/record",
        "axum openssl redb tokio wasmtime",
    ),
    (
        "node/dead-letters",
        "node/pipelines node/records broker/client broker/wire runtime foundation/api foundation/base sdk/record",
        "axum openssl redb tokio wasmtime",
    ),
    (
        "node/records",
        "node/pipelines broker/client broker/wire runtime foundation/api foundation/base sdk/record",
        "axum openssl redb tokio wasmtime",
    ),
    (
        "node/codecs",
        "node/pipelines broker/registry runtime foundation/api foundation/http sql/planner sdk/formats",
        "openssl redb tokio wasmtime",
    ),
    // Pipelines reach their cluster through traits and the client, never through the broker.
    (
        "node/pipelines",
        "node/stores broker/client runtime foundation/api foundation/base plugins/builtin sql/planner sdk/formats \
         sdk/record sdk/units sdk/value",
        "openssl redb tokio wasmtime",
    ),
    ("node/stores", "runtime foundation/base foundation/os sdk/record", "openssl redb tokio wasmtime"),
    // The broker knows no plugins. openraft brings clap along.
    (
        "broker",
        "foundation/api foundation/auth broker/log foundation/base foundation/os broker/wire sdk/record sdk/units",
        "clap openraft openssl redb tokio",
    ),
    ("broker/registry", "broker/client broker/wire foundation/port sdk/formats sdk/record", "openssl tokio"),
    (
        "broker/client",
        "foundation/auth foundation/base broker/wire foundation/port sdk/record",
        "openssl tokio",
    ),
    // The runtime knows no Kafka protocol and no storage.
    (
        "runtime",
        "runtime/planner foundation/api foundation/auth foundation/base foundation/os foundation/port sql/planner \
         sdk/description sdk/record sdk/value",
        "openssl tokio wasmtime",
    ),
    // Without wasmtime, its tests build in seconds.
    (
        "runtime/planner",
        "foundation/api foundation/base foundation/port sql/planner sdk/description sdk/record sdk/units sdk/value",
        "tokio",
    ),
    // Only the command line reaches OCI registries.
    ("foundation/oci", "foundation/http sdk/units", "openssl tokio"),
    ("foundation/bucket", "foundation/http foundation/auth foundation/base", "openssl tokio"),
    ("foundation/http", "foundation/auth", "openssl tokio"),
    ("foundation/auth", "foundation/api foundation/base", "openssl tokio"),
    ("broker/log", "foundation/base foundation/os sdk/record", "redb tokio"),
    ("foundation/api", "", ""),
    ("foundation/base", "", "tokio"),
    ("foundation/os", "", ""),
    ("broker/wire", "", ""),
    ("foundation/port", "sdk/record", ""),
    // Files that the tests and the binary embed.
    ("tests/plugins", "plugins/builtin", ""),
    ("tests/machines", "", ""),
    ("tests/text-guests", "sdk/record", ""),
    ("plugins/builtin", "", ""),
    ("sdk/templates", "", ""),
    ("node/console", "", ""),
    // Guests, and the code that they share with the host.
    ("plugins/connectors/*", "plugins/libraries/* sdk/rust sdk/csv sdk/formats sdk/value", ""),
    ("plugins/transforms/*", "plugins/libraries/* sdk/rust sdk/csv sdk/formats sdk/value", ""),
    ("plugins/transforms/sql", "plugins/libraries/* sql/program sql/value sdk/rust sdk/value", ""),
    ("sql/planner", "sql/program sql/scalar sql/value sdk/description", ""),
    ("sql/program", "sql/value sdk/description", ""),
    ("sql/scalar", "sql/value", ""),
    ("sql/value", "sdk/value", ""),
    (
        "plugins/libraries/table-rows",
        "plugins/libraries/change-fields plugins/libraries/record-identity sdk/rust sdk/value",
        "",
    ),
    ("plugins/libraries/change-fields", "sdk/rust", ""),
    ("plugins/libraries/record-gate", "plugins/libraries/record-identity sdk/rust", ""),
    ("plugins/libraries/record-identity", "sdk/rust sdk/value", ""),
    ("plugins/libraries/record-schemas", "sdk/rust sdk/formats", ""),
    ("plugins/libraries/path-template", "sdk/rust", ""),
    ("plugins/libraries/postgres-client", "plugins/libraries/server-login sdk/rust", ""),
    ("plugins/libraries/server-login", "sdk/rust", ""),
    ("plugins/libraries/http-endpoint", "sdk/rust", ""),
    ("plugins/libraries/line-records", "sdk/rust sdk/csv", ""),
    ("tests/guests/*", "sdk/rust", ""),
    ("sdk/conformance/*", "sdk/conformance/calls", ""),
    ("sdk/conformance/calls", "", ""),
    ("sdk/rust", "sdk/rust/macros sdk/description sdk/record sdk/units sdk/value", ""),
    ("sdk/rust/macros", "", ""),
    ("sdk/formats", "sdk/value", ""),
    ("sdk/csv", "", ""),
    ("sdk/record", "", ""),
    ("sdk/units", "", ""),
    ("sdk/value", "", ""),
    ("sdk/description", "", ""),
    (PREREQUISITES, "", ""),
];

/// The top-level folders with crates, from the top. The broker and the runtime share a floor.
const FLOORS: [&[&str]; 9] = [
    &["."],
    &["tests"],
    &["node"],
    &["broker", "runtime"],
    &["foundation"],
    &["plugins"],
    &["sql"],
    &["sdk"],
    &["packaging"],
];

fn matches(pattern: &str, folder: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == folder, |parent| folder.starts_with(parent))
}

#[test]
fn crates_depend_only_on_what_the_table_allows() {
    let mut violations = Vec::new();
    for (name, folder) in &CRATES.folders {
        let rows = TABLE.iter().filter(|(pattern, ..)| matches(pattern, folder));
        let Some((_, ours, heavy)) = rows.min_by_key(|(pattern, ..)| pattern.ends_with('*')) else {
            violations.push(format!("{folder} has no row in the table"));
            continue;
        };
        let direct = CRATES.dependencies.get(name).into_iter().flatten();
        for used in direct.filter_map(|dependency| CRATES.folders.get(dependency)) {
            if !ours.split_whitespace().chain([PREREQUISITES]).any(|allowed| matches(allowed, used)) {
                violations.push(format!("{folder} must not depend on {used}"));
            }
        }
        for library in reachable(&CRATES.dependencies, name) {
            if HEAVY.contains(&library) && !heavy.split_whitespace().any(|allowed| allowed == library) {
                violations.push(format!("{folder} must not depend on {library}"));
            }
        }
    }
    assert_none(&violations);
}

/// The table could allow a dependency that makes two folders need each other.
#[test]
fn folders_depend_only_on_folders_below_them() {
    let top = |folder: &'static str| folder.split_once('/').map_or(folder, |(top, _)| top);
    let floor = |top: &str| {
        let found = FLOORS.iter().position(|floor| floor.contains(&top));
        found.unwrap_or_else(|| panic!("{top} is on no floor"))
    };
    let mut violations = Vec::new();
    for (name, folder) in &CRATES.folders {
        let direct = CRATES.dependencies.get(name).into_iter().flatten();
        for used in direct.filter_map(|dependency| CRATES.folders.get(dependency)) {
            let (own, other) = (top(folder), top(used));
            if own != other && floor(other) <= floor(own) {
                violations.push(format!("{folder} depends on {used}, but {other} is not below {own}"));
            }
        }
    }
    assert_none(&violations);
}

/// Cargo starts first the jobs for which most others wait. Guests are left out, because they are built without the check.
#[test]
fn the_crates_of_the_host_wait_for_the_check_of_prerequisites() {
    let is_of_host =
        |folder: &str| ["node", "broker", "runtime", "foundation"].iter().any(|top| folder.starts_with(top));
    let waits = |name: &str| reachable(&CRATES.dependencies, name).contains("millstream-prerequisites");
    let early = CRATES.folders.iter().filter(|(name, folder)| is_of_host(folder) && !waits(name));
    assert_none(
        &early.map(|(_, folder)| format!("{folder} must depend on {PREREQUISITES}")).collect::<Vec<_>>(),
    );
}

/// A name with a typo would forbid nothing. The order of the rows keeps indirect dependencies in bounds.
#[test]
fn the_table_names_real_crates_from_the_top_down() {
    let mut violations = Vec::new();
    let libraries = reachable(&CRATES.dependencies, "millstream");
    for library in HEAVY.iter().filter(|library| !libraries.contains(*library)) {
        violations.push(format!("no crate depends on {library}"));
    }
    for (row, (pattern, ours, _)) in TABLE.iter().enumerate() {
        if !CRATES.folders.values().any(|folder| matches(pattern, folder)) {
            violations.push(format!("{pattern} is not a crate"));
        }
        for allowed in ours.split_whitespace() {
            if !TABLE[row + 1..].iter().any(|(below, ..)| matches(allowed, below)) {
                violations.push(format!("{pattern} may depend on {allowed}, which is not below it"));
            }
        }
    }
    assert_none(&violations);
}

/// Returns each crate with its features. A crate that build scripts use too may be there twice.
fn features(arguments: &[&str]) -> BTreeSet<String> {
    // Without a target, cargo shows a crate once if macros and the program use it with equal features.
    let format = ["--target", "host-tuple", "--prefix", "none", "--format", "{p} [{f}]"];
    let tree = cargo_tree(&[arguments, &format].concat());
    let lines = tree.lines().filter(|line| !line.is_empty());
    lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
}

/// Cargo compiles a crate again if its features differ, and with it all crates that depend on it.
#[test]
fn tests_compile_no_dependency_of_the_program_again() {
    let program = features(&["--package", "millstream", "--edges", "normal,build"]);
    let tests = features(&["--workspace", "--edges", "normal,build,dev"]);
    let advice = "has more features in tests: turn them on at the end of [dependencies] in Cargo.toml";
    assert_none(&program.difference(&tests).map(|line| format!("{line} {advice}")).collect::<Vec<_>>());
}
