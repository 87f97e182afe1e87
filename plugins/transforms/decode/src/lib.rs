//! Converts Avro, Protobuf and JSON Schema records to JSON, all in the shape of one version of their subject.
//!
//! ```yaml
//! config:
//!   version: 3     # or latest, or writer; without it the latest, unless a version has renamed a field
//!   key: true      # without it, keys are decoded if the subject TOPIC-key exists
//! ```
//!
//! Nulls and plain JSON pass as they are. A record is rejected if its schema is unknown, or if its bytes don't match it.

mod key;
mod reader;
mod version;

use millstream_formats::{Counting, Decoder, Format, Resolution};
use millstream_sdk::description::{Description, Keys};
use millstream_sdk::prelude::*;
use record_schemas::{Cache, Part};
use serde::Deserialize;

use key::KeyTypes;
use reader::{Reader, Schemas};
use version::Wanted;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The subject of the values' schemas. Default: `TOPIC-value`.
    subject: Option<String>,
    /// The version whose fields and names all values get: a number, `latest`, or `writer` for each record's own schema.
    /// Default: the latest, but a renamed field stops the plugin.
    version: Option<Wanted>,
    /// False leaves the values as they are. Default: `true`.
    value: Option<bool>,
    /// Decodes keys that have a schema id. Default: true if their subject exists, or a header names the key's schema.
    key: Option<bool>,
    /// The subject of the keys' schemas. Default: `TOPIC-key`.
    key_subject: Option<String>,
    /// The version whose fields and names all keys get. Default: as for `version`.
    key_version: Option<Wanted>,
    /// For nested Protobuf messages after a map: true if the producers count its entries in message indexes, as Python's
    /// serializer does. Without it, a record that can be two messages is rejected.
    count_map_entries: Option<bool>,
}

struct Decode {
    schemas: Schemas,
    key_types: KeyTypes,
    plain_json: Resolution,
    key_reader: Option<Reader>,
    value_reader: Option<Reader>,
    /// True if the configuration says that keys have schemas.
    has_key_schemas: bool,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description {
        keys: Keys::Converted,
        keeps_records: true,
        decodes: true,
        keeps_time: true,
        ..Description::default()
    })
}

#[transform]
impl Transform for Decode {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let counting = config.count_map_entries.into();
        let reader = |part: Part, is_on: Option<bool>, subject: Option<String>, version: Option<Wanted>| {
            if is_on == Some(false) && (subject.is_some() || version.is_some()) {
                return Err(Error::stop(format!(
                    "`{part}` is false, so it has no subject or version: remove them"
                )));
            }
            Ok((is_on != Some(false)).then(|| Reader::new(part, subject, version, counting)))
        };
        Ok(Self {
            schemas: Cache::new(reader::parse),
            key_types: KeyTypes::new(),
            plain_json: Decoder::parse(Format::Json, "{}", &[])?.into(),
            has_key_schemas: config.key.is_some()
                || config.key_subject.is_some()
                || config.key_version.is_some(),
            key_reader: reader(Part::Key, config.key, config.key_subject, config.key_version)?,
            value_reader: reader(Part::Value, config.value, config.subject, config.version)?,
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
        let (Some(reader), Some(key)) = (&mut self.key_reader, record.key()) else { return Ok(false) };
        let Some(frame) = Part::Key.frame(record, key)? else { return Ok(false) };
        // A binary number also begins with a zero byte, so a prefix alone does not show that a key has a schema.
        let has_schema = self.has_key_schemas || frame.is_in_header() || reader.has_subject(record)?;
        if has_schema {
            let writer = frame.id;
            reader.decode(record, frame, &mut self.schemas, &mut self.key)?;
            self.key_types.remove_quotes(&mut self.key, reader.last_schema().unwrap_or(writer))?;
        }
        Ok(has_schema)
    }

    /// Returns true if `self.value` has the new value.
    fn decode_value(&mut self, record: &Record<'_>) -> Result<bool> {
        let (Some(reader), Some(value)) = (&mut self.value_reader, record.value()) else { return Ok(false) };
        if let Some(frame) = Part::Value.frame(record, value)? {
            return reader.decode(record, frame, &mut self.schemas, &mut self.value).map(|()| true);
        }
        self.value.clear();
        match self.plain_json.decode(&[], Counting::Unknown, value, &mut self.value) {
            Ok(()) => Ok(false),
            Err(error) => {
                Err(format!("it has no schema id, neither in front nor in a header; {error}").into())
            }
        }
    }
}

#[cfg(test)]
mod tests;
