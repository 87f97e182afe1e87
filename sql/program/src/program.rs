//! A program, and its parts without state. Numbers of type `usize` are the indexes of columns.

use millstream_description::{Description, Groups, Keys, Kind, Reads, Waits};
use millstream_sql_value::{Expr, Type};
use serde::{Deserialize, Serialize};

use crate::operator::{Operator, Total};
use crate::terms::{Answer, Formula, Sort};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Program {
    /// Identifies the meaning of the query's states and shuffles.
    pub id: u32,
    /// If this changes, the results of all groups are written again.
    pub results_id: u32,
    pub source: Source,
    /// The columns of the source's rows, for messages.
    pub names: Vec<String>,
    pub steps: Vec<Step>,
    pub sink: Sink,
    /// The event time for which a changing row may fail before that is reported. `None` if rows never change.
    pub patience_ms: Option<i64>,
    /// The event time from the timestamp of a result that has waited to its deadline.
    pub delay_ms: i64,
    pub late: Option<Late>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Late {
    Drop,
    Reject,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Read(Read),
    /// The rows of a shuffle, as they are.
    Pass,
    Answer(Answer),
    Operator(Operator),
}

/// Makes rows of a user's records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Read {
    pub fields: Vec<Field>,
    /// A row fails if one of these columns is null.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub not_null: Vec<usize>,
    pub mode: ReadMode,
    /// True if the columns are the fields of the envelope itself.
    pub keeps_envelope: bool,
    /// True if a row in an envelope must have its own `op`. Without one, the columns were meant for the envelope.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub needs_op: bool,
    /// If the row in an envelope has none of these fields, the columns are those of the envelope. It needs cluster level 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names_in_doubt: Vec<String>,
    /// The event time of a row.
    pub time: Option<Expr>,
    /// True if no shuffle lies between these rows and the result.
    #[serde(default)]
    pub is_last_piece: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Field {
    Json(String, Type),
    Key,
    Value,
    Timestamp,
    Partition,
    Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadMode {
    Events,
    /// Each version of a row is an event.
    Changes,
    /// Each record has one output, with or without a row, for [`Operator::Rows`].
    Table,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    Filter(Formula),
    Append(Formula),
    Hop(Hop),
}

/// Copies a row for each of its windows, and appends the window's start and end.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Hop {
    pub time: usize,
    pub slide_us: i64,
    pub size_us: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sink {
    /// These columns of a table's row, under the row's own key.
    Upserts(Vec<usize>),
    Shuffle(Shuffle),
    Combine(Combine),
    Shortlist(Shortlist),
    Ask(Ask),
    Results(Results),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shuffle {
    /// `None` keeps the rows of a partition together.
    pub key: Option<Vec<usize>>,
    pub columns: Vec<usize>,
    /// True for the second input of a join.
    pub is_right: bool,
    /// True if the changes of a key are added up in each call, and share a record.
    pub is_netted: bool,
    /// True if the events of a key may share a record, and so lose their own timestamps.
    #[serde(default)]
    pub is_bundled: bool,
}

/// Adds up the rows of each group before they are shuffled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Combine {
    pub key: Vec<usize>,
    /// The key of its records, if that is only a part of `key`.
    pub shuffle_key: Option<Vec<usize>>,
    pub totals: Vec<(Total, usize)>,
    /// The column of the window that closes a group, if there is one.
    #[serde(default)]
    pub closed_by: Option<usize>,
    /// The id of its records, if totals were added. All before this shuffle keeps the id of the first query.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u32>,
}

/// Shuffles only the first events of each group in a call, because no other one can enter a top list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Shortlist {
    pub key: Vec<usize>,
    pub columns: Vec<usize>,
    pub order: Vec<Sort>,
    pub limit: usize,
}

/// Writes the arguments of a user's function. The row travels in a header.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Ask {
    pub arguments: Vec<(String, Type, Expr)>,
    pub columns: Vec<usize>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Results {
    pub columns: Vec<Named>,
    pub key: ResultKey,
    /// True if rows change. At the end of each call, a key has at most one.
    pub is_table: bool,
    pub sort: Vec<Sort>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResultKey {
    None,
    /// That of the user's record.
    Input,
    Columns(Vec<Named>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Named {
    pub name: String,
    pub ty: Type,
    pub column: usize,
}

impl Program {
    pub fn description(&self) -> Description {
        let mut description = Description { keys: Keys::Hashed, keeps_time: true, ..Description::default() };
        if let Sink::Results(results) = &self.sink {
            description.writes = Some(if results.is_table { Kind::Table } else { Kind::Events });
        }
        let keeps_keys = matches!(
            self.sink,
            Sink::Ask(_) | Sink::Results(Results { key: ResultKey::Input, is_table: false, .. })
        );
        if keeps_keys {
            description.keys = Keys::Kept;
        }
        if let Source::Read(read) = &self.source {
            description.reads = Reads::Json;
            description.ticks = read.time.is_some();
            description.sets_time = description.ticks;
            description.keeps_time = !description.ticks;
        }
        let Source::Operator(operator) = &self.source else {
            return Description { state_is_optional: true, ..description };
        };
        let has_one_row = matches!(operator, Operator::Aggregate(aggregate) if aggregate.is_global);
        let as_of_ms =
            if let Operator::AsOf(join) = operator { Some(join.times[1].lag_ms.max(0)) } else { None };
        let keeps_times =
            matches!(operator, Operator::Join(join) if join.within.is_some_and(|of| of.keeps_times));
        // Only their deadlines tell a flush how far to go.
        let no_wait = (keeps_times || matches!(operator, Operator::Sessions(_))).then_some(0);
        Description {
            has_state: true,
            groups: Some(Groups::Key),
            starts: has_one_row || self.results_id != 0,
            waits: if operator.waits() && as_of_ms.is_none() { Waits::ForTime } else { Waits::ForOrder },
            // A pair is written before its deadline. So an inner join without grace holds no later stage back.
            delay_ms: self.delay_ms.unsigned_abs().saturating_sub(keeps_times.into()),
            joins: as_of_ms.is_some(),
            wait_ms: as_of_ms.or(self.patience_ms).or(no_wait).map(i64::unsigned_abs),
            ..description
        }
    }
}
