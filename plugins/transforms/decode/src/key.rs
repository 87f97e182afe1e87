//! Writes a key that is a string as producers and `builtin:rekey` write a text, so that equal keys have equal bytes.

use millstream_formats::SchemaId;
use millstream_sdk::Result;
use record_schemas::Cache;
use serde_json::Value;

/// The names of the types that each schema allows for a whole key.
pub(crate) struct KeyTypes(Cache<Vec<String>>);

impl KeyTypes {
    pub(crate) fn new() -> Self {
        Self(Cache::new(|_, text, _| Ok(type_names(&serde_json::from_str(text).unwrap_or_default()))))
    }

    /// Removes the quotes, unless the bare text would be another key of the schema, or look like a schema id.
    pub(crate) fn remove_quotes(&mut self, key: &mut Vec<u8>, schema: SchemaId) -> Result {
        let json = Some(key.trim_ascii_start()).filter(|json| json.starts_with(b"\""));
        let Some(text) = json.and_then(|json| serde_json::from_slice::<String>(json).ok()) else {
            return Ok(());
        };
        let types = self.0.get(schema)?.1;
        let has = |names: &[&str]| types.iter().any(|name| names.contains(&name.as_str()));
        let bare = text.trim_start_matches('\u{feff}').trim_ascii_start();
        let is_other_key = (types.len() > 1 || bare.starts_with('"'))
            && serde_json::from_str(bare).is_ok_and(|value| match value {
                Value::String(_) => true,
                Value::Null => has(&["null"]),
                Value::Bool(_) => has(&["boolean"]),
                Value::Number(_) => has(&["int", "long", "float", "double", "decimal", "integer", "number"]),
                Value::Array(_) => has(&["array"]),
                Value::Object(_) => has(&["record", "map", "object"]),
            });
        if !is_other_key && !text.starts_with(['\0', '\x01']) {
            *key = text.into_bytes();
        }
        Ok(())
    }
}

/// Returns the types at the top of an Avro schema or a JSON Schema.
fn type_names(schema: &Value) -> Vec<String> {
    match schema {
        Value::String(name) => vec![name.clone()],
        Value::Array(branches) => branches.iter().flat_map(type_names).collect(),
        _ => ["type", "logicalType", "oneOf", "anyOf"]
            .iter()
            .filter_map(|key| schema.get(key))
            .flat_map(type_names)
            .collect(),
    }
}
