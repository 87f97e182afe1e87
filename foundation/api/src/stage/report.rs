//! The status that the plugin of a source or sink reports itself, and the reason of its last restart.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The status of one instance of a plugin.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PluginReport {
    pub text: String,
    pub figures: Vec<PluginFigure>,
}

/// A number that a plugin reports, such as the lag of a replication slot.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PluginFigure {
    pub name: String,
    pub value: f64,
    /// `count`, `bytes` or `seconds`.
    pub unit: String,
}

/// The end of an instance after which another one was started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PluginRetry {
    pub reason: String,
    /// Milliseconds since the Unix epoch.
    pub at_ms: i64,
}
