//! The built-in plugins that the host runs for work of its own, or recommends. It never compares a user's plugin with them.

/// Shuffles events.
pub const REKEY: &str = "builtin:rekey";
/// Shuffles the rows of a table.
pub const REGROUP: &str = "builtin:regroup";
/// Runs the condition of a search.
pub const JQ: &str = "jq";
/// Runs the pieces of a query.
pub const SQL: &str = "builtin:sql";
/// Decodes the inputs of queries. It is also the remedy for records with a schema.
pub const DECODE: &str = "builtin:decode";

/// The `state` of a join that reads the headers `__by.written` and `__by.number`, and removes them. Any plugin
/// may describe its state so.
pub(crate) const STATE_WITH_WRITTEN_KEYS: &str = "join";
