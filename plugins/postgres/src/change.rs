//! Reads a record as a change of a table: a plain row, a tombstone, or Debezium's envelope.

use std::borrow::Cow;

use millstream_sdk::prelude::*;
use millstream_sdk::{json_members, json_text};
use postgres_client::TABLE_HEADER;

use crate::config::{Config, Format, is_name};

/// The names and the JSON of the fields of an object.
pub(crate) type Fields<'m> = Vec<(Cow<'m, str>, &'m str)>;

pub(crate) enum Action<'m> {
    /// A row without an envelope.
    Plain(Fields<'m>),
    /// A new row, or one of a snapshot.
    Create(Fields<'m>),
    /// `before` is empty unless the database has sent it.
    Update {
        before: Fields<'m>,
        after: Fields<'m>,
    },
    /// With the known fields of the row. There are none for a tombstone.
    Delete(Fields<'m>),
    Truncate,
}

pub(crate) struct Change<'m> {
    pub(crate) action: Action<'m>,
    /// True if the record is from a database, which sends the value of a JSON column as a string.
    pub(crate) is_captured: bool,
    /// The JSON of the envelope's `source`.
    source: Option<&'m str>,
}

/// The key of a record.
pub(crate) enum Key<'m> {
    Fields(Fields<'m>),
    /// JSON, for a key of one column.
    Value(Cow<'m, str>),
}

impl<'m> Change<'m> {
    /// Returns the change, or the reason to reject the record.
    pub(crate) fn read(message: &'m Message, config: &Config) -> Result<Self> {
        let is_captured = message.headers().any(|(key, _)| key == TABLE_HEADER);
        if message.is_tombstone() {
            return Ok(Self { action: Action::Delete(Vec::new()), is_captured, source: None });
        }
        let fields = members(message.text()?.trim_start_matches('\u{feff}'))?;
        if config.format == Some(Format::Plain) {
            return Ok(Self { action: Action::Plain(fields), is_captured, source: None });
        }
        let fields = without_schema(fields)?;
        let is_envelope = get(&fields, "op").is_some()
            && get(&fields, "source").is_some_and(|source| source.starts_with('{'))
            && (get(&fields, "after").or(get(&fields, "before")).is_some()
                || get(&fields, "op") == Some("\"t\""));
        if !is_envelope && config.format.is_none() {
            return Ok(Self { action: Action::Plain(fields), is_captured, source: None });
        }
        let row = |name| get(&fields, name).filter(|json| *json != "null").map(members).transpose();
        let after = || row("after")?.ok_or_else(|| Error::reject("the change has no row in `after`"));
        let action = match get(&fields, "op").unwrap_or_default() {
            "\"c\"" | "\"r\"" => Action::Create(after()?),
            "\"u\"" => Action::Update { before: row("before")?.unwrap_or_default(), after: after()? },
            "\"d\"" => Action::Delete(row("before")?.unwrap_or_default()),
            "\"t\"" => Action::Truncate,
            _ => return Err(Error::reject("the record is not a change: its `op` is not c, r, u, d or t")),
        };
        Ok(Self { action, is_captured: true, source: get(&fields, "source") })
    }

    /// Returns the name of the table to write, without its schema. `template` has the placeholders of `table`.
    pub(crate) fn table<'t>(&self, message: &Message, template: &'t str) -> Result<Cow<'t, str>> {
        if !template.contains('{') {
            return Ok(template.into());
        }
        let mut name = template.replace("{topic}", &message.topic);
        if template.contains("{table}") {
            let missing = "the record does not name its table, which {table} needs: it is in `source.table`";
            name = name.replace("{table}", &self.source_table(message).ok_or(missing)?);
        }
        match is_name(&name) {
            true => Ok(name.into()),
            false => Err(Error::reject("the name of the record's table is empty, or has more than 63 bytes")),
        }
    }

    fn source_table(&self, message: &Message) -> Option<String> {
        let Some(source) = self.source else {
            let header = message.headers().filter(|(key, _)| *key == TABLE_HEADER).last()?.1?;
            return Some(str::from_utf8(header).ok()?.split_once('.')?.1.to_owned());
        };
        Some(json_text(get(&members(source).ok()?, "table")?).ok()??.into_owned())
    }

    /// Returns the new row, if there is one.
    pub(crate) fn row(&self) -> Option<&Fields<'m>> {
        match &self.action {
            Action::Plain(row) | Action::Create(row) | Action::Update { after: row, .. } => Some(row),
            Action::Delete(_) | Action::Truncate => None,
        }
    }
}

impl<'m> Key<'m> {
    /// Reads the key of a record: a JSON object, a JSON string, or any other text.
    pub(crate) fn read(message: &'m Message) -> Option<Self> {
        let text = str::from_utf8(message.key()?).ok()?;
        if let Ok(fields) = members(text).and_then(without_schema) {
            return Some(Self::Fields(fields));
        }
        match serde_json::from_str::<String>(text) {
            Ok(_) => Some(Self::Value(text.trim().into())),
            Err(_) => serde_json::to_string(text).ok().map(|json| Self::Value(json.into())),
        }
    }
}

fn members(json: &str) -> Result<Fields<'_>> {
    match json_members(json) {
        Ok(members) => Ok(members.collect()),
        Err(_) if !json.trim_start().starts_with('{') => Err(Error::reject("the row is not a JSON object")),
        Err(error) => Err(error),
    }
}

/// Kafka Connect's JSON converter wraps keys and values in `{schema, payload}`.
fn without_schema(fields: Fields<'_>) -> Result<Fields<'_>> {
    if fields.len() != 2 {
        return Ok(fields);
    }
    let is_schema = |json| members(json).is_ok_and(|schema| get(&schema, "type") == Some("\"struct\""));
    match (get(&fields, "schema"), get(&fields, "payload")) {
        (Some(schema), Some(payload)) if is_schema(schema) => members(payload),
        _ => Ok(fields),
    }
}

fn get<'m>(fields: &Fields<'m>, name: &str) -> Option<&'m str> {
    fields.iter().rev().find(|(found, _)| found == name).map(|(_, json)| *json)
}
