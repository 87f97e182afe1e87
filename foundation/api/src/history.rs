//! The last hour of traffic, lag and disks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A value for each interval, the oldest first. Null is a gap, in which the value is not known. A value has seven
/// significant digits.
pub type Curve = Vec<Option<f64>>;

/// Selects a topic, a group or a pipeline. Without any, the answer is about the cluster.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HistoryParameters {
    /// The traffic of this topic. With `group`, the group's lag in this topic.
    pub topic: Option<String>,
    /// The lag of this group.
    pub group: Option<String>,
    /// The lag of this pipeline's stages.
    pub pipeline: Option<String>,
    /// With `pipeline`, only the lag of this stage.
    pub stage: Option<String>,
    /// In the times of `missing_brokers`, returns the sums of the other brokers in the place of gaps.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub partial: bool,
}

/// The curves that don't apply to the selection are empty.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct History {
    /// The time of the first value of each curve, in milliseconds since the Unix epoch.
    pub start_ms: i64,
    pub interval_ms: i64,
    /// This curve and the next three are per second, in the interval before their time.
    pub records_in: Curve,
    pub bytes_in: Curve,
    pub records_out: Curve,
    pub bytes_out: Curve,
    /// The lag of the selected group, or else of stages and sinks.
    pub lag: Curve,
    /// The lag of all groups that belong to no stage or sink.
    pub group_lag: Curve,
    pub disks: Vec<DiskHistory>,
    pub missing_brokers: Vec<MissingBroker>,
    /// Says that the selection was beyond a limit, and so has gaps or is too low.
    pub left_out: Option<String>,
}

/// The disk of a log dir.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DiskHistory {
    pub broker: i32,
    pub dir: String,
    pub size_bytes: f64,
    /// Includes the files of other programs.
    pub used_bytes: Curve,
}

/// A broker whose part of the history is missing, because it does not answer or has started later than others.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MissingBroker {
    pub broker: i32,
    /// The time of its first value. Null if it does not answer.
    pub until_ms: Option<i64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TrafficParameters {
    /// Up to 200 names, separated by commas.
    pub topics: String,
}

/// The records and bytes that a topic got per second, in the newest interval of the history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Traffic {
    pub records_in: f64,
    pub bytes_in: f64,
}
