//! The last hour of traffic, lag and disks. Each node keeps its own part in memory, and the node that a client has
//! asked merges the parts.
//!
//! Time is divided into slots of the wall clock, so the slots of all nodes match.

mod merge;
mod store;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

pub use self::merge::ClusterHistory;
pub use self::store::Sample;
pub(crate) use self::store::Store;

/// The length of a slot.
pub const INTERVAL_MS: i64 = 10_000;
/// The number of slots that are kept.
pub const SLOTS: u32 = 360;

/// A series is named by its metric, a subject and a part. Totals have neither.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Metric {
    /// It is 1 in each slot in which the node has taken a sample.
    Sampled,
    /// It is 1 if the sample had no room for some series. The part is one of `topics`, `groups` and `series`.
    LeftOut,
    /// This metric and the next three are per second. The subject is a topic, or empty for the total.
    RecordsIn,
    BytesIn,
    RecordsOut,
    BytesOut,
    /// The total of the groups that belong to no stage.
    OtherGroupsLag,
    /// The part is the path of a log dir.
    DiskSize,
    DiskUsed,
    /// The subject is a pipeline, or empty for the total. The part is a stage.
    StageLag,
    /// The subject is a group, and the part a topic.
    GroupLag,
}

/// The series that a node is asked for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HistoryQuery {
    pub slots: RangeInclusive<u32>,
    pub selections: Vec<Selection>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Selection {
    pub metrics: Vec<Metric>,
    pub subjects: BTreeSet<String>,
    /// All parts if it is `None`.
    pub part: Option<String>,
    pub split: Split,
}

/// The names by which the selected series are kept apart. Series of the same metric and name are added.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Split {
    Nothing,
    Subject,
    Part,
}

impl Selection {
    /// Selects the series that have no subject.
    pub fn totals(metrics: &[Metric], split: Split) -> Self {
        Self::of(metrics, [String::new()], split)
    }

    pub fn of(metrics: &[Metric], subjects: impl IntoIterator<Item = String>, split: Split) -> Self {
        Self { metrics: metrics.to_vec(), subjects: subjects.into_iter().collect(), part: None, split }
    }
}

/// A value for each slot of a query; `None` where no series has one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Line {
    pub metric: Metric,
    pub name: String,
    pub values: Vec<Option<f32>>,
}

/// Returns the slot that has begun last.
pub fn slot_at(wall_ms: i64) -> u32 {
    u32::try_from(wall_ms / INTERVAL_MS).unwrap_or(0)
}
