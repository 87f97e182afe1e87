//! The programs that `builtin:sql` runs, and the records between them. Both are stored, so their forms must stay readable.
//!
//! ```text
//! record ──> Source ──> Steps ──> Sink ──> records
//!            makes rows   filter them, and append columns   picks columns
//! ```
//!
//! A row has a weight: 1 adds it, and -1 takes it back. Both take the same way through all shuffles, so no operator sees a
//! row taken back before it was added. Rows that never change always have the weight 1.
//!
//! A row and its retraction have the same bytes.

pub mod wire;

mod operator;
mod program;
mod terms;

pub use operator::{
    Aggregate, AsOf, Deadline, Earlier, Fold, Join, JoinKind, Operator, Panes, Sessions, Top, Total, Within,
};
pub use program::{
    Ask, Combine, Field, Hop, Late, Named, Program, Read, ReadMode, ResultKey, Results, Shortlist, Shuffle,
    Sink, Source, Step,
};
pub use terms::{Answer, Formula, Sort};

/// Has the bytes by which the caller of a one-off query sorts its results.
pub const SORT_HEADER: &str = "sql.sort";
/// Names a `jsonb` column of a result whose value is JSON's null, and not NULL. A record has one for each such column.
pub const JSON_NULL_HEADER: &str = "sql.json-null";
/// Has the reason why a user's function has no result for a record.
pub const ERROR_HEADER: &str = "sql.error";
