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
    /// The name of the directory in `grants.read`. By default, the only one.
    pub(crate) dir: Option<String>,
    /// The paths of the files below that directory, with `*`, `?`, `[a-z]`, and `**/` for any directories.
    #[serde(deserialize_with = "pattern")]
    pub(crate) pattern: String,
    /// Patterns of files and directories that are left out.
    #[serde(default)]
    pub(crate) exclude: Vec<String>,
    /// If true, the source waits for more lines and more files.
    #[serde(default)]
    pub(crate) follow: bool,
    /// For a gzip file that may be new or the rotation of a deleted one: true continues that one, false reads it whole.
    pub(crate) rotated: Option<bool>,
    /// With `follow`, a last line without a line break is sent when its file has not changed for this time.
    #[serde(default = "last_line_wait_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) last_line_wait_ms: u64,
    /// The number of lines at the beginning of each file that are not data.
    #[serde(default)]
    skip_lines: u64,
    /// If true, the next line below any titles has the names of the columns, and is not sent as a record.
    header: Option<bool>,
    /// If true, a line break inside double quotes is part of the line, as in CSV. The default for a table that is not
    /// followed.
    quotes: Option<bool>,
    /// If true, each element of a JSON array is a record; if false, each line. By default, the file's beginning decides.
    json: Option<bool>,
    /// The longest line, like 64KiB.
    #[serde(default = "max_line_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    max_line_bytes: usize,
    /// The handling of a longer line.
    #[serde(default)]
    long_lines: LongLines,
    /// False makes it an error if bytes that were read have changed. By default, such a file is read again.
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
        let Self { follow, skip_lines, header, json, quotes, max_line_bytes, long_lines, .. } = *self;
        Options { follow, skip_lines, header, json, quotes, max_line_bytes, long_lines }
    }
}
