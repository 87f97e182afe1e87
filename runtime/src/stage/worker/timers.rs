//! State and timers on the worker thread: adds the changes of a batch to its unit, and passes due timers to the plugin.

use std::sync::Arc;
use std::time::Duration;

use millstream_port::TopicPartition;

use super::processor::{BatchProcessor, Halt};
use super::unit::BatchCounts;
use crate::batch::InputBatch;
use crate::stage::rejection::Rejection;
use crate::stage::task::event_time::{Flush, Moment};
use crate::state::{
    PartitionState, StateChanges, TIMER_CALLS_MAX, TIMERS_MAX, TimerClock, timer_batch, timers_of,
};

/// The longest wait before it is checked again whether a timer is due: the clock can be set.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(1);
/// How many times a flush advances the event time to the last timer. A timer may set a later one, as those of sessions
/// do, and some do so for ever.
const FLUSH_ROUNDS: usize = 4;

impl BatchProcessor {
    pub(super) fn state_of(&self, partition: i32) -> Option<Arc<PartitionState>> {
        self.shared.states.as_ref()?.of(partition)
    }

    /// Adds the changes of state of a batch, whose results are appended, to the unit.
    pub(super) fn take_changes(&mut self, input: &InputBatch, rejected: &[Rejection]) {
        let Some(mut changes) = self.chains.of_mut(input.partition).changes.take() else { return };
        if timers_of(input).is_some() {
            return self.change_by_timers(changes);
        }
        // The windows of an older SDK don't report the late records that they reject.
        let late = rejected.iter().filter(|rejection| rejection.is_late()).count();
        changes.late = changes.late.max(late as u64);
        self.unit.change_state(changes);
    }

    /// Deletes timers that the plugin fails to handle, when their batch was rejected.
    pub(super) fn forget_timers(&mut self, part: &InputBatch) {
        if timers_of(part).is_some()
            && let Some(state) = self.state_of(part.partition)
        {
            self.change_by_timers(StateChanges::without_timers(state, part));
        }
    }

    /// Adds changes that no record has caused. The unit commits the present offsets of the partition again, so that the group's
    /// coordinator refuses it if the partition belongs to another member.
    pub(super) fn change_by_timers(&mut self, changes: StateChanges) {
        let state = self.unit.change_state(changes);
        for (topic, offset) in state.positions() {
            self.move_to(&TopicPartition { topic, partition: state.partition() }, offset);
        }
    }

    /// Passes the due timers of one clock to the plugin.
    pub(super) async fn fire_timers(
        &mut self,
        state: &Arc<PartitionState>,
        clock: TimerClock,
    ) -> Result<(), Halt> {
        let mut timers_left = TIMER_CALLS_MAX * TIMERS_MAX;
        while timers_left > 0 {
            self.check_finish().await?;
            // The partition is being revoked: its next owner handles the remaining timers.
            if !self.owned.contains(state.partition()) {
                return Ok(());
            }
            let now = match clock {
                TimerClock::Event => state.event_time().unwrap_or(i64::MIN),
                TimerClock::Wall | TimerClock::Expiry => self.shared.clock.wall_ms(),
            };
            let due = state.due(clock, now, TIMERS_MAX).map_err(|error| Halt::NoRoom(error.to_string()))?;
            if due.is_empty() {
                self.shared.feed_timers(state.partition(), clock, now);
            }
            let count = match clock {
                TimerClock::Expiry => due.len(),
                _ => due.len().min(self.chains.of(state.partition()).timers_max()),
            };
            // A slow plugin gets as many timers between two batches as a fast one.
            timers_left = timers_left.saturating_sub(if count < due.len() { count } else { TIMERS_MAX });
            let Some(input) = timer_batch(clock, state.partition(), &due[..count]) else { return Ok(()) };
            // Without an offset, the coordinator could not refuse the commit if the partition has another owner.
            if state.positions().is_empty() {
                return Ok(());
            }
            self.unit.begin_batch(self.shared.clock.monotonic());
            if clock == TimerClock::Expiry {
                let changes = StateChanges::expired(Arc::clone(state), &due, now);
                let changes = changes.map_err(|error| Halt::NoRoom(error.to_string()))?;
                self.change_by_timers(changes);
            } else {
                // A single timer without a time continues the work for many records, so it can't be skipped.
                let is_needed = due.iter().filter(|timer| timer.at == 0).count() == 1;
                // Timers are not counted as input records. If they are too many for one call, they stay due.
                self.work_part(&input, BatchCounts::default(), is_needed).await?;
            }
            if self.unit.is_full(self.shared.clock.monotonic()) {
                self.send_unit(None).await;
            }
        }
        Ok(())
    }

    /// Waits until a timer may be due.
    pub(super) async fn until_timers(&self) {
        if self.shared.states.is_none() || self.topology.sources.is_empty() {
            return std::future::pending().await;
        }
        loop {
            let now = self.shared.clock.wall_ms();
            match self.next_timer().map(|next| next.saturating_sub(now)) {
                Some(..=0) => return,
                Some(wait) => {
                    tokio::time::sleep(Duration::from_millis(wait.unsigned_abs()).min(WAIT_MAX)).await;
                }
                None => tokio::time::sleep(WAIT_MAX).await,
            }
        }
    }

    /// Returns a time of the node's clock before which no timer is due.
    pub(in crate::stage) fn next_timer(&self) -> Option<i64> {
        let states = self.owned.partitions().into_iter().filter_map(|partition| self.state_of(partition));
        let next = |state: Arc<PartitionState>| match self.awaits_start(&state) {
            true => Some(i64::MIN),
            // Without positions there was no commit, and so no timer.
            false => (!state.positions().is_empty()).then(|| state.next_timer()),
        };
        states.filter_map(next).min()
    }

    /// True if the event time has moved since the timers were checked, or if a timer may be due.
    pub(in crate::stage) fn has_due_timers(&self) -> bool {
        self.moment() != self.checked || self.next_timer().is_some_and(|at| at <= self.shared.clock.wall_ms())
    }

    /// Passes due timers to the plugin, and deletes values whose time has passed.
    pub(super) async fn fire_due_timers(&mut self) -> Result<(), Halt> {
        self.checked = self.moment();
        for partition in self.owned.partitions() {
            let Some(state) = self.state_of(partition) else { continue };
            self.start_partition(partition).await?;
            // The keys don't wait for a record, because compaction may remove an old row once its update is there. They wait
            // for the partition's time note, which their commit would otherwise erase.
            if !self.shared.insert_checks.is_empty() && self.clocks.notes(partition).next().is_some() {
                self.complete_keys(partition).await?;
            }
            // The node's budget counts changes from here on, even if the partition gets no more records.
            state.settle();
            state.advance(self.checked.time);
            if let Some(flush) = self.checked.flush {
                self.flush(&state, flush).await?;
            }
            for clock in TimerClock::ALL {
                self.fire_timers(&state, clock).await?;
            }
            if self.owned.contains(partition)
                && state.gather_slice().map_err(|error| Halt::NoRoom(error.to_string()))?
            {
                self.change_by_timers(StateChanges::of_event_time(Arc::clone(&state)));
            }
            self.renew_notes(&state);
            if let Some(event_time) = self.shared.event_time.as_ref().filter(|_| state.uses_event_time()) {
                event_time.use_at(state.event_time());
            }
        }
        Ok(())
    }

    pub(super) fn moment(&self) -> Moment {
        self.shared.event_time.as_ref().map(|event_time| *event_time.moment.borrow()).unwrap_or_default()
    }

    /// Waits until the event time has moved, or a flush is requested.
    pub(super) async fn until_next_moment(&self) {
        let Some(event_time) = self.shared.event_time.as_ref().filter(|_| !self.topology.sources.is_empty())
        else {
            return std::future::pending().await;
        };
        // This can't fail, because the stage has the sender.
        let _ = event_time.moment.subscribe().wait_for(|moment| *moment != self.checked).await;
    }

    /// Fires the wall clock timers with which a piece of a query continues long work. Returns false if the partition is revoked.
    async fn finish_query_work(&mut self, state: &Arc<PartitionState>) -> Result<bool, Halt> {
        while self.shared.spec.keys.piece.is_some() && !state.positions().is_empty() {
            if !self.owned.contains(state.partition()) {
                return Ok(false);
            }
            let due = state.due(TimerClock::Wall, self.shared.clock.wall_ms(), 1);
            if due.map_err(|error| Halt::NoRoom(error.to_string()))?.is_empty() {
                break;
            }
            self.fire_timers(state, TimerClock::Wall).await?;
        }
        Ok(true)
    }

    /// Moves the event time of a partition to its last timer, once for each flush. It goes no further, so that the
    /// records of later windows are not late.
    async fn flush(&mut self, state: &Arc<PartitionState>, flush: Flush) -> Result<(), Halt> {
        let partition = state.partition();
        if self.clocks.notes(partition).all(|note| note.flushed >= Some(flush.number)) {
            return Ok(());
        }
        let latest = self.clocks.notes(partition).filter_map(|note| note.latest).max();
        let waits_until = latest.map(|latest| latest.saturating_add(flush.delay_ms).saturating_add(1));
        for _ in 0..FLUSH_ROUNDS {
            if !self.finish_query_work(state).await? {
                return Ok(());
            }
            let last = state.last_event_timer().map_err(|error| Halt::NoRoom(error.to_string()))?;
            let Some(last) = last else { break };
            state.advance(waits_until.max(Some(last)));
            while state.first_event_timer().is_some_and(|first| Some(first) <= state.event_time()) {
                if self.moment().flush.is_none()
                    || !self.owned.contains(partition)
                    || state.positions().is_empty()
                {
                    return Ok(());
                }
                self.fire_timers(state, TimerClock::Event).await?;
            }
        }
        self.clocks.notes(partition).for_each(|note| note.flushed = Some(flush.number));
        Ok(())
    }
}
