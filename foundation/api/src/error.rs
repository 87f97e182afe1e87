//! The body of a failed request, and the problems of pipeline files and of the cluster.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to a request that failed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ErrorBody {
    pub error: String,
    /// The problems of a pipeline's file.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<FileProblem>,
    /// True if an uploaded plugin's signature is missing or is not accepted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_signature: bool,
}

/// A problem of a pipeline's file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FileProblem {
    pub severity: Severity,
    pub file: String,
    #[serde(flatten)]
    pub place: Place,
    pub message: String,
    /// Instructions for solving the problem.
    pub remedy: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Place {
    /// Line and column start at 1. Both are 0 if the position is unknown.
    pub line: u64,
    pub column: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// The pipeline can be applied, but probably does not do what was intended.
    Warning,
    /// The pipeline cannot be applied.
    #[default]
    #[serde(other)]
    Error,
}

/// A problem of a broker or of the cluster that an operator has to solve.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ClusterProblem {
    pub what: String,
    pub remedy: String,
}

impl FileProblem {
    /// Formats the problems, with a separator between them.
    pub fn join(problems: &[Self], separator: &str) -> String {
        problems.iter().map(ToString::to_string).collect::<Vec<_>>().join(separator)
    }
}

/// Formats the problem as a compiler would print it.
impl fmt::Display for FileProblem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { severity, file, place: Place { line, column }, message, remedy } = self;
        f.write_str(file)?;
        if *line > 0 {
            write!(f, ":{line}:{column}")?;
        }
        match severity {
            Severity::Warning => write!(f, ": warning: {message}")?,
            Severity::Error => write!(f, ": error: {message}")?,
        }
        match remedy.as_deref() {
            None | Some("") => Ok(()),
            Some(remedy) => write!(f, "; {remedy}"),
        }
    }
}
