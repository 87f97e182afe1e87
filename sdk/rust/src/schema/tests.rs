//! Tests that derived schemas describe what serde reads.

#![allow(dead_code, reason = "the types are only described")]

use serde::Deserialize;
use serde_json::json;

use super::*;
use crate::ConfigSchema;

#[derive(Deserialize, ConfigSchema)]
#[serde(rename_all = "kebab-case")]
enum Late {
    DropSilently,
    #[serde(alias = "refuse")]
    Reject,
}

#[test]
fn a_struct_has_serdes_names_and_defaults() {
    #[derive(Deserialize, ConfigSchema)]
    #[serde(deny_unknown_fields, rename_all = "camelCase")]
    struct Config {
        /// The "first" \ line,
        /// and the second.
        min_status: u16,
        #[serde(default, rename = "in", alias = "among")]
        one_of: Vec<bool>,
        r#type: Option<Late>,
        #[serde(deserialize_with = "crate::units::bytes")]
        size: usize,
        #[serde(skip)]
        cache: u8,
    }
    let list = json!({"type": "array", "items": {"type": "boolean"}});
    let expected = json!({
        "type": "object",
        "additionalProperties": false,
        "required": ["minStatus", "size"],
        "properties": {
            "minStatus": {"description": "The \"first\" \\ line, and the second.", "type": "integer", "minimum": 0},
            "in": list,
            "among": list,
            "type": {"anyOf": [{"enum": ["drop-silently", "reject", "refuse"]}, {"type": "null"}]},
            "size": {"anyOf": [{"type": "integer", "minimum": 0}, {"type": "string"}]},
        },
    });
    assert_eq!(Config::SCHEMA.to_json(), expected);
}

#[test]
fn enums_with_data_are_choices() {
    #[derive(Deserialize, ConfigSchema)]
    #[serde(rename_all = "snake_case")]
    enum Function {
        Count,
        SumOf(String),
    }
    #[derive(Deserialize, ConfigSchema)]
    #[serde(untagged)]
    enum Group {
        Whole(String),
        Start { first: bool },
    }
    let text = json!({"type": "string"});
    let sum =
        json!({"type": "object", "properties": {"sum_of": text}, "required": ["sum_of"], "maxProperties": 1});
    assert_eq!(Function::SCHEMA.to_json(), json!({"anyOf": [{"enum": ["count"]}, sum]}));
    let start =
        json!({"type": "object", "properties": {"first": {"type": "boolean"}}, "required": ["first"]});
    assert_eq!(Group::SCHEMA.to_json(), json!({"anyOf": [text, start]}));
}

#[test]
fn any_value_is_accepted_where_the_form_is_unknown() {
    #[derive(Deserialize, ConfigSchema)]
    #[serde(tag = "kind")]
    enum Tagged {
        A { b: u8 },
    }
    #[derive(Deserialize, ConfigSchema, Default)]
    #[serde(default)]
    struct Config {
        address: Vec<std::net::IpAddr>,
        #[schema(Any)]
        children: Vec<Config>,
        #[serde(flatten)]
        rest: BTreeMap<String, u8>,
    }
    let any = Any::SCHEMA.to_json();
    assert_eq!(Tagged::SCHEMA.to_json(), any);
    let expected = json!({"type": "object", "properties": {"address": any, "children": any}});
    assert_eq!(Config::SCHEMA.to_json(), expected);
    assert_eq!(Of::<std::net::IpAddr>::SECTION.length(), 0);
    assert_eq!(&Of::<bool>::SECTION.bytes(), br#"{"type":"boolean"}"#);
}
