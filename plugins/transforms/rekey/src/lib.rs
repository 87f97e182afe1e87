//! Makes fields of a record's JSON value its key, so that the host writes records with equal fields to one partition.
//!
//! ```yaml
//! config:
//!   by: customer      # a dotted path, or a JSON Pointer if it begins with a slash; or a list of them
//!   by: $key          # the record's own key
//!   by: {orders: customer, payments: $key}    # for each topic
//! ```
//!
//! | field | key |
//! | --- | --- |
//! | a text | the text, without quotes |
//! | a number | its shortest form: 1.50 and 1.5 are equal |
//! | true, false, an array or an object | its JSON, as it is written |
//! | several | a JSON array of them, like `["eve",7]` |
//!
//! Value, headers and timestamp stay. A record is rejected if one of the fields is missing or null, or if the value is
//! not JSON.

mod columns;
mod joins;

use std::borrow::Cow;
use std::collections::BTreeMap;

use columns::Columns;
use joins::KeyType;
use millstream_sdk::description::{
    CHANGE_HEADER, Description, FIELD_HEADER, FOUND_HEADER, Keys, NUMBER_HEADER, READING_HEADER, ROW_HEADER,
    Reads, WRITTEN_HEADER,
};
use millstream_sdk::prelude::*;
use millstream_sdk::{FieldPath, JsonFields, RecordBuilder};
use millstream_value::key::number_in;
use record_identity::{By as Paths, Identity, Missing, key_of_value, key_part};
use serde::Deserialize;
use table_rows::columns::{COLUMNS_HEADER, SELECTED_HEADER};
use table_rows::shuffle::{Change, Envelopes, KEY_HEADER};
use table_rows::twins;

/// Stands for the record's own key in the place of a field.
const OWN_KEY: &str = "$key";
/// In a repartition topic, these headers give a record's key, source and originals, and mark a row. So no producer may set them.
const HOST_HEADERS: [&str; 11] = [
    KEY_HEADER,
    "__by.source",
    "__by",
    ROW_HEADER,
    COLUMNS_HEADER,
    SELECTED_HEADER,
    FIELD_HEADER,
    FOUND_HEADER,
    READING_HEADER,
    WRITTEN_HEADER,
    NUMBER_HEADER,
];

/// The host sets `groups`, `everywhere`, `columns`, `plain`, `twins`, `numbers`, `key_header` and `source_header` in the
/// stages that write its repartition topics.
#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The field, a list of fields, $key, or a map from topic to these. `$key.id` is a field of the record's own key.
    by: Option<By>,
    /// In place of `by`: the `by` of builtin:aggregate, which takes a missing field as null.
    groups: Option<Vec<Group>>,
    /// Takes the records as rows of tables, and leaves those of these topics without a key.
    everywhere: Option<Vec<String>>,
    /// With `everywhere` or `plain`: the columns of the keys that a join compares.
    #[schema(Option<serde_json::Value>)]
    columns: Option<Columns>,
    /// Replaces a key that is JSON with one value, like `"EUR"` or `{"id":7}`, by that value. Default: `false`.
    #[serde(default)]
    plain: bool,
    /// Gives the text `["404"]` the key `404`, so that totals notice if two groups would have one key. Default: `false`.
    #[serde(default)]
    twins: bool,
    /// Notes in a header if a key is made of a number, or of a text like `1.10`. Default: `false`.
    #[serde(default)]
    numbers: bool,
    /// The name of a header that gets the record's own key. The fields of `by` are then compared as builtin:dedupe does it.
    key_header: Option<String>,
    /// The name of a header that gets `TOPIC PARTITION OFFSET`.
    source_header: Option<String>,
}

#[derive(Deserialize, ConfigSchema)]
#[serde(untagged, expecting = "`by` is neither a field nor a list of fields, nor a map from topics to these")]
enum By {
    All(Paths),
    Each(BTreeMap<String, Paths>),
}

#[derive(Deserialize, ConfigSchema)]
#[serde(untagged)]
enum Group {
    Whole(String),
    Start { first: usize, of: String },
}

struct Rekey {
    /// The key for each topic; none stands for all topics.
    keys: Vec<(Option<String>, Key)>,
    /// Replaces `keys`, with the name of the header for the record's own key.
    identity: Option<(Identity, String)>,
    everywhere: Option<Vec<String>>,
    columns: Option<Columns>,
    is_plain: bool,
    gathers_twins: bool,
    marks_numbers: bool,
    envelopes: Envelopes,
    source_header: Option<String>,
}

/// The way in which a key is made.
#[derive(Default)]
struct Key {
    fields: JsonFields,
    parts: Vec<Part>,
    takes_null: bool,
}

/// A key that is made of fields.
struct NewKey<'r> {
    text: Cow<'r, str>,
    /// True if its only field is a number.
    is_number: bool,
    /// True if it is a text that a reader of the key would take for something else, like `1.10`, `null` or `{}`.
    is_odd_text: bool,
}

enum Part {
    OwnKey,
    /// A field of the own key, which a tombstone has, too.
    InKey(FieldPath),
    /// With `first`, only so many characters of a text count.
    Field {
        path: String,
        field: usize,
        first: Option<usize>,
    },
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description { keys: Keys::Hashed, keeps_time: true, reads: Reads::Json, ..Description::default() })
}

#[transform]
impl Transform for Rekey {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let mut identity = None;
        let keys = match (config.by, config.groups) {
            (Some(By::All(paths)), _) => match config.key_header {
                Some(name) => {
                    identity = Some((Identity::new(paths.paths(), Missing::Group)?, name));
                    Vec::new()
                }
                None => vec![(None, Key::of_paths(paths)?)],
            },
            (Some(By::Each(topics)), _) => {
                let key = |(topic, paths)| Ok((Some(topic), Key::of_paths(paths)?));
                topics.into_iter().map(key).collect::<Result<_>>()?
            }
            (None, Some(groups)) => vec![(None, Key::of_groups(groups)?)],
            (None, None) => return Err(Error::stop("missing field `by`")),
        };
        Ok(Self {
            keys,
            identity,
            everywhere: config.everywhere,
            columns: config.columns,
            is_plain: config.plain,
            gathers_twins: config.twins,
            marks_numbers: config.numbers,
            envelopes: Envelopes::new()?,
            source_header: config.source_header,
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let topic = record.topic();
        let mut output = out.record(&record);
        let is_of_host = |key| HOST_HEADERS.iter().any(|name| name.as_bytes() == key);
        if record.headers().len() > 0 && record.headers().any(|header| is_of_host(header.key)) {
            output = HOST_HEADERS.iter().fold(output, |output, name| output.remove_header(name));
        }
        let key =
            match (&self.identity, self.keys.iter().find(|(of, _)| of.as_ref().is_none_or(|of| of == topic)))
            {
                _ if self.everywhere.is_some() => {
                    let change = Change::of(&record, &self.envelopes);
                    if record.key().is_none() && !change.is_truncate {
                        return Err(Error::stop(
                            "a row of the table has no key: write its records with keys",
                        ));
                    }
                    let is_everywhere = self.everywhere.iter().flatten().any(|of| of == topic);
                    output =
                        joins::row(self.columns.as_ref(), &record, (change.exists, is_everywhere), output)?;
                    None
                }
                (Some((identity, name)), _) => {
                    output = match record.key() {
                        Some(key) => output.header(name.as_str(), key),
                        None => output.null_header(name.as_str()),
                    };
                    identity.of(&record)?
                }
                (None, Some((_, key))) => match key.of(&record) {
                    // A TRUNCATE has no fields. A join must see it, whatever `on_error` says.
                    Err(_)
                        if self.source_header.is_some()
                            && Change::of(&record, &self.envelopes).is_truncate =>
                    {
                        output = output.null_value().header(CHANGE_HEADER, "t");
                        None
                    }
                    Ok(new) if self.is_plain => {
                        let key_type = match &new {
                            _ if !self.marks_numbers => KeyType::Untold,
                            Some(NewKey { is_number: true, .. }) => KeyType::Number,
                            _ => KeyType::Other,
                        };
                        if let Some(key) = new.as_ref().map(|new| new.text.as_bytes()).or(record.key()) {
                            let key = (key, new.is_none());
                            output = joins::event(self.columns.as_ref(), &record, key, key_type, output)?;
                        }
                        None
                    }
                    Ok(Some(new)) => {
                        output = self.with_key(new, output);
                        None
                    }
                    Ok(None) => None,
                    Err(error) => return Err(error),
                },
                (None, None) => {
                    return Err(Error::stop(format!(
                        "`by` names no key for topic {topic:?}: add `{topic}: FIELD`"
                    )));
                }
            };
        if let Some(key) = key {
            output = output.key(key);
        }
        if let Some(name) = &self.source_header {
            output =
                output.header(name.as_str(), format!("{topic} {} {}", record.partition(), record.offset()));
        }
        output.emit()
    }
}

impl Rekey {
    fn with_key<'o, 'r>(
        &self,
        NewKey { text, is_number, is_odd_text }: NewKey<'r>,
        mut output: RecordBuilder<'o, 'r>,
    ) -> RecordBuilder<'o, 'r> {
        if self.marks_numbers && is_number {
            output = output.header(NUMBER_HEADER, "");
        } else if self.marks_numbers && is_odd_text {
            output = output.header(NUMBER_HEADER, text.to_string());
        }
        if self.gathers_twins
            && let Some(value) = twins::value_in_key(text.as_bytes())
        {
            return output.key(value.to_vec());
        }
        match text {
            Cow::Borrowed(text) => output.key(text),
            Cow::Owned(text) => output.key(text),
        }
    }
}

impl Key {
    fn of_paths(paths: Paths) -> Result<Self> {
        let paths = paths.paths();
        if paths.is_empty() {
            return Err(Error::stop("`by` names no field"));
        }
        let mut key = Self::default();
        for path in paths {
            match path.strip_prefix("$key.") {
                Some(inner) => key.parts.push(Part::InKey(FieldPath::new(inner).map_err(Error::stop)?)),
                None if path == OWN_KEY => key.parts.push(Part::OwnKey),
                None => key.add(path, None)?,
            }
        }
        Ok(key)
    }

    fn of_groups(groups: Vec<Group>) -> Result<Self> {
        let mut key = Self { takes_null: true, ..Self::default() };
        for group in groups {
            match group {
                Group::Whole(path) => key.add(path, None)?,
                Group::Start { first, of } => key.add(of, Some(first))?,
            }
        }
        Ok(key)
    }

    fn add(&mut self, path: String, first: Option<usize>) -> Result<()> {
        let field = self.fields.add(&path).map_err(|error| Error::stop(format!("`by`: {error}")))?;
        self.parts.push(Part::Field { path, field, first });
        Ok(())
    }

    /// Returns the new key of a record; none if the record keeps its own.
    fn of<'r>(&self, record: &Record<'r>) -> Result<Option<NewKey<'r>>> {
        let not_json = |error: Error| self.with_hint(error.reason());
        let (mut one, several);
        let found: &[Option<&str>] = match self.parts[..] {
            [Part::OwnKey] => return Ok(None),
            // The usual key needs no allocation.
            [Part::Field { .. }] => {
                one = [None];
                self.fields.find_into(record.value(), &mut one).map_err(not_json)?;
                &one
            }
            _ => {
                several = self.fields.find(record.value()).map_err(not_json)?;
                &several
            }
        };
        if let [part] = &self.parts[..] {
            let json = self.json_of(part, record, found)?;
            let is_number = matches!(json.as_bytes(), [b'-' | b'0'..=b'9', ..]);
            let is_text = json.starts_with('"');
            let text = match json {
                Cow::Borrowed(json) => text_of(json)?,
                Cow::Owned(json) => text_of(&json)?.into_owned().into(),
            };
            let is_odd_text = is_text
                && (text.starts_with(['"', '{'])
                    || twins::is_shared(text.as_bytes())
                    || number_in(&text).is_some());
            return Ok(Some(NewKey { text, is_number, is_odd_text }));
        }
        let value = |part| Ok(key_part(&canonical(&self.json_of(part, record, found)?)?).to_owned());
        let values = self.parts.iter().map(value).collect::<Result<Vec<_>>>()?;
        Ok(Some(NewKey {
            text: format!("[{}]", values.join(",")).into(),
            is_number: false,
            is_odd_text: false,
        }))
    }

    fn json_of<'j>(
        &self,
        part: &Part,
        record: &Record<'_>,
        found: &[Option<&'j str>],
    ) -> Result<Cow<'j, str>> {
        let quoted = |text: &str| Cow::Owned(serde_json::Value::from(text).to_string());
        if let Part::InKey(path) = part {
            let json = record.key().and_then(|key| path.one(key).ok()?).filter(|json| *json != "null");
            return Ok(json.ok_or("its key lacks the field that `by` names")?.to_owned().into());
        }
        let Part::Field { path, field, first } = part else {
            let key = record.key().and_then(|key| std::str::from_utf8(key).ok());
            return Ok(quoted(
                key.ok_or("its key is null or is not text, so it can't be a part of the new key")?,
            ));
        };
        match (found[*field], first) {
            (None | Some("null"), _) if self.takes_null => Ok("null".into()),
            (None, _) => Err(self.with_hint(&format!("the field {path} is missing, which would be the key"))),
            (Some("null"), _) => Err(format!("the field {path} is null, which would be the key").into()),
            (Some(json), Some(first)) if json.starts_with('"') => {
                Ok(quoted(&text_of(json)?.chars().take(*first).collect::<String>()))
            }
            (Some(json), _) => Ok(json.into()),
        }
    }

    /// Returns the rejection of a record that lacks a field. A name like `key` or `@key` was probably not meant as a field.
    fn with_hint(&self, reason: &str) -> Error {
        let means_key =
            |part: &Part| matches!(part, Part::Field { path, .. } if path.to_lowercase().ends_with("key"));
        match !self.takes_null && self.parts.iter().any(means_key) {
            true => Error::reject(format!("{reason}; for the record's own key, write `by: {OWN_KEY}`")),
            false => Error::reject(reason),
        }
    }
}

/// Returns the key of one value. An array or an object stays as it is written.
fn text_of(json: &str) -> Result<Cow<'_, str>> {
    if json.starts_with(['[', '{']) { Ok(json.into()) } else { key_of_value(json) }
}

/// Returns the JSON of a text or a number so that equal ones have the same.
fn canonical(json: &str) -> Result<Cow<'_, str>> {
    match json.as_bytes().first() {
        Some(b'-' | b'0'..=b'9') => record_identity::canonical(json),
        Some(b'"') if json.contains('\\') => {
            Ok(serde_json::Value::from(key_of_value(json)?).to_string().into())
        }
        _ => Ok(json.into()),
    }
}

#[cfg(test)]
mod tests;
