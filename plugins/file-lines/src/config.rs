//! The pipeline's `config:`.

use line_records::Options;
use serde::Deserialize;

/// The keys are described on the crate's page.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    pub(crate) file: String,
    #[serde(default)]
    pub(crate) rotated: Option<String>,
    #[serde(default)]
    pub(crate) follow: bool,
    #[serde(default)]
    pub(crate) skip_lines: u64,
    #[serde(default)]
    pub(crate) header: Option<bool>,
    #[serde(default)]
    pub(crate) quotes: Option<bool>,
    #[serde(default = "max_line_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) max_line_bytes: usize,
    #[serde(default)]
    pub(crate) long_lines: LongLines,
}

/// Decides what happens to a line that is longer than `max_line_bytes`.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LongLines {
    #[default]
    Cut,
    Reject,
}

/// Together with its headers, such a record is smaller than the default `max.message.bytes` of a topic.
fn max_line_bytes() -> usize {
    1_000_000
}

impl Config {
    pub(crate) fn options(&self) -> Options {
        let Self { follow, skip_lines, header, quotes, max_line_bytes, long_lines, .. } = *self;
        let rejects_long_lines = long_lines == LongLines::Reject;
        Options { follow, skip_lines, header, quotes, max_line_bytes, rejects_long_lines }
    }
}
