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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writer: Option<KeyWriter>,
    /// The columns of which a stage makes the table's keys, in any form. A key with another number of values never matches.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// With `columns`, the number of values of which a stage makes the record's key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record_width: Option<usize>,
}

/// The stage that writes a table's keys of one column, with the field that it makes them of. Producers may write there, too.
/// So this only says where a row shows [what its key means](millstream_value::key_field).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyWriter {
    /// A query, or a stage's `by`.
    Stage(String),
    /// Their keys may be those of [twins](millstream_value::twins).
    Totals(String),
}
