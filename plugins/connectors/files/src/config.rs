//! The pipeline's `config:`.

use glob::Pattern;
use line_records::{LongLines, Options};
use millstream_sdk::ConfigSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// The configuration of `builtin:files`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The name of the directory in `grants.read`. Default: the only one.
    pub(crate) dir: Option<String>,
    /// The paths of the files below that directory, with `*`, `?`, `[a-z]`, and `**/` for any directories. Wildcards
    /// match no dot at the beginning of a name.
    #[serde(deserialize_with = "pattern")]
    pub(crate) pattern: String,
    /// Patterns of files and directories that are left out.
    #[serde(default)]
    pub(crate) exclude: Vec<String>,
    /// Looks for new lines and files twice a second. Otherwise the source finishes when all files are read.
    /// Default: `false`.
    #[serde(default)]
    pub(crate) follow: bool,
    /// For a gzip file that may be new or the rotation of a deleted one: true continues that one, false reads it whole.
    pub(crate) rotated: Option<bool>,
    /// With `follow`, a last line without a line break is sent when its file has not changed for this time.
    /// Default: `30s`.
    #[serde(default = "last_line_wait_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) last_line_wait_ms: u64,
    /// The number of lines at the beginning of a file that are not data. One that is as wide as a row counts as the
    /// header line. If there is no header line, the table's first line gets the header `csv-first`. Default: `0`.
    #[serde(default)]
    skip_lines: u64,
    /// If true, the next line below any titles names the columns: it is not sent, and each record has it as the header
    /// `columns`. False adds no such header. Default: all lines are sent, and those of a table get the header
    /// `csv-header`.
    header: Option<bool>,
    /// Keeps a line break inside double quotes in its record, as in CSV. Default: true for a table without `follow`.
    quotes: Option<bool>,
    /// If true, each element of a JSON array is a record; if false, each line, even a blank one. Default: the file's
    /// beginning decides.
    json: Option<bool>,
    /// Without `json`, an array that is a file's only line stays one record.
    /// Default: true if a `jq` program of the pipeline needs that.
    #[serde(default)]
    keep_array: bool,
    /// The longest line, like 64KiB, from 1 byte to 8MiB. Default: `1000000`.
    #[serde(default = "max_line_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    max_line_bytes: usize,
    /// `stop` stops the source before a longer line, `cut` sends its beginning with the header `cut-from-bytes`, and
    /// `reject` leaves it out. The line is logged, and counted in `long_lines`. Default: `stop`.
    #[serde(default)]
    long_lines: LongLines,
    /// False reports a file as damaged if it has the path of one that was read, but does not continue that one.
    /// Default: `true`.
    pub(crate) read_again: Option<bool>,
}

fn last_line_wait_ms() -> u64 {
    30_000
}

/// Together with its headers, such a record is smaller than the default `max.message.bytes` of a topic.
fn max_line_bytes() -> usize {
    1_000_000
}

fn pattern<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    parse_pattern(&text).map_err(D::Error::custom)?;
    Ok(text)
}

pub(crate) fn parse_pattern(text: &str) -> Result<Pattern, String> {
    let relative = text.strip_prefix("./").unwrap_or(text);
    if relative.split('/').any(|part| ["", ".", ".."].contains(&part)) {
        return Err(format!(
            "{text:?} is not a path below the granted directory: write it like \"**/*.log\""
        ));
    }
    Pattern::new(relative)
        .map_err(|error| format!("{text:?} is not a pattern like \"**/*.log\": {}", error.msg))
}

impl Config {
    pub(crate) fn options(&self) -> Options {
        let Self { follow, skip_lines, header, json, keep_array, quotes, max_line_bytes, long_lines, .. } =
            *self;
        Options { follow, skip_lines, header, json, keep_array, quotes, max_line_bytes, long_lines }
    }
}
