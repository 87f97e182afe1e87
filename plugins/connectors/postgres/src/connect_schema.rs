//! The schema that Kafka Connect's JSON converter writes beside a row. It says which numbers are times, and which strings
//! are decimals.

use std::collections::BTreeMap;

use millstream_sdk::prelude::*;
use serde::Deserialize;

use crate::config::Unit;

/// The meaning of a field's value, or of the items of its array.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// The record has no schema.
    #[default]
    Unknown,
    /// The JSON needs no conversion.
    AsWritten,
    /// A number of units since 1970.
    Timestamp(Unit),
    /// A number of units since midnight.
    Time(Unit),
    Duration(Unit),
    /// The digits of a decimal with this scale, as bytes in base64.
    Decimal(i32),
    /// This many bits, as bytes in base64. The lowest byte comes first.
    Bits(u16),
    /// A string with JSON.
    Json,
}

/// The schema of a field.
#[derive(Deserialize)]
pub(crate) struct Field {
    #[serde(default, rename = "field")]
    pub(crate) name: String,
    #[serde(rename = "type")]
    kind: String,
    #[serde(default, rename = "name")]
    logical_type: Option<String>,
    #[serde(default)]
    parameters: BTreeMap<String, String>,
    #[serde(default)]
    fields: Vec<Field>,
    items: Option<Box<Field>>,
}

/// Returns the fields of a row. The schema is that of the row, or of an envelope around it.
pub(crate) fn fields(schema: &str) -> Result<Vec<Field>> {
    let Field { mut fields, .. } = serde_json::from_str(schema)
        .map_err(|error| format!("`schema` is not a schema of Kafka Connect: {error}"))?;
    let place = |name: &str| fields.iter().position(|field| field.name == name);
    Ok(match (place("op"), place("source"), place("after").or(place("before"))) {
        (Some(_), Some(_), Some(row)) => fields.swap_remove(row).fields,
        _ => fields,
    })
}

impl Field {
    pub(crate) fn meaning(&self) -> Meaning {
        self.items.as_ref().map_or_else(|| self.describe().0, |items| items.meaning())
    }

    /// Returns the type of a new column for the field.
    pub(crate) fn column_type(&self) -> String {
        match self.items.as_ref().map(|items| items.describe().1) {
            Some(item) if item != "jsonb" => format!("{item}[]"),
            _ => self.describe().1.to_owned(),
        }
    }

    fn describe(&self) -> (Meaning, &'static str) {
        let name = self.logical_type.as_deref().unwrap_or_default();
        let prefixes = ["io.debezium.time.", "io.debezium.data.", "org.apache.kafka.connect.data."];
        let name = prefixes.iter().find_map(|prefix| name.strip_prefix(prefix)).unwrap_or_default();
        let parameter = |name: &str| self.parameters.get(name).map_or("", String::as_str);
        let unit = match name.get(..4) {
            Some("Micr") => Unit::Us,
            Some("Nano") => Unit::Ns,
            _ => Unit::Ms,
        };
        let plain = |column_type| (Meaning::AsWritten, column_type);
        match (name, &*self.kind) {
            ("Date", _) => (Meaning::Timestamp(Unit::Days), "date"),
            ("Timestamp" | "MicroTimestamp" | "NanoTimestamp", _) => (Meaning::Timestamp(unit), "timestamp"),
            ("Time" | "MicroTime" | "NanoTime", _) => (Meaning::Time(unit), "time"),
            ("MicroDuration" | "NanoDuration", _) => (Meaning::Duration(unit), "interval"),
            ("Decimal", _) => {
                (parameter("scale").parse().map_or(Meaning::Unknown, Meaning::Decimal), "numeric")
            }
            // The value has its own scale.
            ("VariableScaleDecimal", _) => (Meaning::Decimal(0), "numeric"),
            ("Bits", _) => (parameter("length").parse().map_or(Meaning::AsWritten, Meaning::Bits), "bytea"),
            ("Json", _) => (Meaning::Json, "jsonb"),
            ("IsoDate", _) => plain("date"),
            ("IsoTime", _) => plain("time"),
            ("IsoTimestamp", _) => plain("timestamp"),
            ("ZonedTimestamp", _) => plain("timestamptz"),
            ("ZonedTime", _) => plain("timetz"),
            ("Interval", _) => plain("interval"),
            ("Uuid", _) => plain("uuid"),
            (_, "int8" | "int16") => plain("smallint"),
            (_, "int32") => plain("integer"),
            (_, "int64") => plain("bigint"),
            (_, "float") => plain("real"),
            (_, "double") => plain("double precision"),
            (_, "boolean") => plain("boolean"),
            (_, "string") => plain("text"),
            (_, "bytes") => plain("bytea"),
            _ => plain("jsonb"),
        }
    }
}
