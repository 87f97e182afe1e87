//! The records of a case, as they are written in its file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_runtime::trial::TrialRecord;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

use crate::cli::plugin::test::records::{bytes, present};

/// An input record, or an expected one. Of that, missing fields are not compared. A scalar stands for `{value: SCALAR}`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub(super) struct Record {
    #[serde(deserialize_with = "present")]
    pub(super) key: Option<Value>,
    #[serde(deserialize_with = "present")]
    pub(super) value: Option<Value>,
    pub(super) key_base64: Option<Binary>,
    pub(super) value_base64: Option<Binary>,
    pub(super) headers: Option<BTreeMap<String, Value>>,
    pub(super) timestamp: Option<Time>,
    pub(super) partition: Option<i32>,
    /// Stands for one record for each line, whose value is the line.
    pub(super) file: Option<PathBuf>,
    /// Some fields of the expected value.
    pub(super) fields: Option<Map<String, Value>>,
    /// A part of the reason of an expected dead letter.
    pub(super) error: Option<String>,
}

/// Milliseconds since 1970, written as that number or as a date.
#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(try_from = "Value")]
pub(super) struct Time(pub(super) i64);

impl TryFrom<Value> for Time {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        let ms = value.as_i64().or_else(|| millstream_api::timestamp::parse(value.as_str()?).ok());
        let wrong =
            || format!("{value} is not a time: write 2026-03-01T10:00:00Z, or milliseconds since 1970");
        ms.filter(|ms| (-1..=TIME_MS_MAX).contains(ms)).map(Self).ok_or_else(wrong)
    }
}

/// The last millisecond of the year 9999.
pub(super) const TIME_MS_MAX: i64 = 253_402_300_799_999;

/// Bytes that are written in base64.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Binary(pub(super) Vec<u8>);

impl TryFrom<String> for Binary {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        BASE64_STANDARD.decode(text).map(Self).map_err(|error| format!("it is not base64: {error}"))
    }
}

impl Record {
    pub(super) fn check_as_input(&self) -> Result<(), String> {
        if self.fields.is_some() || self.error.is_some() {
            return Err(
                "only an expected record has `fields` or `error`, and this one is an input".to_owned()
            );
        }
        self.check_as_output()
    }

    pub(super) fn check_as_output(&self) -> Result<(), String> {
        let values =
            [self.value.is_some(), self.value_base64.is_some(), self.file.is_some(), self.fields.is_some()];
        if values.into_iter().filter(|is_given| *is_given).count() > 1 {
            return Err("a record has only one of `value`, `value_base64`, `fields` and `file`".to_owned());
        }
        match self.key.is_some() && self.key_base64.is_some() {
            true => Err("a record has only one of `key` and `key_base64`".to_owned()),
            false => Ok(()),
        }
    }

    /// Returns an input record. It has the time `now_ms`, unless it names one.
    pub(super) fn to_input(&self, now_ms: i64) -> TrialRecord {
        let field = |binary: &Option<Binary>, value: &Option<Value>| {
            binary.as_ref().map(|Binary(bytes)| bytes.clone()).or_else(|| bytes(value.as_ref()?))
        };
        TrialRecord {
            timestamp: self.timestamp.map_or(now_ms, |Time(ms)| ms),
            key: field(&self.key_base64, &self.key),
            value: field(&self.value_base64, &self.value),
            headers: self.headers.iter().flatten().map(|(key, value)| (key.clone(), bytes(value))).collect(),
        }
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RecordVisitor)
    }
}

struct RecordVisitor;

fn of_value<E>(value: impl Into<Value>) -> Result<Record, E> {
    Ok(Record { value: Some(value.into()), ..Record::default() })
}

impl<'de> Visitor<'de> for RecordVisitor {
    type Value = Record;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a record like {key: KEY, value: VALUE}, or a line of text")
    }

    fn visit_str<E>(self, value: &str) -> Result<Record, E> {
        of_value(value)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Record, E> {
        of_value(value)
    }

    fn visit_i64<E>(self, value: i64) -> Result<Record, E> {
        of_value(value)
    }

    fn visit_u64<E>(self, value: u64) -> Result<Record, E> {
        of_value(value)
    }

    fn visit_f64<E>(self, value: f64) -> Result<Record, E> {
        of_value(value)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Record, A::Error> {
        // This is the derived function.
        Record::deserialize(MapAccessDeserializer::new(map))
    }
}
