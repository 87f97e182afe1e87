//! Checks the form of source files, and which files may name a library.

use crate::workspace::{SOURCES, Source, assert_none};

/// Longest source file, tests excluded.
const FILE_LINES_MAX: usize = 600;

/// Returns a violation for each file for which `is_wrong` returns true.
fn files_that(violation: &str, is_wrong: impl Fn(&Source) -> bool) -> Vec<String> {
    SOURCES.iter().filter(|file| is_wrong(file)).map(|file| format!("{} {violation}", file.path)).collect()
}

#[test]
fn files_begin_with_their_purpose() {
    assert_none(&files_that("does not begin with //!", |file| !file.text.starts_with("//!")));
}

#[test]
fn files_have_a_limited_length() {
    assert_none(&files_that(&format!("has more than {FILE_LINES_MAX} lines"), |file| {
        let is_generated = file.is_in(&["sdk/rust/src/guest/bindings"]);
        !file.is_test() && !is_generated && file.text.lines().count() > FILE_LINES_MAX
    }));
}

/// Each of these libraries is used in few modules, so that it can be replaced.
#[test]
fn each_library_is_used_only_by_its_modules() {
    let owners: [(&str, &[&str]); 5] = [
        ("redb::", &["broker/log", "broker/src/metadata", "node/stores"]),
        ("openraft::", &["broker/src/metadata"]),
        ("bincode::", &["broker/src/codec"]),
        ("Agent::config_builder", &["foundation/http"]),
        ("wasmtime::", &["runtime/src"]),
    ];
    let violations = owners.map(|(library, homes)| {
        files_that(&format!("names {library}, which belongs to {homes:?}"), |file| {
            let mut code = file.text.lines().filter(|line| !line.trim_start().starts_with("//"));
            file.path.split('/').any(|name| name == "src")
                && !file.is_in(homes)
                && code.any(|line| line.contains(library))
        })
    });
    assert_none(&violations.concat());
}

/// These fail on macOS, most of them only when they run. `foundation/os` has a portable form of each.
#[test]
fn only_one_crate_makes_the_calls_that_differ_between_systems() {
    let calls = "\"/proc \"/sys/ libc:: os::linux target_os fadvise sendfile sendmsg prlimit setrlimit openat2 statx \
                 renameat_with death_signal";
    let violations = calls.split_whitespace().map(|call| {
        files_that(&format!("names {call}: use millstream_os"), |file| {
            is_of_host(file) && !file.is_in(&["foundation/os"]) && file.code().any(|line| line.contains(call))
        })
    });
    assert_none(&violations.flatten().collect::<Vec<_>>());
}

/// On macOS, these calls leave the data in the drive's cache. The standard library uses `F_FULLFSYNC` there.
#[test]
fn each_sync_reaches_the_disk() {
    let syncs = |line: &str| line.contains("fsync(") || line.contains("fdatasync(");
    assert_none(&files_that("calls fsync: use File::sync_all or File::sync_data", |file| {
        is_of_host(file) && file.code().any(syncs)
    }));
}

/// Returns true for the code of the program, without its plugins and tests.
fn is_of_host(file: &Source) -> bool {
    file.is_in(&["src", "node", "broker", "runtime", "foundation"]) && !file.is_test()
}

/// All other commands reach a node through its listeners, so they work with a node on another machine.
#[test]
fn only_commands_that_start_a_node_import_it() {
    let homes = ["src/cli/up", "src/cli/demo", "src/cli/run"];
    let imports_node = |line: &str| line.contains("millstream_node");
    assert_none(&files_that("imports the node: use millstream_api, or a crate below node/", |file| {
        file.is_in(&["src"]) && !file.is_in(&homes) && file.code().any(imports_node)
    }));
}

/// Rust compiles the body of a public async function again in each crate that calls it: see broker/src/lib.rs.
#[test]
fn the_broker_has_no_public_async_functions() {
    assert_none(&files_that("has a public async function: return a boxed future", |file| {
        file.is_in(&["broker/src"]) && file.code().any(|line| line.trim_start().starts_with("pub async fn"))
    }));
}
