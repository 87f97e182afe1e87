//! The states that one session of a task has opened.
//!
//! A task that has lost its membership keeps its states until its last commit ends, and the group may give those partitions
//! to another task of this node meanwhile. So a partition that is assigned to a task need not have that task's state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use millstream_port::StateError;
use parking_lot::Mutex;

use super::partition::PartitionState;
use super::stage_states::StageStates;

pub(crate) struct OwnStates<'a> {
    pub(crate) of_stage: &'a StageStates,
    opened: Mutex<BTreeMap<i32, Weak<PartitionState>>>,
}

impl<'a> OwnStates<'a> {
    pub(crate) fn new(of_stage: &'a StageStates) -> Self {
        Self { of_stage, opened: Mutex::default() }
    }

    /// See [`StageStates::open`].
    pub(crate) async fn open(
        &self,
        partition: i32,
        positions: BTreeMap<Arc<str>, i64>,
    ) -> Result<(), StateError> {
        self.of_stage.open(partition, positions).await?;
        let state = self.of_stage.of(partition).expect("only the task that has opened a state closes it");
        self.opened.lock().insert(partition, Arc::downgrade(&state));
        Ok(())
    }

    /// Returns the partitions whose states are open.
    pub(crate) fn partitions(&self) -> BTreeSet<i32> {
        let is_open = |partition, own: &Weak<_>| {
            self.of_stage.of(partition).is_some_and(|state| Arc::as_ptr(&state) == own.as_ptr())
        };
        let opened = self.opened.lock();
        opened
            .iter()
            .filter(|(partition, own)| is_open(**partition, own))
            .map(|(partition, _)| *partition)
            .collect()
    }

    /// Closes the states of those of these partitions that it has opened. It may be cancelled, and called again.
    pub(crate) async fn close(&self, partitions: BTreeSet<i32>) {
        self.of_stage.close(&self.partitions() & &partitions).await;
    }
}
