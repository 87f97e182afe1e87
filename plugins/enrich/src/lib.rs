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

mod key_form;

use key_form::{FieldKey, KeyForm};
use millstream_sdk::description::{Description, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::{Decimal, Expected, FieldPath, JsonObject, check_json_nesting};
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
    /// A key that can be in the table, if its keys are objects.
    fitting_key: Expected,
    /// Unknown until a key is missing in a table that has others.
    form: Option<KeyForm>,
    has_warned: bool,
}

#[millstream_sdk::describe]
fn description(config: Config) -> Result<Description> {
    Ok(Description {
        keeps_records: !matches!(config.missing, Missing::Drop),
        looks_up: Some(config.table),
        keeps_time: true,
        reads: Reads::Json,
        ..Description::default()
    })
}

#[transform]
impl Transform for Enrich {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let table = State::open(&config.table)?;
        let key = config.by.as_deref().map_or_else(|| Expected::named("a key"), Expected::field);
        let fitting_key =
            Expected::named(format!("a JSON object as its key, like the keys of table {:?}", config.table));
        Ok(Self { config, table, key, fitting_key, form: None, has_warned: false })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        if record.value().is_none() {
            out.keep(&record);
            return Ok(());
        }
        let mut object = record.json_object()?;
        let (by, own) = match &self.config.by {
            Some(path) => (key_in(&mut object, path)?, None),
            None => (None, record.key()),
        };
        let key = by.as_ref().map(|by| by.plain.as_bytes()).or(own);
        self.key.note(key.is_some());
        let value = key.map_or(Ok(None), |key| self.look_up(key, by.as_ref()))?;
        let field = self.config.field.as_ref().unwrap_or(&self.config.table);
        match (value, self.config.missing) {
            (Some(value), _) => set(&mut object, field, &value)?,
            (None, Missing::Keep) => object.set(field, &())?,
            (None, Missing::Drop) => return Ok(()),
            (None, Missing::Reject) => {
                let key = key.map_or("null".into(), String::from_utf8_lossy);
                return Err(Error::reject(format!("table {:?} has no key {key}", self.config.table)));
            }
        }
        out.record(&record).value(&object).emit()
    }
}

impl Enrich {
    /// Returns the value of a key. If the table's keys are objects with one field, `field` can be its value.
    fn look_up(&mut self, key: &[u8], field: Option<&FieldKey>) -> Result<Option<Bytes>> {
        if let Some(value) = self.table.get(key)? {
            self.fitting_key.note(true);
            return Ok(Some(value));
        }
        self.find_form()?;
        match (&self.form, field) {
            (Some(KeyForm::OneValue(before, behind)), Some(field)) => {
                self.fitting_key.note(true);
                let mut values = field
                    .spellings()
                    .into_iter()
                    .map(|json| self.table.get(format!("{before}{json}{behind}")));
                return values.find_map(Result::transpose).transpose();
            }
            (Some(KeyForm::Plain), Some(FieldKey { plain, json }))
                if json != plain && !json.starts_with('"') =>
            {
                return self.table.get(json.as_str());
            }
            (Some(KeyForm::OneValue(before, _)), None) if before.is_empty() => {}
            (Some(KeyForm::OneValue(..) | KeyForm::SeveralFields), _) => {
                self.fitting_key.note(key.starts_with(b"{"));
            }
            (Some(KeyForm::Plain) | None, _) => {}
        }
        Ok(None)
    }

    /// Takes the form from the table's first key. Logs once if there is none: the host has no other sign of a table that
    /// the stage does not declare.
    fn find_form(&mut self) -> Result<()> {
        if self.form.is_none() {
            self.form = self.table.scan("")?.next().transpose()?.map(|(key, _)| KeyForm::of(&key));
        }
        if self.form.is_none() && !self.has_warned {
            self.has_warned = true;
            log::warn(format!(
                "table {0:?} is empty: if the stage has no table of this name, add `tables: {{{0}: TOPIC}}` to it",
                self.config.table
            ));
        }
        Ok(())
    }
}

/// Returns the key that a field has.
fn key_in(object: &mut JsonObject<'_>, path: &str) -> Result<Option<FieldKey>> {
    let mut found = None;
    let mut count = 0;
    object.change_path(path, |object, name| {
        count += 1;
        found = found.take().or_else(|| object.get(name).map(str::to_owned));
        Ok(())
    })?;
    // Among several fields, a direct one counts.
    if count > 1
        && let Ok(path) = FieldPath::new(path)
    {
        found = path.all(object.to_string().as_bytes())?.first().map(|json| (*json).to_owned());
    }
    let Some(json) = found.filter(|json| json != "null") else { return Ok(None) };
    if json.starts_with(['{', '[']) {
        return Err(Error::reject(format!("{path} is neither text nor a number, so it can't be a key")));
    }
    let plain = match json.starts_with('"') {
        true => serde_json::from_str(&json)?,
        false => Decimal::parse(&json).map_or_else(|| json.clone(), |number| number.to_string()),
    };
    Ok(Some(FieldKey { plain, json }))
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
