//! Converts JSON records to Avro, Protobuf or JSON Schema records, with the schema id in front.
//!
//! ```yaml
//! config:
//!   subject: orders-value     # the default is TOPIC-value, of the output topic
//!   version: 3                # the default is the latest
//!   message: shop.Order       # for Protobuf; the default is the first message
//! ```
//!
//! Keys have the same options, with `key_` in front. Nulls pass, and so does a record that is encoded with a schema of the
//! subject already. A record is rejected if a field does not fit, is missing, or is not in the schema.

use millstream_formats::{Counting, Frame, Schema, SchemaId, write_prefix};
use millstream_sdk::description::{Description, Keys};
use millstream_sdk::prelude::*;
use millstream_sdk::registry;
use record_schemas::{Cache, Part, Subject, unregistered};
use serde::Deserialize;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The subject of the values' schema. Default: `TOPIC-value`, of the output topic or the view.
    subject: Option<String>,
    /// The version of the subject. Default: the latest.
    version: Option<u32>,
    /// The name of the Protobuf message. Default: the first.
    message: Option<String>,
    /// False leaves the values as they are. Default: `true`.
    value: Option<bool>,
    /// Encodes keys. Default: true if their subject exists.
    key: Option<bool>,
    /// The subject of the keys' schema. Default: `TOPIC-key`, of the output topic or the view.
    key_subject: Option<String>,
    /// The version of the keys' subject. Default: the latest.
    key_version: Option<u32>,
    /// The name of the keys' Protobuf message. Default: the first.
    key_message: Option<String>,
    /// For a nested Protobuf message after a map: true if the consumers count its entries in message indexes. Without it,
    /// the plugin stops if a consumer could read another message.
    count_map_entries: Option<bool>,
}

struct Encode {
    schemas: Cache<Schema>,
    counting: Counting,
    key: Option<Encoder>,
    value: Option<Encoder>,
}

/// Encodes the keys or the values.
struct Encoder {
    part: Part,
    /// False if the part stays as it is while its subject has no schema.
    is_required: bool,
    subject: Subject,
    version: Option<u32>,
    message: Option<String>,
    /// The last schema's id, and the path of `message` in it.
    path: Option<(u32, Vec<u32>)>,
    bytes: Vec<u8>,
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description {
        keys: Keys::Converted,
        keeps_records: true,
        keeps_time: true,
        encodes: true,
        ..Description::default()
    })
}

#[transform]
impl Transform for Encode {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let key =
            Encoder::new(Part::Key, config.key, config.key_subject, config.key_version, config.key_message)?;
        let value = Encoder::new(Part::Value, config.value, config.subject, config.version, config.message)?;
        Ok(Self { schemas: Cache::new(Schema::parse), counting: config.count_map_entries.into(), key, value })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let mut output = out.record(&record);
        for (encoder, bytes) in [(&mut self.key, record.key()), (&mut self.value, record.value())] {
            let (Some(encoder), Some(bytes)) = (encoder, bytes) else { continue };
            let part = encoder.part;
            if encoder
                .encode(&record, bytes, self.counting, &mut self.schemas)
                .map_err(|error| part.blame(error))?
            {
                output = part.set(output, &encoder.bytes);
            }
        }
        output.emit()
    }
}

impl Encoder {
    fn new(
        part: Part,
        is_on: Option<bool>,
        subject: Option<String>,
        version: Option<u32>,
        message: Option<String>,
    ) -> Result<Option<Self>> {
        let has_options = subject.is_some() || version.is_some() || message.is_some();
        if is_on == Some(false) && has_options {
            return Err(Error::stop(format!(
                "`{part}` is false, so it has no subject, version or message: remove them"
            )));
        }
        if version == Some(0) {
            return Err(Error::stop(format!(
                "the version of the {part}'s subject is 0: versions count from 1"
            )));
        }
        let is_required = part == Part::Value || is_on.is_some() || has_options;
        let subject = Subject::new(part, subject);
        let encoder = Self { part, is_required, subject, version, message, path: None, bytes: Vec::new() };
        Ok((is_on != Some(false)).then_some(encoder))
    }

    /// Returns true if `self.bytes` replace the input.
    fn encode<'r>(
        &mut self,
        record: &Record<'r>,
        input: &'r [u8],
        counting: Counting,
        schemas: &mut Cache<Schema>,
    ) -> Result<bool> {
        let subject = self.subject.of(registry::output_topic(record));
        let found = match self.version {
            Some(number) => registry::version(subject, number)?,
            None => registry::latest(subject)?,
        };
        let id = match found {
            Some(version) => version.id,
            None if self.is_required => return Err(unregistered(record, subject, self.version)),
            None => return Ok(false),
        };
        // A schema that can't be used is no fault of the record.
        let (_, schema) = schemas.get(SchemaId::Number(id)).map_err(|error| match error {
            Error::Reject(reason) => Error::Stop(reason),
            error => error,
        })?;
        let path = match &mut self.path {
            Some((last, path)) if *last == id => path,
            last => {
                let path = schema.counted_message_path(self.message.as_deref(), counting);
                &mut last
                    .insert((id, path.map_err(|error| Error::stop(format!("subject {subject}: {error}")))?))
                    .1
            }
        };
        self.bytes.clear();
        write_prefix(schema.format(), id, path, &mut self.bytes);
        let Err(error) = schema.encode_counted(path, counting, input, &mut self.bytes) else {
            return Ok(true);
        };

        let frame = self.part.frame(record, input)?;
        if let Some(frame) = frame.filter(|frame| !frame.is_in_header() || !looks_like_json(input)) {
            return check_encoded(frame, subject, schemas).map(|()| false);
        }
        // Producers, builtin:rekey and builtin:decode write a key that is a text without quotes.
        let text = std::str::from_utf8(input).ok().filter(|_| self.part == Part::Key);
        match text.map(|text| schema.encode_counted(path, counting, quoted(text).as_bytes(), &mut self.bytes))
        {
            Some(Ok(())) => Ok(true),
            _ => Err(format!("{error} (schema {id} of subject {subject})").into()),
        }
    }
}

/// Accepts a record that is valid for the output topic as it is.
fn check_encoded(frame: Frame<'_>, subject: &str, schemas: &mut Cache<Schema>) -> Result {
    let (id, schema) = schemas.get(frame.id)?;
    if !registry::contains(subject, id)? {
        return Err(format!(
            "it is encoded with schema {id}, which is not in subject {subject}: use builtin:decode first"
        )
        .into());
    }
    let checked =
        frame.split(schema.format()).and_then(|(message, payload)| schema.validate(&message, payload));
    checked.map_err(|error| format!("{error} (schema {id})").into())
}

fn looks_like_json(bytes: &[u8]) -> bool {
    matches!(bytes.trim_ascii(), [b'{', .., b'}'] | [b'[', .., b']'] | [b'"', .., b'"'])
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests;
