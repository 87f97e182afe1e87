//! The lines that plugins have logged.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogsParameters {
    pub pipeline: Option<String>,
    pub stage: Option<String>,
    pub plugin: Option<String>,
    /// The field `after` of an earlier answer, as JSON.
    pub after: Option<String>,
    /// The number of last lines, at most 1000; 100 if it is not given.
    pub newest: Option<usize>,
    /// If there are no lines, waits this long for one, 30 s at most.
    pub wait_ms: Option<u64>,
}

/// The position up to which a broker's lines were read.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LogsPosition {
    pub broker: i32,
    /// The time when the broker started. A restarted broker numbers its lines from the beginning again.
    pub begun_ms: i64,
    pub seq: u64,
}

/// The lines of all brokers that answer.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Logs {
    /// The oldest line comes first.
    pub lines: Vec<LogLine>,
    /// The positions for the next query.
    pub after: Vec<LogsPosition>,
    /// The number of lines that were dropped before they were read.
    pub lost: u64,
    /// Brokers that don't answer.
    pub unheard: Vec<i32>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LogLine {
    /// Absent if the cluster has only one broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    /// The number of the line on its broker, from 1.
    pub seq: u64,
    pub time_ms: i64,
    /// `trace`, `debug`, `info`, `warn` or `error`.
    pub level: String,
    pub pipeline: String,
    pub stage: String,
    pub plugin: String,
    /// The number of the plugin's version.
    pub version: u32,
    pub text: String,
}
