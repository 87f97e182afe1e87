//! Avro, Protobuf and JSON Schema: schemas, their compatibility, and records as JSON.
//!
//! The crate is pure, and runs in the host and in plugins. No reference of a schema reaches a file or a URL. A value is
//! never rounded or dropped silently. Depth, output and work are bounded (`limits.rs`).
//!
//! ```
//! use millstream_formats::{Format, Frame, Schema, SchemaId, write_prefix};
//!
//! let text = r#"{"type": "record", "name": "Order", "fields": [{"name": "id", "type": "long"}]}"#;
//! let schema = Schema::parse(Format::Avro, text, &[])?;
//!
//! let mut record = Vec::new();
//! write_prefix(Format::Avro, 7, &[], &mut record);
//! schema.encode(&[], br#"{"id": 9007199254740993}"#, &mut record)?;
//!
//! let frame = Frame::read(None, &record)?.expect("the record has a prefix");
//! assert_eq!(frame.id, SchemaId::Number(7));
//! let (message, payload) = frame.split(Format::Avro)?;
//! let mut json = Vec::new();
//! schema.decode(&message, payload, &mut json)?;
//! assert_eq!(json, br#"{"id":9007199254740993}"#);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![cfg_attr(target_family = "wasm", allow(dead_code, reason = "plugins neither print nor compare schemas"))]

mod avro;
mod decimal;
mod decoder;
mod error;
mod format;
mod frame;
mod json;
mod json_schema;
mod limits;
mod mismatch;
mod protobuf;
mod schema;
mod time;
mod varint;

pub use decoder::{Decoder, Resolution};
pub use error::{SchemaError, ValueError};
pub use format::Format;
pub use frame::{Frame, KEY_SCHEMA_HEADER, SchemaId, VALUE_SCHEMA_HEADER, write_header, write_prefix};
pub use limits::{LEVELS_MAX, SCHEMA_BYTES_MAX};
pub use mismatch::Mismatch;
pub use protobuf::Counting;
pub use schema::Schema;
