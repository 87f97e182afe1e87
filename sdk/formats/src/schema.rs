//! A parsed schema of any format, and the conversion of its records.

use std::sync::Arc;

use crate::error::{Result, SchemaError};
use crate::format::Format;
use crate::limits::{SCHEMA_BYTES_MAX, SCHEMAS_BYTES_MAX};
use crate::protobuf::Counting;
use crate::{avro, json, json_schema, protobuf};

/// A valid schema, prepared to convert and to check records. Parse it once, and keep it by its id.
///
/// `message` is the path of a Protobuf message in its file, as [`Frame::split`](crate::Frame::split) and
/// [`message_path`](Self::message_path) return it. An empty path is the first message. Other formats ignore it.
///
/// A conversion appends to `out`. After an error, `out` is as it was before.
pub struct Schema(pub(crate) Parsed);

pub(crate) enum Parsed {
    Avro(Arc<avro::Schema>),
    Protobuf(Arc<protobuf::Schema>),
    Json(json_schema::Schema),
}

impl Schema {
    /// Parses a schema. `references` has the name and the text of each schema that it refers to, also through
    /// others, in any order. The text of Protobuf is a `.proto` file, or a `FileDescriptorProto` in base64.
    pub fn parse(format: Format, text: &str, references: &[(String, String)]) -> Result<Self, SchemaError> {
        let text = checked(text, references)?;
        Ok(Self(match format {
            Format::Avro => Parsed::Avro(avro::Schema::parse(text, references)?.into()),
            Format::Protobuf => Parsed::Protobuf(protobuf::Schema::parse(text, references)?.into()),
            Format::Json => Parsed::Json(json_schema::Schema::parse(text, references)?),
        }))
    }

    #[must_use]
    pub fn format(&self) -> Format {
        match &self.0 {
            Parsed::Avro(_) => Format::Avro,
            Parsed::Protobuf(_) => Format::Protobuf,
            Parsed::Json(_) => Format::Json,
        }
    }

    /// Returns the path of the Protobuf message with this name, or of the first message without a name.
    pub fn message_path(&self, name: Option<&str>) -> Result<Vec<u32>, SchemaError> {
        self.counted_message_path(name, Counting::Unknown)
    }

    /// Does the same as [`message_path`](Self::message_path), for readers that count in this way.
    pub fn counted_message_path(
        &self,
        name: Option<&str>,
        counting: Counting,
    ) -> Result<Vec<u32>, SchemaError> {
        match (&self.0, name) {
            (Parsed::Protobuf(schema), name) => schema.message_path(name, counting),
            (_, None) => Ok(Vec::new()),
            (_, Some(name)) => Err(SchemaError::new(format!(
                "the schema is {}, so it has no message {name}: only Protobuf has messages",
                self.format()
            ))),
        }
    }

    /// Returns the full name of the Protobuf message as which a payload is decoded.
    #[must_use]
    pub fn decoded_message_name(&self, message: &[u32], payload: &[u8]) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => schema.message_name(message, Some(payload)),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Converts a payload to JSON. A payload of JSON Schema only has to be JSON.
    pub fn decode(&self, message: &[u32], payload: &[u8], out: &mut Vec<u8>) -> Result {
        all_or_nothing(out, |out| match &self.0 {
            Parsed::Avro(schema) => avro::decode(schema.plan(), payload, out),
            Parsed::Protobuf(schema) => schema.decode(message, Counting::Unknown, payload, out),
            Parsed::Json(_) => copy_json(payload, out),
        })
    }

    /// Converts JSON to a payload, without its prefix. It refuses a value that it would have to round or to drop.
    pub fn encode(&self, message: &[u32], json: &[u8], out: &mut Vec<u8>) -> Result {
        self.encode_counted(message, Counting::Unknown, json, out)
    }

    /// Does the same as [`encode`](Self::encode), for a path that is counted in this way.
    pub fn encode_counted(
        &self,
        message: &[u32],
        counting: Counting,
        json: &[u8],
        out: &mut Vec<u8>,
    ) -> Result {
        let json = json::without_bom(json);
        all_or_nothing(out, |out| match &self.0 {
            Parsed::Avro(schema) => avro::encode(schema.typed(), json, out),
            Parsed::Protobuf(schema) => schema.encode(message, counting, json, out),
            Parsed::Json(schema) => schema.validate(json).map(|()| out.extend_from_slice(json)),
        })
    }

    /// Checks that a payload matches the schema.
    pub fn validate(&self, message: &[u32], payload: &[u8]) -> Result {
        match &self.0 {
            Parsed::Avro(schema) => avro::validate(schema.plan(), payload),
            Parsed::Protobuf(schema) => schema.validate(message, payload),
            Parsed::Json(schema) => schema.validate(json::without_bom(payload)),
        }
    }
}

/// The functions of a registry. Plugins lack them, which shortens their build.
#[cfg(not(target_family = "wasm"))]
impl Schema {
    /// Refuses mistakes that [`parse`](Self::parse) lets pass because stored schemas have them, such as an Avro default
    /// that does not fit its type. Call it for a schema that is new to a registry.
    pub fn check_new(&self) -> Result<(), SchemaError> {
        match &self.0 {
            Parsed::Avro(schema) => schema.check_new(),
            Parsed::Protobuf(schema) => schema.check_new(),
            Parsed::Json(schema) => schema.check_new(),
        }
    }

    /// Returns the text that a registry stores and shows: JSON without blanks, or a `.proto` file. It keeps all
    /// attributes in their order, and leaves out the referenced schemas.
    #[must_use]
    pub fn text(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.text(),
            Parsed::Protobuf(schema) => schema.text(),
            Parsed::Json(schema) => schema.text(),
        }
    }

    /// Returns a text that is equal for all spellings of one schema. It is a schema itself, and keeps defaults and
    /// other attributes.
    #[must_use]
    pub fn normal_form(&self) -> String {
        match &self.0 {
            Parsed::Avro(schema) => schema.normal_form(),
            Parsed::Protobuf(schema) => schema.normal_form(),
            Parsed::Json(schema) => schema.normal_form(),
        }
    }

    /// Returns the fields of a decoded record, or of the object in its field `within`, each with the name of its type in
    /// PostgreSQL. Nested values, and those of several types, are `jsonb`. Returns `None` if that is not an object.
    #[must_use]
    pub fn columns(&self, message: &[u32], within: Option<&str>) -> Option<Vec<(String, String)>> {
        match &self.0 {
            Parsed::Avro(schema) => schema.columns(within),
            Parsed::Protobuf(schema) => schema.columns(message, within),
            Parsed::Json(schema) => schema.columns(within),
        }
    }

    /// Returns a Protobuf schema as a `FileDescriptorProto` in base64, for `format=serialized`.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        match &self.0 {
            Parsed::Protobuf(schema) => Some(schema.serialized()),
            Parsed::Avro(_) | Parsed::Json(_) => None,
        }
    }

    /// Returns the reasons why a reader with this schema can't read all records that were written with `writer`.
    /// They call the two schemas "the reader" and "the writer". The list is empty if it can.
    ///
    /// BACKWARD is `new.incompatibilities(&old)`, and FORWARD is `old.incompatibilities(&new)`.
    #[must_use]
    pub fn incompatibilities(&self, writer: &Self) -> Vec<String> {
        let mut reasons = match (&self.0, &writer.0) {
            (Parsed::Avro(reader), Parsed::Avro(writer)) => {
                avro::incompatibilities(reader.typed(), writer.typed())
            }
            (Parsed::Protobuf(reader), Parsed::Protobuf(writer)) => reader.incompatibilities(writer),
            (Parsed::Json(reader), Parsed::Json(writer)) => reader.incompatibilities(writer),
            _ => vec![format!("the reader is {}, but the writer is {}", self.format(), writer.format())],
        };
        reasons.truncate(crate::limits::INCOMPATIBILITIES_MAX);
        reasons
    }
}

/// Checks the sizes, and returns the text without a byte order mark.
pub(crate) fn checked<'t>(text: &'t str, references: &[(String, String)]) -> Result<&'t str, SchemaError> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(SchemaError::new(format!(
            "the schema has {} bytes, and the limit is {SCHEMA_BYTES_MAX}: move some types to referenced schemas",
            text.len()
        )));
    }
    let bytes = text.len() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
    if bytes > SCHEMAS_BYTES_MAX {
        return Err(SchemaError::new(format!(
            "the schema and its references have {bytes} bytes, and the limit is {SCHEMAS_BYTES_MAX}: \
             refer to fewer schemas"
        )));
    }
    Ok(text.strip_prefix('\u{feff}').unwrap_or(text))
}

pub(crate) fn copy_json(payload: &[u8], out: &mut Vec<u8>) -> Result {
    let payload = json::without_bom(payload);
    json::Document::read(payload)?;
    out.extend_from_slice(payload);
    Ok(())
}

pub(crate) fn all_or_nothing(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result) -> Result {
    let start = out.len();
    write(out).inspect_err(|_| out.truncate(start))
}
