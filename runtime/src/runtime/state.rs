//! Reads the state of stages from outside. Readers see what is committed.

use std::sync::Arc;

use millstream_api::queue::QueueOrder;

use super::{Runtime, key};
use crate::state::{
    StageStates, StateEntry, StateError, StatePartition, StateStandby, TableCopy, UsedFormats,
};

/// The reason why state can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StateQueryError {
    #[error("pipeline {pipeline:?} has no stage {stage:?} that runs here")]
    NoStage { pipeline: String, stage: String },
    #[error("no plugin of stage {stage:?} of pipeline {pipeline:?} keeps state")]
    NoState { pipeline: String, stage: String },
    #[error("the state of partitions {partitions:?} is being restored")]
    Restoring { partitions: Vec<i32> },
    #[error("{0}")]
    Store(String),
}

impl From<StateError> for StateQueryError {
    fn from(error: StateError) -> Self {
        Self::Store(error.to_string())
    }
}

impl Runtime {
    /// Returns entries of a partition from `start` on, in the order of their keys, not more than `at_most`. Blocks.
    pub fn state_scan(
        &self,
        pipeline: &str,
        stage: &str,
        store: &str,
        partition: i32,
        start: &[u8],
        at_most: usize,
    ) -> Result<Vec<StateEntry>, StateQueryError> {
        let found = self.states(pipeline, stage)?.scan(store, partition, start, at_most)?;
        found.ok_or(StateQueryError::Restoring { partitions: vec![partition] })
    }

    /// Returns the partitions whose state this node has. Blocks.
    pub fn state_partitions(&self, pipeline: &str, stage: &str) -> Vec<StatePartition> {
        self.states(pipeline, stage).map(|states| states.partitions()).unwrap_or_default()
    }

    /// Returns the number of records that the plugin of a stage holds back on this node. Blocks.
    pub fn records_waiting(&self, pipeline: &str, stage: &str) -> u64 {
        self.states(pipeline, stage).map_or(0, |states| states.records_waiting())
    }

    /// Passes an order to the tasks of a sink. Returns the number of its records whose partitions are open on this node.
    pub fn order_queue(&self, pipeline: &str, sink: &str, order: &QueueOrder) -> usize {
        let shared = self.running.lock().get(&key(pipeline, sink)).map(|of| Arc::clone(&of.shared));
        shared.map_or(0, |shared| shared.add_queue_order(order))
    }

    /// Returns this node's copies of a stage's tables. Blocks.
    pub fn table_copies(&self, pipeline: &str, stage: &str) -> Vec<TableCopy> {
        self.states(pipeline, stage).map(|states| states.table_copies()).unwrap_or_default()
    }

    /// Returns this node's copies of partitions that other nodes work on.
    pub fn state_standbys(&self, pipeline: &str, stage: &str) -> Vec<StateStandby> {
        self.states(pipeline, stage).map(|states| states.standbys()).unwrap_or_default()
    }

    /// Returns the formats of the values that a stage's stores have had, as far as this node knows.
    pub fn state_formats(&self, pipeline: &str, stage: &str) -> UsedFormats {
        let states = self.states(pipeline, stage).map(|states| states.all()).unwrap_or_default();
        states.iter().flat_map(|state| state.formats()).collect()
    }

    /// True if this node has the stage, and its plugins keep no state.
    pub fn is_stateless(&self, pipeline: &str, stage: &str) -> bool {
        matches!(self.states(pipeline, stage), Err(StateQueryError::NoState { .. }))
    }

    fn states(&self, pipeline: &str, stage: &str) -> Result<Arc<StageStates>, StateQueryError> {
        let states = self.running.lock().get(&key(pipeline, stage)).map(|of| of.shared.states.clone());
        let (pipeline, stage) = (pipeline.to_owned(), stage.to_owned());
        match states {
            Some(states) => states.ok_or(StateQueryError::NoState { pipeline, stage }),
            None => Err(StateQueryError::NoStage { pipeline, stage }),
        }
    }
}
