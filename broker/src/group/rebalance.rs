//! Rebalances, from the first change to the next generation, and the members' sessions.
//!
//! Functions that may empty the group return the record of the empty group. The caller writes it, together with the
//! answer that must wait for it.

use std::time::Duration;

use bytes::Bytes;

use super::classic_group::{ClassicGroup, InitialRebalance};
use super::config::NEW_MEMBER_JOIN_TIMEOUT;
use super::step::{Step, TimerKey};
use super::writes::Completion;
use super::{GroupError, GroupRecord, GroupState, MemberId, Reply, Synced};

/// Shortest delay before a join phase without any joined member is checked again.
const REJOIN_WAIT_MIN: Duration = Duration::from_secs(1);

impl ClassicGroup {
    /// Starts the sessions of a restored group, and a rebalance if it needs one.
    pub(super) fn resume(&mut self, step: &mut Step<'_>) {
        for member_id in self.member_ids() {
            self.reset_session(&member_id, step);
        }
        let reason = if std::mem::take(&mut self.was_converted) {
            "the group was a consumer group"
        } else if self.members().len() > step.config.max_size {
            "the group is larger than group.max.size"
        } else {
            return;
        };
        let emptied = self.prepare_rebalance(reason, step);
        self.write_if_emptied(emptied, step);
    }

    /// Starts a rebalance. If one is already preparing, completes its join phase if all members have joined.
    #[must_use]
    pub(super) fn rebalance_or_complete_join(
        &mut self,
        reason: &str,
        step: &mut Step<'_>,
    ) -> Option<GroupRecord> {
        if self.state().can_rebalance() {
            self.prepare_rebalance(reason, step)
        } else {
            self.maybe_complete_join(step)
        }
    }

    /// Starts a rebalance: all members must join again.
    #[must_use]
    pub(super) fn prepare_rebalance(&mut self, reason: &str, step: &mut Step<'_>) -> Option<GroupRecord> {
        if self.state() == GroupState::CompletingRebalance {
            self.reset_assignment(GroupError::RebalanceInProgress, step);
        }
        self.take_pending_sync();
        step.timers.cancel(&TimerKey::Sync(self.id.clone()));
        let was_empty = self.state() == GroupState::Empty;
        self.transition_to(GroupState::PreparingRebalance, step.now.wall_ms);
        let generation_id = self.generation_id();
        tracing::info!(group = %self.id, %generation_id, reason, "preparing to rebalance");
        if was_empty {
            let delay = step.config.initial_rebalance_delay;
            let remaining = self.rebalance_timeout().saturating_sub(delay);
            self.initial_rebalance = Some(InitialRebalance { delay, remaining, member_added: false });
            step.set_timer(TimerKey::Join(self.id.clone()), delay);
            None
        } else if self.all_members_joined() {
            self.complete_join(step)
        } else {
            step.set_timer(TimerKey::Join(self.id.clone()), self.rebalance_timeout());
            None
        }
    }

    /// Completes the join phase if all members have joined, unless it is the first one of an empty group: that one
    /// waits for its delay.
    #[must_use]
    pub(super) fn maybe_complete_join(&mut self, step: &mut Step<'_>) -> Option<GroupRecord> {
        let ready = self.state() == GroupState::PreparingRebalance
            && self.all_members_joined()
            && self.initial_rebalance.is_none();
        if ready { self.complete_join(step) } else { None }
    }

    /// Ends the join phase, or extends the first one of an empty group if more members have joined.
    #[must_use]
    pub(super) fn join_timer_fired(&mut self, step: &mut Step<'_>) -> Option<GroupRecord> {
        if self.state() != GroupState::PreparingRebalance {
            return None;
        }
        match &mut self.initial_rebalance {
            Some(initial) if initial.member_added && !initial.remaining.is_zero() => {
                let delay = step.config.initial_rebalance_delay.min(initial.remaining);
                initial.remaining = initial.remaining.saturating_sub(initial.delay);
                initial.delay = delay;
                initial.member_added = false;
                step.set_timer(TimerKey::Join(self.id.clone()), delay);
                None
            }
            _ => self.complete_join(step),
        }
    }

    /// Starts the next generation with the members that have joined.
    #[must_use]
    pub(super) fn complete_join(&mut self, step: &mut Step<'_>) -> Option<GroupRecord> {
        step.timers.cancel(&TimerKey::Join(self.id.clone()));
        for member_id in self.dynamic_members_not_joined() {
            tracing::info!(group = %self.id, member = %member_id, "removing member that has not rejoined");
            self.remove_member(&member_id, step);
        }
        if !self.elect_joined_leader() && self.members().len() > 0 {
            // Only static members are left, and none of them has joined. Waits until they join or their sessions
            // expire.
            let wait = self.rebalance_timeout().max(REJOIN_WAIT_MIN);
            step.set_timer(TimerKey::Join(self.id.clone()), wait);
            return None;
        }
        self.begin_generation(step.now.wall_ms);
        if self.state() == GroupState::Empty {
            tracing::info!(group = %self.id, generation = %self.generation_id(), "group is now empty");
            return Some(self.as_record(|_| Bytes::new()));
        }
        for member_id in self.member_ids() {
            let joined = self.joined(&member_id, false);
            self.answer_join(&member_id, Ok(joined), step);
            self.reset_session(&member_id, step);
        }
        self.await_syncs(step);
        None
    }

    /// Starts to wait for the members' SyncGroup requests.
    pub(super) fn await_syncs(&mut self, step: &mut Step<'_>) {
        for member_id in self.member_ids() {
            self.enter_generation(&member_id);
        }
        step.set_timer(TimerKey::Sync(self.id.clone()), self.rebalance_timeout());
    }

    /// Removes the members that have not synced in time, and rebalances without them.
    #[must_use]
    pub(super) fn sync_timer_fired(&mut self, step: &mut Step<'_>) -> Option<GroupRecord> {
        let in_generation = matches!(self.state(), GroupState::CompletingRebalance | GroupState::Stable);
        if !in_generation || self.all_members_synced() {
            return None;
        }
        for member_id in self.take_pending_sync() {
            tracing::info!(group = %self.id, member = %member_id, "removing member that has not synced");
            self.remove_member(&member_id, step);
        }
        self.prepare_rebalance("members have not synced in time", step)
    }

    /// Removes a member whose session has expired, unless a parked request shows that it is alive.
    #[must_use]
    pub(super) fn session_expired(
        &mut self,
        member_id: &MemberId,
        step: &mut Step<'_>,
    ) -> Option<GroupRecord> {
        if self.is_pending(member_id) {
            self.remove_pending(member_id, step);
            return self.complete_join_if_all_joined(step);
        }
        if self.member(member_id)?.satisfies_heartbeat() {
            return None;
        }
        tracing::info!(group = %self.id, member = %member_id, "removing member whose session has expired");
        self.remove_member(member_id, step);
        self.member_removed("a member's session has expired", step)
    }

    /// Starts a rebalance after the removal of a member, or completes the join phase that waited for it.
    #[must_use]
    pub(super) fn member_removed(&mut self, reason: &str, step: &mut Step<'_>) -> Option<GroupRecord> {
        match self.state() {
            GroupState::Stable | GroupState::CompletingRebalance => self.prepare_rebalance(reason, step),
            _ => self.complete_join_if_all_joined(step),
        }
    }

    /// Unlike [`Self::maybe_complete_join`], this also ends the first join phase of an empty group: the member that
    /// it waited for will not join.
    #[must_use]
    fn complete_join_if_all_joined(&mut self, step: &mut Step<'_>) -> Option<GroupRecord> {
        let ready = self.state() == GroupState::PreparingRebalance && self.all_members_joined();
        if ready { self.complete_join(step) } else { None }
    }

    /// Discards the assignment of an unfinished generation, and answers the parked syncs with `error`.
    pub(super) fn reset_assignment(&mut self, error: GroupError, step: &mut Step<'_>) {
        for member_id in self.member_ids() {
            self.set_assignment(&member_id, Bytes::new());
            if self.answer_sync(&member_id, Reply::Sync(Err(error)), step) {
                self.reset_session(&member_id, step);
            }
        }
    }

    /// Answers the parked syncs with the assignment that has become durable.
    pub(super) fn propagate_assignment(&mut self, step: &mut Step<'_>) {
        for member_id in self.member_ids() {
            let synced = self.synced_reply(&member_id);
            if self.answer_sync(&member_id, Reply::Sync(Ok(synced)), step) {
                self.reset_session(&member_id, step);
            }
        }
    }

    pub(super) fn synced_reply(&self, member_id: &MemberId) -> Synced {
        Synced {
            protocol_type: self.protocol_type().cloned(),
            protocol_name: self.protocol_name().cloned(),
            assignment: self.member(member_id).map(|member| member.assignment.clone()).unwrap_or_default(),
        }
    }

    /// Restarts the member's session timeout.
    pub(super) fn reset_session(&self, member_id: &MemberId, step: &mut Step<'_>) {
        if let Some(member) = self.member(member_id) {
            let key = TimerKey::Session(self.id.clone(), member_id.clone());
            step.set_timer(key, member.timeouts.session());
        }
    }

    /// Starts a longer session for a new member. It can't send heartbeats while its join is parked, and the parked
    /// request does not show whether the client is still alive. So the member is removed after a fixed time; a client
    /// that is still alive joins again.
    pub(super) fn begin_new_member_session(&self, member_id: &MemberId, step: &mut Step<'_>) {
        step.set_timer(TimerKey::Session(self.id.clone(), member_id.clone()), NEW_MEMBER_JOIN_TIMEOUT);
    }

    /// Writes the record of a group that has become empty. No request waits for this write.
    pub(super) fn write_if_emptied(&self, record: Option<GroupRecord>, step: &mut Step<'_>) {
        if let Some(record) = record {
            step.write(&self.id, vec![record], Completion::Nothing);
        }
    }
}
