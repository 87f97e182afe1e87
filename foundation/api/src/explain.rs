//! Explanations, which run a stage again to show how it came to an output.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::plugins::CanaryVersion;
use crate::record_json::{RecordKey, RecordValue};
use crate::tap::TapRecord;

/// Names an output by `offset`, or by `key`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainParameters {
    /// The output's topic. The default is the first one of the stage.
    pub topic: Option<String>,
    /// The pipeline and the stage, unless only one stage writes the topic.
    pub pipeline: Option<String>,
    pub stage: Option<String>,
    /// Needed with `offset`, unless the topic has only one.
    pub partition: Option<i32>,
    pub offset: Option<i64>,
    /// Selects the last output with this key. The value is enough for a key of one column.
    pub key: Option<String>,
    /// With `key`: leaves out the records with a later timestamp, and those that a later build has written, in milliseconds since 1970.
    pub time_ms: Option<i64>,
    /// Starts from this checkpoint, or with 0 from the beginning. The default is the last one before the output.
    pub checkpoint: Option<u64>,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Explanation {
    pub pipeline: String,
    pub stage: String,
    pub topic: String,
    /// The record as its topic has it. Absent if the key has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub output: Option<TapRecord>,
    /// True if the last step has an output with its key and its value.
    pub is_reproduced: bool,
    /// The reason if it is not reproduced.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    /// The checkpoint from which the stage has run. Absent for the beginning.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checkpoint: Option<u64>,
    /// The version of each plugin that has run.
    pub versions: BTreeMap<String, u32>,
    /// The versions that have run in place of these in some partitions.
    pub canaries: BTreeMap<String, CanaryVersion>,
    /// True if the stage has other plugins, settings or SQL today.
    pub is_earlier_version: bool,
    /// The number of inputs before the steps, on which the output depends, too.
    pub earlier_inputs: u64,
    pub steps: Vec<ExplainedStep>,
    /// The entries that the last step has changed on the way to the output.
    pub state: Vec<StateChange>,
    /// All that a test case needs beside the steps. Absent if that is too large, or if a query has gained aggregates.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub setup: Option<CaseSetup>,
    /// True if state, reasons and other outputs are left out, because the client may not read the stage's tables or its
    /// former inputs.
    pub has_hidden: bool,
}

/// A step moves the clocks, and then maps its input.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ExplainedStep {
    /// The node's clock. It is estimated from the timestamps of the records.
    pub wall_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_time_ms: Option<i64>,
    /// True if all windows close.
    pub is_end: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<TapRecord>,
    /// Their offset is that of the input, or -1.
    pub outputs: Vec<TapRecord>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StateChange {
    /// The stage, or the piece of a query.
    pub stage: String,
    /// `STORE/KEY`.
    #[serde(flatten)]
    pub key: RecordKey,
    pub before: RecordValue,
    pub after: RecordValue,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CaseSetup {
    /// The partitions of the stage's inputs and outputs, by topic.
    pub partitions: BTreeMap<String, i32>,
    /// By stage, the entries that the steps have read of the state before them, as records of its changelog.
    pub state: BTreeMap<String, Vec<TapRecord>>,
    /// The rows that the steps have looked up.
    pub rows: Vec<TapRecord>,
}
