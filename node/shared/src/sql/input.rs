//! An input of a query: a topic or a file.

use millstream_api::sql::{SqlColumns, SqlInput};
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{Catalog, Columns, Input, InputKind, Options, Query, SqlError, parse_columns};

use super::QueryError;
use super::rows::describe;

pub trait Source {
    fn partitions(&self) -> i32;

    /// Returns none at the end that the input had when it was opened or extended.
    fn read(&mut self) -> Result<Option<Chunk>, QueryError>;

    /// Moves the end behind the records that have arrived meanwhile.
    fn extend(&mut self) -> Result<(), QueryError> {
        Ok(())
    }

    /// Names a record for the user.
    fn place(&self, partition: i32, offset: i64) -> String;
}

/// Records of one partition, by ascending offsets.
#[derive(Default)]
pub struct Chunk {
    pub partition: i32,
    pub records: Vec<(i64, TrialRecord)>,
    /// The offsets of the records that can't be read, with the reasons.
    pub unreadable: Vec<(i64, String)>,
}

pub struct OpenInput {
    /// Its name in the query.
    pub name: String,
    pub input: Input,
    /// True if the columns are a guess from the records.
    pub is_inferred: bool,
    /// The guesses that the user should check.
    pub notes: Vec<String>,
    pub source: Box<dyn Source>,
}

impl OpenInput {
    pub fn columns(&self) -> SqlColumns {
        SqlColumns {
            columns: describe(&self.input.columns),
            declaration: self.input.columns.to_string(),
            is_table: self.input.kind == InputKind::Table,
            is_inferred: self.is_inferred,
        }
    }
}

pub fn stated_columns(name: &str, stated: &SqlInput) -> Result<Option<Columns>, QueryError> {
    stated.columns.as_deref().map(parse_columns).transpose().map_err(|error| {
        let remedy = error.remedy.map(|remedy| format!("; {remedy}")).unwrap_or_default();
        let at = error.place.column;
        QueryError::failed(format!("the columns of {name}, at character {at}: {}{remedy}", error.message))
    })
}

pub fn stated_kind(stated: &SqlInput) -> Option<InputKind> {
    stated.is_table.map(|is_table| if is_table { InputKind::Table } else { InputKind::StatedEvents })
}

/// Returns the plan and its warnings.
pub fn plan(
    text: &str,
    inputs: &[OpenInput],
    options: &Options,
) -> Result<(Query, Vec<SqlError>), QueryError> {
    let mut catalog = Catalog::default();
    for open in inputs {
        let mut input = open.input.clone();
        if input.kind != InputKind::Table {
            input.columns.key.clear();
        }
        catalog.inputs.insert(open.name.clone(), input);
    }
    millstream_sql::plan(text, &catalog, options).map_err(|mut error| {
        if let Some(empty) = inputs.iter().find(|open| open.input.columns.columns.is_empty()) {
            error.message += &format!(" ({} is empty or not JSON, so its columns are unknown)", empty.name);
        }
        error.into()
    })
}
