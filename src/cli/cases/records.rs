//! The records of a case, as they are written in its file.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use millstream_runtime::runtime::StoredRecord;
use millstream_runtime::stage::ORDER_HEADER;
use millstream_runtime::stage::dead_letter_headers::PREFIX;
use millstream_runtime::trial::TrialRecord;
use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

use super::times::Time;
use super::values::{bytes, present};
use crate::cli::produce::records_of_file;

/// An input record, or an expected one. Of that, missing fields are not compared. A scalar stands for `{value: SCALAR}`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub(in crate::cli) struct Record {
    #[serde(deserialize_with = "present")]
    pub(in crate::cli) key: Option<Value>,
    #[serde(deserialize_with = "present")]
    pub(in crate::cli) value: Option<Value>,
    pub(in crate::cli) key_base64: Option<Binary>,
    pub(in crate::cli) value_base64: Option<Binary>,
    pub(in crate::cli) headers: Option<BTreeMap<String, Value>>,
    pub(in crate::cli) timestamp: Option<Time>,
    /// Only for the output of a plugin. The case of a pipeline lists its records by topic.
    pub(in crate::cli) topic: Option<String>,
    pub(in crate::cli) partition: Option<i32>,
    /// Stands for one record for each line, whose value is the line.
    pub(in crate::cli) file: Option<PathBuf>,
    /// Some fields of the expected value.
    pub(in crate::cli) fields: Option<Map<String, Value>>,
    /// A part of the reason of an expected dead letter.
    pub(in crate::cli) error: Option<String>,
}

/// A record that is compared with an expected one.
pub(in crate::cli) struct Actual {
    pub(in crate::cli) record: TrialRecord,
    /// The topic that a plugin has chosen. None for a record that was read from a topic.
    pub(super) topic: Option<String>,
    /// None if a plugin leaves the partition to the key.
    pub(super) partition: Option<i32>,
}

impl Actual {
    pub(in crate::cli) fn stored(StoredRecord { partition, record }: StoredRecord) -> Self {
        Self { record, topic: None, partition: Some(partition) }
    }

    pub(in crate::cli) fn returned(topic: &str, partition: Option<i32>, record: &TrialRecord) -> Self {
        Self { record: record.clone(), topic: Some(topic.to_owned()), partition }
    }

    /// A topic keeps the order within each partition. The outputs of a plugin have one order.
    pub(super) fn is_ordered_with(&self, other: &Self) -> bool {
        self.topic.is_some() || self.partition == other.partition
    }

    /// True for a header that a case need not expect, because a stage has added it.
    pub(super) fn is_of_host(&self, header: &str) -> bool {
        self.topic.is_none() && (header.starts_with(PREFIX) || header == ORDER_HEADER)
    }
}

/// Bytes that are written in base64.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "String")]
pub(in crate::cli) struct Binary(pub(in crate::cli) Vec<u8>);

impl TryFrom<String> for Binary {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        BASE64_STANDARD.decode(text).map(Self).map_err(|error| format!("it is not base64: {error}"))
    }
}

impl Record {
    pub(in crate::cli) fn check_as_input(&self) -> Result<(), String> {
        if self.fields.is_some() || self.error.is_some() {
            return Err(
                "only an expected record has `fields` or `error`, and this one is an input".to_owned()
            );
        }
        self.check_as_output()
    }

    pub(in crate::cli) fn check_as_output(&self) -> Result<(), String> {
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

    /// Returns the expected records that this one stands for. Its `file` is in `dir`.
    pub(in crate::cli) fn to_expected(&self, dir: &Path) -> Result<Vec<Self>, String> {
        let Some(file) = &self.file else { return Ok(vec![self.clone()]) };
        let lines = records_of_file(&dir.join(file)).map_err(|failure| failure.to_string())?;
        Ok(lines.into_iter().map(|line| of_line(self, line.value.unwrap_or_default())).collect())
    }

    /// Returns the inputs that this record stands for. They have the time `now_ms`, unless it names one.
    pub(in crate::cli) fn to_inputs(&self, dir: &Path, now_ms: i64) -> Result<Vec<TrialRecord>, String> {
        let common = self.to_input(now_ms);
        let Some(file) = &self.file else { return Ok(vec![common]) };
        let lines = records_of_file(&dir.join(file)).map_err(|failure| failure.to_string())?;
        let input = |line: TrialRecord| {
            let headers = [common.headers.clone(), line.headers].concat();
            TrialRecord { value: line.value, headers, ..common.clone() }
        };
        Ok(lines.into_iter().map(input).collect())
    }

    fn to_input(&self, now_ms: i64) -> TrialRecord {
        let field = |binary: &Option<Binary>, value: &Option<Value>| {
            binary.as_ref().map(|Binary(bytes)| bytes.clone()).or_else(|| bytes(value.as_ref()?))
        };
        TrialRecord {
            timestamp: self.timestamp.map_or(now_ms, |time| time.ms),
            key: field(&self.key_base64, &self.key),
            value: field(&self.value_base64, &self.value),
            headers: self.headers.iter().flatten().map(|(key, value)| (key.clone(), bytes(value))).collect(),
        }
    }
}

/// Returns the record that a line of a file of expected values stands for.
fn of_line(common: &Record, line: Vec<u8>) -> Record {
    let json = serde_json::from_slice::<Value>(&line).ok().filter(|json| json.is_object() || json.is_array());
    match (json, String::from_utf8(line)) {
        (_, Err(error)) => Record { value_base64: Some(Binary(error.into_bytes())), ..common.clone() },
        (json, Ok(text)) => Record { value: Some(json.unwrap_or_else(|| text.into())), ..common.clone() },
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
