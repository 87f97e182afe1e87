//! A table as the catalog describes it.

use std::collections::BTreeMap;

use postgres_client::{Connection, Failure, Form, Kind, Result, Row, Types, identifier, literal};

use crate::config::Config;

/// The types for which a JSON number needs more than its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Class {
    Integer,
    TimestampWithZone,
    LocalTimestamp,
    /// A date, a time of day, or an interval.
    OtherTime,
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// The name for SQL.
    pub(crate) quoted: String,
    pub(crate) form: Form,
    pub(crate) class: Class,
    /// False if an INSERT without the column stores NULL.
    pub(crate) has_default: bool,
    /// True if an INSERT without the column fails.
    pub(crate) is_required: bool,
    pub(crate) is_generated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// The name for SQL.
    pub(crate) quoted: String,
    pub(crate) columns: Vec<Column>,
    pub(crate) places: BTreeMap<String, usize>,
    /// The indexes of the columns that identify a row. There may be none.
    pub(crate) key: Vec<usize>,
    /// True if ON CONFLICT can use a unique index on the key.
    pub(crate) has_key_index: bool,
    /// False for a view, and for a table with rules or row security.
    pub(crate) takes_copy: bool,
    /// True if a constraint is checked at the end of a statement, against other rows of the table. The result of a
    /// statement with many rows would then depend on where a batch ends.
    pub(crate) is_row_by_row: bool,
    /// True if a foreign key refers to the table, which rules out TRUNCATE.
    pub(crate) is_referenced: bool,
}

impl Table {
    /// Reads the description of a table. Returns `None` if it does not exist.
    pub(crate) fn load(connection: &mut Connection, config: &Config, name: &str) -> Result<Option<Self>> {
        let quoted = config.qualified(name);
        let found = connection.query(&format!(
            "SELECT oid, relkind IN ('r', 'p') AND NOT relrowsecurity AND NOT relhasrules, \
               EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = c.oid \
                 AND (confrelid = conrelid OR condeferrable AND contype IN ('p', 'u', 'x'))), \
               EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE confrelid = c.oid) \
             FROM pg_catalog.pg_class c WHERE oid = pg_catalog.to_regclass({})",
            literal(&quoted)
        ))?;
        let Some(found) = found.first() else { return Ok(None) };
        let oid: u32 = found.number(0)?;
        let rows = connection.query(&format!(
            "SELECT attname, atttypid, CASE typbasetype WHEN 0 THEN atttypid ELSE typbasetype END, typcategory, \
               atthasdef OR attidentity <> '' OR typdefault IS NOT NULL, attnotnull OR typnotnull, \
               attgenerated <> '', attnum \
             FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_type t ON t.oid = atttypid \
             WHERE attrelid = {oid} AND attnum > 0 AND NOT attisdropped ORDER BY attnum"
        ))?;
        let mut types = Types::default();
        let columns = rows.iter().map(|row| Ok(Column::new(row, types.form(connection, row.number(1)?)?)));
        let mut table = Self {
            takes_copy: found.flag(1),
            is_row_by_row: found.flag(2),
            is_referenced: found.flag(3),
            ..Self::new(quoted, columns.collect::<Result<_>>()?)
        };
        let numbers: Vec<&str> = rows.iter().map(|row| row.text(7)).collect();
        table.find_key(connection, config, oid, &numbers)?;
        Ok(Some(table))
    }

    pub(crate) fn new(quoted: String, columns: Vec<Column>) -> Self {
        let places = columns.iter().enumerate().map(|(at, column)| (column.name.clone(), at)).collect();
        Self { quoted, columns, places, ..Self::default() }
    }

    /// `numbers` has the catalog's number of each column.
    fn find_key(
        &mut self,
        connection: &mut Connection,
        config: &Config,
        oid: u32,
        numbers: &[&str],
    ) -> Result {
        let indexes = connection.query(&format!(
            "SELECT indisprimary, indnkeyatts, indkey FROM pg_catalog.pg_index \
             WHERE indrelid = {oid} AND indisunique AND indisvalid AND indpred IS NULL AND indexprs IS NULL"
        ))?;
        let columns_of = |index: &Row| {
            let listed = index.text(2).split(' ').take(index.number(1).unwrap_or(0));
            let mut places: Vec<usize> =
                listed.filter_map(|number| numbers.iter().position(|found| *found == number)).collect();
            places.sort_unstable();
            places
        };
        let place = |name: &String| {
            let reason = format!("the table {} has no column {name:?}: check `key`", self.quoted);
            self.place(name, 0).ok_or_else(|| Failure::new(Kind::Stop, reason))
        };
        let mut key = config.key.iter().map(place).collect::<Result<Vec<_>>>()?;
        key.sort_unstable();
        if key.is_empty() {
            key = indexes.iter().find(|index| index.flag(0)).map(columns_of).unwrap_or_default();
        }
        self.has_key_index = indexes.iter().any(|index| columns_of(index) == key);
        self.key = key;
        Ok(())
    }

    /// Returns the index of a field's column: the one with its name, or else with its name in lower case, as PostgreSQL
    /// stores a name without quotes. It is fastest if that is `likely`.
    pub(crate) fn place(&self, field: &str, likely: usize) -> Option<usize> {
        match self.columns.get(likely) {
            Some(column) if column.name == field => Some(likely),
            _ => self.places.get(field).or_else(|| self.places.get(&field.to_ascii_lowercase())).copied(),
        }
    }

    /// Returns the reason why rows can't be updated or deleted, if there is one.
    pub(crate) fn missing_key(&self) -> Option<String> {
        let table = &self.quoted;
        if self.key.is_empty() {
            return Some(format!(
                "the table {table} has no primary key, which updates and deletes need: add one, or set `key`"
            ));
        }
        (!self.has_key_index).then(|| {
            format!(
                "`key` is not unique in the table {table}: CREATE UNIQUE INDEX ON {table} ({})",
                self.names(&self.key)
            )
        })
    }

    /// Returns a list of columns for SQL.
    pub(crate) fn names(&self, places: &[usize]) -> String {
        places.iter().map(|place| &*self.columns[*place].quoted).collect::<Vec<_>>().join(", ")
    }
}

impl Column {
    fn new(row: &Row, form: Form) -> Self {
        let class = match (row.text(2), row.text(3)) {
            ("20" | "21" | "23", _) => Class::Integer,
            ("1114", _) => Class::LocalTimestamp,
            ("1184", _) => Class::TimestampWithZone,
            (_, "D" | "T") => Class::OtherTime,
            _ => Class::Other,
        };
        let (name, has_default) = (row.text(0), row.flag(4));
        let (is_required, is_generated) = (row.flag(5) && !has_default, row.flag(6));
        Self {
            name: name.to_owned(),
            quoted: identifier(name),
            form,
            class,
            has_default,
            is_required,
            is_generated,
        }
    }
}
