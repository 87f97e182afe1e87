//! Formats records for printing.

use std::str::FromStr;

use millstream_api::record_json::{RecordHeader, key, value};
use rdkafka::message::{BorrowedMessage, Message};
use serde::Serialize;
use thiserror::Error;

use crate::cli::record_schemas::{Decoder, SchemaFields, readable};
use crate::input::escapes::unescaped;
use crate::kafka::headers;
use crate::terminal::failure::Failure;
use crate::terminal::output::Output;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Format {
    /// The value and a line feed.
    Value,
    /// One JSON object per line.
    Json,
    Template(Vec<Part>),
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Part {
    Text(String),
    Topic,
    Partition,
    Offset,
    Timestamp,
    Key,
    Value,
    Headers,
}

#[derive(Debug, Error, PartialEq)]
pub(super) enum NotAFormat {
    #[error("not a format: write value, json, or a template such as '%p:%o %k=%v\\n'")]
    NoField,
    #[error("unknown field %{0}: there are %t %p %o %T %k %v %h and %%")]
    UnknownField(char),
}

impl FromStr for Format {
    type Err = NotAFormat;

    fn from_str(text: &str) -> Result<Self, NotAFormat> {
        match text {
            "value" => Ok(Self::Value),
            "json" => Ok(Self::Json),
            _ => template(text).map(Self::Template),
        }
    }
}

fn template(text: &str) -> Result<Vec<Part>, NotAFormat> {
    let mut parts = Vec::new();
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        let part = match char {
            '%' => match chars.next().unwrap_or(' ') {
                '%' => Part::Text('%'.into()),
                't' => Part::Topic,
                'p' => Part::Partition,
                'o' => Part::Offset,
                'T' => Part::Timestamp,
                'k' => Part::Key,
                // kcat uses %s for the value.
                'v' | 's' => Part::Value,
                'h' => Part::Headers,
                other => return Err(NotAFormat::UnknownField(other)),
            },
            char => Part::Text(unescaped(char, &mut chars).into()),
        };
        match (parts.last_mut(), part) {
            (Some(Part::Text(before)), Part::Text(text)) => before.push_str(&text),
            (_, part) => parts.push(part),
        }
    }
    if matches!(parts[..], [] | [Part::Text(_)]) { Err(NotAFormat::NoField) } else { Ok(parts) }
}

/// A record as JSON. Bytes that are not UTF-8 go into the `_base64` twin of their field.
#[derive(Serialize)]
struct Record<'a> {
    topic: &'a str,
    partition: i32,
    offset: i64,
    /// Milliseconds since 1970.
    timestamp: Option<i64>,
    #[serde(flatten, serialize_with = "key")]
    key: Option<&'a [u8]>,
    #[serde(flatten, serialize_with = "value")]
    value: Option<&'a [u8]>,
    #[serde(flatten)]
    schemas: SchemaFields<'a>,
    headers: Vec<RecordHeader<'a>>,
    /// Number of headers whose names are not UTF-8. They are not in `headers`.
    #[serde(skip_serializing_if = "is_zero")]
    unreadable_headers: usize,
}

fn is_zero(number: &usize) -> bool {
    *number == 0
}

impl Format {
    pub(super) fn write(
        &self,
        message: &BorrowedMessage<'_>,
        decoder: &mut Decoder,
        output: &mut Output,
    ) -> Result<(), Failure> {
        let (headers, unreadable_headers) = headers(message);
        let has = |part| matches!(self, Self::Template(parts) if parts.contains(&part));
        let key = message.key().filter(|_| matches!(self, Self::Json) || has(Part::Key));
        let value = message.payload().filter(|_| !matches!(self, Self::Template(_)) || has(Part::Value));
        let json = decoder.decode(
            message.topic(),
            key,
            value,
            headers.iter().map(|header| (header.key, header.value)),
        )?;
        let value = readable(json.value.as_ref(), value);
        let record = || Record {
            topic: message.topic(),
            partition: message.partition(),
            offset: message.offset(),
            timestamp: message.timestamp().to_millis(),
            key: readable(json.key.as_ref(), key),
            value,
            schemas: json.schema_fields(),
            headers,
            unreadable_headers,
        };
        match self {
            Self::Value => {
                output.bytes(value.unwrap_or_default())?;
                output.bytes(b"\n")
            }
            Self::Json => output.document(&record()),
            Self::Template(parts) => {
                let record = record();
                parts.iter().try_for_each(|part| part.write(&record, output))
            }
        }
    }
}

impl Part {
    fn write(&self, record: &Record<'_>, output: &mut Output) -> Result<(), Failure> {
        let number = |number: i64, output: &mut Output| output.bytes(number.to_string().as_bytes());
        match self {
            Self::Text(text) => output.bytes(text.as_bytes()),
            Self::Topic => output.bytes(record.topic.as_bytes()),
            Self::Partition => number(record.partition.into(), output),
            Self::Offset => number(record.offset, output),
            Self::Timestamp => number(record.timestamp.unwrap_or(-1), output),
            Self::Key => output.bytes(record.key.unwrap_or_default()),
            Self::Value => output.bytes(record.value.unwrap_or_default()),
            Self::Headers => {
                for (index, header) in record.headers.iter().enumerate() {
                    output.bytes(if index == 0 { b"" } else { b"," })?;
                    output.bytes(header.key.as_bytes())?;
                    output.bytes(b"=")?;
                    output.bytes(header.value.unwrap_or_default())?;
                }
                Ok(())
            }
        }
    }
}

/// Returns the headers with readable names, and the number of the others.
fn headers<'a>(message: &'a BorrowedMessage<'_>) -> (Vec<RecordHeader<'a>>, usize) {
    let (headers, others) = message.headers().map(headers::read).unwrap_or_default();
    let each = headers.into_iter().map(|header| RecordHeader { key: header.key, value: header.value });
    (each.collect(), others)
}

#[cfg(test)]
mod tests {
    use super::{Format, NotAFormat, Part, Record, RecordHeader};

    #[test]
    fn templates_are_fields_between_texts() {
        let template = |text: &str| text.parse::<Format>();
        assert_eq!(
            template("%t[%p]@%o: %k=%s\\n"),
            Ok(Format::Template(vec![
                Part::Topic,
                Part::Text("[".into()),
                Part::Partition,
                Part::Text("]@".into()),
                Part::Offset,
                Part::Text(": ".into()),
                Part::Key,
                Part::Text("=".into()),
                Part::Value,
                Part::Text("\n".into()),
            ]))
        );
        assert_eq!(
            template("100%% %T"),
            Ok(Format::Template(vec![Part::Text("100% ".into()), Part::Timestamp]))
        );
        assert_eq!(template("%x"), Err(NotAFormat::UnknownField('x')));
        assert_eq!(template("%"), Err(NotAFormat::UnknownField(' ')));
        assert_eq!(template("yaml"), Err(NotAFormat::NoField));
    }

    #[test]
    fn json_keeps_text_as_text_and_bytes_as_base64() {
        let record = Record {
            topic: "t",
            partition: 1,
            offset: 2,
            timestamp: Some(3),
            key: Some(b"\xff\x00"),
            value: Some("ä".as_bytes()),
            schemas: Default::default(),
            headers: vec![RecordHeader { key: "h", value: None }],
            unreadable_headers: 0,
        };
        assert_eq!(
            serde_json::to_string(&record).unwrap(),
            r#"{"topic":"t","partition":1,"offset":2,"timestamp":3,"key_base64":"/wA=","value":"ä","headers":[{"key":"h","value":null}]}"#
        );
    }
}
