//! Reads a record as a change of a table: a plain row, a tombstone, or Debezium's envelope.

use std::borrow::Cow;

use change_fields::debezium::DEBEZIUM_HEADERS;
use millstream_sdk::description::{DROPPED_HEADER, KEY_FIELDS_HEADER};
use millstream_sdk::prelude::*;
use millstream_sdk::{json_members, json_text};
use postgres_client::{CHANGED_TABLE_HEADER, TABLE_HEADER};

use crate::config::{Config, Format, is_name};
use crate::table::is_equal;

/// The header of all records of `builtin:postgres-changes`.
pub(crate) const OP_HEADER: &str = "cdc.op";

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

/// The writer of a record. A capture sends the value of a JSON column as a string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// `builtin:postgres-changes`, or another writer of envelopes.
    Capture,
    /// Debezium itself, which has its own forms of times and decimals.
    Debezium,
    Other,
}

pub(crate) struct Change<'m> {
    pub(crate) action: Action<'m>,
    pub(crate) origin: Origin,
    /// The JSON of Kafka Connect's schema.
    pub(crate) schema: Option<&'m str>,
    /// The fields of the envelope's `source`.
    source: Option<Fields<'m>>,
}

/// The key of a record.
pub(crate) enum Key<'m> {
    /// With the JSON of Kafka Connect's schema.
    Fields(Fields<'m>, Option<&'m str>),
    /// JSON, for a key of one column.
    Value(Cow<'m, str>),
}

/// The place of a change of `builtin:postgres-changes` in the WAL.
pub(crate) struct Place {
    /// The same for all changes of a transaction.
    pub(crate) lsn: u64,
    pub(crate) index: u64,
}

impl Place {
    pub(crate) fn of(message: &Message) -> Option<Self> {
        let source = members(get(&members(message.text().ok()?).ok()?, "source")?).ok()?;
        Some(Self { lsn: get(&source, "lsn")?.parse().ok()?, index: get(&source, "index")?.parse().ok()? })
    }
}

impl Origin {
    /// Returns the writer of a record that has no envelope.
    fn of(message: &Message, config: &Config) -> Self {
        let named = message.headers().find_map(|(key, _)| match key {
            TABLE_HEADER => Some(Self::Capture),
            DROPPED_HEADER if header(message, OP_HEADER).is_some() => Some(Self::Capture),
            _ => key.starts_with(DEBEZIUM_HEADERS).then_some(Self::Debezium),
        });
        named.unwrap_or(if config.format == Some(Format::Debezium) { Self::Debezium } else { Self::Other })
    }
}

impl<'m> Change<'m> {
    /// Returns the change, or the reason to reject the record.
    pub(crate) fn read(message: &'m Message, config: &Config) -> Result<Self> {
        let origin = Origin::of(message, config);
        if message.is_tombstone() || (origin == Origin::Debezium && is_null(message.value())) {
            return Ok(Self { action: Action::Delete(Vec::new()), origin, schema: None, source: None });
        }
        let (fields, schema) = without_schema(members(message.text()?.trim_start_matches('\u{feff}'))?)?;
        let source = get(&fields, "source").filter(|source| source.starts_with('{'));
        let is_envelope = match config.format {
            Some(format) => format == Format::Debezium,
            None => source.and(get(&fields, "op")).is_some_and(|op| {
                op == "\"t\"" || get(&fields, "after").or(get(&fields, "before")).is_some()
            }),
        };
        if !is_envelope {
            return Ok(Self { action: Action::Plain(fields), origin, schema, source: None });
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
        let source = source.map(members).transpose()?;
        let has_version = source.as_ref().is_some_and(|source| get(source, "version").is_some());
        Ok(Self {
            action,
            origin: if has_version { Origin::Debezium } else { Origin::Capture },
            schema,
            source,
        })
    }

    /// Returns true if the record is a change of a database.
    pub(crate) fn is_captured(&self) -> bool {
        self.origin != Origin::Other
    }

    /// Returns true if the record is a captured row with a key. An earlier record may have had the same row.
    pub(crate) fn has_source_key(&self, message: &Message) -> bool {
        self.is_captured() && matches!(Key::read(message), Some(Key::Fields(..)))
    }

    /// Returns the name of the table to write, without its schema. `template` has the placeholders of `table`.
    pub(crate) fn table<'t>(&self, message: &Message, template: &'t str) -> Result<Cow<'t, str>> {
        if !template.contains('{') {
            return Ok(template.into());
        }
        let mut name = template.replace("{topic}", &message.topic);
        if template.contains("{schema}") {
            let missing =
                "the record does not name its schema, which {schema} needs: it is in `source.schema`";
            name = name.replace("{schema}", &self.source_schema(message).ok_or(missing)?);
        }
        if template.contains("{table}") {
            let missing = "the record does not name its table, which {table} needs: it is in `source.table`";
            name = name.replace("{table}", &self.source_table(message).ok_or(missing)?);
        }
        match is_name(&name) {
            true => Ok(name.into()),
            false => Err(Error::reject("the name of the record's table is empty, or has more than 63 bytes")),
        }
    }

    /// Returns the schema of the captured table.
    pub(crate) fn source_schema<'a>(&'a self, message: &'a Message) -> Option<Cow<'a, str>> {
        match &self.source {
            // MySQL has databases in place of schemas.
            Some(source) => json_text(get(source, "schema").or(get(source, "db"))?).ok()?,
            None => Some(table_of_header(message)?.0.into()),
        }
    }

    fn source_table<'a>(&'a self, message: &'a Message) -> Option<Cow<'a, str>> {
        match &self.source {
            Some(source) => json_text(get(source, "table")?).ok()?,
            None => Some(table_of_header(message)?.1.into()),
        }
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
        if let Some(names) = header(message, KEY_FIELDS_HEADER).filter(|_| message.is_tombstone())
            && let Ok(names) = serde_json::from_slice::<Vec<Cow<'_, str>>>(names)
            && let Ok(values) = serde_json::from_str::<Vec<&serde_json::value::RawValue>>(text)
            && names.len() == values.len()
        {
            let named = names.iter().cloned().zip(values.iter().map(|value| value.get()));
            // A plugin before the sink usually renames `after.shop` to `shop`.
            let last_name = |path: &str| {
                let (_, last) = path.rsplit_once(['.', '/'])?;
                let same = names.iter().filter(|name| name.rsplit(['.', '/']).next() == Some(last));
                (same.count() == 1).then(|| last.to_owned().into())
            };
            let renamed = named.clone().filter_map(|(path, json)| Some((last_name(&path)?, json)));
            return Some(Self::Fields(named.chain(renamed).collect(), None));
        }
        if let Ok((fields, schema)) = members(text).and_then(without_schema) {
            return Some(match (fields.len(), get(&fields, "schema"), get(&fields, "payload")) {
                (2, Some(schema), Some(value)) if schema.starts_with('{') => Self::Value(value.into()),
                _ => Self::Fields(fields, schema),
            });
        }
        match serde_json::from_str::<String>(text) {
            Ok(_) => Some(Self::Value(text.trim().into())),
            Err(_) => serde_json::to_string(text).ok().map(|json| Self::Value(json.into())),
        }
    }
}

/// Returns true for the tombstone of a row that a stage has dropped.
pub(crate) fn is_dropped(message: &Message) -> bool {
    header(message, DROPPED_HEADER).is_some()
}

/// Returns the schema and the table that capture has put into a header.
fn table_of_header(message: &Message) -> Option<(&str, &str)> {
    let of_dropped = || header(message, CHANGED_TABLE_HEADER).filter(|_| message.is_tombstone());
    str::from_utf8(header(message, TABLE_HEADER).or_else(of_dropped)?).ok()?.split_once('.')
}

pub(crate) fn header<'m>(message: &'m Message, name: &str) -> Option<&'m [u8]> {
    message.headers().filter(|(key, _)| is_equal(key, name)).last()?.1
}

/// Returns true for the values that Kafka Connect's JSON converter writes for a flattened delete.
fn is_null(value: &[u8]) -> bool {
    value == b"null" || (value.starts_with(br#"{"schema":"#) && value.ends_with(br#","payload":null}"#))
}

fn members(json: &str) -> Result<Fields<'_>> {
    match json_members(json) {
        Ok(members) => Ok(members.collect()),
        Err(_) if !json.trim_start().starts_with('{') => Err(Error::reject("the row is not a JSON object")),
        Err(error) => Err(error),
    }
}

/// Kafka Connect's JSON converter wraps keys and values in `{schema, payload}`. Returns the fields, and that schema.
fn without_schema(fields: Fields<'_>) -> Result<(Fields<'_>, Option<&str>)> {
    let is_schema = |json| members(json).is_ok_and(|schema| get(&schema, "type") == Some("\"struct\""));
    if fields.len() == 2
        && let (Some(schema), Some(payload)) = (get(&fields, "schema"), get(&fields, "payload"))
        && is_schema(schema)
    {
        return Ok((members(payload)?, Some(schema)));
    }
    Ok((fields, None))
}

fn get<'m>(fields: &Fields<'m>, name: &str) -> Option<&'m str> {
    fields.iter().rev().find(|(found, _)| found == name).map(|(_, json)| *json)
}
