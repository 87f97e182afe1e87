//! Converts Avro, Protobuf and JSON Schema records to JSON, each with the schema that it names.
//!
//! ```yaml
//! config:
//!   key: true      # without it, keys are decoded if the subject TOPIC-key exists
//! ```
//!
//! Nulls and plain JSON pass as they are. A record is rejected if its schema is unknown, or if its bytes don't match it.

use millstream_formats::{Decoder, Format, Frame};
use millstream_sdk::prelude::*;
use millstream_sdk::registry;
use record_schemas::{Cache, Part, Subject};
use serde::Deserialize;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// True decodes keys, and false leaves them. Without it, they are decoded if the subject TOPIC-key exists.
    key: Option<bool>,
    /// False leaves the values as they are.
    value: Option<bool>,
}

struct Decode {
    config: Config,
    key_subject: Subject,
    decoders: Decoders,
    key: Vec<u8>,
    value: Vec<u8>,
}

struct Decoders {
    registered: Cache<Decoder>,
    plain_json: Decoder,
}

#[transform]
impl Transform for Decode {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let plain_json = Decoder::parse(Format::Json, "{}", &[])?;
        let decoders = Decoders { registered: Cache::new(Decoder::parse), plain_json };
        Ok(Self {
            config,
            key_subject: Subject::new(Part::Key, None),
            decoders,
            key: Vec::new(),
            value: Vec::new(),
        })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        let has_key = self.decode_key(&record).map_err(|error| Part::Key.blame(error))?;
        let has_value = self.decode_value(&record).map_err(|error| Part::Value.blame(error))?;
        let mut output = out.record(&record);
        if has_key {
            output = Part::Key.set(output, &self.key);
        }
        if has_value {
            output = Part::Value.set(output, &self.value);
        }
        output.emit()
    }
}

impl Decode {
    /// Returns true if `self.key` has the new key.
    fn decode_key(&mut self, record: &Record<'_>) -> Result<bool> {
        let Some(key) = record.key().filter(|_| self.config.key != Some(false)) else { return Ok(false) };
        let Some(frame) = Part::Key.frame(record, key)? else { return Ok(false) };
        // A binary number also begins with a zero byte, so a prefix alone does not show that a key has a schema.
        let has_schema = self.config.key == Some(true)
            || frame.is_in_header()
            || registry::latest(self.key_subject.of(record.topic()))?.is_some();
        if has_schema {
            self.decoders.decode(frame, &mut self.key)?;
        }
        Ok(has_schema)
    }

    /// Returns true if `self.value` has the new value.
    fn decode_value(&mut self, record: &Record<'_>) -> Result<bool> {
        let Some(value) = record.value().filter(|_| self.config.value != Some(false)) else {
            return Ok(false);
        };
        if let Some(frame) = Part::Value.frame(record, value)? {
            return self.decoders.decode(frame, &mut self.value).map(|()| true);
        }
        self.value.clear();
        match self.decoders.plain_json.decode(&[], value, &mut self.value) {
            Ok(()) => Ok(false),
            Err(error) => {
                Err(format!("it has no schema id, neither in front nor in a header; {error}").into())
            }
        }
    }
}

impl Decoders {
    fn decode(&mut self, frame: Frame<'_>, json: &mut Vec<u8>) -> Result {
        let (id, decoder) = self.registered.get(frame.id)?;
        json.clear();
        let parts = frame.split(decoder.format());
        let decoded = parts.and_then(|(message, payload)| decoder.decode(&message, payload, json));
        decoded.map_err(|error| format!("{error} (schema {id})").into())
    }
}

#[cfg(test)]
mod tests;
