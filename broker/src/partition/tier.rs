//! A replica of a partition whose older records are in tiered storage. Its log then starts later than the partition.
//!
//! **Invariant**: a leader deletes a record from its log only after the catalog has it. Followers take their leader's
//! log start.

use std::sync::Arc;

use super::{Partition, Role, State};
use crate::ids::{LeaderEpoch, Offset};
use crate::log::error::AppendError;
use crate::metadata::{PartitionImage, Tier};

impl Partition {
    pub(crate) fn tier(&self) -> Arc<Tier> {
        Arc::clone(&self.state().tier)
    }

    /// Must be called before the metadata of the same image changes the replica's role.
    pub(super) fn set_tier(&self, tier: &Arc<Tier>) {
        self.state().tier = Arc::clone(tier);
    }

    /// Returns true if records are in tiered storage, or on their way there. Then only tiering may delete any.
    pub(crate) fn is_tiered(&self) -> bool {
        let state = self.state();
        state.config.is_uploaded() || !state.tier.chunks.is_empty()
    }

    /// Deletes the local records before `start`, if this broker leads. Returns true if there are any.
    pub(crate) fn advance_local_start(&self, start: Offset) -> Result<bool, AppendError> {
        let state = self.state();
        let Role::Leader(leader) = &state.role else { return Ok(false) };
        if start <= self.log.log_start_offset() || start > leader.high_watermark() {
            return Ok(false);
        }
        self.log.advance_log_start_offset(start).map(|()| true)
    }

    /// Returns true if the high watermark stands still until more replicas are in sync.
    pub(crate) fn lacks_replicas(&self) -> bool {
        matches!(&self.state().role, Role::Leader(leader) if !leader.has_enough_replicas())
    }

    /// Takes the producers that the leader knows from before this log's start, if the log is empty. Without them, this
    /// replica would append a retried batch again. Returns true if they are queued for the disk.
    pub(crate) fn adopt_producers(&self, epoch: LeaderEpoch, producers: &[u8]) -> bool {
        let mut state = self.state();
        let follower = super::replica::following(&mut state.role, epoch);
        let Some(adopted) = follower.and_then(|_| self.log.adopt_producers(producers)) else { return false };
        state.producers.truncated(adopted, self.log.next_offset());
        true
    }
}

impl State {
    /// Returns the first offset that clients can read, given that of the log.
    pub(super) fn start(&self, local_start: Offset) -> Offset {
        if self.tier.chunks.is_empty() { local_start.max(self.tier.start) } else { self.tier.start }
    }

    /// After an unclean election, the log may lack records that are tiered, and would give their offsets to new ones.
    /// Then it restarts at the end of the tier, and this returns true. The replica leads when that is on disk.
    pub(super) fn skip_to_tier(&mut self, partition: &Partition, image: &PartitionImage) -> bool {
        let log = &partition.log;
        let end = self.tier.end().unwrap_or(self.tier.start);
        let has_diverged = self.tier.chunks.last().is_some_and(|last| {
            let epochs = log.leader_epochs();
            (log.log_start_offset() < end && end <= log.log_end_offset())
                && (epochs.latest().is_some_and(|latest| latest < last.last_epoch)
                    || (image.replicas.len() > 1 && epochs.epoch_at(end.plus(-1)) > Some(last.last_epoch)))
        });
        let Role::Follower(follower) = &mut self.role else { return false };
        if !(log.next_offset() < end || has_diverged) {
            return false;
        }
        tracing::warn!(partition = %partition.id, start = end.0, "the log lacks tiered records: restarting it after them");
        if let Err(error) = log.truncate_fully_and_start_at(end) {
            tracing::error!(partition = %partition.id, %error, "can't truncate the log");
        }
        follower.limit_high_watermark(end);
        follower.is_truncating = true;
        follower.skips_to = Some(end);
        follower.next_image = Some(image.clone());
        true
    }

    /// Called after each flush.
    pub(super) fn end_skip(&mut self, partition: &Partition) {
        if let Role::Follower(follower) = &mut self.role
            && follower.skips_to.take_if(|end| *end == partition.log.log_start_offset()).is_some()
        {
            self.end_truncation(partition);
        }
    }
}
