//! An input of a query: a topic or a file.

use millstream_api::sql::{SqlColumns, SqlInput};
use millstream_runtime::trial::TrialRecord;
use millstream_sql::{
    Catalog, Column, Columns, Input, InputKind, Options, Place, Query, SqlError, Type, converts_to_text,
    parse_columns,
};

use super::QueryError;
use super::rows::describe;

/// The most interpreted columns that are tried as text. Each costs a plan.
const GUESSES_MAX: usize = 32;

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
    /// The columns whose type is a guess from their text. A query can still use them as text.
    pub interpreted: Vec<Column>,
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

/// False if a query certainly does not name a column.
pub fn mentions(query: &str, column: &str) -> bool {
    query.to_lowercase().contains(&column.to_lowercase())
}

/// Returns the plan and its warnings. An interpreted column becomes text if the query needs that, as `to_date(day, …)` does.
pub fn plan(
    text: &str,
    inputs: &mut [OpenInput],
    options: &Options,
) -> Result<(Query, Vec<SqlError>), QueryError> {
    // A date would become text in the form of ISO 8601, and not in that of the input.
    let needs_spelling = |column: &Column| !column.ty.is_number() && converts_to_text(text, &column.name);
    let as_typed = plan_as_typed(text, inputs, options);
    if as_typed.is_ok() && !inputs.iter().flat_map(|open| &open.interpreted).any(needs_spelling) {
        return as_typed;
    }
    let mut guesses = Vec::new();
    for (input, open) in inputs.iter_mut().enumerate() {
        for (index, column) in open.input.columns.columns.iter_mut().enumerate() {
            if guesses.len() < GUESSES_MAX
                && open.interpreted.contains(column)
                && mentions(text, &column.name)
            {
                guesses.push((input, index, std::mem::replace(&mut column.ty, Type::Text)));
            }
        }
    }
    let Ok(mut planned) = plan_as_typed(text, inputs, options) else {
        for (input, index, ty) in guesses {
            inputs[input].input.columns.columns[index].ty = ty;
        }
        return as_typed;
    };
    let mut warnings = Vec::new();
    for (input, index, ty) in guesses {
        inputs[input].input.columns.columns[index].ty = ty;
        match plan_as_typed(text, inputs, options) {
            Ok(better) if !needs_spelling(&inputs[input].input.columns.columns[index]) => planned = better,
            _ => {
                let column = &mut inputs[input].input.columns.columns[index];
                column.ty = Type::Text;
                let message = format!(
                    "column {} is read and sorted as text, not as {ty}, because the query uses it as text",
                    column.name
                );
                warnings.push(SqlError::new(Place { line: 1, column: 1 }, message));
            }
        }
    }
    planned.1.append(&mut warnings);
    Ok(planned)
}

fn plan_as_typed(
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
