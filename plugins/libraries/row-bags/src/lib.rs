//! The sorted rows of each key: the state of joins, top lists and totals, in SQL and in the built-in plugins.

mod bags;
mod map;
mod page;

use millstream_sdk::Error;

pub use bags::Bags;
pub use map::{Map, entry};
pub use page::Entry;

/// Returns the error for a count that does not fit.
pub fn too_many() -> Error {
    Error::stop("a join has more than 2^63 rows")
}

fn damaged() -> Error {
    Error::stop("the state is damaged: compute it again with `millstream pipeline reset`")
}
