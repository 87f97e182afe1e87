//! Dead letters: their topics, their causes, and their replay.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::position::Position;
use crate::records::{NewRecord, TopicRecord};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LetterTopicsParameters {
    /// Only topics with this text in their name, or in that of a pipeline or a stage.
    pub search: Option<String>,
    /// Sorts all pages by this field; by name if it is not given. Unknown values come last.
    pub sort: Option<LetterTopicSort>,
    /// Puts the largest value first.
    pub descending: bool,
    /// The number of topics to skip.
    pub offset: usize,
}

/// Any order but that by name gets status 422 if more than 100 topics match.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LetterTopicSort {
    #[default]
    Name,
    Waiting,
    Newest,
}

/// A page of the dead letter topics that the client may read.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterTopics {
    pub topics: Vec<LetterTopic>,
    pub total: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterTopic {
    pub topic: String,
    /// The stages that write to the topic.
    pub stages: Vec<LetterStage>,
    /// The number of letters that were neither replayed nor dismissed, among those that were counted.
    pub waiting: u64,
    /// The number of older offsets that were not counted. Each may have a letter that waits.
    pub uncounted: u64,
    /// The causes of the letters that wait, the most frequent first.
    pub causes: Vec<LetterCause>,
    /// The reason why the letters can't be counted, or why replays are not known.
    pub problem: Option<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterStage {
    pub pipeline: String,
    pub stage: String,
}

/// Letters of one stage and plugin, whose reasons differ only in numbers and quoted values.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterCause {
    pub id: String,
    /// PIPELINE.STAGE; empty for records that are not dead letters.
    pub stage: String,
    pub plugin: Option<String>,
    /// If the reasons differ, `…` stands for their numbers and values.
    pub reason: String,
    pub letters: u64,
    /// Milliseconds since 1970.
    pub newest_ms: i64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LettersParameters {
    /// Only letters with the cause of this id.
    pub cause: Option<String>,
    /// Also letters that were replayed or dismissed.
    pub done: bool,
    /// Continues an earlier request.
    pub cursor: Option<String>,
    pub limit: Option<usize>,
}

/// Letters, the newest first.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterPage {
    pub letters: Vec<DeadLetter>,
    /// The cursor of older letters; null if there are none.
    pub older: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DeadLetter {
    /// The record at its place in the dead letter topic, without the headers that describe the error.
    pub record: TopicRecord,
    /// Null if no stage has written the record.
    pub error: Option<LetterError>,
    /// The reason why the letter can be replayed only with a correction.
    pub incomplete: Option<String>,
    /// True if it was replayed or dismissed.
    pub is_done: bool,
}

/// The error of a letter, and the place of the original record.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LetterError {
    pub reason: String,
    /// PIPELINE.STAGE.
    pub stage: String,
    pub plugin: Option<String>,
    pub version: Option<String>,
    pub topic: String,
    pub partition: i32,
    pub offset: i64,
}

/// Selects one letter, the waiting letters of a cause, or without either all waiting letters.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ReplayRequest {
    pub letter: Option<LetterPlace>,
    /// The id of a cause.
    pub cause: Option<String>,
    /// With `letter`: the corrected record, which is sent in its place.
    pub record: Option<NewRecord>,
    /// With `letter`: sends it even if it was replayed or dismissed before.
    pub again: bool,
    /// Marks the letters as done, and sends nothing.
    pub dismiss: bool,
    /// Sends the records with the present time, for topics that refuse the original one.
    pub new_timestamps: bool,
    /// The cursor of an earlier request that has not finished.
    pub cursor: Option<String>,
    /// Selects letters whether they wait or not, and marks none as done.
    pub filter: Option<LetterFilter>,
    /// Writes all records to this topic, with the client's own permissions.
    pub to: Option<String>,
    /// Returns the outcome, but writes nothing.
    pub dry_run: bool,
}

/// Conditions that a letter must meet, all of them.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LetterFilter {
    pub partition: Option<i32>,
    /// Needs `partition`.
    pub offset: Option<i64>,
    pub from: Option<Position>,
    pub plugin: Option<String>,
    /// STAGE or PIPELINE.STAGE.
    pub stage: Option<String>,
    pub reason_contains: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LetterPlace {
    pub partition: i32,
    pub offset: i64,
}

/// The outcome of a replay that has begun. After a failure, the status is that of the failure.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplayOutcome {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// The number of records that were written to each topic.
    pub to: BTreeMap<String, u64>,
    pub dismissed: u64,
    /// The number of letters that were passed over, because the original record can't be restored from them.
    pub unreplayable: u64,
    /// The number of letters that still wait, because this replay may not write them to the topic that they name.
    pub withheld: u64,
    /// The first letters that are unreplayable or withheld.
    pub named: Vec<LetterRemark>,
    /// The number of letters that the filter excludes.
    pub others: u64,
    /// The number of records whose window has closed, by PIPELINE/STAGE.
    pub late: BTreeMap<String, u64>,
    /// The same for further records that may be late.
    pub maybe_late: BTreeMap<String, u64>,
    /// In a dry run: where the first letters would go.
    pub plan: Vec<String>,
    /// The letter that `error` is about.
    pub stopped_at: Option<LetterPlace>,
    /// True if the topic does not take that letter's timestamp.
    pub needs_new_timestamps: bool,
    /// True if `error` is about the client's quota. The cursor continues the replay.
    pub is_throttled: bool,
    /// Set if the time of one request was too short. Send the request again with this cursor: it then ends at the
    /// letters that existed when the replay began, and not at those that have failed again since.
    pub cursor: Option<String>,
}

/// A letter that was not replayed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LetterRemark {
    pub partition: i32,
    pub offset: i64,
    pub why: String,
}

impl ReplayOutcome {
    /// The most entries of `named` and of `plan`.
    pub const LISTED_MAX: usize = 20;
}
