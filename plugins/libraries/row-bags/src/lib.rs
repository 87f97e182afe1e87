//! The sorted rows of each key: the state of joins, top lists and totals, in SQL and in the built-in plugins.
//!
//! SQL uses [`Bags`] directly, because it counts equal rows and never rejects a record behind a shuffle. `aggregate`, `join`
//! and `top` use them through [`SortedRows`].

mod bags;
mod map;
mod page;
mod sorted;

use millstream_sdk::Error;

pub use bags::Bags;
pub use map::{Map, entry};
pub use page::Entry;
pub use sorted::SortedRows;

/// Returns the error for a count that does not fit.
pub fn too_many() -> Error {
    Error::stop("a join has more than 2^63 rows")
}

fn damaged() -> Error {
    Error::stop("the state is damaged: compute it again with `millstream pipeline reset`")
}
