//! The pipeline's `config:`.

use millstream_sdk::ConfigSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};

use crate::name::Template;

const OPEN_FILES_MAX: usize = 1000;

/// The configuration of `builtin:file-sink`.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Config {
    /// The name of the directory in `grants.write`. Default: the only one.
    pub(crate) dir: Option<String>,
    /// The path of the files, to which the partition and a number are added. It may have {topic}, {key}, {value.FIELD},
    /// {header.NAME}, {date}, {year}, {month}, {day}, {hour} and {minute}. Default: `{topic}`.
    #[serde(default = "default_name", deserialize_with = "name")]
    pub(crate) name: String,
    /// `jsonl` writes a JSON value with its own digits on each line, `csv` a row, and `lines` each value as it is.
    /// Default: `csv` with `columns`, or if `name` ends with .csv or .tsv; otherwise `jsonl`.
    pub(crate) format: Option<Format>,
    /// The fields that become the columns of CSV, like `id`, `customer.name` or `items.0`. Default: all fields.
    #[serde(default)]
    pub(crate) columns: Vec<String>,
    /// The handling of a record with a field that is not in `columns`. `drop` leaves the field out. Default: `reject`.
    #[serde(default)]
    pub(crate) other_fields: OtherFields,
    /// If false, CSV files have no header line. That needs `columns`. Default: `true`.
    #[serde(default = "default_header")]
    pub(crate) header: bool,
    /// The character between the cells of CSV: a comma, a semicolon, a tab or `|`.
    /// Default: a tab if `name` ends with .tsv, otherwise a comma.
    #[serde(default, deserialize_with = "separator")]
    pub(crate) separator: Option<char>,
    /// The handling of a cell of CSV that a spreadsheet would run as a formula. `escape` puts an apostrophe in front.
    /// Default: `escape`.
    #[serde(default)]
    pub(crate) formulas: Formulas,
    /// A file is finished before it exceeds this size, unless it has only one record. Default: `128MiB`.
    #[serde(default = "default_roll_bytes", deserialize_with = "millstream_sdk::units::bytes")]
    pub(crate) roll_bytes: usize,
    /// The time after its first record at which a file is finished, like 10m. Default: `1m`.
    #[serde(default = "default_roll_ms", deserialize_with = "millstream_sdk::units::milliseconds")]
    pub(crate) roll_ms: u64,
    /// The most unfinished files of a partition, up to 1000. Beyond it, the file that was written least recently is
    /// finished. Default: `100`.
    #[serde(default = "default_max_open_files", deserialize_with = "max_open_files")]
    pub(crate) max_open_files: usize,
}

/// The format of the files.
#[derive(Clone, Copy, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Format {
    /// One JSON value on each line.
    #[serde(alias = "json", alias = "ndjson")]
    Jsonl,
    /// One row for each JSON object.
    Csv,
    /// Each value as it is, on a line.
    Lines,
}

/// The handling of a record with a field that is not in `columns`.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum OtherFields {
    /// The record goes to the sink's `on_error`.
    #[default]
    Reject,
    /// The field is left out.
    Drop,
}

/// The handling of a cell of CSV that a spreadsheet would run as a formula.
#[derive(Clone, Copy, Default, Deserialize, PartialEq, Eq, ConfigSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Formulas {
    /// It gets an apostrophe in front.
    #[default]
    Escape,
    /// It stays as it is, for files that programs read.
    Keep,
}

fn default_name() -> String {
    "{topic}".to_owned()
}

fn default_header() -> bool {
    true
}

fn default_roll_bytes() -> usize {
    128 * 1024 * 1024
}

fn default_roll_ms() -> u64 {
    60_000
}

fn default_max_open_files() -> usize {
    100
}

fn name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let name = String::deserialize(deserializer)?;
    Template::parse(&name).map_err(D::Error::custom)?;
    Ok(name)
}

fn separator<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<char>, D::Error> {
    match String::deserialize(deserializer)?.as_str() {
        text @ ("," | ";" | "\t" | "|") => Ok(text.chars().next()),
        text => Err(D::Error::custom(format!("`separator` is {text:?}: use \",\", \";\", \"\\t\" or \"|\""))),
    }
}

fn max_open_files<'de, D: Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    match usize::deserialize(deserializer)? {
        count @ 1..=OPEN_FILES_MAX => Ok(count),
        count => Err(D::Error::custom(format!("`max_open_files` is {count}: use 1 to {OPEN_FILES_MAX}"))),
    }
}
