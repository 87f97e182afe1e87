//! Replication of one partition: how a leader serves its followers, and how a follower applies the leader's log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use millstream_record::RecordBatch;
use serde::{Deserialize, Serialize};

use super::follower::Follower;
use super::in_sync::{IsrOutcome, IsrProposal};
use super::ready_slots::{ReadySlots, Slot, SlotNotifier};
use super::{InSyncFollower, Partition, Role, State};
use crate::ids::{BrokerId, LeaderEpoch, Offset};
use crate::log::batch::BatchMeta;
use crate::log::error::{AppendError, StorageError};
use crate::log::partition::Log;

/// The end of a follower's log. The whole log is on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FollowerPosition {
    /// The leader epoch in which the follower fetches.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) offset: Offset,
    /// The epoch of the last record; none if the log has no records.
    pub(crate) last_epoch: Option<LeaderEpoch>,
}

/// The range of a follower's log that is on disk and matches the leader's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OnDisk {
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    /// The newest partition epoch that the follower knows. None if the follower must not enter the ISR.
    pub(crate) partition_epoch: Option<i32>,
}

/// Why a follower can't fetch from its position.
///
/// Brokers send it to each other, and the place of a variant is its number. So add new variants at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FollowError {
    /// The leader or the follower doesn't know the newest metadata yet.
    NotLeader,
    /// The logs differ. In the leader's log, `epoch` is the newest epoch up to the follower's last one, and ends at
    /// `end` (KIP-101, KIP-320).
    Diverged {
        epoch: LeaderEpoch,
        end: Offset,
    },
    OutOfRange {
        log_start: Offset,
        log_end: Offset,
    },
}

/// Why a follower can't append the records that its leader has sent.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicateError {
    #[error("the partition has another leader now")]
    NotFollower,
    #[error("the leader sent damaged data: {0}")]
    Damaged(String),
    #[error(transparent)]
    Append(#[from] AppendError),
    #[error("log can't be written")]
    Storage(#[source] Arc<StorageError>),
}

/// Methods of the leader.
impl Partition {
    /// Starts to replicate to a follower from its position, if that position is in this log. `notifier` signals new
    /// records.
    pub(crate) fn follow(
        &self,
        id: BrokerId,
        position: FollowerPosition,
        notifier: SlotNotifier,
    ) -> Result<(), FollowError> {
        let FollowerPosition { epoch, offset, last_epoch } = position;
        let mut state = self.state();
        let Role::Leader(leader) = &mut state.role else { return Err(FollowError::NotLeader) };
        // The leader can't notify a replica that its metadata does not contain yet.
        if leader.epoch != epoch || leader.failed().is_some() || !leader.has_follower(id) {
            return Err(FollowError::NotLeader);
        }
        // An older connection may still deliver reports. Its subscription ends here, and the follower subscribes
        // again if it still uses that connection.
        leader.reset_follower(id);
        let (log_start, log_end) = (self.log.log_start_offset(), self.log.log_end_offset());
        // An epoch has one leader, which did not restart within it. So all records that the follower has from this
        // epoch are in this log, perhaps still on their way to the disk.
        let is_ahead = last_epoch == Some(epoch) && (log_end..=self.log.in_flight_end()).contains(&offset);
        if let Some(last_epoch) = last_epoch.filter(|_| offset >= log_start && !is_ahead) {
            let known = leader.epoch_end(&self.log.leader_epochs(), last_epoch);
            let (epoch, end) = known.ok_or(FollowError::OutOfRange { log_start, log_end })?;
            if epoch < last_epoch || end < offset {
                return Err(FollowError::Diverged { epoch, end });
            }
        }
        if offset < log_start || offset > log_end && !is_ahead {
            return Err(FollowError::OutOfRange { log_start, log_end });
        }
        leader.follow(id, notifier);
        if leader.replicated(id, offset, self.clock.monotonic()) {
            state.waiters.wake_all();
        }
        Ok(())
    }

    /// True if the follower's subscription, which [`follow`](Self::follow) began, is still the current one in that
    /// epoch.
    pub(crate) fn is_followed(
        &self,
        id: BrokerId,
        epoch: LeaderEpoch,
        ready: &Arc<ReadySlots>,
        slot: Slot,
    ) -> bool {
        match &self.state().role {
            Role::Leader(leader) => leader.epoch == epoch && leader.is_notified_through(id, ready, slot),
            Role::Follower(_) => false,
        }
    }

    /// Ends the follower's subscriptions on a closed connection. A newer connection of the follower is not affected.
    pub(crate) fn unfollow(&self, id: BrokerId, ready: &Arc<ReadySlots>) {
        if let Role::Leader(leader) = &mut self.state().role {
            leader.unfollow(id, ready);
        }
    }

    /// Records the range that a follower has on disk. Ignored unless the subscription is still
    /// [current](Self::is_followed): the follower's log may have changed since an older connection.
    pub(crate) fn replicated(
        &self,
        id: BrokerId,
        epoch: LeaderEpoch,
        (ready, slot): (&Arc<ReadySlots>, Slot),
        on_disk: OnDisk,
    ) {
        let now = self.clock.monotonic();
        let mut state = self.state();
        let Role::Leader(leader) = &mut state.role else { return };
        if leader.epoch != epoch || !leader.is_notified_through(id, ready, slot) {
            return;
        }
        leader.reported(id, &on_disk);
        if leader.replicated(id, on_disk.log_end, now) {
            state.waiters.wake_all();
        }
    }

    /// True if the replica may be in the ISR, so that acks=all waits for it.
    pub(crate) fn may_be_in_sync(&self, id: BrokerId) -> bool {
        matches!(&self.state().role, Role::Leader(leader) if leader.may_be_in_sync(id))
    }

    /// Returns an ISR change for the controller. Costs almost nothing for an idle partition.
    pub(crate) fn propose_isr(&self, lag_time_max: Duration) -> Option<IsrProposal> {
        if self.is_isr_settled.load(Ordering::Relaxed) {
            return None;
        }
        let mut state = self.state();
        let (proposal, may_lag) = match &mut state.role {
            Role::Leader(leader) => {
                (leader.propose_isr(self.clock.monotonic(), lag_time_max), leader.may_lag())
            }
            Role::Follower(_) => (None, false),
        };
        // Stored while the lock is held, because the next holder resets it.
        self.is_isr_settled.store(proposal.is_none() && !may_lag, Ordering::Relaxed);
        proposal
    }

    /// Applies the controller's answer to a proposal.
    pub(crate) fn isr_settled(&self, expected_partition_epoch: i32, outcome: IsrOutcome) {
        let mut state = self.state();
        let Role::Leader(leader) = &mut state.role else { return };
        if leader.isr_settled(expected_partition_epoch, outcome) {
            state.waiters.wake_all();
        }
    }

    /// Sends followers the new log start offset, so that they delete the same records.
    pub(crate) fn log_start_moved(&self) {
        if let Role::Leader(leader) = &self.state().role {
            leader.enqueue_followers();
        }
    }

    /// True if consumers may query the log end.
    pub(crate) fn knows_end(&self) -> bool {
        matches!(&self.state().role, Role::Leader(leader) if leader.knows_end())
    }

    /// Returns the connected followers in the ISR whose logs have `offset` or end there. Empty if this broker does not
    /// lead.
    pub(crate) fn in_sync_followers(&self, offset: Offset) -> Vec<InSyncFollower> {
        match &self.state().role {
            Role::Leader(leader) => leader.in_sync_followers(offset, self.clock.monotonic()),
            Role::Follower(_) => Vec::new(),
        }
    }

    /// Returns the end offset of an epoch in this replica's log (KIP-279). None if the epoch is unknown.
    pub(crate) fn epoch_end(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        match &self.state().role {
            Role::Leader(leader) => leader.epoch_end(&self.log.leader_epochs(), epoch),
            Role::Follower(_) => self.log.epoch_end_offset(epoch),
        }
    }
}

/// Methods of a follower.
impl Partition {
    /// Returns the position to fetch from; none if this replica can't follow the leader of that epoch. All queued
    /// records must be on disk, and no other task may replicate this partition.
    pub(crate) fn position(&self, epoch: LeaderEpoch) -> Option<FollowerPosition> {
        let mut state = self.state();
        let follower = following(&mut state.role, epoch).filter(|follower| follower.failed.is_none())?;
        follower.leader = None;
        follower.has_sent_position = true;
        let (offset, last_epoch) = (self.log.log_end_offset(), self.log.leader_epochs().latest());
        Some(FollowerPosition { epoch, offset, last_epoch })
    }

    /// Returns the range on disk, if the leader of that epoch has accepted this replica's position.
    pub(crate) fn on_disk(&self, epoch: LeaderEpoch) -> Option<OnDisk> {
        let mut state = self.state();
        let follower = following(&mut state.role, epoch).filter(|follower| follower.matches_leader())?;
        // A replica on a full disk can't store new records, so it would leave the ISR as soon as it had entered it.
        let is_full = self.log.is_full();
        self.waits_for_disk_space.store(is_full, Ordering::Relaxed);
        Some(OnDisk {
            log_start: self.log.log_start_offset(),
            log_end: self.log.log_end_offset(),
            partition_epoch: follower.partition_epoch.filter(|_| !is_full),
        })
    }

    /// Reports this replica to the leader when its full disk has free space again, so that it can enter the ISR.
    pub(crate) fn check_disk_space(&self) {
        if self.waits_for_disk_space.load(Ordering::Relaxed)
            && !self.log.is_full()
            && let Role::Follower(follower) = &self.state().role
        {
            follower.flushed();
        }
    }

    /// The leader has accepted the position: from here on, `leader` reports flushed records to it.
    pub(crate) fn accepted(&self, epoch: LeaderEpoch, leader: SlotNotifier) {
        if let Some(follower) = following(&mut self.state().role, epoch) {
            follower.leader = Some(leader);
        }
    }

    /// Appends the leader's batches unchanged, and applies the leader's log start offset and high watermark.
    pub(crate) fn replicate(
        &self,
        epoch: LeaderEpoch,
        data: Bytes,
        log_start: Offset,
        high_watermark: Offset,
    ) -> Result<(), ReplicateError> {
        let now_ms = self.clock.wall_ms();
        let metas = metas_of(&data, now_ms)?;
        let mut guard = self.state();
        let state = &mut *guard;
        let follower = following(&mut state.role, epoch).filter(|follower| follower.matches_leader());
        let follower = follower.ok_or(ReplicateError::NotFollower)?;
        if let Some(error) = &follower.failed {
            return Err(ReplicateError::Storage(Arc::clone(error)));
        }
        let mut next = self.log.next_offset();
        let mut starts = self.log.log_start_offset();
        if let Some(first) = metas.first()
            && (first.base_offset < next && next < first.end_offset() && first.base_offset < log_start)
        {
            // The leader's log starts within this batch, and this replica's log ends within it. The replica must
            // start again at the beginning of the batch.
            (next, starts) = (first.base_offset, first.base_offset);
            self.log.truncate_fully_and_start_at(next)?;
        }
        for meta in &metas {
            if meta.base_offset < next {
                let what = format!("a batch begins at {}, before {next}", meta.base_offset);
                return Err(ReplicateError::Damaged(what));
            }
            next = meta.end_offset();
        }
        if !metas.is_empty() {
            self.log.replicate(data, metas.clone())?;
            // A transaction is over for readers when its marker is committed, and on this disk.
            let readable_end = follower.high_watermark().min(self.log.log_end_offset());
            for meta in &metas {
                state.producers.add(meta, readable_end, now_ms);
            }
        }
        follower.advance_high_watermark(high_watermark, self.log.next_offset());
        if follower.has_more_to_read(self.log.log_end_offset()) {
            state.waiters.wake_all();
        }
        if log_start > starts && log_start <= self.log.next_offset() {
            self.log.advance_log_start_offset(log_start)?;
        }
        Ok(())
    }

    /// Truncates the log to the end of the part that it shares with the leader's. None if this replica does not
    /// follow the leader of `epoch`.
    pub(crate) fn truncate(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        leader_epoch: LeaderEpoch,
        leader_end: Offset,
    ) -> Option<Truncation> {
        let (own_epoch, own_end) =
            self.log.epoch_end_offset(leader_epoch).unwrap_or((leader_epoch, self.log.log_end_offset()));
        // If this log does not contain the leader's epoch, `leader_end` can't be compared. The replica truncates to
        // the end of its own older epoch and asks the leader again.
        let end = if own_epoch == leader_epoch { own_end.min(leader_end) } else { own_end };
        tracing::info!(
            partition = %self.id, end = end.0, from = self.log.log_end_offset().0,
            "truncating the log: it differs from the leader's"
        );
        // An empty log has no record to cut off, but still names the epoch of its last one, which the leader has refused. It
        // begins again like a new replica, because its end may lie within a batch of the leader.
        if [self.log.log_start_offset(), self.log.log_end_offset()] == [end; 2] {
            let restart = || self.log.truncate_fully_and_start_at(Offset::ZERO);
            return self.begin_truncation(epoch, restart, Offset::ZERO);
        }
        self.begin_truncation(epoch, || self.log.truncate_to(end), end)
    }

    /// Truncates the log to the range of the leader's log, if this replica's position is outside that range. None if
    /// this replica does not follow the leader of `epoch`.
    pub(crate) fn restart(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        log_start: Offset,
        log_end: Offset,
    ) -> Option<Truncation> {
        if self.log.log_end_offset() > log_end && log_end >= self.log.log_start_offset() {
            tracing::warn!(
                partition = %self.id, end = log_end.0,
                "truncating the log: the leader's ends earlier"
            );
            return self.begin_truncation(epoch, || self.log.truncate_to(log_end), log_end);
        }
        tracing::info!(
            partition = %self.id, start = log_start.0,
            "truncating the log fully: it restarts at the leader's log start offset"
        );
        self.begin_truncation(epoch, || self.log.truncate_fully_and_start_at(log_start), log_start)
    }

    /// True if this replica may be in the ISR, or the leader may add it because of a position that it has already
    /// received.
    pub(crate) fn may_be_in_isr(&self) -> bool {
        match &self.state().role {
            Role::Leader(_) => true,
            Role::Follower(follower) => follower.has_sent_position,
        }
    }

    /// Discards a damaged log, so that all of it is copied from the leader again. None while this replica [may be in
    /// the ISR](Self::may_be_in_isr). That ends with the leader epoch, which the controller raises when this broker
    /// reports the damage.
    pub(crate) fn rebuild(self: &Arc<Self>, epoch: LeaderEpoch) -> Option<Truncation> {
        if self.may_be_in_isr() {
            return None;
        }
        tracing::warn!(partition = %self.id, "the log is damaged: copying it again from the leader");
        let start = self.log.log_start_offset();
        self.begin_truncation(epoch, || self.log.truncate_fully_and_start_at(start), start)
    }

    /// Marks the replica as truncating, then runs `truncate`, which queues the truncation to `end`.
    fn begin_truncation(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        truncate: impl FnOnce() -> Result<(), AppendError>,
        end: Offset,
    ) -> Option<Truncation> {
        {
            let mut state = self.state();
            let follower = following(&mut state.role, epoch)?;
            follower.is_truncating = true;
            follower.limit_high_watermark(end);
        }
        if let Err(error) = truncate() {
            tracing::error!(partition = %self.id, %error, "can't truncate the log");
        }
        Some(Truncation(Arc::clone(self)))
    }
}

/// A truncation that is not on disk yet. Until it is and [`end`](Self::end) is called, the replica neither fetches
/// nor changes its role, whatever the metadata says.
#[must_use = "the replica is blocked until the truncation ends"]
pub(crate) struct Truncation(Arc<Partition>);

impl Truncation {
    /// Blocks until the truncation is on disk, and ends it.
    pub(crate) fn finish(self) {
        if let Err(error) = self.log().flush() {
            tracing::error!(partition = %self.0.id, %error, "can't truncate the log");
        }
        self.end();
    }

    /// The log that must be flushed before [`end`](Self::end).
    pub(crate) fn log(&self) -> &Arc<Log> {
        &self.0.log
    }

    /// Lets the replica fetch and change its role again.
    pub(crate) fn end(self) {
        self.0.state().end_truncation(&self.0);
    }
}

impl State {
    pub(super) fn end_truncation(&mut self, partition: &Partition) {
        let log = &partition.log;
        self.producers.truncated(log.producer_states(), log.next_offset());
        let Role::Follower(Follower { is_truncating, next_image, .. }) = &mut self.role else { return };
        *is_truncating = false;
        // Applied under the same lock, so that a newer image can't be applied before this one.
        if let Some(image) = next_image.take() {
            self.update(partition, &image);
        }
    }
}

/// Returns the follower state, if this broker follows the leader of that epoch and no truncation is running.
pub(super) fn following(role: &mut Role, epoch: LeaderEpoch) -> Option<&mut Follower> {
    match role {
        Role::Follower(follower) if follower.epoch == epoch && !follower.is_truncating => Some(follower),
        _ => None,
    }
}

/// Reads the metadata of shipped batches and checks them: the leader sends them unchecked from its disk.
fn metas_of(data: &Bytes, now_ms: i64) -> Result<Vec<BatchMeta>, ReplicateError> {
    let damaged = |error: &dyn std::fmt::Display| ReplicateError::Damaged(error.to_string());
    let mut metas = Vec::new();
    for batch in RecordBatch::batches(data) {
        let batch = batch.map_err(|error| damaged(&error))?;
        batch.verify_crc().map_err(|error| damaged(&error))?;
        batch.validate_header().map_err(|error| damaged(&error))?;
        let epoch = LeaderEpoch(batch.partition_leader_epoch());
        let mut meta = BatchMeta::new(&batch, Offset(batch.base_offset()), epoch);
        if meta.max_timestamp < 0 {
            meta.max_timestamp = now_ms;
        }
        metas.push(meta);
    }
    Ok(metas)
}
