//! The pipeline's `config:`.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use millstream_sdk::ConfigSchema;
use millstream_sdk::schema::{Either, OneOrMany};
use postgres_client::{Settings, identifier};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

/// PostgreSQL cuts longer names.
const NAME_BYTES_MAX: usize = 63;

/// The configuration of `builtin:postgres`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields, remote = "Self")]
pub(crate) struct Config {
    /// The address of the database, and the user.
    #[serde(deserialize_with = "postgres_client::read_settings")]
    #[schema(Settings)]
    pub(crate) connection: Settings,
    /// The table, as NAME or SCHEMA.NAME, spelt exactly and without quotes. NAME may have {topic}, and {schema} and
    /// {table} of the captured table. The sink stops if {table} would merge tables of two schemas.
    table: String,
    /// The schema of the table. With it, `table` may have dots.
    schema: Option<String>,
    /// `insert` only adds rows, and rejects updates and deletes. `upsert` updates the row with the same key.
    /// Default: captured changes are applied, and other rows are inserted unless there is a `key`.
    pub(crate) mode: Option<Mode>,
    /// The columns that identify a row. They need a unique index. Default: the primary key.
    #[serde(default, deserialize_with = "one_or_many")]
    #[schema(OneOrMany<String>)]
    pub(crate) key: Vec<String>,
    /// The form of the records. Default: detected for each record.
    pub(crate) format: Option<Format>,
    /// Creates the table from the first record if it does not exist. Default: `false`.
    #[serde(default)]
    pub(crate) create_table: bool,
    /// Adds a column for each new field. Default: as `create_table`, unless other fields are dropped.
    pub(crate) add_columns: Option<bool>,
    /// The handling of a field that has no column. `drop` leaves it out, and counts `records_with_dropped_fields`.
    /// Default: `reject`.
    #[serde(default)]
    pub(crate) other_fields: OtherFields,
    /// Lets a column round a number or a time, and counts `records_with_rounded_values`. Otherwise such a record is
    /// rejected. Default: `false`.
    #[serde(default)]
    pub(crate) round: bool,
    /// Writes each empty string as NULL, such as an empty cell of a CSV file. Default: `false`.
    #[serde(default)]
    pub(crate) empty_as_null: bool,
    /// The unit of times that are numbers, or a map like `{created: us, born: days}`. A single unit other than `days`
    /// does not apply to `date` columns.
    #[schema(Option<Either<Unit, BTreeMap<String, Unit>>>)]
    time_unit: Option<Units>,
    /// The form of decimals that are strings, in records without a schema.
    pub(crate) decimals: Option<Decimals>,
    /// The handling of a TRUNCATE. `apply` applies it even if its order with the rows is unknown. Default: applied in
    /// order, or rejected if its order is unknown.
    pub(crate) truncate: Option<Truncate>,
    /// Writes captured changes without foreign keys and triggers. Default: only where all related tables are copies and
    /// no trigger is affected.
    pub(crate) replica: Option<bool>,
    /// The handling of a foreign key whose ON DELETE or ON UPDATE could act on the wrong rows of a copy.
    /// Default: `refuse`.
    #[serde(default)]
    pub(crate) cascades: Cascades,
    /// The table that the sink creates for its offsets. Default: `millstream_offsets` in the schema of `table`.
    offsets_table: Option<String>,
    /// The most records of one transaction. A slow table gets fewer. Default: `25000`.
    #[serde(default = "default_max_records")]
    pub(crate) max_records: NonZeroU16,
}

/// The way to write a row.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Mode {
    /// Rows are only added.
    Insert,
    /// A row updates the one with its key, or is added. A tombstone deletes it.
    Upsert,
}

/// The form of the records.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    /// A JSON object with a field for each column.
    #[serde(alias = "rows", alias = "json")]
    Plain,
    /// A change in Debezium's envelope.
    #[serde(alias = "envelope")]
    Debezium,
}

/// The handling of a field that has no column.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OtherFields {
    /// The record goes to the sink's `on_error`.
    #[default]
    Reject,
    /// The field is left out, and counted.
    Drop,
}

/// The unit of a time that is a number.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Unit {
    /// Days.
    Days,
    /// Seconds.
    S,
    /// Milliseconds.
    Ms,
    /// Microseconds.
    Us,
    /// Nanoseconds.
    Ns,
}

#[derive(Deserialize)]
#[serde(untagged, expecting = "`time_unit` must be days, s, ms, us or ns, or a map from columns to those")]
enum Units {
    All(Unit),
    Each(BTreeMap<String, Unit>),
}

/// The form of decimals that are strings.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Decimals {
    /// Digits, like "19.90".
    Text,
    /// The bytes of Kafka Connect, with the scale of the column.
    Base64,
}

/// The handling of a TRUNCATE.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Truncate {
    /// All rows are deleted.
    Apply,
    /// The rows stay, and the record is counted.
    Skip,
}

/// The handling of a foreign key that could act on the wrong rows.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cascades {
    /// The pipeline is not applied.
    #[default]
    Refuse,
    /// The sink runs, and stops before the foreign key would act.
    Stop,
    /// It acts if all changes arrive in order. The source must have the same foreign key, and no statement there may change both tables.
    InOrder,
}

impl<'de> Deserialize<'de> for Config {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `remote = "Self"` has derived this function.
        let config = Self::deserialize(deserializer)?;
        config.check().map_err(D::Error::custom)?;
        Ok(config)
    }
}

impl Config {
    fn check(&self) -> Result<(), String> {
        let (schema, name) = self.split_table();
        let shortest = name.replace("{topic}", "x").replace("{schema}", "x").replace("{table}", "x");
        if shortest.contains('{') || schema.is_some_and(|schema| schema.contains('{')) {
            return Err(
                "`table` may have only {topic}, {schema} and {table}, and only after its dot".to_owned()
            );
        }
        let offsets = self.offsets_table.iter().flat_map(|table| table.splitn(2, '.'));
        let mut names = offsets.chain(schema).chain([&*shortest]).chain(self.key.iter().map(String::as_str));
        if let Some(name) = names.find(|name| !is_name(name)) {
            return Err(format!("{name:?} is not a name in PostgreSQL: use 1 to {NAME_BYTES_MAX} bytes"));
        }
        if self.key.iter().enumerate().any(|(at, name)| self.key[..at].contains(name)) {
            return Err("`key` names a column twice".to_owned());
        }
        if self.add_columns == Some(true) && self.other_fields == OtherFields::Drop {
            return Err(
                "`add_columns` and `other_fields: drop` exclude each other: keep one of them".to_owned()
            );
        }
        Ok(())
    }

    fn split_table(&self) -> (Option<&str>, &str) {
        match (&self.schema, self.table.split_once('.')) {
            (None, Some((schema, name))) => (Some(schema), name),
            (schema, _) => (schema.as_deref(), &self.table),
        }
    }

    /// Returns the name of the table without its schema. It may have placeholders.
    pub(crate) fn table_name(&self) -> &str {
        self.split_table().1
    }

    /// Returns a table of the configured schema for SQL.
    pub(crate) fn qualified(&self, name: &str) -> String {
        qualified(self.split_table().0, name)
    }

    /// Returns the table of offsets for SQL.
    pub(crate) fn offsets_table(&self) -> String {
        match self.offsets_table.as_deref().map(|table| (table, table.split_once('.'))) {
            Some((_, Some((schema, name)))) => qualified(Some(schema), name),
            Some((name, None)) => self.qualified(name),
            None => self.qualified("millstream_offsets"),
        }
    }

    /// Returns the unit of a column's numbers. A common unit is not for dates, which are often days beside finer times.
    pub(crate) fn time_unit(&self, column: &str, is_date: bool) -> Option<Unit> {
        match self.time_unit.as_ref()? {
            Units::All(unit) => (is_date == (*unit == Unit::Days)).then_some(*unit),
            Units::Each(units) => units.get(column).copied(),
        }
    }

    /// Returns true if a new field gets a column.
    pub(crate) fn adds_columns(&self) -> bool {
        self.add_columns.unwrap_or(self.create_table && self.other_fields == OtherFields::Reject)
    }

    /// Returns true if a record may truncate the table.
    pub(crate) fn truncates(&self) -> bool {
        self.truncate != Some(Truncate::Skip) && self.mode != Some(Mode::Insert)
    }

    /// Returns true if plain rows update those with their key.
    pub(crate) fn upserts_plain_rows(&self) -> bool {
        self.mode.map_or(!self.key.is_empty(), |mode| mode == Mode::Upsert)
    }
}

/// Returns true if PostgreSQL keeps this name as it is.
pub(crate) fn is_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains('\0')
}

fn qualified(schema: Option<&str>, name: &str) -> String {
    schema.map_or_else(|| identifier(name), |schema| format!("{}.{}", identifier(schema), identifier(name)))
}

fn default_max_records() -> NonZeroU16 {
    const { NonZeroU16::new(25_000).expect("it is not zero") }
}

fn one_or_many<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "`key` must be a column, or a list of columns")]
    enum Names {
        One(String),
        Many(Vec<String>),
    }

    Ok(match Names::deserialize(deserializer)? {
        Names::One(name) => vec![name],
        Names::Many(names) => names,
    })
}
