//! The state of a trial run: in memory, and without a changelog. Time passes when the case says so.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::{Trial, TrialError, TrialOutcome};
use crate::batch::InputBatch;
use crate::clock::Clock as _;
use crate::plugin::PluginError;
use crate::state::{
    PartitionState, StateCall, StateChanges, StateError, TIMER_CALLS_MAX, TIMERS_MAX, TimerClock, timer_batch,
};

/// A key of a store, and its value.
pub type TrialEntry = (Vec<u8>, Vec<u8>);

impl Trial {
    /// Puts the plugin's clock forward. Then calls the plugin with the timers that are due, and deletes the values whose
    /// lifetime has passed.
    pub fn advance(&mut self, by_ms: u64) -> BoxFuture<'_, Result<TrialOutcome, TrialError>> {
        Box::pin(async move {
            self.clock.advance(by_ms);
            let partitions: Vec<i32> = self.states.iter().flat_map(BTreeMap::keys).copied().collect();
            let mut outcome = TrialOutcome::default();
            for partition in partitions {
                self.fire_timers(partition, TimerClock::Wall, &mut outcome).await?;
                self.fire_timers(partition, TimerClock::Expiry, &mut outcome).await?;
            }
            outcome.memory_bytes = self.instance.memory_bytes();
            Ok(outcome)
        })
    }

    /// Returns the entries of a store, in the order of partitions and keys.
    pub fn entries(&self, store: &str) -> Result<Vec<TrialEntry>, TrialError> {
        let mut found = Vec::new();
        for state in self.states.iter().flat_map(BTreeMap::values) {
            let entries = state.entries(store, self.clock.wall_ms()).map_err(unreadable)?;
            found.extend(entries.into_iter().map(|(key, entry)| (key, entry.bytes)));
        }
        Ok(found)
    }

    pub(super) fn state_of(&mut self, partition: i32) -> Option<Arc<PartitionState>> {
        let states = self.states.as_mut()?;
        let state = states.entry(partition).or_insert_with(|| Arc::new(PartitionState::in_memory(partition)));
        Some(Arc::clone(state))
    }

    /// Gives the next call its state.
    pub(super) fn begin_state(&mut self, input: &InputBatch) {
        let Some(state) = self.state_of(input.partition) else { return };
        let call = StateCall::begin(state, input, &self.limits, self.clock.wall_ms());
        self.instance.begin_state(call);
    }

    /// Keeps the changes of a call that has succeeded.
    pub(super) fn end_state(&mut self) {
        if let Some(changes) = self.instance.end_state() {
            changes.apply(None);
        }
    }

    /// Calls the plugin with the due timers of one clock, as a stage does.
    pub(super) async fn fire_timers(
        &mut self,
        partition: i32,
        clock: TimerClock,
        outcome: &mut TrialOutcome,
    ) -> Result<(), TrialError> {
        let Some(state) = self.state_of(partition) else { return Ok(()) };
        for _ in 0..TIMER_CALLS_MAX {
            let now = match clock {
                TimerClock::Event => state.event_time().unwrap_or(i64::MIN),
                TimerClock::Wall | TimerClock::Expiry => self.clock.wall_ms(),
            };
            let due = state.due(clock, now, TIMERS_MAX).map_err(unreadable)?;
            let Some(input) = timer_batch(clock, partition, &due) else { break };
            if clock == TimerClock::Expiry {
                let changes = StateChanges::expired(Arc::clone(&state), &due, now);
                changes.map_err(unreadable)?.apply(None);
                continue;
            }
            let rejected_before = outcome.rejected.len();
            self.call(&input, outcome).await?;
            if let Some(rejected) = outcome.rejected.get(rejected_before) {
                let key = String::from_utf8_lossy(&due[rejected.index as usize].key).into_owned();
                return Err(TrialError::RejectedTimer { key, reason: rejected.reason.clone() });
            }
        }
        Ok(())
    }
}

fn unreadable(error: StateError) -> TrialError {
    TrialError::Plugin(PluginError::State { reason: error.to_string() })
}
