//! The options `version` and `key_version`.

use millstream_sdk::schema::{ConfigSchema, Schema};
use serde::Deserialize;
use serde_json::Value;

/// The version of a subject whose shape all records get.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq)]
#[serde(try_from = "Value")]
pub(crate) enum Wanted {
    Number(u32),
    Latest,
    /// Each record keeps the shape of its own schema.
    Writer,
}

impl TryFrom<Value> for Wanted {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        match (value.as_str(), value.as_u64().and_then(|number| u32::try_from(number).ok())) {
            (Some("latest"), _) => Ok(Self::Latest),
            (Some("writer"), _) => Ok(Self::Writer),
            (_, Some(number @ 1..)) => Ok(Self::Number(number)),
            _ => Err(format!("{value} is not a version: write a number from 1, `latest` or `writer`")),
        }
    }
}

impl ConfigSchema for Wanted {
    const SCHEMA: Schema =
        Schema::Text(r#""anyOf":[{"type":"integer","minimum":1},{"enum":["latest","writer"]}]"#);
}
