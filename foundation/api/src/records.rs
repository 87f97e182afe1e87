//! Reading, searching, following and sending the records of a topic.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::position::Position;
use crate::record_json::{Decoded, RecordKey, RecordValue};

/// A committed record. Bytes that are not UTF-8 are in `key_base64` or `value_base64`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TopicRecord {
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp: Option<i64>,
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub value: RecordValue,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<Box<Decoded>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<Box<Decoded>>,
    pub headers: Vec<TopicRecordHeader>,
    /// Present if a list shows only the beginning of a large record. It has the record's whole size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cut: Option<RecordSize>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TopicRecordHeader {
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub value: RecordValue,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecordSize {
    pub key_bytes: usize,
    pub value_bytes: usize,
    pub headers: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// Towards the beginning, the newest record first.
    Older,
    /// Towards the end, the oldest record first.
    Newer,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReadParameters {
    /// Only this partition.
    pub partition: Option<i32>,
    /// The place to begin at: `end` by default, and `beginning` for an export.
    pub from: Option<Position>,
    /// `older` by default from the end, and `newer` from any other place.
    pub direction: Option<Direction>,
    /// Continues an earlier request, in place of `from` and `direction`. Send the other parameters again.
    pub cursor: Option<String>,
    /// The most records to return.
    pub limit: Option<usize>,
    /// In a search or an export: only records with exactly this key.
    pub key: Option<String>,
    /// In a search or an export: only records with this text in their key, their value or a header.
    pub text: Option<String>,
    /// In a search or an export: only records for which this jq condition holds, like `.total > 100`.
    pub jq: Option<String>,
}

/// Records in the order of their times. The records of a partition are in the order of their offsets.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecordPage {
    pub records: Vec<TopicRecord>,
    /// The cursor of the records before these; null at the beginning.
    pub older: Option<String>,
    /// The cursor of the records after these, also for those that don't exist yet.
    pub newer: String,
    /// True if no record is after these now.
    pub is_newest: bool,
}

/// A line of a search, or of a topic that is followed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RecordLine {
    Record(TopicRecord),
    Progress(SearchProgress),
    /// The number of offsets that were skipped, because records come too fast to follow them all.
    Missed(u64),
    /// The cursor of the records after those that were followed.
    Cursor(String),
    /// The reason why the topic can't be followed now. The node tries again.
    Waiting(String),
    /// The last line of a stream that has failed, with the reason.
    Error(String),
}

/// The work of a search since its request.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SearchProgress {
    /// The number of records that were looked at.
    pub records: u64,
    /// The bytes that were read, as they are stored.
    pub bytes: u64,
    pub matches: u64,
    /// The number of records on which the jq condition has failed, such as those that are not JSON.
    pub failed: u64,
    /// The place and the error of the first of them.
    pub first_failure: Option<String>,
    pub offsets_done: u64,
    pub offsets_left: u64,
    /// Continues the search after the records that were returned before this line; null if nothing is left.
    pub cursor: Option<String>,
    /// Set in the last line.
    pub end: Option<SearchEnd>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SearchEnd {
    /// All records were searched.
    Complete,
    /// The search has found `limit` records.
    Matches,
    /// The search has read as many bytes as one request may.
    Bytes,
    /// The search has taken as long as one request may.
    Time,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SendParameters {
    pub format: SendFormat,
    /// The key of all records that name none.
    pub key: Option<String>,
    /// The partition of all records. By default it is chosen from the key, as Java's producer does.
    pub partition: Option<i32>,
    /// Makes a record of each element of an array. With the format `records`, arrays are always split.
    pub split: bool,
    /// Sends JSON as it is, even if the topic has a schema.
    pub raw: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SendFormat {
    /// Each JSON document is the value of a record: byte for byte, unless the topic has a schema.
    #[default]
    Values,
    /// Each JSON document describes a record, as an export does.
    Records,
}

/// One JSON document, or several, such as JSON lines. The content type does not matter.
#[derive(Debug, JsonSchema)]
#[serde(untagged)]
pub enum RecordsBody {
    /// With the format `records`.
    Record(Box<NewRecord>),
    /// With the format `values`.
    Value(Value),
}

/// A record to send. It needs `value` or `value_base64`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewRecord {
    /// A string stands for its text, null for no key, and any other JSON for its bytes.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub key: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_base64: Option<String>,
    /// Encodes the JSON of `key` with this schema. 0 stands for the topic's latest one, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_schema_id: Option<u32>,
    /// The Protobuf message of that schema. The default is its first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_message: Option<String>,
    /// A string stands for its text, null for a tombstone, and any other JSON for its bytes.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub value: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_base64: Option<String>,
    /// Encodes the JSON of `value` with this schema. 0 stands for the topic's latest one, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_schema_id: Option<u32>,
    /// The Protobuf message of that schema. The default is its first one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_message: Option<String>,
    /// A list of objects with a key and a value as above, or an object like `{"trace": "7f"}`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<Value>")]
    pub headers: Option<Box<RawValue>>,
    pub partition: Option<i32>,
    /// Milliseconds since 1970. The default is now.
    pub timestamp: Option<i64>,
    /// Ignored, so that an export can be sent as it is.
    pub topic: Option<String>,
    /// Ignored, too.
    pub offset: Option<i64>,
    /// Ignored, so that a record of a page can be sent as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_decoded: Option<Decoded>,
    /// Ignored, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_decoded: Option<Decoded>,
}

/// Tells a field that is null from one that is absent.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(deserializer).map(Some)
}

/// The outcome of a request that was valid. Its status is that of the first failure, unless all records were written.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SendOutcome {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of records that all in-sync replicas have on disk.
    pub written: usize,
    /// The number of those that the topic's ingest has dropped, skipped or sent to dead letters. Their offsets are empty.
    pub dropped: usize,
    /// An entry for each record, in the order of the request.
    pub records: Vec<SentRecord>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct SentRecord {
    pub state: SentState,
    pub partition: i32,
    /// Present if the record was written. A record that an ingest has dropped has an offset, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub offset: Option<i64>,
    /// Present if the topic's ingest has dropped the record, skipped it, or sent it to dead letters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
    /// Present if this record is to blame.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SentState {
    Written,
    /// Sending the record again can't duplicate it.
    #[default]
    NotWritten,
    /// The leader has failed before it answered.
    Unknown,
}
