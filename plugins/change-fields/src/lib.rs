//! Finds the copies of a field in a captured change, so that masking the field leaves none of them readable.
//!
//! Debezium's envelope has a column in `after`, in `before`, and in the record's key. A plain row has it in the key.
//! Kafka Connect's JSON converter may wrap the key, the value or both in `{schema, payload}`.

pub mod deletes;
pub mod envelope;

use millstream_sdk::{JsonObject, Record};

/// Sinks must still recognize this value after a mask.
pub use millstream_sdk::description::UNCHANGED;
/// The header of all records of `builtin:postgres-changes`, also after a plugin has flattened their envelope.
const OP_HEADER: &str = "cdc.op";

const PAYLOAD: &str = "payload";

/// A field that a configuration names.
pub struct Field {
    /// The path as it is configured.
    pub path: String,
    /// The path begins with Kafka Connect's `payload`.
    is_wrapped: bool,
    /// The path inside `after` or `before`, and the same path in a wrapped key.
    column: Option<[String; 2]>,
    /// The path of the same column in the other one of the two.
    twin: Option<String>,
    is_twin_named: bool,
}

impl Field {
    /// Returns the field with this path. `named` has all paths of the configuration.
    pub fn new(path: &str, named: &[String]) -> Self {
        let split = path.strip_prefix('/').unwrap_or(path).split_once(['.', '/']);
        let wrapped = split.filter(|(first, _)| *first == PAYLOAD).map(|(_, rest)| rest);
        let (column, twin) = match wrapped.map_or(split, |rest| rest.split_once(['.', '/'])) {
            Some(("after", column)) => (Some(column), Some(path.replacen("after", "before", 1))),
            // A configuration that names only the old value wants the new one as it is.
            Some(("before", column)) if named.contains(&path.replacen("before", "after", 1)) => {
                (Some(column), Some(path.replacen("before", "after", 1)))
            }
            _ => (None, None),
        };
        let is_twin_named = twin.as_ref().is_some_and(|twin| named.contains(twin));
        let column = column.map(|column| [column.to_owned(), format!("{PAYLOAD}.{column}")]);
        Self { path: path.to_owned(), is_wrapped: wrapped.is_some(), column, twin, is_twin_named }
    }

    /// Returns the path of the field's copy in an envelope, unless the configuration names that itself.
    pub fn twin(&self, value: &JsonObject<'_>) -> Option<&str> {
        self.twin.as_deref().filter(|_| !self.is_twin_named && self.is_envelope(value))
    }

    /// Returns one path for both copies of a column: the one in `after` if the configuration names both.
    pub fn common_path(&self) -> &str {
        let named = self.twin.as_deref().filter(|_| self.is_twin_named);
        named.map_or(&self.path, |twin| twin.min(&self.path))
    }

    /// Returns the path of the field's copy in the key of a change. A tombstone has no `value`.
    pub fn in_key(&self, record: &Record<'_>, value: Option<&JsonObject<'_>>) -> Option<&str> {
        let paths = match &self.column {
            Some(column) if value.is_none_or(|value| self.is_envelope(value)) => column.as_slice(),
            _ => record.header(OP_HEADER).map(|_| std::slice::from_ref(&self.path))?,
        };
        let mut key = key(record)?;
        paths.iter().map(String::as_str).find(|path| {
            let mut is_found = false;
            let found = key.change_path(path, |_, _| {
                is_found = true;
                Ok(())
            });
            found.is_ok() && is_found
        })
    }

    /// Returns true if the value is an envelope, or a wrapped tombstone, in the form that the path expects.
    fn is_envelope(&self, value: &JsonObject<'_>) -> bool {
        let is_plain = |value: &JsonObject<'_>| value.get("op").is_some() && value.get("source").is_some();
        let is_inside =
            |json: &str| json == "null" || JsonObject::parse(json).is_ok_and(|inner| is_plain(&inner));
        if self.is_wrapped { value.get(PAYLOAD).is_some_and(is_inside) } else { is_plain(value) }
    }
}

/// Returns a record's key if it is a JSON object.
pub fn key<'a>(record: &Record<'a>) -> Option<JsonObject<'a>> {
    JsonObject::parse(std::str::from_utf8(record.key()?).ok()?).ok()
}
