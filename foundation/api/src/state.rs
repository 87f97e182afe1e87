//! The state that stages keep: its partitions and their sizes, and the entries of its stores.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::record_json::{RecordKey, RecordValue};
use crate::{base64_bytes, is_zero};

/// A partition of a stage's state on one broker.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PartitionState {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub broker: Option<i32>,
    pub partition: i32,
    // The size of the local store. The changes of the last seconds are not included.
    pub keys: u64,
    /// Bytes of all keys and values.
    pub bytes: u64,
    /// The share that was restored from the changelog, from 0 to 1. None if the partition is complete.
    pub restoring: Option<f64>,
}

/// The size of several partitions together.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct StateSize {
    pub keys: u64,
    pub bytes: u64,
    /// The restored share of an average partition. None if all are complete.
    pub restoring: Option<f64>,
}

impl StateSize {
    /// Returns none if there are no partitions.
    pub fn of(partitions: &[PartitionState]) -> Option<Self> {
        let restored: f64 = partitions.iter().map(|partition| partition.restoring.unwrap_or(1.0)).sum();
        let is_restoring = partitions.iter().any(|partition| partition.restoring.is_some());
        (!partitions.is_empty()).then(|| Self {
            keys: partitions.iter().map(|partition| partition.keys).sum(),
            bytes: partitions.iter().map(|partition| partition.bytes).sum(),
            restoring: is_restoring.then_some(restored / partitions.len() as f64),
        })
    }
}

/// Formats the restored share of a state that is not complete. It never shows 100 %.
pub fn restoring(share: f64) -> String {
    format!("restoring {:.0} %", (share * 100.0).floor().clamp(0.0, 99.0))
}

/// The stages whose partitions are listed; all if there are no names.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StateParameters {
    pub pipeline: Option<String>,
    pub stage: Option<String>,
}

/// Keys that are not text are given in base64.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreParameters {
    /// Reads this key from each partition that has it. There is no other parameter then.
    pub key: Option<String>,
    pub key_base64: Option<String>,
    /// Reads only keys that begin with this.
    pub prefix: Option<String>,
    pub prefix_base64: Option<String>,
    /// The largest number of entries, from 1 to 1000; 100 if it is not given.
    pub limit: Option<usize>,
    /// The field `after` of an earlier answer, as JSON.
    pub after: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StageId {
    pub pipeline: String,
    pub stage: String,
}

/// The partitions of several stages.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatePlaces {
    pub partitions: Vec<StatePlace>,
    /// The names of the stores that have had values, of all these stages.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stores: BTreeSet<String>,
    /// Brokers that don't answer.
    pub unheard: Vec<i32>,
}

/// A partition of a stage's state, and the broker that has it.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StatePlace {
    #[serde(flatten)]
    pub of: StageId,
    pub partition: i32,
    /// None if no broker that answers has the partition. Its size is unknown then.
    pub broker: Option<i32>,
    pub keys: Option<u64>,
    pub bytes: Option<u64>,
    pub restoring: Option<f64>,
    pub standbys: Vec<StandbyPlace>,
}

/// A broker that keeps a copy of a partition, to take it over.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyPlace {
    pub broker: i32,
    /// None if the copy has caught up.
    pub restoring: Option<f64>,
    pub error: Option<String>,
}

/// The position of an entry in a store: entries are in the order of their partitions, and then of their keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EntryPosition {
    pub partition: i32,
    #[serde(with = "base64_bytes")]
    #[schemars(with = "String")]
    pub key: Vec<u8>,
}

/// A partition that could not be read.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MissingPartition {
    pub partition: i32,
    pub reason: String,
}

/// Entries of a store, in the order of their partitions and keys.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StorePage {
    pub entries: Vec<StoreEntry>,
    /// The position for the next request; null if there are no more entries.
    pub after: Option<EntryPosition>,
    /// Partitions that could not be read, with the reasons.
    pub missing: Vec<MissingPartition>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoreEntry {
    pub partition: i32,
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(flatten)]
    pub value: RecordValue,
    /// The format that the plugin gave the value.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub format: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_ms: Option<i64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_is_complete_when_all_partitions_are() {
        let partition =
            |partition, restoring| PartitionState { broker: None, partition, keys: 3, bytes: 10, restoring };
        assert_eq!(StateSize::of(&[]), None);
        let complete = StateSize::of(&[partition(0, None), partition(1, None)]);
        assert_eq!(complete, Some(StateSize { keys: 6, bytes: 20, restoring: None }));
        let half = StateSize::of(&[partition(0, None), partition(1, Some(0.0))]);
        assert_eq!(half, Some(StateSize { keys: 6, bytes: 20, restoring: Some(0.5) }));
        assert_eq!(restoring(0.5), "restoring 50 %");
        // All of the changelog is read, but the partition can't be used yet.
        assert_eq!(restoring(1.0), "restoring 99 %");
    }
}
