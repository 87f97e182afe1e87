//! The DELETE of a table that is captured as plain rows, for sinks that only append.

use millstream_sdk::prelude::Message;

/// The field that marks a row as deleted.
pub const DELETED: &str = "__deleted";

/// Returns true for a tombstone that is the only record of its DELETE.
pub fn is_deleted_row(message: &Message) -> bool {
    message.is_tombstone() && message.headers().any(|(name, _)| name == "cdc.format")
}

/// Returns the row that stands for such a tombstone: the fields of its key, and [`DELETED`]. The caller checks that it is
/// JSON.
pub fn deleted_row(message: &Message) -> Option<String> {
    let key = message.key().filter(|_| is_deleted_row(message))?;
    let fields = str::from_utf8(key).ok()?.strip_suffix('}')?;
    Some(format!("{fields},\"{DELETED}\":true}}"))
}
