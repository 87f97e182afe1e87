//! Tests of Avro through the crate's public API.

mod codec;
mod compatibility;
mod random;
mod resolution;
mod schemas;

use crate::{Format, Schema};

/// Parses a schema in which `'` stands for `"`.
fn schema(text: &str) -> Schema {
    Schema::parse(Format::Avro, &text.replace('\'', "\""), &[])
        .unwrap_or_else(|error| panic!("{text}: {error}"))
}

/// Returns a record `R` whose fields are `name: type` or `name: type, 'attribute': value`.
fn record(fields: &[&str]) -> String {
    let field = |field: &&str| {
        let (name, rest) = field.split_once(": ").unwrap();
        format!("{{'name': '{name}', 'type': {rest}}}")
    };
    format!(
        "{{'type': 'record', 'name': 'R', 'fields': [{}]}}",
        Vec::from_iter(fields.iter().map(field)).join(",")
    )
}

fn decoded(schema: &Schema, payload: &[u8]) -> Result<String, String> {
    let mut json = Vec::new();
    schema.decode(&[], payload, &mut json).map_err(|error| error.to_string())?;
    Ok(String::from_utf8(json).unwrap())
}

fn encoded(schema: &Schema, json: &str) -> Result<Vec<u8>, String> {
    let mut payload = Vec::new();
    schema.encode(&[], json.as_bytes(), &mut payload).map_err(|error| error.to_string())?;
    Ok(payload)
}
