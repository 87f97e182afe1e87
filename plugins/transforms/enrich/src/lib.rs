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

use std::borrow::Cow;

use change_fields::envelope::Envelopes;
use key_form::{FieldKey, KeyForm, KeyForms};
use millstream_sdk::description::{Description, NUMBER_HEADER, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::state::Bytes;
use millstream_sdk::{Decimal, Expected, FieldPath, JsonFields, JsonObject, check_json_nesting, json_text};
use millstream_value::twins;
use record_identity::ignores_quotes;
use serde::Deserialize;

/// With this before a key, the host finds the row of any equal key.
const EQUAL: &[u8] = b"\xff\0millstream.equal ";

/// The pipeline's `config:`.
#[derive(Debug, Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The name of the table in the stage's `tables`.
    table: String,
    /// The field that has the key in the table: a text, a number or a boolean. 7.0 finds the key `7`, and `{"id":7}` in
    /// a captured table. Default: the record's key.
    by: Option<String>,
    /// The field that gets the value. It is replaced if the record has it. Default: the table's name.
    #[serde(rename = "as")]
    field: Option<String>,
    /// The handling of a record that the table has no value for. `keep` sets the field to null. Default: `keep`.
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
    /// True if the table's first key is an object. Unknown until a key is missing in a table that has others.
    has_objects: Option<bool>,
    forms: KeyForms,
    /// Finds the field `by` in later records.
    by: Option<JsonFields>,
    /// The call in which `forms` was updated. The table can change between two calls.
    updated_in: Option<u64>,
    /// The last answer of [`Self::mark_of_table`], and the number of its call.
    equal_keys: Option<(u64, Option<Mark>)>,
    envelopes: Envelopes,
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
        let mut fields = JsonFields::default();
        let by = config.by.as_deref().is_some_and(|by| fields.add(by).is_ok()).then_some(fields);
        Ok(Self {
            by,
            config,
            table,
            key,
            fitting_key,
            has_objects: None,
            forms: KeyForms::new(),
            updated_in: None,
            equal_keys: None,
            envelopes: Envelopes::new()?,
            has_warned: false,
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        self.prefetch(&record)?;
        if record.value().is_none() {
            out.keep(&record);
            return Ok(());
        }
        let mut object = record.json_object()?;
        let (nested, field_of_stage);
        let (by, own) = match &self.config.by {
            Some(name) if name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') => {
                (key_of(object.get(name), name)?, None)
            }
            Some(path) => {
                nested = nested_field(&mut object, path)?;
                (key_of(nested.as_deref(), path)?, None)
            }
            None => {
                field_of_stage = field_in_key(&record);
                match &field_of_stage {
                    Some(json) => (Some(FieldKey::new(json)?), None),
                    None => (None, record.key()),
                }
            }
        };
        let key = by.as_ref().map(|by| by.plain.as_bytes()).or(own);
        self.key.note(key.is_some());
        let value = key.map_or(Ok(None), |key| self.look_up(key, by.as_ref()))?;
        let value = value.filter(|value| !self.envelopes.is_delete(value));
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

/// What the host says about the keys of a table.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    PlainKeys,
    /// Other partitions may have other keys.
    PlainPartition,
    OtherKeys,
    /// A query or a stage's `by` writes them. The host checks each row whose key has another spelling.
    OfStage,
    /// Totals write them, so a key in braces may be a text, too.
    OfTotals,
}

impl Enrich {
    /// Reads the rows of the next records together, if their keys are texts or digits.
    fn prefetch(&self, record: &Record<'_>) -> Result<()> {
        let Some(by) = &self.by else { return Ok(()) };
        self.table.prefetch(record, |next, read| {
            // An array is rejected without a look-up, and its key may belong to another partition.
            let Some([b'{', ..]) = next.value else { return };
            let mut found = [None];
            let (Ok(()), [Some(json)]) = (by.find_into(next.value, &mut found), found) else { return };
            match json_text(json) {
                Ok(Some(text)) => read(text.as_bytes()),
                _ if json.bytes().all(|byte| byte.is_ascii_digit()) => read(json.as_bytes()),
                _ => {}
            }
        })
    }

    /// Returns the value of a key. If the table's keys are objects with one field, `field` can be its value.
    fn look_up(&mut self, key: &[u8], field: Option<&FieldKey<'_>>) -> Result<Option<Bytes>> {
        // A row with the same bytes may have its columns in another order.
        let is_composite = field.is_none() && key.starts_with(b"[");
        if is_composite && matches!(self.mark_of_table()?, Some(Mark::OtherKeys | Mark::OfStage)) {
            return self.table.get([EQUAL, key].concat());
        }
        if let Some(field) = field
            && field.json.starts_with('"')
            && self.may_be_other_group(key)?
        {
            return self.get_typed(field.json);
        }
        if let Some(value) = self.table.get(key)? {
            self.fitting_key.note(true);
            return Ok(Some(value));
        }
        self.read_first_key()?;
        // The other partitions of a partitioned table may have rows.
        if self.has_objects.is_none() && !self.has_equal_keys(false)? {
            return Ok(None);
        }
        let call = self.table.call_number();
        if self.updated_in.replace(call) != Some(call) {
            self.forms.update(&self.table)?;
        }
        let mut value = match (self.mark_of_table()?, field) {
            (Some(Mark::OfTotals), _) => None,
            (Some(Mark::OfStage), None) if self.forms.known.iter().any(|form| form.name.is_none()) => None,
            (Some(Mark::OfStage), Some(field)) => self.get_object(field)?,
            (_, Some(field)) => self.get_field(field)?,
            (_, None) => self.get_own_key(key)?,
        };
        let decimal = str::from_utf8(key).ok().filter(|_| field.is_none() && value.is_none());
        let decimal = decimal.filter(|key| key.contains('.') && Decimal::parse(key).is_some());
        let is_json = decimal.is_some() || (field.is_none() && matches!(key, [b'[' | b'{' | b'"', ..]));
        if value.is_none() && (field.is_some() || !key.is_empty()) && self.has_equal_keys(is_json)? {
            value = match field {
                Some(field) => self.get_typed(field.json)?,
                None => self.table.get([EQUAL, key].concat())?,
            };
            if let Some(key) = decimal.filter(|_| value.is_none() && ignores_quotes()) {
                self.check_padded(key)?;
            }
        }
        if self.has_objects == Some(true) {
            let has_form = field.is_some() && !self.forms.known.is_empty();
            self.fitting_key.note(has_form || value.is_some() || key.starts_with(b"{"));
        }
        Ok(value)
    }

    /// True if the row with the bytes of a text as its key can belong to a value that is not this text.
    fn may_be_other_group(&mut self, text: &[u8]) -> Result<bool> {
        if !twins::spells_value(text) && !twins::is_shared(text) {
            return Ok(false);
        }
        Ok(self.mark_of_table()?.is_some_and(|mark| mark == Mark::OfTotals || text == b"null"))
    }

    /// Returns the row of any key that equals a value. In an object, that keeps its type. A whole key like `1.10` has none.
    fn get_typed(&self, json: &str) -> Result<Option<Bytes>> {
        self.table.get([EQUAL, br#"{"schema":null,"payload":"#, json.as_bytes(), b"}"].concat())
    }

    /// Rejects a record whose key would find a row if it were a number, but finds none as a text.
    fn check_padded(&self, key: &str) -> Result<()> {
        if self.get_typed(key)?.is_none() {
            return Ok(());
        }
        Err(Error::reject(format!(
            "table {:?} has the key {key} only with other zeros at its end, and a key does not tell if it is a number or a \
             text: name its field in `by`",
            self.config.table
        )))
    }

    /// True if the host can find a row by another key than its own. It never can under the legacy rules. A key that `is_json`
    /// can have another spelling than the table's plain keys.
    fn has_equal_keys(&mut self, is_json: bool) -> Result<bool> {
        Ok(self.mark_of_table()?.is_some_and(|mark| mark != Mark::PlainKeys || is_json))
    }

    fn mark_of_table(&mut self) -> Result<Option<Mark>> {
        let call = self.table.call_number();
        let mark = match self.equal_keys {
            Some((asked_in, mark)) if asked_in == call => mark,
            _ => self.table.scan(EQUAL)?.next().transpose()?.map(|(_, mark)| match &mark[..] {
                b"" => Mark::PlainKeys,
                b"0" => Mark::PlainPartition,
                b"stage" => Mark::OfStage,
                b"totals" => Mark::OfTotals,
                _ => Mark::OtherKeys,
            }),
        };
        self.equal_keys = Some((call, mark));
        Ok(mark)
    }

    /// Tries the other spellings of a field's value.
    fn get_field(&self, field: &FieldKey<'_>) -> Result<Option<Bytes>> {
        let is_unusual_number = !field.json.starts_with('"') && field.json != field.plain;
        let as_written = is_unusual_number.then(|| self.table.get(field.json));
        let others = self.forms.known.iter().map(|form| form.get(&self.table, field));
        as_written.into_iter().chain(others).find_map(Result::transpose).transpose()
    }

    /// Tries a field's value as it is in the objects of a query, which saves a search in the host's index.
    fn get_object(&self, field: &FieldKey<'_>) -> Result<Option<Bytes>> {
        let mut objects = self.forms.known.iter().filter(|form| form.name.is_some());
        objects.find_map(|form| form.get_unpadded(&self.table, field).transpose()).transpose()
    }

    /// Tries the other spellings of a record's key. An object equals only those with the same field.
    fn get_own_key(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let Ok(key) = str::from_utf8(key) else { return Ok(None) };
        let is_json = key.starts_with(['{', '"']);
        let differs = |form: &&KeyForm| match form.before.as_str() {
            "" => form.sample.starts_with('"') && !key.starts_with('"'),
            before => {
                (is_json || form.name.is_none())
                    && key.strip_prefix(before).is_none_or(|rest| rest.starts_with(' '))
            }
        };
        let mut forms = self.forms.known.iter().filter(differs).peekable();
        if forms.peek().is_none() && !key.starts_with('"') {
            return Ok(None);
        }
        let Some(KeyForm { name, sample, .. }) = KeyForm::of(key) else { return Ok(None) };
        let json = if is_json { sample } else { serde_json::to_string(key)? };
        let Ok(field) = FieldKey::of_own_key(&json) else { return Ok(None) };
        let plain = name.is_none().then(|| self.table.get(&*field.plain));
        let others = forms.filter(|form| form.name == name).map(|form| form.get(&self.table, &field));
        plain.into_iter().chain(others).find_map(Result::transpose).transpose()
    }

    /// Logs once if the table has no key: the host has no other sign of a table that the stage does not declare.
    fn read_first_key(&mut self) -> Result<()> {
        if self.has_objects.is_none() {
            let is_object = |key: &[u8]| str::from_utf8(key).is_ok_and(|key| JsonObject::parse(key).is_ok());
            self.has_objects = self.table.scan("")?.next().transpose()?.map(|(key, _)| is_object(&key));
        }
        if self.has_objects.is_none() && !self.has_warned {
            self.has_warned = true;
            log::warn(format!(
                "table {0:?} is empty: if the stage has no table of this name, add `tables: {{{0}: TOPIC}}` to it",
                self.config.table
            ));
        }
        Ok(())
    }
}

fn nested_field(object: &mut JsonObject<'_>, path: &str) -> Result<Option<String>> {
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
    Ok(found)
}

/// Returns the JSON of the field of which the stage's `by` has made the key, if the key alone does not tell its type.
fn field_in_key<'r>(record: &Record<'r>) -> Option<Cow<'r, str>> {
    let is_number = record.header(NUMBER_HEADER)?.value?.is_empty();
    // A producer can write the header, too.
    let key = str::from_utf8(record.key()?).ok().filter(|key| !is_number || Decimal::parse(key).is_some())?;
    Some(if is_number { key.into() } else { serde_json::Value::from(key).to_string().into() })
}

/// Returns the key that a field has.
fn key_of<'a>(field: Option<&'a str>, path: &str) -> Result<Option<FieldKey<'a>>> {
    let Some(json) = field.filter(|json| *json != "null") else { return Ok(None) };
    if json.starts_with(['{', '[']) {
        return Err(Error::reject(format!("{path} is neither text nor a number, so it can't be a key")));
    }
    FieldKey::new(json).map(Some)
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
