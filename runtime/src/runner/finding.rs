//! The results of a plugin's check of its connection.

use serde::Serialize;

/// One thing that a check has found. Its text has no secrets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    pub level: FindingLevel,
    pub text: String,
}

/// The weight of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum FindingLevel {
    Ok,
    Warning,
    Error,
}

impl Finding {
    pub(crate) fn error(text: String) -> Self {
        Self { level: FindingLevel::Error, text }
    }
}
