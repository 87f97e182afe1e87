//! Turns an output of the program into a record.

use millstream_sdk::{Output, Position, Record, RecordBuilder};

use crate::value::Value;
use crate::variables;

/// The names in the argument of `emit`.
const PARTS: [&str; 6] = ["value", "key", "headers", "time", "topic", "tombstone"];

pub(crate) fn check_part(name: &str) -> Result<(), String> {
    match PARTS.contains(&name) {
        true => Ok(()),
        false => Err(format!("emit has no {name:?}: use {}", PARTS.join(", "))),
    }
}

/// Writes the outputs of one record.
pub(crate) struct Writer<'w> {
    pub(crate) record: &'w Record<'w>,
    /// The program's input, if the record's bytes are the right way to write it.
    pub(crate) unchanged: Option<&'w Value>,
    pub(crate) raw_output: bool,
    /// Memory for JSON, which is used again for each output.
    pub(crate) json: &'w mut String,
    pub(crate) has_written: bool,
}

impl Writer<'_> {
    pub(crate) fn write(&mut self, output: &Value, out: &mut Output<'_>) -> Result<(), String> {
        let (value, parts) = match output {
            Value::Emitted(parts) => (parts.get("value").unwrap_or(&Value::Null), parts.items()),
            _ => (output, &[][..]),
        };
        // The host would take these for a crash of the plugin, not for a bad record.
        let is_inline = self.record.position() != Position::Stream;
        if std::mem::replace(&mut self.has_written, true) && is_inline {
            return Err("an ingest or a view can have only one output for a record: use a stage".to_owned());
        }
        if is_inline && parts.iter().any(|(name, _)| &**name == "topic") {
            return Err("an ingest or a view can't choose a topic: use a stage".to_owned());
        }
        let mut builder = out.record(self.record).remove_header(millstream_csv::ELEMENT);
        let is_tombstone = parts.iter().any(|(name, value)| &**name == "tombstone" && value.is_true());
        builder = match value {
            _ if is_tombstone => builder.null_value(),
            _ if self.unchanged.is_some_and(|input| input.is_same(value)) => builder,
            Value::String(text) if self.raw_output => builder.value(&**text),
            _ => {
                self.json.clear();
                value.write_output(self.json);
                // The guessed header line of a CSV file may be a row of data. Only a line still needs it.
                builder.remove_header(millstream_csv::HEADER).value(self.json.as_str())
            }
        };
        for (name, part) in parts {
            builder = match (&**name, part) {
                ("key", Value::Null) => builder.null_key(),
                ("key", _) => builder.key(part.to_text().to_string()),
                ("headers", _) => with_headers(builder, self.record, part)?,
                ("time", _) => builder.timestamp(milliseconds(part)?),
                ("topic", Value::String(topic)) => builder.topic(&**topic),
                ("topic", _) => {
                    return Err(format!("the topic of emit is {}: use a string", part.described()));
                }
                _ => check_part(name).map(|()| builder)?,
            };
        }
        builder.emit().map_err(|error| error.reason().to_owned())
    }
}

/// Sets the headers that `changes` names, and removes those whose value is null. Null removes all headers.
fn with_headers<'o, 'r>(
    mut builder: RecordBuilder<'o, 'r>,
    record: &Record<'_>,
    changes: &'r Value,
) -> Result<RecordBuilder<'o, 'r>, String> {
    let changes = match changes {
        Value::Object(changes) => changes.items(),
        Value::Null => return Ok(builder.clear_headers()),
        _ => return Err(format!("the headers of emit are {}: use an object", changes.described())),
    };
    for (name, value) in changes {
        // A binary header that comes from `$headers` keeps its bytes.
        let is_unchanged = record.header(name).is_some_and(|old| variables::header(old).1 == *value);
        if value.is_null() {
            builder = builder.remove_header(name);
        } else if !is_unchanged {
            builder = builder.remove_header(name).header(&**name, value.to_text().to_string());
        }
    }
    Ok(builder)
}

fn milliseconds(time: &Value) -> Result<i64, String> {
    let from_text = || time.as_text()?.parse().ok().map(jiff::Timestamp::as_millisecond);
    let from_number =
        time.as_number().filter(|number| number.abs() < 9e18).map(|number| number.round() as i64);
    from_number.or_else(from_text).ok_or_else(|| {
        format!(
            "the time of emit is {}: use milliseconds since 1970, or a string like \"2026-03-01T10:00:00Z\"",
            time.described()
        )
    })
}
