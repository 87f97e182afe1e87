//! The operators that have state. Each reads a shuffle, whose key is its group.

use millstream_sql_value::{Type, Value};
use serde::{Deserialize, Serialize};

use crate::terms::{Answer, Formula, Sort};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operator {
    /// Keeps the last row of each key of a table, to take it back. With `has_versions`, only a delete does that.
    Rows {
        has_versions: bool,
    },
    /// Keeps the answer of a user's function for each changing row.
    Answers(Answer),
    Aggregate(Aggregate),
    Panes(Panes),
    Join(Join),
    AsOf(AsOf),
    Top(Top),
    Sessions(Sessions),
    /// Appends a hash of the row, and its number among the equal rows.
    Copies,
}

impl Operator {
    /// True if it waits for event time.
    pub fn waits(&self) -> bool {
        match self {
            Self::Aggregate(Aggregate { closes, .. }) | Self::Top(Top { closes, .. }) => closes.is_some(),
            Self::Join(join) => join.within.is_some(),
            Self::Panes(_) | Self::AsOf(_) | Self::Sessions(_) => true,
            Self::Rows { .. } | Self::Answers(_) | Self::Copies => false,
        }
    }
}

/// A column of times that lie at most `lag_ms` before the event time when their rows arrive.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Deadline {
    pub column: usize,
    pub lag_ms: i64,
}

impl Deadline {
    /// Returns the time of a row, in microseconds.
    pub fn time_of(&self, row: &[Value]) -> Option<i64> {
        if let Value::Timestamp(time_us) = row[self.column] { Some(time_us) } else { None }
    }

    /// Returns the event time at which all rows up to this time have arrived.
    pub fn due_ms(&self, time_us: i64) -> i64 {
        (time_us.div_euclid(1000) + self.lag_ms + 1).max(1)
    }
}

/// Its rows have the group's columns, and then the totals.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Aggregate {
    pub totals: Vec<Total>,
    /// True if it has exactly one row, also without input.
    pub is_global: bool,
    /// The window of a group that is written only once.
    pub closes: Option<Deadline>,
    /// The queries whose groups and shuffled records it continues, beginning with the oldest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<Earlier>,
}

/// A query that had only the first totals of an [`Aggregate`].
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Earlier {
    pub id: u32,
    pub totals: usize,
}

/// Makes the totals of hopping windows of those of panes, which are as long as the slide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Panes {
    pub totals: Vec<Total>,
    pub closes: Deadline,
    /// The group's columns that have the bounds of a pane, and then get those of a window.
    pub starts: Vec<usize>,
    pub ends: Vec<usize>,
    pub slide_us: i64,
    pub size_us: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Total {
    pub fold: Fold,
    /// True for a count or sum of distinct values, and for the extreme of changing rows.
    pub keeps_values: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fold {
    Count,
    Sum(Type),
    Min,
    Max,
}

/// Arrays have the left input, and then the right one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Join {
    pub kind: JoinKind,
    pub widths: [usize; 2],
    /// True if equal rows share an entry. Rows that change must do so.
    pub merges: [bool; 2],
    /// They read the columns of both inputs.
    pub conditions: Vec<Formula>,
    pub within: Option<Within>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JoinKind {
    Inner,
    Left,
    Full,
    Semi,
    Anti,
    /// Appends to each left row whether it has a partner.
    Mark,
}

impl JoinKind {
    /// True if its rows have the columns of both inputs.
    pub fn has_pairs(self) -> bool {
        matches!(self, Self::Inner | Self::Left | Self::Full)
    }

    /// True if a row of this input can have a result that is no pair. The left input is 0.
    pub fn writes_alone(self, side: usize) -> bool {
        self == Self::Full || (self != Self::Inner && side == 0)
    }
}

/// The bounds of the left time minus the right one.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Within {
    pub times: [Deadline; 2],
    pub least_us: i64,
    pub most_us: i64,
    /// The input whose rows need no index: each has at most one partner, which comes only when their window closes.
    pub waiting: Option<usize>,
    /// True if the timestamp of a result is the latest time of its rows, and not that of a window that they share.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_times: bool,
}

/// Pairs each left row with the last right one of its key that is not later.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AsOf {
    pub times: [Deadline; 2],
    /// True if the right row must be earlier.
    pub is_strict: bool,
    /// True if a left row without a partner stays.
    pub is_outer: bool,
    pub right_width: usize,
    pub conditions: Vec<Formula>,
}

/// Passes the first rows of each group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Top {
    pub order: Vec<Sort>,
    pub limit: usize,
    /// True if it appends each row's number.
    pub is_numbered: bool,
    /// True if the other rows are kept, because they can move up.
    pub keeps_all: bool,
    /// True if a row beyond the limit is a failure.
    pub is_unique: bool,
    pub closes: Option<Deadline>,
}

/// Holds rows until their session has ended, and appends its start and end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sessions {
    pub time: Deadline,
    pub gap_us: i64,
}
