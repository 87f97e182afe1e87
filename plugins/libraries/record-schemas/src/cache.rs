//! The parsed schemas of an instance. An id always stands for the same schema, so none is ever out of date.

use std::collections::BTreeMap;

use millstream_formats::{Format, SchemaError, SchemaId};
use millstream_sdk::{Result, registry};

/// The most text whose parsed schemas are kept. Beyond it, the cache starts again.
const TEXT_BYTES_MAX: usize = 4 << 20;

/// A short text counts as so many bytes.
const TEXT_BYTES_MIN: usize = 2 << 10;

type Parse<T> = fn(Format, &str, &[(String, String)]) -> Result<T, SchemaError>;

/// Schemas by their ids and GUIDs, as a `Schema` or as a `Decoder`.
pub struct Cache<T> {
    parse: Parse<T>,
    schemas: BTreeMap<SchemaId, (u32, Result<T, SchemaError>)>,
    text_bytes: usize,
}

impl<T> Cache<T> {
    #[must_use]
    pub fn new(parse: Parse<T>) -> Self {
        Self { parse, schemas: BTreeMap::new(), text_bytes: 0 }
    }

    /// Returns the numeric id and the parsed schema. Rejects the record if the registry has none, or one that can't be
    /// parsed.
    pub fn get(&mut self, id: SchemaId) -> Result<(u32, &T)> {
        if !self.schemas.contains_key(&id) {
            self.load(id)?;
        }
        match &self.schemas[&id] {
            (number, Ok(schema)) => Ok((*number, schema)),
            (number, Err(error)) => Err(format!("schema {number} is not valid: {error}").into()),
        }
    }

    #[cold]
    fn load(&mut self, id: SchemaId) -> Result {
        let schema = match id {
            SchemaId::Number(number) => registry::by_id(number)?,
            SchemaId::Guid(guid) => registry::by_guid(&guid)?,
        };
        let references = schema.references.iter().map(|(_, text)| text.len()).sum::<usize>();
        let bytes = (schema.text.len() + references).max(TEXT_BYTES_MIN);
        if self.text_bytes + bytes > TEXT_BYTES_MAX {
            self.schemas.clear();
            self.text_bytes = 0;
        }
        self.text_bytes += bytes;
        let format = match schema.format {
            registry::Format::Avro => Format::Avro,
            registry::Format::Protobuf => Format::Protobuf,
            registry::Format::Json => Format::Json,
        };
        self.schemas.insert(id, (schema.id, (self.parse)(format, &schema.text, &schema.references)));
        Ok(())
    }
}
