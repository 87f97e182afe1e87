//! The export of contract 0.6.

#![expect(unsafe_code, reason = "generated code")]

use conformance_calls::config;
use exports::millstream::copies::tables::{Column, Feed, Guest, Table};
use serde_json::{Value, json};

wit_bindgen::generate!({ path: "../../wit/0.6/copies", world: "copier" });

struct Tables;

impl Guest for Tables {
    fn captured() -> Vec<Table> {
        let table = |of: &Value| Table { schema: text(&of[0]), name: text(&of[1]), topic: text(&of[2]) };
        config()["captured"].as_array().into_iter().flatten().map(table).collect()
    }

    fn columns(table: Table) -> Result<Vec<Column>, String> {
        let column =
            |of: &Value| Column { name: text(&of[0]), sql_type: text(&of[1]), is_key: of[2] == true };
        match config()["columns"].as_str() {
            Some("error") => Err(format!("no columns of {}", table.name)),
            Some("trap") => core::arch::wasm32::unreachable(),
            _ => Ok(config()["columns"].as_array().into_iter().flatten().map(column).collect()),
        }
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

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

export!(Tables);
