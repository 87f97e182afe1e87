//! Passes [`START_TIMER`] to a plugin that has results before its first record.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millstream_description::START_TIMER;

use super::processor::{BatchProcessor, Halt};
use super::unit::BatchCounts;
use crate::state::{PartitionState, Timer, TimerClock, timer_batch};

/// For each partition, the state and the generation of the deployment that have had the timer.
pub(super) type Started = BTreeMap<i32, (Weak<PartitionState>, u64)>;

impl BatchProcessor {
    pub(super) fn awaits_start(&self, state: &Arc<PartitionState>) -> bool {
        self.shared.spec.keys.starts
            && self.started.get(&state.partition()).is_none_or(|(started, generation)| {
                started.as_ptr() != Arc::as_ptr(state) || *generation != self.chains.generation()
            })
    }

    /// Fires the timer, unless these instances have had it since the state was opened.
    pub(super) async fn start_partition(&mut self, partition: i32) -> Result<(), Halt> {
        let Some(state) = self.state_of(partition) else { return Ok(()) };
        while self.awaits_start(&state) && self.owned.contains(partition) {
            self.check_finish().await?;
            if state.positions().is_empty() {
                self.move_to_beginning(&state).await?;
            }
            let timer =
                Timer { clock: TimerClock::Wall, at: self.shared.clock.wall_ms(), key: START_TIMER.to_vec() };
            let Some(input) = timer_batch(TimerClock::Wall, partition, &[timer]) else { break };
            self.unit.begin_batch(self.shared.clock.monotonic());
            if Box::pin(self.work_part(&input, BatchCounts::default(), true)).await? {
                self.started.insert(partition, (Arc::downgrade(&state), self.chains.generation()));
            }
        }
        Ok(())
    }

    /// Gives a new state offsets to commit, by which the coordinator fences an earlier owner. Lower ones than the first would
    /// count as lost records.
    async fn move_to_beginning(&mut self, state: &PartitionState) -> Result<(), Halt> {
        let spec = &self.shared.spec;
        let mut inputs = Vec::new();
        if let Some(event_time) = &self.shared.event_time
            && let Some(flow) = event_time.flows.flow(&spec.pipeline, &spec.name)
        {
            inputs = event_time.flows.read(&flow).await.map_err(Halt::NoRoom)?.pop().unwrap_or_default();
        }
        for (at, topic) in spec.from.iter().enumerate() {
            let reading = inputs
                .get(at)
                .and_then(|partitions| partitions.get(state.partition().unsigned_abs() as usize));
            state.move_to(topic, reading.map_or(0, |reading| reading.start));
        }
        Ok(())
    }
}
