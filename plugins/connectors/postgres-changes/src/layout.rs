//! Builds the records of a table, from pieces of JSON that are prepared once.

use millstream_sdk::{Error, Outgoing, Result};
use postgres_client::{CHANGED_TABLE_HEADER, Connection, Failure, Form, TABLE_HEADER, Types, UNAVAILABLE};

use crate::config::{Config, Format};
use crate::hash::{hash, spread};
use crate::json::{write_number, write_string, write_value};
use crate::outbox::Measured;
use crate::pgoutput::Value;
use crate::position::Lsn;
use crate::table::{Attribute, Table};

/// An upper bound for the bytes of a record in a batch, beside key, value and the table's name.
const RECORD_OVERHEAD_BYTES: usize = 80;
/// The header with the letter of the operation. It outlasts plugins that rewrite the value.
const OP_HEADER: &str = "cdc.op";
/// Marks a tombstone that is the only record of its DELETE, so that no sink skips it.
const FORMAT_HEADER: &str = "cdc.format";

pub(crate) struct Layout {
    /// `SCHEMA.TABLE`.
    pub(crate) label: String,
    /// All columns that a row has.
    pub(crate) columns: Vec<Attribute>,
    /// The columns that are neither excluded nor generated.
    pub(crate) fields: Vec<Field>,
    pub(crate) key: Vec<Field>,
    oid: u32,
    topic: Option<String>,
    format: Format,
    /// The envelope from the end of `after` to the end of the table's name.
    source: Vec<u8>,
    /// The size of an envelope without its values.
    frame_bytes: usize,
}

#[derive(Clone)]
pub(crate) struct Field {
    /// The column's place in a row.
    pub(crate) at: usize,
    /// `"NAME":`, with a comma before all but the first.
    prefix: Vec<u8>,
    form: Form,
}

/// The transaction or the snapshot that records come from.
#[derive(Default)]
pub(crate) struct Origin {
    /// The fields of `source` from the end of the table's name to the name of `index`.
    fields: Vec<u8>,
    /// The number of the change in its transaction, from 1 on. It is 0 in a snapshot.
    pub(crate) index: u64,
    pub(crate) now_ms: i64,
    is_again: bool,
}

/// The cause of records.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    Transaction(u32),
    Snapshot,
    /// A snapshot of rows that may have had records before.
    Again,
}

/// The content of a record.
#[derive(Clone, Copy, Default)]
pub(crate) struct Change<'a> {
    /// Debezium's letter.
    pub(crate) op: u8,
    /// The old row, and true if it has more than the key.
    pub(crate) before: Option<(&'a [Value<'a>], bool)>,
    pub(crate) after: Option<&'a [Value<'a>]>,
}

impl Origin {
    pub(crate) fn begin(&mut self, kind: Kind, lsn: Lsn, time_ms: i64) {
        let out = &mut self.fields;
        out.clear();
        match kind {
            Kind::Transaction(id) => {
                out.extend_from_slice(br#","snapshot":"false","txId":"#);
                write_number(id, out);
            }
            Kind::Snapshot => out.extend_from_slice(br#","snapshot":"true","txId":null"#),
            Kind::Again => out.extend_from_slice(br#","snapshot":"incremental","txId":null"#),
        }
        out.extend_from_slice(br#","ts_ms":"#);
        write_number(time_ms, out);
        out.extend_from_slice(br#","lsn":"#);
        write_number(lsn.0, out);
        out.extend_from_slice(br#","index":"#);
        self.index = 0;
        self.is_again = matches!(kind, Kind::Again);
    }
}

impl Layout {
    pub(crate) fn new(
        sql: &mut Connection,
        types: &mut Types,
        config: &Config,
        table: &Table,
        columns: Vec<Attribute>,
    ) -> Result<Self> {
        let (mut fields, mut key) = (Vec::new(), Vec::new());
        for (at, column) in columns.iter().enumerate() {
            let form = types.form(sql, column.type_oid)?;
            let add = |list: &mut Vec<Field>| {
                let mut prefix = if list.is_empty() { Vec::new() } else { vec![b','] };
                write_string(column.name.as_bytes(), &mut prefix);
                prefix.push(b':');
                list.push(Field { at, prefix, form: form.clone() });
            };
            if !table.exclude.contains(&column.name) && !table.generated.contains(&column.name) {
                add(&mut fields);
                if column.is_key {
                    add(&mut key);
                }
            }
        }
        let mut source = br#","source":{"connector":"postgresql""#.to_vec();
        for (name, value) in
            [("db", &config.connection.database), ("schema", &table.schema), ("table", &table.name)]
        {
            source.extend_from_slice(format!(",\"{name}\":").as_bytes());
            write_string(value.as_bytes(), &mut source);
        }
        let frame_bytes =
            192 + source.len() + fields.iter().map(|field| field.prefix.len() + 4).sum::<usize>();
        let (label, topic, format) = (table.label(), table.topic.clone(), config.format);
        Ok(Self { label, columns, fields, key, oid: table.oid, topic, format, source, frame_bytes })
    }

    /// Returns an error if a row does not have these columns. The other functions rely on that.
    pub(crate) fn check(&self, row: &[Value<'_>]) -> Result<()> {
        if row.len() == self.columns.len() { Ok(()) } else { Err(Failure::malformed().into()) }
    }

    /// Returns a row's share of the checksum of keys.
    pub(crate) fn key_hash(&self, row: &[Value<'_>]) -> u32 {
        let texts =
            self.key.iter().map(|field| if let Value::Text(text) = row[field.at] { text } else { &[] });
        spread(hash(texts.flat_map(|text| text.iter().copied().chain([0]))))
    }

    pub(crate) fn has_same_key(&self, old: &[Value<'_>], new: &[Value<'_>]) -> bool {
        self.key.iter().all(|field| old[field.at] == new[field.at])
    }

    /// Returns the record of a change. A plain row has only `after`.
    pub(crate) fn record(&self, change: Change<'_>, origin: &Origin) -> Measured {
        let Change { op, before, after } = change;
        let before_bytes = before.map_or(0, |(row, _)| text_bytes(row));
        let mut value = Vec::with_capacity(self.frame_bytes + before_bytes + after.map_or(0, text_bytes));
        let out = &mut value;
        if self.format == Format::Rows {
            write_row(&self.fields, after, out);
        } else {
            out.extend_from_slice(br#"{"before":"#);
            let old_fields = if matches!(before, Some((_, true))) { &self.fields } else { &self.key };
            write_row(old_fields, before.map(|(row, _)| row), out);
            out.extend_from_slice(br#","after":"#);
            write_row(&self.fields, after, out);
            out.extend_from_slice(&self.source);
            out.extend_from_slice(&origin.fields);
            write_number(origin.index, out);
            out.extend_from_slice(br#"},"op":""#);
            out.push(op);
            out.extend_from_slice(br#"","ts_ms":"#);
            write_number(origin.now_ms, out);
            out.push(b'}');
        }
        // A row of the first snapshot replaces no earlier record.
        let op = if op == b'r' && !origin.is_again { b'c' } else { op };
        self.address(Some(value), after.or(before.map(|(row, _)| row)), op)
    }

    pub(crate) fn tombstone(&self, row: &[Value<'_>]) -> Measured {
        self.address(None, Some(row), b'd')
    }

    /// Names the row in the error of a record that its topic refuses.
    pub(crate) fn refusal(&self, error: Error, row: Option<&[Value<'_>]>) -> Error {
        let Error::Stop(reason) = error else { return error };
        let key =
            self.key_of(row).map(|key| String::from_utf8_lossy(&key).chars().take(200).collect::<String>());
        let row = key.map(|key| format!(", row {key}")).unwrap_or_default();
        let reason = reason.strip_prefix("0: ").unwrap_or(&reason);
        let remedy = match TopicRefusal::of(reason) {
            Some(TopicRefusal::TooLarge) => {
                ". Raise the topic's max.message.bytes, or `exclude` the large column"
            }
            Some(TopicRefusal::NoKey) if row.is_empty() => {
                ". A TRUNCATE and the rows of a table without a key need a topic that is not compacted: see `on_truncate`"
            }
            _ => "",
        };
        Error::stop(format!("table {}{row}: {reason}{remedy}", self.label))
    }

    fn key_of(&self, row: Option<&[Value<'_>]>) -> Option<Vec<u8>> {
        let row = row.filter(|_| !self.key.is_empty())?;
        let mut key = Vec::with_capacity(64);
        write_row(&self.key, Some(row), &mut key);
        Some(key)
    }

    fn address(&self, value: Option<Vec<u8>>, row: Option<&[Value<'_>]>, op: u8) -> Measured {
        let key = self.key_of(row);
        let length = |bytes: &Option<Vec<u8>>| bytes.as_ref().map_or(0, Vec::len);
        let bytes = length(&key) + length(&value) + self.label.len() + RECORD_OVERHEAD_BYTES;
        let needs_header = value.is_none() || self.format == Format::Rows;
        let mut record = value.map(Outgoing::new).unwrap_or_default();
        record = match key {
            Some(key) => record.key(key),
            // Only one partition keeps such records in order.
            None => record.partition(0),
        };
        if needs_header {
            record = record.header(TABLE_HEADER, self.label.as_bytes());
        } else {
            record = record.header(CHANGED_TABLE_HEADER, self.label.as_bytes());
        }
        record = record.header(OP_HEADER, vec![op]);
        if op == b'd' && self.format == Format::Rows {
            record = record.header(FORMAT_HEADER, "rows");
        }
        if let Some(topic) = &self.topic {
            record = record.to(topic);
        }
        Measured { record, bytes, table: self.oid, is_truncate: op == b't' }
    }
}

fn text_bytes(row: &[Value<'_>]) -> usize {
    row.iter().map(|value| if let Value::Text(text) = value { text.len() } else { 0 }).sum()
}

fn write_row(fields: &[Field], row: Option<&[Value<'_>]>, out: &mut Vec<u8>) {
    let Some(row) = row else { return out.extend_from_slice(b"null") };
    out.push(b'{');
    for Field { at, prefix, form } in fields {
        out.extend_from_slice(prefix);
        match row[*at] {
            Value::Text(text) => write_value(form, text, out),
            Value::Null => out.extend_from_slice(b"null"),
            Value::Unchanged => write_string(UNAVAILABLE.as_bytes(), out),
        }
    }
    out.push(b'}');
}

/// A reason for which a topic refuses a record.
#[derive(Debug, PartialEq, Eq)]
enum TopicRefusal {
    TooLarge,
    NoKey,
}

impl TopicRefusal {
    /// The plugin contract has only the host's text for it.
    fn of(reason: &str) -> Option<Self> {
        if reason.contains("bytes is too large for topic") {
            Some(Self::TooLarge)
        } else {
            reason.contains("takes no record without a key").then_some(Self::NoKey)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::TopicRefusal;

    #[test]
    fn refusals_of_topics_are_told_apart() {
        assert_eq!(
            TopicRefusal::of("a record of 9 bytes is too large for topic \"keys\""),
            Some(TopicRefusal::TooLarge)
        );
        assert_eq!(
            TopicRefusal::of("topic \"t\" is compacted, and takes no record without a key"),
            Some(TopicRefusal::NoKey)
        );
        assert_eq!(TopicRefusal::of("topic \"t\" does not exist"), None);
        assert_eq!(TopicRefusal::of("topic \"key-bytes\" does not exist"), None);
    }
}
