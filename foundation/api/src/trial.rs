//! Trying a stage of a pipeline's file on some records, before the file is applied.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::record_json::{RecordKey, RecordValue};
use crate::tap::TapHeader;

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The file's name, for messages.
    pub file: String,
    pub text: String,
    /// The sha-256 of each uploaded plugin, by the path that the file names.
    #[serde(default)]
    pub plugins: BTreeMap<String, String>,
    /// The name of a stage, an ingest or a view in the file.
    pub stage: String,
    /// The number of plugins to skip at the start of the stage's chain.
    #[serde(default)]
    pub skip_plugins: usize,
    /// At most 100.
    pub records: Vec<TrialInput>,
}

/// A record of the stage's input. Bytes that are not UTF-8 go into the fields with the suffix `_base64`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TrialInput {
    /// Absent: the first topic that the stage reads.
    pub topic: Option<String>,
    pub partition: i32,
    pub offset: i64,
    /// Milliseconds since the Unix epoch. Absent: the present time.
    pub timestamp: Option<i64>,
    pub key: Option<String>,
    pub key_base64: Option<String>,
    pub value: Option<String>,
    pub value_base64: Option<String>,
    pub headers: Vec<TrialHeader>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TrialHeader {
    pub key: String,
    pub value: Option<String>,
    pub value_base64: Option<String>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrialOutcome {
    /// One for each record of the request, in its order.
    pub results: Vec<TrialResult>,
    /// The first plugin that keeps state, and those behind it. They did not run: the outputs are their inputs.
    pub not_run: Vec<String>,
    /// The ways in which the stage may give other results.
    pub warnings: Vec<String>,
}

/// The result of one record. Without outputs and without a reason, the record was dropped.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct TrialResult {
    pub outputs: Vec<TrialRecord>,
    /// The reason why a plugin has rejected the record. The stage would handle it as its `on_error` says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected: Option<String>,
    /// The reason why there is no result: a plugin has crashed, or the trial has reached a limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrialRecord {
    /// Null if the record goes to a plugin that did not run.
    pub topic: Option<String>,
    pub timestamp: i64,
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub value: RecordValue,
    pub headers: Vec<TapHeader>,
}
