//! The comparison of contract 0.6.

#![expect(unsafe_code, reason = "generated code")]

use exports::millstream::plan::comparison::Guest;
use serde_json::Value;

wit_bindgen::generate!({ path: "../../wit/0.6/plan", world: "compared" });

struct Comparison;

impl Guest for Comparison {
    fn compare(config: String, earlier: String) -> Result<String, String> {
        let config: Value = serde_json::from_str(&config).unwrap_or_default();
        match config["effects"].as_str().unwrap_or("[]") {
            "error" => Err(earlier),
            "trap" => core::arch::wasm32::unreachable(),
            text => Ok(text.to_owned()),
        }
    }
}

export!(Comparison);
