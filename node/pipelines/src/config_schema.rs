//! The JSON Schema of a plugin's `config:`, which the plugin carries in a custom section.

use indexmap::IndexMap;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use wasm_encoder::{CustomSection, Section as _};
use wasmparser::{Parser, Payload};

const SECTION: &str = "millstream:config-schema";

/// A key of a plugin's `config`.
#[derive(Debug, Serialize)]
pub struct Setting {
    pub name: String,
    pub description: String,
}

/// Returns the last section with a schema, in the component or in one of its modules.
fn text(plugin: &[u8]) -> Option<&[u8]> {
    let sections =
        Parser::new(0).parse_all(plugin).map_while(Result::ok).filter_map(|payload| match payload {
            Payload::CustomSection(section) if section.name() == SECTION => Some(section.data()),
            _ => None,
        });
    sections.filter(|text| !text.is_empty()).last()
}

/// Returns the schema, unless the plugin has none that is a JSON object.
pub fn read(plugin: &[u8]) -> Option<Map<String, Value>> {
    serde_json::from_slice(text(plugin)?).ok()
}

/// Returns the keys that the schema describes, in its order.
pub fn settings(plugin: &[u8]) -> Vec<Setting> {
    #[derive(Deserialize)]
    struct Object {
        properties: IndexMap<String, Value>,
    }
    let object = text(plugin).and_then(|text| serde_json::from_slice::<Object>(text).ok());
    let setting = |(name, schema): (String, Value)| Setting {
        name,
        description: schema["description"].as_str().unwrap_or_default().to_owned(),
    };
    object.into_iter().flat_map(|object| object.properties).map(setting).collect()
}

/// Adds a schema to a plugin. It takes the place of one that the plugin has.
pub fn add(plugin: &mut Vec<u8>, schema: &str) -> Result<(), serde_json::Error> {
    serde_json::from_str::<Map<String, Value>>(schema)?;
    if text(plugin) != Some(schema.as_bytes()) {
        CustomSection { name: SECTION.into(), data: schema.as_bytes().into() }.append_to(plugin);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_schema_counts_and_keeps_its_order() {
        let mut plugin =
            wat::parse_str(r#"(component (core module (@custom "millstream:config-schema" "")))"#).unwrap();
        assert_eq!(read(&plugin), None);
        assert!(add(&mut plugin, "[]").is_err());
        add(&mut plugin, r#"{"properties": {"old": {}}}"#).unwrap();
        add(&mut plugin, r#"{"properties": {"z": {"description": "Last"}, "a": true}}"#).unwrap();
        let settings: Vec<_> = settings(&plugin).into_iter().map(|key| (key.name, key.description)).collect();
        assert_eq!(settings, [("z".into(), "Last".into()), ("a".into(), String::new())]);
        assert_eq!(read(b"not WebAssembly"), None);
    }
}
