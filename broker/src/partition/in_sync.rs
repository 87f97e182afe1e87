//! The ISR from the leader's point of view: the metadata's ISR, and the leader's open proposal to the controller.
//!
//! A pure state machine. Until the outcome of a proposal is known, the replicas that it would add count as in sync:
//! they may already be in the ISR, so records that they lack must not be acknowledged. A proposal whose answer was
//! lost may take effect as long as the partition epoch is the one that it names. So the leader then makes another
//! proposal, even if the ISR needs no change.

use std::collections::BTreeSet;

use crate::ids::BrokerId;
use crate::metadata::{PartitionImage, Replicas};

#[derive(Debug)]
pub(super) struct InSync {
    pub(super) partition_epoch: i32,
    isr: Replicas,
    /// Replicas in proposals that may still take effect in this partition epoch.
    proposed: BTreeSet<BrokerId>,
    has_open_proposal: bool,
    /// True if the answer to an earlier proposal for this partition epoch was lost.
    is_uncertain: bool,
}

/// The controller's answer to a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum IsrOutcome {
    /// The partition epoch has changed. The next metadata image contains the ISR.
    Changed,
    Refused,
    Unknown,
}

/// The ISR that the leader proposes to the controller.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IsrProposal {
    pub(crate) expected_partition_epoch: i32,
    pub(crate) isr: Vec<BrokerId>,
}

impl InSync {
    pub(super) fn new(image: &PartitionImage) -> Self {
        Self {
            partition_epoch: image.partition_epoch,
            isr: image.isr.clone(),
            proposed: BTreeSet::new(),
            has_open_proposal: false,
            is_uncertain: false,
        }
    }

    /// Returns the size of the ISR in the metadata.
    pub(super) fn count(&self) -> usize {
        self.isr.len()
    }

    pub(super) fn contains(&self, id: BrokerId) -> bool {
        self.isr.contains(&id)
    }

    /// Returns all replicas that may be in the controller's ISR (Kafka's `maximalIsr`).
    pub(super) fn maximal_isr(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(self.proposed.iter().filter(|id| !self.isr.contains(id))).copied()
    }

    pub(super) fn update(&mut self, image: &PartitionImage) {
        if image.partition_epoch > self.partition_epoch {
            *self = Self::new(image);
        }
    }

    /// Proposes the ISR `wanted`, unless a proposal is open or nothing needs to change.
    pub(super) fn propose(&mut self, wanted: Vec<BrokerId>) -> Option<IsrProposal> {
        let is_same = wanted.len() == self.isr.len() && wanted.iter().all(|id| self.isr.contains(id));
        if self.has_open_proposal || (is_same && !self.is_uncertain) {
            return None;
        }
        self.has_open_proposal = true;
        self.proposed.extend(&wanted);
        Some(IsrProposal { expected_partition_epoch: self.partition_epoch, isr: wanted })
    }

    /// Applies the outcome of the proposal for that partition epoch.
    pub(super) fn settle(&mut self, expected_partition_epoch: i32, outcome: IsrOutcome) {
        if expected_partition_epoch != self.partition_epoch {
            return;
        }
        match outcome {
            IsrOutcome::Changed => {}
            IsrOutcome::Unknown => (self.has_open_proposal, self.is_uncertain) = (false, true),
            IsrOutcome::Refused => {
                self.has_open_proposal = false;
                if !self.is_uncertain {
                    self.proposed.clear();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaderEpoch;

    fn image(partition_epoch: i32, isr: &[i32]) -> PartitionImage {
        let ids = |ids: &[i32]| Replicas::from(ids.iter().copied().map(BrokerId).collect::<Vec<_>>());
        let (leader, leader_epoch) = (Some(BrokerId(1)), LeaderEpoch(0));
        PartitionImage { leader, leader_epoch, partition_epoch, replicas: ids(&[1, 2, 3]), isr: ids(isr) }
    }

    fn ids(ids: &[i32]) -> Vec<BrokerId> {
        ids.iter().copied().map(BrokerId).collect()
    }

    fn maximal_isr(in_sync: &InSync) -> Vec<i32> {
        in_sync.maximal_isr().map(|id| id.0).collect()
    }

    #[test]
    fn proposed_replicas_count_as_in_sync_until_the_proposal_is_refused() {
        let mut in_sync = InSync::new(&image(4, &[1]));
        assert_eq!(in_sync.propose(ids(&[1])), None);
        let proposal = in_sync.propose(ids(&[1, 2])).unwrap();
        assert_eq!(proposal, IsrProposal { expected_partition_epoch: 4, isr: ids(&[1, 2]) });
        assert_eq!((maximal_isr(&in_sync), in_sync.count()), (vec![1, 2], 1));
        assert_eq!(in_sync.propose(ids(&[1, 3])), None, "only one proposal is open at a time");
        in_sync.settle(4, IsrOutcome::Refused);
        assert_eq!(maximal_isr(&in_sync), [1]);
        // The change has been made, but its image has not arrived.
        in_sync.propose(ids(&[1, 2])).unwrap();
        in_sync.settle(4, IsrOutcome::Changed);
        assert_eq!(maximal_isr(&in_sync), [1, 2]);
        in_sync.update(&image(5, &[1, 2]));
        assert_eq!((maximal_isr(&in_sync), in_sync.count()), (vec![1, 2], 2));
    }

    #[test]
    fn a_lost_answer_is_resolved_by_another_proposal() {
        let mut in_sync = InSync::new(&image(4, &[1]));
        in_sync.propose(ids(&[1, 2])).unwrap();
        in_sync.settle(4, IsrOutcome::Unknown);
        assert_eq!(maximal_isr(&in_sync), [1, 2]);
        // The ISR needs no change, but the outcome must become certain.
        assert!(in_sync.propose(ids(&[1])).is_some());
        in_sync.settle(4, IsrOutcome::Refused);
        assert_eq!(maximal_isr(&in_sync), [1, 2], "the first proposal may still take effect");
        in_sync.propose(ids(&[1])).unwrap();
        in_sync.settle(4, IsrOutcome::Changed);
        in_sync.update(&image(5, &[1]));
        assert_eq!(maximal_isr(&in_sync), [1]);
        in_sync.settle(4, IsrOutcome::Unknown);
        assert_eq!(in_sync.propose(ids(&[1])), None, "an answer for an old partition epoch is ignored");
    }
}
