//! Rejects records that don't match a schema of their topic. On an ingest, the producer gets the field and the reason.
//!
//! ```yaml
//! config:
//!   subject: orders-value     # the default is TOPIC-value
//!   key: true                 # without it, keys are checked if their subject exists
//! ```
//!
//! A record that names its schema must name a version of the subject, and match it. One that names none must be JSON that
//! matches the latest version, which must be a JSON Schema. Nulls pass. No record is changed.

use millstream_formats::{Format, Schema, SchemaId};
use millstream_sdk::description::{Description, Reads};
use millstream_sdk::prelude::*;
use millstream_sdk::registry;
use record_schemas::{Cache, Part, Subject, unregistered};
use serde::Deserialize;

#[derive(Deserialize, ConfigSchema)]
#[serde(deny_unknown_fields)]
struct Config {
    /// The subject of the values' schemas. Default: `TOPIC-value`.
    subject: Option<String>,
    /// Checks values. Default: `true`.
    value: Option<bool>,
    /// Checks keys. Default: true if their subject exists.
    key: Option<bool>,
    /// The subject of the keys' schemas. Default: `TOPIC-key`.
    key_subject: Option<String>,
}

struct Validate {
    schemas: Cache<Schema>,
    key: Option<Checker>,
    value: Option<Checker>,
}

/// Checks the keys or the values.
struct Checker {
    part: Part,
    /// False if anything passes while the subject has no schema.
    is_required: bool,
    subject: Subject,
}

#[millstream_sdk::describe]
fn description(_: Config) -> Result<Description> {
    Ok(Description { keeps_records: true, keeps_time: true, reads: Reads::Bytes, ..Description::default() })
}

#[transform]
impl Transform for Validate {
    type Config = Config;

    fn new(config: Config) -> Result<Self> {
        let key = Checker::new(Part::Key, config.key, config.key_subject)?;
        let value = Checker::new(Part::Value, config.value, config.subject)?;
        Ok(Self { schemas: Cache::new(Schema::parse), key, value })
    }

    fn record(&mut self, record: Record<'_>, out: &mut Output<'_>) -> Result<()> {
        for (checker, bytes) in [(&mut self.key, record.key()), (&mut self.value, record.value())] {
            let (Some(checker), Some(bytes)) = (checker, bytes) else { continue };
            checker.check(&record, bytes, &mut self.schemas).map_err(|error| checker.part.blame(error))?;
        }
        out.keep(&record);
        Ok(())
    }
}

impl Checker {
    fn new(part: Part, is_on: Option<bool>, subject: Option<String>) -> Result<Option<Self>> {
        if is_on == Some(false) && subject.is_some() {
            return Err(Error::stop(format!(
                "`{part}` is false, so it has no subject: remove one of the two"
            )));
        }
        let is_required = part == Part::Value || is_on.is_some() || subject.is_some();
        Ok((is_on != Some(false)).then(|| Self { part, is_required, subject: Subject::new(part, subject) }))
    }

    fn check<'r>(&mut self, record: &Record<'r>, bytes: &'r [u8], schemas: &mut Cache<Schema>) -> Result {
        let subject = self.subject.of(record.topic());
        let Some(latest) = registry::latest(subject)? else {
            return if self.is_required { Err(unregistered(record, subject, None)) } else { Ok(()) };
        };
        let frame = self.part.frame(record, bytes)?;
        let (id, schema) = schemas.get(frame.map_or(SchemaId::Number(latest.id), |frame| frame.id))?;
        let checked = match (frame, schema.format()) {
            (Some(_), _) if id != latest.id && !registry::contains(subject, id)? => {
                return Err(format!("schema {id} is not a version of subject {subject}").into());
            }
            (Some(frame), format) => {
                frame.split(format).and_then(|(message, payload)| schema.validate(&message, payload))
            }
            (None, Format::Json) => schema.validate(&[], bytes),
            (None, format) => {
                return Err(format!(
                    "it has no schema id, but subject {subject} is {format}: produce with a serializer for {format}"
                )
                .into());
            }
        };
        checked.map_err(|error| format!("{error} (schema {id} of subject {subject})").into())
    }
}

#[cfg(test)]
mod tests;
