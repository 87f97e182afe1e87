//! SQL queries that are asked once, and the columns of topics.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::FileProblem;

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SqlRequest {
    pub sql: String,
    /// Settings by topic.
    pub inputs: BTreeMap<String, SqlInput>,
    /// The time zone of the session. Absent: UTC.
    pub zone: Option<String>,
    /// True to leave out rows that fail. Otherwise the first one is an error.
    pub skip_errors: bool,
    /// The most rows of the answer, up to 10,000. Absent: 1,000.
    pub limit: Option<u64>,
}

/// Replaces the properties that are known or inferred.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SqlInput {
    /// Like `id bigint primary key, total numeric(10,2)`.
    pub columns: Option<String>,
    /// True if a record replaces the row of its key, false if each record is a new row.
    pub is_table: Option<bool>,
    /// The column that has the event time.
    pub time: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SqlResult {
    pub columns: Vec<SqlColumn>,
    /// The values are texts, so numbers keep all their digits.
    pub rows: Vec<Vec<Option<String>>>,
    /// True if the result has further rows.
    pub is_cut: bool,
    pub records_read: u64,
    /// The number of failing rows that were left out.
    pub skipped: u64,
    pub warnings: Vec<FileProblem>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SqlColumn {
    pub name: String,
    /// The name of its type in PostgreSQL.
    #[serde(rename = "type")]
    pub type_name: String,
    pub is_number: bool,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SqlColumns {
    pub columns: Vec<SqlColumn>,
    /// The value for `columns` in a pipeline's file.
    pub declaration: String,
    pub is_table: bool,
    /// True if the columns are a guess from the records.
    pub is_inferred: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SqlPipelineRequest {
    pub sql: String,
    /// The name of the pipeline, and of the topic for the result.
    pub name: String,
    /// By topic: true to read it as a table, false as events.
    #[serde(default)]
    pub tables: BTreeMap<String, bool>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SqlPipeline {
    pub text: String,
}
