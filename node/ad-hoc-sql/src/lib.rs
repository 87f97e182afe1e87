//! Answers a SQL query in this process, for `millstream sql` and for the admin listener. The pieces of the query run as
//! the stages of a pipeline in memory, so nothing is written to the cluster. All calls block.
//!
//! ```text
//! input, topic ──> run ──────────────> rows               declaration
//! columns and      feeds the stages    folds, sorts and   writes the text of a
//! records          in chunks           limits results     pipeline's file
//! ```

pub mod declaration;
pub mod input;
pub mod rows;
pub mod run;
mod stages;
pub mod topic;

use millstream_api::error::{FileProblem, Place, Severity};
use millstream_sql::SqlError;

use millstream_topic_records::refusal::{Refused, unprocessable};

#[derive(Debug)]
pub enum QueryError {
    /// A mistake in the text.
    Text(SqlError),
    /// Names a row that fails. The caller could have skipped it.
    Row(String),
    /// Names the part of the query that needs more memory than it may have.
    TooLarge(String),
    Refused(Refused),
    /// The caller has ended the query.
    Stopped,
}

impl QueryError {
    pub fn failed(why: impl ToString) -> Self {
        Self::Refused(unprocessable(why))
    }
}

impl From<SqlError> for QueryError {
    fn from(error: SqlError) -> Self {
        Self::Text(error)
    }
}

impl From<Refused> for QueryError {
    fn from(refused: Refused) -> Self {
        Self::Refused(refused)
    }
}

pub fn problem(file: &str, severity: Severity, error: SqlError) -> FileProblem {
    let place = Place { line: error.place.line.into(), column: error.place.column.into() };
    FileProblem { severity, file: file.to_owned(), place, message: error.message, remedy: error.remedy }
}
