//! The form of test cases and their comparison, for `millstream test` and `millstream plugin test`.
//!
//! Each command lists the fields that its cases have, and runs them. Records, times, state and schemas are read and
//! compared here, so they mean the same in both.

pub(super) mod compare;
pub(super) mod grants;
pub(super) mod records;
pub(super) mod schemas;
pub(super) mod state;
pub(super) mod times;
pub(super) mod values;
pub(super) mod yaml;

use millstream_runtime::pipeline::{yaml_error, yaml_options};
use serde::de::DeserializeOwned;

/// Parses one case, or a list of cases.
pub(super) fn parse_cases<Case: DeserializeOwned>(text: &str) -> Result<Vec<Case>, String> {
    let options = yaml_options();
    let cases = match is_list(text) {
        true => serde_saphyr::from_str_with_options::<Vec<Case>>(text, options),
        false => serde_saphyr::from_str_with_options(text, options).map(|case| vec![case]),
    };
    cases.map_err(|error| yaml_error(&error, text))
}

/// True if a file has a list, and not a single case.
pub(super) fn is_list(text: &str) -> bool {
    let is_content = |line: &&str| !["", "---"].contains(&line.trim_end()) && !line.starts_with('#');
    text.lines().map(str::trim_start).find(is_content).is_some_and(|line| line.starts_with(['-', '[']))
}

/// Returns the words before each problem of a step. Step 0 is the case itself.
pub(super) fn step_prefix(at: usize, name: &str) -> String {
    match (at, name) {
        (0, _) => String::new(),
        (_, "") => format!("step {at} of `then`: "),
        (_, name) => format!("step {name:?}: "),
    }
}
