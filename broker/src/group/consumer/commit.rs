//! Checks who may commit and fetch the offsets of a consumer group.

use super::group::ConsumerGroup;
use crate::group::step::Step;
use crate::group::{CommitOffsets, FetchOffsets, GroupError, MemberEpoch, OffsetToCommit};

impl ConsumerGroup {
    /// Accepts a commit in the member's epoch, or in an earlier one in which the member had all of the commit's
    /// partitions already (KIP-1251): a heartbeat may raise the epoch while a commit is on its way.
    pub(in crate::group) fn validate_commit(
        &self,
        request: &CommitOffsets,
        in_transaction: bool,
        step: &Step<'_>,
    ) -> Result<(), GroupError> {
        let epoch = MemberEpoch(request.generation_id.0);
        // Producers from before KIP-447 send neither the member nor its epoch.
        let is_unnamed = request.member_id.is_empty() && request.group_instance_id.is_none();
        if epoch.0 < 0 && (self.is_empty() || (in_transaction && is_unnamed)) {
            return Ok(());
        }
        let member = self.sender(&request.member_id, request.group_instance_id.as_ref())?;
        if !member.is_classic() && !in_transaction && !request.knows_group_id_not_found {
            return Err(GroupError::OldCommitVersion);
        }
        // The epoch alone does not fence a member that gives up partitions twice in one epoch, or a cooperative classic
        // member that was removed and has joined again with its old partitions.
        let may_be_behind = member.is_classic()
            || !member.current.revoking.is_empty()
            || member.reports.awaited_since.is_some();
        let may_commit = |offset: &OffsetToCommit| {
            let by_name = || Some(step.settings.cluster.as_ref()?.topic(offset.topic.as_str())?.0);
            let partition = offset.topic_id.or_else(by_name).map(|id| (id, offset.partition));
            match partition.and_then(|partition| member.current.held_since(&partition)) {
                Some(since) => since <= epoch || epoch == member.current.epoch,
                None if epoch != member.current.epoch => false,
                None => {
                    !may_be_behind || partition.is_none_or(|partition| self.is_free_for(member, &partition))
                }
            }
        };
        let is_valid = epoch <= member.current.epoch && request.offsets.iter().all(may_commit);
        if is_valid && !member.is_away() {
            Ok(())
        } else if member.is_classic() {
            Err(GroupError::IllegalGeneration)
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    pub(in crate::group) fn validate_fetch(&self, request: &FetchOffsets) -> Result<(), GroupError> {
        let Some((id, epoch)) = &request.member else { return Ok(()) };
        if id.is_empty() && epoch.0 < 0 {
            return Ok(());
        }
        match self.sender(id, None)? {
            member if member.current.epoch == *epoch => Ok(()),
            member if member.is_classic() => Err(GroupError::IllegalGeneration),
            _ => Err(GroupError::StaleMemberEpoch),
        }
    }
}
