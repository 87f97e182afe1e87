//! The plugin's `config:`.

use std::collections::BTreeMap;

use millstream_sdk::ConfigSchema;
use serde::Deserialize;

#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The jq program. It gets the value of each record, and each of its outputs becomes a record.
    pub(crate) program: String,
    /// Variables of the program: `{min: 5}` defines `$min`. Values keep their types, as with jq's `--argjson`.
    #[serde(default)]
    pub(crate) args: BTreeMap<String, serde_json::Value>,
    /// Gives the program each value as a string, in place of parsing it as JSON, like `jq -R`.
    #[serde(default)]
    pub(crate) raw_input: bool,
    /// Writes outputs that are strings without quotes, like `jq -r`.
    #[serde(default)]
    pub(crate) raw_output: bool,
    /// The handling of records without a value: `keep` by default, or `reject` if the program sets keys or topics.
    pub(crate) tombstones: Option<Tombstones>,
    /// Most rounds of loops and calls of the program's own functions for one record.
    #[serde(default = "default_steps_max")]
    pub(crate) steps_max: u64,
}

#[derive(Clone, Copy, Debug, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Tombstones {
    /// Passes them on unchanged, without running the program.
    Keep,
    /// Leaves them out.
    Drop,
    /// Leaves them to the stage's `on_error`.
    Reject,
    /// Runs the program on null. An output of null is a tombstone again.
    Run,
}

fn default_steps_max() -> u64 {
    100_000
}
