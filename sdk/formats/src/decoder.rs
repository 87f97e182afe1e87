//! Schemas that only decode: as a record was written, or in the shape of another version.

use std::sync::Arc;

use crate::error::{Result, SchemaError};
use crate::format::Format;
use crate::mismatch::Mismatch;
use crate::protobuf::Counting;
use crate::schema::{Parsed, Schema, all_or_nothing, checked, copy_json};
use crate::{avro, protobuf};

/// A schema that only decodes. A plugin that uses it in place of [`Schema`] has no validator of JSON
/// Schema. Clones share the parsed schema.
#[derive(Clone)]
pub struct Decoder(Decoding);

#[derive(Clone)]
enum Decoding {
    Avro(Arc<avro::Schema>),
    Protobuf(Arc<protobuf::Schema>),
    Json,
}

/// Decodes the records of a writer's schema in the shape of a reader's schema. A [`Decoder`] converts to one that is its
/// own reader.
pub struct Resolution(Resolving);

enum Resolving {
    Avro(avro::Plan),
    Protobuf(protobuf::Resolution),
    AsWritten(Decoder),
}

impl Decoder {
    /// Takes the same arguments as [`Schema::parse`].
    pub fn parse(format: Format, text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let text = checked(text, references)?;
        Ok(Self(match format {
            Format::Avro => Decoding::Avro(avro::Schema::parse(text, references)?.into()),
            Format::Protobuf => Decoding::Protobuf(protobuf::Schema::parse(text, references)?.into()),
            Format::Json => Decoding::Json,
        }))
    }

    #[must_use]
    pub fn format(&self) -> Format {
        match &self.0 {
            Decoding::Avro(_) => Format::Avro,
            Decoding::Protobuf(_) => Format::Protobuf,
            Decoding::Json => Format::Json,
        }
    }

    /// Prepares to read the records of `writer` with this schema as the reader.
    ///
    /// Avro finds fields by names and aliases, and Protobuf by numbers. A field that the reader lacks is left out, and
    /// one that the writer lacks gets its default. JSON Schema has no such rules, so its records stay as they are.
    pub fn resolve(&self, writer: &Self, mismatch: Mismatch) -> Result<Resolution, SchemaError> {
        Ok(Resolution(match (&self.0, &writer.0) {
            (Decoding::Avro(reader), Decoding::Avro(writer)) => {
                Resolving::Avro(avro::resolve(reader.typed(), writer.typed(), mismatch)?)
            }
            (Decoding::Protobuf(reader), Decoding::Protobuf(writer)) => Resolving::Protobuf(
                protobuf::Resolution::new(Arc::clone(reader), Arc::clone(writer), mismatch),
            ),
            _ if mismatch == Mismatch::Refuse && self.format() != writer.format() => {
                let (reader, writer) = (self.format(), writer.format());
                return Err(SchemaError::new(format!("the reader is {reader}, but the writer is {writer}")));
            }
            _ => Resolving::AsWritten(writer.clone()),
        }))
    }
}

impl Resolution {
    /// Returns the writer's format.
    #[must_use]
    pub fn format(&self) -> Format {
        match &self.0 {
            Resolving::Avro(_) => Format::Avro,
            Resolving::Protobuf(_) => Format::Protobuf,
            Resolving::AsWritten(decoder) => decoder.format(),
        }
    }

    /// Returns the writer's and the reader's name of a field, if there is one whose names differ.
    #[must_use]
    pub fn renamed(&self) -> Option<(&str, &str)> {
        let names = match &self.0 {
            Resolving::Avro(plan) => &plan.renamed,
            Resolving::Protobuf(resolution) => &resolution.renamed,
            Resolving::AsWritten(_) => &None,
        };
        names.as_ref().map(|(written, read)| (written.as_str(), read.as_str()))
    }

    /// Does the same as [`Schema::decode`]. `message` is a path in the writer's schema, and
    /// `counting` says how the writer counts.
    pub fn decode(&self, message: &[u32], counting: Counting, payload: &[u8], out: &mut Vec<u8>) -> Result {
        all_or_nothing(out, |out| match &self.0 {
            Resolving::Avro(plan) => avro::decode(plan, payload, out),
            Resolving::Protobuf(resolution) => resolution.decode(message, counting, payload, out),
            Resolving::AsWritten(writer) => match &writer.0 {
                Decoding::Avro(schema) => avro::decode(schema.plan(), payload, out),
                Decoding::Protobuf(schema) => schema.decode(message, counting, payload, out),
                Decoding::Json => copy_json(payload, out),
            },
        })
    }
}

impl From<&Schema> for Decoder {
    fn from(schema: &Schema) -> Self {
        Self(match &schema.0 {
            Parsed::Avro(schema) => Decoding::Avro(Arc::clone(schema)),
            Parsed::Protobuf(schema) => Decoding::Protobuf(Arc::clone(schema)),
            Parsed::Json(_) => Decoding::Json,
        })
    }
}

impl From<Decoder> for Resolution {
    fn from(decoder: Decoder) -> Self {
        Self(Resolving::AsWritten(decoder))
    }
}
