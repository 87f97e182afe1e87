//! The description of contract 0.6.

#![expect(unsafe_code, reason = "generated code")]

use exports::millstream::plan::description::Guest;
use serde_json::Value;

wit_bindgen::generate!({ path: "../../wit/0.6/plan", world: "described" });

struct Description;

impl Guest for Description {
    fn describe(config: String) -> Result<String, String> {
        let config: Value = serde_json::from_str(&config).unwrap_or_default();
        match config["description"].as_str().unwrap_or("{}") {
            "error" => Err("no description".to_owned()),
            "trap" => core::arch::wasm32::unreachable(),
            text => Ok(text.to_owned()),
        }
    }
}

export!(Description);
