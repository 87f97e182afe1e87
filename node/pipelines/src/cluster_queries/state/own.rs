//! The part of this node: it reads the partitions that it has. All functions block on the disk.

use millstream_api::state::{PartitionState, restoring};
use millstream_runtime::state::{StateStandby, UsedFormats};
use serde::{Deserialize, Serialize};

use super::{
    ANSWER_BYTES_MAX, KeyQuery, PartitionValue, ScanQuery, StageId, StateEntry, StoreId, bytes_of, next_key,
};
use crate::cluster_queries::ClusterQueries;

/// The number of entries that are read at a time. Values can be large, and their size is known only afterwards.
const STEP: usize = 16;

/// Entries of one partition.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::cluster_queries) struct PartitionEntries {
    pub(super) entries: Vec<StateEntry>,
    /// True if the partition has no more of them.
    pub(super) is_end: bool,
}

/// The state of a stage on one node.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::cluster_queries) struct OwnState {
    pub(super) partitions: Vec<PartitionState>,
    pub(super) standbys: Vec<StateStandby>,
    /// The stores that have had values. Brokers of older releases report none.
    #[serde(default)]
    pub(super) stores: Vec<String>,
    #[serde(default)]
    pub(super) formats: UsedFormats,
}

impl ClusterQueries {
    /// Returns the partitions of each stage that this node has.
    pub(in crate::cluster_queries) fn own_state(&self, stages: &[StageId]) -> Vec<OwnState> {
        let runtime = &self.node.runtime;
        let own = |of: &StageId| OwnState {
            partitions: self.own_partitions(of),
            standbys: runtime.state_standbys(&of.pipeline, &of.stage),
            stores: runtime.state_formats(&of.pipeline, &of.stage).into_iter().map(|of| of.0).collect(),
            formats: runtime.state_formats(&of.pipeline, &of.stage),
        };
        stages.iter().map(own).collect()
    }

    fn own_partitions(&self, of: &StageId) -> Vec<PartitionState> {
        self.node.runtime.state_partitions(&of.pipeline, &of.stage)
    }

    pub(in crate::cluster_queries) fn own_values(&self, query: &KeyQuery) -> Vec<PartitionValue> {
        let before = self.own_partitions(&query.store.of);
        let look_up = |of: &PartitionState| {
            let found = check(&before, of.partition).and_then(|()| self.look_up(query, of.partition));
            PartitionValue { partition: of.partition, found }
        };
        let mut values: Vec<PartitionValue> = before.iter().map(look_up).collect();
        let after = self.own_partitions(&query.store.of);
        for value in values.iter_mut().filter(|value| value.found.is_ok()) {
            if let Err(reason) = check(&after, value.partition) {
                value.found = Err(reason);
            }
        }
        values
    }

    fn look_up(&self, query: &KeyQuery, partition: i32) -> Result<Option<StateEntry>, String> {
        let KeyQuery { store, key } = query;
        // If the partition has the key, this is the first entry from there on.
        let first = self.read(store, partition, key, 1)?.into_iter().next();
        Ok(first.filter(|entry| entry.key == *key))
    }

    pub(in crate::cluster_queries) fn own_entries(
        &self,
        query: &ScanQuery,
    ) -> Result<PartitionEntries, String> {
        let ScanQuery { store, partition, .. } = query;
        check(&self.own_partitions(&store.of), *partition)?;
        let read = scan(query, |start, at_most| self.read(store, *partition, start, at_most))?;
        // If the partition has moved away meanwhile, entries may be missing.
        check(&self.own_partitions(&store.of), *partition)?;
        Ok(read)
    }

    fn read(
        &self,
        store: &StoreId,
        partition: i32,
        start: &[u8],
        at_most: usize,
    ) -> Result<Vec<StateEntry>, String> {
        let StoreId { of: StageId { pipeline, stage }, store } = store;
        let found = self.node.runtime.state_scan(pipeline, stage, store, partition, start, at_most);
        found.map_err(|error| error.to_string())
    }
}

/// Returns an error if this node does not have all of the partition.
fn check(partitions: &[PartitionState], partition: i32) -> Result<(), String> {
    match partitions.iter().find(|of| of.partition == partition).map(|of| of.restoring) {
        Some(None) => Ok(()),
        Some(Some(share)) => Err(restoring(share)),
        None => Err("the partition has just moved".to_owned()),
    }
}

/// Reads entries in small steps, until there are enough or the answer is large. `read` returns the next entries from a
/// key on.
pub(super) fn scan(
    query: &ScanQuery,
    mut read: impl FnMut(&[u8], usize) -> Result<Vec<StateEntry>, String>,
) -> Result<PartitionEntries, String> {
    let (mut entries, mut start) = (Vec::new(), query.start.clone());
    while entries.len() < query.at_most && bytes_of(&entries) < ANSWER_BYTES_MAX {
        let found = read(&start, STEP.min(query.at_most - entries.len()))?;
        // A step may return fewer entries than it could, so only an empty one is the end.
        let Some(last) = found.last() else { return Ok(PartitionEntries { entries, is_end: true }) };
        start = next_key(&last.key);
        let is_end = !last.key.starts_with(&query.prefix);
        entries.extend(found.into_iter().filter(|entry| entry.key.starts_with(&query.prefix)));
        if is_end {
            return Ok(PartitionEntries { entries, is_end });
        }
    }
    Ok(PartitionEntries { entries, is_end: false })
}
