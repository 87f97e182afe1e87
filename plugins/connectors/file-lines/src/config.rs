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
    /// The granted name of the file that has the older lines after a rotation. The rest of it is read first.
    pub(crate) rotated: Option<String>,
    /// Waits for more at the end of the file, and continues with the file that replaces it. Default: `false`.
    #[serde(default)]
    pub(crate) follow: bool,
    /// The number of lines at the beginning of a file that are not data. One that is as wide as a row counts as the
    /// header line. If there is no header line, the table's first line gets the header `csv-first`. Default: `0`.
    #[serde(default)]
    pub(crate) skip_lines: u64,
    /// If true, the next line below any titles names the columns: it is not sent, and each record has it as the header
    /// `columns`. False adds no such header. Default: all lines are sent, and those of a table get the header
    /// `csv-header`.
    pub(crate) header: Option<bool>,
    /// Keeps a line break inside double quotes in its record, as in CSV. Default: true for a table without `follow`.
    pub(crate) quotes: Option<bool>,
    /// If true, each element of a JSON array is a record; if false, each line, even a blank one. Default: the file's
    /// beginning decides.
    pub(crate) json: Option<bool>,
    /// Without `json`, an array that is a file's only line stays one record.
    /// Default: true if a `jq` program of the pipeline needs that.
    #[serde(default)]
    pub(crate) keep_array: bool,
    /// The longest line, like 64KiB, from 1 byte to 8MiB. Default: `1000000`.
    #[serde(default = "max_line_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_line_bytes: usize,
    /// `stop` stops the source before a longer line, `cut` sends its beginning with the header `cut-from-bytes`, and
    /// `reject` leaves it out. The line is logged, and counted in `long_lines`. Default: `stop`.
    #[serde(default)]
    pub(crate) long_lines: LongLines,
    /// Reads a file again if bytes that were read have changed. False stops the source instead. Default: `true`.
    pub(crate) read_again: Option<bool>,
}

/// Together with its headers, such a record is smaller than the default `max.message.bytes` of a topic.
fn max_line_bytes() -> usize {
    1_000_000
}

impl Config {
    pub(crate) fn options(&self) -> Options {
        let Self { follow, skip_lines, header, json, keep_array, quotes, max_line_bytes, long_lines, .. } =
            *self;
        Options { follow, skip_lines, header, json, keep_array, quotes, max_line_bytes, long_lines }
    }
}
