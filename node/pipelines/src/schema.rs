//! The JSON Schema of pipeline files, with the `config:` of each plugin.

mod variables;

use std::collections::BTreeMap;

use millstream_builtin::BUILTINS;
use millstream_runtime::pipeline::{BUILTIN, json_schema};
use serde_json::{Map, Value, json};

use crate::config_schema;

/// The schemas of plugins, and the texts by which a pipeline file refers to the plugins.
#[derive(Debug, Default)]
pub struct PluginSchemas {
    /// By the plugin's `file:`.
    pub schemas: BTreeMap<String, Map<String, Value>>,
    /// The `file:` of each name that may follow `plugin:`.
    pub files: BTreeMap<String, String>,
}

impl PluginSchemas {
    /// Returns the schemas of the plugins that ship with this binary.
    pub fn of_builtins() -> Self {
        let mut plugins = Self::default();
        for builtin in &BUILTINS {
            if let Some(mut schema) = config_schema::read(&builtin.component()) {
                schema.insert(
                    "description".to_owned(),
                    format!("{}: {}", builtin.role, builtin.description).into(),
                );
                plugins.schemas.insert(builtin.reference(), schema);
            }
            plugins.files.insert(builtin.reference(), builtin.reference());
        }
        plugins
    }

    /// Returns the schema of a pipeline file that uses these plugins.
    pub fn into_schema(self) -> Value {
        let mut whole = json_schema();
        refer_to_configs(&mut whole);
        let definitions = &mut whole["$defs"];
        definitions["pluginName"]["examples"] = self.files.keys().cloned().collect();
        let (mut by_name, mut by_file) = (Vec::new(), Vec::new());
        for (file, mut schema) in self.schemas {
            let name = match file.strip_prefix(BUILTIN) {
                Some(name) => format!("config-{name}"),
                None => format!("config-{}", by_file.len()),
            };
            // References inside the plugin's schema then start from that schema.
            if schema.contains_key("$defs") || schema.contains_key("definitions") {
                schema.entry("$id").or_insert_with(|| format!("urn:millstream:{name}").into());
            }
            let rule = |key: &str, values: Vec<&String>| {
                json!({
                    "if": { "required": [key], "properties": { key: { "enum": values } } },
                    "then": { "properties": { "config": { "$ref": format!("#/$defs/{name}") } } },
                })
            };
            by_name.push(rule(
                "plugin",
                self.files.iter().filter(|pair| *pair.1 == file).map(|pair| pair.0).collect(),
            ));
            by_file.push(rule("file", vec![&file]));
            definitions[name] = schema.into();
        }
        definitions["configOfPlugin"] = json!({ "allOf": by_name });
        definitions["configOfFile"] = json!({ "allOf": by_file });
        variables::allow(&mut whole);
        whole
    }
}

/// Finds each object with a plugin and a `config`, and makes the one depend on the other.
fn refer_to_configs(schema: &mut Value) {
    match schema {
        Value::Array(items) => items.iter_mut().for_each(refer_to_configs),
        Value::Object(members) => members.values_mut().for_each(refer_to_configs),
        _ => {}
    }
    for (key, rules) in [("plugin", "#/$defs/configOfPlugin"), ("file", "#/$defs/configOfFile")] {
        if schema["properties"]["config"].is_object() && schema["properties"][key].is_object() {
            schema["allOf"] = json!([{ "$ref": rules }]);
        }
    }
}
