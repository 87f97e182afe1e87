//! The export of contract 0.6.

#![expect(unsafe_code, reason = "generated code")]

use conformance_calls::config;
use exports::millstream::copies::tables::{Feed, Guest, Table};
use serde_json::{Value, json};

wit_bindgen::generate!({ path: "../../wit/0.6/copies", world: "copier" });

struct Tables;

impl Guest for Tables {
    fn captured() -> Vec<Table> {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let table = |of: &Value| Table { schema: text(&of[0]), name: text(&of[1]), topic: text(&of[2]) };
        config()["captured"].as_array().into_iter().flatten().map(table).collect()
    }

    fn refusal(feeds: Vec<Feed>) -> Result<Option<String>, String> {
        let shown = |Feed { table, sequence, other_sink }| {
            json!([table.schema, table.name, table.topic, sequence.is_some(), other_sink])
        };
        let text = feeds.into_iter().map(shown).collect::<Value>().to_string();
        match config()["refusal"].as_str() {
            Some("refuse") => Ok(Some(text)),
            Some("error") => Err(text),
            Some("trap") => core::arch::wasm32::unreachable(),
            _ => Ok(None),
        }
    }
}

export!(Tables);
