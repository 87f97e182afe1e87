//! The pipeline's `config:`.

use line_records::{LongLines, Options};
use millstream_sdk::ConfigSchema;
use serde::Deserialize;

/// The configuration of `builtin:file-lines`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The file's name among the plugin's grants.
    pub(crate) file: String,
    /// The granted name of the file that has the older lines after a rotation.
    pub(crate) rotated: Option<String>,
    /// True waits for more at the end of the file.
    #[serde(default)]
    pub(crate) follow: bool,
    /// Lines at the beginning that are not data.
    #[serde(default)]
    pub(crate) skip_lines: u64,
    /// True takes the names of the columns from the next line below any titles.
    pub(crate) header: Option<bool>,
    /// True keeps a line break inside double quotes, as in CSV; the default for a table that is not followed.
    pub(crate) quotes: Option<bool>,
    /// If true, each element of a JSON array is a record; if false, each line. By default, the file's beginning decides.
    pub(crate) json: Option<bool>,
    /// The longest line, like 64KiB; 1000000 by default.
    #[serde(default = "max_line_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_line_bytes: usize,
    /// "stop", the default, "cut" or "reject".
    #[serde(default)]
    pub(crate) long_lines: LongLines,
    /// False makes it an error if bytes that were read have changed. By default, such a file is read again.
    pub(crate) read_again: Option<bool>,
}

/// Together with its headers, such a record is smaller than the default `max.message.bytes` of a topic.
fn max_line_bytes() -> usize {
    1_000_000
}

impl Config {
    pub(crate) fn options(&self) -> Options {
        let Self { follow, skip_lines, header, json, quotes, max_line_bytes, long_lines, .. } = *self;
        Options { follow, skip_lines, header, json, quotes, max_line_bytes, long_lines }
    }
}
