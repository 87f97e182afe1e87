//! The results of `millstream validate --connect`, for which sources and sinks try their connections.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::FileProblem;

/// The problems of a pipeline's file, and the findings of its sources and sinks.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionChecks {
    pub problems: Vec<FileProblem>,
    /// Empty if one of the problems is an error.
    pub connections: Vec<ConnectionCheck>,
}

/// The check of one source or sink.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionCheck {
    pub stage: String,
    /// `source` or `sink`.
    pub runner: String,
    /// False if the plugin has no check, so that nothing was tried.
    pub is_checked: bool,
    pub findings: Vec<ConnectionFinding>,
}

/// One thing that a plugin has found.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ConnectionFinding {
    /// `ok`, `warning` or `error`.
    pub level: String,
    pub text: String,
}
