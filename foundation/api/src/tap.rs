//! Taps, which stream the records that pass a stage, an ingest or a view.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::record_json::{Decoded, RecordKey, RecordValue};

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TapParameters {
    pub pipeline: String,
    pub stage: String,
    /// Both sides if it is not given.
    pub side: Option<TapSide>,
    pub partition: Option<i32>,
    pub key: Option<String>,
    pub value_contains: Option<String>,
    /// Matches only input records.
    pub fate: Option<TapFate>,
}

/// The side of the stage: its input or its output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TapSide {
    In,
    Out,
}

/// The result of an input record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TapFate {
    /// The record has outputs.
    Passed,
    Dropped,
    /// The record was rejected and skipped.
    Skipped,
    /// The record was rejected and written to the dead letter topic.
    DeadLettered,
    /// An ingest or a view has refused the record's batch.
    Refused,
}

/// A line of a tap.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum TapLine {
    /// The last line, with the reason why the tap ends.
    Over {
        over: String,
    },
    /// These brokers don't answer. The line is sent whenever the list changes.
    Unheard {
        unheard: Vec<i32>,
    },
    /// This many records came faster than the client read them.
    Missed {
        missed: u64,
    },
    Record(Box<TapRecord>),
}

/// A record that has passed a stage.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TapRecord {
    /// Absent if the cluster has only one broker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    pub side: TapSide,
    pub topic: String,
    pub partition: i32,
    /// For an output record, the offset of its input.
    pub offset: i64,
    /// Absent for an output record.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<TapFate>")]
    pub fate: Option<String>,
    /// The number of outputs of an input record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outputs: Option<usize>,
    /// The plugin that has rejected the record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub plugin: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    pub timestamp: i64,
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub value: RecordValue,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<Decoded>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<Decoded>,
    pub headers: Vec<TapHeader>,
    /// True if the key, the value or the headers were cut because they are too long.
    pub cut: bool,
}

/// The conditions of a tap that hold if the bytes or the decoded JSON meet them.
#[derive(Debug, Clone, Default)]
pub struct TapContent {
    pub key: Option<String>,
    pub value_contains: Option<String>,
}

impl TapContent {
    pub fn matches(&self, record: &TapRecord) -> bool {
        let has_key = |key: &String| {
            let is_key =
                |json: &str| json == key || serde_json::from_str::<String>(json).is_ok_and(|of| of == *key);
            record.key.bytes().is_some_and(|bytes| bytes == key.as_bytes())
                || json_of(record.key_decoded.as_ref()).is_some_and(is_key)
        };
        let has_text = |text: &String| {
            text.is_empty()
                || json_of(record.value_decoded.as_ref()).is_some_and(|json| json.contains(text.as_str()))
                || record
                    .value
                    .bytes()
                    .is_some_and(|bytes| bytes.windows(text.len()).any(|of| of == text.as_bytes()))
        };
        self.key.as_ref().is_none_or(has_key) && self.value_contains.as_ref().is_none_or(has_text)
    }
}

fn json_of(decoded: Option<&Decoded>) -> Option<&str> {
    decoded?.json.as_deref()
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TapHeader {
    pub key: String,
    #[serde(flatten)]
    pub value: RecordValue,
}
