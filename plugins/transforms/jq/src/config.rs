//! The plugin's `config:`.

use std::collections::BTreeMap;

use millstream_sdk::ConfigSchema;
use serde::Deserialize;

#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The jq program. It gets the value of each record, and each of its outputs becomes a record.
    pub(crate) program: String,
    /// Variables of the program: `{min: 5}` defines `$min` and `$ARGS.named.min`. Values keep their types, as with jq's
    /// `--argjson`. The keys of objects are sorted.
    #[serde(default)]
    pub(crate) args: BTreeMap<String, serde_json::Value>,
    /// Gives the program each value as a string, in place of parsing it as JSON, like `jq -R`. Default: `false`.
    #[serde(default)]
    pub(crate) raw_input: bool,
    /// Writes outputs that are strings without quotes, like `jq -r`. To select lines of text, also set `raw_input`.
    /// Default: `false`.
    #[serde(default)]
    pub(crate) raw_output: bool,
    /// The arithmetic: `float` rounds as jq does, and `exact` keeps all digits of decimals and long integers.
    /// Default: `float`.
    #[serde(default)]
    pub(crate) numbers: Numbers,
    /// The handling of an offset that `strptime` reads with `%z`: `ignore` as jq does, or `apply`, which converts the
    /// time to UTC. Default: `ignore`.
    #[serde(default)]
    pub(crate) strptime_offset: StrptimeOffset,
    /// The handling of records without a value. `keep` passes them unchanged to the first topic of `to`. `run` gives
    /// the program null, and an output of null is a tombstone again. Default: `keep`, but `reject` if the program sets
    /// keys or topics.
    pub(crate) tombstones: Option<Tombstones>,
    /// Most rounds of loops and calls of the program's own functions for one record. Default: `100000`.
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

#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Numbers {
    /// Computes with 64-bit floating point numbers, as jq does.
    #[default]
    Float,
    /// Computes with decimals of up to 1,000 digits. A longer result is an error.
    Exact,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum StrptimeOffset {
    /// Returns the date and time as they are written, as jq does.
    #[default]
    Ignore,
    /// Converts the date and time to UTC.
    Apply,
}

fn default_steps_max() -> u64 {
    100_000
}
