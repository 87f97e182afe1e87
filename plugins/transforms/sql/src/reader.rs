//! Makes rows of a user's records: JSON objects, or Debezium's envelopes.

use change_fields::debezium::{DEBEZIUM_HEADERS, is_unavailable};
use change_fields::envelope::{Envelope, Envelopes};
use millstream_sdk::Expected;
use millstream_sdk::description::CHANGE_HEADER;
use millstream_sdk::prelude::*;
use millstream_sql_program::{Field, JSON_NULL_HEADER, Read, ReadMode};
use millstream_sql_value::{Type, Value};
use millstream_value::scan;
use record_identity::{canonical, hex, sha256};
use table_rows::shuffle::{self, Change};

use crate::emitter::Emitter;
use crate::envelope_columns::{EnvelopeColumns, with_row};
use crate::finder::{Finder, Wrapping};
use crate::rows::{Row, Target};
use crate::upsert::Upsert;

const AS_TABLE: &str = "if its topic is a table, give it `kind: table`; or add `read: events` to the stage, or pass \
                        `--read table` or `--read events` to `millstream sql`";

pub(crate) struct Reader {
    read: Read,
    finder: Finder,
    /// One for each field of the JSON value that is a column.
    expected: Vec<Expected>,
    envelopes: Envelopes,
    envelope_columns: Option<EnvelopeColumns>,
    row: Row,
    /// The last event time, if rows have one and are shuffled. It is the timestamp of a delete, and of a row without a time.
    last_time_ms: Option<i64>,
}

impl Reader {
    pub(crate) fn new(read: Read) -> Result<Self> {
        let names = || {
            read.fields
                .iter()
                .filter_map(|field| if let Field::Json(name, _) = field { Some(&name[..]) } else { None })
        };
        let finder = Finder::new(names());
        let expected = names().map(Expected::field).collect();
        let last_time_ms = (read.time.is_some() && !read.is_last_piece).then_some(0);
        let (envelopes, envelope_columns) = (Envelopes::new()?, EnvelopeColumns::new(&read.names_in_doubt));
        Ok(Self { read, last_time_ms, finder, expected, envelopes, envelope_columns, row: Row::new() })
    }

    pub(crate) fn read(&mut self, emitter: &mut Emitter, target: &mut Target<'_, '_>) -> Result<()> {
        if self.read.mode == ReadMode::Table {
            return self.read_change(emitter, target);
        }
        let record = target.record;
        if let Some(json) = record.value().filter(|_| record.header(CHANGE_HEADER).is_none())
            && self.finder.find(json).is_some_and(|found| !found.has_op && !found.has_schema)
        {
            if let Some(columns) = &mut self.envelope_columns {
                columns.were_of_envelope = false;
            }
            self.convert(json, false, target)?;
            return emitter.emit(&mut self.row, 1, target);
        }
        let change = Change::of(record, &self.envelopes);
        // A query over the envelope's own fields gets a row for each change. The tombstone behind a delete adds nothing.
        let reads_envelope = self.reads_envelope(&change)?;
        let reads_change = reads_envelope && (change.envelope.is_some() || record.value().is_none());
        let needs_new_row = self.read.mode == ReadMode::Events && !reads_change;
        if needs_new_row && change.replaces_rows() {
            return Err(Error::stop(format!("the record updates or deletes a row: {AS_TABLE}")));
        }
        if needs_new_row && !change.exists {
            return Err(Error::reject(format!("the record has no value: {AS_TABLE}")));
        }
        if change.exists || (reads_envelope && change.envelope.is_some()) {
            self.parse(&change, reads_envelope, target)?;
            emitter.emit(&mut self.row, 1, target)?;
        }
        Ok(())
    }

    fn read_change(&mut self, emitter: &mut Emitter, target: &mut Target<'_, '_>) -> Result<()> {
        let record = target.record;
        let change = Change::of(record, &self.envelopes);
        let origin = shuffle::origin(record, &change);
        let reads_envelope = self.reads_envelope(&change)?;
        let mut send = |key: Option<&[u8]>, exists: bool, copies: i64| {
            if exists {
                self.parse(&change, reads_envelope, target)?;
            } else {
                target.at = self.last_time_ms.unwrap_or(target.at);
            }
            emitter.upsert(
                key,
                &Upsert { origin, copies }.to_bytes(),
                exists.then_some(&mut self.row),
                target,
            )
        };
        let hash = |row: &str| Ok::<_, Error>(hex(&sha256([canonical(row)?.as_bytes()])[..16]).into_bytes());
        match (record.key(), change.envelope, change.mark) {
            _ if change.is_truncate => send(None, false, 0),
            (Some(key), ..) => send(Some(key), change.exists, 0),
            (None, Some(Envelope { op, before, after }), mark) if mark != Some(b'r') => {
                let replaces = matches!(op, b'u' | b'd');
                if replaces {
                    send(Some(&hash(before.unwrap_or("null"))?), false, -1)?;
                }
                // Without a key, no tombstone can take the place of a rejected update.
                let sent = after.map_or(Ok(()), |after| send(Some(&hash(after)?), true, 1));
                sent.map_err(|error| if replaces { Error::stop(error.reason()) } else { error })
            }
            // Nothing can refer to this row again.
            (None, None, Some(b'c')) => {
                send(Some(format!("{} {}", record.partition(), record.offset()).as_bytes()), true, 0)
            }
            (None, ..) => Err(Error::stop(
                "a row of the table has no key: write its records with keys; or add `read: events` to the stage, or pass \
                 `--read events` to `millstream sql`",
            )),
        }
    }

    /// True if the columns mean the fields of this change's envelope.
    fn reads_envelope(&mut self, change: &Change<'_>) -> Result<bool> {
        let Some(columns) = &mut self.envelope_columns else { return Ok(self.read.keeps_envelope) };
        let are_of_envelope = columns.are_of_envelope(change);
        if change.mark.is_none() || self.read.mode == ReadMode::Table {
            return Ok(are_of_envelope);
        }
        // A marked delete has only the key of its row, so it could not tell whether it is an event.
        if are_of_envelope && change.exists {
            return Err(Error::stop(
                "the columns name fields of the envelope that its row lacks: to read each change, declare `op text, \
                 after jsonb` and only other fields of the envelope; or else declare only columns of the row",
            ));
        }
        Ok(false)
    }

    /// Makes the row of a record in any form.
    fn parse(
        &mut self,
        change: &Change<'_>,
        reads_envelope: bool,
        target: &mut Target<'_, '_>,
    ) -> Result<()> {
        let mut json = match change.envelope.filter(|_| !reads_envelope) {
            Some(envelope) => envelope.after.ok_or("the envelope has no row in `after`")?.as_bytes(),
            None => target.record.bytes()?,
        };
        json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
        let mut found = self.finder.find(json);
        if let Some(Wrapping { has_schema: true, payload: Some(payload), fields: 2, .. }) = &found
            && self.finder.places().all(|place| place.is_empty())
        {
            json = &json[payload.clone()];
            found = self.finder.find(json);
        }
        let is_mixed = reads_envelope && self.read.needs_op && !self.read.keeps_envelope;
        let both = is_mixed.then(|| with_row(change, json)).flatten();
        if let Some(both) = &both {
            json = both;
            found = self.finder.find(json);
        }
        if found.is_none() && !self.expected.is_empty() {
            return Err(match scan::whole(json, |at| scan::value_end(json, at, 0)) {
                Some(_) => Error::reject("the value is not a JSON object"),
                None => Error::reject(scan::mistake(json)),
            });
        }
        if self.read.needs_op && change.envelope.is_some() && found.is_some_and(|found| !found.has_op) {
            return Err(Error::stop(
                "the columns mix fields of Debezium's envelope with others: declare only those of the envelope, or only \
                 those of its row; `_value::jsonb` has all fields",
            ));
        }
        self.convert(json, change.envelope.is_some() || change.mark.is_some(), target)
    }

    /// Makes a row of the places that were found, and tells the host its time.
    fn convert(&mut self, json: &[u8], is_captured: bool, target: &mut Target<'_, '_>) -> Result<()> {
        let record = target.record;
        let is_captured =
            is_captured || record.headers().any(|header| header.key.starts_with(DEBEZIUM_HEADERS.as_bytes()));
        let text = |name: &str, bytes: Option<&[u8]>| match bytes.map(str::from_utf8) {
            None => Ok(Value::Null),
            Some(Ok(text)) => Ok(Value::Text(text.into())),
            Some(Err(_)) => Err(not_text(name)),
        };
        let mut members = self.expected.iter().zip(self.finder.places());
        self.row.clear();
        for field in &self.read.fields {
            self.row.push(match field {
                Field::Json(name, ty) => {
                    let (expected, place) = members.next().expect("each such field has a place");
                    expected.note(!place.is_empty());
                    match Value::from_plain_json(&json[place.clone()], *ty) {
                        Some(value) => value,
                        None if *ty == Type::Jsonb && is_json_null(name, &json[place.clone()], record) => {
                            Value::Jsonb("null".into())
                        }
                        None => column(name, &json[place], *ty, is_captured)?,
                    }
                }
                Field::Key => text("_key", record.key())?,
                Field::Value => text("_value", record.value())?,
                Field::Timestamp if record.timestamp() < 0 => Value::Null,
                Field::Timestamp => Value::Timestamp(record.timestamp().saturating_mul(1000)),
                Field::Partition => Value::Int(record.partition().into()),
                Field::Offset => Value::Int(record.offset()),
            });
        }
        if let Some(index) = self.read.not_null.iter().find(|index| self.row[**index].is_null())
            && let Field::Json(name, _) = &self.read.fields[*index]
        {
            return Err(Error::reject(format!(
                "column {name:?} is null or missing, but is declared `not null` or `primary key`: to allow that, write `null` after its type"
            )));
        }
        // A row without a time fails only if it reaches an operator that needs one.
        if let Some(Ok(Value::Timestamp(time_us))) = self.read.time.as_ref().map(|time| time.eval(&self.row))
            && (0..i64::MAX).contains(&time_us)
        {
            target.at = time_us / 1000;
            self.last_time_ms = self.last_time_ms.and(Some(target.at));
            target.output().null_key().null_value().emit()?;
        }
        target.at = self.last_time_ms.unwrap_or(target.at);
        Ok(())
    }
}

/// Reads a JSON value. Without bytes, the field is missing.
#[inline]
fn column(name: &str, json: &[u8], ty: Type, is_captured: bool) -> Result<Value> {
    let json = str::from_utf8(json).map_err(|_| not_text(name))?;
    if is_unavailable(json) {
        table_rows::check_whole(json)?;
    }
    Value::from_json(if json.is_empty() { "null" } else { json }, ty, is_captured)
        .map_err(|failure| Error::reject(format!("column {name:?}: {failure}")))
}

/// True if an earlier query has written JSON's null, and not NULL.
fn is_json_null(column: &str, json: &[u8], record: &Record<'_>) -> bool {
    json == b"null"
        && record.headers().any(|header| {
            header.key == JSON_NULL_HEADER.as_bytes() && header.value == Some(column.as_bytes())
        })
}

fn not_text(column: &str) -> Error {
    Error::reject(format!("column {column:?} is not UTF-8"))
}
