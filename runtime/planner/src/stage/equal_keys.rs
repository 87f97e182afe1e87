//! The rules by which a lookup compares the key of a record with those of a table.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EqualKeys {
    pub names: KeyNames,
    /// True if `7` and `"7"` are one value in a composite key.
    pub ignores_quotes: bool,
}

/// The columns of the composite keys that are arrays. They are empty if the plan does not know them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyNames {
    pub record: Vec<String>,
    pub table: Vec<String>,
    #[serde(default, skip_serializing_if = "KeyWriter::is_producer")]
    pub writer: KeyWriter,
}

/// Who has written a table's keys of one column. Our stages write a number in its shortest form, so their key `7.0` is a text.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyWriter {
    /// Anybody, so a key may be JSON, and a number may have any spelling.
    #[default]
    Producer,
    /// A query, or a stage's `by`. A key in braces is JSON.
    Stage,
    /// Totals by this field. No key is JSON, but that of a [twin](millstream_value::twins).
    Totals(String),
}

impl KeyWriter {
    pub fn is_producer(&self) -> bool {
        *self == Self::Producer
    }
}
