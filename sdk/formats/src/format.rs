//! The languages in which schemas are written.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The language of a schema. In JSON it has the names of a registry's `schemaType`.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Format {
    #[default]
    Avro,
    Protobuf,
    /// JSON Schema.
    Json,
}

impl Format {
    /// Returns the name in a registry's `schemaType`.
    #[must_use]
    pub fn schema_type(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Protobuf => "PROTOBUF",
            Self::Json => "JSON",
        }
    }

    /// Reads a `schemaType`, in upper or lower case.
    #[must_use]
    pub fn from_schema_type(name: &str) -> Option<Self> {
        let all = [Self::Avro, Self::Protobuf, Self::Json];
        all.into_iter().find(|format| format.schema_type().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Avro => "Avro",
            Self::Protobuf => "Protobuf",
            Self::Json => "JSON Schema",
        })
    }
}
