//! Writes records as JSON. Bytes that are not UTF-8 are written in base64, to the field with the suffix `_base64`.

use std::collections::BTreeMap;
use std::fmt;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The key of a record or of an entry of state, as a field of the object that flattens it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum RecordKey {
    #[serde(rename = "key")]
    Text(Option<String>),
    /// Bytes that are not UTF-8.
    #[serde(rename = "key_base64")]
    Base64(String),
}

impl RecordKey {
    pub fn new(bytes: Option<&[u8]>) -> Self {
        text(bytes).map_or_else(Self::Base64, |text| Self::Text(text.map(str::to_owned)))
    }

    pub fn bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => text.clone().map(String::into_bytes),
            Self::Base64(base64) => BASE64_STANDARD.decode(base64).ok(),
        }
    }
}

impl fmt::Display for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text.as_deref().unwrap_or("null")),
            Self::Base64(base64) => write!(f, "base64 {base64}"),
        }
    }
}

/// The value of a record or of an entry of state, as a field of the object that flattens it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum RecordValue {
    #[serde(rename = "value")]
    Text(Option<String>),
    /// Bytes that are not UTF-8.
    #[serde(rename = "value_base64")]
    Base64(String),
}

impl RecordValue {
    pub fn new(bytes: Option<&[u8]>) -> Self {
        text(bytes).map_or_else(Self::Base64, |text| Self::Text(text.map(str::to_owned)))
    }

    pub fn bytes(&self) -> Option<Vec<u8>> {
        match self {
            Self::Text(text) => text.clone().map(String::into_bytes),
            Self::Base64(base64) => BASE64_STANDARD.decode(base64).ok(),
        }
    }
}

impl fmt::Display for RecordValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text.as_deref().unwrap_or("null")),
            Self::Base64(base64) => write!(f, "base64 {base64}"),
        }
    }
}

/// A key or a value that names a schema of the registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Decoded {
    pub schema_id: u32,
    /// The full name of the Protobuf message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// The content as the text of JSON, so that its numbers keep their digits.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub json: Option<String>,
    /// The reason why there is no JSON: the bytes don't match the schema.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A header that borrows its bytes, as [`key`] and [`value`] do, for commands that print many records.
#[derive(Serialize)]
pub struct RecordHeader<'a> {
    pub key: &'a str,
    #[serde(flatten, serialize_with = "value")]
    pub value: Option<&'a [u8]>,
}

pub fn key<S: serde::Serializer>(bytes: &Option<&[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    field(["key", "key_base64"], *bytes, serializer)
}

pub fn value<S: serde::Serializer>(bytes: &Option<&[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    field(["value", "value_base64"], *bytes, serializer)
}

fn field<S: serde::Serializer>(
    [name, base64_name]: [&str; 2],
    bytes: Option<&[u8]>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    match text(bytes) {
        Ok(text) => BTreeMap::from([(name, text)]).serialize(serializer),
        Err(base64) => BTreeMap::from([(base64_name, base64)]).serialize(serializer),
    }
}

/// Returns the bytes as text. The error is their base64, if they are not UTF-8.
fn text(bytes: Option<&[u8]>) -> Result<Option<&str>, String> {
    bytes.map(|bytes| std::str::from_utf8(bytes).map_err(|_| base64(bytes))).transpose()
}

/// Encodes bytes as standard base64 with padding.
pub fn base64(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}
