//! The schemas that a case puts into the registry of its plugins.

use std::collections::BTreeMap;

use millstream_registry::Guid;
use millstream_runtime::schemas::{MemorySchemas, Schema, SchemaFormat};
use serde::Deserialize;
use serde_json::Value;

/// A version of a subject.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(in crate::cli) struct CaseSchema {
    subject: String,
    /// By default, one more than the id of the schema before it. The first one is 1.
    id: Option<u32>,
    guid: Option<String>,
    #[serde(default)]
    format: SchemaFormat,
    /// An Avro or JSON schema may be written as YAML.
    text: Value,
    /// The texts of all schemas that it needs, by name.
    #[serde(default)]
    references: BTreeMap<String, Value>,
}

/// Returns a registry with the schemas of a case, and an id that is higher than theirs.
pub(in crate::cli) fn registry_of(schemas: &[CaseSchema]) -> Result<(MemorySchemas, u32), String> {
    let text_of = |text: &Value| text.as_str().map_or_else(|| text.to_string(), str::to_owned);
    let (mut registry, mut last, mut highest) = (MemorySchemas::default(), 0, 0);
    for CaseSchema { subject, id, guid, format, text, references } in schemas {
        last = id.unwrap_or(last + 1);
        if i32::try_from(last).is_err() {
            return Err(format!("the id of a schema is at most {}", i32::MAX));
        }
        highest = highest.max(last);
        let parse = |guid: &String| {
            Guid::parse(guid).ok_or_else(|| format!("{guid:?} is not a GUID: write it as a UUID"))
        };
        let guid = guid.as_ref().map(parse).transpose()?.map(|Guid(bytes)| bytes);
        let references = references.iter().map(|(name, text)| (name.clone(), text_of(text))).collect();
        let number = registry.find_version(subject, None).map_or(1, |latest| latest.number + 1);
        registry.add(
            subject,
            number,
            Schema { id: last, format: *format, text: text_of(text), references, write_rule: None },
            guid,
        );
    }
    Ok((registry, highest + 1))
}
