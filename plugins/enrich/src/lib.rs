//! Adds the value of a table to each record.
//!
//! ```yaml
//! tables: {customers: customers}    # of the stage: a name, and the topic
//! config:
//!   table: customers
//!   by: customer_id       # the field that has the key in the table; without it, the record's key
//!   as: customer          # the field that gets the value; by default it has the table's name
//!   missing: keep         # records without a value get null there (the default); or `drop` or `reject` them
//! ```
//!
//! All other fields keep their bytes and their order. A value of the table that is not JSON becomes a string. A record whose
//! value is null is unchanged.

use std::borrow::Cow;

use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::{Decimal, Expected, JsonObject, check_json_nesting};
use serde::Deserialize;

/// The pipeline's `config:`.
#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The name of the table in the stage's `tables`.
    table: String,
    /// The field that has the key in the table; the record's key by default.
    by: Option<String>,
    /// The field that gets the value; by default it has the table's name.
    #[serde(rename = "as")]
    field: Option<String>,
    /// "keep", the default, "drop" or "reject": records that the table has no value for.
    #[serde(default)]
    missing: Missing,
}

/// Decides what happens to records whose key the table does not have.
#[derive(Clone, Copy, Debug, Default, Deserialize, ConfigSchema)]
#[serde(rename_all = "lowercase")]
enum Missing {
    #[default]
    Keep,
    Drop,
    Reject,
}

struct Enrich {
    config: Config,
    table: State<Bytes>,
    /// The field `by`, or else the record's key.
    key: Expected,
    /// True after a key was missing.
    is_checked: bool,
}

#[transform]
impl Transform for Enrich {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let table = State::open(&config.table)?;
        let key = config.by.as_deref().map_or_else(|| Expected::named("a key"), Expected::field);
        Ok(Self { config, table, key, is_checked: false })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if record.value().is_none() {
            out.keep(&record);
            return Ok(());
        }
        let mut object = record.json_object()?;
        let key: Option<Cow<'_, [u8]>> = match &self.config.by {
            Some(path) => key_in(&mut object, path)?.map(|key| key.into_bytes().into()),
            None => record.key().map(Cow::Borrowed),
        };
        self.key.note(key.is_some());
        let value = key.as_deref().map_or(Ok(None), |key| self.table.get(key))?;
        if value.is_none() {
            self.warn_if_empty()?;
        }
        let field = self.config.field.as_ref().unwrap_or(&self.config.table);
        match (value, self.config.missing) {
            (Some(value), _) => set(&mut object, field, &value)?,
            (None, Missing::Keep) => object.set(field, &())?,
            (None, Missing::Drop) => return Ok(()),
            (None, Missing::Reject) => {
                let key = key.as_deref().map_or("null".into(), String::from_utf8_lossy);
                return Err(Error::reject(format!("table {:?} has no key {key}", self.config.table)));
            }
        }
        out.record(&record).value(&object).emit()
    }
}

impl Enrich {
    /// Logs once if the first missing key has an evident cause. The host has no other sign of a table that the stage does
    /// not declare.
    fn warn_if_empty(&mut self) -> Result<()> {
        if !self.is_checked && self.table.scan("")?.next().is_none() {
            log::warn(format!(
                "table {0:?} is empty: if the stage has no table of this name, add `tables: {{{0}: TOPIC}}` to it",
                self.config.table
            ));
        }
        self.is_checked = true;
        Ok(())
    }
}

/// Returns the key that a field has: text as it is, and a number in its shortest form, as builtin:rekey writes it.
fn key_in(object: &mut JsonObject<'_>, path: &str) -> Result<Option<String>> {
    let mut found = None;
    object.change_path(path, |object, name| {
        found = found.take().or_else(|| object.get(name).map(str::to_owned));
        Ok(())
    })?;
    match found {
        Some(json) if json.starts_with('"') => Ok(Some(serde_json::from_str(&json)?)),
        Some(json) if json.starts_with(['{', '[']) => {
            Err(Error::reject(format!("{path} is neither text nor a number, so it can't be a key")))
        }
        Some(json) if json == "null" => Ok(None),
        found => Ok(found.map(|json| Decimal::parse(&json).map_or(json, |number| number.to_string()))),
    }
}

/// Sets a field to JSON, or to a string of other text.
fn set(object: &mut JsonObject<'_>, field: &str, value: &[u8]) -> Result<()> {
    let text = std::str::from_utf8(value)
        .map_err(|_| Error::reject("the value in the table is not text, so it can't be a part of JSON"))?;
    object.set_json(field, text).or_else(|_| {
        check_json_nesting(value)?;
        object.set(field, text)
    })
}

#[cfg(test)]
mod tests;
