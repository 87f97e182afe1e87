//! All that the planner knows beside the text of a query.

use std::collections::BTreeMap;

use millstream_sql_value::Type;
use serde::{Deserialize, Serialize};

const ENVELOPE_FIELDS: [&str; 8] =
    ["op", "before", "after", "source", "transaction", "ts_ms", "ts_us", "ts_ns"];

#[derive(Clone, Debug, Default)]
pub struct Catalog {
    /// By the name in the query: a topic or a file.
    pub inputs: BTreeMap<String, Input>,
    /// The plugins that can be called, by their names in SQL.
    pub functions: BTreeMap<String, Signature>,
    /// True for a query of release 0.4, which reads an envelope only if it declares `op` and a row, and no other columns.
    pub needs_whole_envelope: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Input {
    pub columns: Columns,
    pub kind: InputKind,
    /// The column that has the event time, if the user has named one.
    pub time: Option<String>,
    /// Set if earlier stages decide the event time. Unless `time` says otherwise, only these columns and the timestamp follow it.
    pub lags: Option<Lags>,
}

/// For some columns, the most milliseconds by which they lie before the event time.
pub type Lags = BTreeMap<String, i64>;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputKind {
    /// Each record is a new row. A captured update or delete stops the stage.
    #[default]
    Events,
    /// The user wants each version of a row as a new row. Deletes are skipped.
    StatedEvents,
    /// A record replaces the row of its key.
    Table,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Columns {
    pub columns: Vec<Column>,
    /// The names of the primary key's columns. Empty if it is unknown.
    pub key: Vec<String>,
    /// True if a declaration of the key must allow nulls, as for a group.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub key_has_nulls: bool,
    /// The names of the columns whose declaration forbids nulls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_null: Vec<String>,
}

impl Columns {
    /// True for the fields of Debezium's envelope, and for an audit table with such names.
    pub(crate) fn look_like_envelope(&self) -> bool {
        let has = |name| self.columns.iter().any(|column| column.name == name);
        has("op") && (has("before") || has("after"))
    }

    /// True if these are fields of the envelope itself.
    pub(crate) fn are_of_envelope(&self) -> bool {
        self.look_like_envelope() && self.columns.iter().all(|of| ENVELOPE_FIELDS.contains(&of.name.as_str()))
    }

    /// Returns the names by which a captured row shows that these columns are its own. Empty if the declaration decides.
    pub(crate) fn names_in_doubt(&self) -> Vec<String> {
        // Many tables have a text `source`, and their older rows may lack it.
        let fits = |column: &Column| match column.name.as_str() {
            "source" | "transaction" => column.ty == Type::Jsonb,
            name => ENVELOPE_FIELDS.contains(&name),
        };
        if self.are_of_envelope() {
            Vec::new()
        } else if self.look_like_envelope() {
            vec!["op".to_owned()]
        } else if self.columns.iter().all(fits) {
            self.columns.iter().map(|column| column.name.clone()).collect()
        } else {
            Vec::new()
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Column {
    /// The name of a field of the JSON value.
    pub name: String,
    #[serde(rename = "type")]
    pub ty: Type,
}

#[derive(Clone, Debug)]
pub struct Signature {
    pub takes: Vec<Column>,
    pub returns: Type,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Purpose {
    #[default]
    Stage,
    /// The input ends with a flush, so no record is late. `now()` has this value.
    Once { now_ms: i64 },
    /// Like a stage, but the caller sorts and limits the result, and tumbling and hopping windows show each change.
    Follow,
}
