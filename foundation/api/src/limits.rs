//! The limits that all pipelines with a prefix share.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The limits of all pipelines whose names begin with a prefix, together, on each broker. Null is no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct PrefixLimits {
    /// CPU time of their plugins in percent of one core, averaged over time.
    pub cpu_percent_max: Option<u32>,
    /// Linear memory of their plugins.
    pub memory_bytes_max: Option<u64>,
    /// Bytes of the keys and values in their state and their tables.
    pub state_bytes_max: Option<u64>,
}
