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
}
