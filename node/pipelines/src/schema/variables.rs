//! Lets a JSON Schema accept `${NAME}` wherever it accepts a scalar. Editors see a file before its variables are replaced.

use millstream_base::gather::Gather as _;
use serde_json::{Map, Value, json};

/// The pattern of a text with a variable.
const VARIABLE: &str = r"\$\{[a-zA-Z_]";

/// Changes a schema and its subschemas. Conditions (`if`, `not`) stay as they are.
pub(super) fn allow(schema: &mut Value) {
    let Value::Object(schema) = schema else { return };
    for (keyword, value) in schema.iter_mut() {
        match (keyword.as_str(), value) {
            ("properties" | "patternProperties" | "$defs" | "definitions", Value::Object(named)) => {
                named.values_mut().for_each(allow);
            }
            ("oneOf" | "anyOf" | "allOf" | "prefixItems" | "items", Value::Array(listed)) => {
                listed.iter_mut().for_each(allow);
            }
            ("additionalProperties" | "propertyNames" | "items" | "then" | "else", one) => allow(one),
            _ => {}
        }
    }
    // A variable matches each alternative that can be a scalar, but `oneOf` allows only one match.
    let alternatives = schema.get("oneOf").and_then(Value::as_array);
    let scalars = alternatives.into_iter().flatten().filter(|of| may_be_scalar(of)).count();
    if scalars > 1 && !schema.contains_key("anyOf") {
        let alternatives = schema.remove("oneOf").unwrap_or_default();
        schema.insert("anyOf".to_owned(), alternatives);
    }
    allow_in_scalar(schema);
}

fn allow_in_scalar(schema: &mut Map<String, Value>) {
    if schema.contains_key("enum") || schema.contains_key("const") {
        if !schema.contains_key("anyOf") {
            let keywords = ["type", "enum", "const"].into_iter();
            let listed: Map<String, Value> =
                keywords.filter_map(|key| Some((key.to_owned(), schema.remove(key)?))).gather();
            schema.insert("anyOf".to_owned(), json!([listed, { "type": "string", "pattern": VARIABLE }]));
        }
        return;
    }
    let mut types = types_of(schema.get("type"));
    if let Some(Value::String(pattern)) = schema.get_mut("pattern") {
        *pattern = format!("{pattern}|{VARIABLE}");
    } else if types.iter().any(is_scalar) && !types.contains(&json!("string")) {
        types.push(json!("string"));
        schema.insert("type".to_owned(), Value::Array(types));
        schema.insert("pattern".to_owned(), json!(VARIABLE));
    }
}

fn may_be_scalar(schema: &Value) -> bool {
    match schema.get("type") {
        None => schema.get("required").is_none(),
        types => types_of(types).iter().any(is_scalar),
    }
}

fn types_of(types: Option<&Value>) -> Vec<Value> {
    match types {
        Some(Value::Array(types)) => types.clone(),
        one => one.into_iter().cloned().collect(),
    }
}

fn is_scalar(name: &Value) -> bool {
    matches!(name.as_str(), Some("string" | "integer" | "number" | "boolean"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_scalar_accepts_a_variable() {
        let check = |before: Value, after: Value| {
            let mut schema = json!({"properties": {"type": before}});
            allow(&mut schema);
            assert_eq!(schema, json!({"properties": {"type": after}}));
        };
        let number = json!({"type": ["integer", "string"], "pattern": VARIABLE});
        let choice = json!({"anyOf": [{"enum": ["a"]}, {"type": "string", "pattern": VARIABLE}]});
        check(json!({"type": "integer"}), number.clone());
        check(json!({"enum": ["a"]}), choice.clone());
        check(json!({"pattern": "^a$"}), json!({"pattern": format!("^a$|{VARIABLE}")}));
        check(json!({"oneOf": [{"type": "integer"}, {"enum": ["a"]}]}), json!({"anyOf": [number, choice]}));
        for same in [json!({"type": "string"}), json!({"type": "object"}), json!({"if": {"enum": ["a"]}})] {
            check(same.clone(), same);
        }
    }
}
