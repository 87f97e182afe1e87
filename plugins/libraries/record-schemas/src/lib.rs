//! The common part of `builtin:decode`, `builtin:encode` and `builtin:validate`: the subjects of a record's key and value,
//! and the schemas that an instance has parsed.

mod cache;
mod part;
mod subject;

pub use cache::Cache;
pub use part::Part;
pub use subject::{Subject, halt, unregistered};
