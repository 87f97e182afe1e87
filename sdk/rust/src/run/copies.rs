//! Lets a sink refuse a pipeline in which it can't keep a right copy of captured tables.
//!
//! A source names its tables with `#[source(captured = FUNCTION)]`, where the function returns a `Vec<Table>`. Before
//! `millstream apply` changes anything, it tells a sink the ways by which their changes would reach it:
//!
//! ```
//! use millstream_sdk::prelude::*;
//! use millstream_sdk::run::copies::Feed;
//!
//! #[sink(refusal = refusal)]
//! fn ledger(sink: &mut Sink) -> Result<()> {
//!     sink.commit().map(drop)
//! }
//!
//! /// It may connect, like a check. After an error, the pipeline is applied with a warning.
//! fn refusal(feeds: &[Feed]) -> Result<Option<String>> {
//!     let unordered = feeds.iter().find(|feed| feed.other_sink.is_none() && feed.sequence.is_none());
//!     Ok(unordered.map(|feed| format!("the changes of {} need one partition", feed.table.name)))
//! }
//! ```
//!
//! With `columns = FUNCTION`, a source also gives SQL stages the columns of a table. That function gets a `&Table`, may
//! connect, and returns a `Result<Vec<Column>>`.
//!
//! If the plugin has a configuration, all these functions get `config: &Config` as their last parameter.

/// A table whose changes are the records of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Table {
    /// The table's schema.
    pub schema: String,
    /// The table's name.
    pub name: String,
    /// A source leaves it empty for the first topic of `to`.
    pub topic: String,
}

/// A field of the rows in a table's records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// The field's name.
    pub name: String,
    /// Its type in SQL stages, like `numeric(10,2)`. One that they don't have is read as text, with a warning.
    pub sql_type: String,
    /// True if it is a part of the primary key.
    pub is_key: bool,
}

/// A captured table whose changes reach a sink, directly or through stages without state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feed {
    /// Its topic is the one that the sink reads.
    pub table: Table,
    /// The changes of all feeds with the same number reach one sink in the order of their source. `None` if they pass
    /// several partitions.
    pub sequence: Option<u32>,
    /// `None` for the sink that is asked. For another sink of its pipeline with the same plugin, that sink's
    /// configuration as JSON.
    pub other_sink: Option<String>,
}
