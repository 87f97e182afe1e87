//! Checks that the host knows no plugin by its name: a user's plugin must be able to do all that ours can.

use crate::workspace::{SOURCES, assert_none};

const HOST: [&str; 7] = [
    "runtime",
    "node/pipelines",
    "node/src",
    "src/cli/run",
    "src/cli/cases",
    "src/cli/test",
    "src/cli/pipeline",
];
/// The plugins that can't describe themselves, and those that the host runs for work of its own.
const WITH_NAMES: [&str; 2] =
    ["runtime/planner/src/pipeline/plan/release_0_3.rs", "runtime/planner/src/own_plugins.rs"];
/// Three grants, a type of metrics and a key of stages have these names, too.
const ALSO_WORDS: [&str; 5] = ["files", "http", "s3", "counter", "sql"];

#[test]
fn the_host_names_no_built_in_plugin() {
    let names = millstream_builtin::names();
    let mut violations = Vec::new();
    let mut allowed = 0;
    for file in SOURCES.iter().filter(|file| file.is_in(&HOST) && !file.is_test()) {
        for line in file.code().filter(|line| !line.contains("#[arg(")) {
            let is_named = |name: &&str| {
                line.contains(&format!("builtin:{name}"))
                    || (line.contains(&format!("{name:?}")) && !ALSO_WORDS.contains(name))
            };
            match names.iter().any(is_named) {
                true if WITH_NAMES.contains(&&*file.path) => allowed += 1,
                true => {
                    violations.push(format!("{}: ask the plugin's description: {}", file.path, line.trim()))
                }
                false => {}
            }
        }
    }
    assert!(allowed > 20, "the names are written in another way: only {allowed} found");
    assert_none(&violations);
}
