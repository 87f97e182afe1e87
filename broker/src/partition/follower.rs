//! A follower's state for one partition.

use std::sync::Arc;

use super::leader::Leader;
use super::ready_slots::SlotNotifier;
use crate::ids::{BrokerId, LeaderEpoch, Offset};
use crate::log::error::StorageError;
use crate::metadata::PartitionImage;

/// The state of a replica that does not lead.
pub(super) struct Follower {
    pub(super) epoch: LeaderEpoch,
    /// The newest partition epoch that this replica has applied; none before the first.
    pub(super) partition_epoch: Option<i32>,
    /// The leader's last high watermark, limited to the end of this log.
    high_watermark: Offset,
    /// The end of what consumers could read when their waiting fetches were last woken.
    readable_end: Offset,
    /// Reports flushed records to the leader. None until the leader has accepted this replica's position, which
    /// proves that this log is a prefix of the leader's.
    pub(super) leader: Option<SlotNotifier>,
    /// True if the leader of this epoch may have received this replica's position, and may have proposed to add it to
    /// the ISR.
    pub(super) has_sent_position: bool,
    /// True if this replica is in the ISR of the newest metadata that it has applied.
    is_in_sync: bool,
    /// True while a truncation is not on disk. The next metadata image is applied after it.
    pub(super) is_truncating: bool,
    pub(super) next_image: Option<PartitionImage>,
    /// Set if that truncation restarts the log at the end of its tier.
    pub(super) skips_to: Option<Offset>,
    pub(super) failed: Option<Arc<StorageError>>,
}

impl Follower {
    pub(super) fn new(epoch: LeaderEpoch, high_watermark: Offset) -> Self {
        Self {
            epoch,
            partition_epoch: None,
            high_watermark,
            readable_end: high_watermark,
            leader: None,
            // An earlier process of this broker may have sent it.
            has_sent_position: true,
            is_in_sync: false,
            is_truncating: false,
            next_image: None,
            skips_to: None,
            failed: None,
        }
    }

    /// Creates the state of a replica that has stopped leading.
    pub(super) fn after(leader: &Leader, epoch: LeaderEpoch) -> Self {
        let failed = leader.failed().cloned();
        Self { failed, has_sent_position: false, ..Self::new(epoch, leader.high_watermark()) }
    }

    pub(super) fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// Applies changed metadata. Returns true if waiting consumers may have to read from another replica: the leader
    /// epoch is new, or this replica has left the ISR.
    pub(super) fn update(&mut self, me: BrokerId, image: &PartitionImage) -> bool {
        let is_new_epoch = self.epoch != image.leader_epoch;
        if is_new_epoch {
            (self.epoch, self.leader, self.has_sent_position) = (image.leader_epoch, None, false);
        }
        let was_in_sync = std::mem::replace(&mut self.is_in_sync, image.isr.contains(&me));
        self.partition_epoch = Some(image.partition_epoch);
        // The leader adds this replica to the ISR only when it reports this partition epoch.
        self.flushed();
        is_new_epoch || (was_in_sync && !self.is_in_sync)
    }

    /// True if consumers may read from this replica. Outside the ISR, its log may lack new records, and may have records
    /// that an unclean election has discarded. A log that is being truncated has lost records, and perhaps markers whose
    /// transactions seem to be over.
    pub(super) fn serves_consumers(&self) -> bool {
        self.is_in_sync && !self.is_truncating
    }

    /// True if this log is known to be a prefix of the leader's.
    pub(super) fn matches_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Advances the high watermark to the leader's, but not beyond `log_end`, the end of this log.
    pub(super) fn advance_high_watermark(&mut self, high_watermark: Offset, log_end: Offset) {
        self.high_watermark = self.high_watermark.max(high_watermark.min(log_end));
    }

    /// Returns true if consumers can read further than at the last call. `log_end` is the end of this log on disk.
    pub(super) fn has_more_to_read(&mut self, log_end: Offset) -> bool {
        let before = self.readable_end;
        self.readable_end = self.high_watermark.min(log_end);
        self.readable_end > before
    }

    /// Lowers the high watermark to `end`, where the log is truncated. Records beyond `end` were not committed, or an
    /// unclean election has discarded them.
    pub(super) fn limit_high_watermark(&mut self, end: Offset) {
        self.high_watermark = self.high_watermark.min(end);
    }

    /// Reports flushed records to the leader.
    pub(super) fn flushed(&self) {
        self.leader.iter().for_each(SlotNotifier::notify);
    }
}
