//! Builds the errors and warnings of pipeline files.

use millstream_runtime::pipeline::{Place, Problem, Severity};

pub(crate) fn error_at(file: &str, place: Place, message: String, remedy: Option<String>) -> Problem {
    Problem { severity: Severity::Error, file: file.to_owned(), place, message, remedy }
}

pub(crate) fn warning_at(file: &str, place: Place, message: String, remedy: Option<String>) -> Problem {
    Problem { severity: Severity::Warning, ..error_at(file, place, message, remedy) }
}

/// Returns an error that has no place in the pipeline's file.
pub(crate) fn error_of(pipeline: &str, message: String, remedy: Option<String>) -> Problem {
    error_at(&format!("pipeline {pipeline}"), Place::default(), message, remedy)
}

/// Returns a warning that has no place in the pipeline's file.
pub(crate) fn warning_of(pipeline: &str, message: String, remedy: Option<String>) -> Problem {
    Problem { severity: Severity::Warning, ..error_of(pipeline, message, remedy) }
}
