//! A planned query. `apply` stores it, so a later release never plans a running query in another way.

use millstream_description::Description;
use millstream_sql_program::{Operator, Program, ResultKey, Results, Sink, Source};
use serde::{Deserialize, Serialize};

use crate::catalog::{Columns, Lags};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Query {
    /// A tree. Each piece comes before its reader, and only the last one writes the result.
    pub pieces: Vec<Piece>,
    /// Those of the result.
    pub columns: Columns,
    /// True if results replace each other by their keys. Otherwise they are events.
    pub is_table: bool,
    /// [`Input::lags`](crate::Input::lags) for the queries that read the result.
    pub lags: Option<Lags>,
    /// Two queries with the same id can continue each other's states, offsets and shuffles. It is 0 without state and shuffles.
    pub state_id: u32,
    /// The work that is left to the caller, unless the query is for a stage.
    #[serde(skip)]
    pub finish: Finish,
}

impl Query {
    /// True if each result has the key of its input, because the query only filters and maps a topic.
    pub fn keeps_input_keys(&self) -> bool {
        let Some(Link::Program { config, .. }) = self.pieces.last().and_then(|piece| piece.links.last())
        else {
            return false;
        };
        let sink = Program::deserialize(config).map(|program| program.sink);
        matches!(sink, Ok(Sink::Results(Results { key: ResultKey::Input, .. })))
    }

    /// True if it reads the rows of a table with FOR SYSTEM_TIME AS OF.
    pub fn reads_versions_of(&self, topic: &str) -> bool {
        let keeps_versions = |piece: &Piece| {
            let Some(Link::Program { config, .. }) = piece.links.first() else { return false };
            let source = Program::deserialize(config).map(|program| program.source);
            matches!(source, Ok(Source::Operator(Operator::Rows { has_versions: true })))
        };
        let reads_topic =
            |piece: &&Piece| matches!(&piece.reads, PieceInput::Topic { name, .. } if name == topic);
        self.pieces
            .iter()
            .filter(reads_topic)
            .filter_map(|piece| self.pieces.get(piece.writes?))
            .any(keeps_versions)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finish {
    /// True if the results are to be sorted by the bytes of their [`SORT_HEADER`](millstream_sql_program::SORT_HEADER).
    pub is_sorted: bool,
    pub offset: u64,
    pub limit: Option<u64>,
    /// The result of a query without FROM, which has no pieces: a JSON object for each row.
    pub rows: Vec<String>,
}

/// One stage of a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Piece {
    /// At most 40 characters of a stage's name, like `orders` or `join-2`. It is never `by`, and is empty for the last piece.
    pub name: String,
    /// Its work, for people: `groups by country`.
    pub does: String,
    /// The things with which its state grows: `groups`. `None` if it has no state.
    pub grows_with: Option<String>,
    pub reads: PieceInput,
    /// The index of the piece whose shuffle it writes. `None` for the last one.
    pub writes: Option<usize>,
    /// Its plugins. The first and the last one are programs, and only the last one can have state.
    pub links: Vec<Link>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum PieceInput {
    /// Such a piece has no state. If it reads a table, a rejected row must be replaced by a tombstone, and an output
    /// without a key must go to all partitions.
    Topic { name: String, is_table: bool },
    /// A topic of its own. If `is_single`, that must have exactly one partition.
    Shuffle { is_single: bool },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Link {
    /// `builtin:sql`, with this configuration.
    Program { config: serde_json::Value, description: Box<Description> },
    /// The user's function with this name.
    Function(String),
}
