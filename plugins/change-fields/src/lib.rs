//! Finds the copies of a field in a captured change, so that masking the field leaves none of them readable.
//!
//! Debezium's envelope has a column in `after`, in `before`, and in the record's key. A plain row has it in the key.

use millstream_sdk::{JsonObject, Record};

/// The JSON that stands for a large value that an UPDATE has left alone. Sinks must still recognize it after a mask.
pub const UNCHANGED: &str = r#""__debezium_unavailable_value""#;

/// The header of all records of `builtin:postgres-changes`, also after a plugin has flattened their envelope.
const OP_HEADER: &str = "cdc.op";

/// A field that a configuration names.
pub struct Field {
    /// The path as it is configured.
    pub path: String,
    /// The path inside `after` or `before`.
    column: Option<String>,
    /// The path of the same column in the other one of the two.
    twin: Option<String>,
    is_twin_named: bool,
}

impl Field {
    /// Returns the field with this path. `named` has all paths of the configuration.
    pub fn new(path: &str, named: &[String]) -> Self {
        let split = path.strip_prefix('/').unwrap_or(path).split_once(['.', '/']);
        let (column, twin) = match split {
            Some(("after", column)) => (Some(column), Some(path.replacen("after", "before", 1))),
            // A configuration that names only the old value wants the new one as it is.
            Some(("before", column)) if named.contains(&path.replacen("before", "after", 1)) => {
                (Some(column), Some(path.replacen("before", "after", 1)))
            }
            _ => (None, None),
        };
        let is_twin_named = twin.as_ref().is_some_and(|twin| named.contains(twin));
        Self { path: path.to_owned(), column: column.map(str::to_owned), twin, is_twin_named }
    }

    /// Returns the path of the field's copy in an envelope, unless the configuration names that itself.
    pub fn twin(&self, value: &JsonObject<'_>) -> Option<&str> {
        self.twin.as_deref().filter(|_| !self.is_twin_named && is_envelope(value))
    }

    /// Returns one path for both copies of a column: the one in `after` if the configuration names both.
    pub fn common_path(&self) -> &str {
        let named = self.twin.as_deref().filter(|_| self.is_twin_named);
        named.map_or(&self.path, |twin| twin.min(&self.path))
    }

    /// Returns the path of the field's copy in the key of a change. A tombstone has no `value`.
    pub fn in_key(&self, record: &Record<'_>, value: Option<&JsonObject<'_>>) -> Option<&str> {
        let path = match &self.column {
            Some(column) if value.is_none_or(is_envelope) => column,
            _ => record.header(OP_HEADER).map(|_| &self.path)?,
        };
        let mut is_found = false;
        let found = key(record)?.change_path(path, |_, _| {
            is_found = true;
            Ok(())
        });
        (found.is_ok() && is_found).then_some(path)
    }
}

/// Returns a record's key if it is a JSON object.
pub fn key<'a>(record: &Record<'a>) -> Option<JsonObject<'a>> {
    JsonObject::parse(std::str::from_utf8(record.key()?).ok()?).ok()
}

fn is_envelope(value: &JsonObject<'_>) -> bool {
    value.get("op").is_some() && value.get("source").is_some()
}
