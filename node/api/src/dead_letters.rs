//! Dead letters: their topics, their causes, and their replay.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::records::{NewRecord, TopicRecord};

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LetterTopicsParameters {
    /// Only topics with this text in their name, or in that of a pipeline or a stage.
    pub search: Option<String>,
    /// The number of topics to skip.
    pub offset: usize,
}

/// A page of the dead letter topics that the client may read, by name.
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
    /// Set if the time of one request was too short. Send the request again with this cursor: it then ends at the
    /// letters that existed when the replay began, and not at those that have failed again since.
    pub cursor: Option<String>,
}
