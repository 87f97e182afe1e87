//! The pipeline's `config:`.

use millstream_sdk::prelude::*;
use serde::Deserialize;

/// The largest valid `max_line_bytes`. The plugin keeps one line in memory.
const MAX_LINE_BYTES_MAX: usize = 8 * 1024 * 1024;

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
    pub(crate) fn check(&self) -> Result<()> {
        if (1..=MAX_LINE_BYTES_MAX).contains(&self.max_line_bytes) {
            return Ok(());
        }
        let found = self.max_line_bytes;
        Err(Error::stop(format!("`max_line_bytes` is {found}: use 1 to {MAX_LINE_BYTES_MAX}")))
    }
}
