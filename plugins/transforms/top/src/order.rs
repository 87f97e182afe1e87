//! The order of rows, as bytes that a store sorts.

use millstream_sdk::prelude::*;
use millstream_sdk::{Decimal, Number, json_number, json_text};
use serde::{Deserialize, Serialize};

#[derive(Deserialize, Serialize, ConfigSchema)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "an entry of `order` is not FIELD, {asc: FIELD} or {desc: FIELD}"
)]
pub(crate) enum Criterion {
    Field(String),
    Ascending { asc: String },
    Descending { desc: String },
}

impl Criterion {
    pub(crate) fn path(&self) -> &str {
        let (Self::Field(path) | Self::Ascending { asc: path } | Self::Descending { desc: path }) = self;
        path
    }

    /// Returns the place of a value. No place begins another one, and null is the last in both directions.
    pub(crate) fn place(&self, json: &str) -> Result<Vec<u8>> {
        let number = json_number(json).and_then(|text| Number::parse(&text).map(Decimal::from));
        let place = match (json, number) {
            ("null", _) => return Ok(vec![u8::MAX]),
            ("false" | "true", _) => vec![1, u8::from(json == "true")],
            (_, Some(number)) => [vec![2], number.order()].concat(),
            // UTF-8 has no byte 255.
            _ if json.starts_with('"') => [3]
                .into_iter()
                .chain(json_text(json)?.unwrap_or_default().bytes().map(|byte| byte + 1))
                .chain([0])
                .collect(),
            _ => {
                return Err(format!(
                    "{} is not a number, text or boolean, so it can't be sorted",
                    self.path()
                )
                .into());
            }
        };
        let is_descending = matches!(self, Self::Descending { .. });
        Ok(place.into_iter().map(|byte| if is_descending { !byte } else { byte }).collect())
    }
}
